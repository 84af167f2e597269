//! Tests of commands that must wait for the disk.

use tokio::time::timeout;

use super::{
    machine::{READ_FIRST, command, count},
    start,
    test_cluster::{Cluster, ONE, TIMEOUT},
};
use crate::GroupError;

#[tokio::test]
async fn a_command_that_misses_the_caches_is_applied_once() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (group, key) = (node.group(ONE).unwrap(), 1u64.to_be_bytes());
    group.propose(command(1, &[7; 4096])).await.unwrap();
    node.inner.group(ONE).unwrap().state().flush().unwrap();
    let blob = group.try_read(|state, _| state.get(mailrook_kv::KeySpace::Body, &key));
    assert!(blob.unwrap().is_none());

    let reply = group.propose(command(READ_FIRST, &key)).await.unwrap();
    assert_eq!(*reply, 2u64.to_be_bytes());
    assert_eq!(group.read(count).unwrap().unwrap(), 2);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_that_cannot_apply_releases_its_proposers() {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(ONE, 1, b"before").await;
    let leader = cluster.leader(ONE).await;
    let replica = cluster.nodes[&leader].inner.group(ONE).unwrap();
    let (held, is_held) = tokio::sync::oneshot::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let disk = std::thread::spawn(move || {
        let _writing = replica.state().hold_commits();
        held.send(()).unwrap();
        let _ = released.recv();
    });
    is_held.await.unwrap();

    let group = cluster.group(leader, ONE);
    let mut proposal = group.propose(command(2, b"during"));
    assert!(futures::poll!(&mut proposal).is_pending());
    // The proposer sleeps through the handover, which the stuck apply causes.
    let other = cluster.group(cluster.other_than(leader), ONE);
    let handover = async {
        while [&group, &other]
            .iter()
            .any(|group| group.status().leader.is_none_or(|id| id == leader.0))
        {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    timeout(TIMEOUT, handover).await.unwrap();
    cluster.put(ONE, 3, b"after").await;
    let outcome = timeout(TIMEOUT, proposal).await.unwrap();
    assert_eq!(outcome, Err(GroupError::OutcomeUnknown));

    drop(release);
    disk.join().unwrap();
    cluster.wait_for_value(ONE, 2, b"during").await;
}
