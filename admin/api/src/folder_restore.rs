//! Server-side restore of a folder, for clients that cannot read the backup repository.

use mailrook_types::{Address, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{Secret, operation::operations};

operations! {
    command: "folder-restore" => FolderRestore;
    replies: FolderRestoreReply in FolderRestore { folder_restore_reply } => folder_restore_reply;

    /// Request to read the configured backup repository.
    pub enum FolderRestoreRequest {
        /// Lists the snapshots, newest first. Does not require the backup's secret key.
        Snapshots => {
            operation: read "snapshots" in Backups;
            call: snapshots -> Vec<RecoveryPoint>;
            reply: Snapshots(snapshots) => snapshots;
        }

        /// Starts a dry run, which lists an account's folders at a point in time and counts the
        /// messages that are missing now.
        Preview {
            /// Contents of the backup's secret key file, kept in memory until the job ends.
            key: Secret,
            selection: FolderSelection,
        } => {
            operation: write "preview" in Backups;
            call: preview -> Box<FolderRestoreJob>;
            reply: Job(job) => job;
            subject: Some(selection.describe());
        }

        /// Starts restoring the missing messages. A cluster runs only one restore job at a time, and
        /// repeating a job creates no duplicates.
        Start {
            /// Contents of the backup's secret key file, kept in memory until the job ends.
            key: Secret,
            selection: FolderSelection,
        } => {
            operation: write "start" in Backups;
            call: start -> Box<FolderRestoreJob>;
            reply: Job(job) => job;
            subject: Some(selection.describe());
        }

        /// Shows a job's progress. Any node can answer, until an hour after the job has ended.
        Progress { id: String } => {
            operation: read "progress" in Backups;
            call: progress -> Box<FolderRestoreJob>;
            reply: Job(job) => job;
        }
    }
}

/// Mail to compare or restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FolderSelection {
    /// Current address of an existing account.
    pub account: Address,
    /// Point in time to restore the mail from, in milliseconds since 1970.
    pub at: Timestamp,
    /// Full name of the folder to restore, with its subfolders. May be omitted only in a preview.
    #[serde(default)]
    pub folder: Option<String>,
    /// Folder under which to restore a copy, separate from existing mail.
    #[serde(default)]
    pub into_folder: Option<String>,
}

/// Reply to a [`FolderRestoreRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum FolderRestoreReply {
    /// Reply to `snapshots`.
    Snapshots(Vec<RecoveryPoint>),
    /// Reply to `preview`, `start` and `progress`.
    Job(Box<FolderRestoreJob>),
}

/// Snapshot to restore from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RecoveryPoint {
    /// Name of the snapshot.
    pub id: String,
    /// Value of `at` that selects this snapshot in a request, in milliseconds since 1970.
    pub at: Timestamp,
}

/// Running or finished preview or restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FolderRestoreJob {
    pub id: String,
    /// Node that runs the job.
    pub node: String,
    pub selection: FolderSelection,
    pub dry_run: bool,
    pub state: FolderRestoreState,
}

/// State of a [`FolderRestoreJob`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum FolderRestoreState {
    /// The job is running; contains a description of the current step.
    Running(String),
    /// The job has ended. The restore is incomplete if the report lists losses.
    Finished(FolderRestoreReport),
    /// The job failed for the given reason, and can be repeated.
    Failed(String),
}

/// Result of a preview or restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FolderRestoreReport {
    pub folders: Vec<RestoredFolder>,
    pub warnings: Vec<String>,
    /// Data that is damaged or missing in the backup.
    pub losses: Vec<String>,
    /// Number of folders, warnings and losses that did not fit into the report.
    pub omitted: u64,
}

/// Message counts of one folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RestoredFolder {
    /// Full name of the folder that receives the messages.
    pub name: String,
    /// Number of messages that the folder held at the selected point in time.
    pub messages: u64,
    /// Number of messages that are now in another folder, and are therefore not restored.
    pub moved: u64,
    /// Number of messages that were restored or, in a preview, would be restored.
    pub restored: u64,
}

impl FolderSelection {
    /// Describes the selection for the log.
    fn describe(&self) -> String {
        let mut text = format!("{} at {}", self.account, self.at.rfc3339());
        text.extend(self.folder.iter().map(|name| format!(", folder {name:?}")));
        text.extend(self.into_folder.iter().map(|name| format!(", into {name:?}")));
        text
    }
}
