//! Tests of nodes that are running, but slower than their peers.

use std::sync::atomic::Ordering;

use mailrook_test_wait::eventually;
use mailrook_types::{NodeId, ShardId};

use super::test_cluster::{Cluster, ONE, TIMEOUT, wait_for_new_leader};
use crate::{GroupError, SlowOperation};

async fn wait_until_degraded(cluster: &Cluster, id: NodeId, cause: SlowOperation) {
    eventually(TIMEOUT, &format!("{id} to be degraded"), async || {
        let health = cluster.nodes[&id].health();
        let is_degraded = health.degraded.is_some_and(|found| found.cause == cause);
        is_degraded.then_some(()).ok_or_else(|| format!("{health:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn idle_follower_with_a_hung_disk_is_degraded() {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    for shard in [ShardId::META, ONE] {
        cluster.put(shard, 1, b"last write").await;
        cluster.wait_for_value(shard, 1, b"last write").await;
    }
    let follower = cluster.other_than(cluster.leader(ONE).await);
    cluster.disks[&follower].stall(true);
    wait_until_degraded(&cluster, follower, SlowOperation::Fsync).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn degraded_leader_resigns_if_its_transfer_hangs() {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    let old = cluster.leader(ONE).await;
    let replica = cluster.nodes[&old].inner.group(ONE).unwrap();
    (cluster.peer_requests.drops_transfers).store(true, Ordering::Relaxed);
    // Without the election timeout, only a resignation leads to an election.
    for node in cluster.nodes.values() {
        node.inner.group(ONE).unwrap().disable_election_timeout();
    }
    let _hung = replica.state().timers.apply.start();
    wait_until_degraded(&cluster, old, SlowOperation::Apply).await;
    wait_for_new_leader(&cluster, old).await;
    cluster.put(ONE, 1, b"after").await;
    let new = cluster.leader(ONE).await;
    let back = cluster.nodes[&new].transfer_leader(ONE, old).await;
    assert!(matches!(back, Err(GroupError::Refused { .. })), "{back:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn degraded_node_with_the_longest_log_leads_until_another_voter_has_it() {
    let mut cluster = Cluster::with_three_replicas(|_| {}).await;
    let old = cluster.leader(ONE).await;
    let slow = cluster.other_than(old);
    let behind = (cluster.ids().into_iter()).find(|id| ![old, slow].contains(id)).unwrap();
    let replica = cluster.nodes[&slow].inner.group(ONE).unwrap();
    let _hung = replica.state().timers.read.start();
    cluster.stop(behind).await;
    cluster.put(ONE, 1, b"on two nodes").await;
    wait_until_degraded(&cluster, slow, SlowOperation::Read).await;
    replica.disable_election_timeout();
    drop(replica);
    cluster.crash(old);
    cluster.start(behind).await;
    cluster.wait_for_value(ONE, 1, b"on two nodes").await;
    wait_for_new_leader(&cluster, slow).await;
}
