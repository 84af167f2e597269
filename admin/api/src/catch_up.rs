//! Progress of replicas that are too far behind to catch up from the leader's Raft log.

use serde::{Deserialize, Serialize};

/// A replica that is fetching missing data from its leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReplicaCatchUp {
    /// Name of the node that holds the replica.
    pub node: String,
    /// Number of the shard; zero is the meta group.
    pub shard: u32,
    /// Estimated progress of the current attempt.
    pub percent: u8,
    /// Bytes received in all attempts.
    pub received_bytes: u64,
    /// Estimated time remaining; `None` at the start and between attempts.
    pub remaining_seconds: Option<u64>,
    /// Consecutive attempts that failed without making progress.
    pub failures: u32,
    /// Error of the last failed attempt.
    pub last_error: Option<String>,
}
