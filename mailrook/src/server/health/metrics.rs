//! Exports the problems that `mailrook status` reports as metrics.

use std::time::Duration;

use mailrook_account_sync::service::add_status_metrics;
use mailrook_admin_api::{ClusterStatus, Finding, FindingKind, ServerStatus, Severity, Subsystem};
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_health::{
    EvictedAccounts, HistoryHealth, LoginHealth, OverloadHealth, QueueOverviewCache,
    UnfreedMailHealth,
};
use mailrook_migrate_service::add_summary_metrics;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

use super::Freshness;
use crate::server::{running_server::RunningServer, word_index};

/// Lifetime of the cached status. A node queries the other nodes at most this often, regardless of
/// the scrape interval.
const CACHED_FOR: Duration = Duration::from_secs(5);

/// Timeout of gathering the status, well within Prometheus's default scrape timeout of 10 s.
const STATUS_TIMEOUT: Duration = Duration::from_secs(6);

/// Cache of the status for scrapes, and state of the metric history.
#[derive(Default)]
pub struct HealthMetrics {
    last: Mutex<Option<(Instant, ServerStatus)>>,
    pub(super) queue: QueueOverviewCache,
    pub(super) evicted: EvictedAccounts,
    pub(super) history: HistoryHealth,
    pub(super) logins: LoginHealth,
    pub(super) overload: OverloadHealth,
    pub(super) unfreed_mail: UnfreedMailHealth,
}

impl HealthMetrics {
    /// Adds metrics for the problems of each subsystem and for the state of the cluster.
    pub async fn add(&self, page: &mut MetricsPage, running: &RunningServer) {
        if let Some(store) = running.local_node()
            && let Some(quotas) = mailrook_quota_sweep::quota_summary(&store.looking).await
        {
            let states = [("full", quotas.full), ("nearly_full", quotas.nearly_full)];
            page.add(
                MetricKind::Gauge,
                "quota_accounts",
                "Accounts of the cluster that use 99% of their quota (full), or else 95% (nearly_full).",
                states.map(|(state, count)| (vec![("state", state.to_owned())], count)),
            );
        }
        let mut last = self.last.lock().await;
        let entry = match last.take().filter(|(at, _)| at.elapsed() < CACHED_FOR) {
            Some(cached) => cached,
            None => {
                let status =
                    timeout(STATUS_TIMEOUT, running.gather_status(Freshness::Cached)).await;
                (Instant::now(), status.unwrap_or_else(|_| timed_out(running)))
            }
        };
        let (_, status) = last.insert(entry);
        add_problems(page, &mailrook_doctor::problems(status));
        running.acceptors.backends.add_metrics(page);
        word_index::add_metrics(page, running);
        page.one(
            MetricKind::Counter,
            "stderr_lines_dropped_total",
            "Log lines that this node dropped because its standard error was not read.",
            crate::logging::dropped_lines().count,
        );
        let requests = running.web_push.by_result();
        page.add(
            MetricKind::Counter,
            "web_push_requests_total",
            "Requests of this node to the push services of browsers and apps.",
            requests.map(|(result, count)| (vec![("result", result.to_owned())], count)),
        );
        add_summary_metrics(page, status.migrations.as_ref());
        if let Some(sync) = &status.account_sync {
            add_status_metrics(page, sync);
        }
        let backlog = status.queue.as_ref().and_then(|queue| queue.undeliverable.as_ref());
        page.one(
            MetricKind::Gauge,
            "queue_undeliverable_deferred_addresses",
            "Addresses whose new mail is deferred because too much mail is held as undeliverable.",
            backlog.map_or(0, |backlog| backlog.deferred_addresses),
        );
        if let Some(cluster) = &status.cluster {
            add_cluster(page, cluster);
            let mut kinds = status.reported_problems.iter().map(|problem| problem.kind);
            page.one(
                MetricKind::Gauge,
                "cluster_primary_alone",
                "1 if the primary acknowledges mail without waiting for its standby.",
                u8::from(kinds.any(|kind| kind == Some(FindingKind::PrimaryAlone))),
            );
        }
    }
}

/// Returns the status to report when gathering it timed out, which must not look healthy.
fn timed_out(running: &RunningServer) -> ServerStatus {
    let mut status = running.local_status();
    let found = "The cluster status request timed out.";
    let problem = Finding::new(Severity::Warning, "node", &status.hostname, found);
    status.reported_problems.push(problem.in_subsystem(Subsystem::Replica));
    status
}

fn add_problems(page: &mut MetricsPage, problems: &[Finding]) {
    let severities = [("critical", Severity::Broken), ("warning", Severity::Warning)];
    let series = Subsystem::ALL.into_iter().flat_map(|subsystem| {
        severities.map(|(name, severity)| {
            let matches = |problem: &&Finding| {
                problem.severity == severity
                    && problem.subsystem.unwrap_or(Subsystem::Server) == subsystem
            };
            let labels =
                vec![("subsystem", subsystem.name().to_owned()), ("severity", name.to_owned())];
            (labels, problems.iter().filter(matches).count())
        })
    });
    page.add(
        MetricKind::Gauge,
        "problems",
        "Problems that `mailrook status` lists on this node.",
        series,
    );
}

fn add_cluster(page: &mut MetricsPage, cluster: &ClusterStatus) {
    let members = cluster.nodes.iter().filter(|node| node.state != "removed");
    page.add(
        MetricKind::Gauge,
        "cluster_node_up",
        "1 if this node can reach the cluster member.",
        members.map(|node| (vec![("node", node.name.clone())], u8::from(node.reachable))),
    );
    page.one(
        MetricKind::Gauge,
        "cluster_under_replicated_shards",
        "Shards with fewer healthy replicas than they should have.",
        cluster.under_replicated.len(),
    );
    page.one(
        MetricKind::Gauge,
        "cluster_standby_lag_entries",
        "Committed Raft log entries that the standby may lack; 0 in a cluster without a primary.",
        cluster.pair.as_ref().map_or(0, |pair| pair.lag),
    );
}
