//! IDs of queued messages and their jobs: `3-1f4a` is a message, and `3-1f4a.0` its delivery to one
//! destination.
//!
//! An ID consists of the shard (decimal), the message number in that shard (hexadecimal), and the
//! zero-based destination index. It is therefore unique in the cluster and identifies the shard to
//! query.
//!
//! The queue runner also reports the reason for a hold, and the shards that it cannot reach.

use std::{fmt, str::FromStr};

use mailrook_net::SessionId;
use mailrook_types::{DeliveryJobId, QueuedMessageId, ShardId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// ID of a queued message, such as `3-1f4a`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String", into = "String")]
pub struct QueuedMessageName {
    /// Shard that holds the message.
    pub shard: ShardId,
    /// Number of the message within the shard.
    pub id: QueuedMessageId,
}

/// ID of a job, the delivery of a message to one destination, such as `3-1f4a.0`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String", into = "String")]
pub struct QueuedJobName {
    /// Shard that holds the message.
    pub shard: ShardId,
    /// Message number within the shard, and destination index.
    pub id: DeliveryJobId,
}

/// ID of a queued message or of one of its jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueEntryName {
    /// The whole message.
    Message(QueuedMessageName),
    /// The delivery to one destination.
    Job(QueuedJobName),
}

/// A queue ID, or the log ID that appears in the log, in `Received` and in the SMTP reply to the
/// sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueOrLogName {
    /// A queue ID.
    Queued(QueueEntryName),
    /// A log ID, such as `5kx0c2m9rt.1`.
    Logged(String),
}

impl QueueOrLogName {
    /// Parses a queue ID or a log ID.
    pub fn parse(text: &str) -> Result<QueueOrLogName, InvalidQueueName> {
        match QueueEntryName::parse(text) {
            Ok(named) => Ok(QueueOrLogName::Queued(named)),
            Err(_) if is_log_id(text) => Ok(QueueOrLogName::Logged(text.to_ascii_lowercase())),
            Err(error) => Err(error),
        }
    }
}

/// True for a session ID followed by the message's number in that session, with the suffix `-r` for
/// a DSN about the message.
fn is_log_id(text: &str) -> bool {
    let of_message = text.trim_end_matches("-r");
    let parts = of_message.split_once('.');
    parts.is_some_and(|(session, number)| {
        SessionId::from_str(session).is_ok() && digits(number, 10).is_some()
    })
}

/// Error for text that is not a valid queue ID.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "{0:?} is not a queue ID: use 3-1f4a for a message, 3-1f4a.0 for its delivery to one \
     destination, or an ID from the log such as 5kx0c2m9rt.1; see `mailrook queue list`"
)]
pub struct InvalidQueueName(String);

impl QueuedJobName {
    /// ID of the message that the job belongs to.
    pub fn message(self) -> QueuedMessageName {
        QueuedMessageName { shard: self.shard, id: self.id.message }
    }
}

impl QueueEntryName {
    /// Parses a message ID or a job ID.
    pub fn parse(text: &str) -> Result<QueueEntryName, InvalidQueueName> {
        parse(text).ok_or_else(|| InvalidQueueName(text.chars().take(80).collect()))
    }

    /// ID of the message, or of the job's message.
    pub fn message(self) -> QueuedMessageName {
        match self {
            QueueEntryName::Message(message) => message,
            QueueEntryName::Job(job) => job.message(),
        }
    }
}

fn parse(text: &str) -> Option<QueueEntryName> {
    let (shard, rest) = text.split_once('-')?;
    let (message, job) = match rest.split_once('.') {
        Some((message, job)) => (message, Some(digits(job, 10)?)),
        None => (rest, None),
    };
    let shard = ShardId(u32::try_from(digits(shard, 10)?).ok()?);
    let id = QueuedMessageId(digits(message, 16)?);
    Some(match job {
        None => QueueEntryName::Message(QueuedMessageName { shard, id }),
        Some(number) => QueueEntryName::Job(QueuedJobName {
            shard,
            id: DeliveryJobId { message: id, number: u32::try_from(number).ok()? },
        }),
    })
}

