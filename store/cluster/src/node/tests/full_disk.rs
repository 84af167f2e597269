//! Tests of nodes whose disks are full or do not answer, in a cluster that continues.

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use mailrook_test_wait::eventually;
use mailrook_types::NodeId;

use super::{
    machine::{DELETE, command, value},
    scrub::Scrubbers,
    test_cluster::{Cluster, ONE, TIMEOUT, wait_for_new_leader},
};
use crate::{GroupError, RaftRole, node::garbage::GarbagePolicy};

#[tokio::test(flavor = "multi_thread")]
async fn node_with_a_full_disk_hands_over_and_returns() {
    let cluster = Cluster::with_three_replicas(|options| options.disk_reserve_bytes = 1000).await;
    let old = cluster.leader(ONE).await;
    let free = |bytes| cluster.set_free_bytes(old, bytes);
    free(500);
    wait_for_new_leader(&cluster, old).await;
    cluster.put(ONE, 1, b"while one is full").await;
    assert!(cluster.nodes[&old].status().disk_full);
    // The node follows while it has any space, so that acknowledged entries are on three disks.
    cluster.wait_for_value(ONE, 1, b"while one is full").await;
    // The last space is reserved for commands that free some.
    free(200);
    let started_at = Instant::now();
    while cluster.nodes[&old].status().disk_free_bytes != 200 {
        assert!(started_at.elapsed() < TIMEOUT, "nobody looks");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // Short entries are still accepted, such as those that delete mail.
    cluster.put(ONE, 3, b"short").await;
    cluster.wait_for_value(ONE, 3, b"short").await;
    let long = [7; 8 << 10];
    cluster.put(ONE, 2, &long).await;
    let behind = cluster.group(old, ONE);
    assert_eq!(value(&*behind, 2), None);
    free(u64::MAX);
    let started_at = Instant::now();
    while cluster.nodes[&old].status().disk_full {
        assert!(started_at.elapsed() < TIMEOUT, "still full");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.wait_for_value(ONE, 2, &long).await;
    let leader = cluster.leader(ONE).await;
    cluster.nodes[&leader].transfer_leader(ONE, old).await.unwrap();
    assert_eq!(cluster.leader(ONE).await, old);
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_without_space_recovers_after_deletions() {
    const MIB: u64 = 1 << 20;
    let mut cluster = Cluster::new(2, |options| options.disk_reserve_bytes = 64 * MIB).await;
    cluster.restart_with_garbage_policy(super::garbage::eager()).await;
    cluster.add_voters(ONE).await;
    let keys = 100..140u64;
    for key in keys.clone() {
        cluster.put(ONE, key, &[7; 256 << 10]).await;
    }
    cluster.wait_for_value(ONE, 139, &[7; 256 << 10]).await;
    let leader = cluster.leader(ONE).await;
    let full = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let state = |id| cluster.nodes[&id].inner.group(ONE).unwrap().state.clone();
    for id in cluster.ids() {
        state(id).flush().unwrap();
    }
    cluster.set_free_bytes(full, 8 * MIB);
    let started_at = Instant::now();
    while cluster.nodes[&full].status().disk_free_bytes != 8 * MIB {
        assert!(started_at.elapsed() < TIMEOUT, "nobody looks");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // The disk has no space for this entry, and the one that frees some follows it.
    let long = [8; 8 << 10];
    cluster.put(ONE, 2, &long).await;
    for key in keys {
        cluster.put(ONE, DELETE, &key.to_be_bytes()).await;
    }
    // As maintenance does after five minutes. The others have plenty of space, and get no more writes.
    for id in cluster.ids().into_iter().filter(|id| *id != full) {
        state(id).flush().unwrap();
    }
    cluster.wait_for_value(ONE, 2, &long).await;
    assert!(cluster.nodes[&full].status().disk_full);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn staging_store_that_filled_the_disk_is_deleted_once_the_leader_has_shrunk() {
    const MIB: u64 = 1 << 20;
    let mut cluster = Cluster::new(2, |options| options.disk_reserve_bytes = 64 * MIB).await;
    cluster.restart_with_garbage_policy(super::garbage::eager()).await;
    cluster.add_voters(ONE).await;
    for key in 0..24 {
        cluster.put(ONE, key, &[7; 256 << 10]).await;
    }
    cluster.wait_for_value(ONE, 23, &[7; 256 << 10]).await;
    let leader = cluster.leader(ONE).await;
    let full = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let state = |id| cluster.nodes[&id].inner.group(ONE).unwrap().state.clone();
    for id in cluster.ids() {
        state(id).flush().unwrap();
    }
    // Too little for any entry, and for a copy of the half that is kept.
    cluster.set_free_bytes(full, MIB);
    let started_at = Instant::now();
    while cluster.nodes[&full].status().disk_free_bytes != MIB {
        assert!(started_at.elapsed() < TIMEOUT, "the free space is not sampled");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.nodes[&full].inner.group(ONE).unwrap().discard_needless_transfer().await;
    let staging = state(full).staging_folder();
    std::fs::create_dir(&staging).unwrap();
    for key in 0..12u64 {
        cluster.put(ONE, DELETE, &key.to_be_bytes()).await;
    }
    state(leader).flush().unwrap();
    while staging.exists() {
        assert!(started_at.elapsed() < 2 * TIMEOUT, "the staging store stays");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // With the space that it took, the replica follows the deletions while its disk is still full.
    cluster.set_free_bytes(full, 5 * MIB);
    cluster.put(ONE, 99, b"after").await;
    cluster.wait_for_value(ONE, 99, b"after").await;
    assert!(value(&*cluster.group(full, ONE), 0).is_none());
}

async fn set_free_bytes(cluster: &Cluster, id: NodeId, bytes: u64) {
    cluster.set_free_bytes(id, bytes);
    let is_sampled = || cluster.nodes[&id].status().disk_free_bytes == bytes;
    eventually(2 * TIMEOUT, "the free space is sampled", async || is_sampled()).await;
}

/// Cluster with 6 MiB of large values and 100 small ones, and a follower with `free_bytes` of `reserve` left.
async fn with_full_follower(
    reserve: fn(&mut crate::NodeOptions),
    free_bytes: u64,
) -> (Cluster, NodeId, NodeId) {
    let mut cluster = Cluster::new(2, reserve).await;
    let policy = GarbagePolicy { shortage_grace: Duration::ZERO, ..super::garbage::eager() };
    cluster.restart_with_garbage_policy(policy).await;
    cluster.add_voters(ONE).await;
    for key in 100..200 {
        cluster.put(ONE, key, &[1; 600]).await;
    }
    for key in 0..24 {
        cluster.put(ONE, key, &[7; 256 << 10]).await;
    }
    cluster.wait_for_value(ONE, 23, &[7; 256 << 10]).await;
    for node in cluster.nodes.values() {
        node.inner.group(ONE).unwrap().state().flush().unwrap();
    }
    let leader = cluster.leader(ONE).await;
    let full = cluster.other_than(leader);
    set_free_bytes(&cluster, full, free_bytes).await;
    (cluster, leader, full)
}

/// Deletes a third of the bytes, with too few tombstones for a compaction.
async fn delete_large_values(cluster: &Cluster) {
    for key in 0..8u64 {
        cluster.put(ONE, DELETE, &key.to_be_bytes()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn replica_without_space_to_catch_up_is_deleted_once_the_others_are_fit() {
    let (cluster, leader, full) =
        with_full_follower(|options| options.disk_reserve_bytes = 64 << 20, 1 << 20).await;
    let mut others = cluster.ids();
    others.remove(&full);
    let third = *others.iter().find(|id| **id != leader).unwrap();
    set_free_bytes(&cluster, third, 60 << 20).await;
    let scrubbers = Scrubbers::start(cluster.nodes.values());
    delete_large_values(&cluster).await;
    eventually(2 * TIMEOUT, "the third node declines", async || scrubbers.declines_of(third) >= 3)
        .await;
    assert!(!cluster.group(full, ONE).is_stopped());

    cluster.set_free_bytes(third, u64::MAX);
    eventually(2 * TIMEOUT, "the replica stops", async || cluster.group(full, ONE).is_stopped())
        .await;
    scrubbers.stop().await;
    // As the controller does.
    let leader = &cluster.nodes[&cluster.leader(ONE).await];
    leader.change_voters(ONE, others).await.unwrap();
    leader.remove_learner(ONE, full).await.unwrap();
    let (node, reached) = (&cluster.nodes[&full], cluster.commit_position(ONE).await);
    node.remove_replica(ONE, reached).await.unwrap();
    assert!(!node.has_quarantined_files().unwrap());
    assert!(!node.inner.dir.group_path(ONE).exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn replica_without_space_for_a_step_is_given_up() {
    // Enough for short entries, but not for the live values of a blob file.
    let (cluster, _, full) =
        with_full_follower(|options| options.disk_reserve_bytes = 8 << 20, 1 << 20).await;
    let scrubbers = Scrubbers::start(cluster.nodes.values());
    delete_large_values(&cluster).await;
    eventually(2 * TIMEOUT, "the replica stops", async || cluster.group(full, ONE).is_stopped())
        .await;
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn staging_store_is_deleted_once_the_missed_mail_is() {
    let (cluster, _, full) =
        with_full_follower(|options| options.disk_reserve_bytes = 64 << 20, 1 << 20).await;
    let replica = cluster.nodes[&full].inner.group(ONE).unwrap();
    replica.discard_needless_transfer().await;
    let staging = replica.state().staging_folder();
    std::fs::create_dir(&staging).unwrap();
    std::fs::write(staging.join("000009.blob"), vec![0; 12 << 20]).unwrap();
    // The leader's state is larger than the replica's, and smaller than the staging store.
    for key in 24..28 {
        cluster.put(ONE, key, &[7; 256 << 10]).await;
    }
    eventually(2 * TIMEOUT, "the staging store is deleted", async || !staging.exists()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn node_with_a_hanging_disk_hands_over() {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(ONE, 1, b"before").await;
    let old = cluster.leader(ONE).await;
    cluster.disks[&old].stall(true);
    let group = cluster.group(old, ONE);
    let waiting = tokio::spawn(async move { group.propose(command(2, b"waits")).await });
    wait_for_new_leader(&cluster, old).await;
    cluster.put(ONE, 3, b"after").await;
    // Requests to the old leader do not wait for its disk, as it knows the new leader.
    let new = cluster.leader(ONE).await;
    let waited = tokio::time::timeout(TIMEOUT, waiting).await;
    assert_eq!(waited.unwrap().unwrap(), Err(GroupError::OutcomeUnknown));
    let group = cluster.group(old, ONE);
    let there = GroupError::NotLeader { leader: Some(new.0) };
    assert_eq!(group.propose(command(4, b"refused")).await, Err(there.clone()));
    assert_eq!(group.read_barrier().await, Err(there));
    assert_eq!(group.status().role, RaftRole::Follower);
    // The leadership cannot be returned meanwhile, which would stop the group until the disk works.
    let back = cluster.nodes[&new].transfer_leader(ONE, old).await;
    assert!(matches!(back, Err(GroupError::Refused { .. })), "{back:?}");
    cluster.put(ONE, 5, b"goes on").await;
    cluster.disks[&old].stall(false);
    cluster.wait_for_value(ONE, 3, b"after").await;
    assert_eq!(cluster.leader(ONE).await, new);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_space_for_its_log_hands_over_and_returns() {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(ONE, 1, b"before").await;
    let old = cluster.leader(ONE).await;
    let is_full = &cluster.disks[&old].log_is_full;
    is_full.store(true, Ordering::SeqCst);
    let group = cluster.group(old, ONE);
    let waiting = tokio::spawn(async move { group.propose(command(2, b"waits")).await });
    wait_for_new_leader(&cluster, old).await;
    cluster.put(ONE, 3, b"after").await;
    assert!(cluster.nodes[&old].status().disk_full);
    is_full.store(false, Ordering::SeqCst);
    cluster.wait_for_value(ONE, 3, b"after").await;
    let ended = tokio::time::timeout(TIMEOUT, waiting).await;
    assert!(ended.is_ok(), "a proposal without an end");
    let groups = cluster.nodes[&old].status().groups;
    let stopped = |role: &RaftRole| matches!(role, RaftRole::Stopped { .. });
    assert!(!groups.iter().any(|group| stopped(&group.role)));
}
