//! Gmail's labels, Microsoft 365's throttling, and messages that cannot be fetched.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use mailrook_imap_client::{ClientError, ImapClient, Pop3Client, SieveClient};
use mailrook_store_api::shard::{AccountOperation, MailboxRef};
use mailrook_test_providers::{Breakage, MockServer};
use mailrook_types::SpecialUse;
use tokio::time::Instant;

use super::rig::*;
use crate::{
    AccountSync, Connecting, OldServer, OldServerEndpoints, SyncError, SyncItem,
    checkpoint::CheckpointEntry,
};

pub(super) async fn rig(server: &MockServer) -> Rig {
    Rig::with(OldServerEndpoints {
        imap: server.endpoint(),
        pop3: None,
        managesieve: None,
        login: server.login(USER),
    })
    .await
}

pub(super) fn add(server: &MockServer, folders: &[&str], n: u32) -> u64 {
    server.account(USER, |account| account.add(folders, body(n).as_bytes(), &[]))
}

fn add_non_mail(server: &MockServer, folder: &str) {
    let notice = b"Subject: Retrieval using the IMAP4 protocol failed for 1\r\n\r\ntext\r\n";
    server.account(USER, |account| account.add(&[folder], notice, &[]));
}

#[track_caller]
pub(super) fn assert_holds(here: &Snapshot, expected: &[(&str, &[u32])]) {
    let bodies = |messages: Vec<&Message>| {
        messages.iter().map(|message| message.body.clone()).collect::<Vec<_>>()
    };
    let found: Vec<_> =
        contents(here).into_iter().map(|(name, messages)| (name, bodies(messages))).collect();
    let expected = expected
        .iter()
        .map(|(name, numbers)| (*name, numbers.iter().copied().map(body).collect::<Vec<_>>()));
    assert_eq!(found, expected.collect::<Vec<_>>());
}

#[tokio::test]
async fn gmail_message_is_downloaded_once_and_filed_by_its_labels() {
    let gmail = MockServer::gmail().await;
    let first = add(&gmail, &["INBOX", "Work", "\\Sent"], 1);
    let second = add(&gmail, &[], 2);
    add(&gmail, &["\\Important"], 3);
    add(&gmail, &["\\Junk"], 4);
    let mut rig = rig(&gmail).await;
    let mut worker = rig.worker();
    assert_eq!(worker.survey().await.unwrap().report.messages, 6);
    complete(worker.sync().await);
    assert_eq!(gmail.counters().bodies, 4);
    let expected: [(&str, &[u32]); 5] = [
        ("Archive", &[2, 3]),
        ("INBOX", &[1]),
        ("Work", &[1]),
        ("[Gmail]/Gesendet", &[1]),
        ("[Gmail]/Spam", &[4]),
    ];
    assert_holds(&rig.here().await, &expected);
    assert_eq!(rig.folder("[Gmail]/Gesendet").await.special_use, Some(SpecialUse::Sent));

    gmail.account(USER, |account| account.set_folders(first, &[]));
    gmail.account(USER, |account| account.set_folders(second, &["Work"]));
    complete(worker.final_delta().await);
    assert_holds(
        &rig.here().await,
        &[("Archive", &[1, 3]), ("Work", &[2]), ("[Gmail]/Spam", &[4])],
    );

    add(&gmail, &["INBOX"], 5);
    add(&gmail, &[], 6);
    assert_eq!(complete(worker.fetch_stragglers().await).copied, 2);
    let here = rig.here().await;
    assert_holds(
        &here,
        &[("Archive", &[1, 3, 6]), ("INBOX", &[5]), ("Work", &[2]), ("[Gmail]/Spam", &[4])],
    );
}

#[tokio::test]
async fn gmail_download_limit_ends_the_pass_and_keeps_its_progress() {
    let gmail = MockServer::gmail().await;
    for n in 1..=5 {
        add(&gmail, &["INBOX"], n);
    }
    gmail.limit_download(Some(2 * body(1).len() as u64 + 1));
    let mut rig = rig(&gmail).await;
    assert!(matches!(rig.worker().sync().await, Err(SyncError::Throttled { .. })));
    assert_eq!(rig.folder("INBOX").await.messages, 2);
    gmail.limit_download(None);
    assert_eq!(complete(rig.worker().sync().await).copied, 3);
}

#[tokio::test]
async fn microsoft_throttling_and_expired_tokens_only_delay() {
    let microsoft = MockServer::microsoft365().await;
    add(&microsoft, &["INBOX"], 1);
    add_non_mail(&microsoft, "Calendar");
    let wait = Duration::from_millis(20);
    let mut unthrottled = rig(&microsoft).await;
    complete(unthrottled.worker().sync().await);
    let total = microsoft.counters().commands;
    assert!(total > 10);
    // The pause begins at each command of a pass in turn.
    for commands in 0..total {
        let mut rig = rig(&microsoft).await;
        let throttled = microsoft.counters().throttled;
        microsoft.throttle(commands, wait);
        let mut worker = rig.worker();
        complete(worker.sync().await);
        assert!(microsoft.counters().throttled > throttled);
        microsoft.expire_tokens();
        let report = complete(worker.final_delta().await);
        assert!(
            report.notes.iter().any(|note| note.item == SyncItem::Folder("Calendar".to_owned()))
        );
        assert_holds(&rig.here().await, &[("INBOX", &[1])]);
    }
}

