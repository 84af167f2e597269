//! Tests of the scrub: damage is repaired, and no repair costs data or a quorum.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_kv::{KeySpace, KvWriteBatch, ScanDirection};
use mailrook_test_wait::eventually;
use mailrook_types::NodeId;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::{
    machine::{command, value},
    start,
    test_cluster::{Cluster, ONE, TIMEOUT},
};
use crate::{
    ConsensusGroup, GroupError, Node, RaftRole, ReplicaScrubReport, ScrubOptions, ScrubPeers,
    ScrubRequest, ScrubResponse, Scrubber,
    state::{Damage, DamagedChunk},
};

const KEYS: std::ops::Range<u8> = 1..11;

/// Scrubbers that call each other directly, with a list of the declined requests' receivers.
#[derive(Default)]
pub(super) struct Scrubbers {
    by_node: Mutex<BTreeMap<NodeId, Arc<Scrubber>>>,
    declined_by: Mutex<Vec<NodeId>>,
    tasks: Mutex<JoinSet<()>>,
}

impl ScrubPeers for Scrubbers {
    fn call(&self, node: NodeId, request: ScrubRequest) -> BoxFuture<'_, Option<ScrubResponse>> {
        let scrubber = self.by_node.lock().get(&node).cloned();
        async move {
            let response = scrubber?.answer(request).await;
            if response == ScrubResponse::Declined {
                self.declined_by.lock().push(node);
            }
            Some(response)
        }
        .boxed()
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.by_node.lock().keys().copied().collect()
    }
}

impl Scrubbers {
    pub(super) fn start<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Arc<Scrubbers> {
        let all = Arc::new(Scrubbers::default());
        let options = ScrubOptions { every: Duration::ZERO, bytes_per_second: 0 };
        for node in nodes {
            let scrubber = Arc::new(Scrubber::new(node, options, Arc::clone(&all) as _));
            all.by_node.lock().insert(node.node_id(), Arc::clone(&scrubber));
            all.tasks.lock().spawn(async move { match scrubber.run().await {} });
        }
        all
    }

    fn of(&self, node: NodeId) -> Arc<Scrubber> {
        Arc::clone(&self.by_node.lock()[&node])
    }

    pub(super) fn report(&self, node: NodeId) -> ReplicaScrubReport {
        let mut replicas = self.of(node).report().replicas.into_iter();
        replicas.find(|replica| replica.shard == ONE).unwrap()
    }

    pub(super) fn declines_of(&self, node: NodeId) -> usize {
        self.declined_by.lock().iter().filter(|by| **by == node).count()
    }

    pub(super) async fn stop(&self) {
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
    }
}

fn body(key: u8) -> Vec<u8> {
    vec![key; 2000]
}

fn flush(node: &Node) {
    node.inner.group(ONE).unwrap().state().flush().unwrap();
}

fn files(node: &Node, extension: &str) -> Vec<PathBuf> {
    let folder = node.inner.group(ONE).unwrap().state().current_folder();
    let paths = fs::read_dir(folder.unwrap()).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|end| end == extension)).collect()
}

/// Flips a bit in place, at the offset that `find` returns for the file's content.
pub(super) fn flip(path: &Path, find: impl Fn(&[u8]) -> Option<usize>) {
    use std::os::unix::fs::FileExt;
    let bytes = fs::read(path).unwrap();
    if let Some(at) = find(&bytes) {
        let file = fs::OpenOptions::new().write(true).open(path).unwrap();
        file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
    }
}

fn damage_body(node: &Node, key: u8) {
    for path in files(node, "blob") {
        flip(&path, |bytes| bytes.windows(1000).position(|run| run == [key; 1000]));
    }
}

/// Damages the first block of the newest table of bodies, which no command of the tests reads.
fn damage_table(node: &Node) {
    let is_of_bodies =
        |path: &PathBuf| fs::read(path).unwrap().windows(4).any(|run| run == b"body");
    let newest = files(node, "sst").into_iter().filter(is_of_bodies).max();
    flip(&newest.unwrap(), |_| Some(5));
}

