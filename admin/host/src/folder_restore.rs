//! Interface to the code that restores a folder from a backup.

use mailrook_admin_api::{AccountInfo, FolderRestoreReport, RecoveryPoint, Secret};
use mailrook_types::{AccountId, MailboxName, Timestamp};
use tokio::{sync::watch, time::Instant};

use crate::AdminError;

/// Reader of the configured backup repository.
pub trait FolderRestoreHost: Send + Sync + 'static {
    /// Name of this node.
    fn node(&self) -> String;
    /// Lists the snapshots, newest first. This call blocks.
    fn snapshots(&self) -> Result<Vec<RecoveryPoint>, AdminError>;
    /// Compares the backup with the account's mail, or restores from it. This call blocks.
    fn run(
        &self,
        task: FolderRestoreTask,
        monitor: &RestoreMonitor,
    ) -> Result<FolderRestoreReport, AdminError>;
}

/// Validated request for a preview or restore.
pub struct FolderRestoreTask {
    /// Text of the secret key file.
    pub key: Secret,
    /// ID of the account.
    pub account_id: AccountId,
    /// The account as it is now.
    pub account: AccountInfo,
    /// Point in time to restore from.
    pub at: Timestamp,
    /// Folder to restore, with its subfolders; `None` for all.
    pub folder: Option<MailboxName>,
    /// Folder under which to restore a copy.
    pub into_folder: Option<MailboxName>,
    /// True to only count the missing messages, without restoring them.
    pub dry_run: bool,
}

/// Link between the thread of a restore and its supervisor.
pub struct RestoreMonitor {
    step: watch::Sender<String>,
    deadline: watch::Sender<Option<Instant>>,
}

impl RestoreMonitor {
    /// Creates a monitor at its first step. Writes may begin until `deadline`.
    pub fn new(step: &str, deadline: Option<Instant>) -> RestoreMonitor {
        RestoreMonitor {
            step: watch::Sender::new(step.to_owned()),
            deadline: watch::Sender::new(deadline),
        }
    }

    /// Returns the step that was last reported.
    pub fn step(&self) -> String {
        self.step.borrow().clone()
    }

    /// Moves the deadline after a renewal of the lease.
    pub fn set_deadline(&self, deadline: Option<Instant>) {
        self.deadline.send_replace(deadline);
    }

    /// Publishes the current step.
    pub fn report(&self, step: &str) {
        self.step.send_replace(step.to_owned());
    }

    /// True if no other restore can be running. To be checked before each write.
    pub fn holds_lease(&self) -> bool {
        self.deadline.borrow().is_some_and(|at| Instant::now() < at)
    }
}
