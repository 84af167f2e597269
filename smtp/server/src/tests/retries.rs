//! Identical bytes: a retry, or a new message.

use std::time::Duration;

use mailrook_smtp_proto::SmtpServiceKind;
use socket2::SockRef;
use tokio::net::TcpStream;

use super::{
    outgoing::{OTHER, USER, send},
    rig::{Client, Rig, identified},
    submission::user,
};

/// Transaction up to the final dot.
fn transaction(to: &[&str], text: &str) -> String {
    let rcpt = |to| format!("C: RCPT TO:<{to}>\nS: 250\n");
    let rcpts: String = to.iter().map(rcpt).collect();
    format!("C: MAIL FROM:<a@client.test>\nS: 250\n{rcpts}C: DATA\nS: 354\n{text}\nC: .")
}

async fn connect(rig: &Rig, service: SmtpServiceKind) -> Client {
    let mut client = rig.connect(service);
    client.hello().await;
    client
}

/// The device pipelines QUIT, reads the 250 and disconnects, which confirms nothing.
#[tokio::test]
async fn identical_alarms_without_a_message_id_are_all_delivered() {
    for service in [SmtpServiceKind::Mx, SmtpServiceKind::Lmtp] {
        let rig = Rig::new().await;
        let alarm = transaction(&[USER], "Subject: UPS\nC:\nBattery low");
        for sent in 1..=3 {
            let mut client = connect(&rig, service).await;
            client.talk(&format!("{alarm}\nC: QUIT\nS: 250")).await;
            client.vanish().await;
            assert_eq!(rig.count(USER).await, sent);
        }
    }
}

#[tokio::test]
async fn a_message_id_that_we_add_marks_no_retry() {
    let rig = Rig::open().await;
    for sent in 1..=3 {
        let mut client = user(&rig).await;
        send(&mut client, &[OTHER, "a@one.test"], "Battery low").await;
        client.talk("S: 250").await;
        client.vanish().await;
        assert_eq!((rig.count(OTHER).await, rig.jobs().await), (sent, sent as u64));
    }
}

/// One recipient has no room, as when the disk of one shard's leader is full. The client stops at that reply, closes
/// the connection in good order with the other reply in its buffer, and retries for both recipients.
#[tokio::test]
async fn a_close_after_an_lmtp_deferral_confirms_no_other_recipient() {
    let rig = Rig::new().await;
    let text = identified(&"x".repeat(900));
    let message = transaction(&["small@example.test", USER], &text);
    for _ in 0..2 {
        let mut client = rig.connect_by_tcp(SmtpServiceKind::Lmtp).await;
        client.hello().await;
        // Both are taken from the socket, as unread bytes would turn the close into a reset.
        client.talk(&format!("{message}\nS: 452\nS: 250")).await;
        client.vanish().await;
        assert_eq!(rig.count(USER).await, 1);
    }
}

/// The first connection stands for a node that hangs: it reads the transaction only after the client has sent it
/// through another node. A client that is still connected then has sent it on purpose, from a connection pool.
#[tokio::test]
async fn a_late_bdat_transaction_is_a_retry_if_its_client_has_left() {
    let text = "Message-ID: <1@client.test>\r\n\r\ntext\r\n";
    let size = text.len();
    let pipelined =
        format!("MAIL FROM:<a@client.test>\r\nRCPT TO:<{USER}>\r\nBDAT {size} LAST\r\n{text}");
    for (has_left, expected) in [(true, 1), (false, 2)] {
        let rig = Rig::new().await;
        let mut late = connect(&rig, SmtpServiceKind::Mx).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        let mut client = connect(&rig, SmtpServiceKind::Mx).await;
        client.send(pipelined.as_bytes()).await;
        client.talk("S: 250\nS: 250\nS: 250\nC: QUIT\nS: 221\nS: closed").await;
        tokio::time::sleep(Duration::from_millis(10)).await;
        late.send(pipelined.as_bytes()).await;
        if !has_left {
            late.talk("S: 250\nS: 250\nS: 250").await;
        }
        late.vanish().await;
        assert_eq!(rig.count(USER).await, expected);
        assert_eq!(rig.metric("copies_suppressed"), u64::from(has_left));
    }
}

