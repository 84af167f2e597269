//! Tests of several nodes: replicas, membership changes, failover, snapshots.

use std::{
    collections::BTreeSet,
    fs,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use futures::FutureExt;
use mailrook_types::{NodeId, ShardId};
use tokio::runtime::Handle;

use super::{
    machine::{command, count},
    slow_clock::SlowClock,
    test_cluster::{Cluster, ONE, TIMEOUT, wait_for_new_leader},
};
use crate::{
    CommitPosition, ConsensusGroup, GroupError, RaftRole,
    data_dir::{HardStateGuard, LogPosition},
};

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_commands_reach_every_node() {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    for key in 1..=50 {
        cluster.put(ONE, key, b"letter").await;
    }
    cluster.wait_for_value(ONE, 50, b"letter").await;
    let leader = cluster.leader(ONE).await;
    let status = cluster.group(leader, ONE).status();
    assert_eq!(status.voters.len(), 3);
    let follower = cluster.other_than(leader);
    assert_eq!(
        cluster.group(follower, ONE).propose(command(51, b"")).await,
        Err(GroupError::NotLeader { leader: Some(leader.0) })
    );
    assert_eq!(
        cluster.group(follower, ONE).read_barrier().await,
        Err(GroupError::NotLeader { leader: Some(leader.0) })
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_leader_is_replaced_before_its_lease_ends() {
    let mut cluster = Cluster::with_three_replicas(|_| {}).await;
    let mut times = Vec::new();
    for round in 0..5 {
        cluster.put(ONE, round, b"before").await;
        // A follower that still waits for its first snapshot reports no failed leader.
        cluster.wait_for_value(ONE, round, b"before").await;
        let leader = cluster.leader(ONE).await;
        let started_at = Instant::now();
        cluster.crash(leader);
        cluster.put(ONE, round, b"after").await;
        times.push(started_at.elapsed());
        cluster.start(leader).await;
        cluster.wait_for_value(ONE, round, b"after").await;
    }
    times.sort();
    // The lease is two seconds, and an election follows one to two later. The slowest may be late on a busy
    // machine.
    assert!(times[2] < Duration::from_millis(1500), "{times:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn isolated_leader_acknowledges_nothing_and_is_replaced() {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(ONE, 1, b"before").await;
    // A replica that is cut off during its first catch-up would wait for that transfer's timeout.
    cluster.wait_for_value(ONE, 1, b"before").await;
    let old = cluster.leader(ONE).await;
    for other in cluster.ids().into_iter().filter(|id| *id != old) {
        cluster.hub.cut_link(old, other);
        cluster.hub.cut_link(other, old);
    }
    let cut_off = cluster.group(old, ONE);
    let proposal = tokio::spawn(async move { cut_off.propose(command(1, b"lost")).await });
    let started_at = Instant::now();
    let survivors: Vec<NodeId> = cluster.ids().into_iter().filter(|id| *id != old).collect();
    // Any of them may lead; a leader that was just elected may not accept commands for a moment.
    'leader: loop {
        for id in &survivors {
            let group = cluster.group(*id, ONE);
            if group.propose(command(1, b"after")).await.is_ok() {
                break 'leader;
            }
        }
        assert!(started_at.elapsed() < TIMEOUT, "nobody took over");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(!proposal.is_finished());
    let cut_off = cluster.group(old, ONE);
    let barrier = tokio::time::timeout(Duration::from_secs(1), cut_off.read_barrier());
    assert!(!matches!(barrier.await, Ok(Ok(()))), "a stale read");
    for other in cluster.ids().into_iter().filter(|id| *id != old) {
        cluster.hub.heal_link(old, other);
        cluster.hub.heal_link(other, old);
    }
    assert!(proposal.await.unwrap().is_err());
    cluster.wait_for_value(ONE, 1, b"after").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn node_that_was_absent_for_long_gets_a_snapshot() {
    // Flushed entries are compacted at once, so that the log has none for the absent node.
    let mut cluster = Cluster::with_three_replicas(|options| options.log_bytes_max = 2 << 20).await;
    let leader = cluster.leader(ONE).await;
    let absent = cluster.other_than(leader);
    cluster.put(ONE, 1, b"before").await;
    cluster.crash(absent);
    for key in 2..=60 {
        cluster.put(ONE, key, &vec![7; 256 << 10]).await;
    }
    let started_at = Instant::now();
    while cluster.group(leader, ONE).status().purged_index < 30 {
        assert!(started_at.elapsed() < TIMEOUT, "the log is not cut");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    cluster.start(absent).await;
    cluster.put(ONE, 61, b"after").await;
    cluster.wait_for_value(ONE, 61, b"after").await;
    cluster.wait_for_value(ONE, 40, &vec![7; 256 << 10]).await;
    let applied = cluster.group(absent, ONE).read(|state| count(state).unwrap());
    assert_eq!(applied.unwrap(), 61);
    // The replica then works like any other.
    cluster.crash(absent);
    cluster.start(absent).await;
    cluster.put(ONE, 62, b"again").await;
    cluster.wait_for_value(ONE, 62, b"again").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn snapshot_transfer_resumes_after_a_broken_connection() {
    const VALUE_BYTES: usize = 256 << 10;
    const COMMANDS: u64 = 80;
    let mut cluster = Cluster::with_three_replicas(|options| options.log_bytes_max = 2 << 20).await;
    let leader = cluster.leader(ONE).await;
    let absent = cluster.other_than(leader);
    cluster.crash(absent);
    // The values cannot be compressed.
    let value = |key: u64| {
        let mut reader = blake3::Hasher::new().update(&key.to_le_bytes()).finalize_xof();
        let mut value = vec![0; VALUE_BYTES];
        reader.fill(&mut value);
        value
    };
    for key in 1..=COMMANDS {
        cluster.put(ONE, key, &value(key)).await;
    }
    let started_at = Instant::now();
    while cluster.group(leader, ONE).status().purged_index < COMMANDS / 2 {
        assert!(started_at.elapsed() < TIMEOUT, "the log is not cut");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // The limit is less than a file, and a small part of the snapshot.
    cluster.snapshots.after_bytes.store(3 << 20, Ordering::Relaxed);
    cluster.start(absent).await;
    for key in [1, COMMANDS] {
        cluster.wait_for_value(ONE, key, &value(key)).await;
    }
    let opened = cluster.snapshots.opened.load(Ordering::Relaxed);
    let forwarded = cluster.snapshots.forwarded_bytes.load(Ordering::Relaxed);
    assert!(opened > 2, "{opened} connections did not break");
    // A snapshot that restarted each time would never complete.
    let content = COMMANDS * VALUE_BYTES as u64;
    assert!(forwarded < content * 3 / 2, "{forwarded} bytes of {content}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leaving_node_transfers_its_leaderships() {
    let mut cluster = Cluster::with_three_replicas(|_| {}).await;
    for round in 0..3u64 {
        let leader = cluster.leader(ONE).await;
        cluster.put(ONE, round, b"before").await;
        let started_at = Instant::now();
        cluster.stop(leader).await;
        cluster.put(ONE, round, b"after").await;
        assert!(started_at.elapsed() < TIMEOUT);
        cluster.start(leader).await;
    }
    cluster.wait_for_value(ONE, 2, b"after").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_can_be_removed_and_added_again() {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(ONE, 1, b"before").await;
    let leader = cluster.leader(ONE).await;
    let removed = cluster.other_than(leader);
    let mut remaining = cluster.ids();
    remaining.remove(&removed);
    let node = &cluster.nodes[&leader];
    node.change_voters(ONE, remaining).await.unwrap();
    node.remove_learner(ONE, removed).await.unwrap();
    let commit_position = cluster.commit_position(ONE).await;
    cluster.nodes[&removed].remove_replica(ONE, commit_position).await.unwrap();
    assert!(cluster.nodes[&removed].group(ONE).is_none());
    let kept = fs::read_dir(cluster.path(removed).join("quarantine"));
    assert_eq!(kept.unwrap().count(), 0, "the group has all of it");
    cluster.put(ONE, 2, b"meanwhile").await;
    cluster.nodes[&removed].add_replica(ONE, cluster.commit_position(ONE).await).await.unwrap();
    let leader = cluster.leader(ONE).await;
    cluster.nodes[&leader].add_learner(ONE, removed).await.unwrap();
    cluster.nodes[&leader].change_voters(ONE, cluster.ids()).await.unwrap();
    cluster.wait_for_value(ONE, 2, b"meanwhile").await;
    let started_at = Instant::now();
    while cluster.group(removed, ONE).status().voters.len() != 3 {
        assert!(started_at.elapsed() < TIMEOUT, "it does not know that it votes");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_voter_change_is_completed() {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    let leader = cluster.leader(ONE).await;
    let group = cluster.group(leader, ONE);
    // Removing a single voter would need no joint configuration.
    let remaining = BTreeSet::from([leader]);
    let started_at = async {
        while !group.status().changing {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        () = started_at => {}
        ended = cluster.nodes[&leader].change_voters(ONE, remaining.clone()) => panic!("too soon: {ended:?}"),
    }
    let remaining: Vec<u64> = remaining.iter().map(|node| node.0).collect();
    let started_at = Instant::now();
    while group.status().changing || group.status().voters != remaining {
        assert!(started_at.elapsed() < TIMEOUT, "it stays half done");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn interrupted_replica_removal_is_completed() {
    const TWO: ShardId = ShardId(2);
    let dir = tempfile::tempdir().unwrap();
    let node = super::start(dir.path()).await;
    // The node has no replica, as after damaged tables were found at the start.
    let replica = node.inner.groups.write().remove(&TWO).unwrap();
    replica.shutdown().await;
    let note = "its tables are damaged".to_owned();
    node.inner.damaged.lock().insert(TWO, note);
    let quarantine = dir.path().join("quarantine");
    let quarantine_aside = dir.path().join("quarantine-aside");
    fs::rename(&quarantine, &quarantine_aside).unwrap();
    fs::write(&quarantine, b"").unwrap();
    node.quarantine_replica(TWO).await.unwrap_err();
    fs::remove_file(&quarantine).unwrap();
    fs::rename(&quarantine_aside, &quarantine).unwrap();
    node.quarantine_replica(TWO).await.unwrap();
    assert!(quarantine.join("group-2-1").is_dir());
    let bounds =
        node.inner.log.store().unwrap().entry_bounds(crate::startup_check::log_group_id(TWO));
    assert_eq!(bounds, None, "the log is not kept for it");
    node.add_replica(TWO, CommitPosition::default()).await.unwrap();
    let groups = node.status().groups;
    assert_eq!(groups.len(), 3);
    let stopped = |role: &RaftRole| matches!(role, RaftRole::Stopped { .. });
    assert!(!groups.iter().any(|group| stopped(&group.role)));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_below_its_leadership_floor_does_not_lead() {
    let mut cluster = Cluster::new(0, |_| {}).await;
    cluster.put(ONE, 1, b"before").await;
    let own = cluster.leader(ONE).await;
    cluster.stop(own).await;
    // The replica is like a new one that has read only the part of the log in which this node founded the
    // group alone.
    let hard_state = HardStateGuard::open(cluster.path(own).join("witness")).unwrap();
    let floor = |term| Some(LogPosition { term, index: 1 });
    hard_state.add_replica(ONE, true, floor(99)).unwrap();
    drop(hard_state);
    cluster.start(own).await;
    let group = cluster.group(own, ONE);
    assert_ne!(group.status().role, RaftRole::Leader);
    assert!(!cluster.nodes[&own].inner.group(ONE).unwrap().may_lead());
    drop(group);
    // After the committed entries arrive, the replica works like any other.
    cluster.stop(own).await;
    let hard_state = HardStateGuard::open(cluster.path(own).join("witness")).unwrap();
    hard_state.add_replica(ONE, true, floor(1)).unwrap();
    drop(hard_state);
    cluster.start(own).await;
    cluster.wait_for_value(ONE, 1, b"before").await;
    assert_eq!(cluster.leader(ONE).await, own);
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_changes_complete_without_their_caller() {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(ONE, 1, b"before").await;
    let leader = cluster.leader(ONE).await;
    let removed = cluster.other_than(leader);
    let mut remaining = cluster.ids();
    remaining.remove(&removed);
    let node = &cluster.nodes[&leader];
    node.change_voters(ONE, remaining).await.unwrap();
    node.remove_learner(ONE, removed).await.unwrap();
    let commit_position = cluster.commit_position(ONE).await;
    let vote = || {
        let known = cluster.nodes[&removed].inner.hard_state.content();
        let vote = known.groups.get(&ONE).and_then(|group| group.vote);
        vote.max(known.dropped_votes.get(&ONE).copied().flatten())
    };
    let before = vote();
    assert!(before.is_some());
    // The caller gives up at once. The lock keeps the change from completing before that.
    let replica_changes = &cluster.nodes[&removed].inner.replica_changes;
    let wait_for_replica = async |is_present: bool| {
        let started_at = Instant::now();
        while cluster.nodes[&removed].group(ONE).is_some() != is_present {
            assert!(started_at.elapsed() < TIMEOUT, "the change was cancelled");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    for _ in 0..3 {
        let held = replica_changes.lock().await;
        assert!(cluster.nodes[&removed].quarantine_replica(ONE).now_or_never().is_none());
        drop(held);
        wait_for_replica(false).await;
        cluster.nodes[&removed].quarantine_replica(ONE).await.unwrap();
        assert!(cluster.nodes[&removed].group(ONE).is_none());
        let held = replica_changes.lock().await;
        let added = cluster.nodes[&removed].add_replica(ONE, commit_position);
        assert!(added.now_or_never().is_none());
        drop(held);
        wait_for_replica(true).await;
        cluster.nodes[&removed].add_replica(ONE, commit_position).await.unwrap();
        assert!(vote() >= before, "a vote is forgotten");
    }
    node.add_learner(ONE, removed).await.unwrap();
    node.change_voters(ONE, cluster.ids()).await.unwrap();
    cluster.wait_for_value(ONE, 1, b"before").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_replica_stops_leading_and_is_replaced() {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(ONE, 1, b"before").await;
    let damaged = cluster.leader(ONE).await;
    cluster.nodes[&damaged].inner.group(ONE).unwrap().stop("as if a block were damaged");
    let group = cluster.group(damaged, ONE);
    assert!(matches!(group.read_barrier().await, Err(GroupError::Stopped { .. })));
    drop(group);
    wait_for_new_leader(&cluster, damaged).await;
    cluster.put(ONE, 2, b"without it").await;
    let leader = cluster.leader(ONE).await;
    let node = &cluster.nodes[&leader];
    let mut others = cluster.ids();
    others.remove(&damaged);
    node.change_voters(ONE, others).await.unwrap();
    node.remove_learner(ONE, damaged).await.unwrap();
    let too_early =
        cluster.nodes[&damaged].add_replica(ONE, cluster.commit_position(ONE).await).await;
    assert!(matches!(too_early, Err(GroupError::Refused { .. })));
    let commit_position = cluster.commit_position(ONE).await;
    let dropped = cluster.nodes[&damaged].remove_replica(ONE, commit_position);
    dropped.await.unwrap();
    assert!(cluster.path(damaged).join("quarantine/group-1-1").is_dir());
    cluster.nodes[&damaged].add_replica(ONE, cluster.commit_position(ONE).await).await.unwrap();
    node.add_learner(ONE, damaged).await.unwrap();
    node.change_voters(ONE, cluster.ids()).await.unwrap();
    cluster.wait_for_value(ONE, 1, b"before").await;
    cluster.wait_for_value(ONE, 2, b"without it").await;
}

/// Crashes all nodes, starts `returning` again, and returns the time until a command is acknowledged.
async fn recovery_time(cluster: &mut Cluster, returning: &BTreeSet<NodeId>) -> Duration {
    for id in cluster.ids() {
        cluster.crash(id);
    }
    // The nodes use the test's clock from here on, and cannot be crashed again.
    cluster.change_options = |options| options.runtime = Some(Handle::current());
    for id in returning {
        cluster.start(*id).await;
    }
    let _clock = SlowClock::start();
    let started_at = tokio::time::Instant::now();
    cluster.put(ONE, 2, b"after").await;
    started_at.elapsed()
}

async fn shut_down(cluster: &Cluster) {
    for (id, node) in &cluster.nodes {
        cluster.hub.stop_node(*id);
        node.shutdown().await;
    }
}

#[tokio::test]
async fn cluster_is_available_soon_after_a_power_cut_of_all_nodes() {
    let mut cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(ONE, 1, b"before").await;
    let ids = cluster.ids();
    let took = recovery_time(&mut cluster, &ids).await;
    // The leases alone would take six seconds, and an election follows four to six later.
    assert!(took < Duration::from_secs(5), "{took:?}");
    cluster.wait_for_value(ONE, 1, b"before").await;
    shut_down(&cluster).await;
}

#[tokio::test]
#[ignore = "needs --system"]
async fn cluster_is_available_soon_after_a_power_cut_without_its_former_leader() {
    let mut cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(ONE, 1, b"before").await;
    let mut followers = cluster.ids();
    followers.remove(&cluster.leader(ONE).await);
    let took = recovery_time(&mut cluster, &followers).await;
    assert!(took < Duration::from_secs(8), "{took:?}");
    shut_down(&cluster).await;
}
