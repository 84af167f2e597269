//! Interface to the backup service.

use futures::future::BoxFuture;
use mailrook_admin_api::{BackupDestination, BackupPruned, BackupRun};

use crate::AdminError;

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
    /// Moves a new or cloned site to a repository of its own, and returns that; `None` if no other
    /// site was in the way.
    fn start_afresh(&self) -> BoxFuture<'_, Result<Option<String>, AdminError>>;
    /// Returns the state of a backup job.
    fn run(&self, id: String) -> BoxFuture<'_, Result<BackupRun, AdminError>>;
}
