//! Wire format for messages between replicas. It is independent of openraft's own serialization,
//! which may change.
//!
//! Format of a request:
//!
//! ```text
//! 0   version   1
//! 1   shard     u32, little-endian, as all below
//! 5   body      a versioned record of `mailrook_kv::encode`, followed by any entries
//! ```
//!
//! Log entries follow the request record. Each consists of its header, its body length as a u32,
//! and its body, encoded as in the log. Decoding a request does not copy the bodies.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mailrook_kv::{decode, encode};
use mailrook_transport::NodeRequestError;
use mailrook_types::ShardId;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use thiserror::Error;

use super::{
    TableCondition,
    types::{LogId, RaftTypes, Vote},
};
use crate::log::{EncodedRaftEntry, HEAD_BYTES, decode_entry, encode_entry, log_id};

const VERSION: u8 = 1;
/// Length of the version and shard prefix.
const PREFIX_BYTES: usize = 5;

/// Error for a message that cannot be decoded.
#[derive(Debug, Error)]
#[error("malformed message from a peer: {0}")]
pub(crate) struct WireError(String);

impl From<WireError> for NodeRequestError {
    fn from(error: WireError) -> NodeRequestError {
        NodeRequestError::invalid(error)
    }
}

fn unreadable(what: impl ToString) -> WireError {
    WireError(what.to_string())
}

/// Log ID, ordered as in openraft.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct WireLogId {
    term: u64,
    node: u64,
    index: u64,
}

impl WireLogId {
    /// Returns an ID that sorts before this one, and not before any earlier entry of its log.
    pub(crate) fn previous(self) -> WireLogId {
        WireLogId { index: self.index.saturating_sub(1), ..self }
    }
}

impl From<&LogId> for WireLogId {
    fn from(id: &LogId) -> WireLogId {
        WireLogId { term: id.leader_id.term, index: id.index, node: id.leader_id.node_id }
    }
}

impl From<WireLogId> for LogId {
    fn from(id: WireLogId) -> LogId {
        log_id(id.term, id.node, id.index)
    }
}

/// Vote of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireVote {
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) committed: bool,
}

impl From<&Vote> for WireVote {
    fn from(vote: &Vote) -> WireVote {
        WireVote {
            term: vote.leader_id.term,
            node: vote.leader_id.node_id,
            committed: vote.committed,
        }
    }
}

impl From<WireVote> for Vote {
    fn from(vote: WireVote) -> Vote {
        Vote { leader_id: log_id(vote.term, vote.node, 0).leader_id, committed: vote.committed }
    }
}

