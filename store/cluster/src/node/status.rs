//! Status of a node's back end, for `mailrook status`.

use serde::{Deserialize, Serialize};

use crate::{CatchUpStatus, DiskUsage, GarbageStatus, GroupStatus, PairState};

/// Status of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Cluster id as 32 hexadecimal digits, generated at random with the cluster.
    pub cluster_id: String,
    /// Node id, generated at random and never reused.
    pub node_id: u64,
    /// Free space on the data directory's file system.
    pub disk_free_bytes: u64,
    /// Free space below which new data is refused.
    pub disk_reserve_bytes: u64,
    /// Free space at which a full disk accepts new data again.
    #[serde(default)]
    pub disk_resume_bytes: u64,
    /// True if the node refuses new data because the disk is nearly full.
    pub disk_full: bool,
    /// Last measurement of the disk; `None` before the first.
    #[serde(default)]
    pub disk_usage: Option<DiskUsage>,
    /// Size of the shared log.
    pub log_bytes: u64,
    /// Progress of garbage collection.
    #[serde(default)]
    pub garbage: GarbageStatus,
    /// Bytes of catch-up data received by the node's replicas since startup.
    #[serde(default)]
    pub catch_up_received_bytes: u64,
    /// Replicas that are catching up.
    #[serde(default)]
    pub catch_ups: Vec<CatchUpStatus>,
    /// Present if the node is one of a pair with a primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pair: Option<PairState>,
    /// Groups by id, beginning with the meta group.
    pub groups: Vec<GroupStatus>,
}
