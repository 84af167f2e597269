//! On-disk encoding of log entries, votes and memberships. It is independent of openraft's own
//! serialization, which may change between versions.
//!
//! An entry consists of a fixed-length header and a body:
//!
//! ```text
//! 0   version   1
//! 1   kind      0 blank, 1 command, 2 membership
//! 2   index     u64, little-endian, as all below
//! 10  term      u64
//! 18  node      u64, the leader that created the entry
//! 26  time_ms   i64, the log's time, set by the leader; 0 unless a command
//! 34  body      the command, or the membership as a versioned record
//! ```
//!
//! Everything else is a versioned record of [`mailrook_kv::encode`].

use std::collections::BTreeSet;

use bytes::Bytes;
use mailrook_kv::{decode, encode};
use openraft::{EntryPayload, Membership, impls::EmptyNode, vote::leader_id_adv::LeaderId};
use serde::{Deserialize, Serialize};

use super::{EncodedRaftEntry, RaftLogError};
use crate::group::raft::{Entry, LogCommand, LogId, StoredMembership, Vote};

/// Length of an entry's header.
pub(crate) const HEAD_BYTES: usize = 34;

const VERSION: u8 = 1;
const BLANK: u8 = 0;
const COMMAND: u8 = 1;
const MEMBERSHIP: u8 = 2;

#[derive(Serialize, Deserialize)]
enum StoredLogId {
    V1 { term: u64, node: u64, index: u64 },
}

#[derive(Serialize, Deserialize)]
enum StoredVote {
    V1 { term: u64, node: u64, committed: bool },
}

/// Stored membership. Voters are listed as joint configurations, and all other nodes are learners.
/// Addresses are not stored.
#[derive(Serialize, Deserialize)]
enum StoredMembers {
    V1 {
        /// Entry that contains the membership; `None` for the initial one.
        log_id: Option<StoredLogId>,
        configs: Vec<BTreeSet<u64>>,
        nodes: BTreeSet<u64>,
    },
}

fn decode_error(what: &str, cause: impl ToString) -> RaftLogError {
    RaftLogError::corruption("decoding a record", format!("{what}: {}", cause.to_string()))
}

pub(crate) fn log_id(term: u64, node: u64, index: u64) -> LogId {
    LogId { leader_id: LeaderId { term, node_id: node }, index }
}

fn to_stored(id: &LogId) -> StoredLogId {
    StoredLogId::V1 { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index }
}

fn from_stored(StoredLogId::V1 { term, node, index }: StoredLogId) -> LogId {
    log_id(term, node, index)
}

/// Encodes a log id.
pub(crate) fn encode_log_id(id: &LogId) -> Vec<u8> {
    encode(&to_stored(id))
}

/// Decodes the output of [`encode_log_id`].
pub(crate) fn decode_log_id(bytes: &[u8]) -> Result<LogId, RaftLogError> {
    decode(bytes).map(from_stored).map_err(|error| decode_error("a log id", error))
}

/// Encodes a vote.
pub(crate) fn encode_vote(vote: &Vote) -> Vec<u8> {
    encode(&StoredVote::V1 {
        term: vote.leader_id.term,
        node: vote.leader_id.node_id,
        committed: vote.committed,
    })
}

/// Decodes the output of [`encode_vote`].
pub(crate) fn decode_vote(bytes: &[u8]) -> Result<Vote, RaftLogError> {
    let StoredVote::V1 { term, node, committed } =
        decode(bytes).map_err(|error| decode_error("a vote", error))?;
    Ok(Vote { leader_id: LeaderId { term, node_id: node }, committed })
}

/// Encodes a membership with the id of its entry.
pub(crate) fn encode_membership(members: &StoredMembership) -> Vec<u8> {
    encode(&StoredMembers::V1 {
        log_id: members.log_id().as_ref().map(to_stored),
        configs: members.membership().get_joint_config().clone(),
        nodes: members.membership().nodes().map(|(id, _)| *id).collect(),
    })
}

/// Decodes the output of [`encode_membership`].
pub(crate) fn decode_membership(bytes: &[u8]) -> Result<StoredMembership, RaftLogError> {
    let fail = |error: &dyn std::fmt::Display| decode_error("a membership", error);
    let StoredMembers::V1 { log_id, configs, nodes } =
        decode(bytes).map_err(|error| fail(&error))?;
    let log_id = log_id.map(from_stored);
    if configs.is_empty() && nodes.is_empty() {
        return Ok(StoredMembership::new(log_id, Membership::default()));
    }
    let nodes: std::collections::BTreeMap<u64, EmptyNode> =
        nodes.into_iter().map(|id| (id, EmptyNode {})).collect();
    let membership = Membership::new(configs, nodes).map_err(|error| fail(&error))?;
    Ok(StoredMembership::new(log_id, membership))
}

/// Reads the index from an entry's header.
pub(super) fn entry_index(head: &[u8; HEAD_BYTES]) -> u64 {
    u64_at(head, 2)
}

