//! Ids of queued mail within a shard.

use serde::{Deserialize, Serialize};

/// Id of a queued message within its shard; never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QueuedMessageId(pub u64);

/// Id of a delivery job within its shard: a queued message and one of its destinations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DeliveryJobId {
    /// Queued message.
    pub message: QueuedMessageId,
    /// Number of the destination, counted from zero.
    pub number: u32,
}
