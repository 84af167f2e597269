//! Format of requests between front ends and the shards on other nodes.
//!
//! ```text
//! 0   version   1
//! 1   shard     u32, little-endian
//! 5   kind      u8: see [`StoreRequestKind`]
//! 6   command or query in its own format
//! ```
//!
//! The reply has a version, 1, and a kind: 0, followed by the answer in its own format, or 1, followed by a
//! [`GroupFailure`].

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mailrook_cluster::GroupError;
use mailrook_kv::{ANSWER_BYTES_MAX, decode, encode};
use mailrook_transport::ITEM_BYTES_MAX;
use mailrook_types::ShardId;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;
const HEAD_BYTES: usize = 6;
const ANSWERED: u8 = 0;
const FAILED: u8 = 1;

// Wording of each `StopReason`. Nodes of every version match on it, so it must not change.
const OVERLOADED: &str = "the shard is overloaded";
const AWAITS_REPAIR: &str = "the replica on this node is damaged and awaiting repair: ";

/// Body of a [`StoreRequestKind::Time`] request that asks instead whether the leader is busy, and
/// the answer if it is. Any other answer counts as "no".
pub(crate) const BUSY_PROBE: &[u8] = b"busy";

// Answers of maximum size fit a message.
const _: () = assert!(ANSWER_BYTES_MAX <= ITEM_BYTES_MAX / 2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreRequestKind {
    /// Command to propose.
    Propose,
    /// Query to answer after a read barrier.
    Query,
    /// Request for the group's log time or, with a body, for an account's upload limit.
    Time,
    /// Request for a stream of the group's changes.
    Watch,
    /// Request about leases on the directory.
    Lease,
    /// Shard query after a term and an index of 8 bytes each, which only release 0.5.0 sends. It
    /// is answered as a [`StoreRequestKind::Query`], with a barrier of its own.
    CoveredQuery,
    /// Read of a chunk on this very replica, leader or not.
    InspectChunk,
    /// Shard command, and queries to answer after its commit.
    ProposeAndRead,
    /// Shard query with which a follower confirms the leader's term.
    FollowerQuery,
    /// Request to the word index of this very replica.
    WordLookup,
    /// Operation that a follower expects to change nothing.
    NoOpCheck,
}

impl StoreRequestKind {
    const ALL: [StoreRequestKind; 11] = [
        StoreRequestKind::Propose,
        StoreRequestKind::Query,
        StoreRequestKind::Time,
        StoreRequestKind::Watch,
        StoreRequestKind::Lease,
        StoreRequestKind::CoveredQuery,
        StoreRequestKind::InspectChunk,
        StoreRequestKind::ProposeAndRead,
        StoreRequestKind::FollowerQuery,
        StoreRequestKind::WordLookup,
        StoreRequestKind::NoOpCheck,
    ];
}

/// Wire representation of an error from a Raft group. Variants are only ever appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum GroupFailure {
    TooLarge {
        len_bytes: u64,
        max_bytes: u64,
    },
    Full {
        free_bytes: u64,
        reserve_bytes: u64,
    },
    NotLeader {
        leader: Option<u64>,
    },
    Timeout,
    OutcomeUnknown,
    Stopped {
        cause: String,
    },
    Refused {
        cause: String,
    },
    /// The request cannot be read, or the group has an internal error.
    Internal(String),
    /// The request depends on damaged data.
    Damaged {
        cause: String,
    },
}

pub(crate) fn encode_request(shard: ShardId, request_kind: StoreRequestKind, body: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(HEAD_BYTES + body.len());
    bytes.put_u8(VERSION);
    bytes.put_u32_le(shard.0);
    // The order of the variants defines their numbers.
    bytes.put_u8(request_kind as u8);
    bytes.put_slice(body);
    bytes.freeze()
}

/// Refuses a message that is too large for the transport, since a retry would not help.
pub(crate) fn check_message_size(what: &str, bytes: &Bytes) -> Result<(), GroupFailure> {
    let len = bytes.len();
    if len > ITEM_BYTES_MAX {
        return Err(GroupFailure::Internal(format!(
            "a {what} of {len} bytes exceeds the {ITEM_BYTES_MAX} allowed between nodes"
        )));
    }
    Ok(())
}

