//! `\Recent` (RFC 3501 §2.3.2).

use std::time::Duration;

use tokio::time::{pause, sleep};

use super::rig::{Rig, Wire};

const APPEND: &str = r"C- p APPEND INBOX {3+}\r\none\r\n
                       S~ p OK ...";

async fn expect(client: &mut Wire, command: &str, line: &str) {
    client
        .play(&format!("C: t {command}\nS* * {line}\nS: t OK ..."))
        .await;
}

#[tokio::test]
async fn old_mail_is_not_recent_in_a_mailbox_without_a_mark() {
    let rig = Rig::new().await.with_recent();
    rig.add_numbered(300).await;
    let mut client = rig.logged_in().await;
    expect(&mut client, "EXAMINE INBOX", "0 RECENT").await;
    client.play(APPEND).await;
    expect(&mut client, "SELECT INBOX", "1 RECENT").await;
    expect(&mut client, "SEARCH NEW", "SEARCH 301").await;
    expect(&mut client, "SELECT INBOX", "0 RECENT").await;
    client.play("C: c COPY 1:2 Trash\nS~ c OK ...").await;
    expect(
        &mut client,
        "LIST \"\" * RETURN (STATUS (RECENT))",
        "STATUS Trash (RECENT 2)",
    )
    .await;
}

#[tokio::test]
async fn only_an_imap4rev1_select_clears_recent_at_every_node() {
    let rig = Rig::new().await.with_recent();
    let other = rig.beside(|_| {}).with_recent();
    let mut modern = rig.logged_in().await;
    modern.play(APPEND).await;
    expect(&mut modern, "ENABLE IMAP4rev2", "ENABLED ...").await;
    expect(&mut modern, "SELECT INBOX", "1 EXISTS").await;
    expect(&mut modern, "FETCH 1 FLAGS", "1 FETCH (FLAGS ())").await;
    let (mut first, mut second) = (rig.logged_in().await, other.logged_in().await);
    expect(&mut second, "EXAMINE INBOX", "1 RECENT").await;
    let before = rig
        .context
        .store
        .maildrop_status(rig.account)
        .await
        .unwrap();
    expect(&mut first, "SELECT INBOX", "1 RECENT").await;
    expect(&mut first, "LOGOUT", "BYE ...").await;
    expect(&mut second, "SELECT INBOX", "0 RECENT").await;
    let after = rig
        .context
        .store
        .maildrop_status(rig.account)
        .await
        .unwrap();
    assert_eq!(before, after);
}

#[tokio::test]
async fn marks_of_an_idling_session_are_written_in_batches() {
    let rig = Rig::new().await.with_recent();
    let other = rig.beside(|_| {}).with_recent();
    let (mut near, mut far) = (rig.logged_in().await, other.logged_in().await);
    let mut idling = rig.selected().await;
    idling.play("C: i IDLE\nS: + ...").await;
    pause();
    for count in 1..=5 {
        rig.add_numbered(1).await;
        idling
            .play(&format!("S: * {count} EXISTS\nS: * {count} RECENT"))
            .await;
        sleep(Duration::from_millis(10)).await;
    }
    let status = "STATUS INBOX (RECENT)";
    expect(&mut near, status, "STATUS INBOX (RECENT 0)").await;
    expect(&mut far, status, "STATUS INBOX (RECENT 4)").await;
    sleep(Duration::from_secs(2)).await;
    expect(&mut far, status, "STATUS INBOX (RECENT 0)").await;
}
