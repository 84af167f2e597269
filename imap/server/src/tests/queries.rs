//! Number of store queries per command. Each can cost a call and a read barrier.

use super::rig::{Rig, Wire};

/// Runs a command, and checks its number of queries. Returns the untagged responses.
async fn run(rig: &Rig, client: &mut Wire, command: &str, queries: u64) -> Vec<String> {
    let before = rig.twin.mail_queries();
    client.send(format!("q1 {command}\r\n").as_bytes()).await;
    let mut lines = client.lines_until("q1 ").await;
    let tagged = lines.pop().unwrap();
    assert!(tagged.starts_with("q1 OK"), "{command}: {tagged}");
    assert_eq!(rig.twin.mail_queries() - before, queries, "{command}");
    lines
}

#[tokio::test]
async fn a_change_is_read_once() {
    let rig = Rig::new().await;
    let mut client = rig.selected().await;
    rig.add_numbered(1).await;
    assert_eq!(run(&rig, &mut client, "NOOP", 1).await[0], "* 1 EXISTS");
    run(&rig, &mut client, "COPY 1 Archive", 1).await;
    run(&rig, &mut client, "CAPABILITY", 0).await;
}

#[tokio::test]
async fn an_operation_without_concurrent_changes_reads_none() {
    let rig = Rig::new().await;
    rig.add_numbered(2).await;
    let mut client = rig.selected().await;
    // The second STORE changes nothing.
    for _ in 0..2 {
        let lines = run(&rig, &mut client, r"STORE 1 +FLAGS (\Seen)", 1).await;
        assert_eq!(lines, [r"* 1 FETCH (FLAGS (\Seen))"]);
    }
    run(&rig, &mut client, r"STORE 2 +FLAGS.SILENT (\Seen)", 0).await;
    run(&rig, &mut client, r"STORE 1:2 +FLAGS.SILENT (\Draft)", 0).await;
    run(&rig, &mut client, "EXPUNGE", 0).await;
    assert!(run(&rig, &mut client, "NOOP", 1).await.is_empty());
}

#[tokio::test]
async fn an_operation_reports_concurrent_changes() {
    let rig = Rig::new().await;
    rig.add_numbered(1).await;
    let mut client = rig.selected().await;
    let store = r"STORE 1 +FLAGS (\Seen)";
    for (command, queries, messages) in [(store, 2, 2), (store, 2, 3), ("EXPUNGE", 1, 4)] {
        rig.add_numbered(1).await;
        let lines = run(&rig, &mut client, command, queries).await;
        assert_eq!(lines[0], format!("* {messages} EXISTS"), "{command}");
    }
}

#[tokio::test]
async fn a_silent_store_does_not_hide_another_sessions_change() {
    for (set, queries, flags) in
        [("1", 2, r"\Flagged \Seen"), ("2", 1, r"\Flagged"), ("1:2", 2, r"\Flagged \Seen")]
    {
        let rig = Rig::new().await;
        rig.add_numbered(2).await;
        let (mut client, mut other) = (rig.selected().await, rig.selected().await);
        run(&rig, &mut other, r"STORE 1 +FLAGS (\Flagged)", 1).await;
        let store = format!(r"STORE {set} +FLAGS.SILENT (\Seen)");
        let lines = run(&rig, &mut client, &store, queries).await;
        assert_eq!(lines, [format!("* 1 FETCH (FLAGS ({flags}))")], "{set}");
        let script = format!("C: s1 SEARCH {set} UNSEEN\nS: * SEARCH\nS: s1 OK ...");
        client.play(&script).await;
    }
}

#[tokio::test]
async fn a_silent_store_changes_an_unannounced_message_only_by_its_number() {
    for (set, deleted) in [("3", "3"), ("1,3", "1 3"), ("3:*", "3"), ("1:*", "1 2")] {
        let rig = Rig::new().await;
        rig.add_numbered(2).await;
        let mut client = rig.selected().await;
        rig.add_numbered(1).await;
        let script = format!(
            "C: s1 UID STORE {set} +FLAGS.SILENT (\\Deleted)
             S~ s1 OK ...
             C: s2 UID SEARCH DELETED
             S: * SEARCH {deleted}
             S: s2 OK ..."
        );
        client.play(&script).await;
    }
}

#[tokio::test]
async fn select_reads_uids_only_if_it_does_not_know_them() {
    let rig = Rig::new().await;
    rig.add_numbered(4).await;
    let (mut client, mut other) = (rig.logged_in().await, rig.selected().await);
    let select = async |client: &mut Wire, mailbox: &str, queries: u64, uids: &str| {
        run(&rig, client, &format!("SELECT {mailbox}"), queries).await;
        let script = format!("C: s1 UID SEARCH ALL\nS: * SEARCH{uids}\nS: s1 OK ...");
        client.play(&script).await;
    };
    select(&mut client, "Sent", 1, "").await;
    select(&mut client, "INBOX", 1, " 1 2 3 4").await;
    other.play("C: b1 UID MOVE 2 Trash\nS~ b1 OK ...").await;
    select(&mut client, "INBOX", 2, " 1 3 4").await;
    select(&mut client, "INBOX", 1, " 1 3 4").await;
    // FETCH learns of the expunge, but may not report it.
    other.play("C: b2 UID MOVE 3 Trash\nS~ b2 OK ...").await;
    run(&rig, &mut client, "FETCH 1 FLAGS", 2).await;
    select(&mut client, "INBOX", 2, " 1 4").await;
}

#[tokio::test]
async fn fetch_reads_the_index_only_for_items_that_need_it() {
    let rig = Rig::new().await;
    rig.add_numbered(3).await;
    let (mut client, mut other) = (rig.selected().await, rig.selected().await);
    let lines = run(&rig, &mut client, "FETCH 2 RFC822.SIZE", 1).await;
    assert_eq!(lines, ["* 2 FETCH (RFC822.SIZE 22)"]);
    let fetch = "UID FETCH 2 (RFC822.SIZE BODY.PEEK[TEXT])";
    let lines = run(&rig, &mut client, fetch, 1).await;
    assert_eq!(lines[0], "* 2 FETCH (UID 2 RFC822.SIZE 22 BODY[TEXT] {8}");
    run(&rig, &mut client, "FETCH 2 (FLAGS ENVELOPE)", 2).await;
    other.play("C: b1 MOVE 2 Trash\nS~ b1 OK ...").await;
    client
        .play(
            r#"C: a1 FETCH 1:3 ENVELOPE
               S: * 1 FETCH (ENVELOPE (NIL "1" NIL NIL NIL NIL NIL NIL NIL NIL))
               S: * 3 FETCH (ENVELOPE (NIL "3" NIL NIL NIL NIL NIL NIL NIL NIL))
               S: a1 OK [EXPUNGEISSUED] ..."#,
        )
        .await;
}
