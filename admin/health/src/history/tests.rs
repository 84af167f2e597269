//! The metric history on an in-memory store, in paused time.

use std::{
    ops::Range,
    sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use mailrook_admin_api::MetricPoint;
use mailrook_net::ShutdownTrigger;
use mailrook_store_api::{
    StoreError, StoreFuture,
    shard::{SharedTableId, SharedTableOp, SharedTableReply, TablePage},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{Domain, NodeId, millis};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{
    sample::{Gauges, Sample},
    sampler::Sampler,
    writer::{HistoryWriter, PENDING_MAX},
    *,
};

const MINUTE: Duration = Duration::from_secs(60);

/// Tables that count their calls.
struct Site {
    store: MemoryCluster,
    /// Start of a step in both resolutions.
    start: Timestamp,
    reads: AtomicU64,
    writes: AtomicU64,
    /// Key whose shard is down.
    unreachable: Mutex<Vec<u8>>,
}

impl Site {
    fn new() -> Site {
        let month = Resolution::MONTH;
        Site {
            store: MemoryCluster::new(),
            start: month.start_of(month.step_at(Timestamp::now())),
            reads: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            unreachable: Mutex::default(),
        }
    }

    fn at(&self, minute: u32) -> Timestamp {
        self.start.saturating_add(MINUTE * minute)
    }

    fn writer(&self, node: u64) -> HistoryWriter {
        HistoryWriter::new(NodeId(node), self.start)
    }

    /// Points from the first recorded one, as read at `minute`.
    async fn points(&self, range: HistoryRange, minute: u32) -> Vec<MetricPoint> {
        let points = read_history(self, range, self.at(minute)).await.points;
        points.into_iter().skip_while(|point| point.nodes == 0).collect()
    }

    async fn received(&self, range: HistoryRange, minute: u32) -> Vec<Option<u64>> {
        let points = self.points(range, minute).await;
        points.iter().map(|point| point.received).collect()
    }
}

impl SharedTables for Site {
    fn update(
        &self,
        changes: Vec<(SharedTableId, Vec<u8>, SharedTableOp)>,
    ) -> StoreFuture<'_, Vec<SharedTableReply>> {
        self.writes.fetch_add(1, Relaxed);
        Box::pin(async {
            // Lets concurrent writers conflict.
            tokio::task::yield_now().await;
            self.store.update(changes).await
        })
    }

    fn get(&self, table: SharedTableId, key: Vec<u8>) -> StoreFuture<'_, Option<Vec<u8>>> {
        self.reads.fetch_add(1, Relaxed);
        if *self.unreachable.lock() == key {
            return Box::pin(async { Err(StoreError::Unavailable("shard 2".to_owned())) });
        }
        self.store.get(table, key)
    }

    fn scan(
        &self,
        _: SharedTableId,
        _: Vec<u8>,
        _: u32,
    ) -> StoreFuture<'_, Vec<(Vec<u8>, Vec<u8>)>> {
        panic!("a scan queries every shard")
    }

    fn scan_descending(
        &self,
        _: SharedTableId,
        _: Range<Vec<u8>>,
        _: u32,
    ) -> StoreFuture<'_, TablePage> {
        panic!("a scan queries every shard")
    }
}

fn sample(value: u64) -> Sample {
    Sample {
        counters: MailCounters {
            received: value,
            accept_us: 600,
            outcomes: SpamOutcomes { caught: 3 * value, reported: 2 * value, rescued: value },
            ..MailCounters::default()
        },
        gauges: Gauges { queued: Some(value), disk_free_bytes: Some(value) },
    }
}

#[test]
fn stored_format_is_stable() {
    let counters = MailCounters {
        received: 1,
        sent: 2,
        deferred: 3,
        bounced: 4,
        rejected: 5,
        spam: 6,
        accept_us: 7,
        outcomes: SpamOutcomes { caught: 11, reported: 12, rescued: 13 },
    };
    let gauges = Gauges { queued: None, disk_free_bytes: Some(300) };
    let mut block = Block::default();
    block.add(NodeId(9), 10, 50, Sample { counters, gauges });
    let released: [u8; 19] = [1, 1, 2, 1, 2, 3, 4, 5, 6, 7, 0, 1, 172, 2, 1, 9, 1, 20, 4];
    let mut stored = released.to_vec();
    stored.extend([1, 2, 11, 12, 13]);
    assert_eq!(block.encode(), stored);
    let earlier = Block::decode(Some(&released)).unwrap();
    let point = earlier.point(Resolution::DAY, 50);
    assert_eq!((point.spam, point.spam_caught), (Some(6), None));
    assert_eq!(Block::decode(Some(&stored)).unwrap(), block);
    assert_eq!(Resolution::DAY.key(50), b"300/2");
    assert_eq!(Resolution::MONTH.key(50), b"7200/2");
    stored[0] = 2;
    assert!(Block::decode(Some(&stored)).is_err());
}

