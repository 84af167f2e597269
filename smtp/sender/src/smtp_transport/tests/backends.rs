//! Delivery to back ends, and verification of their users, against the scripted hosts.

mod forwarding;

use std::time::Duration;

use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, MailQueue, Mailstore,
    meta::{
        AccountHome, Backend, BackendDelivery, BackendEndpoint, BackendTls,
        ClientAddressForwarding, DeliveryProtocol, ExternalHome, MetaCommand, MetaReply,
        NewAccount, RecipientResolution, meta_command,
    },
    shard::{
        DeduplicationKey, DirectFiling, LocalTarget, MailboxRef, MessageProvenance, QueuedEnvelope,
        QueuedMessageOrigin,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{MailboxName, ShardId};

use super::*;
use crate::{BackendTransport, LocalTransport, SrsRewriter, testing::address};

const TEXT: &str = "Subject: x\r\n\r\ntext\r\n";
const DELIVERED: &str = "delivered by 127.0.0.1";

/// `example.test`, whose unknown users live at the back end `old`. So does `alice`, while `bob` is
/// here. The alias `team` has both.
struct Site {
    store: MemoryCluster,
    backends: BackendTransport,
    connection: Box<dyn TransportConnection>,
}

fn at_old(login: Option<&str>) -> ExternalHome {
    ExternalHome { backend: "old".to_owned(), login: login.map(str::to_owned) }
}

fn backend(world: &World, protocol: DeliveryProtocol) -> Backend {
    let host = match protocol {
        DeliveryProtocol::BackupMx => "remote.test",
        _ => "127.0.0.1",
    };
    let endpoint =
        BackendEndpoint { host: host.to_owned(), port: world.port, tls: BackendTls::Plaintext };
    Backend {
        delivery: Some(BackendDelivery { protocol, endpoint, verify_recipients: true }),
        ..Backend::new("old")
    }
}

fn saying(says: &[(&'static str, &'static str)]) -> Manners {
    Manners {
        offers: &["PIPELINING", "XCLIENT ADDR PORT"],
        says: says.to_vec(),
        ..Manners::default()
    }
}

/// Envelope of a message that a remote client sent.
fn inbound(is_junk: bool) -> QueuedEnvelope {
    let provenance = MessageProvenance { is_junk, ..MessageProvenance::default() };
    QueuedEnvelope {
        reverse_path: mailrook_types::ReversePath::Address(address("far@remote.test")),
        prefix: b"Received: from a.test ([IPv6:2001:db8::7])\r\n\tby mx.example.test\r\n".to_vec(),
        origin: QueuedMessageOrigin::Deferred(DeduplicationKey([7; 32]), provenance),
        ..envelope()
    }
}

impl World {
    /// Lines that the hosts received and that begin with one of `starts`.
    fn lines(&self, starts: &[&str]) -> Vec<String> {
        let heard = self.heard.lock();
        let lines = heard.iter().map(|line| line[2..].to_owned());
        lines.filter(|line| starts.iter().any(|start| line.starts_with(start))).collect()
    }
}

impl Site {
    async fn new(world: &World, backend: Backend) -> Site {
        let store = MemoryCluster::new();
        let account = |name| NewAccount {
            address: address(name),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        for command in [
            MetaCommand::AddDomain(domain("example.test")),
            MetaCommand::PutBackend { backend: Box::new(backend), epoch_before: 0 },
            MetaCommand::AddAccount(account("bob@example.test")),
            MetaCommand::AddAccountWithHome {
                account: account("alice@example.test"),
                home: AccountHome::Backend(at_old(Some("asmith"))),
            },
            MetaCommand::AddAlias {
                address: address("team@example.test"),
                targets: vec![address("alice@example.test"), address("bob@example.test")],
            },
            MetaCommand::SetDomainBackend {
                domain: domain("example.test"),
                backend: Some("old".to_owned()),
            },
        ] {
            let reply = store.command(command).await.unwrap();
            assert!(!matches!(reply, MetaReply::Refused(_)), "{reply:?}");
        }
        let shared = || Arc::new(store.clone());
        let hostname = domain("mx.example.test");
        let backends = BackendTransport::new(shared(), hostname, Some(world.courier()));
        let srs = Arc::new(SrsRewriter::new(shared(), shared()));
        let local = LocalTransport::new(shared(), shared())
            .with_forwarding(shared(), srs)
            .with_sieve(forwarding::sieve(&store))
            .with_backends(backends.clone());
        Site { connection: local.open(&domain("example.test")).await.unwrap(), store, backends }
    }

    async fn send(&mut self, envelope: QueuedEnvelope, text: &str, to: &[&str]) -> String {
        let attempt = errand_of(envelope, text.as_bytes(), to).await;
        // No worker renews the lease.
        let later = tokio::time::Instant::now() + Duration::from_secs(3600);
        attempt.lease.mark_renewed(later);
        words(&self.connection.send(&attempt).await)
    }

    async fn verify(&self, name: &str) -> &'static str {
        let resolution = self.store.resolve(&address(name)).await.unwrap();
        let verified = self.backends.verify(resolution).await;
        match (verified.resolution, verified.is_unverified) {
            (RecipientResolution::NoSuchUser, _) => "rejected",
            (_, true) => "unverified",
            (_, false) => "accepted",
        }
    }

    async fn count(&self, name: &str, mailbox: &str) -> u64 {
        let account = self.store.account_by_address(&address(name)).await;
        let mailbox = MailboxRef::Name(MailboxName::parse(mailbox).unwrap());
        let store: &dyn Mailstore = &self.store;
        let status = store.status(account.unwrap().unwrap().id, mailbox).await;
        status.unwrap().unwrap().messages
    }
}

async fn move_alice(store: &MemoryCluster, home: AccountHome) {
    let alice = store.account_by_address(&address("alice@example.test")).await;
    let alice = alice.unwrap().unwrap();
    let set_home = meta_command::set_home(alice.id, alice.home_epoch, home);
    store.write(set_home).await.unwrap().unwrap();
}

#[tokio::test]
async fn copy_by_id_reaches_the_back_end_after_a_rename() {
    let mut world = World::new().await;
    world.host(1, saying(&[])).await;
    let mut site = Site::new(&world, backend(&world, DeliveryProtocol::Lmtp)).await;
    let alice = address("alice@example.test");
    let account = site.store.account_by_address(&alice).await.unwrap().unwrap().id;
    for filing in [None, Some(DirectFiling::default())] {
        // By address, this would be an unknown user of the back end.
        let mut attempt = errand_of(inbound(false), TEXT.as_bytes(), &["old@example.test"]).await;
        attempt.job.recipients[0].1.target = Some(LocalTarget { account, filing });
        let later = tokio::time::Instant::now() + Duration::from_secs(3600);
        attempt.lease.mark_renewed(later);
        assert_eq!(words(&site.connection.send(&attempt).await), DELIVERED);
    }
    assert_eq!(world.lines(&["RCPT"]), ["RCPT TO:<asmith>"; 2]);
}

#[tokio::test]
async fn lmtp_gets_login_names_the_original_sender_and_the_client_address() {
    let mut world = World::new().await;
    let replies = (".", "250 2.0.0 ok\r\n452 4.2.2 full");
    world.host(1, saying(&[replies])).await;
    let mut site = Site::new(&world, backend(&world, DeliveryProtocol::Lmtp)).await;
    let to = ["alice+shop@example.test", "bob@example.test", "carol@example.test"];
    assert_eq!(
        site.send(inbound(false), TEXT, &to).await,
        format!("{DELIVERED}, delivered by nobody, deferred: 127.0.0.1 said: 452 4.2.2 full")
    );
    assert_eq!(
        world.lines(&["LHLO", "XCLIENT", "MAIL", "RCPT", "X-Mailrook"]),
        [
            "LHLO mx.example.test",
            "XCLIENT ADDR=IPV6:2001:db8::7",
            "LHLO mx.example.test",
            "MAIL FROM:<far@remote.test>",
            "RCPT TO:<asmith+shop>",
            "RCPT TO:<carol@example.test>",
            "X-Mailrook-Routed-To: undisclosed-recipients",
        ]
    );
    assert_eq!(site.count("bob@example.test", "INBOX").await, 1);
    assert_eq!(site.count("alice@example.test", "INBOX").await, 0);
}

#[tokio::test]
async fn smtp_gets_addresses_and_no_client_address() {
    let mut world = World::new().await;
    world.host(1, saying(&[])).await;
    let mut site = Site::new(&world, backend(&world, DeliveryProtocol::Smtp)).await;
    let sent = site.send(inbound(true), TEXT, &["alice+Junk@example.test"]);
    assert_eq!(sent.await, DELIVERED);
    assert_eq!(world.lines(&["XCLIENT", "RCPT"]), ["RCPT TO:<alice@example.test>"]);
}

#[tokio::test]
async fn relay_denial_defers_mail_and_is_reported_until_a_recipient_is_accepted() {
    let mut world = World::new().await;
    let replies = [
        ("RCPT", "550 5.1.1 <\"relay denied\"@example.test>: unknown"),
        ("RCPT", "550 relay not permitted"),
        ("RCPT", "250 ok"),
        ("RCPT", "554 5.7.1 Relay access denied"),
        ("RCPT", "250 ok"),
    ];
    world.host(1, saying(&replies)).await;
    let mut site = Site::new(&world, backend(&world, DeliveryProtocol::Smtp)).await;
    let denied = |site: &Site| -> Vec<String> {
        let denials = site.backends.relay_denials().into_iter();
        denials.map(|it| format!("{} {}: {}", it.backend, it.domain, it.reply)).collect()
    };
    assert_eq!(site.verify("nobody@example.test").await, "rejected");
    assert!(denied(&site).is_empty());
    assert_eq!(site.verify("carol@example.test").await, "unverified");
    assert_eq!(denied(&site), ["old example.test: 550 relay not permitted"]);
    assert_eq!(site.verify("carol@example.test").await, "accepted");
    assert!(denied(&site).is_empty());

    let to = ["carol@example.test"];
    let result = site.send(envelope(), TEXT, &to).await;
    assert!(result.starts_with("deferred"), "{result}");
    assert_eq!(denied(&site), ["old example.test: 554 5.7.1 Relay access denied"]);
    assert_eq!(site.send(envelope(), TEXT, &to).await, DELIVERED);
    assert!(denied(&site).is_empty());
}

#[tokio::test]
async fn proxy_header_precedes_the_session() {
    let world = World::new().await;
    let listener = TcpListener::bind(("127.0.0.1", world.port)).await.unwrap();
    let backend = Backend {
        client_address: ClientAddressForwarding::ProxyProtocol,
        ..backend(&world, DeliveryProtocol::Lmtp)
    };
    let mut site = Site::new(&world, backend).await;
    let read = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        mailrook_net::proxy_protocol::read_header(&mut stream).await.unwrap()
    };
    let (_, header) = tokio::join!(site.send(inbound(false), TEXT, &["carol@example.test"]), read);
    assert!(format!("{header:?}").contains("[2001:db8::7]"), "{header:?}");
}

