//! REPLACE (RFC 8508).

use super::rig::{Rig, play};

#[tokio::test]
async fn a_draft_is_saved_again() {
    let rig = Rig::new().await.with_recent();
    rig.add_numbered(2).await;
    let (mut one, mut other) = (rig.selected().await, rig.selected().await);
    play(
        &mut [&mut one, &mut other],
        r"C1: a1 REPLACE 1 INBOX (\Seen \Draft) {20}
          S1: + ...
          C1- Subject: x\r\n\r\nbody\r\n
          C1- \r\n
          S1: * OK [APPENDUID ... 3] ...
          S1: * 1 EXPUNGE
          S1: * 2 EXISTS
          S1: * 1 RECENT
          S1: a1 OK ...
          C2: b1 NOOP
          S2: * 1 EXPUNGE
          S2: * 2 EXISTS
          S2: * 0 RECENT
          S2: b1 OK ...
          C1: a2 ENABLE CONDSTORE
          S1~ a2 OK ...
          C1- a3 UID REPLACE 3 Drafts {3+}\r\none\r\n
          S1: * OK [APPENDUID ... 1] ...
          S1: * 2 EXPUNGE
          S1: a3 OK [HIGHESTMODSEQ ...] ...",
    )
    .await;
}

#[tokio::test]
async fn nothing_goes_without_the_new_message() {
    let rig = Rig::new().await;
    rig.add_numbered(1).await;
    let mut client = rig.logged_in().await;
    client
        .play(
            r"C- a1 REPLACE 1 INBOX {3+}\r\none\r\n
              S: a1 BAD ...
              C: a2 EXAMINE INBOX
              S~ a2 OK ...
              C- a3 REPLACE 1 INBOX {3+}\r\none\r\n
              S: a3 NO [READ-ONLY] ...
              C: a4 SELECT INBOX
              S~ a4 OK ...
              C: a5 REPLACE 1 nowhere {3}
              S: a5 NO [TRYCREATE] ...
              C- a6 REPLACE 2 INBOX {3+}\r\none\r\n
              S: a6 BAD ...
              C- a7 UID REPLACE 9 INBOX {3+}\r\none\r\n
              S: a7 NO [EXPUNGEISSUED] ...
              C: a8 FETCH 1 UID
              S: * 1 FETCH (UID 1)
              S: a8 OK ...",
        )
        .await;
}
