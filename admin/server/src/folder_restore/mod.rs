//! Handlers that restore a folder from the configured backup repository.
//!
//! The host reads the backup on a thread, which alone holds the secret key.

mod job;

use std::sync::Arc;

use mailrook_admin_api::{
    AdminReply, FolderRestoreJob, FolderRestoreReply, FolderRestoreRequest, FolderRestoreState,
    FolderSelection, Secret,
};
use mailrook_admin_host::{FolderRestoreHost, FolderRestoreTask, RestoreMonitor};
use mailrook_types::{MailboxName, ProcessLocal, Timestamp};
use tokio::{sync::Semaphore, task::spawn_blocking};

pub(crate) use self::job::update_lease;
use super::request_handler::{AdminError, AdminResult, RequestHandler, account_info};

/// Limits concurrent snapshot listings, so that a hanging repository blocks only a few threads.
static LISTINGS: ProcessLocal<Semaphore> = ProcessLocal::new(|| Semaphore::new(2));

impl RequestHandler {
    pub(super) async fn handle_folder_restore(&self, request: FolderRestoreRequest) -> AdminResult {
        let reply = match request {
            FolderRestoreRequest::Snapshots => self.recovery_points().await?,
            FolderRestoreRequest::Preview { key, selection } => {
                self.start_folder_restore(key, selection, true).await?
            }
            FolderRestoreRequest::Start { key, selection } => {
                self.start_folder_restore(key, selection, false).await?
            }
            FolderRestoreRequest::Progress { id } => {
                let job = job::find(&*self.tables, &id, Timestamp::now()).await?;
                FolderRestoreReply::Job(Box::new(job))
            }
        };
        Ok(AdminReply::FolderRestore { folder_restore_reply: reply })
    }

    fn folder_restore_host(&self) -> Result<Arc<dyn FolderRestoreHost>, AdminError> {
        let text = "this node has no backup repository: set backup.to in its configuration";
        (self.host.folder_restore()).ok_or_else(|| AdminError::Refused(text.to_owned()))
    }

    async fn recovery_points(&self) -> Result<FolderRestoreReply, AdminError> {
        let host = self.folder_restore_host()?;
        let permit = LISTINGS.acquire().await.map_err(internal)?;
        let listed = spawn_blocking(move || {
            let _permit = permit;
            host.snapshots()
        });
        let snapshots = listed.await.map_err(internal)?;
        snapshots.map(FolderRestoreReply::Snapshots)
    }

    async fn start_folder_restore(
        &self,
        key: Secret,
        selection: FolderSelection,
        dry_run: bool,
    ) -> Result<FolderRestoreReply, AdminError> {
        if !dry_run && selection.folder.is_none() {
            let text = "specify a folder; `mailrook restore account` restores a whole account";
            return Err(AdminError::Invalid(text.to_owned()));
        }
        let host = self.folder_restore_host()?;
        let record = self.known_account(&selection.account).await?;
        if !record.home.is_here() {
            let text = format!("the mail of {} is at an external back end", record.address);
            return Err(AdminError::Refused(text));
        }
        let task = FolderRestoreTask {
            key,
            account_id: record.id,
            account: account_info(&record),
            at: selection.at,
            folder: folder_name(selection.folder.as_deref())?,
            into_folder: folder_name(selection.into_folder.as_deref())?,
            dry_run,
        };
        if let Some(name) = &task.into_folder {
            self.check_new_parent(record.id, name).await?;
        }
        let job = FolderRestoreJob {
            id: format!("{:016x}", getrandom::u64().map_err(internal)?),
            node: host.node(),
            selection,
            dry_run,
            state: FolderRestoreState::Running(job::FIRST_STEP.to_owned()),
        };
        let work = move |monitor: &RestoreMonitor| {
            host.run(task, monitor).map_err(|error| error.to_string())
        };
        job::start(Arc::clone(&self.tables), job.clone(), work).await?;
        Ok(FolderRestoreReply::Job(Box::new(job)))
    }
}

fn folder_name(text: Option<&str>) -> Result<Option<MailboxName>, AdminError> {
    let name = text.map(MailboxName::parse).transpose();
    name.map_err(|error| AdminError::Invalid(format!("invalid folder name: {error}")))
}

fn internal(error: impl std::fmt::Display) -> AdminError {
    AdminError::Internal(error.to_string())
}