async fn filled_cluster() -> (Cluster, [NodeId; 3]) {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    for key in KEYS {
        cluster.put(ONE, key.into(), &body(key)).await;
    }
    let last = KEYS.end - 1;
    cluster.wait_for_value(ONE, last.into(), &body(last)).await;
    cluster.nodes.values().for_each(flush);
    let ids = Vec::from_iter(cluster.ids()).try_into().unwrap();
    (cluster, ids)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn three_replicas_with_different_damage_repair_each_other() {
    let (cluster, ids) = filled_cluster().await;
    // Only the third has body 1, only the first has body 2, and only the second has body 3.
    for (id, keys) in ids.iter().zip([[1, 3], [1, 2], [2, 3]]) {
        for key in keys {
            damage_body(&cluster.nodes[id], key);
        }
    }
    let scrubbers = Scrubbers::start(cluster.nodes.values());
    for id in ids {
        scrubbers.of(id).start_pass();
    }
    for id in ids {
        eventually(TIMEOUT, "two repairs", async || scrubbers.of(id).report().repaired_chunks == 2)
            .await;
    }
    for key in KEYS {
        cluster.wait_for_value(ONE, key.into(), &body(key)).await;
    }
    for id in ids {
        scrubbers.of(id).start_pass();
        eventually(TIMEOUT, "a second pass", async || !scrubbers.report(id).is_pending).await;
        assert!(scrubbers.report(id).damage.is_none());
        assert_eq!(scrubbers.of(id).report().repaired_chunks, 2);
    }
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_parts_are_fetched_from_another_replica() {
    let (cluster, [id, ..]) = filled_cluster().await;
    let node = &cluster.nodes[&id];
    let lost = [KEYS.start, 5, KEYS.end - 1];
    let mut batch = KvWriteBatch::default();
    for key in lost {
        batch.delete(KeySpace::Body, u64::from(key).to_be_bytes().to_vec());
    }
    let store = node.inner.group(ONE).unwrap().state().store().unwrap();
    store.commit(batch, store.record().unwrap().unwrap()).unwrap();
    drop(store);
    flush(node);
    let scrubbers = Scrubbers::start(cluster.nodes.values());
    // A comparison of replicas meets one, and the scrub finds the others.
    let compared = cluster.group(id, ONE).visit_state_at_index(0, &mut |view, _| {
        assert!(view.get(KeySpace::Body, &5_u64.to_be_bytes()).is_err());
    });
    assert!(matches!(compared, Err(GroupError::Damaged { .. })), "{compared:?}");
    eventually(TIMEOUT, "three repairs", async || scrubbers.of(id).report().repaired_chunks == 3)
        .await;
    for key in lost {
        assert_eq!(value(&*cluster.group(id, ONE), key.into()), Some(body(key)));
    }
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn late_report_of_a_repaired_chunk_is_not_counted_again() {
    let (cluster, [id, ..]) = filled_cluster().await;
    let node = &cluster.nodes[&id];
    damage_body(node, 1);
    let scrubbers = Scrubbers::start(cluster.nodes.values());
    let group = node.inner.group(ONE).unwrap();
    for _ in 0..2 {
        group.state().report_damage(Damage::Chunk(DamagedChunk {
            key: 1u64.to_be_bytes().to_vec(),
            cause: "checksum mismatch".to_owned().into(),
        }));
        eventually(TIMEOUT, "the repair", async || scrubbers.report(id).damage.is_none()).await;
        assert_eq!(scrubbers.of(id).report().repaired_chunks, 1);
    }
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn comparison_of_replicas_leaves_damage_to_the_scrub() {
    let (cluster, [id, ..]) = filled_cluster().await;
    damage_body(&cluster.nodes[&id], 4);
    let scrubbers = Scrubbers::start(cluster.nodes.values());
    let compared = cluster.group(id, ONE).visit_state_at_index(0, &mut |view, _| {
        let mut visit = |_: &[u8], _: &[u8]| std::ops::ControlFlow::Continue(());
        let _ = view.scan(KeySpace::Body, &[], &[0xff], ScanDirection::Forward, &mut visit);
    });
    assert!(matches!(compared, Err(GroupError::Damaged { .. })), "{compared:?}");
    eventually(TIMEOUT, "the repair", async || scrubbers.of(id).report().repaired_chunks == 1)
        .await;
    assert_eq!(value(&*cluster.group(id, ONE), 4), Some(body(4)));
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_of_damage_on_all_replicas_stop_none_and_are_repaired() {
    let (cluster, ids) = filled_cluster().await;
    for (id, key) in ids.into_iter().zip(KEYS) {
        damage_body(&cluster.nodes[&id], key);
        let key = u64::from(key).to_be_bytes();
        let read = cluster.group(id, ONE).read(|state| state.get(KeySpace::Body, &key));
        assert!(matches!(read, Err(GroupError::AwaitsRepair { .. })), "{read:?}");
    }
    cluster.put(ONE, 99, b"with all three damaged").await;
    let scrubbers = Scrubbers::start(cluster.nodes.values());
    for (id, key) in ids.into_iter().zip(KEYS) {
        eventually(TIMEOUT, "the repair", async || scrubbers.of(id).report().repaired_chunks == 1)
            .await;
        assert_eq!(value(&*cluster.group(id, ONE), key.into()), Some(body(key)));
    }
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn compactions_that_meet_damage_keep_the_quorum_and_resume_after_the_repair() {
    let (cluster, [first, second, _]) = filled_cluster().await;
    let replica = |id: NodeId| cluster.nodes[&id].inner.group(ONE).unwrap();
    let rotate = |id| replica(id).state().rotate_blob_files(u64::MAX, u64::MAX);
    // A second table, so that the compaction has something to merge.
    cluster.put(ONE, 20, &body(20)).await;
    cluster.wait_for_value(ONE, 20, &body(20)).await;
    for (id, key) in [(first, 1), (second, 2)] {
        damage_body(&cluster.nodes[&id], key);
        rotate(id).unwrap_err();
    }
    cluster.put(ONE, 99, b"refused by two stores at first").await;
    for id in [first, second] {
        eventually(TIMEOUT, "a reopened replica", async || {
            let replica = replica(id);
            let role = replica.status().role;
            assert!(!matches!(role, RaftRole::Stopped { .. }), "{role:?}");
            replica.is_serving() && replica.state().damage.needs_repair()
        })
        .await;
    }
    cluster.put(ONE, 99, b"after").await;
    cluster.wait_for_value(ONE, 99, b"after").await;
    let scrubbers = Scrubbers::start(cluster.nodes.values());
    for (id, key) in [(first, 1), (second, 2)] {
        eventually(TIMEOUT, "the repair", async || scrubbers.of(id).report().repaired_chunks == 1)
            .await;
        rotate(id).unwrap();
        assert_eq!(value(&*replica(id), key.into()), Some(body(key)));
    }
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn damaged_replica_is_kept_until_there_is_room_for_a_new_one() {
    let (cluster, [damaged, ..]) = filled_cluster().await;
    cluster.set_free_bytes(damaged, 10_000);
    let node = &cluster.nodes[&damaged];
    eventually(TIMEOUT, "a sample", async || node.status().disk_free_bytes == 10_000).await;
    damage_table(node);
    let scrubbers = Scrubbers::start(cluster.nodes.values());
    scrubbers.of(damaged).start_pass();
    eventually(TIMEOUT, "the obstacle", async || {
        let damage = scrubbers.report(damaged).damage;
        damage.is_some_and(|damage| damage.obstacle.contains("not enough disk space"))
    })
    .await;
    assert!(!cluster.group(damaged, ONE).is_stopped());
    cluster.set_free_bytes(damaged, u64::MAX);
    until_rebuilt(node).await;
    scrubbers.stop().await;
}

async fn until_rebuilt(node: &Node) {
    eventually(TIMEOUT, "the rebuild", async || {
        node.has_quarantined_files().unwrap() && !node.group(ONE).unwrap().is_stopped()
    })
    .await;
    for key in KEYS {
        assert_eq!(value(&*node.group(ONE).unwrap(), key.into()), Some(body(key)));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn rebuild_waits_for_the_repair_of_latent_damage_in_its_source() {
    let (cluster, _) = filled_cluster().await;
    let leader = cluster.leader(ONE).await;
    let damaged = cluster.other_than(leader);
    damage_table(&cluster.nodes[&damaged]);
    damage_body(&cluster.nodes[&leader], 5);
    let scrubbers = Scrubbers::start(cluster.nodes.values());
    scrubbers.of(damaged).start_pass();
    until_rebuilt(&cluster.nodes[&damaged]).await;
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn two_replicas_with_damaged_tables_are_rebuilt_from_the_third() {
    let (cluster, _) = filled_cluster().await;
    let leader = cluster.leader(ONE).await;
    let follower = cluster.other_than(leader);
    damage_table(&cluster.nodes[&leader]);
    damage_table(&cluster.nodes[&follower]);
    let scrubbers = Scrubbers::start(cluster.nodes.values());
    for id in [leader, follower] {
        scrubbers.of(id).start_pass();
    }
    for id in [leader, follower] {
        until_rebuilt(&cluster.nodes[&id]).await;
    }
    cluster.put(ONE, 99, b"after").await;
    cluster.wait_for_value(ONE, 99, b"after").await;
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_reports_damage_across_restarts_until_it_is_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let id = node.node_id();
    for key in KEYS {
        let group = node.group(ONE).unwrap();
        group.propose(command(key.into(), &body(key))).await.unwrap();
    }
    flush(&node);
    damage_body(&node, 6);
    let scrubbers = Scrubbers::start([&node]);
    scrubbers.of(id).start_pass();
    // The next replica is read after this one's record is saved.
    let is_done = || scrubbers.of(id).report().replicas.iter().all(|replica| !replica.is_pending);
    eventually(TIMEOUT, "a pass", async || is_done()).await;
    let last_pass = scrubbers.report(id).last_pass;
    scrubbers.stop().await;
    node.shutdown().await;
    drop(node);

    let node = start(dir.path()).await;
    let scrubbers = Scrubbers::start([&node]);
    let report = scrubbers.report(id);
    assert!(last_pass.is_some() && report.last_pass == last_pass);
    assert_eq!(report.damage.unwrap().chunk_keys, [6_u64.to_be_bytes()]);
    node.group(ONE).unwrap().propose(command(6, b"new")).await.unwrap();
    eventually(TIMEOUT, "no damage", async || scrubbers.report(id).damage.is_none()).await;
    assert_eq!(value(&*node.group(ONE).unwrap(), 6).unwrap(), b"new");
    scrubbers.stop().await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn rebuild_keeps_a_body_that_only_the_old_tables_have() {
    let (cluster, ids) = filled_cluster().await;
    let rebuilt = cluster.other_than(cluster.leader(ONE).await);
    for id in ids.into_iter().filter(|id| *id != rebuilt) {
        damage_body(&cluster.nodes[&id], 5);
    }
    // No scrub runs, so the transfer alone must save the body.
    let node = &cluster.nodes[&rebuilt];
    let cause = Some("a block".to_owned());
    node.inner.group(ONE).unwrap().state().damage.set_table_damage(cause);
    until_rebuilt(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn learner_supplies_a_body_to_the_only_voter() {
    let cluster = Cluster::new(1, |_| {}).await;
    let voter = cluster.leader(ONE).await;
    let (node, learner) = (&cluster.nodes[&voter], cluster.other_than(voter));
    let position = cluster.commit_position(ONE).await;
    cluster.nodes[&learner].add_replica(ONE, position).await.unwrap();
    node.add_learner(ONE, learner).await.unwrap();
    cluster.put(ONE, 1, &body(1)).await;
    cluster.wait_for_value(ONE, 1, &body(1)).await;
    flush(node);
    damage_body(node, 1);
    let group = cluster.group(voter, ONE);
    let read = group.read(|state| state.get(KeySpace::Body, &1_u64.to_be_bytes()));
    assert!(matches!(read, Err(GroupError::AwaitsRepair { .. })), "{read:?}");
    let scrubbers = Scrubbers::start(cluster.nodes.values());
    eventually(TIMEOUT, "the repair", async || scrubbers.of(voter).report().repaired_chunks == 1)
        .await;
    assert_eq!(value(&*group, 1), Some(body(1)));
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_that_do_not_open_supply_bodies_before_and_after_their_quarantine() {
    let (mut cluster, _) = filled_cluster().await;
    let leader = cluster.leader(ONE).await;
    let donor = cluster.other_than(leader);
    let tables = files(&cluster.nodes[&donor], "sst");
    let folder = tables[0].parent().unwrap();
    cluster.stop(donor).await;
    for file in fs::read_dir(folder).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|end| end == "sst") {
            // A table ends with the magic number of its footer.
            flip(&path, |bytes| {
                let is_of_bodies = bytes.windows(4).any(|run| run == b"body");
                bytes.len().checked_sub(1).filter(|_| !is_of_bodies)
            });
        }
    }
    cluster.snapshots.after_bytes.store(1, Ordering::Relaxed);
    cluster.start(donor).await;
    // The third replica does not respond.
    let scrubbers = Scrubbers::start([&cluster.nodes[&leader], &cluster.nodes[&donor]]);
    let mut donors = cluster.nodes[&leader].chunk_donors(ONE).unwrap();
    assert_eq!(donors.fetch(&1_u64.to_be_bytes()).await, Some(body(1)));
    cluster.nodes[&donor].quarantine_replica(ONE).await.unwrap();
    assert_eq!(donors.fetch(&2_u64.to_be_bytes()).await, Some(body(2)));
    assert_eq!(donors.fetch(&99_u64.to_be_bytes()).await, None);
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_waits_for_a_repair_only_until_all_donors_have_declined() {
    let (cluster, [reader, damaged, restored]) = filled_cluster().await;
    for node in cluster.nodes.values() {
        damage_body(node, 1);
    }
    let key = 1_u64.to_be_bytes();
    // A restore's placeholder is no copy.
    let replica = cluster.nodes[&restored].inner.group(ONE).unwrap();
    let placeholder = replica.state().rewrite_chunk(&key, Some(vec![1]), None);
    placeholder.unwrap();
    let group = cluster.group(reader, ONE);
    let read = || group.read(|state| state.get(KeySpace::Body, &key));
    read().unwrap_err();

    let scrubbers = Scrubbers::start([&cluster.nodes[&reader], &cluster.nodes[&damaged]]);
    // Each attempt asks a donor twice.
    eventually(TIMEOUT, "the second attempt", async || scrubbers.declines_of(damaged) > 2).await;
    assert!(matches!(read(), Err(GroupError::AwaitsRepair { .. })));
    scrubbers.stop().await;

    let scrubbers = Scrubbers::start(cluster.nodes.values());
    eventually(TIMEOUT, "the failure", async || matches!(read(), Err(GroupError::Damaged { .. })))
        .await;
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_replica_with_damaged_tables_is_quarantined() {
    let (cluster, _) = filled_cluster().await;
    let node = &cluster.nodes[&cluster.other_than(cluster.leader(ONE).await)];
    let position = cluster.commit_position(ONE).await;
    let replica = node.inner.group(ONE).unwrap();
    let cause = Some("a block".to_owned());
    replica.state().damage.set_table_damage(cause);
    drop(replica);
    node.remove_replica(ONE, position).await.unwrap();
    assert!(node.has_quarantined_files().unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn quarantine_of_a_former_member_supplies_bodies() {
    let (cluster, _) = filled_cluster().await;
    let leader = cluster.leader(ONE).await;
    let former = cluster.other_than(leader);
    let mut staying = cluster.ids();
    staying.remove(&former);
    let (leader, former) = (&cluster.nodes[&leader], &cluster.nodes[&former]);
    leader.change_voters(ONE, staying).await.unwrap();
    leader.remove_learner(ONE, former.node_id()).await.unwrap();
    former.quarantine_replica(ONE).await.unwrap();
    // The remaining member does not respond.
    let scrubbers = Scrubbers::start([leader, former]);
    let mut donors = leader.chunk_donors(ONE).unwrap();
    assert_eq!(donors.fetch(&1_u64.to_be_bytes()).await, Some(body(1)));
    scrubbers.stop().await;
}
