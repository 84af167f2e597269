//! Mail from users to other systems: queued once, for the recipients that were meant.

use std::time::Duration;

use mailrook_smtp_proto::SmtpServiceKind;
use mailrook_store_api::{Mailstore as _, budget::MemoryUse, shard::QueuedMessageOrigin};

use super::{
    rig::{Client, Rig, identified},
    submission::{secure, user},
};
use crate::SmtpServerSettings;

pub(super) const USER: &str = "user1@example.test";
pub(super) const OTHER: &str = "user2@example.test";

/// Message from the user, up to the final dot.
fn message(to: &[&str], text: &str) -> String {
    let rcpts = to.iter().map(|to| format!("C: RCPT TO:<{to}>\nS: 250\n"));
    let rcpts: String = rcpts.collect();
    format!("C: MAIL FROM:<{USER}>\nS: 250\n{rcpts}C: DATA\nS: 354\n{text}\n")
}

/// Sends a message completely, without reading the reply.
pub(super) async fn send(client: &mut Client, to: &[&str], text: &str) {
    client.talk(&format!("{}C: .", message(to, text))).await;
}

#[tokio::test]
async fn one_message_for_here_and_elsewhere() {
    let rig = Rig::open().await;
    let mut client = user(&rig).await;
    client
        .talk(
            "
        C: MAIL FROM:<user1@example.test> RET=HDRS ENVID=QQ1 BODY=8BITMIME REQUIRETLS
        S: 250
        C: RCPT TO:<user2@example.test>
        S: 250
        C: RCPT TO:<a@one.test> NOTIFY=SUCCESS,DELAY ORCPT=rfc822;first@one.test
        S: 250
        C: RCPT TO:<b@two.test> NOTIFY=NEVER
        S: 250
        C: RCPT TO:<c@one.test>
        S: 250
        C: RCPT TO:<c@one.test>
        S: 250
        C: DATA
        S: 354
        From: user1@example.test
        Subject: gr\u{fc}n
        C:
        t\u{e4}xt
        C: .
        S: 250 2.0.0
    ",
        )
        .await;
    let mail = rig.mail(OTHER, "INBOX").await;
    assert!(mail[0].0.contains("\r\nDate: ") && mail[0].0.contains("\r\nMessage-ID: <"));
    let queued = rig.queued().await;
    let to: Vec<_> = queued.iter().map(|job| (job.destination.as_str(), job.to())).collect();
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    assert_eq!(
        to,
        [("one.test", names(&["a@one.test", "c@one.test"])), ("two.test", names(&["b@two.test"]))]
    );
    let job = &queued[0];
    let envelope = &job.envelope;
    assert_eq!(
        (job.from(), envelope.origin),
        ("<user1@example.test>".to_owned(), QueuedMessageOrigin::Submission)
    );
    assert_eq!((envelope.envid.as_deref(), envelope.return_full), (Some("QQ1"), Some(false)));
    assert!(
        envelope.requirements.eight_bit
            && envelope.requirements.require_tls
            && !envelope.requirements.smtputf8
    );
    assert!(envelope.account.is_some() && envelope.expires > envelope.received);
    let notify = job.notify().unwrap();
    assert!(notify.success && notify.delay && !notify.failure);
    assert_eq!(
        job.recipients[0].original_recipient,
        Some(("rfc822".to_owned(), "first@one.test".to_owned()))
    );
    assert!(queued[1].notify().is_some_and(|notify| !notify.failure));
    let prefix = job.prefix();
    assert!(prefix.starts_with("Received: from client.test "), "{prefix}");
    assert!(prefix.contains("\r\nDate: ") && prefix.contains("\r\nMessage-ID: <"), "{prefix}");
    // No recipient learns of the others.
    assert!(!prefix.contains("for <") && !prefix.contains("Return-Path"), "{prefix}");
    assert_eq!(
        job.body,
        "From: user1@example.test\r\nSubject: =?utf-8?Q?gr=C3=BCn?=\r\n\r\nt\u{e4}xt\r\n"
    );
}