#[tokio::test]
async fn bad_messages_are_named_and_retried_and_stop_nothing() {
    let server = MockServer::microsoft365().await;
    let ids: Vec<_> = (1..=9).map(|n| add(&server, &["INBOX"], n)).collect();
    let breakages = [Breakage::Nil, Breakage::Disconnect, Breakage::Empty, Breakage::Refuse];
    let set = |at: usize, breakage| {
        server
            .account(USER, |account| account.change(ids[at], |message| message.breakage = breakage))
    };
    for (at, breakage) in [1, 3, 5, 7].into_iter().zip(breakages) {
        set(at, Some(breakage));
    }
    let mut rig = rig(&server).await;
    let mut worker = rig.worker();
    let report = worker.sync().await.unwrap();
    let failed: Vec<_> = report.failures.iter().map(|failure| failure.item.to_string()).collect();
    assert_eq!(failed, [2, 4, 6, 8].map(|uid| format!("UID {uid} in \"INBOX\"")));
    assert_holds(&rig.here().await, &[("INBOX", &[1, 3, 5, 7, 9])]);

    set(1, None);
    assert_eq!(worker.final_delta().await.unwrap().failed, 3);
    assert_eq!(rig.here().await["INBOX"].messages[&2].body, body(2));

    // After a forced cutover the others are stragglers, and a rollback leaves those alone that fail.
    set(3, None);
    let report = worker.fetch_stragglers().await.unwrap();
    assert_eq!((report.copied, report.failed), (1, 2));
    assert_eq!(rig.here().await["INBOX"].messages[&10].body, body(4));
    let (mailbox, to) = (rig.folder("INBOX").await.id, MailboxRef::Name(name("Archive")));
    rig.execute(AccountOperation::Copy { mailbox, uids: uids(&[1]), to, remove_originals: true })
        .await
        .unwrap();
    complete(worker.sync_back().await);
    let there = |folder: &str| {
        server
            .account(USER, |account| account.contents(folder))
            .into_iter()
            .map(|(uid, _)| uid)
            .collect::<Vec<_>>()
    };
    assert_eq!((there("INBOX"), there("Archive")), (vec![2, 3, 5, 6, 7, 8, 9, 11], vec![2]));
}

#[tokio::test]
async fn rate_limit_slows_the_copy_but_not_the_last_delta() {
    let server = MockServer::microsoft365().await;
    add(&server, &["INBOX"], 1);
    let mut rig = rig(&server).await;
    let mut worker = rig.worker();
    worker.survey().await.unwrap();
    rig.options.rate_limit.set_rate(Some(body(1).len() as u64));
    let start = Instant::now();
    complete(worker.sync().await);
    assert!(start.elapsed() >= Duration::from_secs(1));
    // At this rate the message would take days.
    server.account(USER, |account| account.add(&["INBOX"], &[b'x'; 1 << 18], &[]));
    rig.options.rate_limit.set_rate(Some(1));
    let delta = tokio::time::timeout(Duration::from_secs(60), worker.final_delta());
    assert_eq!(complete(delta.await.unwrap()).copied, 1);
}

#[tokio::test]
async fn unchanged_folder_costs_no_commit_without_condstore() {
    let server = MockServer::microsoft365().await;
    add(&server, &["INBOX"], 1);
    let mut rig = rig(&server).await;
    let mut worker = rig.worker();
    complete(worker.sync().await);
    // Every commit after the claim fails.
    let cluster = rig.cluster.clone();
    *rig.control.edit.lock() = Some(Box::new(move |_| {
        cluster.set_loses_replies(true);
        None
    }));
    rig.control.sent.lock().clear();
    complete(worker.sync().await);
    assert!(rig.control.sent.lock().contains(" UID FETCH "));
}

/// Server that refuses POP3 logins, and counts them.
struct Pop3Refuser(OldServerEndpoints, AtomicU32);

impl OldServer for Pop3Refuser {
    fn imap(&self) -> Connecting<'_, ImapClient> {
        self.0.imap()
    }

    fn pop3(&self) -> Connecting<'_, Option<Pop3Client>> {
        self.1.fetch_add(1, Ordering::Relaxed);
        Box::pin(async { Err(ClientError::LoginRefused("no access".to_owned())) })
    }

    fn managesieve(&self) -> Connecting<'_, Option<SieveClient>> {
        self.0.managesieve()
    }
}