#[tokio::test]
async fn connection_is_reused_and_replaced_when_the_server_has_closed_it() {
    let mut world = World::new().await;
    let mail = ("MAIL", "250 ok");
    world.host(1, saying(&[mail, mail, ("MAIL", "hang up")])).await;
    let mut site = Site::new(&world, backend(&world, DeliveryProtocol::Lmtp)).await;
    for _ in 0..3 {
        assert_eq!(site.send(envelope(), TEXT, &["carol@example.test"]).await, DELIVERED);
    }
    assert_eq!(world.lines(&["hello", "."]), ["hello", ".", ".", "hello", "."]);
}

#[tokio::test]
async fn tls_is_required_and_verified() {
    for (tls, name, expected) in [
        (BackendTls::StartTls, Some("old.test"), DELIVERED),
        (BackendTls::Implicit, Some("old.test"), DELIVERED),
        (BackendTls::StartTls, Some("other.test"), "deferred: 127.0.0.1: TLS failed"),
        (BackendTls::StartTls, None, "deferred: "),
    ] {
        let mut world = World::new().await;
        let manners = Manners {
            certificate: name.map(|name| world.certificate(name)),
            implicit_tls: tls == BackendTls::Implicit,
            ..Manners::default()
        };
        world.host(1, manners).await;
        let mut backend = backend(&world, DeliveryProtocol::Lmtp);
        backend.delivery.as_mut().unwrap().endpoint.tls = tls;
        (backend.ca_pem, backend.tls_name) = (Some(world.ca.pem()), Some("old.test".to_owned()));
        let mut site = Site::new(&world, backend).await;
        let result = site.send(envelope(), TEXT, &["carol@example.test"]).await;
        assert!(result.starts_with(expected), "{result}");
        assert_eq!(world.lines(&["MAIL"]).is_empty(), expected != DELIVERED);
    }
}

