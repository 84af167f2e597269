//! Failed tables cost no quorum while one replica's tables and a majority's logs are intact.

use std::{
    fs,
    sync::{Arc, atomic::Ordering},
};

use mailrook_kv::KvError;
use mailrook_test_wait::eventually;
use mailrook_types::{NodeId, ShardId};

use super::{
    machine::{READ_FIRST, command, count, value},
    scrub::flip,
    test_cluster::{Cluster, ONE, TIMEOUT},
};
use crate::{
    ConsensusGroup, GroupError, RaftRole, RepairStage, group::raft::RaftGroup, log::log_id,
    node::opened_data_dir::open_state, state::OpenMode,
};

const BODY: [u8; 2000] = [7; 2000];

fn replica(cluster: &Cluster, id: NodeId, shard: ShardId) -> Arc<RaftGroup> {
    cluster.nodes[&id].inner.group(shard).unwrap()
}

async fn purge(replica: &RaftGroup) {
    let flushed = replica.state().flush().unwrap().index();
    eventually(TIMEOUT, "the purge", async || {
        replica.purge_log(replica.state().flushed());
        replica.log().purged_index() >= flushed
    })
    .await;
}

/// Starts three replicas whose first key is only in the tables, and returns them leader first.
async fn purged_cluster(shard: ShardId) -> (Cluster, [NodeId; 3]) {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(shard, 1, &BODY).await;
    cluster.wait_for_value(shard, 1, &BODY).await;
    for id in cluster.ids() {
        purge(&replica(&cluster, id, shard)).await;
    }
    let leader = cluster.leader(shard).await;
    let mut ids = Vec::from_iter(cluster.ids());
    ids.sort_by_key(|id| *id != leader);
    (cluster, ids.try_into().unwrap())
}

async fn until_stage(cluster: &Cluster, id: NodeId, stage: RepairStage) {
    eventually(TIMEOUT, &stage.to_string(), async || {
        let repairs = cluster.nodes[&id].repairs();
        (repairs.iter()).any(|repair| repair.is_log_only && repair.stage == stage)
    })
    .await;
}

