//! Tests of read barriers and heartbeats between three replicas.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use mailrook_types::NodeId;

use super::{
    machine::command,
    test_cluster::{Cluster, ONE, TIMEOUT},
};
use crate::{
    ConsensusGroup,
    group::raft::wire::{self, RaftRequest, RaftResponse, WireVote},
};

/// Starts a cluster, and returns it with its leader once the replication streams are open.
async fn settled_cluster() -> (Cluster, Arc<dyn ConsensusGroup>) {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    for key in 1..=3 {
        cluster.put(ONE, key, b"settled").await;
        cluster.wait_for_value(ONE, key, b"settled").await;
    }
    for node in cluster.nodes.values() {
        node.inner.group(ONE).unwrap().disable_election_timeout();
    }
    let leader = cluster.group(cluster.leader(ONE).await, ONE);
    (cluster, leader)
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_and_barriers_open_no_streams() {
    let (cluster, leader) = settled_cluster().await;
    let requests = &cluster.peer_requests;
    requests.streams.store(0, Ordering::Relaxed);
    requests.heartbeats.store(0, Ordering::Relaxed);
    let started_at = Instant::now();
    while requests.heartbeats.load(Ordering::Relaxed) < 2 {
        assert_eq!(requests.streams.load(Ordering::Relaxed), 0);
        assert!(started_at.elapsed() < TIMEOUT, "no heartbeats");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    requests.term_checks.store(0, Ordering::Relaxed);
    for _ in 0..100 {
        leader.read_barrier().await.unwrap();
    }
    // A follower is skipped while it owes a response, possibly to a barrier before these.
    let checks = requests.term_checks.load(Ordering::Relaxed);
    assert!((100..=201).contains(&checks), "{checks}");
    let heartbeats = requests.heartbeats.load(Ordering::Relaxed);
    let periodic_max = 2 * (started_at.elapsed().as_secs() + 3);
    assert!(heartbeats <= periodic_max, "{heartbeats}");
    assert_eq!(requests.streams.load(Ordering::Relaxed), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_barrier_is_shorter_than_a_round_trip() {
    let (cluster, leader) = settled_cluster().await;
    let round_trip = Duration::from_millis(50);
    *cluster.peer_requests.term_check_delay.lock() = Some(round_trip);
    let read = async |start_after: Duration| {
        tokio::time::sleep(start_after).await;
        for _ in 0..5 {
            let started_at = Instant::now();
            leader.read_barrier().await.unwrap();
            assert!(started_at.elapsed() >= round_trip);
        }
    };
    // Responses to these entries arrive during the barriers, and must not count for them.
    let write = async {
        for key in 4..50 {
            leader.propose(command(key, b"concurrent")).await.unwrap();
        }
    };
    tokio::join!(read(Duration::ZERO), read(round_trip / 2), write);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_voter_in_the_same_term_replaces_the_term_check() {
    let (cluster, leader) = settled_cluster().await;
    let (id, term) = leader.leader_and_term().unwrap();
    let voter = cluster.other_than(id);
    let checks = &cluster.peer_requests.term_checks;
    for (follower, term, is_enough) in
        [(voter, term, true), (voter, term + 1, false), (NodeId(u64::MAX), term, false)]
    {
        checks.store(0, Ordering::Relaxed);
        for _ in 0..20 {
            let barrier = leader.read_barrier_confirmed_by(follower, term);
            barrier.await.unwrap();
        }
        let checks = checks.load(Ordering::Relaxed);
        assert_eq!(checks < 20, is_enough, "{checks} checks");
    }
    let follower = cluster.group(voter, ONE);
    assert!(follower.read_barrier_confirmed_by(id, term).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_term_check_answers_for_each_group() {
    let (cluster, leader) = settled_cluster().await;
    let (id, term) = leader.leader_and_term().unwrap();
    let vote = WireVote { term, node: id.0, committed: true };
    let votes = vec![
        (99, vote),
        (ONE.0, vote),
        (ONE.0, WireVote { term: term + 1, ..vote }),
        (ONE.0, WireVote { node: u64::MAX, ..vote }),
    ];
    let request = wire::encode_request(ONE, &RaftRequest::ConfirmTerms(votes));
    let follower = &cluster.nodes[&cluster.other_than(id)];
    let confirm = async || {
        let response = follower.consensus_handler().handle_request(id, request.clone());
        match wire::decode_response::<RaftResponse>(&response.await.unwrap()).unwrap() {
            RaftResponse::TermsConfirmed(results) => results,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(confirm().await, [None, Some(true), Some(false), None]);
    follower.inner.group(ONE).unwrap().stop("on purpose");
    assert_eq!(confirm().await, [None; 4]);
}
