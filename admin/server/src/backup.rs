//! Requests about backups.

use futures::future::BoxFuture;
use mailrook_admin_api::{AdminReply, AdminRequest, BackupDestination, BackupPruned, BackupRun};

use super::request_handler::{AdminError, AdminResult, RequestHandler};

/// Backups of the process that the requests are about.
pub trait BackupHost: Send + Sync + 'static {
    /// Begins a snapshot, to the configured place or another one. With `init`, a place that has lost its repository gets a new one.
    fn create(
        &self,
        destination: Option<BackupDestination>,
        init: bool,
    ) -> BoxFuture<'_, Result<BackupRun, AdminError>>;
    /// Removes snapshots that are older than configured, or says what that would free.
    fn prune(
        &self,
        destination: Option<BackupDestination>,
        is_dry: bool,
    ) -> BoxFuture<'_, Result<BackupPruned, AdminError>>;
    /// State of a snapshot that was begun.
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
            AdminRequest::BackupPrune {
                destination,
                dry_run,
            } => {
                let backup_pruned = backups.prune(destination, dry_run).await?;
                return Ok(AdminReply::BackupPruned { backup_pruned });
            }
            other => return Err(AdminError::Internal(format!("nobody handles {other:?}"))),
        };
        Ok(AdminReply::BackupRun { backup_run })
    }
}
