//! Result of `mailrook cluster erase-deleted`.

use serde::{Deserialize, Serialize};

use crate::KeptMailTotals;

/// Result of erasing deleted mail from the files of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ErasureReport {
    /// Names of the nodes that have erased the deleted mail from all their replicas.
    pub erased_on: Vec<String>,
    /// Locations where deleted mail may remain; empty if erasure is complete.
    pub remaining: Vec<ErasureGap>,
    /// Kept mail, which is not erased; `None` if the site has never kept any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<KeptMailTotals>,
}

/// A location where deleted mail may remain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ErasureGap {
    /// Name of the node; `None` means all nodes.
    pub node: Option<String>,
    /// Affected shards (zero is the meta group); empty if the gap is not specific to any shard.
    pub shards: Vec<u32>,
    /// Human-readable reason.
    pub reason: String,
}
