//! Listings of queued mail.

use std::fmt;

use mailrook_types::{Address, DeliveryJobId, Domain, ShardId};
use serde::{Deserialize, Serialize};

use crate::{DeliveryState, QueuedHoldInfo, QueuedJobName, QueuedMessageName, UnreachedShard};

/// A page of queued mail, ordered by shard, then oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueuePage {
    /// Matching jobs. May be empty even if more pages follow, when few jobs match the filter.
    pub queued: Vec<QueuedJobInfo>,
    /// Unreachable shards, whose mail is missing from the page.
    #[serde(default)]
    pub unreached: Vec<UnreachedShard>,
    /// Cursor for the next page; `None` on the last page.
    #[serde(default)]
    pub next: Option<QueueCursor>,
}

/// Cursor in a queue listing: `3` is the start of shard 3, and `3-1f4a.0` is the position after
/// that job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct QueueCursor {
    /// The shard.
    pub shard: ShardId,
    /// Last job of the previous page.
    pub after: Option<DeliveryJobId>,
}

/// A job: the delivery of a message to one destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueuedJobInfo {
    pub id: QueuedJobName,
    /// ID of the message in the log, in `Received` and in the SMTP reply to the sender; `None` if
    /// unavailable.
    #[serde(default)]
    pub log_id: Option<String>,
    pub destination: Domain,
    /// Envelope sender; `None` for the null sender of bounces.
    pub sender: Option<Address>,
    pub recipients: Vec<QueuedRecipientInfo>,
    /// Message size, excluding the header fields added by this server.
    pub bytes: u64,
    /// Arrival time. All times in this struct are RFC 3339.
    pub received: String,
    /// Time since the arrival; 0 while the job is scheduled for later.
    pub age_ms: u64,
    /// Time for which the sender scheduled a waiting job, until it has come. A retry skips the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduled_for: Option<String>,
    /// Time at which delivery attempts stop. It does not apply while the job is held.
    pub expires: String,
    pub state: DeliveryState,
    /// Owner and reason of the hold; `None` if the job is not held, or no reason was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<QueuedHoldInfo>,
    /// Time of the next attempt, for a waiting job.
    pub next_try: Option<String>,
    /// Time until the next attempt; `None` if it is already due.
    pub next_try_in_ms: Option<u64>,
    /// Number of times that the job was deferred, after an attempt or without one, or has failed.
    pub tries: u32,
}

/// A recipient whose delivery is still pending.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueuedRecipientInfo {
    /// For a local account, its current address.
    pub address: Address,
    /// Result of the last delivery attempt.
    pub last: Option<String>,
}

/// A queued message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueuedMessageInfo {
    pub id: QueuedMessageName,
    pub sender: Option<Address>,
    /// User who submitted the message, if any; the account ID if the account was removed.
    pub user: Option<String>,
    /// Decoded subject; `None` if the role may not see it, or the message cannot be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// Message origin: `submission`, `inbound`, `forward`, `notice`, `report` or `journal`.
    pub origin: String,
    /// ID of the message in the log.
    pub log_id: String,
    /// Envelope ID (ENVID) supplied by the sending MTA (RFC 3461 §4.4).
    pub envid: Option<String>,
    /// Required SMTP extensions: `8BITMIME`, `SMTPUTF8`, `REQUIRETLS`.
    pub needs: Vec<String>,
    pub bytes: u64,
    pub received: String,
    pub age_ms: u64,
    /// Time at which delivery attempts stop. It does not apply to held jobs.
    pub expires: String,
    /// One job for each pending destination.
    pub jobs: Vec<QueuedJobInfo>,
}

impl QueuedJobInfo {
    /// Result of the last delivery attempt that left recipients pending.
    pub fn last(&self) -> Option<&str> {
        self.recipients.iter().find_map(|to| to.last.as_deref())
    }
}

impl fmt::Display for QueueCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.after {
            None => self.shard.fmt(f),
            Some(id) => QueuedJobName { shard: self.shard, id }.fmt(f),
        }
    }
}

impl From<QueueCursor> for String {
    fn from(place: QueueCursor) -> String {
        place.to_string()
    }
}

impl TryFrom<String> for QueueCursor {
    type Error = String;

    fn try_from(text: String) -> Result<QueueCursor, String> {
        if let Ok(shard) = text.parse() {
            return Ok(QueueCursor { shard: ShardId(shard), after: None });
        }
        let job = QueuedJobName::try_from(text).map_err(|error| error.to_string())?;
        Ok(QueueCursor { shard: job.shard, after: Some(job.id) })
    }
}
