//! Filters that change recipients or the sender.

use std::sync::Arc;

use futures::future::BoxFuture;
use mailrook_smtp_proto::{EnhancedCode, NotifyParameter, ReplyCode, SmtpReply, SmtpServiceKind};
use mailrook_store_api::{AccountDirectory, meta::MetaCommand, shard::QueuedMessageOrigin};
use mailrook_types::{Address, ReversePath};

use super::{
    rig::{Client, Rig},
    submission::user,
};
use mailrook_hooks::RecipientChange;
use mailrook_hooks::smtp_filter::{
    self as mail_filter, DeliveryInstructions, FilterSession, MessageVerdict, ReceivedMessage,
    SmtpFilter,
};

const ONE: &str = "user1@example.test";
const TWO: &str = "user2@example.test";

/// Filter controlled by the lines of a message: `+a@b.test` adds a recipient, `-a@b.test` removes one, `=a@b.test` sets
/// the sender, `junk` marks junk, and `virus` quarantines. `&a@b.test` adds a recipient without `NOTIFY`.
#[derive(Clone)]
pub(super) struct Sorter;

impl SmtpFilter for Sorter {
    fn open_session(
        &self,
        _client: &mail_filter::SmtpConnectionInfo,
    ) -> Option<Box<dyn FilterSession>> {
        Some(Box::new(self.clone()))
    }

    fn open_lmtp_session(
        &self,
        client: &mail_filter::SmtpConnectionInfo,
    ) -> Option<Box<dyn FilterSession>> {
        self.open_session(client)
    }
}

impl FilterSession for Sorter {
    fn judge_message<'a>(
        &'a mut self,
        message: ReceivedMessage<'a>,
    ) -> BoxFuture<'a, MessageVerdict> {
        let mut instructions = DeliveryInstructions::default();
        let address = |text: &str| Address::parse(text).unwrap();
        for line in std::str::from_utf8(&message.octets).unwrap().lines() {
            match line.split_at_checked(1) {
                Some(("+", added)) => instructions.recipient_changes.push(RecipientChange::Add {
                    address: address(added),
                    notify: Some(NotifyParameter::default()),
                }),
                Some(("&", added)) => {
                    let added = RecipientChange::Add { address: address(added), notify: None };
                    instructions.recipient_changes.push(added);
                }
                Some(("-", removed)) => {
                    let removed = RecipientChange::Remove(address(removed));
                    instructions.recipient_changes.push(removed);
                }
                Some(("=", sender)) => {
                    instructions.reverse_path = Some(ReversePath::Address(address(sender)));
                }
                _ if line == "virus" => instructions.quarantine = Some("scanner (Eicar)".into()),
                _ if line == "junk" => {
                    let named = message.recipients.iter();
                    instructions.junk_accounts =
                        named.flat_map(|rcpt| rcpt.accounts.clone()).collect();
                    instructions.is_junk_for_all = true;
                    let refused = ReplyCode::MailboxUnavailable550;
                    let refused = SmtpReply::new(refused, EnhancedCode::NOT_AUTHORISED, "junk");
                    instructions.forwarding_refusal = Some(refused);
                }
                _ => {}
            }
        }
        Box::pin(async { MessageVerdict::Deliver(instructions) })
    }
}

async fn rig() -> Rig {
    Rig::open_with_filter(Arc::new(Sorter)).await
}

async fn client(rig: &Rig) -> Client {
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client
}

async fn counts(rig: &Rig) -> (usize, usize) {
    (rig.count(ONE).await, rig.count(TWO).await)
}

#[tokio::test]
async fn a_message_goes_to_whom_the_filter_names_and_once() {
    let rig = rig().await;
    let text =
        &super::rig::identified("-USER1@example.test\n+user2@example.test\n=list@client.test");
    for _ in 0..2 {
        let mut client = client(&rig).await;
        client.message(ONE, text, "250").await;
        // The reply is lost: the same bytes from the same sender are the same message.
        client.vanish().await;
    }
    assert_eq!(counts(&rig).await, (0, 1));
    let (prefix, _) = &rig.mail(TWO, "INBOX").await[0];
    assert!(
        prefix.starts_with("Return-Path: <list@client.test>\r\n") && prefix.contains(TWO),
        "{prefix}"
    );
    // Junk is junk for an added recipient, too. A recipient behind two addresses gets one copy.
    let text = "junk\n+user2@example.test\n+both@example.test";
    client(&rig).await.message(ONE, text, "250").await;
    let junk = (rig.mail(ONE, "Junk").await, rig.mail(TWO, "Junk").await);
    assert_eq!((junk.0.len(), junk.1.len()), (1, 1));
    assert_eq!(counts(&rig).await, (0, 1));
}