#[tokio::test]
async fn queued_mail_follows_a_change_of_home() {
    let world = World::new().await;
    let mut site = Site::new(&world, backend(&world, DeliveryProtocol::Lmtp)).await;
    let to = ["alice@example.test"];
    let result = site.send(inbound(true), TEXT, &to).await;
    assert!(result.starts_with("deferred: 127.0.0.1: no connection"), "{result}");

    let store = site.store.clone();
    move_alice(&store, AccountHome::Switching(at_old(None))).await;
    tokio::time::pause();
    let result = site.send(inbound(true), TEXT, &to).await;
    assert_eq!(result, "deferred: the mailbox is being migrated (4.2.1)");
    tokio::time::resume();

    let cutover = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        move_alice(&store, AccountHome::Here).await;
    };
    let (result, ()) = tokio::join!(site.send(inbound(true), TEXT, &to), cutover);
    assert_eq!(result, "delivered by nobody");
    assert_eq!(site.count("alice@example.test", "Junk").await, 1);
}

#[tokio::test]
async fn group_members_at_a_back_end_are_requeued_once_without_srs() {
    let world = World::new().await;
    let mut site = Site::new(&world, backend(&world, DeliveryProtocol::Lmtp)).await;
    let redirect = QueuedEnvelope {
        origin: QueuedMessageOrigin::LocalRedirect(MessageProvenance::default()),
        ..inbound(false)
    };
    for _ in 0..2 {
        let sent = site.send(redirect.clone(), TEXT, &["team@example.test"]);
        assert_eq!(sent.await, "delivered by nobody");
    }
    let (jobs, _) = site.store.list_jobs(ShardId(1), None, None, 10).await.unwrap();
    let [job] = &jobs[..] else { panic!("{jobs:?}") };
    assert_eq!(job.recipients[0].address, address("alice@example.test"));
    assert_eq!(job.reverse_path, redirect.reverse_path);
    assert_eq!(site.count("bob@example.test", "INBOX").await, 1);
}

