//! Result of `mailrook erase-deleted`.

use serde::{Deserialize, Serialize};

/// Result of erasing deleted mail from the files of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureReport {
    /// Names of the nodes that have erased all their replicas.
    pub erased_on: Vec<String>,
    /// Places where deleted mail may be left; empty if there is none.
    pub remaining: Vec<ErasureGap>,
}

/// Place where deleted mail may be left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureGap {
    /// Name of the node; none for all nodes.
    pub node: Option<String>,
    /// Shards, of which zero is the meta group; empty if it is not about particular ones.
    pub shards: Vec<u32>,
    /// Reason, in words.
    pub reason: String,
}