#[tokio::test]
async fn without_recipients_a_message_is_dropped() {
    let rig = rig().await;
    let mut client = client(&rig).await;
    let text = "-user1@example.test\n-nobody@example.test";
    client.message(ONE, text, "250").await;
    let text = "-user1@example.test\n-user2@example.test\n+user1@example.test";
    client.message("both@example.test", text, "250").await;
    // The alias is a recipient, those behind it are not.
    assert_eq!(counts(&rig).await, (1, 1));
}

#[tokio::test]
async fn a_filter_opens_no_relay_and_its_mistakes_lose_nothing() {
    let rig = rig().await;
    let mut client = client(&rig).await;
    for added in ["+x@elsewhere.test", "+nobody@example.test"] {
        // The others get it.
        let before = rig.count(ONE).await;
        client.message(ONE, added, "250").await;
        assert_eq!(rig.count(ONE).await, before + 1);
        // As a replacement: the removed recipient would have received it.
        let instead = format!("-user1@example.test\n{added}");
        client.message(ONE, &instead, "451 4.3.0").await;
        assert_eq!(rig.count(ONE).await, before + 1);
    }
    assert_eq!(rig.jobs().await, 0);
    // A local address may forward there, and a user may send there.
    client.message(ONE, "+away@example.test", "250").await;
    let mut user = user(&rig).await;
    user.talk(&format!(
        "C: MAIL FROM:<{ONE}>\nS: 250\nC: RCPT TO:<{TWO}>\nS: 250\nC: DATA\nS: 354\n+y@elsewhere.test\nC: .\nS: 250"
    ))
    .await;
    let queued = rig.queued().await;
    let left: Vec<_> = queued.iter().map(|job| (job.to(), job.envelope.origin)).collect();
    let to = |address: &str| vec![address.to_owned()];
    assert_eq!(
        left,
        [
            (to("x@elsewhere.test"), QueuedMessageOrigin::Forward),
            (to("y@elsewhere.test"), QueuedMessageOrigin::Submission)
        ]
    );
    assert!(queued[1].notify().is_some_and(|notify| !notify.failure));
}

#[tokio::test]
async fn junk_stays_here() {
    let rig = rig().await;
    let mut mx = client(&rig).await;
    // The client named the forwarding address: the remote copy is held.
    mx.message("away@example.test", "junk", "250").await;
    assert!(rig.queued().await[0].hold.is_some());
    assert_eq!(rig.metric("spam_not_forwarded"), 1);
    // It did not: the others get it.
    mx.message(TWO, "junk\n+away@example.test", "250").await;
    // No recipient is left.
    mx.message("away@example.test", "junk\n-away@example.test", "250").await;
    let junk = (rig.mail(ONE, "Junk").await, rig.mail(TWO, "Junk").await);
    assert_eq!((junk.0.len(), junk.1.len(), rig.jobs().await), (1, 1, 1));
    // Mail of users may be forwarded.
    user(&rig)
        .await
        .talk(&format!(
            "C: MAIL FROM:<{ONE}>\nS: 250\nC: RCPT TO:<away@example.test>\nS: 250\nC: DATA\nS: 354\njunk\nC: .\nS: 250"
        ))
        .await;
    assert!(rig.queued().await[1].hold.is_none());
}

/// The client was told that binary mail is accepted, and named no recipient on another system.
#[tokio::test]
async fn a_binary_message_is_not_refused_for_whom_the_filter_adds() {
    let rig = rig().await;
    let mut client = client(&rig).await;
    // A signed message cannot be re-encoded for others.
    let text = "DKIM-Signature: v=1\r\n\r\n+away@example.test\r\nbare\n";
    let length = text.len();
    client
        .talk(&format!(
            "C: MAIL FROM:<a@client.test> BODY=BINARYMIME\nS: 250\nC: RCPT TO:<{TWO}>\nS: 250"
        ))
        .await;
    client.send(format!("BDAT {length} LAST\r\n{text}").as_bytes()).await;
    client.talk("S: 250").await;
    assert_eq!((counts(&rig).await, rig.jobs().await), ((0, 1), 0));
    assert_eq!(rig.metric("additions_missed"), 1);
}

