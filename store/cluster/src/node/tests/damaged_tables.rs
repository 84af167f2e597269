//! Tests of tables with damaged or missing files: only intact data is served.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use mailrook_kv::{KeySpace, KvError};
use mailrook_test_wait::eventually;
use mailrook_types::{NodeId, ShardId};

use super::{
    data_dirs::{copy_dir, image_of},
    machine::{DELETE, READ_FIRST, command, count},
    start,
    test_cluster::{Cluster, ONE, TIMEOUT},
    try_start,
};
use crate::{
    CommittedEntries, ConsensusGroup, GroupError, Node, NodeOpenError, QuorumRecovery, RepairStage,
};

const BODY_BYTES: usize = 4096;

/// Keys in two parts, each of which was flushed by itself.
const KEYS: std::ops::Range<u64> = 0..40;

fn body(key: u64) -> Vec<u8> {
    (0..BODY_BYTES as u64).map(|at| (key * 131 + at * at) as u8).collect()
}

/// Creates the directory of a single node after a clean stop.
async fn stopped() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let group = node.group(ONE).unwrap();
    for key in KEYS {
        group.propose(command(key, &body(key))).await.unwrap();
        if key == KEYS.end / 2 {
            node.inner.group(ONE).unwrap().state().flush().unwrap();
        }
    }
    drop(group);
    node.shutdown().await;
    dir
}

/// Finds the files of the group's tables that have one of the `suffixes`.
fn table_files(dir: &Path, suffixes: &[&str]) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("groups/1/state-1")).unwrap();
    let mut files: Vec<_> = files.map(|entry| entry.unwrap().path()).collect();
    let is_one = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy();
        suffixes.iter().any(|suffix| name.contains(suffix))
    };
    files.retain(is_one);
    files.sort();
    files
}

fn read(group: &dyn ConsensusGroup, key: u64) -> Result<Vec<u8>, GroupError> {
    let found = group.read(|state| state.get(KeySpace::Body, &key.to_be_bytes()))?;
    Ok(found.expect("the group says so itself").expect("it is never absent"))
}

/// Counts the readable bodies; all others must be reported as damaged, and the group must continue.
fn whole(group: &dyn ConsensusGroup) -> u64 {
    let mut whole = 0;
    for key in KEYS {
        match read(group, key) {
            Ok(found) => {
                assert_eq!(found, body(key));
                whole += 1;
            }
            Err(error) => assert!(matches!(error, GroupError::Damaged { .. }), "{error}"),
        }
    }
    assert!(!group.is_stopped());
    whole
}

fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    let end = (offset + 8).min(bytes.len());
    bytes[offset..end].iter_mut().for_each(|byte| *byte ^= 0x5a);
    fs::write(path, bytes).unwrap();
}

