//! Lock on a maildrop: only one POP3 session at a time has it, on whichever front end (RFC 1939
//! §4).

use std::time::Duration;

use mailrook_store_api::shard::limits::MAILDROP_TAKEOVER_DELAY;
use tokio::time::sleep;

use super::rig::{Door, Rig, Wire};
use crate::{MailAccessSettings, pop3::LOCK_WAIT_MAX};

const DOOR: Door = Door { pop3: true, plaintext_login: true, starttls: false, capacity: 64 << 10 };

/// Result of a login.
const IN: &str = "S: +OK ...";
const IN_USE: &str = "S: -ERR [IN-USE] ...";

/// A little longer than a lease and the notice after it.
const LEASE: Duration = Duration::from_secs(11);
const NOTICE: Duration = Duration::from_secs(9);

/// Far longer than a renewal takes on a [`busy`] front end.
const A_WHILE: Duration = Duration::from_millis(500);

/// Client that logs in.
async fn login(rig: &Rig, outcome: &str) -> Wire {
    let mut wire = rig.connect(DOOR);
    wire.play(&format!(
        "S: +OK ...
         C: USER user1@example.test
         S: +OK ...
         C: PASS secret
         {outcome}"
    ))
    .await;
    wire
}

/// Front end whose lock is renewed continuously, with three messages in the maildrop.
async fn busy() -> Rig {
    let rig = Rig::with(|settings| settings.maildrop_renewal = Duration::from_millis(10)).await;
    rig.add_numbered(3).await;
    rig
}

/// Number of messages in the maildrop.
async fn expect_messages(rig: &Rig, count: usize) {
    let mut imap = rig.logged_in().await;
    imap.play(&format!(
        "C: x1 STATUS INBOX (MESSAGES)\nS: * STATUS INBOX (MESSAGES {count})\nS: x1 OK ..."
    ))
    .await;
}

#[tokio::test]
async fn two_front_ends_have_one_maildrop() {
    let one = Rig::new().await;
    one.add_numbered(3).await;
    let two = one.beside(|_| {});
    let mut first = login(&one, IN).await;
    login(&two, IN_USE).await;
    // The lock is released before the client gets the reply, whether or not messages are removed.
    first.play("C: DELE 1\nS: +OK ...\nC: QUIT\nS: +OK ...").await;
    let mut second = login(&two, IN).await;
    login(&one, IN_USE).await;
    second.play("C: STAT\nS: +OK 2 ...\nC: QUIT\nS: +OK ...").await;
    // The same holds however a session ends.
    let third = login(&one, IN).await;
    drop(third.stream);
    third.session.await.unwrap();
    let mut fourth = login(&two, IN).await;
    two.trigger.shut_down();
    fourth.play("S: -ERR [SYS/TEMP] ...\nEND").await;
    login(&one, IN).await;
    expect_messages(&one, 2).await;
}

#[test]
fn a_login_outlasts_the_lock_of_a_dead_front_end_and_a_lease_outlasts_renewals() {
    let settings = MailAccessSettings::default();
    let lock_max = settings.maildrop_lease + MAILDROP_TAKEOVER_DELAY;
    assert!(settings.maildrop_lock_timeout > lock_max + 2 * LOCK_WAIT_MAX);
    assert!(settings.maildrop_renewal < MAILDROP_TAKEOVER_DELAY);
    assert!(settings.maildrop_lease >= 5 * settings.maildrop_renewal);
}

#[tokio::test]
async fn a_login_waits_a_little() {
    let one = Rig::new().await;
    let two = one.beside(|settings| settings.maildrop_lock_timeout = Duration::from_secs(20));
    let mut first = login(&one, IN).await;
    let (mut second, mut third) = (two.connect(DOOR), two.connect(DOOR));
    let password = "S: +OK ...\nC: USER user1@example.test\nS: +OK ...\nC: PASS secret";
    second.play(password).await;
    sleep(Duration::from_millis(100)).await;
    first.play("C: QUIT\nS: +OK ...\nEND").await;
    second.play(IN).await;
    // The same holds on one front end; and a server that stops does not wait for clients.
    third.play(password).await;
    sleep(Duration::from_millis(100)).await;
    second.play("C: QUIT\nS: +OK ...\nEND").await;
    third.play(IN).await;
    let mut fourth = two.connect(DOOR);
    fourth.play(password).await;
    sleep(Duration::from_millis(100)).await;
    two.trigger.shut_down();
    fourth.play("S: -ERR [SYS/TEMP] ...\nEND").await;
}

