//! Content of mail from users: checked, rewritten, encoded and signed before it is sent to other systems.

use std::sync::{Arc, atomic::Ordering};

use futures::FutureExt;
use mailrook_config::{RewriteConfig, RewriteScope, SmtpClientConfig};
use mailrook_mailauth::AuthenticationResults;
use mailrook_smtp_proto::SmtpServiceKind;
use mailrook_store_api::{StoreError, StoreFuture};
use mailrook_types::{AddressPattern, Domain, RewriteTarget};

use super::{
    outgoing::{OTHER, USER, send},
    rig::Rig,
    submission::user,
};
use crate::{DomainSigner, SignerLookup};

#[tokio::test]
async fn users_write_in_their_own_name() {
    let rig = Rig::open().await;
    let mut client = user(&rig).await;
    send(&mut client, &["a@one.test", OTHER], "From: boss@example.test\nC:\ntext").await;
    client
        .talk("S: 550 5.7.1 the From field contains boss@example.test, which is not one of your addresses")
        .await;
    assert_eq!((rig.jobs().await, rig.count(OTHER).await), (0, 0));
    send(&mut client, &["a@one.test"], "From: Me <Sales@example.test>\nC:\ntext").await;
    client.talk("S: 250").await;

    let lenient = Rig::open_with(
        |settings| {
            let table = "[[smtp_client]]\npreset = 'application'\nlogins = ['*']";
            settings.clients = SmtpClientConfig::parse_all(table).unwrap();
        },
        |_| {},
    )
    .await;
    let mut client = user(&lenient).await;
    send(&mut client, &["a@one.test"], "From: boss@example.test\nC:\ntext").await;
    client.talk("S: 250").await;
}

#[tokio::test]
async fn addresses_are_rewritten() {
    let rule = |from: &str, to: &str| RewriteConfig {
        from: AddressPattern::parse(from).unwrap(),
        to: RewriteTarget::parse(to).unwrap(),
        of: vec![RewriteScope::Recipients, RewriteScope::Senders],
    };
    let rules =
        vec![rule("root@host.test", "sales@example.test"), rule("@old.test", "@example.test")];
    let rig = Rig::open_with(|settings| settings.rewrite_rules = rules, |_| {}).await;
    let mut client = user(&rig).await;
    client
        .talk(
            "
        C: MAIL FROM:<root@host.test>
        S: 250
        C: RCPT TO:<user2@old.test>
        S: 250
        C: RCPT TO:<a@one.test>
        S: 250
        C: DATA
        S: 354
        From: Cron <root@host.test>
        C:
        text
        C: .
        S: 250
    ",
        )
        .await;
    let queued = rig.queued().await;
    assert_eq!(queued[0].from(), "<sales@example.test>");
    assert_eq!(queued[0].body, "From: Cron <sales@example.test>\r\n\r\ntext\r\n");
    let (prefix, body) = rig.mail(OTHER, "INBOX").await.remove(0);
    assert_eq!(body, queued[0].body);
    assert!(prefix.contains("Return-Path: <sales@example.test>"), "{prefix}");

    // Resent names of others are left unchanged.
    let mut stranger = rig.connect(SmtpServiceKind::Mx);
    stranger.hello().await;
    stranger
        .talk(
            "
        C: MAIL FROM:<root@host.test>
        S: 250
        C: RCPT TO:<user2@old.test>
        S: 250
        C: DATA
        S: 354
        From: root@host.test
        C:
        text
        C: .
        S: 250
    ",
        )
        .await;
    let (prefix, body) = rig.mail(OTHER, "INBOX").await.remove(1);
    assert!(prefix.contains("Return-Path: <root@host.test>"), "{prefix}");
    assert!(body.starts_with("From: root@host.test\r\n"), "{body}");
}

#[tokio::test]
async fn bcc_is_told_to_nobody() {
    let rig = Rig::open().await;
    let text = "To: a@one.test\nBcc: user2@example.test,\nC:  secret@two.test\nMessage-ID: <1@a.test>\nC:\ntext";
    for _ in 0..2 {
        let mut client = user(&rig).await;
        // The second one is a repetition, whatever was removed.
        send(&mut client, &["a@one.test", OTHER, "secret@two.test"], text).await;
        client.vanish().await;
    }
    let mail = rig.mail(OTHER, "INBOX").await;
    let queued = rig.queued().await;
    assert_eq!((mail.len(), queued.len()), (1, 2));
    for body in [&mail[0].1, &queued[0].body, &queued[1].body] {
        assert_eq!(body, "To: a@one.test\r\nMessage-ID: <1@a.test>\r\n\r\ntext\r\n");
    }
    assert!(!queued[0].prefix().contains("secret"));
}

#[tokio::test]
async fn binary_parts_leave_encoded() {
    let rig = Rig::open().await;
    let mut client = user(&rig).await;
    for (octets, reply) in [
        (&b"Subject: a\r\n\r\nb\nc\r\n"[..], "250"),
        (b"DKIM-Signature: a\r\n\r\nb\nc", "554 5.6.3"),
        (b"Subject: a\r\n\r\nbc\r\n", "250"),
    ] {
        client
            .talk(&format!(
                "C: MAIL FROM:<{USER}> BODY=BINARYMIME\nS: 250\nC: RCPT TO:<a@one.test>\nS: 250"
            ))
            .await;
        client.send(format!("BDAT {} LAST\r\n", octets.len()).as_bytes()).await;
        client.send(octets).await;
        client.talk(&format!("S: {reply}")).await;
    }
    let queued = rig.queued().await;
    assert!(
        queued[0].body.ends_with(
            "\r\nContent-Transfer-Encoding: quoted-printable\r\nMIME-Version: 1.0\r\n\r\nb=0Ac\r\n"
        ),
        "{}",
        queued[0].body
    );
}

