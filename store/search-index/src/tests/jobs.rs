//! Background work, failures and erasure.

use std::{fs, sync::atomic::Ordering::Relaxed, time::Duration};

use mailrook_mailbox::{AccountAdminOperation, AccountOperation};
use mailrook_search_text::Field;
use mailrook_store_api::budget::{MemoryUse, ResourceOwner};
use mailrook_types::{AccountId, FlagUpdate, Flags, ShardId, SystemFlags, Uid, UidSet};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::rig::{INBOX, Rig, message};
use crate::{
    Content, IndexHost, indexer::ActivityMonitor, segment::Segment, work_queue::WorkQueue,
};

const MINUTE: Duration = Duration::from_secs(60);

pub(super) fn start_jobs(rig: &Rig) {
    let index = rig.index.clone();
    tokio::spawn(async move { index.run_deferred().await });
    for content in Content::ALL {
        let index = rig.index.clone();
        tokio::spawn(async move { index.run(content).await });
    }
    let index = rig.index.clone();
    tokio::spawn(async move {
        loop {
            index.check_changes().await;
            sleep(Duration::from_secs(2)).await;
        }
    });
}

/// Starts two operations per second, and waits for the first.
async fn start_light_load(rig: &Rig) -> JoinHandle<()> {
    let (host, interval) = (rig.host.clone(), Duration::from_millis(500));
    let load = tokio::spawn(async move {
        loop {
            host.activity.fetch_add(1, Relaxed);
            sleep(interval).await;
        }
    });
    sleep(interval).await;
    load
}

#[tokio::test(start_paused = true)]
async fn jobs_index_new_mail_in_batches_and_then_rest() {
    let mut rig = Rig::new().await;
    start_jobs(&rig);
    for _ in 0..6 {
        for _ in 0..5 {
            rig.append(&message("hay", Some("needle")));
        }
        sleep(MINUTE).await;
    }
    let status = rig.index.status();
    assert_eq!((status.backlog, status.indexed_messages), (0, 30));
    assert!(rig.files().len() <= 6, "{:?}", rig.files());
    let sizes = rig.files().into_iter().map(|file| fs::metadata(file).unwrap().len());
    assert_eq!(status.bytes[0] + status.bytes[1], sizes.sum::<u64>());
    let visits = rig.host.visits.load(Relaxed);
    sleep(MINUTE * 60).await;
    assert_eq!(rig.host.visits.load(Relaxed), visits);
}

#[tokio::test(start_paused = true)]
async fn lookup_after_a_crash_needs_no_body() {
    let mut rig = Rig::new().await;
    let first = rig.append(&message("needle", None));
    // Gaps above 127 take two bytes.
    let hay: Vec<_> = (0..130).map(|_| rig.append(&message("hay", None))).collect();
    let last = rig.append(&message("needle", Some("thread")));
    rig.settle().await;
    rig.restore(&rig.snapshot(), false);
    rig.crash().await;
    let found = rig.find("needle thread", true).await;
    assert_eq!([first, last].map(|id| found.decide(0, id)), [Some(true); 2]);
    assert_eq!(found.decide(1, last), Some(true));
    assert!(hay.iter().all(|id| found.decide(0, *id) == Some(false)));
}

#[tokio::test(start_paused = true)]
async fn checkpoint_defers_reading_old_records_until_after_a_search() {
    let mut rig = Rig::new().await;
    let oldest = rig.append(&message("needle", None));
    for _ in 0..10 {
        rig.append(&message("hay", None));
    }
    rig.settle().await;
    let uids = UidSet::from_range(Uid::MIN..=Uid::MIN);
    rig.change(AccountOperation::Remove { mailbox: INBOX, uids });
    let newest = rig.append(&message("new needle", None));
    rig.crash().await;
    // Only a read of the old records can tell that the oldest message is gone.
    for expected in [Some(true), None] {
        rig.settle().await;
        let found = rig.find("needle", false).await;
        assert_eq!([oldest, newest].map(|id| found.decide(0, id)), [expected, Some(true)]);
    }
}

#[tokio::test(start_paused = true)]
async fn checkpoint_of_another_history_is_ignored() {
    let mut rig = Rig::new().await;
    let empty = rig.snapshot();
    for word in ["hay", "needle"] {
        rig.restore(&empty, true);
        let ids = [(); 10].map(|()| rig.append(&message(word, None)));
        rig.crash().await;
        let found = rig.find(word, true).await;
        assert_eq!(ids.map(|id| found.decide(0, id)), [Some(true); 10]);
        rig.settle().await;
    }
}