#[tokio::test]
async fn copy_for_a_full_added_recipient_is_queued() {
    for service in [SmtpServiceKind::Mx, SmtpServiceKind::Lmtp] {
        let rig = rig().await;
        let mut client = rig.connect(service);
        client.hello().await;
        let text = format!("+small@example.test\n{}", "x".repeat(1_000));
        client.message(ONE, &text, "250").await;
        assert_eq!(rig.count(ONE).await, 1);
        assert_eq!(rig.queued().await[0].to(), ["small@example.test"]);
    }
}

#[tokio::test]
async fn queued_copy_for_an_added_recipient_bounces_only_after_a_redirect() {
    for (removal, bounces) in [(String::new(), false), (format!("-{ONE}\n+{TWO}\n"), true)] {
        let rig = rig().await;
        let text = format!("{removal}&small@example.test\n{}", "x".repeat(1_000));
        client(&rig).await.message(ONE, &text, "250").await;
        let notify = rig.queued().await[0].notify();
        assert_eq!(notify.is_none_or(|notify| notify.failure || notify.delay), bounces);
    }
}

#[tokio::test]
async fn full_added_recipient_only_defers_mail_without_a_queue() {
    let rig = Rig::with_filter(Arc::new(Sorter), |_| {}).await;
    let text = format!("+small@example.test\n{}", "x".repeat(1_000));
    client(&rig).await.message(ONE, &text, "451 4.3.0").await;
    assert_eq!(rig.count(ONE).await, 0);
}

#[tokio::test]
async fn a_group_is_added_also_while_a_member_has_no_room() {
    let rig = rig().await;
    let text = format!("+staff@example.test\n{}", "x".repeat(1_000));
    client(&rig).await.message(TWO, &text, "250").await;
    assert_eq!((counts(&rig).await, rig.jobs().await), ((1, 1), 1));
}

#[tokio::test]
async fn who_is_added_is_not_unknown_while_the_directory_is_away() {
    let rig = rig().await;
    let mut client = client(&rig).await;
    client
        .talk(&format!(
            "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<{ONE}>\nS: 250\nC: DATA\nS: 354\n+user2@example.test"
        ))
        .await;
    rig.twin.set_reachable(false);
    client.talk("C: .\nS: 451 4.3.0").await;
    rig.twin.set_reachable(true);
    client.message(ONE, "+user2@example.test", "250").await;
    assert_eq!(counts(&rig).await, (1, 1));
}

/// One mailbox may already have the message, or get it when the client sends it again.
#[tokio::test]
async fn what_the_filter_has_changed_comes_once_from_the_queue() {
    let rig = rig().await;
    let small = "small@example.test";
    client(&rig).await.message(small, &"x".repeat(500), "250").await;
    let text = super::rig::identified(&format!("=list@client.test\n{}", "y".repeat(500)));
    let send = async || {
        let mut client = client(&rig).await;
        client.message("staff@example.test", &text, "250").await;
        // The reply is lost.
        client.vanish().await;
    };
    send().await;
    assert_eq!((rig.count(small).await, rig.jobs().await), (1, 1));
    let room = MetaCommand::SetQuota {
        address: Address::parse(small).unwrap(),
        storage_bytes: None,
        messages: None,
    };
    rig.twin.command(room).await.unwrap();
    send().await;
    assert_eq!((rig.count(small).await, rig.jobs().await), (2, 1));
    rig.run_queue().await;
    assert_eq!((rig.count(small).await, rig.count(ONE).await), (2, 1));
}

#[tokio::test]
async fn what_has_another_sender_waits_for_its_shard_too() {
    let rig = rig().await;
    let mut user = user(&rig).await;
    user.talk(&format!(
        "C: MAIL FROM:<{ONE}>\nS: 250\nC: RCPT TO:<{TWO}>\nS: 250\nC: DATA\nS: 354\n={TWO}"
    ))
    .await;
    rig.twin.set_reachable(false);
    user.talk("C: .\nS: 250").await;
    rig.twin.set_reachable(true);
    assert_eq!((rig.jobs().await, rig.count(TWO).await), (1, 0));
    rig.run_queue().await;
    assert_eq!(rig.count(TWO).await, 1);
}