pub(crate) fn decode_request(
    mut bytes: Bytes,
) -> Result<(ShardId, StoreRequestKind, Bytes), GroupFailure> {
    if bytes.len() < HEAD_BYTES {
        return Err(GroupFailure::Internal("the store request is truncated".into()));
    }
    let version = bytes.get_u8();
    if version != VERSION {
        return Err(GroupFailure::Internal(format!(
            "request format version {version} is not supported by this node"
        )));
    }
    let shard = ShardId(bytes.get_u32_le());
    let kind = bytes.get_u8();
    let request_kind = StoreRequestKind::ALL.get(usize::from(kind));
    let request_kind = request_kind.ok_or_else(|| {
        GroupFailure::Internal(format!("requests of kind {kind} are not supported by this node"))
    })?;
    Ok((shard, *request_kind, bytes))
}

/// Encodes a reply. An oversized reply is replaced with a [`GroupFailure`], because the transport's
/// own error would look like a busy node and cause retries.
pub(crate) fn encode_reply(result: Result<Bytes, GroupFailure>) -> Bytes {
    let bytes = encode_unchecked_reply(result);
    match check_message_size("reply", &bytes) {
        Ok(()) => bytes,
        Err(failure) => encode_unchecked_reply(Err(failure)),
    }
}

fn encode_unchecked_reply(result: Result<Bytes, GroupFailure>) -> Bytes {
    let (kind, body) = match result {
        Ok(answer) => (ANSWERED, answer),
        Err(failure) => (FAILED, encode(&failure).into()),
    };
    let mut bytes = BytesMut::with_capacity(2 + body.len());
    bytes.put_u8(VERSION);
    bytes.put_u8(kind);
    bytes.put_slice(&body);
    bytes.freeze()
}

pub(crate) fn decode_reply(mut bytes: Bytes) -> Result<Bytes, GroupFailure> {
    if bytes.len() < 2 || bytes.get_u8() != VERSION {
        return Err(GroupFailure::Internal("cannot decode the reply".into()));
    }
    match bytes.get_u8() {
        ANSWERED => Ok(bytes),
        FAILED => {
            Err(decode(&bytes).unwrap_or_else(|error| GroupFailure::Internal(error.to_string())))
        }
        kind => Err(GroupFailure::Internal(format!("unknown reply kind {kind}"))),
    }
}

/// Error that is sent as the text of [`GroupFailure::Stopped`], because all versions retry that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopReason<'a> {
    /// [`GroupError::Overloaded`].
    Overloaded,
    /// [`GroupError::AwaitsRepair`], with its cause.
    AwaitsRepair(&'a str),
}

impl From<StopReason<'_>> for GroupFailure {
    fn from(reason: StopReason<'_>) -> GroupFailure {
        let cause = match reason {
            StopReason::Overloaded => OVERLOADED.to_owned(),
            StopReason::AwaitsRepair(cause) => format!("{AWAITS_REPAIR}{cause}"),
        };
        GroupFailure::Stopped { cause }
    }
}

impl GroupFailure {
    pub(crate) fn internal(error: impl ToString) -> GroupFailure {
        GroupFailure::Internal(error.to_string())
    }

    /// Decodes the error that a [`GroupFailure::Stopped`] stands for, if any.
    pub(crate) fn stop_reason(&self) -> Option<StopReason<'_>> {
        match self {
            GroupFailure::Stopped { cause } if cause == OVERLOADED => Some(StopReason::Overloaded),
            GroupFailure::Stopped { cause } => {
                cause.strip_prefix(AWAITS_REPAIR).map(StopReason::AwaitsRepair)
            }
            _ => None,
        }
    }

    pub(crate) fn is_overload(&self) -> bool {
        self.stop_reason() == Some(StopReason::Overloaded)
    }
}

impl std::fmt::Display for GroupFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let len = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let error = match self.clone() {
            GroupFailure::TooLarge { len_bytes, max_bytes } => {
                GroupError::TooLarge { len_bytes: len(len_bytes), max_bytes: len(max_bytes) }
            }
            GroupFailure::Full { free_bytes, reserve_bytes } => {
                GroupError::DiskFull { free_bytes, reserve_bytes }
            }
            GroupFailure::NotLeader { leader } => GroupError::NotLeader { leader },
            GroupFailure::Timeout => GroupError::Timeout,
            GroupFailure::OutcomeUnknown => GroupError::OutcomeUnknown,
            GroupFailure::Stopped { .. } if self.is_overload() => GroupError::Overloaded,
            GroupFailure::Stopped { cause } => GroupError::Stopped { cause },
            GroupFailure::Refused { cause } => GroupError::Refused { cause },
            GroupFailure::Damaged { cause } => GroupError::Damaged { cause },
            GroupFailure::Internal(cause) => return f.write_str(&cause),
        };
        error.fmt(f)
    }
}

