//! Handlers for backup requests.

use mailrook_admin_api::{AdminReply, AdminRequest};

use super::request_handler::{AdminError, AdminResult, RequestHandler, no_handler};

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
            AdminRequest::BackupStartAfresh => {
                let repository = backups.start_afresh().await?;
                let started_afresh = repository.is_some();
                return Ok(AdminReply::StartedAfresh { started_afresh, repository });
            }
            AdminRequest::ColdStatus => return self.handle_cold(None).await,
            AdminRequest::ColdRecall { cancel } => return self.handle_cold(Some(!cancel)).await,
            other => return Err(no_handler(&other)),
        };
        Ok(AdminReply::BackupRun { backup_run })
    }
}
