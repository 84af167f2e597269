//! Task that samples this node's metrics at the end of each time step of the history.

use std::time::Duration;

use mailrook_admin_cluster::LocalNode;
use mailrook_cluster::RaftRole;
use mailrook_net::ShutdownSignal;
use mailrook_sender::ShardQueueSummaries;
use mailrook_store_api::SharedTables;
use mailrook_types::{NodeId, ShardId, Timestamp, millis};
use tokio::time::{Instant, sleep, timeout};

use super::{
    block::Resolution,
    health::HistoryHealth,
    sample::{Gauges, MailCounters, Sample},
    writer::HistoryWriter,
};

/// Delay of the first sample, so that a new server soon has something to show.
const FIRST_SAMPLE_AFTER: Duration = Duration::from_secs(60);
/// Timeout for storing the last sample at shutdown, when the quorum may be gone.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_millis(500);
/// Offset between the samples of consecutive nodes, so that their writes rarely conflict.
const STAGGER: Duration = Duration::from_millis(200);
/// Number of distinct offsets over which the nodes' samples are staggered.
const STAGGER_SLOTS: u64 = 32;

/// Records this node's part of the metric history until shutdown. `counters` returns the totals
/// since the process started.
pub async fn record_history(
    store: LocalNode,
    counters: impl Fn() -> MailCounters + Send + Sync,
    health: &HistoryHealth,
    shutdown: ShutdownSignal,
) {
    let sampler = Sampler::new(store.node.node_id(), &Timestamp::now, &counters);
    sampler.run(&store.looking, || read_gauges(&store), health, shutdown).await;
}

/// Reads this node's free disk space. The leader of the meta group also reads the queue, for all
/// nodes.
async fn read_gauges(store: &LocalNode) -> Gauges {
    let status = store.node.status();
    let leads_meta = (status.groups.iter())
        .any(|group| group.shard == ShardId::META && group.role == RaftRole::Leader);
    let mut queued = None;
    if leads_meta {
        let all = ShardQueueSummaries::of_all(&store.looking).await;
        let total = all.shards.iter().map(|(_, queue)| queue.messages).sum();
        queued = all.unreached.is_empty().then_some(total);
    }
    Gauges {
        queued,
        disk_free_bytes: (!status.groups.is_empty()).then_some(status.disk_free_bytes),
    }
}

/// Turns running totals into one sample for each interval.
pub(super) struct Sampler<'a> {
    clock: &'a (dyn Fn() -> Timestamp + Sync),
    counters: &'a (dyn Fn() -> MailCounters + Sync),
    stagger: Duration,
    previous: MailCounters,
    sampled_at: Instant,
    writer: HistoryWriter,
}

impl<'a> Sampler<'a> {
    pub fn new(
        node: NodeId,
        clock: &'a (dyn Fn() -> Timestamp + Sync),
        counters: &'a (dyn Fn() -> MailCounters + Sync),
    ) -> Sampler<'a> {
        Sampler {
            clock,
            counters,
            stagger: STAGGER * (1 + node.0 % STAGGER_SLOTS) as u32,
            previous: MailCounters::default(),
            sampled_at: Instant::now(),
            writer: HistoryWriter::new(node, clock()),
        }
    }

    pub async fn run<F: Future<Output = Gauges>>(
        mut self,
        tables: &dyn SharedTables,
        gauges: impl Fn() -> F,
        health: &HistoryHealth,
        mut shutdown: ShutdownSignal,
    ) {
        let sampling = async {
            sleep(FIRST_SAMPLE_AFTER).await;
            loop {
                self.sample(gauges().await);
                health.record(self.writer.flush(tables).await);
                let (now, day) = ((self.clock)(), Resolution::DAY);
                let step_end = day.start_of(day.step_at(now) + 1);
                sleep(step_end.saturating_since(now) + self.stagger).await;
            }
        };
        tokio::select! {
            () = sampling => {}
            () = shutdown.wait_for_request() => {}
        }
        if (self.counters)() != self.previous {
            self.sample(Gauges::default());
        }
        // Graphs are not worth delaying a shutdown.
        let _ = timeout(FINAL_FLUSH_TIMEOUT, self.writer.flush(tables)).await;
    }

    /// Ends the sampling interval, and assigns it to the step containing its midpoint. Its length
    /// comes from the monotonic clock, so a clock jump neither loses nor repeats counts.
    fn sample(&mut self, gauges: Gauges) {
        let totals = (self.counters)();
        let counters = totals.since(self.previous);
        let midpoint = Timestamp((self.clock)().0 - millis(self.sampled_at.elapsed() / 2));
        self.writer.push(midpoint, Sample { counters, gauges });
        (self.previous, self.sampled_at) = (totals, Instant::now());
    }
}
