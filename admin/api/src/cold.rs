//! Status of the cold tier.

use serde::{Deserialize, Serialize};

/// State of the cold tier. The totals cover only `shards`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ColdStatus {
    /// Value of `cold.to`.
    pub to: Option<String>,
    /// True until the cluster has first written to `to`.
    pub is_new: bool,
    /// Age at which an attachment moves.
    pub after_seconds: u64,
    /// True from a recall until it is cancelled.
    pub is_recalling: bool,
    /// False if the leader of a shard has not reported, so that the totals may be too low.
    pub is_complete: bool,
    /// Size of the attachments on the nodes' disks, before replication.
    pub local_bytes: u64,
    /// Size of the attachments that are only in the tier.
    pub cold_bytes: u64,
    /// Number of packs, including those that await deletion.
    pub packs: u64,
    pub pack_bytes: u64,
    /// Number of packs that hold attachments, and are missing or wrong.
    pub lost_packs: u64,
    /// Accounts that need the first few lost packs of each shard.
    pub lost_accounts: Vec<String>,
    /// Number of files in this cluster's directories that its records do not name.
    pub unknown_packs: u64,
    /// Directories in the tier that belong to no shard of this cluster.
    pub unknown_directories: Vec<String>,
    /// Shards whose leaders have reported.
    pub shards: Vec<ColdShardStatus>,
    /// Read requests of this process since it started.
    pub read_requests: u64,
    pub read_bytes: u64,
    pub read_failures: u64,
}

/// One shard's part of the cold tier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ColdShardStatus {
    pub shard: u32,
    pub local_bytes: u64,
    pub cold_bytes: u64,
    pub packs: u64,
    /// Reason why due work waits.
    pub waiting: Option<String>,
    /// Reason why due work fails.
    pub failure: Option<String>,
}