#[tokio::test]
async fn nobody_else_sends_elsewhere() {
    let rig = Rig::open().await;
    for service in [SmtpServiceKind::Mx, SmtpServiceKind::Lmtp] {
        for sender in ["a@client.test", "", USER] {
            let mut client = rig.connect(service);
            client.hello().await;
            let script = format!(
                "C: MAIL FROM:<{sender}>\nS: 250\nC: RCPT TO:<x@elsewhere.test>\nS: 550 5.7.1 relaying denied"
            );
            client.talk(&script).await;
        }
    }
    let mut client = secure(&rig).await;
    client.talk("C: MAIL FROM:<user1@example.test>\nS: 530").await;
}

/// A front end hangs while it carries a message, which its client sends through another one.
#[tokio::test]
async fn what_arrives_late_is_not_queued_again() {
    let rig = Rig::open().await;
    let to = ["a@one.test", "b@two.test"];
    let (mut late, mut client) = (user(&rig).await, user(&rig).await);
    late.talk(&message(&to, &identified("the same"))).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    send(&mut client, &to, &identified("the same")).await;
    client.talk("S: 250\nC: QUIT\nS: 221\nS: closed").await;
    late.talk("C: .\nS: 250").await;
    assert_eq!(rig.queued().await.len(), 2);
    let mut client = user(&rig).await;
    send(&mut client, &to, &identified("the same")).await;
    client.talk("S: 250").await;
    assert_eq!(rig.queued().await.len(), 4);
}

#[tokio::test]
async fn a_retry_after_a_lost_reply_is_queued_once() {
    let rig = Rig::open().await;
    for _ in 0..3 {
        let mut client = user(&rig).await;
        // Like Postfix, which sends QUIT with the end of the message. It confirms nothing.
        let script = message(&[OTHER, "a@one.test", "b@two.test"], &identified("the same"));
        client.talk(&format!("{script}C: .\nC: QUIT")).await;
        client.vanish().await;
    }
    assert_eq!((rig.count(OTHER).await, rig.jobs().await), (1, 2));
    // With another recipient, only the missing one is added.
    let mut client = user(&rig).await;
    send(&mut client, &[OTHER, "a@one.test", "c@one.test"], &identified("the same")).await;
    client.talk("S: 250").await;
    assert_eq!((rig.count(OTHER).await, rig.jobs().await), (1, 3));
}

#[tokio::test]
async fn the_same_bytes_after_a_confirmed_reply_leave_again() {
    let rig = Rig::open().await;
    let mut client = user(&rig).await;
    for _ in 0..3 {
        send(&mut client, &["a@one.test"], &identified("the same")).await;
        client.talk("S: 250").await;
    }
    assert_eq!(rig.jobs().await, 3);
    client.talk("C: NOOP\nS: 250").await;
    // Also from another connection, and after the reply to QUIT at another front end.
    let mut other = user(&rig).await;
    send(&mut other, &["a@one.test"], &identified("the same")).await;
    other.talk("S: 250\nC: QUIT\nS: 221").await;
    assert_eq!(rig.jobs().await, 4);
}

#[tokio::test]
async fn nothing_leaves_unless_all_can_be_kept() {
    let rig = Rig::open().await;
    let mut client = user(&rig).await;
    let script = message(&[OTHER, "a@one.test"], &identified("first the queue is away"));
    client.talk(&script).await;
    rig.abroad.set_reachable(false);
    client.talk("C: .\nS: 451 4.3.0").await;
    rig.abroad.set_reachable(true);
    assert_eq!((rig.count(OTHER).await, rig.jobs().await), (0, 0));
    client.talk(&script).await;
    client.talk("C: .\nS: 250").await;
    assert_eq!((rig.count(OTHER).await, rig.jobs().await), (1, 1));
}

