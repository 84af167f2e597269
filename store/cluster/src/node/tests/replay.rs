//! Tests of replicas that have much of their log left to apply.

use futures::future::try_join_all;
use mailrook_test_wait::eventually;
use mailrook_types::NodeId;

use super::{
    data_dirs::image_of,
    machine::{LARGE, command},
    test_cluster::{Cluster, ONE, TIMEOUT},
};

/// Crashes a node, and discards what RocksDB flushes when it is dropped. Returns the old directory.
fn kill(cluster: &mut Cluster, node: NodeId) -> tempfile::TempDir {
    let image = image_of(&cluster.path(node));
    cluster.crash(node);
    cluster.dirs.insert(node, image).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_replay_is_flushed() {
    let mut cluster = Cluster::new(0, |_| {}).await;
    let node = cluster.leader(ONE).await;
    let group = cluster.group(node, ONE);
    for _ in 0..22 {
        let proposals = (0..50).map(|key| group.propose(command(key, b"x")));
        try_join_all(proposals).await.unwrap();
    }
    assert!(group.status().flushed_index < 100);
    drop(group);
    let _closing = kill(&mut cluster, node);
    cluster.start(node).await;
    eventually(TIMEOUT, "the flush", async || {
        cluster.group(node, ONE).status().flushed_index >= 1100
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaying_replica_yields_the_election_to_an_equal_log() {
    let mut cluster = Cluster::with_three_replicas(|_| {}).await;
    let leader = cluster.leader(ONE).await;
    let followers = Vec::from_iter(cluster.ids().into_iter().filter(|id| *id != leader));
    let (current, replaying) = (followers[0], followers[1]);
    let dir = tempfile::tempdir().unwrap();
    let gate = dir.path().join("gate");
    let path = gate.to_str().unwrap().as_bytes();
    cluster.put(ONE, LARGE, path).await;
    cluster.wait_for_value(ONE, LARGE, path).await;

    let _closing = kill(&mut cluster, replaying);
    std::fs::write(&gate, "").unwrap();
    cluster.start(replaying).await;
    eventually(TIMEOUT, "the replay", async || {
        !cluster.group(replaying, ONE).capabilities().is_current
    })
    .await;
    cluster.crash(leader);
    let successor = || cluster.group(current, ONE).status().leader;
    eventually(TIMEOUT, "a successor", async || successor().is_some_and(|id| id != leader.0)).await;
    assert_eq!(successor(), Some(current.0));
}