#[tokio::test]
async fn refused_pop3_login_is_a_failure() {
    let server = MockServer::microsoft365().await;
    add(&server, &["INBOX"], 1);
    let rig = rig(&server).await;
    let old = Arc::new(Pop3Refuser(rig.direct.clone(), AtomicU32::new(0)));
    let mut worker = AccountSync::new(rig.stores.clone(), rig.account, old, rig.options.clone());
    let findings = worker.survey_names().await.unwrap().findings;
    assert!(findings.iter().any(|it| it.item == SyncItem::Uidls));
    let failures = worker.final_delta().await.unwrap().failures;
    assert_eq!(failures[0].item, SyncItem::Uidls);
}

#[tokio::test]
async fn last_delta_does_not_repeat_a_refused_pop3_login() {
    let server = MockServer::microsoft365().await;
    add(&server, &["INBOX"], 1);
    let rig = rig(&server).await;
    let old = Arc::new(Pop3Refuser(rig.direct.clone(), AtomicU32::new(0)));
    let (stores, mut options) = (rig.stores.clone(), rig.options.clone());
    options.exceptions.accept("POP3 UIDLs").unwrap();
    let mut worker = AccountSync::new(stores, rig.account, old.clone(), options);
    complete(worker.verify().await);
    let notes = complete(worker.final_delta().await).notes;
    assert!(notes.iter().any(|note| note.item == SyncItem::Uidls));
    assert_eq!(old.1.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn exchange_folder_is_skipped_only_if_it_holds_no_mail() {
    let server = MockServer::microsoft365().await;
    add(&server, &["Files/Invoices"], 1);
    add_non_mail(&server, "Calendar");
    let mut rig = rig(&server).await;
    let mut worker = rig.worker();
    complete(worker.sync().await);
    assert_holds(&rig.here().await, &[("Files/Invoices", &[1])]);

    // Verification also finds mail behind many other items, and later passes keep it.
    add(&server, &["Tasks"], 2);
    for _ in 0..21 {
        add_non_mail(&server, "Tasks");
    }
    assert_eq!(worker.verify().await.unwrap().failed, 21);
    worker.final_delta().await.unwrap();
    assert_holds(&rig.here().await, &[("Files/Invoices", &[1]), ("Tasks", &[2])]);
}

#[tokio::test]
async fn gmail_folder_size_limit_is_a_failure() {
    let gmail = MockServer::gmail().await;
    add(&gmail, &[], 1);
    let mut rig = rig(&gmail).await;
    *rig.control.edit.lock() =
        Some(Box::new(|line: &str| Some(line.replace("MESSAGES 1 ", "MESSAGES 1000 "))));
    let report = rig.worker().final_delta().await.unwrap();
    assert!(report.failures[0].reason.contains("folder size limit"));
}

#[tokio::test]
async fn last_delta_of_500_folders_without_condstore_takes_few_round_trips() {
    let server = MockServer::microsoft365().await;
    let ids: Vec<_> = (0..500).map(|n| add(&server, &[&format!("F{n}")], n)).collect();
    let mut rig = rig(&server).await;
    let mut worker = rig.worker();
    complete(worker.verify().await);
    server.account(USER, |account| {
        account.change(ids[250], |message| {
            message.flags.insert("\\Seen".to_owned());
        });
    });
    *rig.control.round_trips.lock() = 0;
    assert_eq!(complete(worker.final_delta().await).flags_changed, 1);
    // At 100 ms each, they use less than half of the cutover's 20 seconds.
    let round_trips = *rig.control.round_trips.lock();
    assert!(round_trips < 100, "{round_trips}");
}

#[tokio::test]
async fn restore_that_loses_the_links_duplicates_no_moved_mail() {
    let server = MockServer::microsoft365().await;
    server.account(USER, |account| account.create_folder("Work"));
    for (folder, n) in [("INBOX", 1), ("INBOX", 2), ("Work", 3)] {
        add(&server, &[folder], n);
    }
    let mut rig = rig(&server).await;
    let mut worker = rig.worker();
    complete(worker.sync().await);
    complete(worker.final_delta().await);
    worker.release().await.unwrap();
    let (mailbox, to) = (rig.folder("INBOX").await.id, MailboxRef::Name(name("Work")));
    let moving = AccountOperation::Copy { mailbox, uids: uids(&[1]), to, remove_originals: true };
    rig.execute(moving).await.unwrap();
    // The rebuild of a shard loses a message, and the links.
    rig.execute(AccountOperation::Remove { mailbox, uids: uids(&[2]) }).await.unwrap();
    let tables = Arc::clone(&rig.stores.tables);
    let (mut entry, mut checkpoint) = CheckpointEntry::load(&*tables, rig.account).await.unwrap();
    checkpoint.links.clear();
    entry.save(&*tables, &checkpoint).await.unwrap();

    complete(rig.worker().sync_back().await);
    let bodies = |folder: &str| server.account(USER, |account| account.contents(folder).len());
    assert_eq!((bodies("INBOX"), bodies("Work")), (1, 2));
}
