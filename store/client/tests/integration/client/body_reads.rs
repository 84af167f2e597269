//! Number and concurrency of the disk reads for bodies.

use std::{
    ops::ControlFlow,
    sync::Arc,
    thread::{self, ThreadId},
    time::Duration,
};

use futures::FutureExt;
use mailrook_cluster::{ConsensusGroup, GroupError};
use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection};
use mailrook_mailbox::{MailboxRef, ShardAnswer, ShardQuery};
use mailrook_read_ahead::BodyReadAhead;
use mailrook_store_api::{AppendRequest, Mailstore, PreparedMessage, copy_body_range};
use mailrook_store_client::{StoreClient, StoreClientOptions};
use mailrook_types::{AccountId, Flags, MailboxName, Timestamp};
use parking_lot::{Condvar, Mutex};

use crate::client::rig::{Meddler, add_account, meddled_client, open};

const IN_FLIGHT_MIN: usize = 16;

/// Reads that a download may make one at a time, before it has noticed that the disk is slow.
const PROBES_MAX: usize = 4;

/// Disk that counts reads of bodies, and is slow on all threads but the test's.
#[derive(Clone)]
struct Disk {
    test_thread: ThreadId,
    counts: Arc<Mutex<Counts>>,
    changed: Arc<Condvar>,
}

#[derive(Default)]
struct Counts {
    reads: usize,
    slow_reads: usize,
    /// True if reads wait only briefly, and never for each other.
    is_fast: bool,
    /// True if the reads after the probes were not all in flight together.
    has_starved: bool,
}

struct DiskView<'a>(&'a dyn ReadView, &'a Disk);

impl Disk {
    fn new() -> Disk {
        Disk {
            test_thread: thread::current().id(),
            counts: Arc::default(),
            changed: Arc::default(),
        }
    }

    /// After the probes, completes no read until [`IN_FLIGHT_MIN`] have begun.
    fn read(&self) {
        self.counts.lock().reads += 1;
        if thread::current().id() == self.test_thread {
            return;
        }
        if self.counts.lock().is_fast {
            return thread::sleep(Duration::from_micros(100));
        }
        thread::sleep(Duration::from_millis(2));
        let mut counts = self.counts.lock();
        counts.slow_reads += 1;
        self.changed.notify_all();
        let held = PROBES_MAX + 1..PROBES_MAX + IN_FLIGHT_MIN;
        while held.contains(&counts.slow_reads) && !counts.has_starved {
            let waited = self.changed.wait_for(&mut counts, Duration::from_secs(20));
            counts.has_starved |= waited.timed_out();
        }
    }

    fn take_reads(&self) -> usize {
        std::mem::take(&mut self.counts.lock().reads)
    }
}

impl Meddler for Disk {
    fn visit_state(
        &self,
        group: &dyn ConsensusGroup,
        visit: &mut dyn FnMut(&dyn ReadView, i64),
    ) -> Result<(), GroupError> {
        group.visit_state(&mut |view, time_ms| visit(&DiskView(view, self), time_ms))
    }
}

impl ReadView for DiskView<'_> {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        if space == KeySpace::Body {
            self.1.read();
        }
        self.0.get(space, key)
    }

    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        self.0.scan(space, start, end, direction, visit)
    }
}

pub(super) async fn store_message(
    client: &StoreClient,
    text: &str,
) -> (AccountId, Arc<PreparedMessage>) {
    let account = add_account(client, "a").await;
    let message = Arc::new(PreparedMessage::new(text.as_bytes()).unwrap());
    let append = AppendRequest {
        mailbox: MailboxRef::Name(MailboxName::inbox()),
        messages: vec![(Arc::clone(&message), Flags::default(), Timestamp::now())],
    };
    let mut sequence = client.open_operation_sequence().await.unwrap();
    let appended = client.append(&mut sequence, account, append).await;
    appended.unwrap().unwrap();
    (account, message)
}

