//! Handlers for backup requests.

use futures::future::BoxFuture;
use mailrook_admin_api::{AdminReply, AdminRequest, BackupDestination, BackupPruned, BackupRun};

use super::request_handler::{AdminError, AdminResult, RequestHandler, no_handler};

/// Backup operations of the running server.
pub trait BackupHost: Send + Sync + 'static {
    /// Starts a backup job, to the configured repository or another one. With `init`, a missing
    /// repository is created again.
    fn create(
        &self,
        destination: Option<BackupDestination>,
        init: bool,
    ) -> BoxFuture<'_, Result<BackupRun, AdminError>>;
    /// Prunes snapshots that are past their retention, or reports how much space that would free.
    fn prune(
        &self,
        destination: Option<BackupDestination>,
        is_dry: bool,
    ) -> BoxFuture<'_, Result<BackupPruned, AdminError>>;
    /// Returns the state of a backup job.
    fn run(&self, id: String) -> BoxFuture<'_, Result<BackupRun, AdminError>>;
}

impl RequestHandler {
    pub(super) async fn handle_backup(&self, request: AdminRequest) -> AdminResult {
        let missing = || AdminError::Unavailable("the store is closed".to_owned());
        let backups = self.host.backups().ok_or_else(missing)?;
        let backup_run = match request {
            AdminRequest::BackupCreate { destination, init } => {
                backups.create(destination, init).await?
            }
            AdminRequest::BackupRun { id } => backups.run(id).await?,
            AdminRequest::BackupPrune { destination, dry_run } => {
                let backup_pruned = backups.prune(destination, dry_run).await?;
                return Ok(AdminReply::BackupPruned { backup_pruned });
            }
            other => return Err(no_handler(&other)),
        };
        Ok(AdminReply::BackupRun { backup_run })
    }
}
