//! POP3 clients that are slow, silent or send anything, and maildrops of many messages.

use std::{sync::Arc, time::Duration};

use mailrook_store_api::{AppendRequest, Mailstore, PreparedMessage, shard::MailboxRef};
use mailrook_types::{Flags, MailboxName, Timestamp};
use proptest::{
    prelude::*,
    strategy::{Strategy, ValueTree},
    test_runner::TestRunner,
};

use super::{DOOR, LOGIN, exists, lines, logged_in};
use crate::tests::rig::{Door, Rig};

#[tokio::test]
async fn large_messages_to_slow_clients() {
    let rig =
        Rig::with(|settings| settings.literal_retry_timeout = Duration::from_millis(300)).await;
    // Larger than what the body cache and the prefetch batches hold when the store fails below.
    let text = ".a line of a message\n".repeat(150_000);
    let message = format!("Subject: large\n\n{text}");
    rig.add_mail(&[&message]).await;
    // The buffers on the way are so small that the server always waits for the client.
    let mut wire = rig.connect(Door { capacity: 512, ..DOOR });
    wire.play(LOGIN).await;
    let read = lines(&mut wire, "RETR 1").await;
    assert_eq!(read.len(), 150_002);
    assert!(read[2..].iter().all(|line| line == "..a line of a message"));
    let read = lines(&mut wire, "TOP 1 30000").await;
    assert_eq!(read.len(), 30_002);
    // An interrupted message ends the connection, lest the client take further output for the rest
    // of it.
    wire.send(b"RETR 1\r\n").await;
    for _ in 0..100 {
        wire.line().await.unwrap();
    }
    rig.twin.set_reachable(false);
    let mut last = String::new();
    while let Some(line) = wire.line().await {
        last = line;
    }
    assert_ne!(last, ".");
}

#[tokio::test]
async fn a_client_that_stops_reading_is_given_up() {
    let rig = Rig::with(|settings| settings.write_timeout = Duration::from_millis(50)).await;
    let message = format!("Subject: large\n\n{}", "line\n".repeat(100_000));
    rig.add_mail(&[&message]).await;
    let mut wire = logged_in(&rig).await;
    wire.send(b"RETR 1\r\n").await;
    wire.session.await.unwrap();
    // The lock on the maildrop is released.
    logged_in(&rig).await;
}

#[tokio::test]
async fn silent_clients_are_sent_away() {
    let rig = Rig::with(|settings| {
        settings.login_timeout = Duration::from_millis(100);
        settings.pop3.idle_timeout.0 = Duration::from_secs(3600);
    })
    .await;
    let mut wire = rig.connect(DOOR);
    wire.play("S: +OK ...\nS: -ERR [SYS/TEMP] ...\nEND").await;
    let rig = Rig::with(|settings| settings.pop3.idle_timeout.0 = Duration::from_millis(100)).await;
    rig.add_numbered(1).await;
    let mut wire = logged_in(&rig).await;
    wire.play("C: DELE 1\nS: +OK ...\nS: -ERR [SYS/TEMP] ...\nEND").await;
    assert_eq!(exists(&rig).await, "* STATUS INBOX (MESSAGES 1)");
}

#[tokio::test]
async fn guessing_is_slow_and_ends() {
    let rig = Rig::with(|settings| settings.failed_login_delay = Duration::from_millis(1)).await;
    let mut wire = rig.connect(DOOR);
    wire.play("S: +OK ...").await;
    for _ in 0..9 {
        wire.play("C: USER nobody@example.test\nS: +OK ...\nC: PASS x\nS: -ERR [AUTH] ...").await;
    }
    wire.play("C: USER nobody@example.test\nS: +OK ...\nC: PASS x\nS: -ERR [AUTH] ...\nEND").await;
}

#[tokio::test]
async fn lines_without_end() {
    let rig = Rig::new().await;
    let mut wire = rig.connect(DOOR);
    wire.play("S: +OK ...").await;
    wire.send(&[b'x'; 300]).await;
    wire.play("S: -ERR ...").await;
    wire.send(&[b'x'; 64 << 10]).await;
    wire.play("S: -ERR ...\nEND").await;
}