#[tokio::test]
async fn concurrent_nodes_add_counters_but_not_gauges() {
    let site = &Site::new();
    let nodes = [1, 2, 3].map(|node| async move {
        let mut writer = site.writer(node);
        writer.push(site.at(1), sample(node));
        writer.flush(site).await.unwrap();
    });
    join_all(nodes).await;
    assert!(site.writes.load(Relaxed) > 6, "no writes conflicted");
    for (range, reads) in [(HistoryRange::Day, 13), (HistoryRange::Month, 16)] {
        site.reads.store(0, Relaxed);
        let point = site.points(range, 5).await.pop().unwrap();
        assert_eq!(site.reads.load(Relaxed), reads);
        assert_eq!((point.time, point.nodes), (site.start.rfc3339(), 3));
        assert_eq!((point.received, point.accept_latency_us), (Some(6), Some(300)));
        assert_eq!(
            [point.spam_caught, point.spam_reported, point.spam_rescued],
            [Some(18), Some(12), Some(6)]
        );
        assert_eq!((point.queued, point.disk_free_bytes), (Some(3), Some(1)));
    }
}

#[tokio::test]
async fn write_with_a_lost_reply_counts_once() {
    let site = Site::new();
    let mut writer = site.writer(1);
    for (minute, loses_replies) in [(1, true), (6, true), (11, false)] {
        site.store.set_loses_replies(loses_replies);
        writer.push(site.at(minute), sample(1));
        assert_eq!(writer.flush(&site).await.is_err(), loses_replies);
    }
    assert!(site.writes.load(Relaxed) > 6, "nothing was retried");
    assert_eq!(site.received(HistoryRange::Day, 15).await, [Some(1); 3]);
}

#[tokio::test]
async fn unreachable_shard_is_reported_and_filled_in_later() {
    let (site, day) = (Site::new(), Resolution::DAY);
    let mut writer = site.writer(1);
    *site.unreachable.lock() = day.key(day.step_at(site.start));
    writer.push(site.at(116), sample(1));
    writer.push(site.at(121), sample(2));
    writer.flush(&site).await.unwrap_err();
    let history = read_history(&site, HistoryRange::Day, site.at(125)).await;
    assert_eq!(history.incomplete, ["the mail store is unavailable: shard 2"]);
    assert_eq!(site.received(HistoryRange::Day, 125).await, [Some(2)]);
    site.unreachable.lock().clear();
    writer.flush(&site).await.unwrap();
    assert_eq!(site.received(HistoryRange::Day, 125).await, [Some(1), Some(2)]);
}

#[tokio::test]
async fn backlog_is_bounded_and_entries_expire() {
    let site = Site::new();
    let mut writer = site.writer(1);
    (0..PENDING_MAX).for_each(|_| writer.push(site.start, sample(1)));
    writer.flush(&site).await.unwrap();
    assert_eq!(site.writes.load(Relaxed), PENDING_MAX as u64);
    for (hours, entries) in [(23, 2), (4, 1), (28 * 24, 1), (4 * 24, 0)] {
        site.store.advance_log_time(MINUTE * 60 * hours);
        let stored = site.store.scan(METRIC_HISTORY, Vec::new(), 9).await;
        assert_eq!(stored.unwrap().len(), entries, "after {hours} more hours");
    }
}

#[tokio::test(start_paused = true)]
async fn counts_survive_resets_clock_jumps_and_shutdown() {
    let (site, started) = (Site::new(), Instant::now());
    let (total, jump_ms) = (AtomicU64::new(7), AtomicI64::new(0));
    let clock = || Timestamp(site.start.0 + millis(started.elapsed()) + jump_ms.load(Relaxed));
    let counters = || sample(total.load(Relaxed)).counters;
    let (stop, shutdown) = ShutdownTrigger::new();
    let sampler = Sampler::new(NodeId(1), &clock, &counters);
    let script = async {
        sleep(MINUTE * 3 / 2).await;
        assert_eq!(site.received(HistoryRange::Day, 1).await, [Some(7)]);
        // No mail; a reset; ten minutes ahead; back again.
        for (count, jump_minutes) in [(7, 0), (2, 0), (5, 10), (9, 0)] {
            sleep(MINUTE * 5).await;
            total.store(count, Relaxed);
            jump_ms.store(millis(MINUTE * jump_minutes), Relaxed);
        }
        stop.shut_down();
    };
    let health = HistoryHealth::default();
    tokio::join!(sampler.run(&site, || async { Gauges::default() }, &health, shutdown), script);
    assert_eq!(
        site.received(HistoryRange::Day, 30).await,
        [Some(7), Some(0), Some(2), None, Some(4), Some(3)]
    );
    assert_eq!(site.received(HistoryRange::Month, 30).await, [Some(16)]);
    let month = site.points(HistoryRange::Month, 30).await;
    assert_eq!(month[0].spam_rescued, Some(16));
    assert_eq!(site.writes.load(Relaxed), 2 * 6);
}

#[tokio::test(start_paused = true)]
async fn repeated_write_failures_are_a_problem_until_a_write_succeeds() {
    let (site, health) = (Site::new(), HistoryHealth::default());
    let (clock, counters) = (|| site.start, MailCounters::default);
    let (stop, shutdown) = ShutdownTrigger::new();
    let sampler = Sampler::new(NodeId(1), &clock, &counters);
    let host = Domain::parse("mail.test").unwrap();
    let script = async {
        for (is_reachable, is_problem) in
            [(false, false), (false, true), (true, false), (false, false)]
        {
            site.store.set_reachable(is_reachable);
            sleep(MINUTE * 5).await;
            assert_eq!(health.problem(&host).is_some(), is_problem);
        }
        stop.shut_down();
    };
    let gauges = || async { Gauges::default() };
    tokio::join!(sampler.run(&site, gauges, &health, shutdown), script);
}
