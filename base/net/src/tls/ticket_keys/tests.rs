use rustls::{HandshakeKind, pki_types::ServerName};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::advance,
};
use tokio_rustls::TlsConnector;

use super::*;
use crate::{
    CertificatePem, Certificates, Stream, TlsAcceptor, TlsHandshakeLimits,
    test_tls::{certificate_for, connector},
};

const HOUR: Duration = Duration::from_secs(3_600);
const NAME: &str = "mail.example.test";

fn node(certificate: &CertificatePem) -> TlsAcceptor {
    let certificates = Certificates::from_pem(std::slice::from_ref(certificate)).unwrap();
    TlsAcceptor::new(certificates, TlsHandshakeLimits::default()).unwrap()
}

/// Exchange in both directions, which `asking` begins.
fn exchange(asking: &TicketKeys, asked: &TicketKeys) {
    asked.import(&asking.export());
    asking.import(&asked.export());
}

fn count(keys: &TicketKeys) -> usize {
    keys.0.keys.read().len()
}

/// A client's next connection; true if it resumes its session.
async fn resumes(client: &TlsConnector, node: &TlsAcceptor) -> bool {
    let (server, stream) = tokio::io::duplex(16 << 10);
    let name = ServerName::try_from(NAME).unwrap();
    let (server, stream) =
        tokio::join!(Stream::from(server).start_tls(node), client.connect(name, stream));
    let (mut server, mut stream) = (server.unwrap(), stream.unwrap());
    server.write_all(b"x").await.unwrap();
    server.flush().await.unwrap();
    // Session tickets come before it.
    stream.read_exact(&mut [0]).await.unwrap();
    stream.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed)
}

#[tokio::test(start_paused = true)]
async fn a_session_goes_on_at_another_node_until_its_key_is_forgotten() {
    let certificate = certificate_for(&[NAME]);
    let (one, two) = (node(&certificate), node(&certificate));
    let client = connector(&certificate);
    assert!(!resumes(&client, &one).await);
    assert!(!resumes(&client, &two).await, "they have not met");

    assert!(one.ticket_keys().renew());
    exchange(two.ticket_keys(), one.ticket_keys());
    assert!(!two.ticket_keys().renew(), "it has the other's key");
    let client = connector(&certificate);
    assert!(!resumes(&client, &one).await);
    assert!(resumes(&client, &two).await);
    assert!(resumes(&client, &one).await);

    // Another key makes the tickets by then.
    advance(23 * HOUR).await;
    for node in [&one, &two] {
        node.ticket_keys().renew();
    }
    assert!(resumes(&client, &two).await);
    let client = connector(&certificate);
    assert!(!resumes(&client, &one).await);
    advance(25 * HOUR).await;
    assert!(!resumes(&client, &one).await);
}

#[tokio::test]
async fn a_ticket_is_good_for_one_certificate() {
    let (old, new) = (certificate_for(&[NAME]), certificate_for(&[NAME]));
    let node = node(&old);
    let client = connector(&old);
    assert!(!resumes(&client, &node).await);
    assert!(resumes(&client, &node).await);
    let tickets = |hash| node.ticket_keys().for_certificate([hash; 32]);
    let ticket = tickets(1).encrypt(b"session").unwrap();
    assert_eq!(tickets(1).decrypt(&ticket).as_deref(), Some(&b"session"[..]));
    assert_eq!(tickets(2).decrypt(&ticket), None);
    // A client that trusts both does a full handshake after a renewal.
    node.replace(Certificates::from_pem(std::slice::from_ref(&new)).unwrap()).unwrap();
    assert!(!resumes(&connector(&new), &node).await);
}

