//! Result of `mailrook cluster erase-deleted`.

use serde::{Deserialize, Serialize};

/// Result of erasing deleted mail from the files of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ErasureReport {
    /// Names of the nodes that have erased the deleted mail from all their replicas.
    pub erased_on: Vec<String>,
    /// Locations where deleted mail may remain; empty if erasure is complete.
    pub remaining: Vec<ErasureGap>,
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