fn u64_at(head: &[u8; HEAD_BYTES], offset: usize) -> u64 {
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&head[offset..offset + 8]);
    u64::from_le_bytes(bytes)
}

/// Encodes an entry without copying its command.
pub(crate) fn encode_entry(entry: &Entry) -> EncodedRaftEntry {
    let (kind, time_ms, body) = match &entry.payload {
        EntryPayload::Blank => (BLANK, 0, Bytes::new()),
        EntryPayload::Normal(command) => (COMMAND, command.time_ms, command.bytes.clone()),
        EntryPayload::Membership(membership) => {
            let members = StoredMembership::new(None, membership.clone());
            (MEMBERSHIP, 0, encode_membership(&members).into())
        }
    };
    let id = &entry.log_id;
    let mut head = [0; HEAD_BYTES];
    head[0] = VERSION;
    head[1] = kind;
    head[2..10].copy_from_slice(&id.index.to_le_bytes());
    head[10..18].copy_from_slice(&id.leader_id.term.to_le_bytes());
    head[18..26].copy_from_slice(&id.leader_id.node_id.to_le_bytes());
    head[26..34].copy_from_slice(&time_ms.to_le_bytes());
    EncodedRaftEntry { index: id.index, head, body }
}

/// Decodes the output of [`encode_entry`].
pub(crate) fn decode_entry(raw: EncodedRaftEntry) -> Result<Entry, RaftLogError> {
    let head = &raw.head;
    if head[0] != VERSION {
        let cause =
            format!("unknown version {}, possibly written by a newer version of Mailrook", head[0]);
        return Err(decode_error("an entry", cause));
    }
    let payload = match head[1] {
        BLANK => EntryPayload::Blank,
        COMMAND => EntryPayload::Normal(LogCommand {
            // Stored as two's complement.
            time_ms: u64_at(head, 26).cast_signed(),
            bytes: raw.body,
        }),
        MEMBERSHIP => EntryPayload::Membership(decode_membership(&raw.body)?.membership().clone()),
        kind => {
            return Err(decode_error("an entry", format!("unknown kind {kind}")));
        }
    };
    Ok(Entry { log_id: log_id(u64_at(head, 10), u64_at(head, 18), raw.index), payload })
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::{EntryPayload, Membership, impls::EmptyNode};

    use super::*;

    fn membership() -> Membership<u64, EmptyNode> {
        let nodes: BTreeMap<u64, EmptyNode> = [1, 2, 9].map(|id| (id, EmptyNode {})).into();
        Membership::new(vec![BTreeSet::from([1]), BTreeSet::from([1, 2])], nodes).unwrap()
    }

    #[test]
    fn what_is_written_is_read() {
        let command = LogCommand { time_ms: -5, bytes: Bytes::from_static(b"APPEND") };
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(command),
            EntryPayload::Membership(membership()),
        ];
        for (index, payload) in (1..).zip(payloads) {
            let entry = Entry { log_id: log_id(3, 4, index), payload };
            let raw = encode_entry(&entry);
            assert_eq!(entry_index(&raw.head), index);
            let read = decode_entry(raw).unwrap();
            assert_eq!((read.log_id, read.payload), (entry.log_id, entry.payload));
        }
        let vote = Vote { leader_id: LeaderId { term: 9, node_id: 8 }, committed: true };
        assert_eq!(decode_vote(&encode_vote(&vote)).unwrap(), vote);
        for members in [
            StoredMembership::default(),
            StoredMembership::new(Some(log_id(1, 2, 3)), membership()),
        ] {
            assert_eq!(decode_membership(&encode_membership(&members)).unwrap(), members);
        }
    }

    /// Compares the encoding with bytes that are stored on disks. A change needs a new version.
    #[test]
    fn encoding_is_stable() {
        let entry = Entry {
            log_id: log_id(2, 3, 1),
            payload: EntryPayload::Normal(LogCommand {
                time_ms: 4,
                bytes: Bytes::from_static(b"x"),
            }),
        };
        let mut expected = vec![1, 1];
        for number in [1u64, 2, 3, 4] {
            expected.extend_from_slice(&number.to_le_bytes());
        }
        assert_eq!(encode_entry(&entry).head.as_slice(), expected);
        assert_eq!(encode_log_id(&log_id(2, 3, 1)), [0, 2, 3, 1]);
        let members = StoredMembership::new(Some(log_id(2, 3, 1)), membership());
        assert_eq!(encode_membership(&members), [0, 1, 0, 2, 3, 1, 2, 1, 1, 2, 1, 2, 3, 1, 2, 9]);
    }

    #[test]
    fn newer_entry_version_is_an_error() {
        let mut raw = EncodedRaftEntry::default();
        raw.head[0] = 2;
        assert!(decode_entry(raw).unwrap_err().to_string().contains("newer"));
    }
}
