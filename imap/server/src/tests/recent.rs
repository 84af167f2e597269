//! `\Recent` (RFC 3501 §2.3.2).

use std::{
    future::pending,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use mailrook_store_api::{
    SharedTables, StoreFuture,
    shard::{SharedTableId, SharedTableOp, SharedTableReply, TablePage},
};
use tokio::time::{Instant, pause, sleep};

use super::rig::{Rig, Wire};

const APPEND: &str = r"C- p APPEND INBOX {3+}\r\none\r\n
                       S~ p OK ...";

async fn expect(client: &mut Wire, command: &str, line: &str) {
    client.play(&format!("C: t {command}\nS* * {line}\nS: t OK ...")).await;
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
    expect(&mut client, "LIST \"\" * RETURN (STATUS (RECENT))", "STATUS Trash (RECENT 2)").await;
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
    let before = rig.context.store.maildrop_status(rig.account).await.unwrap();
    expect(&mut first, "SELECT INBOX", "1 RECENT").await;
    expect(&mut first, "LOGOUT", "BYE ...").await;
    expect(&mut second, "SELECT INBOX", "0 RECENT").await;
    let after = rig.context.store.maildrop_status(rig.account).await.unwrap();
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
        idling.play(&format!("S: * {count} EXISTS\nS: * {count} RECENT")).await;
        sleep(Duration::from_millis(10)).await;
    }
    let status = "STATUS INBOX (RECENT)";
    expect(&mut near, status, "STATUS INBOX (RECENT 0)").await;
    expect(&mut far, status, "STATUS INBOX (RECENT 4)").await;
    sleep(Duration::from_secs(2)).await;
    expect(&mut far, status, "STATUS INBOX (RECENT 0)").await;
}

#[tokio::test]
async fn in_a_shared_mailbox_only_a_user_who_may_write_clears_recent() {
    for (rights, left) in [("lr", "1 RECENT"), ("lrswi", "0 RECENT")] {
        let rig = Rig::new().await.with_recent();
        let mut owner = rig.logged_in().await;
        owner.play(APPEND).await;
        let share = format!("C: a SETACL INBOX user2 {rights}\nS: a OK ...");
        owner.play(&share).await;
        let mut guest = rig.logged_in_as("user2@example.test").await;
        expect(&mut guest, "SELECT \"Other Users/user1@example.test/INBOX\"", "1 RECENT").await;
        expect(&mut owner, "SELECT INBOX", left).await;
    }
}

/// Tables that never answer.
#[derive(Default)]
struct HungTables {
    reads: AtomicUsize,
}

impl SharedTables for HungTables {
    fn update(
        &self,
        _: Vec<(SharedTableId, Vec<u8>, SharedTableOp)>,
    ) -> StoreFuture<'_, Vec<SharedTableReply>> {
        Box::pin(pending())
    }

    fn get(&self, _: SharedTableId, _: Vec<u8>) -> StoreFuture<'_, Option<Vec<u8>>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        Box::pin(pending())
    }

    fn scan(
        &self,
        _: SharedTableId,
        _: Vec<u8>,
        _: u32,
    ) -> StoreFuture<'_, Vec<(Vec<u8>, Vec<u8>)>> {
        Box::pin(pending())
    }

    fn scan_descending(
        &self,
        _: SharedTableId,
        _: Range<Vec<u8>>,
        _: u32,
    ) -> StoreFuture<'_, TablePage> {
        Box::pin(pending())
    }
}

#[tokio::test]
async fn a_hung_table_delays_only_one_command() {
    let (rig, tables) = (Rig::new().await, Arc::new(HungTables::default()));
    rig.context.enable_recent(Arc::clone(&tables) as _);
    let mut client = rig.logged_in().await;
    client.play(APPEND).await;
    pause();
    let start = Instant::now();
    expect(&mut client, "STATUS INBOX (RECENT)", "STATUS INBOX (RECENT 1)").await;
    expect(&mut client, "SELECT INBOX", "1 RECENT").await;
    rig.add_numbered(1).await;
    expect(&mut client, "NOOP", "2 RECENT").await;
    client.play("C: c CLOSE\nS: c OK ...").await;
    expect(&mut client, "SELECT INBOX", "0 RECENT").await;
    assert!(start.elapsed() < Duration::from_millis(500));
    assert_eq!(tables.reads.load(Ordering::Relaxed), 1);
}
