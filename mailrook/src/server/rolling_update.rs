//! State behind the probes `/readyz/synced` and `/safe-to-stop`.

use std::time::Duration;

use mailrook_admin_api::ClusterStatus;
use mailrook_admin_server::ServerHost;
use mailrook_doctor::{check_safe_to_stop, check_synced};
use mailrook_pacing::Backoff;
use mailrook_types::NodeId;
use parking_lot::RwLock;
use tokio::{sync::Mutex, time::sleep};

use super::running_server::RunningServer;

/// Pauses between checks, each of which queries all nodes. A rebuild can take hours.
const SYNC_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(3));

/// Checks that pace a rolling update.
pub(super) struct RollingUpdateChecks {
    /// Stays `None` once the node has synced, so that no later fault makes all nodes unready.
    sync_obstacle: RwLock<Option<String>>,
    /// Limits the load that unauthenticated probes put on the cluster.
    probing: Mutex<()>,
}

impl RollingUpdateChecks {
    /// Creates the state of a server that has just started.
    pub fn new(is_clustered: bool) -> RollingUpdateChecks {
        RollingUpdateChecks {
            sync_obstacle: RwLock::new(is_clustered.then(|| "checking the replicas".to_owned())),
            probing: Mutex::new(()),
        }
    }

    /// Reason why this node's replicas have not synced since it started.
    pub fn sync_obstacle(&self) -> Option<String> {
        self.sync_obstacle.read().clone()
    }

    /// Repeats the check until this node has synced. Never returns.
    pub async fn wait_until_synced(&self, server: &RunningServer, node: NodeId) {
        let mut backoff = SYNC_BACKOFF;
        while self.sync_obstacle().is_some() {
            sleep(backoff.next_delay()).await;
            let obstacle = match cluster_status(server).await {
                Ok(Some(cluster)) => check_synced(&cluster, node.0).err(),
                Ok(None) => None,
                Err(cause) => Some(cause),
            };
            *self.sync_obstacle.write() = obstacle;
        }
        std::future::pending::<()>().await;
    }

    /// Checks that any one node can stop now. A cached result could miss a node that just stopped.
    pub async fn check_safe_to_stop(&self, server: &RunningServer) -> Result<(), String> {
        let _turn = self.probing.lock().await;
        let cluster = cluster_status(server).await?;
        check_safe_to_stop(cluster.as_ref())
    }
}

/// Fetches the cluster's status if this node is ready; `None` on a standalone server.
async fn cluster_status(server: &RunningServer) -> Result<Option<ClusterStatus>, String> {
    let reasons = server.not_ready_because();
    if !reasons.is_empty() {
        return Err(reasons.join(", "));
    }
    let Some(cluster) = server.cluster() else {
        return Ok(None);
    };
    let status = cluster.status().await;
    status.map(Some).map_err(|_| "the cluster does not respond".to_owned())
}