/// Server at which the clients are devices, and their alarm for a mailbox and another system, up to the final dot.
async fn rig_and_alarm(message_id: &str) -> (Rig, String) {
    let clients = super::relay_permission::relay("ups@example.test", "messages_per_hour = 0");
    let rig = Rig::open_with(|it| it.clients = clients, |_| {}).await;
    let text = format!("Message-ID: {message_id}\nC:\nOn battery");
    let alarm = transaction(&[USER, "a@one.test"], &text);
    (rig, alarm.replace("a@client.test", "ups@example.test"))
}

#[tokio::test]
async fn identical_alarms_of_a_device_that_resets_its_connections_are_all_delivered() {
    let (rig, alarm) = rig_and_alarm("<1@ups>").await;
    let reset = |tcp: &TcpStream| SockRef::from(tcp).set_linger(Some(Duration::ZERO)).unwrap();
    for sent in 1..=3 {
        let mut client = rig.connect_by_socket(SmtpServiceKind::Mx, reset).await;
        client.hello().await;
        client.talk(&format!("{alarm}\nS: 250")).await;
        client.vanish().await;
        assert_eq!((rig.count(USER).await, rig.jobs().await), (sent, sent as u64));
    }
}

#[tokio::test(start_paused = true)]
async fn identical_alarms_of_a_device_that_leaves_its_connections_open_are_all_delivered() {
    let (rig, alarm) = rig_and_alarm("<1@ups>").await;
    let mut open = Vec::new();
    for sent in 1..=3 {
        let mut client = connect(&rig, SmtpServiceKind::Mx).await;
        client.talk(&format!("{alarm}\nS: 250")).await;
        open.push(client);
        assert_eq!((rig.count(USER).await, rig.jobs().await), (sent, sent as u64));
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    for mut client in open {
        client.talk("C: QUIT\nS: 221\nS: closed").await;
    }
}

#[tokio::test]
async fn a_device_that_left_before_the_reply_retries() {
    let (rig, alarm) = rig_and_alarm("<1@ups>").await;
    for _ in 0..2 {
        let mut client = rig.connect_by_tcp(SmtpServiceKind::Mx).await;
        client.hello().await;
        client.talk(&alarm).await;
        client.vanish().await;
        assert_eq!((rig.count(USER).await, rig.jobs().await), (1, 1));
    }
}

#[tokio::test]
async fn a_retry_is_logged_as_not_stored_again() {
    // A subscriber for this thread alone would miss events that another test has reached first.
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_ansi(false);
    subscriber.with_writer(log.reopen().unwrap()).init();
    let (rig, alarm) = rig_and_alarm("<logged@ups>").await;
    let more = alarm.replace("C: DATA", &format!("C: RCPT TO:<{OTHER}>\nS: 250\nC: DATA"));
    for script in [&alarm, &alarm, &more] {
        let mut client = connect(&rig, SmtpServiceKind::Mx).await;
        client.talk(script).await;
        client.vanish().await;
    }
    let log = std::fs::read(log.path()).unwrap();
    let log = String::from_utf8_lossy(&log);
    let lines: Vec<_> = log.lines().filter(|line| line.contains("<logged@ups>")).collect();
    let both = format!("{USER},a@one.test");
    let expected = [
        ("message accepted", &*both),
        ("retry not stored again", &both),
        ("message accepted", OTHER),
        ("retry not stored again", &both),
    ];
    assert_eq!(lines.len(), expected.len(), "{lines:#?}");
    for (line, (event, to)) in lines.iter().zip(expected) {
        assert!(line.contains(event) && line.contains(&format!("to=\"{to}\"")), "{lines:#?}");
    }
}
