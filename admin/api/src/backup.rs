//! Backups: where they go, and how they fare.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::Secret;

/// Place for a backup, if it is not the configured one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupDestination {
    /// Folder, or `s3://BUCKET/PREFIX`.
    pub to: String,
    /// Public keys of those who can read it; empty for the configured ones, or those of the backup that is there.
    #[serde(default)]
    pub recipients: Vec<String>,
    /// Login at the S3-compatible store; what is missing is taken from the configuration.
    #[serde(default)]
    pub s3: S3Access,
}

/// Access to an S3-compatible store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3Access {
    /// URL of the store; by default Amazon's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// ID of the access key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<Secret>,
    /// True to log in with the role of the EC2 instance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub instance_role: bool,
    /// True to put the bucket into the host name instead of the path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub virtual_hosted: bool,
    /// File with the CAs of the store's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
}

/// State of a snapshot that is being made, or was.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRun {
    /// Name by which it is asked for.
    pub id: String,
    pub to: String,
    /// RFC 3339.
    pub started: String,
    /// Groups that are read, and all there are: the shards, and the directory.
    pub groups_done: u32,
    pub groups: u32,
    /// Bytes that were read.
    pub read_bytes: u64,
    /// None while it goes on.
    #[serde(default)]
    pub outcome: Option<BackupOutcome>,
}

/// End of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackupOutcome {
    /// A whole snapshot.
    Done(BackupSnapshot),
    /// Nothing that could be taken for a backup; the next one goes on from there.
    Failed(String),
}

/// Snapshot in a repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSnapshot {
    pub id: String,
    /// Moment as of which all is there; RFC 3339.
    pub time: String,
    /// Size of all that it needs.
    pub bytes: u64,
    /// Part of it that was not there before.
    pub new_bytes: u64,
}

/// Result of removing old snapshots, or what it would be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPruned {
    pub to: String,
    /// True if nothing was removed.
    pub dry_run: bool,
    /// Snapshots that went, and that are left.
    pub removed: u64,
    pub kept: u64,
    pub freed_bytes: u64,
    /// Bytes that nothing needs any more, and that a later run frees.
    pub later_bytes: u64,
}

/// Backups by themselves, as `status` shows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStatus {
    pub to: String,
    /// Node that does the work.
    #[serde(default)]
    pub node: Option<String>,
    #[serde(default)]
    pub last: Option<BackupSnapshot>,
    /// Interval between snapshots.
    pub every_seconds: u64,
    /// Age of the last snapshot.
    #[serde(default)]
    pub last_age_seconds: Option<u64>,
    /// Moment up to which everything is archived; RFC 3339.
    #[serde(default)]
    pub archived_until: Option<String>,
    /// Time since that moment.
    #[serde(default)]
    pub lag_seconds: Option<u64>,
    /// Last time that all of it was read and found whole; RFC 3339.
    #[serde(default)]
    pub verified: Option<String>,
    /// Snapshot that is being made.
    #[serde(default)]
    pub run: Option<BackupRun>,
    /// Reasons for which it does not go on, or has a gap.
    #[serde(default)]
    pub troubles: Vec<String>,
    /// True if the place was read for this status. Otherwise `troubles` may lack what `backup verify` has just found.
    #[serde(default)]
    pub probed: bool,
}
