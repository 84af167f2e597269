//! Messages copied and moved between accounts while the store fails, rights change or memory is
//! short.

use std::{sync::atomic::Ordering, time::Duration};

use mailrook_store_api::budget::{MemoryUse, Reservation, ResourceOwner};

use super::{BOB, shared, wait_for_rights};
use crate::tests::{
    flaky::flaky_rig,
    rig::{Rig, Wire, play},
};

/// Checks the case that a user sees a message in both mailboxes after a failure, and removes one of
/// them as a duplicate.
#[tokio::test]
async fn a_move_that_is_asked_for_again_needs_its_copies() {
    let rig = Rig::new().await;
    let (_owner, mut bob) = shared(&rig, "lrswite").await;
    let mut other = rig.logged_in_as(BOB).await;
    bob.play("C: a1 SELECT \"Other Users/user1@example.test/Projects\"\nS~ a1 OK ...").await;
    rig.twin.set_loses_replies(true);
    bob.play("C: a2 UID MOVE 1:2 INBOX\nS~ a2 NO [UNAVAILABLE] ...").await;
    rig.twin.set_loses_replies(false);
    play(
        &mut [&mut bob, &mut other],
        r"C2: b1 SELECT INBOX
          S2* * 2 EXISTS
          S2~ b1 OK ...
          C2: b2 STORE 1 +FLAGS (\Deleted)
          S2~ b2 OK ...
          C2: b3 EXPUNGE
          S2~ b3 OK ...
          C1: a3 UID MOVE 1:2 INBOX
          S1* * OK [COPYUID ... 1:2 3:4] ...
          S1* * 1 EXPUNGE
          S1~ a3 OK ...
          C2: b4 NOOP
          S2* * 2 EXISTS
          S2~ b4 OK ...
          C2: b5 UID SEARCH ALL
          S2: * SEARCH 3 4
          S2: b5 OK ...",
    )
    .await;
}

/// Checks failures at each call, with and without successful removal of the copies.
#[tokio::test]
async fn a_move_that_fails_halfway_is_finished_with_one_copy_each() {
    for removes_copies in [false, true] {
        let (rig, left) = flaky_rig().await;
        let (mut owner, mut bob) = shared(&rig, "lrswite").await;
        let mut other = rig.logged_in_as(BOB).await;
        bob.play("C: a1 SELECT \"Other Users/user1@example.test/Projects\"\nS~ a1 OK ...").await;
        for call in 0.. {
            left.store(call, Ordering::SeqCst);
            bob.send(b"a2 MOVE 1:2 INBOX\r\n").await;
            let lines = bob.lines_until("a2 ").await;
            let has_failed = left.swap(-1, Ordering::SeqCst) < 0;
            let is_done = lines.iter().any(|line| line.starts_with("a2 OK"));
            other.play("C: b1 SELECT INBOX\nS~ b1 OK ...").await;
            if !is_done {
                if removes_copies {
                    other
                        .play("C: b2 UID STORE 1:* +FLAGS (\\Deleted)\nS~ b2 OK ...\nC: b3 EXPUNGE\nS~ b3 OK ...")
                        .await;
                }
                bob.play("C: a3 MOVE 1:2 INBOX\nS~ a3 OK ...").await;
            }
            let script = r"C2: b4 NOOP
                           S2~ b4 OK ...
                           C2: b5 STATUS INBOX (MESSAGES)
                           S2* * STATUS INBOX (MESSAGES 2)
                           S2~ b5 OK ...
                           C2: b6 UID STORE 1:* +FLAGS (\Deleted)
                           S2~ b6 OK ...
                           C2: b7 EXPUNGE
                           S2~ b7 OK ...
                           C1: c0 NOOP
                           S1~ c0 OK ...
                           C1: c1 COPY 1 Projects
                           S1~ c1 OK ...
                           C1: c2 COPY 1 Projects
                           S1~ c2 OK ...";
            play(&mut [&mut owner, &mut other], script).await;
            bob.play("C: a4 NOOP\nS* * 3 EXISTS\nS~ a4 OK ...").await;
            if !has_failed {
                assert!(call > 5, "{call}");
                break;
            }
        }
    }
}

/// Checks failures at each call. A copy that was made before the MOVE stays.
#[tokio::test]
async fn move_retried_in_a_new_session_leaves_one_copy_each() {
    let select = "C: a1 SELECT \"Other Users/user1@example.test/Projects\"\nS~ a1 OK ...";
    for call in 0.. {
        let (rig, left) = flaky_rig().await;
        let (_owner, mut bob) = shared(&rig, "lrswite").await;
        bob.play(select).await;
        bob.play("C: a2 UID COPY 1 INBOX\nS~ a2 OK ...").await;
        left.store(call, Ordering::SeqCst);
        bob.send(b"a3 UID MOVE 1:2 INBOX\r\n").await;
        bob.lines_until("a3 ").await;
        let has_failed = left.swap(-1, Ordering::SeqCst) < 0;
        let mut again = rig.logged_in_as(BOB).await;
        again.play(select).await;
        let script = "C: b1 UID MOVE 1:2 INBOX
                      S~ b1 OK ...
                      C: b2 STATUS INBOX (MESSAGES)
                      S* * STATUS INBOX (MESSAGES 3)
                      S~ b2 OK ...";
        again.play(script).await;
        if !has_failed {
            assert!(call > 5, "{call}");
            break;
        }
    }
}

/// Caps the memory of IMAP, and takes all of it but the headroom for small messages.
fn hold_memory(rig: &Rig, cap: u64) -> Reservation {
    let pool = rig.context.store.memory_pool();
    pool.set_cap(MemoryUse::Imap, cap);
    pool.try_reserve(MemoryUse::Imap, ResourceOwner::Server, cap).unwrap()
}

