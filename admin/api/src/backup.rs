//! Backup destinations and status.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::Secret;

/// Backup repository to use instead of the configured one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BackupDestination {
    /// Directory, or `s3://BUCKET/PREFIX`.
    pub to: String,
    /// Public keys to encrypt the backup to; if empty, the configured keys or those of the existing
    /// repository.
    #[serde(default)]
    pub recipients: Vec<String>,
    /// Credentials for the S3-compatible store; missing values come from the configuration.
    #[serde(default)]
    pub s3: S3Access,
}

/// Connection settings and credentials for an S3-compatible store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct S3Access {
    /// URL of the store; defaults to Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// ID of the access key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<Secret>,
    /// True to authenticate with the EC2 instance role.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub instance_role: bool,
    /// True to put the bucket into the host name instead of the path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub virtual_hosted: bool,
    /// File with the CA certificates used to verify the store's TLS certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
}

/// State of a running or finished backup job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackupRun {
    /// ID for querying the job.
    pub id: String,
    pub to: String,
    /// Start time (RFC 3339).
    pub started: String,
    /// Number of Raft groups (the shards and the directory) read so far, out of `groups`.
    pub groups_done: u32,
    pub groups: u32,
    /// Bytes read so far.
    pub read_bytes: u64,
    /// Outcome; `None` while the job is running.
    #[serde(default)]
    pub outcome: Option<BackupOutcome>,
}

/// Outcome of a backup job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum BackupOutcome {
    /// The snapshot is stored.
    Done(BackupSnapshot),
    /// The job failed and left no usable snapshot; the next job resumes from its data.
    Failed(String),
}

/// Snapshot in a repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackupSnapshot {
    pub id: String,
    /// Point in time up to which the snapshot is complete (RFC 3339).
    pub time: String,
    /// Size of the snapshot's data, without the bodies that an earlier snapshot stored.
    pub bytes: u64,
    /// Size of the data that this snapshot added to the repository.
    pub new_bytes: u64,
    /// Description of the damaged mail that the snapshot omits; absent if it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omission: Option<String>,
}

/// Result of pruning old snapshots, or of a dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackupPruned {
    pub to: String,
    /// True for a dry run, which removes nothing.
    pub dry_run: bool,
    /// Number of snapshots removed.
    pub removed: u64,
    pub kept: u64,
    pub freed_bytes: u64,
    /// Size of the unreferenced data that a later pruning run will free.
    pub later_bytes: u64,
}

/// State of scheduled backups, as shown by `status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackupStatus {
    /// Repository of this site: `backup.to`, or a path below it if that holds earlier sites.
    pub to: String,
    /// Node that coordinates the backups.
    #[serde(default)]
    pub node: Option<String>,
    #[serde(default)]
    pub last: Option<BackupSnapshot>,
    /// Interval between snapshots.
    pub every_seconds: u64,
    /// Age of the last snapshot.
    #[serde(default)]
    pub last_age_seconds: Option<u64>,
    /// Time up to which all changes are archived (RFC 3339).
    #[serde(default)]
    pub archived_until: Option<String>,
    /// Seconds since `archived_until`.
    #[serde(default)]
    pub lag_seconds: Option<u64>,
    /// Time of the last successful full verification (RFC 3339).
    #[serde(default)]
    pub verified: Option<String>,
    /// Backup job in progress.
    #[serde(default)]
    pub run: Option<BackupRun>,
    /// Errors that stop the backups or have left a gap in them.
    #[serde(default)]
    pub troubles: Vec<String>,
    /// True if the backup repository was read to build this status. Otherwise `troubles` may omit
    /// recent findings of `backup verify`.
    #[serde(default)]
    pub probed: bool,
    /// True if backups have stopped because the server's data was rolled back or cloned.
    #[serde(default)]
    pub diverged: bool,
    /// True if another copy of this server uses the repository. Queued mail is not sent.
    #[serde(default)]
    pub cloned: bool,
    /// True while this new cluster is still looking for an earlier site in `to`.
    #[serde(default)]
    pub searching: bool,
    /// True if this new cluster has found an earlier site in `to`, and defers all mail and logins.
    #[serde(default)]
    pub awaits_recovery: bool,
    /// True if `to` holds another site, but this cluster was already in use. It is not backed up.
    #[serde(default)]
    pub occupied: bool,
    /// Times at which a restore finds the mail that rollbacks have lost (RFC 3339), oldest first.
    #[serde(default)]
    pub abandoned: Vec<String>,
}
