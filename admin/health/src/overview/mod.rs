//! Cached status for the `overview` request, which every open console polls.
//!
//! Collecting a status queries all nodes, and takes seconds when one fails. A single task therefore
//! collects it, on demand. A request waits only briefly for that task, and otherwise gets the
//! previous status, corrected with this node's current links.

#[cfg(test)]
mod tests;
mod topology;

use std::time::Duration;

use futures::future::BoxFuture;
use mailrook_admin_api::{Overview, ServerStatus, Severity};
use mailrook_net::ShutdownSignal;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};

pub use topology::LocalTopology;

/// Cache lifetime of the status while nothing changes.
const STEADY_LIFETIME: Duration = Duration::from_secs(10);
/// Cache lifetime during repairs and directory changes, which can last for hours.
const BUSY_LIFETIME: Duration = Duration::from_secs(3);
/// Cache lifetime after a link or a leader has changed.
const FAILOVER_LIFETIME: Duration = Duration::from_millis(500);
/// Time for which a request waits for a new status: a few round trips between regions.
const WAIT_MAX: Duration = Duration::from_millis(750);
/// Timeout for collecting a status, which can run into four successive timeouts of two seconds.
const COLLECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Age at which a status is too stale to base the overall health verdict on.
const VERDICT_AGE_MAX: Duration = Duration::from_secs(20);

/// The server whose status is cached.
pub trait StatusSource: Send + Sync {
    /// Collects the status of the cluster.
    fn cluster_status(&self) -> BoxFuture<'_, ServerStatus>;
    /// Returns the status without the parts that other nodes provide.
    fn own_status(&self) -> ServerStatus;
    /// Returns this node's current view of peer connections and shard leaders.
    fn topology(&self) -> LocalTopology;
}

/// Last collected status, shared by all requests.
#[derive(Default)]
pub struct OverviewCache {
    last: watch::Sender<Option<Snapshot>>,
    refresh: Notify,
}

struct Snapshot {
    status: ServerStatus,
    /// Topology before the status was collected, so that a concurrent change triggers a refresh.
    topology: LocalTopology,
    collected_at: Instant,
}

impl OverviewCache {
    /// Returns the overview within a second, whatever the state of the cluster.
    pub async fn get(&self, source: &dyn StatusSource) -> Overview {
        let mut updates = self.last.subscribe();
        let mut topology = source.topology();
        if self.is_stale(&topology) {
            self.refresh.notify_one();
            // After a timeout, the previous status is used.
            let _ = timeout(WAIT_MAX, updates.changed()).await;
            topology = source.topology();
        }
        let last = (updates.borrow().as_ref())
            .map(|last| (last.corrected(&topology), last.collected_at.elapsed()));
        let Some((status, age)) = last else {
            return without_verdict(mailrook_doctor::overview(source.own_status()));
        };
        let overview =
            Overview { age_ms: age.as_millis() as u64, ..mailrook_doctor::overview(status) };
        match age < VERDICT_AGE_MAX {
            true => overview,
            false => without_verdict(overview),
        }
    }

    /// Collects the status whenever a request needs a newer one, until shutdown.
    pub async fn run(&self, source: &dyn StatusSource, mut shutdown: ShutdownSignal) {
        let collecting = async {
            loop {
                self.refresh.notified().await;
                let topology = source.topology();
                if self.is_stale(&topology)
                    && let Ok(status) = timeout(COLLECT_TIMEOUT, source.cluster_status()).await
                {
                    self.last.send_replace(Some(Snapshot {
                        status,
                        topology,
                        collected_at: Instant::now(),
                    }));
                }
            }
        };
        tokio::select! {
            () = collecting => {}
            () = shutdown.wait_for_request() => {}
        }
    }

    fn is_stale(&self, topology: &LocalTopology) -> bool {
        let last = self.last.borrow();
        last.as_ref().is_none_or(|last| last.collected_at.elapsed() >= last.lifetime(topology))
    }
}

impl Snapshot {
    /// True if a link or a leader has changed since the collection began.
    fn has_failed_over(&self, now: &LocalTopology) -> bool {
        now.down != self.topology.down
            || now.leaders != self.topology.leaders
            || (self.status.cluster.as_ref()).is_some_and(|cluster| now.contradicts(cluster))
    }

    fn corrected(&self, now: &LocalTopology) -> ServerStatus {
        let mut status = self.status.clone();
        if self.has_failed_over(now)
            && let Some(cluster) = &mut status.cluster
        {
            now.correct(cluster);
        }
        status
    }

    fn lifetime(&self, now: &LocalTopology) -> Duration {
        let (status, cluster) = (&self.status, self.status.cluster.as_ref());
        let is_busy = now.directory_index != self.topology.directory_index
            || !status.ready
            || status.cluster_unreached.is_some()
            || cluster.is_some_and(|cluster| {
                !cluster.healing.is_empty()
                    || cluster.groups.iter().any(|group| group.leader.is_none())
            });
        match (self.has_failed_over(now), is_busy) {
            (true, _) => FAILOVER_LIFETIME,
            (false, true) => BUSY_LIFETIME,
            (false, false) => STEADY_LIFETIME,
        }
    }
}

/// Sets the verdict to unknown, for a status that is incomplete or stale.
fn without_verdict(overview: Overview) -> Overview {
    Overview {
        verdict: "The state of the cluster is unknown: this node is waiting for responses."
            .to_owned(),
        severity: Severity::Unknown,
        advice: Vec::new(),
        ..overview
    }
}