/// Downloads 400 short ranges, and checks their bytes.
async fn download_from(disk: &Disk) {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = meddled_client(&node, StoreClientOptions::default(), || disk.clone()).await;
    let text = String::from_iter((0..1_000).map(|line| format!("X: {line:05}\r\n")));
    let (account, message) = store_message(&client, &text).await;
    // Not even a search that occupies the whole bulk pool stops the download.
    let pool = client.bulk_pool();
    let hold = || pool.turn(account, 0).now_or_never();
    let _turns: Vec<_> = std::iter::from_fn(hold).collect();

    let reader = BodyReadAhead::default();
    let ranges = (0..400_u32).map(|line| line * 10..line * 10 + 10);
    for range in ranges.clone() {
        reader.plan(message.hash(), message.size(), range);
    }
    disk.take_reads();
    for range in ranges {
        let expected = &text[range.start as usize..range.end as usize];
        let read = reader.read(&client, account, message.hash(), range).await;
        assert_eq!(read.unwrap(), expected);
    }
}

#[tokio::test]
async fn long_download_from_a_fast_disk_reads_each_range_once() {
    let disk = Disk::new();
    disk.counts.lock().is_fast = true;
    download_from(&disk).await;
    assert_eq!(disk.take_reads(), 400);
}

#[tokio::test]
async fn long_download_from_a_slow_disk_has_sixteen_reads_in_flight() {
    let disk = Disk::new();
    download_from(&disk).await;
    let counts = disk.counts.lock();
    assert!(counts.slow_reads > 300 && !counts.has_starved);
    assert_eq!(counts.reads, 400);
}

#[tokio::test]
async fn range_read_loads_only_the_parts_that_it_touches() {
    let dir = tempfile::tempdir().unwrap();
    let (node, disk) = (open(dir.path()).await, Disk::new());
    let client = meddled_client(&node, StoreClientOptions::default(), || disk.clone()).await;
    // A part has 1,024 of these lines, and the fourth lies in both chunks.
    let lines = String::from_iter((0..5_000).map(|line| format!("{line:064}\r\n")));
    let text = format!("Content-Transfer-Encoding: base64\r\n\r\n{lines}");
    let (account, message) = store_message(&client, &text).await;
    let (store, hash): (&dyn Mailstore, _) = (&client, message.hash());
    for (start, end, chunks, parts) in [
        (0_u32, 37_u32, 1, 0),
        (0, 38, 1, 1),
        (70_000, 70_100, 1, 1),
        (60_000, 70_000, 1, 2),
        (262_000, 263_000, 2, 2),
        (0, message.size(), 2, 6),
    ] {
        let expected = &text.as_bytes()[start as usize..end as usize];
        disk.take_reads();
        let read = store.read_body(account, hash, start, end).await.unwrap();
        assert!(read == expected, "{start}..{end}");
        assert_eq!(disk.take_reads(), chunks + parts, "{start}..{end}");

        // A node without a replica sends this query.
        let range = start..end;
        let answer = store.query(account, ShardQuery::BodyRange { hash, range });
        let ShardAnswer::Chunks(sent) = answer.await.unwrap() else {
            panic!("no chunks for {start}..{end}");
        };
        assert!(copy_body_range(sent, 0, start, end).unwrap() == expected);
        assert_eq!(disk.take_reads(), chunks + parts, "{start}..{end}");
    }
}

#[tokio::test]
async fn download_on_an_idle_server_reads_two_batches_at_once() {
    if thread::available_parallelism().unwrap().get() == 1 {
        // No core is spare.
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (node, disk) = (open(dir.path()).await, Disk::new());
    let client = meddled_client(&node, StoreClientOptions::default(), || disk.clone()).await;
    let (account, message) = store_message(&client, "X: 1\r\nX: 2\r\n").await;
    // The disk holds the next read until one more has begun.
    disk.counts.lock().slow_reads = PROBES_MAX + IN_FLIGHT_MIN - 2;
    let mut download = client.body_prefetcher(account).unwrap();
    let [first, second] =
        [0..4, 6..10].map(|range| download.start(vec![(message.hash(), range)]).unwrap());
    assert_eq!(first.await[0], "X: 1");
    assert_eq!(second.await[0], "X: 2");
    assert!(!disk.counts.lock().has_starved);
}