#[tokio::test]
async fn mail_that_came_back_is_sent_singly_and_never_twice_to_one_user() {
    let mut world = World::new().await;
    world.host(1, saying(&[])).await;
    let mut site = Site::new(&world, backend(&world, DeliveryProtocol::Smtp)).await;
    let text = format!("X-Mailrook-Routed-To: Carol@example.test\r\n{TEXT}");
    let to = ["carol@example.test", "dave@example.test", "erin@example.test"];
    let result = site.send(envelope(), &text, &to).await;
    assert!(result.starts_with("refused: mail loop detected"), "{result}");
    assert!(result.ends_with(&format!("(5.4.6), {DELIVERED}, {DELIVERED}")), "{result}");
    let named =
        ["X-Mailrook-Routed-To: dave@example.test", "X-Mailrook-Routed-To: erin@example.test"];
    assert_eq!(world.lines(&named), named);
}

#[tokio::test]
async fn verification_rejects_only_unknown_users_and_is_cached() {
    let mut world = World::new().await;
    let says = [
        ("RCPT TO:<nobody", "550 5.1.1 unknown"),
        ("RCPT TO:<full", "552 5.2.2 full"),
        ("RCPT TO:<policy", "550 5.7.1 relaying denied"),
        ("RCPT TO:<grey", "451 4.7.1 later"),
    ];
    world.host(1, saying(&says)).await;
    let site = Site::new(&world, backend(&world, DeliveryProtocol::Lmtp)).await;
    for (user, expected) in [
        ("carol", "accepted"),
        ("Carol", "accepted"),
        ("nobody", "rejected"),
        ("nobody", "rejected"),
        ("full", "unverified"),
        ("policy", "unverified"),
        ("grey", "unverified"),
        ("grey", "accepted"),
        ("bob", "accepted"),
        ("team", "accepted"),
    ] {
        assert_eq!(site.verify(&format!("{user}@example.test")).await, expected, "{user}");
    }
    assert_eq!(world.lines(&["MAIL", "DATA"]), ["MAIL FROM:<>"; 6]);
}