#[tokio::test]
async fn a_maildrop_of_many_messages() {
    let many: usize = match std::env::var_os("MAILROOK_LONG") {
        Some(_) => 100_000,
        None => 30_000,
    };
    let rig = Rig::new().await;
    add_copies(&rig, many).await;
    let mut wire = logged_in(&rig).await;
    let listed = lines(&mut wire, "LIST").await;
    assert_eq!(listed.len(), many);
    let ids = lines(&mut wire, "UIDL").await;
    assert_eq!(ids.len(), many);
    for number in 1..=many / 2 {
        wire.send(format!("DELE {number}\r\n").as_bytes()).await;
        assert!(wire.line().await.unwrap().starts_with("+OK"));
    }
    let left = many - many / 2;
    wire.play(&format!("C: STAT\nS: +OK {left} ...\nC: QUIT\nS: +OK ...\nEND")).await;
    assert_eq!(exists(&rig).await, format!("* STATUS INBOX (MESSAGES {left})"));
}

/// Appends many copies of a single prepared message, as preparing takes most of the time.
async fn add_copies(rig: &Rig, count: usize) {
    let prepared = Arc::new(PreparedMessage::new(b"Subject: x\r\n\r\nx\r\n").unwrap());
    let mut sequence = rig.twin.open_operation_sequence().await.unwrap();
    let message = (prepared, Flags::default(), Timestamp(0));
    let append = AppendRequest {
        mailbox: MailboxRef::Name(MailboxName::inbox()),
        messages: vec![message; 10_000],
    };
    for _ in 0..count / append.messages.len() {
        let appended = rig.twin.append(&mut sequence, rig.account, append.clone()).await;
        appended.unwrap().unwrap();
    }
}

/// Valid and invalid input of a client.
const PIECES: [&str; 24] = [
    "USER user1@example.test\r\n",
    "PASS secret\r\n",
    "PASS wrong\r\n",
    "AUTH PLAIN\r\n",
    "AUTH PLAIN AHVzZXIxQGV4YW1wbGUudGVzdABzZWNyZXQ=\r\n",
    "AHVzZXIxQGV4YW1wbGUudGVzdABzZWNyZXQ=\r\n",
    "AUTH\r\n",
    "*\r\n",
    "STLS\r\n",
    "STAT\r\n",
    "LIST\r\n",
    "LIST 2\r\n",
    "UIDL\r\n",
    "RETR 1\r\n",
    "RETR 4294967295\r\n",
    "TOP 1 0\r\n",
    "TOP 2 4294967295\r\n",
    "DELE 1\r\n",
    "RSET\r\n",
    "UTF8\r\n",
    "\r\n",
    "\0\u{ff}\n",
    "no line",
    "CAPA\n",
];

#[tokio::test]
async fn any_order_of_anything_is_answered() {
    let rig = Rig::with(|settings| settings.failed_login_delay = Duration::ZERO).await;
    rig.add_numbered(3).await;
    let mut runner = TestRunner::deterministic();
    let pieces = prop::collection::vec(prop::sample::select(PIECES.to_vec()), 0..60);
    for _ in 0..100 {
        let said = pieces.new_tree(&mut runner).unwrap().current().concat();
        let mut wire = rig.connect(DOOR);
        wire.send(said.as_bytes()).await;
        // In any state the session still answers, unless it has reported why it ended.
        wire.send(b"\r\n*\r\nQUIT\r\n").await;
        let mut last = String::new();
        while let Some(line) = wire.line().await {
            last = line;
        }
        assert!(
            last.starts_with("+OK goodbye") || last == "-ERR [AUTH] too many failed logins",
            "{said:?}: {last}"
        );
        wire.session.await.unwrap();
        if last.contains("deleted messages removed") {
            rig.add_numbered(1).await;
        }
    }
}
