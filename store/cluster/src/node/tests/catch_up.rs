//! Tests of replicas that return when the leader's log no longer reaches them.

use std::{
    collections::BTreeSet,
    fs,
    ops::Range,
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use mailrook_kv::{KeySpace, KvWriteBatch};
use mailrook_test_wait::eventually;
use mailrook_types::{NodeId, ShardId};

use super::{
    machine::value,
    scrub::Scrubbers,
    test_cluster::{Cluster, ONE, TIMEOUT},
};
use crate::{
    CatchUpStatus, NodeOptions, RaftRole,
    state::{GroupStateStore, StagingBase},
};

const VALUE_BYTES: u64 = 256 << 10;

fn short_log(options: &mut NodeOptions) {
    options.log_bytes_max = 2 << 20;
}

/// A transfer of 48 values takes five seconds.
fn short_log_and_slow_transfers(options: &mut NodeOptions) {
    short_log(options);
    options.catch_up_bytes_per_second = 2 << 20;
}

/// Value that cannot be compressed.
fn content(key: u64) -> Vec<u8> {
    let mut content = vec![0; VALUE_BYTES as usize];
    let mut hasher = blake3::Hasher::new();
    let mut reader = hasher.update(&key.to_le_bytes()).finalize_xof();
    reader.fill(&mut content);
    content
}

fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|e| e.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|own| own == extension)).collect()
}

/// Three replicas, of which one is away.
struct Absence {
    cluster: Cluster,
    leader: NodeId,
    absent: NodeId,
    /// Folder of the absent replica's state.
    folder: PathBuf,
}

impl Absence {
    /// Writes the keys `before`, stops a follower, and writes the keys `missed` until the log is compacted.
    async fn new(options: fn(&mut NodeOptions), before: Range<u64>, missed: Range<u64>) -> Absence {
        let mut cluster = Cluster::with_three_replicas(options).await;
        let leader = cluster.leader(ONE).await;
        let absent = cluster.other_than(leader);
        for key in before.clone() {
            cluster.put(ONE, key, &content(key)).await;
        }
        let last = before.end - 1;
        cluster.wait_for_value(ONE, last, &content(last)).await;
        let state = Arc::clone(&cluster.nodes[&absent].inner.group(ONE).unwrap().state);
        let (folder, applied) = (state.current_folder().unwrap(), state.applied_index());
        drop(state);
        cluster.stop(absent).await;
        for key in missed {
            cluster.put(ONE, key, &content(key)).await;
        }
        for id in cluster.ids() {
            let group = cluster.group(id, ONE);
            eventually(TIMEOUT, "compaction", async || group.status().purged_index > applied + 4)
                .await;
        }
        // Those of the replicas' first filling.
        (cluster.snapshots.forwarded_bytes).store(0, Ordering::Relaxed);
        Absence { cluster, leader, absent, folder }
    }

    fn state(&self) -> Arc<GroupStateStore> {
        let group = self.cluster.nodes[&self.absent].inner.group(ONE);
        Arc::clone(&group.unwrap().state)
    }

    fn status(&self) -> Option<CatchUpStatus> {
        let catch_ups = self.cluster.nodes[&self.absent].status().catch_ups;
        catch_ups.into_iter().find(|status| status.shard == ONE)
    }

    async fn wait_for_keys(&self, keys: Range<u64>) {
        for key in keys.rev() {
            self.cluster.wait_for_value(ONE, key, &content(key)).await;
        }
    }

