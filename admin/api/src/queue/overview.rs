//! Size of the queue, and its largest destinations and senders.

use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

use crate::UnreachedShard;

/// Size of the queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueueOverview {
    pub queued_messages: u64,
    /// Number of jobs, one per message and destination.
    pub jobs: u64,
    pub held: u64,
    /// Number of jobs that their senders scheduled for later. In a long queue, only those among the
    /// oldest jobs are counted.
    #[serde(default)]
    pub scheduled: u64,
    pub bytes: u64,
    /// Arrival time of the oldest message that is not scheduled for later (RFC 3339).
    pub oldest: Option<String>,
    pub oldest_age_ms: Option<u64>,
    /// Destinations with the most jobs, including those in backoff.
    pub destinations: Vec<DestinationBacklog>,
    /// Unreachable shards, whose mail is not counted.
    #[serde(default)]
    pub unreached: Vec<UnreachedShard>,
    /// Age at which deferred mail is reported as a problem; set only in the `status` response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_after_ms: Option<u64>,
    /// Undelivered journal reports; set only in the `status` response.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub journal: Vec<crate::JournalBacklog>,
    /// Mail that could be neither delivered nor bounced; set only in the `status` response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undeliverable: Option<UndeliverableBacklog>,
    /// Queued mail by sender; set only in the response to `queue-summary`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub senders: Option<QueueSenders>,
}

/// Mail that is held as undeliverable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UndeliverableBacklog {
    pub jobs: u64,
    pub bytes: u64,
    /// Number of addresses whose new mail is deferred because the size limit is exceeded.
    pub deferred_addresses: u64,
    /// Those of them with the most undeliverable mail.
    pub largest: Vec<Address>,
}

/// Senders with the most queued recipients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueueSenders {
    pub top: Vec<SenderBacklog>,
    /// Number of senders among the counted jobs.
    pub distinct: u64,
    /// Number of jobs that were counted. In a very long queue, only the oldest jobs are counted.
    pub counted_jobs: u64,
}

/// Queued mail of one user, or else of one envelope sender with its subaddresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SenderBacklog {
    /// Envelope sender; `None` for the null sender of bounces. If there are several, one of them
    /// without its subaddress.
    pub sender: Option<Address>,
    /// User who submitted the mail, if any; the account ID if the account was removed.
    pub user: Option<String>,
    pub jobs: u64,
    pub recipients: u64,
    /// Number of held jobs.
    pub held: u64,
    pub oldest_age_ms: u64,
}

/// Queued mail for one destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DestinationBacklog {
    pub destination: Domain,
    pub jobs: u64,
    /// Number of jobs in flight.
    pub sending: u64,
    /// End of the backoff for an unreachable destination (RFC 3339).
    pub rests_until: Option<String>,
    pub rests_ms: Option<u64>,
    /// Age of the destination's oldest mail, if it was looked up.
    pub oldest_age_ms: Option<u64>,
    /// Result of the last delivery attempt for the destination's oldest mail.
    pub last: Option<String>,
}