/// Parses an unsigned number, rejecting the leading sign that Rust's parser accepts.
fn digits(text: &str, radix: u32) -> Option<u64> {
    let plain = text.chars().all(|c| c.is_digit(radix));
    plain.then(|| u64::from_str_radix(text, radix).ok())?
}

impl fmt::Display for QueuedMessageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:x}", self.shard.0, self.id.0)
    }
}

impl fmt::Display for QueuedJobName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.message(), self.id.number)
    }
}

impl fmt::Display for QueueEntryName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            QueueEntryName::Message(message) => message.fmt(f),
            QueueEntryName::Job(job) => job.fmt(f),
        }
    }
}

impl From<QueuedMessageName> for String {
    fn from(name: QueuedMessageName) -> String {
        name.to_string()
    }
}

impl From<QueuedJobName> for String {
    fn from(name: QueuedJobName) -> String {
        name.to_string()
    }
}

impl TryFrom<String> for QueuedMessageName {
    type Error = InvalidQueueName;

    fn try_from(text: String) -> Result<QueuedMessageName, InvalidQueueName> {
        match QueueEntryName::parse(&text)? {
            QueueEntryName::Message(message) => Ok(message),
            QueueEntryName::Job(_) => Err(InvalidQueueName(text)),
        }
    }
}

impl TryFrom<String> for QueuedJobName {
    type Error = InvalidQueueName;

    fn try_from(text: String) -> Result<QueuedJobName, InvalidQueueName> {
        match QueueEntryName::parse(&text)? {
            QueueEntryName::Job(job) => Ok(job),
            QueueEntryName::Message(_) => Err(InvalidQueueName(text)),
        }
    }
}

/// Reason for a hold.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum HoldReason {
    /// Held by an access rule or a hook
    Rule,
    /// Held by `mailrook queue hold` or a lockout
    Administrator,
    /// Held automatically, because the account sent too much or caused too many bounces
    SendingLimit,
    /// Restored from a backup, and possibly sent already
    Restore,
    /// Neither delivered nor bounced; expires after 30 days
    Undeliverable,
}

impl fmt::Display for HoldReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            HoldReason::Rule => "rule",
            HoldReason::Administrator => "administrator",
            HoldReason::SendingLimit => "sending-limit",
            HoldReason::Restore => "restore",
            HoldReason::Undeliverable => "undeliverable",
        })
    }
}

/// A shard that did not respond.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnreachedShard {
    /// Shard number; `None` if the list of shards is unavailable.
    pub shard: Option<u32>,
    pub why: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_they_are_written() {
        for text in ["3-1f4a", "3-1f4a.0", "63-ffffffffffffffff.999", "1-0"] {
            assert_eq!(QueueEntryName::parse(text).unwrap().to_string(), text);
        }
        let job = QueueEntryName::parse("3-1F4A.12").unwrap();
        assert_eq!(job.to_string(), "3-1f4a.12");
        assert_eq!(job.message().to_string(), "3-1f4a");
    }

    #[test]
    fn names_of_the_log_are_taken_too() {
        for text in ["5kx0c2m9rt.1", "5kx0c2m9rt.12-r"] {
            assert_eq!(QueueOrLogName::parse(text), Ok(QueueOrLogName::Logged(text.to_owned())));
        }
        assert!(matches!(QueueOrLogName::parse("3-1f4a.0"), Ok(QueueOrLogName::Queued(_))));
        for text in ["5kx0c2m9rt", "5kx0c2m9rt.", "5kx0.1", "1f4a.0", ""] {
            assert!(QueueOrLogName::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn what_names_nothing_is_told_what_does() {
        for text in [
            "",
            "17",
            "1f4a.0",
            "3-",
            "-3",
            "3-x",
            "3-1.",
            "3-1.a",
            "3-1.0.0",
            "+3-1",
            "3-+1",
            "3-1 ",
            "4294967296-1",
            "3-10000000000000000",
            "mail1-5kx0c2m9rt",
        ] {
            let error = QueueEntryName::parse(text).unwrap_err().to_string();
            assert!(error.contains("use 3-1f4a for a message,"), "{text}: {error}");
        }
        assert!(QueuedJobName::try_from("3-1f4a".to_owned()).is_err());
        assert!(QueuedMessageName::try_from("3-1f4a.0".to_owned()).is_err());
    }
}