    /// Checks that the transfers cost at most 1.3 times as much as this many values.
    fn assert_cost(&self, values: u64) {
        let sent = (self.cluster.snapshots.forwarded_bytes).load(Ordering::Relaxed);
        let missed = values * VALUE_BYTES;
        assert!((missed..missed * 13 / 10).contains(&sent), "{sent} bytes for {missed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn returning_replica_receives_what_it_missed_and_keeps_its_files() {
    let mut absence = Absence::new(short_log, 0..48, 48..72).await;
    absence.cluster.put(ONE, 7, b"overwritten").await;
    let inodes = |folder: &Path| -> BTreeSet<u64> {
        let inode = |path: PathBuf| Some(path.metadata().ok()?.ino());
        files(folder, "blob").into_iter().filter_map(inode).collect()
    };
    let before = inodes(&absence.folder);
    absence.cluster.start(absence.absent).await;
    absence.wait_for_keys(8..72).await;
    absence.cluster.wait_for_value(ONE, 7, b"overwritten").await;
    absence.assert_cost(24);
    let status = absence.cluster.nodes[&absence.absent].status();
    assert!(status.catch_up_received_bytes >= 24 * VALUE_BYTES);
    let folder = absence.state().current_folder().unwrap();
    assert_ne!(folder, absence.folder);
    assert!(!inodes(&folder).is_disjoint(&before), "all was rewritten");
    eventually(TIMEOUT, "an empty status", async || absence.status().is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn one_transfer_suffices_under_load_and_obeys_the_rate_limit() {
    let mut absence = Absence::new(short_log_and_slow_transfers, 0..1, 1..49).await;
    let started_at = Instant::now();
    absence.cluster.start(absence.absent).await;
    let has_estimate = |status: CatchUpStatus| status.remaining_seconds.is_some();
    eventually(TIMEOUT, "an estimate", async || absence.status().is_some_and(has_estimate)).await;
    // Five times the log's size. They come by the log, and not by a second transfer.
    for key in 49..89 {
        absence.cluster.put(ONE, key, &content(key)).await;
    }
    absence.wait_for_keys(0..89).await;
    absence.assert_cost(48);
    assert!(started_at.elapsed() >= Duration::from_secs(5));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn transfer_resumes_after_a_restart_and_with_another_leader() {
    let mut absence = Absence::new(short_log_and_slow_transfers, 0..1, 1..81).await;
    let (absent, leader) = (absence.absent, absence.leader);
    absence.cluster.start(absent).await;
    let is_half_done = |status: CatchUpStatus| status.received_bytes >= 40 * VALUE_BYTES;
    eventually(TIMEOUT, "half", async || absence.status().is_some_and(is_half_done)).await;
    absence.cluster.stop(absent).await;
    let other = absence.cluster.other_than(leader);
    let moved = absence.cluster.nodes[&leader].transfer_leader(ONE, other);
    moved.await.unwrap();
    absence.cluster.start(absent).await;
    absence.wait_for_keys(0..81).await;
    absence.assert_cost(80);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn replica_with_a_damaged_index_gets_everything() {
    let mut absence = Absence::new(short_log_and_slow_transfers, 0..8, 8..32).await;
    // The first block of a table has its records, which are not read at a start.
    let is_index = |bytes: &[u8]| bytes.windows(5).any(|window| window == b"count");
    let mut damaged = 0;
    for path in files(&absence.folder, "sst") {
        let mut bytes = fs::read(&path).unwrap();
        if is_index(&bytes) {
            bytes[10] ^= 0x40;
            fs::write(&path, bytes).unwrap();
            damaged += 1;
        }
    }
    assert!(damaged > 0);
    absence.cluster.start(absence.absent).await;
    let state = absence.state();
    eventually(TIMEOUT, "a new state", async || state.current_folder().unwrap() != absence.folder)
        .await;
    absence.wait_for_keys(0..32).await;
    absence.assert_cost(32);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn leader_with_a_damaged_body_keeps_the_quorum_and_blocks_no_catch_up() {
    let mut absence = Absence::new(short_log, 0..1, 1..25).await;
    let leader = absence.cluster.nodes[&absence.leader].inner.group(ONE);
    let leader = leader.unwrap();
    leader.state.flush().unwrap();
    let missed = content(12);
    for path in files(&leader.state.current_folder().unwrap(), "blob") {
        let bytes = fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(64).position(|run| *run == missed[..64]) {
            let file = fs::OpenOptions::new().write(true).open(path).unwrap();
            file.write_all_at(&[0; 64], at as u64).unwrap();
        }
    }
    absence.cluster.start(absence.absent).await;
    // No scrub runs yet: the leader passes over the body, or transfers its leadership.
    absence.wait_for_keys(13..25).await;
    assert!(leader.is_running());
    absence.cluster.put(ONE, 25, &content(25)).await;
    let scrubbers = Scrubbers::start(absence.cluster.nodes.values());
    eventually(TIMEOUT, "the repair", async || !leader.state.damage.needs_repair()).await;
    eventually(TIMEOUT, "the body", async || scrubbers.report(absence.absent).damage.is_none())
        .await;
    absence.wait_for_keys(0..26).await;
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn leader_with_a_damaged_table_keeps_its_vote_and_lets_another_send() {
    let mut absence = Absence::new(short_log, 0..1, 1..25).await;
    let leader = absence.cluster.nodes[&absence.leader].inner.group(ONE);
    let leader = leader.unwrap();
    // No command of the test reads the details.
    let mut batch = KvWriteBatch::default();
    batch.put(KeySpace::Detail, b"marker".to_vec(), vec![1]);
    let store = leader.state.store().unwrap();
    let record = store.record().unwrap().unwrap();
    store.commit(batch, record).unwrap();
    leader.state.flush().unwrap();
    for path in files(&leader.state.current_folder().unwrap(), "sst") {
        let bytes = fs::read(&path).unwrap_or_default();
        if let Some(at) = bytes.windows(6).position(|run| run == b"marker") {
            let file = fs::OpenOptions::new().write(true).open(path).unwrap();
            file.write_all_at(b"X", at as u64).unwrap();
        }
    }
    absence.cluster.start(absence.absent).await;
    eventually(TIMEOUT, "the report", async || leader.state.damage.needs_repair()).await;
    absence.wait_for_keys(0..25).await;
    assert!(leader.is_running() && !leader.is_leader());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn repeated_failures_are_in_the_status_until_the_replica_has_caught_up() {
    let options = |options: &mut NodeOptions| {
        short_log(options);
        options.disk_reserve_bytes = 1_000;
    };
    let mut absence = Absence::new(options, 0..1, 1..25).await;
    absence.cluster.set_free_bytes(absence.absent, 500);
    absence.cluster.start(absence.absent).await;
    let fails = |status: CatchUpStatus| status.failures >= 3;
    eventually(TIMEOUT, "failures", async || absence.status().is_some_and(fails)).await;
    let error = absence.status().unwrap().last_error.unwrap();
    assert!(error.contains("disk"), "{error}");
    absence.cluster.set_free_bytes(absence.absent, u64::MAX);
    absence.wait_for_keys(0..25).await;
    eventually(TIMEOUT, "an empty status", async || absence.status().is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn transfer_that_the_quorum_waits_for_skips_the_queue_and_the_rate_limit() {
    // At this rate, the transfer would take ten minutes.
    let options = |options: &mut NodeOptions| {
        short_log(options);
        options.catch_up_bytes_per_second = 10 << 10;
    };
    let mut absence = Absence::new(options, 0..1, 1..25).await;
    let other = absence.cluster.other_than(absence.leader);
    let leader = &absence.cluster.nodes[&absence.leader];
    let _transfers = leader.inner.snapshots.occupy().await;
    absence.cluster.start(absence.absent).await;
    absence.cluster.stop(other).await;
    let put = absence.cluster.put(ONE, 25, b"needs both replicas");
    let committed = tokio::time::timeout(TIMEOUT, put).await;
    committed.expect("the transfer is throttled");
    absence.wait_for_keys(0..25).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn rebuild_of_a_missing_replica_skips_the_rate_limit() {
    // At this rate, the transfer would take ten minutes.
    let options = |options: &mut NodeOptions| {
        short_log(options);
        options.catch_up_bytes_per_second = 10 << 10;
    };
    let mut absence = Absence::new(options, 0..1, 1..25).await;
    let leader = &absence.cluster.nodes[&absence.leader];
    let voters = [absence.leader, absence.cluster.other_than(absence.leader)];
    leader.change_voters(ONE, voters.into()).await.unwrap();
    absence.cluster.start(absence.absent).await;
    absence.wait_for_keys(0..25).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn meta_group_does_not_wait_for_transfers_of_shards() {
    let cluster = Cluster::new(1, |_| {}).await;
    cluster.put(ShardId::META, 1, b"directory").await;
    let leader = cluster.leader(ShardId::META).await;
    let _transfers = cluster.nodes[&leader].inner.snapshots.occupy().await;
    // The second replica of a group is always filled by a transfer.
    let filled = tokio::time::timeout(TIMEOUT, cluster.add_voters(ShardId::META));
    filled.await.expect("the transfer waits for a permit");
    cluster.wait_for_value(ShardId::META, 1, b"directory").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn staging_store_is_deleted_once_the_replica_follows_the_log() {
    let mut cluster = Cluster::with_three_replicas(|_| {}).await;
    let follower = cluster.other_than(cluster.leader(ONE).await);
    let state = Arc::clone(&cluster.nodes[&follower].inner.group(ONE).unwrap().state);
    cluster.put(ONE, 1, b"before").await;
    cluster.wait_for_value(ONE, 1, b"before").await;
    let group = cluster.nodes[&follower].inner.group(ONE).unwrap();
    // So that it is not deleted before the restart.
    group.discard_needless_transfer().await;
    drop(group);
    drop(state.open_staging(StagingBase::OwnState).unwrap());
    let folder = state.staging_folder();
    drop(state);
    cluster.stop(follower).await;
    cluster.start(follower).await;
    assert!(folder.exists(), "a restart keeps it");
    cluster.put(ONE, 2, b"after").await;
    eventually(TIMEOUT, "its deletion", async || !folder.exists()).await;
    let kept = value(&*cluster.group(follower, ONE), 1);
    assert_eq!(kept.as_deref(), Some(&b"before"[..]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn replica_reports_changes_only_after_its_catch_up() {
    let mut absence = Absence::new(short_log, 0..1, 1..25).await;
    let breaks = Arc::clone(&absence.cluster.snapshots);
    breaks.after_bytes.store(1, Ordering::Relaxed);
    absence.cluster.start(absence.absent).await;
    let replica = absence.cluster.group(absence.absent, ONE);
    eventually(TIMEOUT, "the lag", async || !replica.capabilities().reports_changes()).await;
    assert!(replica.capabilities().can_serve());
    breaks.after_bytes.store(u64::MAX, Ordering::Relaxed);
    eventually(TIMEOUT, "its end", async || replica.capabilities().reports_changes()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn log_only_replica_that_cannot_be_rebuilt_stops_at_the_log_limit() {
    let mut cluster = Cluster::with_three_replicas(short_log).await;
    let id = cluster.other_than(cluster.leader(ONE).await);
    cluster.put(ONE, 0, &content(0)).await;
    cluster.wait_for_value(ONE, 0, &content(0)).await;
    let replica = cluster.nodes[&id].inner.group(ONE).unwrap();
    let flushed = replica.state().flush().unwrap().index();
    eventually(TIMEOUT, "the purge", async || {
        replica.purge_log(replica.state().flushed());
        replica.log().purged_index() >= flushed
    })
    .await;
    drop(replica);
    cluster.stop(id).await;
    fs::remove_file(cluster.path(id).join("groups/1/current")).unwrap();
    cluster.snapshots.after_bytes.store(1, Ordering::Relaxed);
    cluster.start(id).await;
    let status = || cluster.group(id, ONE).status();
    for key in 1..16 {
        cluster.put(ONE, key, &content(key)).await;
        let index = cluster.commit_position(ONE).await.index;
        eventually(TIMEOUT, "the entry", async || status().last_index >= index).await;
    }
    let scrubbers = Scrubbers::start(cluster.nodes.values());
    eventually(TIMEOUT, "the stop", async || match status().role {
        RaftRole::Stopped { cause } => cause.contains("store.log_max"),
        _ => false,
    })
    .await;
    cluster.put(ONE, 99, b"after").await;
    let (node, position) = (&cluster.nodes[&id], cluster.commit_position(ONE).await);
    node.remove_replica(ONE, position).await.unwrap();
    assert!(node.has_quarantined_files().unwrap());
    scrubbers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn learner_refuses_a_copy_that_would_fill_its_disk() {
    let options = |options: &mut NodeOptions| {
        short_log(options);
        options.disk_reserve_bytes = 1_000;
    };
    let cluster = Cluster::new(1, options).await;
    let leader = cluster.leader(ONE).await;
    let id = cluster.other_than(leader);
    let node = &cluster.nodes[&id];
    cluster.set_free_bytes(id, 1 << 20);
    for key in 0..25 {
        cluster.put(ONE, key, &content(key)).await;
    }
    let group = cluster.group(leader, ONE);
    eventually(TIMEOUT, "compaction", async || group.status().purged_index > 4).await;
    eventually(TIMEOUT, "a sample", async || node.status().disk_free_bytes == 1 << 20).await;
    let position = cluster.commit_position(ONE).await;
    node.add_replica(ONE, position).await.unwrap();
    cluster.nodes[&leader].add_learner(ONE, id).await.unwrap();
    let error = || node.status().catch_ups.pop().and_then(|status| status.last_error);
    let is_refused = || error().is_some_and(|error| error.contains("would fill the disk"));
    eventually(TIMEOUT, "the refusal", async || is_refused()).await;
    cluster.set_free_bytes(id, u64::MAX);
    cluster.wait_for_value(ONE, 24, &content(24)).await;
}
