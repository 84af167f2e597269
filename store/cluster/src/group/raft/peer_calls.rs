//! Typed calls to a group's other replicas. Requests are already encoded, in the format of
//! [`wire`].

use bytes::Bytes;
use mailrook_transport::{ClusterNetwork, TrafficClass};
use mailrook_types::{Call, NodeId, ShardId, calls};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest, VoteResponse};
use tokio::time::Instant;

use super::{
    TableCondition,
    types::{LogId, RaftTypes, Vote},
    wire::{self, RaftRequest, RaftResponse, WireAppendResult, WireVote},
};

/// Sends a call to a peer; `None` if it fails for any reason.
pub(crate) async fn send<T>(
    network: &dyn ClusterNetwork,
    to: NodeId,
    call: Call<Bytes, RaftResponse, T>,
    deadline: Instant,
) -> Option<T> {
    let Call { request, decoder } = call;
    let sent = network.call(to, TrafficClass::Consensus, request, deadline);
    let response = wire::decode_response(&sent.await.ok()?).ok()?;
    decoder.decode(response).ok()
}

calls! {
    Bytes => RaftResponse;

    /// Appends entries outside a replication stream.
    pub(super) fn append_entries(
        shard: ShardId,
        request: &AppendEntriesRequest<RaftTypes>,
    ) -> WireAppendResult {
        wire::encode_append(shard, request);
        RaftResponse::Appended(result) => result,
    }

    /// Asks whether a node's replica of each shard is still in the term of the leader with that vote.
    pub(super) fn confirm_terms(votes: Vec<(u32, WireVote)>) -> Vec<Option<bool>> {
        wire::encode_request(ShardId::META, &RaftRequest::ConfirmTerms(votes));
        RaftResponse::TermsConfirmed(results) => results,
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
