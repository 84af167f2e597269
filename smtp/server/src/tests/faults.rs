//! Failures of the store, the connection and the process.

use std::time::Duration;

use mailrook_net::SessionEndMessage;
use mailrook_smtp_proto::SmtpServiceKind;

use super::rig::{Rig, identified};

const TO: &str = "user1@example.test";
const OTHER: &str = "user2@example.test";

#[tokio::test]
async fn an_unreachable_store_puts_off() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client
        .talk(
            "
        C: MAIL FROM:<a@client.test>
        S: 250
        C: RCPT TO:<user1@example.test>
        S: 250
    ",
        )
        .await;
    rig.twin.set_reachable(false);
    client
        .talk(
            "
        C: RCPT TO:<nobody@example.test>
        S: 451 4.3.0
        C: RCPT TO:<x@elsewhere.test>
        S: 451 4.3.0
        C: DATA
        S: 354
        text
        C: .
        S: 451 4.3.0
    ",
        )
        .await;
    rig.twin.set_reachable(true);
    assert_eq!(rig.count(TO).await, 0);
    client.message(TO, "text", "250").await;
    assert_eq!(rig.count(TO).await, 1);
}

#[tokio::test]
async fn lmtp_puts_off_each() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Lmtp);
    client.hello().await;
    client
        .talk(
            "
        C: MAIL FROM:<a@client.test>
        S: 250
        C: RCPT TO:<user1@example.test>
        S: 250
        C: RCPT TO:<user2@example.test>
        S: 250
        C: DATA
        S: 354
    ",
        )
        .await;
    rig.twin.set_reachable(false);
    client
        .talk(
            "
        text
        C: .
        S: 451 4.3.0
        S: 451 4.3.0
    ",
        )
        .await;
}

/// Loses the `250`: the client disconnects with the last byte of the message.
pub(super) async fn lose_the_reply(rig: &Rig, text: &str) {
    let text = identified(text);
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    let script = format!(
        "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<{TO}>\nS: 250\nC: DATA\nS: 354\n{text}\nC: ."
    );
    client.talk(&script).await;
    client.vanish().await;
}

#[tokio::test]
async fn a_retry_after_a_lost_reply_adds_nothing() {
    let rig = Rig::new().await;
    lose_the_reply(&rig, "the same").await;
    lose_the_reply(&rig, "the same").await;
    assert_eq!(rig.count(TO).await, 1);
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client.message(TO, &identified("the same"), "250").await;
    assert_eq!((rig.count(TO).await, rig.metric("copies_suppressed")), (1, 2));
    // Another sender, or other bytes, is another message.
    client.message(TO, &identified("the same "), "250").await;
    assert_eq!(rig.count(TO).await, 2);
}

#[tokio::test]
async fn a_retry_fills_in_what_is_missing() {
    let rig = Rig::new().await;
    lose_the_reply(&rig, "for two").await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client.message("both@example.test", &identified("for two"), "250").await;
    assert_eq!((rig.count(TO).await, rig.count(OTHER).await), (1, 1));
}

/// The first transmission may have left that copy to the queue, which delivers it later with the same key.
#[tokio::test]
async fn what_a_retry_filled_in_is_not_taken_again() {
    let rig = Rig::new().await;
    lose_the_reply(&rig, "for two").await;
    for _ in 0..2 {
        let mut client = rig.connect(SmtpServiceKind::Mx);
        client.hello().await;
        client.message("both@example.test", &identified("for two"), "250").await;
        client.talk("C: QUIT\nS: 221\nS: closed").await;
    }
    assert_eq!((rig.count(TO).await, rig.count(OTHER).await), (2, 1));
}

#[tokio::test]
async fn the_same_bytes_after_a_confirmed_reply_are_delivered() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    for _ in 0..3 {
        client.message(TO, &identified("the same"), "250").await;
    }
    assert_eq!(rig.count(TO).await, 3);
    // QUIT confirms, too, even before its reply.
    client.talk("C: QUIT\nS: 221\nS: closed").await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client.message(TO, &identified("the same"), "250").await;
    client.talk("C: NOOP\nS: 250").await;
    let mut other = rig.connect(SmtpServiceKind::Mx);
    other.hello().await;
    other.message(TO, &identified("the same"), "250").await;
    assert_eq!(rig.count(TO).await, 5);
}

