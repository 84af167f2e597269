//! Memory budget of a node, and its use.

use serde::{Deserialize, Serialize};

/// Memory budget of a node, and its use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeMemory {
    /// Name of the node.
    pub node: String,
    /// Memory from which all caches and buffers are sized.
    pub budget_bytes: u64,
    /// Origin of the budget: `setting`, `cgroup` or `machine`.
    pub budget_source: String,
    /// The cgroup's limit or the machine's memory at startup, whichever is less.
    pub limit_bytes: u64,
    /// Resident memory of the whole process.
    pub resident_bytes: Option<u64>,
    /// Size of the pool for messages in transit.
    pub pool_bytes: u64,
    /// Part of that pool that is in use.
    pub pool_used_bytes: u64,
}