/// Request to another replica. Variants are append-only.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RaftRequest {
    /// AppendEntries request, followed by the entries.
    Append {
        vote: WireVote,
        before: Option<WireLogId>,
        committed: Option<WireLogId>,
        entries: u32,
    },
    Vote(WireVoteRequest),
    /// Pre-vote: asks whether the vote would be granted, without side effects.
    PreVote(WireVoteRequest),
    /// Leadership transfer, sent by the leader or by replicas that have detected its failure.
    TransferLeader {
        from: WireVote,
        to: u64,
        last: Option<WireLogId>,
    },
    /// Asks whether the node would accept leadership.
    CanLead,
    /// Asks the leader to compact its log, because this replica has no space for the entries but
    /// may have space for a snapshot.
    CompactLog,
    /// Asks with which tables the replica would serve as leader.
    TableCondition,
    /// Asks the leader to send its state, because this replica's tables are damaged.
    SendState,
    /// Asks whether the replica is still in the term of the leader with this vote.
    ConfirmTerm(WireVote),
    /// [`RaftRequest::ConfirmTerm`] for each of these shards; the shard in the prefix is ignored.
    ConfirmTerms(Vec<(u32, WireVote)>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WireVoteRequest {
    pub(super) vote: WireVote,
    last: Option<WireLogId>,
    by_transfer: bool,
}

/// Response from another replica.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RaftResponse {
    Appended(WireAppendResult),
    Vote {
        vote: WireVote,
        granted: bool,
        last: Option<WireLogId>,
    },
    TransferAccepted,
    CanLead(bool),
    /// The sender's replica predates the group's last quorum recovery.
    StaleSender {
        recoveries: u64,
    },
    CompactingLog,
    TableCondition(TableCondition),
    SendingState(bool),
    TermConfirmed(bool),
    /// Results in the order of the request; `None` for a replica that is missing or stopped.
    TermsConfirmed(Vec<Option<bool>>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum WireAppendResult {
    /// All entries in the request were appended.
    WholeRequest,
    /// Entries up to and including this one were appended.
    UpTo(Option<WireLogId>),
    /// The follower lacks the preceding entry. Carries that entry's ID, if known.
    Conflict(Option<WireLogId>),
    HigherVote(WireVote),
    /// Same meaning as [`RaftResponse::StaleSender`].
    StaleSender {
        recoveries: u64,
    },
}

/// Splits a request into its shard ID and its body.
pub(crate) fn split_shard(mut request: Bytes) -> Result<(ShardId, Bytes), WireError> {
    if request.len() < PREFIX_BYTES {
        return Err(unreadable("truncated request"));
    }
    let version = request.get_u8();
    if version != VERSION {
        return Err(unreadable(format!(
            "unknown request version {version}, from a newer version of Mailrook"
        )));
    }
    Ok((ShardId(request.get_u32_le()), request))
}

fn with_shard_prefix(shard: ShardId, body: &[u8], extra_bytes: usize) -> BytesMut {
    let mut request = BytesMut::with_capacity(PREFIX_BYTES + body.len() + extra_bytes);
    request.put_u8(VERSION);
    request.put_u32_le(shard.0);
    request.put_slice(body);
    request
}

/// Encodes the request that opens a replication stream, which contains only the shard.
pub(crate) fn encode_stream_request(shard: ShardId) -> Bytes {
    with_shard_prefix(shard, &[], 0).freeze()
}

pub(crate) fn encode_request(shard: ShardId, request: &RaftRequest) -> Bytes {
    encode_body(shard, &encode(request))
}

/// Prepends the version and shard to a body that is already encoded in a different format.
pub(crate) fn encode_body(shard: ShardId, body: &[u8]) -> Bytes {
    with_shard_prefix(shard, body, 0).freeze()
}

/// Encodes an append request with its entries.
pub(crate) fn encode_append(shard: ShardId, request: &AppendEntriesRequest<RaftTypes>) -> Bytes {
    let entries: Vec<EncodedRaftEntry> = request.entries.iter().map(encode_entry).collect();
    let record = encode(&RaftRequest::Append {
        vote: (&request.vote).into(),
        before: request.prev_log_id.as_ref().map(WireLogId::from),
        committed: request.leader_commit.as_ref().map(WireLogId::from),
        // A request has at most a few hundred entries.
        entries: entries.len() as u32,
    });
    let bytes: usize = entries.iter().map(|entry| 4 + entry.len_bytes()).sum();
    let mut message = with_shard_prefix(shard, &record, bytes);
    for entry in entries {
        message.put_slice(&entry.head);
        // At most `COMMAND_BYTES_MAX`.
        message.put_u32_le(entry.body.len() as u32);
        message.put_slice(&entry.body);
    }
    message.freeze()
}

/// Decodes the request record, and returns it with the remaining bytes.
pub(crate) fn decode_request(body: &Bytes) -> Result<(RaftRequest, Bytes), WireError> {
    let (request, rest): (RaftRequest, &[u8]) =
        postcard::take_from_bytes(body).map_err(unreadable)?;
    Ok((request, body.slice(body.len() - rest.len()..)))
}

/// Decodes the entries of a [`RaftRequest::Append`].
pub(crate) fn decode_append(
    request: RaftRequest,
    rest: Bytes,
) -> Result<AppendEntriesRequest<RaftTypes>, WireError> {
    let RaftRequest::Append { vote, before, committed, entries } = request else {
        return Err(unreadable("expected log entries"));
    };
    let mut rest = rest;
    let mut decoded = Vec::new();
    for _ in 0..entries {
        decoded.push(decode_wire_entry(&mut rest)?);
    }
    if !rest.is_empty() {
        return Err(unreadable("trailing bytes after the log entries"));
    }
    Ok(AppendEntriesRequest {
        vote: vote.into(),
        prev_log_id: before.map(LogId::from),
        entries: decoded,
        leader_commit: committed.map(LogId::from),
    })
}

fn decode_wire_entry(rest: &mut Bytes) -> Result<super::Entry, WireError> {
    let truncated = || unreadable("truncated log entry");
    if rest.len() < HEAD_BYTES + 4 {
        return Err(truncated());
    }
    let mut head = [0; HEAD_BYTES];
    rest.copy_to_slice(&mut head);
    let len = rest.get_u32_le() as usize;
    if rest.len() < len {
        return Err(truncated());
    }
    let body = rest.split_to(len);
    let raw = EncodedRaftEntry::from_parts(head, body);
    decode_entry(raw).map_err(unreadable)
}

pub(crate) fn vote_request_to_wire(request: &VoteRequest<RaftTypes>) -> WireVoteRequest {
    WireVoteRequest {
        vote: (&request.vote).into(),
        last: request.last_log_id.as_ref().map(WireLogId::from),
        by_transfer: request.leadership_transfer_from.is_some(),
    }
}

/// openraft lets a transfer override only the lease of the leader that the request names. Ours names
/// none, and overrides any lease, so it is attributed to `own_vote`, the receiver's vote.
pub(crate) fn vote_request_from_wire(
    request: WireVoteRequest,
    own_vote: Option<Vote>,
) -> VoteRequest<RaftTypes> {
    let mut decoded = VoteRequest::new(request.vote.into(), request.last.map(LogId::from));
    decoded.leadership_transfer_from = own_vote.filter(|_| request.by_transfer);
    decoded
}

pub(crate) fn vote_response_to_wire(response: &VoteResponse<RaftTypes>) -> RaftResponse {
    RaftResponse::Vote {
        vote: (&response.vote).into(),
        granted: response.vote_granted,
        last: response.last_log_id.as_ref().map(WireLogId::from),
    }
}

pub(crate) fn transfer_to_wire(request: &TransferLeaderRequest<RaftTypes>) -> RaftRequest {
    RaftRequest::TransferLeader {
        from: request.from_leader().into(),
        to: *request.to_node_id(),
        last: request.last_log_id().map(WireLogId::from),
    }
}

/// Converts the result of a single request, which is appended entirely or not at all.
pub(crate) fn append_response_to_wire(result: &AppendResult<RaftTypes>) -> RaftResponse {
    RaftResponse::Appended(match result {
        Ok(_) => WireAppendResult::WholeRequest,
        Err(AppendError::Conflict { .. }) => WireAppendResult::Conflict(None),
        Err(AppendError::HigherVote(vote)) => WireAppendResult::HigherVote(vote.into()),
    })
}

/// Converts the response to a single request, which leaves out the IDs that the request has.
pub(crate) fn append_response_from_wire(
    appended: WireAppendResult,
    request: &AppendEntriesRequest<RaftTypes>,
) -> Result<AppendResult<RaftTypes>, WireError> {
    let to_wire = |id: Option<LogId>| id.as_ref().map(WireLogId::from);
    stream_result_from_wire(match appended {
        WireAppendResult::WholeRequest => WireAppendResult::UpTo(to_wire(request.last_log_id())),
        WireAppendResult::Conflict(_) => WireAppendResult::Conflict(to_wire(request.prev_log_id)),
        other => other,
    })
}

/// The format has no room for openraft's conflict hint, without which a leader bisects the log.
pub(crate) fn stream_result_to_wire(result: &AppendResult<RaftTypes>) -> WireAppendResult {
    match result {
        Ok(to) => WireAppendResult::UpTo(to.as_ref().map(WireLogId::from)),
        Err(AppendError::Conflict { log_id: at, .. }) => {
            WireAppendResult::Conflict(Some(at.into()))
        }
        Err(AppendError::HigherVote(vote)) => WireAppendResult::HigherVote(vote.into()),
    }
}

pub(crate) fn stream_result_from_wire(
    appended: WireAppendResult,
) -> Result<AppendResult<RaftTypes>, WireError> {
    Ok(match appended {
        WireAppendResult::UpTo(to) => Ok(to.map(LogId::from)),
        WireAppendResult::Conflict(Some(at)) => {
            Err(AppendError::Conflict { log_id: at.into(), hint: None })
        }
        WireAppendResult::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
        WireAppendResult::WholeRequest
        | WireAppendResult::Conflict(None)
        | WireAppendResult::StaleSender { .. } => {
            return Err(unreadable("invalid response to AppendEntries"));
        }
    })
}

#[derive(Serialize, Deserialize)]
enum VersionedResponse<T> {
    V1(T),
}

/// Encodes a response.
pub(crate) fn encode_response(response: &impl Serialize) -> Bytes {
    encode(&VersionedResponse::V1(response)).into()
}

/// Decodes the output of [`encode_response`].
pub(crate) fn decode_response<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, WireError> {
    let VersionedResponse::V1(response) = decode(bytes).map_err(unreadable)?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mailrook_types::ShardId;
    use openraft::{EntryPayload, raft::AppendEntriesRequest};
    use proptest::prelude::*;

    use super::*;
    use crate::group::raft::{Entry, LogCommand};

    fn entries(bodies: &[Vec<u8>]) -> Vec<Entry> {
        let entry = |(index, body): (u64, &Vec<u8>)| Entry {
            log_id: log_id(3, 7, index),
            payload: EntryPayload::Normal(LogCommand {
                time_ms: 5,
                bytes: Bytes::copy_from_slice(body),
            }),
        };
        (10..).zip(bodies).map(entry).collect()
    }

    /// Compares the encoding with the bytes that earlier releases send and expect.
    #[test]
    fn votes_and_append_results_keep_their_encoding() {
        let (leader, at) = (Vote::new_committed(2, 3), log_id(2, 3, 4));
        let mut request: VoteRequest<RaftTypes> = VoteRequest::new(Vote::new(5, 6), Some(at));
        request.leadership_transfer_from = Some(leader);
        let sent = encode(&RaftRequest::Vote(vote_request_to_wire(&request)));
        assert_eq!(sent, [1, 5, 6, 0, 1, 2, 3, 4, 1]);
        assert_eq!(vote_request_from_wire(vote_request_to_wire(&request), Some(leader)), request);

        let request = AppendEntriesRequest {
            vote: leader,
            prev_log_id: Some(at),
            entries: Vec::new(),
            leader_commit: None,
        };
        let conflict = AppendError::Conflict { log_id: at, hint: None };
        let cases: [(AppendResult<RaftTypes>, &[u8], &[u8]); 3] = [
            (Ok(Some(at)), &[0, 0], &[1, 1, 2, 3, 4]),
            (Err(conflict), &[0, 2, 0], &[2, 1, 2, 3, 4]),
            (Err(AppendError::HigherVote(leader)), &[0, 3, 2, 3, 1], &[3, 2, 3, 1]),
        ];
        for (result, single, streamed) in cases {
            assert_eq!(encode(&append_response_to_wire(&result)), single);
            assert_eq!(encode(&stream_result_to_wire(&result)), streamed);
            let received = append_response_from_wire(decode(&single[1..]).unwrap(), &request);
            assert_eq!(received.unwrap(), result);
            assert_eq!(stream_result_from_wire(decode(streamed).unwrap()).unwrap(), result);
        }
    }

    proptest! {
        #[test]
        fn append_requests_round_trip(bodies in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..100), 0..10)) {
            let request = AppendEntriesRequest {
                vote: Vote { leader_id: log_id(3, 7, 0).leader_id, committed: true },
                prev_log_id: Some(log_id(2, 1, 9)),
                entries: entries(&bodies),
                leader_commit: None,
            };
            let (shard, body) = split_shard(encode_append(ShardId(4), &request)).unwrap();
            let (append, rest) = decode_request(&body).unwrap();
            let decoded = decode_append(append, rest).unwrap();
            prop_assert_eq!(shard, ShardId(4));
            prop_assert_eq!(decoded.vote, request.vote);
            prop_assert_eq!(decoded.prev_log_id, request.prev_log_id);
            prop_assert_eq!(decoded.entries, request.entries);
            prop_assert_eq!(decoded.leader_commit, request.leader_commit);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Ok((_, body)) = split_shard(bytes.into())
                && let Ok((request, rest)) = decode_request(&body)
            {
                // Any result is fine except a panic.
                drop(decode_append(request, rest));
            }
        }
    }
}