/// Time for which a front end holds a message back: longer than a delivery takes that counts as prompt.
const HELD_BACK: Duration = Duration::from_millis(300);

/// Two front ends hang while they carry a message. Its client gives them up, sends it through a third one, and hears the
/// `250`. Then the first two go on.
#[tokio::test]
async fn what_is_delivered_late_is_no_new_message() {
    for service in [SmtpServiceKind::Mx, SmtpServiceKind::Lmtp] {
        let rig = Rig::new().await;
        let to = "both@example.test";
        let mut late = [rig.connect(service), rig.connect(service)];
        for client in &mut late {
            client.hello().await;
            let script = format!(
                "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<{to}>\nS: 250\nC: DATA\nS: 354\nMessage-ID: <1@client.test>\nC:\nthe same"
            );
            client.talk(&script).await;
        }
        tokio::time::sleep(HELD_BACK).await;
        let mut client = rig.connect(service);
        client.hello().await;
        client.message(to, &identified("the same"), "250").await;
        client.talk("C: QUIT\nS: 221\nS: closed").await;
        for client in &mut late {
            client.talk("C: .\nS: 250").await;
        }
        assert_eq!((rig.count(TO).await, rig.count(OTHER).await), (1, 1));
        // The same alarm again.
        let mut client = rig.connect(service);
        client.hello().await;
        client.message(to, &identified("the same"), "250").await;
        assert_eq!((rig.count(TO).await, rig.count(OTHER).await), (2, 2));
    }
}

/// A front end hung for minutes, and finds a whole message whose client has gone.
#[tokio::test]
async fn what_was_given_up_long_ago_is_not_delivered() {
    let rig = Rig::new().await;
    for is_gone in [true, false] {
        let mut client = rig.connect(SmtpServiceKind::Mx);
        client.hello().await;
        let script = format!(
            "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<{TO}>\nS: 250\nC: DATA\nS: 354\ntext"
        );
        client.talk(&script).await;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(200)).await;
        tokio::time::resume();
        client.talk("C: .").await;
        if is_gone {
            client.vanish().await;
            assert_eq!(rig.count(TO).await, 0);
        } else {
            client.talk("S: 250").await;
            assert_eq!(rig.count(TO).await, 1);
        }
    }
}

#[tokio::test]
async fn what_was_sent_ahead_confirms_nothing() {
    let rig = Rig::new().await;
    for _ in 0..2 {
        // Like Postfix, which sends QUIT with the end of the message.
        let mut client = rig.connect(SmtpServiceKind::Mx);
        client.hello().await;
        let script = format!(
            "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<{TO}>\nS: 250\nC: DATA\nS: 354\nMessage-ID: <1@client.test>\nC:\nsame\nC: .\nC: QUIT"
        );
        client.talk(&script).await;
        client.vanish().await;
    }
    assert_eq!(rig.count(TO).await, 1);
}

/// Simulates a device that disconnects after the `250`, or sends QUIT with the final dot, and later sends the same
/// message again.
#[tokio::test]
async fn who_has_acknowledged_the_reply_sends_new_messages() {
    let rig = Rig::open().await;
    let begin = format!(
        "C: MAIL FROM:<ups@client.test>\nS: 250\nC: RCPT TO:<{TO}>\nS: 250\nC: DATA\nS: 354\nMessage-ID: <1@client.test>\nC:\nBattery low\nC: ."
    );
    for sent in 1..=5 {
        let mut client = rig.connect_by_tcp(SmtpServiceKind::Mx).await;
        client.hello().await;
        client.talk(&format!("{begin}\nS: 250")).await;
        client.hang_up();
        // Immediately, like a script in a loop.
        let mut client = rig.connect_by_tcp(SmtpServiceKind::Mx).await;
        client.hello().await;
        let end = "C: QUIT\nS: 250\nS: 221\nS: closed";
        client.talk(&format!("{begin}\n{end}")).await;
        client.hang_up();
        let mut client = rig.connect_by_tcp(SmtpServiceKind::Mx).await;
        client.hello().await;
        let mut client = client.start_tls(&rig.certificate).await;
        client.talk("C: EHLO client.test\nS: 250").await;
        client.talk(&format!("{begin}\nS: 250")).await;
        client.hang_up();
        assert_eq!(rig.count(TO).await, 3 * sent);
    }
}