/// Outlook is said to write such lines, and Exim to refuse them.
#[tokio::test]
async fn long_lines_of_users_leave_encoded() {
    let rig = Rig::open().await;
    let mut client = user(&rig).await;
    let long = "word ".repeat(400);
    let text = format!("Subject: x\nC:\n{long}");
    send(&mut client, &["a@one.test", OTHER], &text).await;
    client.talk("S: 250").await;
    let mail = rig.mail(OTHER, "INBOX").await;
    let queued = rig.queued().await;
    assert_eq!(queued[0].body, mail[0].1);
    assert!(mail[0].1.lines().all(|line| line.len() <= 76), "{}", mail[0].1);
}

/// Signer that signs with the length of its input.
struct Seal;

impl SignerLookup for Seal {
    fn signer_for<'a>(
        &'a self,
        domain: &'a Domain,
    ) -> StoreFuture<'a, Option<Arc<dyn DomainSigner>>> {
        async move {
            match domain.as_str() {
                "example.test" => Ok(Some(Arc::new(Seal) as Arc<dyn DomainSigner>)),
                _ => Err(StoreError::Unavailable("no keys now".to_owned())),
            }
        }
        .boxed()
    }
}

impl DomainSigner for Seal {
    fn dkim_signature(&self, head: &[u8], message: &[u8]) -> Vec<u8> {
        let head = String::from_utf8_lossy(head);
        assert!(head.starts_with("Date: ") && head.contains("\r\nMessage-ID: "), "{head}");
        format!("DKIM-Signature: l={}\r\n", message.len()).into_bytes()
    }

    fn arc_seal(&self, _: &[u8], _: &[u8], _: &AuthenticationResults, _: &Domain) -> Vec<u8> {
        panic!("what users write is signed");
    }
}

#[tokio::test]
async fn what_leaves_is_signed() {
    let table =
        "[[smtp_client]]\npreset = 'application'\nlogins = ['*']\nsigning_domains = ['other.test']";
    let rig = Rig::open_with(
        |settings| settings.clients = SmtpClientConfig::parse_all(table).unwrap(),
        |outgoing| outgoing.signers = Some(Arc::new(Seal)),
    )
    .await;
    let mut client = user(&rig).await;
    send(&mut client, &["a@one.test", OTHER], "From: user1@example.test\nBcc: x\nC:\ntext").await;
    client.talk("S: 250").await;
    let queued = rig.queued().await;
    let expected = format!("\r\nDKIM-Signature: l={}\r\nDate: ", queued[0].body.len());
    assert!(queued[0].prefix().contains(&expected), "{}", queued[0].prefix());
    assert!(!rig.mail(OTHER, "INBOX").await[0].0.contains("DKIM"));
    // Unsigned mail may be refused permanently: sending it later is better.
    send(&mut client, &["a@one.test"], "From: user1@other.test\nC:\ntext").await;
    client.talk("S: 451 4.3.0").await;
    assert_eq!(rig.metrics_of_messages(), (1, 1));
}

impl Rig {
    fn metrics_of_messages(&self) -> (u64, u64) {
        let metrics = self.front.metrics();
        let accepted = metrics.messages_accepted.load(Ordering::Relaxed);
        (accepted, metrics.messages_deferred.load(Ordering::Relaxed))
    }
}

/// Signer for any domain, which records its name.
pub(super) struct NamingSigner(pub(super) String);

impl SignerLookup for NamingSigner {
    fn signer_for<'a>(
        &'a self,
        domain: &'a Domain,
    ) -> StoreFuture<'a, Option<Arc<dyn DomainSigner>>> {
        async move { Ok(Some(Arc::new(NamingSigner(domain.to_string())) as Arc<dyn DomainSigner>)) }
            .boxed()
    }
}

impl DomainSigner for NamingSigner {
    fn dkim_signature(&self, _: &[u8], _: &[u8]) -> Vec<u8> {
        format!("DKIM-Signature: d={}\r\n", self.0).into_bytes()
    }

    fn arc_seal(&self, _: &[u8], _: &[u8], _: &AuthenticationResults, _: &Domain) -> Vec<u8> {
        Vec::new()
    }
}

#[tokio::test]
async fn a_success_dsn_is_signed_for_the_hostname() {
    let rig = Rig::trusting_with(|outgoing| {
        outgoing.signers = Some(Arc::new(NamingSigner(String::new())))
    })
    .await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    let script = format!(
        "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<{USER}> NOTIFY=SUCCESS\nS: 250\nC: DATA\nS: 354\nSubject: x\nC: .\nS: 250"
    );
    client.talk(&script).await;
    assert_eq!(rig.queued().await[0].prefix(), "DKIM-Signature: d=mx.example.test\r\n");
}