async fn resumed(node: &Node, key: u64) {
    let group = node.group(ONE).unwrap();
    group.propose(command(key, &body(key))).await.unwrap();
    assert_eq!(read(&*group, key).unwrap(), body(key));
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_serves_all_but_damaged_messages() {
    let dir = stopped().await;
    let blob = table_files(dir.path(), &[".blob"]).remove(0);
    // The offset is in the middle of the sixth body.
    flip(&blob, 5 * (BODY_BYTES + 40) + BODY_BYTES / 2);
    for round in 0..2 {
        let node = start(dir.path()).await;
        let group = node.group(ONE).unwrap();
        assert_eq!(whole(&*group), KEYS.end - 1);
        let damaged = KEYS.into_iter().find(|key| read(&*group, *key).is_err());
        let damaged = damaged.unwrap();
        let before = group.read(|state| count(state).unwrap()).unwrap();
        // A command that needs the damaged body is skipped; the others of its batch are applied, each once.
        let proposals = (0..20).map(|at| match at {
            7 | 8 | 19 => group.propose(command(READ_FIRST, &damaged.to_be_bytes())),
            _ => group.propose(command(1000 + at, b"beside")),
        });
        let done = futures::future::join_all(proposals).await;
        for (at, done) in done.iter().enumerate() {
            match at {
                7 | 8 | 19 => {
                    assert!(matches!(done, Err(GroupError::Damaged { .. })), "{at}: {done:?}")
                }
                _ => assert!(done.is_ok(), "{at}: {done:?}, {:?}", group.status().role),
            }
        }
        let after = group.read(|state| count(state).unwrap()).unwrap();
        assert_eq!(after, before + 17);
        resumed(&node, 2000 + round).await;
        drop(group);
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn later_replica_also_lacks_skipped_commands() {
    let cluster = Cluster::new(1, |_| {}).await;
    cluster.put(ONE, 1, &body(1)).await;
    let lone = cluster.leader(ONE).await;
    let replica = cluster.nodes[&lone].inner.group(ONE).unwrap();
    replica.state().flush().unwrap();
    drop(replica);
    let blob = table_files(&cluster.path(lone), &[".blob"]).remove(0);
    flip(&blob, BODY_BYTES / 2);
    let needs_it = command(READ_FIRST, &1u64.to_be_bytes());
    let left_out = cluster.group(lone, ONE).propose(needs_it).await;
    assert!(matches!(left_out, Err(GroupError::Damaged { .. })), "{left_out:?}");
    cluster.put(ONE, 1, b"in place of what is damaged").await;
    cluster.add_voters(ONE).await;
    cluster.put(ONE, 2, b"after").await;
    cluster.wait_for_value(ONE, 2, b"after").await;
    for id in cluster.ids() {
        let applied = cluster.group(id, ONE).read(|state| count(state).unwrap());
        assert_eq!(applied.unwrap(), 3, "{id}");
    }
}

/// Starts two nodes, of which one has the only replica. Returns it, and its blob file with two bodies.
async fn lone_replica() -> (Cluster, NodeId, PathBuf) {
    let cluster = Cluster::new(1, |_| {}).await;
    for key in [1, 2] {
        cluster.put(ONE, key, &body(key)).await;
    }
    let lone = cluster.leader(ONE).await;
    let replica = cluster.nodes[&lone].inner.group(ONE).unwrap();
    replica.state().flush().unwrap();
    let blob = table_files(&cluster.path(lone), &[".blob"]).remove(0);
    (cluster, lone, blob)
}

#[tokio::test(flavor = "multi_thread")]
async fn second_replica_is_refused_if_a_file_is_missing() {
    let (cluster, lone, blob) = lone_replica().await;
    fs::remove_file(blob).unwrap();
    for _ in 0..2 {
        let added = cluster.nodes[&lone].add_learner(ONE, cluster.other_than(lone)).await;
        assert!(matches!(added, Err(GroupError::Refused { .. })), "{added:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn second_replica_names_a_damaged_body_until_a_donor_has_it() {
    let (mut cluster, lone, blob) = lone_replica().await;
    flip(&blob, BODY_BYTES / 2);
    let (other, position) = (cluster.other_than(lone), cluster.commit_position(ONE).await);
    cluster.nodes[&other].add_replica(ONE, position).await.unwrap();
    cluster.nodes[&lone].add_learner(ONE, other).await.unwrap();
    cluster.wait_for_value(ONE, 2, &body(2)).await;
    cluster.stop(other).await;
    cluster.start(other).await;
    let scrubbers = super::scrub::Scrubbers::start(cluster.nodes.values());
    let damage = || scrubbers.report(other).damage;
    assert_eq!(damage().unwrap().chunk_keys, [1_u64.to_be_bytes()]);
    let donor = cluster.nodes[&lone].inner.group(ONE).unwrap();
    donor.state().rewrite_chunk(&1_u64.to_be_bytes(), Some(body(1)), None).unwrap();
    eventually(TIMEOUT, "the repair", async || damage().is_none()).await;
    assert_eq!(read(&*cluster.group(other, ONE), 1).unwrap(), body(1));
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_found_by_a_compaction_restarts_a_single_replica() {
    let dir = stopped().await;
    let blob = table_files(dir.path(), &[".blob"]).remove(0);
    flip(&blob, 5 * (BODY_BYTES + 40) + BODY_BYTES / 2);
    let node = start(dir.path()).await;
    let replica = node.inner.group(ONE).unwrap();
    // The file also contains garbage, so that it is due to be rewritten.
    for key in 10..15 {
        resumed(&node, key).await;
    }
    replica.state().flush().unwrap();
    replica.state().compact_tables(KeySpace::Body, u64::MAX).unwrap();
    assert!(replica.state().rotate_blob_files(u64::MAX, u64::MAX).is_err());
    drop(replica);
    let started_at = Instant::now();
    let mut done = 0;
    // The loop ends when the replica has stopped and is back.
    while !node.inner.group(ONE).unwrap().state().is_damaged() || done < 3 {
        assert!(started_at.elapsed() < TIMEOUT, "it does not come back");
        let group = node.group(ONE).unwrap();
        match group.propose(command(3000, &body(3000))).await {
            Ok(_) => done += 1,
            Err(_) => done = 0,
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let group = node.group(ONE).unwrap();
    assert_eq!(whole(&*group), KEYS.end - 1);
    // Garbage collection goes on once the damaged body is deleted, without a restart.
    let replica = node.inner.group(ONE).unwrap();
    let rotate = || replica.state().rotate_blob_files(u64::MAX, u64::MAX);
    assert!(rotate().is_err());
    assert_eq!(whole(&*group), KEYS.end - 1);
    let damaged = KEYS.into_iter().find(|key| read(&*group, *key).is_err());
    let deletion = command(DELETE, &damaged.unwrap().to_be_bytes());
    group.propose(deletion).await.unwrap();
    rotate().unwrap();
    assert_eq!(replica.state().blob_usage().unwrap().garbage_bytes, 0);
    drop((group, replica));
    node.shutdown().await;
}

/// Damages or removes each file: reads must return the right value or report damage.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn damaged_data_is_never_served() {
    let image = stopped().await;
    let (mut opened, mut refused) = (0, 0);
    let files = table_files(image.path(), &[".blob", ".sst"]);
    for (file, damage) in files.iter().flat_map(|file| [(file, None), (file, Some(3))]) {
        let dir = tempfile::tempdir().unwrap();
        copy_dir(image.path(), dir.path());
        let file = dir.path().join("groups/1/state-1").join(file.file_name().unwrap());
        match damage {
            Some(part) => flip(&file, fs::metadata(&file).unwrap().len() as usize / part),
            None => fs::remove_file(&file).unwrap(),
        }
        let node = start(dir.path()).await;
        let group = node.group(ONE).unwrap();
        if group.is_stopped() {
            // The damaged file records the last applied entry.
            refused += 1;
            read(&*group, 0).unwrap_err();
        } else {
            opened += 1;
            whole(&*group);
        }
        let other = node.group(ShardId(2)).unwrap();
        other.propose(command(1, b"x")).await.unwrap();
        drop((group, other));
        node.shutdown().await;
    }
    assert!(opened > refused, "{opened} were opened, {refused} were refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_body_file_makes_other_nodes_take_over() {
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(ONE, 1, &body(1)).await;
    cluster.wait_for_value(ONE, 1, &body(1)).await;
    let old = cluster.leader(ONE).await;
    let replica = cluster.nodes[&old].inner.group(ONE).unwrap();
    replica.state().flush().unwrap();
    for file in table_files(&cluster.path(old), &[".blob"]) {
        fs::remove_file(file).unwrap();
    }
    let group = cluster.group(old, ONE);
    let found = group.read(|state| state.get(KeySpace::Body, &1u64.to_be_bytes()));
    assert!(matches!(found, Err(GroupError::AwaitsRepair { .. })));
    let started_at = Instant::now();
    while cluster.leader(ONE).await == old {
        assert!(started_at.elapsed() < TIMEOUT, "{old} still leads");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let new = cluster.group(cluster.leader(ONE).await, ONE);
    assert_eq!(read(&*new, 1).unwrap(), body(1));
    assert!(!group.is_stopped());
    let leader = &cluster.nodes[&cluster.leader(ONE).await];
    let returned = leader.transfer_leader(ONE, old).await;
    assert!(matches!(returned, Err(GroupError::Refused { .. })), "{returned:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn tables_that_do_not_open_are_rebuilt() {
    for missing in ["CURRENT", "MANIFEST"] {
        let mut cluster = Cluster::with_three_replicas(|_| {}).await;
        cluster.put(ONE, 1, b"before").await;
        cluster.wait_for_value(ONE, 1, b"before").await;
        let id = cluster.other_than(cluster.leader(ONE).await);
        cluster.stop(id).await;
        let files = fs::read_dir(cluster.path(id).join("groups/1")).unwrap();
        let states = files.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir());
        for state in states {
            for file in fs::read_dir(state).unwrap().map(Result::unwrap) {
                if file.file_name().to_string_lossy().starts_with(missing) {
                    fs::remove_file(file.path()).unwrap();
                }
            }
        }
        cluster.start(id).await;
        cluster.put(ONE, 2, b"meanwhile").await;
        eventually(TIMEOUT, missing, async || cluster.nodes[&id].repairs().is_empty()).await;
        cluster.wait_for_value(ONE, 1, b"before").await;
        cluster.wait_for_value(ONE, 2, b"meanwhile").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_without_a_manifest_is_refused() {
    let dir = stopped().await;
    for file in table_files(dir.path(), &["CURRENT"]) {
        fs::remove_file(file).unwrap();
    }
    let error = try_start(dir.path()).await.err().unwrap();
    assert!(matches!(&error, NodeOpenError::Damaged { .. }), "{error}");
    let recovery = QuorumRecovery::open(dir.path()).unwrap();
    for replica in recovery.replicas().unwrap() {
        assert_eq!(replica.has_tables, replica.shard != ONE);
        assert_eq!(replica.table_damage.is_some(), replica.shard == ONE);
    }
    recovery.recover(ONE, None).unwrap_err();
    recovery.close();
}

/// Starts a single node with a damaged body, and returns a command that needs that body.
async fn with_damaged_body() -> (tempfile::TempDir, Node, bytes::Bytes) {
    let dir = stopped().await;
    let blob = table_files(dir.path(), &[".blob"]).remove(0);
    flip(&blob, 5 * (BODY_BYTES + 40) + BODY_BYTES / 2);
    let node = start(dir.path()).await;
    let group = node.group(ONE).unwrap();
    let damaged = KEYS.into_iter().find(|key| read(&*group, *key).is_err());
    (dir, node, command(READ_FIRST, &damaged.unwrap().to_be_bytes()))
}

async fn until_serving(node: &Node) {
    eventually(TIMEOUT, "the restart", async || !node.group(ONE).unwrap().is_stopped()).await;
}

async fn until_beyond_repair(node: &Node) {
    eventually(TIMEOUT, "the report", async || {
        let repairs = node.repairs();
        (repairs.iter()).any(|repair| repair.shard == ONE && repair.stage == RepairStage::NoSource)
    })
    .await;
    assert!(node.group(ONE).unwrap().is_stopped());
    let other = node.group(ShardId(2)).unwrap();
    other.propose(command(1, b"x")).await.unwrap();
}

/// Damages the footer or the first block of the tables whose column family's name has this prefix.
fn damage_tables(dir: &Path, family: &str, in_footer: bool) {
    // End of the property `rocksdb.column.family.name`, and its value.
    let property = format!("name{family}");
    for path in table_files(dir, &[".sst"]) {
        let bytes = fs::read(&path).unwrap();
        if bytes.windows(property.len()).any(|run| run == property.as_bytes()) {
            flip(&path, if in_footer { bytes.len() - 8 } else { 5 });
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn command_that_a_failed_compaction_left_pending_is_skipped_after_a_restart() {
    let (dir, node, needs_damage) = with_damaged_body().await;
    let replica = node.inner.group(ONE).unwrap();
    replica.state().rotate_blob_files(u64::MAX, u64::MAX).unwrap_err();
    // RocksDB refuses to write the skip.
    replica.propose(needs_damage).await.unwrap_err();
    drop(replica);
    let crashed = image_of(dir.path());
    for node in [node, start(crashed.path()).await] {
        until_serving(&node).await;
        resumed(&node, 100).await;
        let applied = node.group(ONE).unwrap().read(count).unwrap().unwrap();
        assert_eq!(applied, KEYS.end + 1);
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_command_is_never_skipped() {
    let (dir, node, needs_damage) = with_damaged_body().await;
    let group = node.group(ONE).unwrap();
    group.propose(needs_damage).await.unwrap_err();
    let acknowledged = command(READ_FIRST, &30u64.to_be_bytes());
    group.propose(acknowledged).await.unwrap();
    let crashed = image_of(dir.path());
    node.shutdown().await;
    for blob in table_files(crashed.path(), &[".blob"]) {
        fs::remove_file(blob).unwrap();
    }
    let node = start(crashed.path()).await;
    assert!(node.group(ONE).unwrap().is_stopped());
    until_beyond_repair(&node).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn skipped_command_is_not_exported_to_backups() {
    let (_dir, node, needs_damage) = with_damaged_body().await;
    let group = node.group(ONE).unwrap();
    let before = group.status().applied_index;
    node.keep_log_after(ONE, Some(before));
    let (proposal, unflushed) = tokio::task::block_in_place(|| {
        let replica = node.inner.group(ONE).unwrap();
        let _held = replica.state().hold_flushes();
        let proposal = tokio::spawn(async move { group.propose(needs_damage).await });
        while replica.state().applied_index() == before && !proposal.is_finished() {
            std::thread::sleep(Duration::from_millis(1));
        }
        let exported = node.export_state(ONE, &mut |_, _| panic!("the skip is not flushed"));
        exported.unwrap_err();
        (proposal, node.export_log(ONE, before, 1 << 20).unwrap())
    });
    assert_eq!(unflushed, CommittedEntries::Read(Vec::new()));
    proposal.await.unwrap().unwrap_err();
    node.export_state(ONE, &mut |_, _| {}).unwrap();
    resumed(&node, 100).await;
    let Ok(CommittedEntries::Read(entries)) = node.export_log(ONE, before, 1 << 20) else {
        panic!("the log is not retained");
    };
    let commands: Vec<_> = entries.into_iter().map(|entry| entry.command).collect();
    assert_eq!(commands, [None, Some(command(100, &body(100)))]);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_starts_without_a_shard_whose_tables_do_not_open() {
    let dir = stopped().await;
    damage_tables(dir.path(), "", true);
    let node = start(dir.path()).await;
    until_beyond_repair(&node).await;
    node.shutdown().await;
}

async fn rebuild_from_learner(family: &str, in_footer: bool) {
    let mut cluster = Cluster::new(1, |_| {}).await;
    let voter = cluster.leader(ONE).await;
    let (learner, reached) = (cluster.other_than(voter), cluster.commit_position(ONE).await);
    cluster.nodes[&learner].add_replica(ONE, reached).await.unwrap();
    cluster.nodes[&voter].add_learner(ONE, learner).await.unwrap();
    cluster.put(ONE, 1, b"before").await;
    cluster.wait_for_value(ONE, 1, b"before").await;
    cluster.stop(voter).await;
    damage_tables(&cluster.path(voter), family, in_footer);
    cluster.start(voter).await;
    cluster.put(ONE, 2, b"needs the index").await;
    cluster.put(ONE, 3, b"last").await;
    cluster.wait_for_value(ONE, 3, b"last").await;
    cluster.wait_for_value(ONE, 1, b"before").await;
    assert!(cluster.nodes[&voter].has_quarantined_files().unwrap());
    let applied = |id| cluster.group(id, ONE).read(count).unwrap().unwrap();
    eventually(TIMEOUT, "equal replicas", async || applied(voter) == applied(learner)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sole_voter_with_a_damaged_index_is_rebuilt_from_its_learner() {
    rebuild_from_learner("index", false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn sole_voter_with_damaged_footers_is_rebuilt_from_its_learner() {
    for family in ["index", ""] {
        rebuild_from_learner(family, true).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failure_of_the_tables_cancels_a_slow_reader() {
    let dir = stopped().await;
    let node = start(dir.path()).await;
    let replica = node.inner.group(ONE).unwrap();
    let reader = tokio::task::spawn_blocking(move || {
        let started_at = Instant::now();
        replica.visit_with_applied(&mut |view, _| {
            let error = KvError::Engine("While fsync: Input/output error".into());
            replica.state().suspend(&error);
            while count(view).is_ok() && started_at.elapsed() < TIMEOUT {
                std::thread::sleep(Duration::from_millis(5));
            }
        })
    });
    let ended = reader.await.unwrap();
    assert!(matches!(ended, Err(GroupError::Stopped { .. })), "{ended:?}");
    until_serving(&node).await;
    resumed(&node, 100).await;
    node.shutdown().await;
}