#[tokio::test]
async fn a_front_end_that_died_is_taken_over_from() {
    let one = busy().await;
    let two = one.beside(|_| {});
    let mut first = login(&one, IN).await;
    first.play("C: DELE 1\nS: +OK ...").await;
    // To the others this looks as if the front end had died.
    one.twin.set_reachable(false);
    login(&two, IN_USE).await;
    two.twin.advance_log_time(LEASE);
    login(&two, IN_USE).await;
    two.twin.advance_log_time(NOTICE);
    let mut second = login(&two, IN).await;
    // The session was only disconnected from the store: its marked messages stay, and it reports
    // that.
    one.twin.set_reachable(true);
    sleep(A_WHILE).await;
    first
        .play("C: QUIT\nS: -ERR [SYS/TEMP] some deleted messages not removed, all were kept: another session has taken over the maildrop\nEND")
        .await;
    login(&one, IN_USE).await;
    expect_messages(&two, 3).await;
    second.play("C: STAT\nS: +OK 3 ...\nC: DELE 2\nS: +OK ...\nC: QUIT\nS: +OK ...\nEND").await;
    expect_messages(&one, 2).await;
    login(&one, IN).await;
}

#[tokio::test]
async fn who_was_taken_over_from_removes_nothing_when_the_other_is_gone_too() {
    // The lock is never renewed, as if the machine stood still.
    let one = Rig::with(|settings| settings.maildrop_renewal = Duration::from_secs(3600)).await;
    one.add_numbered(3).await;
    let two = one.beside(|_| {});
    let mut first = login(&one, IN).await;
    two.twin.advance_log_time(LEASE);
    login(&two, IN_USE).await;
    two.twin.advance_log_time(NOTICE);
    let mut second = login(&two, IN).await;
    second.play("C: QUIT\nS: +OK ...\nEND").await;
    first.play("C: DELE 1\nS: +OK ...\nC: QUIT\nS: -ERR [SYS/TEMP] ...\nEND").await;
    expect_messages(&one, 3).await;
}

#[tokio::test]
async fn a_long_session_keeps_its_maildrop() {
    let one = busy().await;
    let two = one.beside(|_| {});
    let mut first = login(&one, IN).await;
    for _ in 0..3 {
        one.twin.advance_log_time(NOTICE);
        sleep(A_WHILE).await;
        login(&two, IN_USE).await;
    }
    one.twin.advance_log_time(NOTICE);
    login(&two, IN_USE).await;
    first.play("C: DELE 1\nS: +OK ...\nC: QUIT\nS: +OK ...\nEND").await;
    expect_messages(&two, 2).await;
}

#[tokio::test]
async fn a_store_that_did_not_answer_for_long_ends_no_session() {
    let one = busy().await;
    let two = one.beside(|_| {});
    let mut first = login(&one, IN).await;
    // No node leads the shard, for far longer than a lease. Then one does, and the first request is
    // not the holder's.
    one.twin.set_reachable(false);
    sleep(A_WHILE).await;
    one.twin.advance_log_time(20 * LEASE);
    login(&two, IN_USE).await;
    one.twin.set_reachable(true);
    sleep(A_WHILE).await;
    two.twin.advance_log_time(NOTICE);
    login(&two, IN_USE).await;
    first.play("C: DELE 1\nS: +OK ...\nC: QUIT\nS: +OK ...\nEND").await;
    expect_messages(&two, 2).await;
}

#[tokio::test]
async fn a_login_whose_answer_was_lost_keeps_nobody_out() {
    let one = Rig::new().await;
    let two = one.beside(|settings| settings.maildrop_lock_timeout = Duration::from_secs(20));
    one.twin.set_loses_replies(true);
    login(&one, "S: -ERR [SYS/TEMP] ...").await;
    one.twin.set_loses_replies(false);
    login(&two, IN).await;
}

#[tokio::test]
async fn a_front_end_takes_over_from_its_own_session_that_is_gone() {
    let one = Rig::new().await;
    let two = one.beside(|_| {});
    let first = login(&one, IN).await;
    // The lock cannot be released.
    one.twin.set_reachable(false);
    drop(first.stream);
    first.session.await.unwrap();
    one.twin.set_reachable(true);
    login(&two, IN_USE).await;
    login(&one, IN).await;
}

#[tokio::test]
async fn unlocked_sessions_run_together_and_retr_sets_seen() {
    let rig = Rig::with(|settings| {
        settings.pop3.lock_session = false;
        settings.pop3.mark_seen = true;
    })
    .await;
    rig.add_numbered(5).await;
    let (mut first, mut second) = (login(&rig, IN).await, login(&rig, IN).await);
    first
        .play(
            "C: RETR 1\nS~ .\nC: RSET\nS: +OK ...
             C: TOP 2 0\nS~ .\nC: RETR 3\nS~ .\nC: RETR 4\nS~ .",
        )
        .await;
    for client in [&mut second, &mut first] {
        client.play("C: DELE 5\nS: +OK ...\nC: QUIT\nS: +OK ...").await;
    }
    expect_messages(&rig, 4).await;
    let mut imap = rig.selected().await;
    imap.play("C: a SEARCH SEEN\nS: * SEARCH 3 4").await;
}
