//! Metrics of the outbound queue on `/metrics`.
//!
//! Each node reports the shards that it leads, which it can read cheaply. Each shard is therefore
//! reported once, and summing over the nodes gives the cluster totals.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mailrook_admin_cluster::LocalNode;
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_cluster::RaftRole;
use mailrook_sender::{QueueRunnerHandle, QueueRunnerMetrics};
use mailrook_sender::{ShardQueueSummaries, undeliverable_totals};
use mailrook_store_api::shard::{QueueSummary, UndeliverableTotals};
use mailrook_types::{Domain, ShardId, Timestamp};
use tokio::{sync::Mutex, time::Instant};

/// Cache lifetime of the metrics: several scrapers get the same values, and the queue is read at
/// most every five seconds.
const KNOWN_FOR: Duration = Duration::from_secs(5);

/// Maximum number of destinations with their own label value; each creates a time series that the
/// monitoring system retains.
const DESTINATIONS_MAX: usize = 20;

/// Cached queue metrics, and the state of this node's queue runner.
pub struct QueueMetrics {
    /// This node's queue runner; `None` on nodes that do not send mail.
    sender: Option<QueueRunnerHandle>,
    last: Mutex<Option<(Instant, Arc<LedShards>)>>,
}

/// Counters of the shards that this node leads.
struct LedShards {
    summaries: ShardQueueSummaries,
    undeliverable: Vec<(ShardId, UndeliverableTotals)>,
}

impl QueueMetrics {
    /// Creates the metrics for a node with the given queue runner.
    pub fn new(sender: Option<QueueRunnerHandle>) -> QueueMetrics {
        QueueMetrics { sender, last: Mutex::default() }
    }

    /// Counters of this node's queue runner, if it has one.
    pub fn sender_metrics(&self) -> Option<&QueueRunnerMetrics> {
        self.sender.as_ref().map(QueueRunnerHandle::metrics)
    }

    /// Adds the queue metrics of the shards that this node leads, omitting shards that time out.
    pub async fn add(&self, page: &mut MetricsPage, store: &LocalNode) {
        let led = self.look(store).await;
        let next_hops = self.sender.as_ref().map_or(0, QueueRunnerHandle::next_hops_in_backoff);
        add_summaries(page, &led.summaries.shards, next_hops, Timestamp::now());
        add_undeliverable(page, &led.undeliverable);
        if let Some(sender) = &self.sender {
            add_sender(page, sender.metrics());
        }
    }

    async fn look(&self, store: &LocalNode) -> Arc<LedShards> {
        // Concurrent callers get the same values.
        let mut last = self.last.lock().await;
        if let Some((at, known)) = &*last
            && at.elapsed() < KNOWN_FOR
        {
            return Arc::clone(known);
        }
        let groups = store.node.status().groups.into_iter();
        let led = groups
            .filter(|group| matches!(group.role, RaftRole::Leader) && group.shard != ShardId::META);
        let shards: Vec<ShardId> = led.map(|group| group.shard).collect();
        let (summaries, undeliverable) = tokio::join!(
            async {
                let summaries = ShardQueueSummaries::of(&store.looking, shards.clone()).await;
                summaries.separate_scheduled(&store.looking, false).await
            },
            undeliverable_totals(&store.looking, &shards),
        );
        let heard = Arc::new(LedShards { summaries, undeliverable });
        *last = Some((Instant::now(), Arc::clone(&heard)));
        heard
    }
}

fn add_summaries(
    page: &mut MetricsPage,
    shards: &[(ShardId, QueueSummary)],
    next_hops_in_backoff: usize,
    now: Timestamp,
) {
    let mut add = |name: &str, help: &str, value: &dyn Fn(&QueueSummary) -> u64| {
        let values = shards
            .iter()
            .map(|(shard, summary)| (vec![("shard", shard.to_string())], value(summary)));
        page.add(MetricKind::Gauge, name, help, values);
    };
    add("queue_messages", "Messages in the outbound queue.", &|summary| summary.messages);
    add("queue_jobs", "Jobs in the outbound queue: one per message and destination.", &|summary| {
        summary.jobs
    });
    add("queue_held_jobs", "Jobs on hold, for any reason.", &|summary| summary.held);
    add("queue_bytes", "Size of the messages in the outbound queue.", &|summary| summary.bytes);
    add(
        "queue_oldest_age_seconds",
        "Age of the oldest message in the outbound queue that is not scheduled for later.",
        &|summary| summary.oldest.map_or(0, |oldest| now.saturating_since(oldest).as_secs()),
    );
    let (jobs, resting) = by_destination(shards, now);
    page.add(
        MetricKind::Gauge,
        "queue_destination_jobs",
        "Queued jobs per destination, for the busiest destinations in the shards that this node leads.",
        jobs.into_iter()
            .map(|(destination, count)| (vec![("destination", destination.to_string())], count)),
    );
    page.one(
        MetricKind::Gauge,
        "queue_destinations_in_backoff",
        "Unreachable destinations in backoff, counted once per shard, or per node if routes depend on the sender.",
        resting + next_hops_in_backoff,
    );
}

