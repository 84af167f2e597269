//! Typed calls to a group's other replicas. Requests are already encoded, in the format of
//! [`wire`].

use bytes::Bytes;
use mailrook_types::{ShardId, calls};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};

use super::{
    TableCondition,
    types::{LogId, RaftTypes, Vote},
    wire::{self, RaftRequest, RaftResponse, WireAppendResult},
};

calls! {
    Bytes => RaftResponse;

    /// Appends entries outside a replication stream.
    pub(super) fn append_entries(
        shard: ShardId,
        request: &AppendEntriesRequest<RaftTypes>,
    ) -> AppendEntriesResponse<RaftTypes> {
        wire::encode_append(shard, request);
        RaftResponse::Appended(WireAppendResult::WholeRequest) => AppendEntriesResponse::Success,
        RaftResponse::Appended(WireAppendResult::UpTo(to)) =>
            AppendEntriesResponse::PartialSuccess(to.map(LogId::from)),
        RaftResponse::Appended(WireAppendResult::Conflict(_)) => AppendEntriesResponse::Conflict,
        RaftResponse::Appended(WireAppendResult::HigherVote(vote)) =>
            AppendEntriesResponse::HigherVote(vote.into()),
    }

    /// Requests a vote.
    pub(super) fn vote(shard: ShardId, request: &VoteRequest<RaftTypes>) -> VoteResponse<RaftTypes> {
        wire::encode_request(shard, &RaftRequest::Vote(wire::vote_request_to_wire(request)));
        RaftResponse::Vote { vote, granted, last } =>
            VoteResponse::new(Vote::from(vote), last.map(LogId::from), granted),
    }

    /// Asks whether a vote would be granted.
    pub(super) fn pre_vote(
        shard: ShardId,
        request: &VoteRequest<RaftTypes>,
    ) -> VoteResponse<RaftTypes> {
        wire::encode_request(shard, &RaftRequest::PreVote(wire::vote_request_to_wire(request)));
        RaftResponse::Vote { vote, granted, last } =>
            VoteResponse::new(Vote::from(vote), last.map(LogId::from), granted),
    }

    /// Announces a leadership transfer.
    pub(super) fn transfer_leader(shard: ShardId, request: &TransferLeaderRequest<RaftTypes>) -> () {
        wire::encode_request(shard, &wire::transfer_to_wire(request));
        RaftResponse::TransferAccepted => (),
    }

    /// Asks with which tables the replica would serve as leader.
    pub(super) fn table_condition(shard: ShardId) -> TableCondition {
        wire::encode_request(shard, &RaftRequest::TableCondition);
        RaftResponse::TableCondition(condition) => condition,
    }

    /// Asks the leader to send its state; false if it declines.
    pub(super) fn send_state(shard: ShardId) -> bool {
        wire::encode_request(shard, &RaftRequest::SendState);
        RaftResponse::SendingState(agreed) => agreed,
    }

    /// Asks whether the node would accept leadership.
    pub(crate) fn can_lead(shard: ShardId) -> bool {
        wire::encode_request(shard, &RaftRequest::CanLead);
        RaftResponse::CanLead(can_lead) => can_lead,
    }
}
