//! Tests of requests between replicas that name another sender.

use bytes::Bytes;
use mailrook_kv::encode;
use openraft::{
    raft::{AppendEntriesRequest, VoteRequest},
    vote::leader_id_adv::LeaderId,
};

use super::test_cluster::{Cluster, ONE};
use crate::group::raft::{
    Vote,
    wire::{self, RaftRequest},
};

#[tokio::test(flavor = "multi_thread")]
async fn requests_in_the_name_of_another_node_are_refused() {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(ONE, 1, b"before").await;
    let leader = cluster.leader(ONE).await;
    let followers: Vec<_> = (cluster.ids().into_iter()).filter(|id| *id != leader).collect();
    let (asked, from) = (followers[0], followers[1]);
    let group = cluster.nodes[&asked].inner.group(ONE).unwrap();
    let term = cluster.group(asked, ONE).status().term;
    let vote = |term, node: mailrook_types::NodeId, committed| Vote {
        leader_id: LeaderId { term, node_id: node.0 },
        committed,
    };
    let mut candidate = VoteRequest::new(vote(term + 1, leader, false), group.last_entry());
    // The lease does not prevent a leadership transfer.
    candidate.leadership_transfer_from = Some(vote(term, leader, true));
    let entries = |vote| {
        let request = AppendEntriesRequest {
            vote,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let (_, body) = wire::split_shard(wire::encode_append(ONE, &request)).unwrap();
        body
    };
    let ask = |ask: &RaftRequest| Bytes::from(encode(ask));
    for body in [
        ask(&RaftRequest::Vote(wire::vote_request_to_wire(&candidate))),
        ask(&RaftRequest::PreVote(wire::vote_request_to_wire(&candidate))),
        entries(vote(term + 1, leader, true)),
        entries(vote(term + 1, from, false)),
        ask(&RaftRequest::TransferLeader {
            from: (&vote(term, leader, true)).into(),
            to: asked.0,
            last: None,
        }),
    ] {
        let refused = group.handle_request(from, body).await.unwrap_err();
        assert!(refused.to_string().contains("on behalf of another node"), "{refused}");
    }
    assert_eq!(cluster.group(asked, ONE).status().term, term);
    assert_eq!(cluster.leader(ONE).await, leader);
}