#[tokio::test(start_paused = true)]
async fn search_waits_briefly_and_once_for_a_slow_document() {
    let mut rig = Rig::new().await;
    let id = rig.append(&message("hay", Some("slow")));
    let started = Instant::now();
    for _ in 0..2 {
        assert!(rig.find("slow", true).await.awaits_extraction(id));
    }
    assert!(started.elapsed() < Duration::from_secs(4));
}

#[tokio::test(start_paused = true)]
async fn extraction_reserves_its_memory_and_yields_it_to_mail() {
    let mut rig = Rig::new().await;
    start_jobs(&rig);
    rig.append(&message("hay", Some("slow")));
    let pool = rig.host.memory_pool();
    let reserved = || pool.usage().uses[MemoryUse::Extraction as usize].used;
    // The second round shows that the document is retried.
    for _ in 0..2 {
        sleep(MINUTE).await;
        assert!(reserved() > mailrook_budget::sizing::extraction_bytes());
        let started = Instant::now();
        let delivery = pool.reserve(MemoryUse::Smtp, ResourceOwner::Server, pool.usage().total);
        let _memory = delivery.await.unwrap();
        assert!(started.elapsed() <= Duration::from_secs(1));
        sleep(MINUTE).await;
        assert_eq!(reserved(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn unreadable_message_is_left_to_the_scan() {
    let mut rig = Rig::new().await;
    let lost = rig.append(&message("lost needle", None));
    rig.restore(&rig.snapshot(), false);
    let intact = rig.append(&message("needle", None));
    rig.settle().await;
    let found = rig.find("needle", false).await;
    assert_eq!([lost, intact].map(|id| found.decide(0, id)), [None, Some(true)]);
}

#[tokio::test(start_paused = true)]
async fn full_disk_and_broken_extractor_are_reported_until_they_end() {
    let mut rig = Rig::new().await;
    start_jobs(&rig);
    let host = rig.host.clone();
    for (fault, cause) in
        [(&host.is_full, "the disk is nearly full"), (&host.is_extractor_broken, "no child")]
    {
        fault.store(true, Relaxed);
        let id = rig.append(&message("hay", Some(&format!("needle {cause}"))));
        assert!(rig.find("needle", true).await.awaits_extraction(id));
        sleep(MINUTE).await;
        assert_eq!(rig.index.status().failure.as_deref(), Some(cause));
        fault.store(false, Relaxed);
        sleep(MINUTE).await;
        assert_eq!(rig.index.status().failure, None);
        assert_eq!(rig.find("needle", false).await.decide(0, id), Some(true));
    }
}

#[tokio::test(start_paused = true)]
async fn attachments_follow_their_setting() {
    let mut rig = Rig::new().await;
    let id = rig.append(&message("hay", Some("needle")));
    for is_on in [false, true, false] {
        rig.host.skips_documents.store(!is_on, Relaxed);
        rig.crash().await;
        let found = rig.find("needle", true).await;
        assert_eq!(found.decide(0, id), Some(is_on));
        assert!(!found.awaits_extraction(id));
    }
}

#[tokio::test(start_paused = true)]
async fn erasure_removes_the_words_of_expunged_mail_and_removed_accounts() {
    for is_full in [false, true] {
        let mut rig = Rig::new().await;
        rig.append(&message("secret", Some("secret")));
        rig.append(&message("hay", Some("hay")));
        rig.settle().await;
        assert!(all_terms(&rig).contains("secret"));
        let uids = UidSet::from_range(Uid::MIN..=Uid::MIN);
        rig.change(AccountOperation::Remove { mailbox: INBOX, uids });
        // Each command purges some expunged mail.
        rig.append(&message("later", None));
        rig.host.is_full.store(is_full, Relaxed);
        rig.erase().await;
        assert!(!all_terms(&rig).contains("secret"));
        assert!(is_full || all_terms(&rig).contains("hay"));
        rig.change(AccountOperation::Account(AccountAdminOperation::Delete));
        rig.erase().await;
        assert!(rig.files().is_empty());
    }
}

fn all_terms(rig: &Rig) -> String {
    let mut terms: Vec<u8> = Vec::new();
    for path in rig.files() {
        let segment = Segment::open(path, &|_| true).unwrap();
        for offset in segment.block_offsets() {
            terms.extend(segment.block(offset).unwrap().into_iter().flat_map(|(term, _)| term));
        }
    }
    String::from_utf8_lossy(&terms).into_owned()
}

#[tokio::test(start_paused = true)]
async fn indexing_pauses_under_a_light_load_but_not_on_an_idle_node() {
    let rig = Rig::new().await;
    let (mut activity, started) = (ActivityMonitor::new(&*rig.host), Instant::now());
    activity.pause(MINUTE).await;
    assert_eq!(started.elapsed(), Duration::ZERO);
    let load = start_light_load(&rig).await;
    let started = Instant::now();
    activity.pause(MINUTE).await;
    assert_eq!(started.elapsed().as_secs(), 60);
    load.abort();
    activity.pause(MINUTE).await;
    assert!(started.elapsed() < MINUTE + Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn backlog_ages_until_nothing_is_due() {
    let (queue, key) = (WorkQueue::default(), (ShardId(1), AccountId(1)));
    for (delay, age) in [(0, 0), (0, 60), (0, 120), (1, 0)] {
        queue.schedule(key, Duration::from_secs(delay));
        queue.next(&[], || false).await;
        assert_eq!(queue.backlog_age().as_secs(), age);
        sleep(MINUTE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn accounts_take_turns_after_the_searched_ones() {
    let queue = WorkQueue::default();
    let [first, second, searched] = [1, 2, 3].map(|id| (ShardId(1), AccountId(id)));
    for key in [first, second, searched, first] {
        queue.add(key);
    }
    sleep(MINUTE).await;
    assert_eq!(queue.next(&[searched], || false).await, searched);
    assert_eq!(queue.next(&[], || false).await, first);
    queue.schedule(first, Duration::ZERO);
    assert_eq!(queue.next(&[], || false).await, second);
}

#[tokio::test(start_paused = true)]
async fn added_author_is_indexed_and_an_entry_without_one_is_left_to_the_scan() {
    let mut rig = Rig::new().await;
    let ids = [
        rig.deliver("From: <scanner@x.test>\r\n", "Subject: scan\r\n\r\n"),
        rig.append("Subject: scan\r\n\r\n"),
        rig.append(&message("scanner", None)),
    ];
    let matches = rig.find_in(Field::From.into(), "scanner", true).await;
    assert_eq!(ids.map(|id| matches.decide(0, id)), [Some(true), None, Some(false)]);
}

#[tokio::test(start_paused = true)]
async fn text_is_indexed_without_reading_the_attachment_between_its_parts() {
    let mut rig = Rig::new().await;
    let image = format!("{}\r\n", "QUJD".repeat(19)).repeat(200);
    // The last part crosses into the second chunk.
    let hay = format!("hay{}\r\n", " ".repeat(70)).repeat(3_500);
    let id = rig.append(&format!(
        "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nneedle\r\n\
         --b\r\nContent-Type: image/png\r\nContent-Transfer-Encoding: base64\r\n\r\n{image}\
         --b\r\n\r\nthread\r\n{hay}thimble\r\n--b--\r\n"
    ));
    rig.lose_attachments();
    rig.settle().await;
    let found = rig.find("needle thread thimble", false).await;
    assert_eq!([0, 1, 2].map(|keyword| found.decide(keyword, id)), [Some(true); 3]);
}

#[tokio::test(start_paused = true)]
async fn busy_node_indexes_a_minute_of_mail_at_a_time() {
    let mut rig = Rig::new().await;
    start_jobs(&rig);
    start_light_load(&rig).await;
    for _ in 0..10 {
        rig.append(&message("hay", None));
        sleep(Duration::from_secs(10)).await;
    }
    assert_eq!(rig.index.status().indexed_messages, 6);
}

#[tokio::test(start_paused = true)]
async fn busy_node_finds_new_mail_and_its_documents_at_once() {
    let mut rig = Rig::new().await;
    start_jobs(&rig);
    start_light_load(&rig).await;
    let id = rig.append(&message("needle", Some("thread")));
    let uncovered = rig.find("needle", false).await;
    assert_eq!((uncovered.decide(0, id), uncovered.backlog), (None, 1));
    let found = rig.find("needle thread", true).await;
    assert_eq!([0, 1].map(|keyword| found.decide(keyword, id)), [Some(true); 2]);
}

#[tokio::test(start_paused = true)]
async fn only_new_or_removed_mail_queues_an_account() {
    async fn is_queued(rig: &Rig) -> bool {
        rig.index.check_changes().await;
        let queue = &rig.index.0.queues[Content::Words as usize];
        timeout(MINUTE, queue.next(&[], || false)).await.is_ok()
    }
    let mut rig = Rig::new().await;
    assert!(is_queued(&rig).await);
    rig.append(&message("hay", None));
    assert!(is_queued(&rig).await);
    let uids = UidSet::from_range(Uid::MIN..=Uid::MIN);
    let (update, flags) = (FlagUpdate::Add, Flags::system(SystemFlags::SEEN));
    rig.change(AccountOperation::StoreFlags {
        mailbox: INBOX,
        uids,
        unchanged_since: None,
        update,
        flags,
    });
    assert!(!is_queued(&rig).await);
    rig.change(AccountOperation::Account(AccountAdminOperation::Delete));
    assert!(is_queued(&rig).await);
}
