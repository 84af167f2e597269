//! Progress of replicas that the leader's log no longer reaches.

use serde::{Deserialize, Serialize};

/// A replica that receives what it lacks from its leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaCatchUp {
    /// Name of the node with the replica.
    pub node: String,
    /// Number of the shard; zero is the meta group.
    pub shard: u32,
    /// Estimated share of the present attempt that is done.
    pub percent: u8,
    /// Bytes received in all attempts.
    pub received_bytes: u64,
    /// Estimated time to the end; none at the start and between attempts.
    pub remaining_seconds: Option<u64>,
    /// Attempts in a row that failed without getting further.
    pub failures: u32,
    /// Reason of the last of these failures.
    pub last_error: Option<String>,
}