#[tokio::test(start_paused = true)]
async fn one_node_makes_the_next_key_and_all_know_it_before_its_use() {
    let nodes: Vec<TicketKeys> = (0..5).map(|_| TicketKeys::new()).collect();
    assert!(nodes[0].renew());
    let mut tickets = Vec::new();
    for _ in 0..3 * 24 * 60 {
        for (number, node) in nodes.iter().enumerate() {
            exchange(node, &nodes[(number + 1) % nodes.len()]);
            node.renew();
        }
        advance(HOUR / 60).await;
        let node = &nodes[tickets.len() % nodes.len()];
        let ticket = node.for_certificate([0; 32]).encrypt(b"session").unwrap();
        let known =
            nodes.iter().filter(|node| node.for_certificate([0; 32]).decrypt(&ticket).is_some());
        assert_eq!(known.count(), nodes.len(), "after {} minutes", tickets.len());
        tickets.push(ticket);
    }
    let most = nodes.iter().map(count).max().unwrap();
    assert!(most <= 3 * nodes.len(), "{most} keys");
    // Tickets are good for half a day at least, and for a day at most.
    let is_good = |age: usize| {
        let ticket = &tickets[tickets.len() - age];
        nodes[0].for_certificate([0; 32]).decrypt(ticket).is_some()
    };
    assert!(is_good(12 * 60) && !is_good(24 * 60 + 1));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_away_or_asleep_learns_from_the_others() {
    let (one, two) = (TicketKeys::new(), TicketKeys::new());
    one.renew();
    exchange(&two, &one);
    advance(20 * HOUR).await;
    // It makes tickets by itself meanwhile, and tells nobody of that key.
    let ticket = two.for_certificate([0; 32]).encrypt(b"alone").unwrap();
    one.renew();
    exchange(&two, &one);
    assert!(!two.renew());
    assert_eq!(count(&one), 2);
    assert!(two.for_certificate([0; 32]).decrypt(&ticket).is_some());
    let ticket = two.for_certificate([0; 32]).encrypt(b"together").unwrap();
    assert!(one.for_certificate([0; 32]).decrypt(&ticket).is_some());

    // A clock that stood still does not lengthen a key's life.
    for key in two.0.keys.write().iter_mut() {
        key.expires += 10 * HOUR;
    }
    exchange(&two, &one);
    let lives = |keys: &TicketKeys| {
        let now = Instant::now();
        let keys = keys.0.keys.read();
        let shared = keys.iter().filter(|key| key.is_shared);
        shared.map(|key| key.remaining(now)).max().unwrap()
    };
    assert!(lives(&two) <= lives(&one));
}

#[test]
fn damaged_keys_and_tickets_are_no_use() {
    let (one, two) = (TicketKeys::new(), TicketKeys::new());
    one.renew();
    let exported = one.export();
    for len in 0..exported.len() {
        two.import(&exported[..len]);
    }
    two.import(&[&[EXPORT_VERSION + 1][..], &exported[1..]].concat());
    let mut expiring = exported.to_vec();
    expiring.truncate(1 + NAME_LEN + SECRET_LEN);
    expiring.extend_from_slice(&30_u32.to_be_bytes());
    two.import(&expiring);
    assert_eq!(count(&two), 0);
    // Many keys take bounded memory.
    let many: Vec<u8> = (0..2 * KEYS_MAX as u32)
        .flat_map(|n| [&n.to_be_bytes()[..], &[7; 44], &80_000_u32.to_be_bytes()].concat())
        .collect();
    for part in many.chunks(KEYS_MAX * EXPORTED_KEY_LEN) {
        two.import(&[&[EXPORT_VERSION], part].concat());
    }
    assert_eq!(count(&two), KEYS_MAX);

    let tickets = one.for_certificate([0; 32]);
    let ticket = tickets.encrypt(b"session").unwrap();
    for len in 0..ticket.len() {
        assert_eq!(tickets.decrypt(&ticket[..len]), None);
    }
    for at in 0..ticket.len() {
        let mut changed = ticket.clone();
        changed[at] ^= 1;
        assert_eq!(tickets.decrypt(&changed), None);
    }
    assert_eq!(tickets.encrypt(&[0; TICKET_LEN_MAX]), None);
    assert!(!format!("{one:?} {tickets:?}").contains("secret"));
}