/// A colleague with a full mailbox must neither keep others from the mail, least of all a customer, nor the mail
/// program from sending it.
#[tokio::test]
async fn a_full_mailbox_keeps_nobody_else_from_the_mail() {
    let rig = Rig::open().await;
    let mut client = user(&rig).await;
    let text = "x".repeat(900);
    for to in [
        ["small@example.test", "a@one.test"],
        ["a@one.test", "small@example.test"],
        ["small@example.test", OTHER],
    ] {
        send(&mut client, &to, &format!("Subject: {to:?}\nC:\n{text}")).await;
        client.talk("S: 250").await;
    }
    assert_eq!(rig.count(OTHER).await, 1);
    let queued = rig.queued().await;
    let waits = |address: &str| {
        let jobs = queued.iter().filter(|job| job.to() == [address]);
        jobs.count()
    };
    assert_eq!((waits("small@example.test"), waits("a@one.test")), (3, 2));
    // If it is the only recipient, the user can react.
    send(&mut client, &["small@example.test"], &text).await;
    client
        .talk("S: 552 5.2.2 the message is larger than the entire quota of small@example.test")
        .await;

    // Another system's queue repeats the refused recipients, and the others get their mail at once.
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client.message("small@example.test", &"y".repeat(500), "250").await;
    client
        .talk(&format!(
            "
        C: MAIL FROM:<a@client.test> SIZE=900
        S: 250
        C: RCPT TO:<small@example.test>
        S: 250
        C: RCPT TO:<{OTHER}>
        S: 250
        C: DATA
        S: 354
        {text}
        C: .
        S: 250
        C: MAIL FROM:<a@client.test> SIZE=900
        S: 250
        C: RCPT TO:<{OTHER}>
        S: 250
        C: RCPT TO:<small@example.test>
        S: 452 4.2.2
    "
        ))
        .await;
    assert_eq!(rig.count(OTHER).await, 2);

    // A submission to the full mailbox alone is deferred if it would fit the empty account.
    let mut client = user(&rig).await;
    send(&mut client, &["small@example.test"], &"z".repeat(300)).await;
    client.talk("S: 452 4.2.2 the mailbox is full: small@example.test has no space left").await;
    assert_eq!(rig.count("small@example.test").await, 1);
}

#[tokio::test]
async fn what_a_shard_cannot_take_now_waits_in_the_queue() {
    let rig = Rig::open().await;
    let mut client = user(&rig).await;
    client
        .talk(&format!(
            "C: MAIL FROM:<{USER}>\nS: 250\nC: RCPT TO:<both+Lists@example.test>\nS: 250\nC: DATA\nS: 354\ntext"
        ))
        .await;
    rig.twin.set_reachable(false);
    client.talk("C: .\nS: 250").await;
    rig.twin.set_reachable(true);
    let queued = rig.queued().await;
    assert_eq!(queued.len(), 1);
    assert!(matches!(queued[0].envelope.origin, QueuedMessageOrigin::Deferred(..)));
    let to = queued[0].to();
    assert!(to.contains(&"user1+Lists@example.test".to_owned()), "{to:?}");
    assert!(queued[0].prefix().contains("for <both+Lists@example.test>"));
    assert_eq!(rig.count(OTHER).await, 0);
}

#[tokio::test]
async fn a_full_member_does_not_keep_a_group_from_its_mail() {
    let rig = Rig::open().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    // With the added fields, two thirds of the quota.
    let text = "x".repeat(500);
    client.message("small@example.test", &text, "250").await;
    let text = "y".repeat(500);
    client.message("staff@example.test", &text, "250").await;
    assert_eq!(rig.count(USER).await, 1);
    let queued = rig.queued().await;
    assert_eq!(queued.len(), 1);
    assert_eq!(queued[0].to(), ["small@example.test"]);
    let told = queued[0].recipients[0].original_recipient.as_ref();
    assert_eq!(told.map(|(_, named)| named.as_str()), Some("staff@example.test"));
    // Nobody has it: the client keeps the message.
    client.message("small@example.test", &text, "452").await;
    assert_eq!(rig.jobs().await, 1);
}