impl From<GroupError> for GroupFailure {
    fn from(error: GroupError) -> GroupFailure {
        match error {
            GroupError::TooLarge { len_bytes, max_bytes } => {
                GroupFailure::TooLarge { len_bytes: len_bytes as u64, max_bytes: max_bytes as u64 }
            }
            GroupError::DiskFull { free_bytes, reserve_bytes } => {
                GroupFailure::Full { free_bytes, reserve_bytes }
            }
            GroupError::NotLeader { leader } => GroupFailure::NotLeader { leader },
            GroupError::Timeout => GroupFailure::Timeout,
            GroupError::OutcomeUnknown => GroupFailure::OutcomeUnknown,
            GroupError::Stopped { cause } => GroupFailure::Stopped { cause },
            GroupError::AwaitsRepair { cause } => StopReason::AwaitsRepair(&cause).into(),
            GroupError::Overloaded => StopReason::Overloaded.into(),
            GroupError::Refused { cause } => GroupFailure::Refused { cause },
            GroupError::Damaged { cause } => GroupFailure::Damaged { cause },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_what_it_encodes() {
        for request_kind in StoreRequestKind::ALL {
            let bytes = encode_request(ShardId(7), request_kind, b"body");
            let read = decode_request(bytes).unwrap();
            assert_eq!(read, (ShardId(7), request_kind, Bytes::from_static(b"body")));
        }
        let answer = Bytes::from_static(b"answer");
        assert_eq!(decode_reply(encode_reply(Ok(answer.clone()))), Ok(answer));
        let failure = GroupFailure::NotLeader { leader: Some(3) };
        assert_eq!(decode_reply(encode_reply(Err(failure.clone()))), Err(failure));
    }

    #[test]
    fn a_message_that_is_too_long_is_not_retried() {
        let longest = Bytes::from(vec![7; ITEM_BYTES_MAX - 2]);
        assert_eq!(decode_reply(encode_reply(Ok(longest.clone()))), Ok(longest));
        let too_long = encode_reply(Ok(vec![7; ITEM_BYTES_MAX - 1].into()));
        assert!(too_long.len() < 1000);
        assert!(matches!(decode_reply(too_long), Err(GroupFailure::Internal(_))));
        let request = encode_request(ShardId(7), StoreRequestKind::Query, &vec![7; ITEM_BYTES_MAX]);
        let refused = check_message_size("request", &request);
        assert!(matches!(refused, Err(GroupFailure::Internal(_))));
    }

    #[test]
    fn an_unreadable_message_is_an_error() {
        assert!(decode_request(Bytes::from_static(b"\x01\0")).is_err());
        assert!(decode_request(Bytes::from_static(b"\x02\0\0\0\0\0")).is_err());
        assert!(decode_request(Bytes::from_static(b"\x01\0\0\0\0\xff")).is_err());
        for bytes in [&b""[..], b"\x01", b"\x02\0", b"\x01\x07", b"\x01\x01\xff"] {
            assert!(decode_reply(Bytes::copy_from_slice(bytes)).is_err());
        }
    }

    #[test]
    fn stop_reasons_keep_their_wording() {
        let cause = || "CRC".to_owned();
        for (error, golden, reason) in [
            (GroupError::Overloaded, "the shard is overloaded", Some(StopReason::Overloaded)),
            (
                GroupError::AwaitsRepair { cause: cause() },
                "the replica on this node is damaged and awaiting repair: CRC",
                Some(StopReason::AwaitsRepair("CRC")),
            ),
            (GroupError::Stopped { cause: cause() }, "CRC", None),
        ] {
            let sent = GroupFailure::Stopped { cause: golden.to_owned() };
            assert_eq!(GroupFailure::from(error), sent);
            assert_eq!(sent.stop_reason(), reason);
        }
    }
}
