//! Archiving of the last changes at shutdown.
//!
//! A node stays in its groups until the mail that it accepted is archived. If all nodes stop
//! together, the quorum that archiving needs thus lasts as long as mail can be accepted.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::timeout;
use tracing::warn;

use super::BackupService;
use crate::{election_wait::retry, error::ServiceError, peers};

/// Timeout for archiving at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for which a cluster retries, because a leader may just have stopped. An election takes
/// about a second.
const RETRY_FOR: Duration = Duration::from_secs(3);

impl BackupService {
    /// Archives the latest changes, if this node is the coordinator and has a repository.
    pub fn flush_archive_if_coordinator(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.config.read().to.is_some() && self.leads_meta_group() {
                // `flush_archive` follows, and reports what is still missing.
                let _ = timeout(FLUSH_TIMEOUT, self.flush_as_coordinator()).await;
            }
        })
    }

    /// Has the coordinator archive the latest changes, if backups are configured.
    pub fn flush_archive(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.config.read().to.is_none() {
                return;
            }
            let retry_for = if self.replicas.is_alone { Duration::ZERO } else { RETRY_FOR };
            let attempts = retry(retry_for, |_| true, || self.request_flush());
            let cause = match timeout(FLUSH_TIMEOUT, attempts).await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("timeout after {}s", FLUSH_TIMEOUT.as_secs()),
            };
            warn!(
                cause,
                "the latest changes may not be in the backup yet; a running cluster archives them"
            );
        })
    }

    async fn request_flush(&self) -> Result<(), ServiceError> {
        if self.leads_meta_group() {
            return self.flush_as_coordinator().await;
        }
        let leader = self.meta_leader().await?;
        peers::flush_archive(&self.workers.network, leader).await
    }

    pub(super) async fn flush_as_coordinator(&self) -> Result<(), ServiceError> {
        if !self.leads_meta_group() {
            return Err(ServiceError::Unavailable("the cluster leader has changed".to_owned()));
        }
        let config = self.config.read().clone();
        let job = self.prepare(&config).await?;
        self.archive_logs(&job).await;
        let problem = (self.archive.lock().as_ref()).and_then(|archive| archive.problem.clone());
        problem.map_or(Ok(()), |cause| Err(ServiceError::Unavailable(cause)))
    }
}