/// Simulates a client that disconnects before the reply: its system acknowledges nothing, and the message comes again.
#[tokio::test]
async fn who_has_not_acknowledged_the_reply_sends_the_same_message() {
    let rig = Rig::open().await;
    for end in ["", "\nC: QUIT"].repeat(2) {
        let mut client = rig.connect_by_tcp(SmtpServiceKind::Mx).await;
        client.hello().await;
        let begin = "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:";
        let script = format!(
            "{begin}<{TO}>\nS: 250\nC: DATA\nS: 354\nMessage-ID: <1@client.test>\nC:\nsame\nC: .{end}"
        );
        client.talk(&script).await;
        client.vanish().await;
    }
    assert_eq!(rig.count(TO).await, 1);
}

#[tokio::test]
async fn a_session_that_is_ended_finishes_its_message_and_hears_why() {
    let rig = Rig::new().await;
    let mut idle = rig.connect(SmtpServiceKind::Mx);
    idle.hello().await;
    let mut busy = rig.connect(SmtpServiceKind::Mx);
    busy.hello().await;
    busy.talk(&format!("C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<{TO}>\nS: 250")).await;
    let reason = SessionEndMessage::parse("come back tomorrow").unwrap();
    assert_eq!(rig.sessions.end_sessions(&reason, |_| true).len(), 2);
    idle.talk("S: 421 4.3.2 come back tomorrow\nS: closed").await;
    busy.talk("C: DATA\nS: 354\ntext\nC: .\nS: 250\nS: 421 4.3.2\nS: closed").await;
    assert_eq!(rig.count(TO).await, 1);
}

#[tokio::test]
async fn a_session_that_is_dropped_as_overdue_stores_what_its_client_has_heard() {
    let rig = Rig::new().await;
    let mut busy = rig.connect(SmtpServiceKind::Mx);
    busy.hello().await;
    busy.message(TO, &identified("the same"), "250").await;
    // Proves that it has received the 250. The message that is being received would carry the confirmation, and never
    // ends.
    busy.talk(&format!(
        "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<{TO}>\nS: 250\nC: DATA\nS: 354\nhalf of a message"
    ))
    .await;
    assert_eq!(rig.sessions.end_sessions(&SessionEndMessage::default(), |_| true).len(), 1);
    busy.talk("S: closed").await;
    busy.vanish().await;
    assert!(rig.sessions.is_empty());
    let mut again = rig.connect(SmtpServiceKind::Mx);
    again.hello().await;
    again.message(TO, &identified("the same"), "250").await;
    assert_eq!(rig.count(TO).await, 2, "a message of its own, no repetition");
}

#[tokio::test]
async fn a_stopping_server_finishes_what_was_begun() {
    let rig = Rig::new().await;
    let mut idle = rig.connect(SmtpServiceKind::Mx);
    idle.hello().await;
    let mut busy = rig.connect(SmtpServiceKind::Mx);
    busy.hello().await;
    busy.talk(&format!("C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<{TO}>\nS: 250")).await;
    rig.trigger.shut_down();
    idle.talk("S: 421 4.3.2\nS: closed").await;
    busy.talk("C: DATA\nS: 354\ntext\nC: .\nS: 250\nS: 421 4.3.2\nS: closed").await;
    assert_eq!(rig.count(TO).await, 1);
}
