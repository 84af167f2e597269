//! Size of the queue, and its largest destinations.

use mailrook_types::Domain;
use serde::{Deserialize, Serialize};

use super::UnreachedShard;

/// Size of the queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueOverview {
    pub queued_messages: u64,
    /// Messages' mail to a destination each.
    pub jobs: u64,
    pub held: u64,
    pub bytes: u64,
    /// Arrival of the oldest message, RFC 3339.
    pub oldest: Option<String>,
    pub oldest_age_ms: Option<u64>,
    /// Those with the most jobs, and all that rest among them.
    pub destinations: Vec<DestinationBacklog>,
    /// Shards whose mail is not counted.
    #[serde(default)]
    pub unreached: Vec<UnreachedShard>,
    /// Age from which deferred mail counts as a problem; in `status` only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_after_ms: Option<u64>,
}

/// Queued mail for one destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationBacklog {
    pub destination: Domain,
    pub jobs: u64,
    /// Those under way.
    pub sending: u64,
    /// Until when it is left alone as it could not be reached, RFC 3339.
    pub rests_until: Option<String>,
    pub rests_ms: Option<u64>,
    /// Of the oldest mail for it, where that was looked at.
    pub oldest_age_ms: Option<u64>,
    /// Result of its last try.
    pub last: Option<String>,
}