/// Postfix sends a message to more than fifty recipients like this.
#[tokio::test]
async fn each_transaction_of_a_message_has_its_report_of_success() {
    let rig = Rig::trusting().await;
    let mut clients = Vec::new();
    for to in [USER, OTHER, OTHER] {
        let mut client = rig.connect(SmtpServiceKind::Mx);
        client.hello().await;
        client
            .talk(&format!(
                "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<{to}> NOTIFY=SUCCESS\nS: 250\nC: DATA\nS: 354\nMessage-ID: <1@client.test>\nC:\ntext\nC: .\nS: 250"
            ))
            .await;
        // It has not proved that it received the reply.
        clients.push(client);
    }
    let queued = rig.queued().await;
    let names = |address: &str| {
        let named = queued.iter().filter(|job| job.body.contains(address));
        named.count()
    };
    assert_eq!((queued.len(), names(USER), names(OTHER)), (2, 1, 1));
}

#[tokio::test]
async fn another_system_keeps_what_nobody_here_could_take() {
    let rig = Rig::open().await;
    for service in [SmtpServiceKind::Mx, SmtpServiceKind::Lmtp] {
        let mut client = rig.connect(service);
        client.hello().await;
        client
            .talk(&format!(
                "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<{OTHER}>\nS: 250\nC: DATA\nS: 354\ntext"
            ))
            .await;
        rig.twin.set_reachable(false);
        client.talk("C: .\nS: 451 4.3.0").await;
        rig.twin.set_reachable(true);
    }
    assert_eq!(rig.jobs().await, 0);
}

#[tokio::test]
async fn a_thousand_recipients_at_three_hundred_places() {
    let rig = Rig::open().await;
    let mut client = user(&rig).await;
    let mut commands = format!("MAIL FROM:<{USER}>\r\n");
    for n in 0..1000 {
        commands.push_str(&format!("RCPT TO:<user{n}@d{}.test>\r\n", n % 300));
    }
    // Pipelined (RFC 2920).
    client.send(format!("{commands}DATA\r\n").as_bytes()).await;
    for _ in 0..1001 {
        assert!(client.reply().await.starts_with("250"));
    }
    client.talk("S: 354\ntext\nC: .\nS: 250").await;
    let queued = rig.queued().await;
    assert_eq!(queued.len(), 300);
    let recipients: usize = queued.iter().map(|job| job.recipients.len()).sum();
    assert_eq!(recipients, 1000);
}

#[tokio::test]
async fn a_large_message_needs_no_more_memory_than_its_own() {
    let size = 3_000_000;
    let rig = Rig::open_with(move |settings| settings.smtp.message_size_max.0 = size, |_| {}).await;
    // A message reserves at most this much while it arrives.
    rig.twin.memory_pool().set_cap(MemoryUse::Smtp, size + (1 << 20) + 4096);
    let mut client = user(&rig).await;
    let line = format!("{}\r\n", "x".repeat(998));
    for _ in 0..2 {
        client
            .talk(&format!(
                "C: MAIL FROM:<{USER}>\nS: 250\nC: RCPT TO:<a@one.test>\nS: 250\nC: DATA\nS: 354\nSubject: large\nC:"
            ))
            .await;
        for _ in 0..size / 1000 - 1 {
            client.send(line.as_bytes()).await;
        }
        client.talk("C: .\nS: 250").await;
    }
    assert_eq!(rig.jobs().await, 2);
}

#[tokio::test]
async fn a_user_has_an_allowance() {
    let limit = |settings: &mut SmtpServerSettings| {
        settings.submission.messages_per_hour = 2;
        settings.submission.recipients_per_hour = 4;
    };
    let rig = Rig::open_with(limit, |_| {}).await;
    let mut client = user(&rig).await;
    send(&mut client, &["a@one.test", "b@one.test", OTHER], "text").await;
    client
        .talk(&format!(
            "S: 250
        C: MAIL FROM:<{USER}>
        S: 250
        C: RCPT TO:<a@one.test>
        S: 250
        C: RCPT TO:<b@one.test>
        S: 452 4.5.3 sending limit of 4 recipients per hour reached
        C: DATA
        S: 354
        text
        C: .
        S: 250
        C: MAIL FROM:<{USER}>
        S: 450 4.7.1 sending limit of 2 messages per hour reached"
        ))
        .await;
}