#[tokio::test]
async fn known_users_are_accepted_while_the_back_end_is_down() {
    let mut world = World::new().await;
    world.host(1, saying(&[])).await;
    let site = Site::new(&world, backend(&world, DeliveryProtocol::Lmtp)).await;
    assert_eq!(site.verify("carol@example.test").await, "accepted");
    world.hosts.shutdown().await;
    assert_eq!(site.verify("carol@example.test").await, "accepted");
    assert_eq!(site.verify("alice@example.test").await, "accepted");
    assert_eq!(site.verify("dave@example.test").await, "unverified");
}

#[tokio::test]
async fn backup_mx_never_sends_to_itself_or_a_worse_host() {
    // The name by which the cluster knows itself, the hosts that are up, and the outcome.
    for (own, up, expected) in [
        ("mx2.remote.test", &[1, 2, 3][..], "delivered by mx1.remote.test"),
        ("mx3.remote.test", &[2, 3], "delivered by mx2.remote.test"),
        ("mx2.remote.test", &[2, 3], "deferred: mx1.remote.test: no connection"),
        ("unlisted.test", &[2, 3], "deferred: mx1.remote.test: no connection"),
        ("mx1.remote.test", &[1, 2, 3], "deferred: remote.test: "),
    ] {
        let mut world = World::new().await;
        world.settings.finding.own_names = [DnsName::parse(own).unwrap()].into();
        for number in up {
            world.host(*number, saying(&[])).await;
        }
        let mut site = Site::new(&world, backend(&world, DeliveryProtocol::BackupMx)).await;
        let result = site.send(inbound(false), TEXT, &["carol@example.test"]).await;
        assert!(result.starts_with(expected), "{own}: {result}");
        let connections = usize::from(expected.starts_with("delivered"));
        assert_eq!(world.lines(&["hello"]).len(), connections, "{own}");
    }
}

#[tokio::test]
async fn lmtp_socket_gets_spam_with_its_subaddress() {
    let mut world = World::new().await;
    world.host(1, saying(&[])).await;
    let (folder, port) = (tempfile::tempdir().unwrap(), world.port);
    let path = folder.path().join("lmtp");
    let mut tickets = backend(&world, DeliveryProtocol::Lmtp);
    let endpoint = &mut tickets.delivery.as_mut().unwrap().endpoint;
    (endpoint.host, endpoint.port) = (path.display().to_string(), 0);
    let mut site = Site::new(&world, tickets).await;
    let to = ["alice+55@example.test"];
    let sent = site.send(inbound(true), TEXT, &to).await;
    assert!(sent.starts_with("deferred") && sent.contains("the socket"), "{sent}");

    let listener = tokio::net::UnixListener::bind(&path).unwrap();
    tokio::spawn(async move {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut host =
            TcpSocket::new_v4().unwrap().connect(([127, 0, 0, 1], port).into()).await.unwrap();
        let _ = tokio::io::copy_bidirectional(&mut client, &mut host).await;
    });
    let sent = site.send(inbound(true), TEXT, &to).await;
    assert!(sent.starts_with("delivered"), "{sent}");
    assert_eq!(world.lines(&["RCPT"]), ["RCPT TO:<asmith+55>"]);
}

#[tokio::test]
async fn spam_reaches_a_back_end_with_one_spam_flag() {
    let flagged = format!("X-Spam-Flag: YES\r\n{TEXT}");
    for (is_junk, text, flags) in [(false, TEXT, 0), (true, TEXT, 1), (true, flagged.as_str(), 1)] {
        let mut world = World::new().await;
        world.host(1, saying(&[])).await;
        let mut site = Site::new(&world, backend(&world, DeliveryProtocol::Lmtp)).await;
        let sent = site.send(inbound(is_junk), text, &["carol@example.test"]);
        assert_eq!(sent.await, DELIVERED);
        assert_eq!(world.lines(&["X-Spam-Flag"]).len(), flags);
    }
}

#[tokio::test]
async fn verified_user_without_an_account_is_recorded() {
    let mut world = World::new().await;
    world.host(1, saying(&[])).await;
    let mut old = backend(&world, DeliveryProtocol::Lmtp);
    old.imap = old.delivery.as_ref().map(|delivery| delivery.endpoint.clone());
    let site = Site::new(&world, old).await;
    for user in ["alice@example.test", "carol@example.test"] {
        assert_eq!(site.verify(user).await, "accepted");
    }
    let seen = crate::seen_backend_users(&site.store, &domain("example.test")).await.unwrap();
    assert_eq!(Vec::from_iter(seen), [address("carol@example.test")]);
}
