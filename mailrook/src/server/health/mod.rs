//! Gathers the status of this node and of its cluster, for `status`, `doctor` and the metrics.
//!
//! Some problems are visible only on the node that has them: a certificate file, a filter, a logged
//! error. Each node reports those to the one that is asked, so that every node gives the same
//! verdict.

mod catch_up;
mod local;
mod metrics;
mod peers;
mod quarantine;
mod queue;
mod settings;

use std::time::Duration;

use mailrook_admin_api::ServerStatus;
use mailrook_admin_server::{ServerHost, queue_status, unfinished_restores};

use super::{cluster::refused_mail, running_server::RunningServer};
use crate::http::HealthSource;

pub use metrics::HealthMetrics;
pub use peers::{HealthRequest, HealthService};

/// Age from which deferred mail is a problem where senders get no delay notification: the default of
/// `outgoing.delay_notice_after`.
const LATE_AFTER: Duration = Duration::from_secs(4 * 3_600);

/// Age of the parts of a status that are expensive to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Read now, for an administrator.
    Current,
    /// As last read, for scrapes and automatic rebalancing.
    Cached,
}

impl RunningServer {
    /// Status of this node and its cluster. Every request to another node has a timeout.
    pub(super) async fn gather_status(&self, freshness: Freshness) -> ServerStatus {
        let mut status = self.local_status();
        let store = self.store.read().clone();
        let late_after = match self.config.read().outgoing.delay_notice_after.0 {
            Duration::ZERO => LATE_AFTER,
            configured => configured,
        };
        let own = peers::HealthReport::of(&status, &self.config.read());
        let (queue, cluster, backup, restores, reports) = futures::join!(
            async {
                let cache = &self.health_metrics.queue;
                if let Some(recent) = cache.recent().filter(|_| freshness == Freshness::Cached) {
                    return Some(recent);
                }
                let overview = queue_status(&store.as_ref()?.looking, late_after).await;
                cache.update(&overview);
                Some(overview)
            },
            async { Some(self.cluster()?.status().await) },
            self.backups.status(freshness),
            async { Some(unfinished_restores(&store.as_ref()?.looking).await) },
            peers::fetch_reports(store.as_deref()),
        );
        (status.queue, status.backup) = (queue, backup);
        match cluster {
            Some(Ok(cluster)) => {
                status.refuses = refused_mail(&cluster);
                status.cluster = Some(cluster);
            }
            Some(Err(unreached)) => status.cluster_unreached = Some(unreached),
            None => status.refuses = self.refuses(),
        }
        let name = self.config.read().cluster.name.clone();
        let catch_ups = reports.iter().flat_map(|(_, report)| &report.catch_ups);
        status.catch_ups.extend(catch_ups.cloned());
        (status.reported_problems).extend(peers::merge(&name, &own, &reports));
        (status.reported_problems).extend(restores.into_iter().flatten());
        status
    }
}
