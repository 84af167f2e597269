//! Tests of groups that lost their quorum for good.

use std::time::{Duration, Instant};

use mailrook_types::{NodeId, ShardId};

use super::{
    machine::{command, value},
    test_cluster::{Cluster, ONE, TIMEOUT},
};
use crate::{NodeOpenError, QuorumRecovery};

#[tokio::test(flavor = "multi_thread")]
async fn group_is_recovered_from_one_replica_of_three() {
    let mut cluster = Cluster::with_three_replicas(|_| {}).await;
    for key in 1..=20 {
        cluster.put(ONE, key, b"letter").await;
    }
    cluster.wait_for_value(ONE, 20, b"letter").await;
    let survivor = cluster.leader(ONE).await;
    let term = cluster.group(survivor, ONE).status().term;
    let path = cluster.path(survivor);
    assert!(matches!(QuorumRecovery::open(&path), Err(NodeOpenError::Locked { .. })));
    for id in cluster.ids() {
        cluster.stop(id).await;
    }

    let recovery = QuorumRecovery::open(&path).unwrap();
    assert_eq!(recovery.node_id(), survivor);
    let replicas = recovery.replicas().unwrap();
    let replica = replicas.iter().find(|replica| replica.shard == ONE).unwrap();
    assert_eq!(replica.voters.len(), 3);
    assert!(replica.last_index >= 20 && replica.last_term >= term && replica.log_time_ms > 0);
    recovery.recover(ONE, Some(command(21, b"first"))).unwrap();
    recovery.recover(ShardId::META, None).unwrap();
    assert!(recovery.recover(ShardId(7), None).is_err());
    let again = recovery.replicas().unwrap();
    let replica = again.iter().find(|replica| replica.shard == ONE).unwrap();
    assert!(replica.voters.iter().eq([&survivor]));
    recovery.close();

    cluster.start(survivor).await;
    assert_eq!(cluster.leader(ONE).await, survivor);
    for (key, expected) in [(20, &b"letter"[..]), (21, b"first")] {
        let found = value(&*cluster.group(survivor, ONE), key);
        assert_eq!(found.as_deref(), Some(expected));
    }
    cluster.put(ONE, 22, b"after").await;
    // The group also continues after a restart.
    cluster.crash(survivor);
    cluster.start(survivor).await;
    cluster.put(ONE, 23, b"later").await;

    // The other nodes return with their old data, which may be the lost part: it is quarantined and replaced.
    let others: Vec<NodeId> = cluster.dirs.keys().copied().collect();
    let commit_position = cluster.commit_position(ONE).await;
    for id in others.into_iter().filter(|id| *id != survivor) {
        cluster.start(id).await;
        cluster.nodes[&id].quarantine_replica(ShardId::META).await.unwrap();
        cluster.nodes[&id].remove_replica(ONE, commit_position).await.unwrap();
        for kept in ["quarantine/group-0-1", "quarantine/group-1-1"] {
            assert!(cluster.path(id).join(kept).is_dir(), "{kept}");
        }
    }
    cluster.add_voters(ONE).await;
    cluster.wait_for_value(ONE, 23, b"later").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn stale_replicas_neither_lead_nor_are_followed() {
    let mut cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(ONE, 1, b"before").await;
    cluster.wait_for_value(ONE, 1, b"before").await;
    let survivor = cluster.leader(ONE).await;
    let ids = cluster.ids();
    for id in &ids {
        cluster.stop(*id).await;
    }
    let recovery = QuorumRecovery::open(&cluster.path(survivor)).unwrap();
    for shard in [ShardId::META, ONE] {
        recovery.recover(shard, None).unwrap();
    }
    recovery.close();
    cluster.start(survivor).await;
    cluster.put(ONE, 2, b"after").await;

    // The other nodes are a quorum of the members that they know.
    let others: Vec<NodeId> = ids.into_iter().filter(|id| *id != survivor).collect();
    for id in &others {
        cluster.start(*id).await;
    }
    let after = |cluster: &Cluster| value(&*cluster.group(survivor, ONE), 2);
    for shard in [ShardId::META, ONE] {
        for id in &others {
            let started_at = Instant::now();
            while !cluster.group(*id, shard).is_stopped() {
                assert_eq!(after(&cluster).as_deref(), Some(&b"after"[..]));
                assert!(started_at.elapsed() < TIMEOUT, "{id} goes on with {shard}");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }
    assert_eq!(cluster.leader(ONE).await, survivor);
    // The recovery also holds after a restart.
    cluster.crash(survivor);
    cluster.start(survivor).await;
    assert_eq!(cluster.leader(ONE).await, survivor);
    assert_eq!(after(&cluster).as_deref(), Some(&b"after"[..]));
    for id in &others {
        for shard in [ShardId::META, ONE] {
            cluster.nodes[id].quarantine_replica(shard).await.unwrap();
        }
    }
    cluster.add_voters(ONE).await;
    cluster.wait_for_value(ONE, 2, b"after").await;
    // The group is recovered once more, from another replica.
    for id in cluster.ids() {
        cluster.stop(id).await;
    }
    let recovery = QuorumRecovery::open(&cluster.path(others[0])).unwrap();
    recovery.recover(ONE, None).unwrap();
    recovery.close();
    cluster.start(others[0]).await;
    cluster.put(ONE, 3, b"once more").await;
    let term = cluster.group(others[0], ONE).status().term;
    assert_eq!(term >> 32, 2, "{term}");
}

#[test]
fn empty_directory_is_left_empty() {
    let dir = tempfile::tempdir().unwrap();
    assert!(QuorumRecovery::open(dir.path()).is_err());
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn raised_term_keeps_every_replica_and_entry() {
    const TERM: u64 = 1 << 20;
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(ONE, 1, b"before").await;
    let leader = cluster.leader(ONE).await;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    assert!(cluster.nodes[&follower].raise_term(ONE, TERM).await.is_err());
    assert!(cluster.nodes[&leader].raise_term(ONE, 1 << 32).await.is_err());
    cluster.nodes[&leader].raise_term(ONE, TERM).await.unwrap();
    cluster.put(ONE, 2, b"after").await;
    cluster.wait_for_value(ONE, 1, b"before").await;
    cluster.wait_for_value(ONE, 2, b"after").await;
    assert!(cluster.group(leader, ONE).status().term > TERM);
    for id in cluster.ids() {
        assert!(!cluster.group(id, ONE).is_stopped());
    }
}