/// Waits until all replicas have applied the same commands, and checks that none is reported as
/// stopped meanwhile, which would make the controller remove it.
async fn until_repaired(cluster: &Cluster, shard: ShardId) {
    cluster.put(shard, 99, b"last").await;
    let applied = |id| {
        let group = cluster.group(id, shard);
        assert!(!matches!(group.status().role, RaftRole::Stopped { .. }));
        group.read(count).ok().and_then(Result::ok)
    };
    eventually(TIMEOUT, "equal replicas", async || {
        let counts: Vec<_> = cluster.ids().into_iter().map(applied).collect();
        (counts.iter()).all(|count| count.is_some() && *count == counts[0])
    })
    .await;
    cluster.wait_for_value(shard, 99, b"last").await;
    cluster.wait_for_value(shard, 1, &BODY).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_damaged_replicas_keep_the_quorum_and_are_rebuilt_despite_a_crash() {
    let shard = ShardId::META;
    let (mut cluster, [leader, follower, intact]) = purged_cluster(shard).await;
    cluster.snapshots.after_bytes.store(1, Ordering::Relaxed);
    let folders =
        [leader, follower].map(|id| replica(&cluster, id, shard).state().current_folder().unwrap());
    for file in folders.iter().flat_map(|folder| fs::read_dir(folder).unwrap()) {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "blob") {
            flip(&path, |bytes| Some(bytes.len() / 2));
        }
    }
    cluster.put(shard, READ_FIRST, &1u64.to_be_bytes()).await;
    for id in [leader, follower] {
        until_stage(&cluster, id, RepairStage::Rebuilding).await;
        let read = cluster.group(id, shard).read(count);
        assert!(read.is_err(), "a stale state is served");
    }
    let partial = replica(&cluster, follower, shard).state().rebuild_folder();
    eventually(TIMEOUT, "a partial rebuild", async || partial.is_dir()).await;
    cluster.crash(follower);
    cluster.put(shard, 2, b"needs a log-only replica").await;
    assert_eq!(cluster.leader(shard).await, intact);
    assert!(folders.iter().all(|folder| folder.is_dir()));

    (cluster.snapshots.after_bytes).store(u64::MAX, Ordering::Relaxed);
    cluster.start(follower).await;
    until_repaired(&cluster, shard).await;
    for id in [leader, follower] {
        assert!(cluster.path(id).join("quarantine/group-0-1").is_dir());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn replicas_without_tables_pass_their_longer_log_to_an_intact_witness() {
    let (mut cluster, [first, second, intact]) = purged_cluster(ONE).await;
    cluster.stop(intact).await;
    cluster.put(ONE, 2, b"only in two logs").await;
    let folder = replica(&cluster, second, ONE).state().current_folder();
    cluster.stop(first).await;
    cluster.stop(second).await;
    fs::remove_dir_all(cluster.path(first).join("groups/1")).unwrap();
    fs::remove_file(folder.unwrap().join("CURRENT")).unwrap();
    cluster.start(first).await;
    cluster.start(second).await;
    let leading = || {
        let mut replicas = [first, second].into_iter();
        replicas.find(|id| replica(&cluster, *id, ONE).is_leader())
    };
    eventually(TIMEOUT, "a log-only leader", async || leading().is_some()).await;
    for id in [first, second] {
        let group = cluster.group(id, ONE);
        assert!(group.read_barrier().await.is_err());
        let refused = group.propose(command(3, b"")).await;
        assert!(matches!(refused, Err(GroupError::NotLeader { .. })));
        let removal = cluster.nodes[&id].change_voters(ONE, cluster.ids()).await;
        assert!(matches!(removal, Err(GroupError::NotLeader { .. })));
        until_stage(&cluster, id, RepairStage::NoSource).await;
    }

    cluster.change_options = |options| options.is_witness = true;
    cluster.start(intact).await;
    until_repaired(&cluster, ONE).await;
    cluster.wait_for_value(ONE, 2, b"only in two logs").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn passing_error_on_all_replicas_needs_no_rebuild() {
    let (cluster, ids) = purged_cluster(ONE).await;
    cluster.put(ONE, 2, b"not flushed").await;
    for id in ids {
        let error = KvError::Engine("While fsync: Input/output error".into());
        replica(&cluster, id, ONE).state().suspend(&error);
    }
    until_repaired(&cluster, ONE).await;
    for id in ids {
        assert_eq!(value(&*cluster.group(id, ONE), 2).unwrap(), b"not flushed");
        assert!(!cluster.nodes[&id].has_quarantined_files().unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn replica_without_tables_is_rebuilt_after_the_leader_purged_its_log() {
    let (mut cluster, [first, second, absent]) = purged_cluster(ONE).await;
    cluster.stop(absent).await;
    fs::remove_file(cluster.path(absent).join("groups/1/current")).unwrap();
    cluster.put(ONE, 2, b"missed").await;
    cluster.wait_for_value(ONE, 2, b"missed").await;
    for id in [first, second] {
        purge(&replica(&cluster, id, ONE)).await;
    }
    cluster.stop(second).await;
    cluster.start(absent).await;
    until_repaired(&cluster, ONE).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn tables_that_lost_a_flush_are_rebuilt_and_the_log_is_kept() {
    let (mut cluster, [_, other, id]) = purged_cluster(ONE).await;
    let earlier = cluster.path(id).join("groups/1/earlier");
    replica(&cluster, id, ONE).state().checkpoint(&earlier).unwrap();
    cluster.put(ONE, 2, b"lost").await;
    cluster.wait_for_value(ONE, 2, b"lost").await;
    purge(&replica(&cluster, id, ONE)).await;
    let folder = replica(&cluster, id, ONE).state().current_folder().unwrap();
    cluster.stop(id).await;
    cluster.stop(other).await;
    fs::remove_dir_all(&folder).unwrap();
    fs::rename(earlier, folder).unwrap();
    cluster.snapshots.after_bytes.store(1, Ordering::Relaxed);
    cluster.start(id).await;
    let log_only = replica(&cluster, id, ONE);
    until_stage(&cluster, id, RepairStage::Rebuilding).await;
    assert!(log_only.is_running(), "a failed reopening stopped Raft");
    drop(log_only);
    (cluster.snapshots.after_bytes).store(u64::MAX, Ordering::Relaxed);
    until_repaired(&cluster, ONE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stuck_flush_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let node = super::start(dir.path()).await;
    let group = node.inner.group(ONE).unwrap();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let (hold, held) = tokio::sync::oneshot::channel();
    let state = Arc::clone(&group.state);
    let holder = std::thread::spawn(move || {
        let _held = state.hold_flushes();
        hold.send(()).unwrap();
        released.recv().unwrap_err();
    });
    held.await.unwrap();
    for key in 0..20 {
        let body = vec![1; 256 << 10];
        group.propose(command(key, &body)).await.unwrap();
    }
    eventually(TIMEOUT, "the stall", async || node.maintenance_stalled_for().as_millis() > 500)
        .await;
    drop(release);
    holder.join().unwrap();
    eventually(TIMEOUT, "its end", async || node.maintenance_stalled_for().is_zero()).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_after_a_rebuild_quarantines_the_replaced_tables() {
    let root = tempfile::tempdir().unwrap();
    let node = super::start(root.path()).await;
    // The node runs no replica of this shard, so only the files carry over between openings.
    let (inner, shard) = (&node.inner, ShardId(9));
    let open = |mode| open_state(&inner.state_engine, &inner.dir, shard, mode).unwrap();
    let state = open(OpenMode::CreateIfMissing);
    state.checkpoint(&state.rebuild_folder()).unwrap();
    state.install_rebuilt(log_id(1, 1, 1)).unwrap();
    drop(state);
    let state = open(OpenMode::Existing);
    assert_eq!(inner.dir.quarantined_tables(shard).len(), 1);

    // Tables that an ordinary catch-up replaces are still deleted.
    state.checkpoint(&state.staging_folder()).unwrap();
    state.install(&state.staging_folder()).unwrap();
    drop(state);
    assert!(open(OpenMode::Existing).replaced_folders().unwrap().is_empty());
    assert_eq!(inner.dir.quarantined_tables(shard).len(), 1);
    node.shutdown().await;
}