/// Lets a command of `client` wait for memory until `meanwhile` has ended.
async fn held_up(rig: &Rig, client: &mut Wire, command: &str, meanwhile: impl Future<Output = ()>) {
    let all = hold_memory(rig, 1);
    client.send(format!("{command}\r\n").as_bytes()).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    meanwhile.await;
    drop(all);
}

#[tokio::test]
async fn a_right_that_is_taken_away_while_messages_are_copied_ends_the_move() {
    let rig = Rig::new().await;
    let (mut owner, mut bob) = shared(&rig, "lrswite").await;
    bob.play("C: a1 SELECT \"Other Users/user1@example.test/Projects\"\nS~ a1 OK ...").await;
    let taken = async {
        owner.play("C: b1 SETACL Projects user2 -te\nS~ b1 OK ...").await;
        wait_for_rights().await;
    };
    held_up(&rig, &mut bob, "a2 MOVE 1:2 INBOX", taken).await;
    bob.play(
        r#"S~ a2 NO [NOPERM] ...
           C: a3 STATUS INBOX (MESSAGES)
           S* * STATUS INBOX (MESSAGES 0)
           S~ a3 OK ...
           C: a4 STATUS "Other Users/user1@example.test/Projects" (MESSAGES)
           S* * STATUS ... (MESSAGES 3)
           S~ a4 OK ...
           C: a5 SELECT INBOX
           S~ a5 OK ...
           C- a6 APPEND INBOX {5+}\r\na\r\n\r\n\r\n
           S~ a6 OK ..."#,
    )
    .await;
    // The right to insert messages is checked as well.
    let taken = async {
        owner.play("C: b2 SETACL Projects user2 -i\nS~ b2 OK ...").await;
    };
    let command = "a7 MOVE 1 \"Other Users/user1@example.test/Projects\"";
    held_up(&rig, &mut bob, command, taken).await;
    bob.play(
        r#"S~ a7 NO [NOPERM] ...
           C: a8 STATUS INBOX (MESSAGES)
           S* * STATUS INBOX (MESSAGES 1)
           S~ a8 OK ..."#,
    )
    .await;
}

/// Checks the case that another user has removed the original as a duplicate of the copy.
#[tokio::test]
async fn a_message_that_goes_while_it_is_moved_keeps_its_copy() {
    let rig = Rig::new().await;
    let (mut owner, mut bob) = shared(&rig, "lrswite").await;
    bob.play("C: a1 SELECT \"Other Users/user1@example.test/Projects\"\nS~ a1 OK ...").await;
    let removed =
        owner.play("C: b1 STORE 2 +FLAGS (\\Deleted)\nS~ b1 OK ...\nC: b2 EXPUNGE\nS~ b2 OK ...");
    held_up(&rig, &mut bob, "a2 UID MOVE 1:3 INBOX", removed).await;
    bob.play(
        r"S* * OK [COPYUID ... 1:3 1:3] ...
          S~ a2 OK ...
          C: a3 SELECT INBOX
          S* * 3 EXISTS
          S~ a3 OK ...",
    )
    .await;
}

#[tokio::test]
async fn messages_are_moved_to_the_last_for_a_client_that_is_gone() {
    let every = Duration::from_millis(10);
    let rig = Rig::with(|settings| settings.progress_interval = every).await;
    let (_owner, mut bob) = shared(&rig, "lrswite").await;
    bob.play("C: a1 SELECT \"Other Users/user1@example.test/Projects\"\nS~ a1 OK ...").await;
    let all = hold_memory(&rig, 1);
    bob.play("C: a2 MOVE 1:3 INBOX\nS: * OK [INPROGRESS ...] ...").await;
    let Wire { stream, session, .. } = bob;
    drop(stream);
    tokio::time::sleep(Duration::from_millis(200)).await;
    drop(all);
    session.await.unwrap();
    let mut bob = rig.logged_in_as(BOB).await;
    bob.play("C: b1 STATUS INBOX (MESSAGES)\nS: * STATUS INBOX (MESSAGES 3)\nS: b1 OK ...").await;
}

/// Checks that a session appends the messages that it holds before it waits for memory.
#[tokio::test]
async fn messages_are_copied_with_little_memory() {
    let rig = Rig::new().await;
    let (_owner, mut bob) = shared(&rig, "lr").await;
    let large = "a line of a long message\n".repeat(1_000);
    rig.add_mail(&[&format!("Subject: long\n\n{large}")]).await;
    let mut inbox = rig.selected().await;
    inbox.play("C: a1 COPY 4 Projects\nS~ a1 OK ...").await;
    let others = hold_memory(&rig, 200_000);
    bob.play("C: a1 SELECT \"Other Users/user1@example.test/Projects\"\nS~ a1 OK ...").await;
    bob.send(b"a2 COPY 1:4 INBOX\r\n").await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let mut other = rig.logged_in_as(BOB).await;
    let appended = async {
        loop {
            other.send(b"b0 STATUS INBOX (MESSAGES)\r\n").await;
            let lines = other.lines_until("b0 ").await;
            if lines.iter().any(|line| line.ends_with("(MESSAGES 3)")) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(60), appended).await;
    waited.expect("the first three messages are not appended");
    other.play("C: b1 STATUS INBOX (MESSAGES)\nS: * STATUS INBOX (MESSAGES 3)\nS: b1 OK ...").await;
    drop(others);
    bob.play("S: a2 OK [COPYUID ... 1:4 1:4] ...").await;
    assert_eq!(rig.context.store.memory_pool().usage().used, 0);
}
