//! Large STORE, MOVE and EXPUNGE commands, which run in steps. Each step takes one MODSEQ.

use mailrook_store_api::{Mailstore, shard::MailboxRef};
use mailrook_types::MailboxName;

use super::rig::{Rig, Wire};

async fn large_inbox() -> (Rig, Wire) {
    let rig = Rig::new().await;
    rig.add_numbered(2_100).await;
    let mut client = rig.logged_in().await;
    client.play("C: l2 ENABLE QRESYNC\nS~ l2 OK ...\nC: l3 SELECT INBOX\nS~ l3 OK ...").await;
    (rig, client)
}

async fn modseq(rig: &Rig, mailbox: &str) -> u64 {
    let store: &dyn Mailstore = &rig.twin;
    let mailbox = MailboxRef::Name(MailboxName::parse(mailbox).unwrap());
    let status = store.status(rig.account, mailbox).await.unwrap().unwrap();
    status.highest_modseq.0
}

#[tokio::test]
async fn conditional_store_reports_every_step() {
    let (rig, mut client) = large_inbox().await;
    let since = modseq(&rig, "INBOX").await;
    client.play("C: a1 STORE 5,1500,2100 +FLAGS (\\Seen)\nS~ a1 OK ...").await;
    let store = format!("a2 STORE 1:* (UNCHANGEDSINCE {since}) +FLAGS (\\Flagged)\r\n");
    client.send(store.as_bytes()).await;
    let mut lines = client.lines_until("a2 ").await;
    let done = lines.pop().unwrap();
    assert!(done.starts_with("a2 OK [MODIFIED 5,1500,2100]"), "{done}");
    assert_eq!(lines.len(), 2_097);
    assert_eq!(modseq(&rig, "INBOX").await, since + 1 + 3);
}

#[tokio::test]
async fn move_takes_steps_and_copy_does_not() {
    let (rig, mut client) = large_inbox().await;
    let before = modseq(&rig, "INBOX").await;
    client.play("C: a1 COPY 1:* Trash\nS: a1 OK ...").await;
    assert_eq!(modseq(&rig, "Trash").await, before + 1);
    let after = before + 1 + 3;
    client
        .play(&format!(
            "C: a2 MOVE 2:* Archive
             S: * OK [COPYUID ... 2:2100 1:2099] ...
             S: * VANISHED 2:2100
             S: a2 OK [HIGHESTMODSEQ {after}] ..."
        ))
        .await;
}

#[tokio::test]
async fn failed_move_reports_the_moved_messages() {
    let (_rig, mut client) = large_inbox().await;
    // The keywords of the second step do not fit in Archive together with its own.
    let mut script = "C: k COPY 1 Archive\nS~ k OK ...\n".to_owned();
    for (mailbox, message) in [("Archive", 1), ("INBOX", 1_500)] {
        script += &format!("C: k SELECT {mailbox}\nS~ k OK ...\n");
        for group in 0..10 {
            let keywords: Vec<_> = (0..30).map(|n| format!("{mailbox}{group}x{n}")).collect();
            let keywords = keywords.join(" ");
            script += &format!("C: k STORE {message} +FLAGS.SILENT ({keywords})\nS~ k OK ...\n");
        }
    }
    client.play(script.trim_end()).await;
    client
        .play(
            "C: a1 MOVE 1:* Archive
             S: * OK [COPYUID ... 1:1000 2:1001] ...
             S: * VANISHED 1:1000
             S: a1 NO [LIMIT] ...
             C: a2 STATUS Archive (MESSAGES)
             S: * STATUS Archive (MESSAGES 1001)
             S: a2 OK ...",
        )
        .await;
}

#[tokio::test]
async fn expunge_takes_steps_only_for_many_messages() {
    for (deleted, command, steps) in
        [("2:2100", "EXPUNGE", 3), ("2:2100", "UID EXPUNGE 1:*", 3), ("1,2100", "EXPUNGE", 1)]
    {
        let (rig, mut client) = large_inbox().await;
        client
            .play(&format!("C: a1 STORE {deleted} +FLAGS.SILENT (\\Deleted)\nS~ a1 OK ..."))
            .await;
        let after = modseq(&rig, "INBOX").await + steps;
        client
            .play(&format!(
                "C: a2 {command}\nS: * VANISHED {deleted}\nS: a2 OK [HIGHESTMODSEQ {after}] ..."
            ))
            .await;
    }
}

#[tokio::test]
async fn move_to_another_account_removes_in_steps() {
    let (rig, mut client) = large_inbox().await;
    let mut other = rig.logged_in_as("user2@example.test").await;
    other.play("C: b1 SETACL Archive user1 lrswite\nS: b1 OK ...").await;
    let before = modseq(&rig, "INBOX").await;
    client.play("C: a1 MOVE 1:1001 \"Other Users/user2@example.test/Archive\"\nS~ a1 OK ...").await;
    assert_eq!(modseq(&rig, "INBOX").await, before + 2);
}
