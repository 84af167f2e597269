//! UNAUTHENTICATE (RFC 8437).

use super::rig::{Door, Rig};

#[tokio::test]
async fn another_user_finds_nothing_of_the_one_before() {
    let rig = Rig::new().await;
    rig.add_numbered(1).await;
    let mut client = rig.selected().await;
    client
        .play(
            r"C: a1 ENABLE CONDSTORE IMAP4rev2 UIDONLY
              S~ a1 OK ...
              C: a2 UNAUTHENTICATE
              S: a2 OK ...
              C: a3 UNAUTHENTICATE
              S: a3 BAD ...
              C: a4 NOOP
              S: a4 OK ...
              C: a5 FETCH 1 FLAGS
              S: a5 BAD ...
              C: a6 LOGIN user2@example.test secret
              S: a6 OK ...
              C: a7 FETCH 1 FLAGS
              S: a7 BAD select ...
              C: a8 SELECT INBOX
              S* * 0 EXISTS
              S* * 0 RECENT
              S: a8 OK ...",
        )
        .await;
}

#[tokio::test]
async fn it_needs_a_login() {
    let rig = Rig::new().await;
    let mut client = rig.connect(Door::default());
    client.play("S: * OK ...\nC: a1 UNAUTHENTICATE\nS: a1 BAD ...").await;
}
