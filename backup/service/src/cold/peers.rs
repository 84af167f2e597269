//! JSON requests between nodes for the cold tier. Variants and fields may only be added.

use std::{sync::Arc, thread, time::Duration};

use mailrook_cold::check_header;
use mailrook_control::{PeerCallError, PeerService, call_peer};
use mailrook_mailbox::PackId;
use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::{sync::oneshot, time::timeout};

use super::{
    deletion::{self, CONFIRM_TIMEOUT},
    probe::{PROBE_TIMEOUT, no_response},
    tier::Tier,
};

/// Time for a response from memory, for which `status` waits.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "kebab-case")]
pub enum ColdRequest {
    /// Returns the node's report.
    Report,
    /// Reads the header of a pack, or else the marker. Returns the node's spare disk space.
    Check { pack: Option<PackId> },
    /// Confirms that a shard may delete packs. Only the backup coordinator answers.
    ConfirmDeletion { shard: ShardId },
}

impl Tier {
    /// Sends a request to any node, this one included.
    pub async fn ask<T: DeserializeOwned>(
        self: &Arc<Self>,
        node: NodeId,
        request: ColdRequest,
    ) -> Result<T, PeerCallError> {
        let replicas = &self.backups.replicas;
        if node == replicas.node.node_id() {
            return serde_json::from_value(self.answer(request).await?).map_err(refused);
        }
        let work = match request {
            ColdRequest::Report => Duration::ZERO,
            ColdRequest::Check { .. } => PROBE_TIMEOUT,
            ColdRequest::ConfirmDeletion { .. } => CONFIRM_TIMEOUT,
        };
        call_peer(&replicas.network, node, PeerService::Cold, &request, work + REPORT_TIMEOUT).await
    }

    pub async fn answer(self: &Arc<Self>, request: ColdRequest) -> Result<Value, PeerCallError> {
        match request {
            ColdRequest::Report => serde_json::to_value(self.report()).map_err(refused),
            ColdRequest::Check { pack } => {
                let checked = timeout(PROBE_TIMEOUT, self.check(pack)).await;
                checked.map_err(|_| refused(no_response()))??;
                Ok(self.backups.replicas.node.spare_disk_bytes().into())
            }
            ColdRequest::ConfirmDeletion { shard } => {
                deletion::confirm(self, shard).await.map(|()| Value::Null).map_err(refused)
            }
        }
    }

    async fn check(&self, pack: Option<PackId>) -> Result<(), PeerCallError> {
        let slot = Arc::clone(&self.checks).acquire_owned().await.map_err(refused)?;
        let (store, (sender, checked)) = (Arc::clone(&self.store), oneshot::channel());
        // Not tokio's blocking pool, for which a shutdown would wait.
        let thread = thread::Builder::new().name("cold-check".to_owned()).spawn(move || {
            let _slot = slot;
            let _cancelled = sender.send(match pack {
                Some(pack) => check_header(&*store, pack),
                None => store.check_marker(),
            });
        });
        thread.map_err(refused)?;
        checked.await.map_err(refused)?.map_err(refused)
    }
}

fn refused(cause: impl ToString) -> PeerCallError {
    PeerCallError::Refused(cause.to_string())
}