fn add_undeliverable(page: &mut MetricsPage, shards: &[(ShardId, UndeliverableTotals)]) {
    let mut add = |name: &str, help: &str, value: fn(&UndeliverableTotals) -> u64| {
        let values = shards
            .iter()
            .map(|(shard, totals)| (vec![("shard", shard.to_string())], value(totals)));
        page.add(MetricKind::Gauge, name, help, values);
    };
    add(
        "queue_undeliverable_jobs",
        "Jobs that are held because they could be neither delivered nor bounced.",
        |totals| totals.jobs,
    );
    add("queue_undeliverable_bytes", "Size of the messages of the undeliverable jobs.", |totals| {
        totals.bytes
    });
}

fn add_sender(page: &mut MetricsPage, metrics: &QueueRunnerMetrics) {
    let now = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let outcomes = [
        ("delivered", &metrics.delivered),
        ("deferred", &metrics.deferred),
        ("failed", &metrics.failed),
    ];
    let recipients =
        outcomes.map(|(outcome, counter)| (vec![("outcome", outcome.to_owned())], now(counter)));
    page.add(
        MetricKind::Counter,
        "outgoing_recipients_total",
        "Recipients of this node's delivery attempts, by outcome; a deferred recipient counts once per attempt.",
        recipients,
    );
    for (kind, name, help, counter) in [
        (
            MetricKind::Counter,
            "outgoing_bounces_total",
            "Bounces and other delivery status notifications generated.",
            &metrics.notices,
        ),
        (
            MetricKind::Counter,
            "outgoing_bounce_errors_total",
            "Bounces that could not be generated correctly.",
            &metrics.notice_faults,
        ),
        (
            MetricKind::Counter,
            "outgoing_claims_lost_total",
            "Delivery leases on queued jobs that this node lost to another node.",
            &metrics.claims_lost,
        ),
        (
            MetricKind::Counter,
            "outgoing_unreachable_total",
            "Failed outbound connection attempts.",
            &metrics.unreachable,
        ),
        (
            MetricKind::Gauge,
            "outgoing_connections",
            "Open outbound SMTP connections.",
            &metrics.connections,
        ),
    ] {
        page.one(kind, name, help, now(counter));
    }
}

/// Returns the job counts of the busiest destinations, and the number of destinations in backoff.
fn by_destination(
    shards: &[(ShardId, QueueSummary)],
    now: Timestamp,
) -> (Vec<(&Domain, u64)>, usize) {
    let mut jobs: BTreeMap<&Domain, u64> = BTreeMap::new();
    let mut resting = 0;
    for told in shards.iter().flat_map(|(_, summary)| &summary.destinations) {
        *jobs.entry(&told.destination).or_default() += told.jobs;
        resting += usize::from(told.backoff_until.is_some_and(|until| until > now));
    }
    let mut jobs: Vec<_> = jobs.into_iter().filter(|(_, count)| *count > 0).collect();
    jobs.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    jobs.truncate(DESTINATIONS_MAX);
    (jobs, resting)
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::shard::DestinationSummary;

    use super::*;

    #[test]
    fn what_is_sent_is_counted_by_outcome() {
        let (mut page, metrics) = (MetricsPage::default(), QueueRunnerMetrics::default());
        metrics.failed.store(3, Ordering::Relaxed);
        add_sender(&mut page, &metrics);
        let text = page.into_text();
        assert!(
            text.contains("mailrook_outgoing_recipients_total{outcome=\"failed\"} 3\n"),
            "{text}"
        );
        assert!(text.contains("mailrook_outgoing_connections 0\n"), "{text}");
    }

    #[test]
    fn undeliverable_mail_is_counted_per_shard() {
        let mut page = MetricsPage::default();
        let totals = UndeliverableTotals { jobs: 2, bytes: 90 };
        add_undeliverable(&mut page, &[(ShardId(3), totals)]);
        let text = page.into_text();
        assert!(text.contains("mailrook_queue_undeliverable_jobs{shard=\"3\"} 2\n"));
        assert!(text.contains("mailrook_queue_undeliverable_bytes{shard=\"3\"} 90\n"));
    }

    #[test]
    fn each_shard_has_its_figures_and_few_destinations_do() {
        let now = Timestamp::from_secs(1_000);
        let destination = |number: u64| DestinationSummary {
            destination: Domain::parse(&format!("d{number}.test")).unwrap(),
            jobs: number,
            claimed: 0,
            backoff_until: (number == 3).then(|| Timestamp::from_secs(1_001)),
        };
        let summary = QueueSummary {
            messages: 7,
            jobs: 9,
            held: 1,
            bytes: 100,
            oldest: Some(Timestamp::from_secs(940)),
            destinations: (0..50).map(destination).collect(),
        };
        let mut page = MetricsPage::default();
        add_summaries(&mut page, &[(ShardId(3), summary.clone()), (ShardId(4), summary)], 1, now);
        let text = page.into_text();
        for line in [
            "mailrook_queue_messages{shard=\"3\"} 7\nmailrook_queue_messages{shard=\"4\"} 7\n",
            "mailrook_queue_oldest_age_seconds{shard=\"3\"} 60\n",
            "mailrook_queue_destination_jobs{destination=\"d49.test\"} 98\n",
            "mailrook_queue_destinations_in_backoff 3\n",
        ] {
            assert!(text.contains(line), "{line:?} is not in {text}");
        }
        assert_eq!(text.matches("destination=").count(), DESTINATIONS_MAX);
    }
}
