//! Tests of garbage collection, and of the erasure of deleted data.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use mailrook_test_wait::eventually;

use super::{
    machine::{DELETE, command, machines, value},
    opening, options, parts, start,
    test_cluster::{Cluster, ONE, TIMEOUT},
};
use crate::{
    ErasureFailures, Node, NodeEnvironment, ReplicaGarbage, group::raft::wall_clock_ms,
    node::garbage::GarbagePolicy,
};

const MARKER: &[u8] = b"deleted-7c1e0b6f";
const DAY_MS: i64 = 86_400_000;

/// Policy without noticeable waits.
pub(super) fn eager() -> GarbagePolicy {
    GarbagePolicy {
        tick: Duration::from_millis(50),
        turn: Duration::from_millis(300),
        overdue_grace: Duration::ZERO,
        ..GarbagePolicy::default()
    }
}

fn eager_parts() -> NodeEnvironment {
    NodeEnvironment { garbage: eager(), ..parts() }
}

/// Suffixes of the files under `dir` that contain the marker.
fn files_with_marker(dir: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mut folders = vec![dir.to_owned()];
    while let Some(folder) = folders.pop() {
        let paths = match fs::read_dir(&folder) {
            // The running node has removed a temporary directory meanwhile.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && folder != dir => continue,
            listing => listing.unwrap(),
        };
        for path in paths.map(|entry| entry.unwrap().path()).collect::<Vec<PathBuf>>() {
            // A folder, or a file that was replaced meanwhile, has no bytes.
            let bytes = fs::read(&path).unwrap_or_default();
            if path.is_dir() {
                folders.push(path);
            } else if bytes.windows(MARKER.len()).any(|window| window == MARKER) {
                found.push(path.extension().unwrap_or_default().display().to_string());
            }
        }
    }
    found.sort();
    found.dedup();
    found
}

async fn put(node: &Node, key: u64, value: &[u8]) {
    let group = node.group(ONE).unwrap();
    group.propose(command(key, value)).await.unwrap();
}

fn flush(node: &Node) {
    node.inner.group(ONE).unwrap().state().flush().unwrap();
}

/// Stores the marker in a table and in a blob file with far more live data, and deletes it.
async fn store_and_delete_marker(node: &Node) {
    put(node, 1, MARKER).await;
    put(node, 2, &MARKER.repeat(64)).await;
    put(node, 3, &[7; 256 << 10]).await;
    flush(node);
    for key in [1u64, 2] {
        put(node, DELETE, &key.to_be_bytes()).await;
    }
}

async fn erase(node: &Node, id: u64, index: u64) -> ErasureFailures {
    eventually(3 * TIMEOUT, "the erasure", async || {
        let failures = node.poll_erasure(id, &BTreeMap::from([(ONE, index)]));
        failures.ok_or_else(|| format!("{:?}", node.status()))
    })
    .await
}

async fn wait_for_garbage(node: &Node, is_reached: impl Fn(&ReplicaGarbage) -> bool) {
    eventually(TIMEOUT, "the amount of garbage", async || {
        let replicas = node.status().garbage.replicas;
        let is_found = replicas.iter().any(|replica| replica.shard == ONE && is_reached(replica));
        is_found.then_some(()).ok_or_else(|| format!("{replicas:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn forced_erasure_leaves_deleted_data_in_no_file_of_any_replica() {
    let mut cluster = Cluster::with_three_replicas(|_| {}).await;
    let leader = cluster.leader(ONE).await;
    store_and_delete_marker(&cluster.nodes[&leader]).await;
    assert_eq!(files_with_marker(&cluster.path(leader)), ["blob", "raftlog", "sst"]);
    let index = cluster.group(leader, ONE).status().applied_index;
    for id in cluster.ids() {
        assert_eq!(erase(&cluster.nodes[&id], 1, index).await, ErasureFailures::new());
        assert_eq!(files_with_marker(&cluster.path(id)), [""; 0], "{id}");
    }
    // The rewritten log is complete.
    cluster.put(ONE, 4, b"after").await;
    for id in cluster.ids() {
        cluster.crash(id);
        cluster.start(id).await;
    }
    cluster.wait_for_value(ONE, 4, b"after").await;
    cluster.wait_for_value(ONE, 3, &[7; 256 << 10]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deadline_starts_an_erasure_that_reports_its_delay_and_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let open = async |ahead_ms: i64| {
        let clock = move || wall_clock_ms() + ahead_ms;
        let parts = eager_parts().with_wall_clock(clock);
        opening::open(options(dir.path()), machines(), parts).await.unwrap()
    };
    let node = open(0).await;
    store_and_delete_marker(&node).await;
    let replica = node.inner.group(ONE).unwrap();
    // A checkpoint keeps the old files, as during a snapshot transfer. Under this name a start leaves it alone.
    let checkpoint = replica.state().checkpoint_folder("").with_file_name("kept");
    replica.state().checkpoint(&checkpoint).unwrap();
    drop(replica);
    wait_for_garbage(&node, |replica| !replica.is_overdue).await;
    node.shutdown().await;

    let node = open(31 * DAY_MS).await;
    let due_ms = node.wall_clock_ms() - DAY_MS;
    wait_for_garbage(&node, |replica| {
        let reason = replica.waits_because.as_deref().unwrap_or_default();
        replica.is_overdue && reason.contains("snapshot transfer")
    })
    .await;
    assert!(files_with_marker(&checkpoint).contains(&"blob".to_owned()));
    node.shutdown().await;

    fs::remove_dir_all(&checkpoint).unwrap();
    let node = open(31 * DAY_MS).await;
    wait_for_garbage(&node, |replica| replica.erased_until_ms > due_ms && !replica.is_overdue)
        .await;
    assert_eq!(files_with_marker(dir.path()), [""; 0]);
    let written = node.status().garbage.written_bytes;
    assert!(written < 256 << 10, "{written} bytes: the bodies were copied again");
    assert_eq!(value(&*node.group(ONE).unwrap(), 3), Some(vec![7; 256 << 10]));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn late_erasure_gives_the_backup_time_before_it_cuts_the_log() {
    const WAIT: Duration = Duration::from_secs(3);
    let dir = tempfile::tempdir().unwrap();
    let (mut options, mut parts) = (options(dir.path()), eager_parts());
    options.erase_within = Duration::from_millis(1);
    parts.garbage.forced_wait_max = WAIT;
    let started = Instant::now();
    let node = opening::open(options, machines(), parts).await.unwrap();
    node.keep_log_after(ONE, Some(0));
    put(&node, 1, b"not archived").await;
    let status = || node.group(ONE).unwrap().status();
    let index = status().applied_index;
    while status().purged_index < index {
        assert!(started.elapsed() < 3 * TIMEOUT, "{:?}", node.status());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(started.elapsed() >= WAIT);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn forced_erasure_names_a_replica_whose_reader_keeps_deleted_data() {
    let dir = tempfile::tempdir().unwrap();
    let mut parts = parts();
    parts.garbage.forced_wait_max = Duration::from_secs(5);
    let node = opening::open(options(dir.path()), machines(), parts).await.unwrap();
    put(&node, 9, b"before the reader").await;
    let group = node.group(ONE).unwrap();
    let (reading, is_reading) = tokio::sync::oneshot::channel();
    let (finish, finished) = std::sync::mpsc::channel::<()>();
    let reader = std::thread::spawn(move || {
        let read = group.read(|_| reading.send(()).map(|()| finished.recv()));
        assert!(read.is_ok());
    });
    is_reading.await.unwrap();
    store_and_delete_marker(&node).await;
    let failures = erase(&node, 1, 0).await;
    assert!(failures[&ONE].contains("long read"), "{failures:?}");
    drop(finish);
    reader.join().unwrap();
    assert_eq!(erase(&node, 2, 0).await.get(&ONE), None);
    assert_eq!(files_with_marker(dir.path()), [""; 0]);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn shard_with_a_file_for_each_flush_heals_at_the_configured_rate() {
    const FILES: u64 = 260;
    const RATE: u64 = 512 << 10;
    let dir = tempfile::tempdir().unwrap();
    let mut idle = parts();
    idle.garbage.tick = Duration::MAX;
    let node = opening::open(options(dir.path()), machines(), idle).await.unwrap();
    for key in 0..FILES {
        put(&node, key, &[key as u8; 4 << 10]).await;
        flush(&node);
    }
    let usage = node.inner.group(ONE).unwrap().state().blob_usage().unwrap();
    assert_eq!(usage.files, FILES);
    node.shutdown().await;

    let mut options = options(dir.path());
    options.garbage_bytes_per_second = RATE;
    let started = Instant::now();
    let node = opening::open(options, machines(), eager_parts()).await.unwrap();
    wait_for_garbage(&node, |replica| replica.blob_files == 1).await;
    // The next step, of a forced erasure, comes after the pause.
    assert_eq!(erase(&node, 1, 0).await, ErasureFailures::new());
    assert!(started.elapsed().as_secs() >= FILES * (4 << 10) / RATE);
    node.shutdown().await;

    let node = start(dir.path()).await;
    let group = node.group(ONE).unwrap();
    assert!((0..FILES).all(|key| value(&*group, key) == Some(vec![key as u8; 4 << 10])));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_collection_without_space_is_reported_until_there_is_some() {
    let mut cluster = Cluster::new(0, |_| {}).await;
    cluster.restart_with_garbage_policy(eager()).await;
    let id = cluster.leader(ONE).await;
    for key in 0..12 {
        cluster.put(ONE, key, &[7; 256 << 10]).await;
    }
    flush(&cluster.nodes[&id]);
    cluster.set_free_bytes(id, 1 << 20);
    for key in 0..6u64 {
        cluster.put(ONE, DELETE, &key.to_be_bytes()).await;
    }
    let node = &cluster.nodes[&id];
    flush(node);
    wait_for_garbage(node, |replica| {
        let error = replica.error.as_deref().unwrap_or_default();
        error.contains("needs 2 MB of disk space") && replica.garbage_bytes > 1 << 20
    })
    .await;
    cluster.set_free_bytes(id, u64::MAX);
    wait_for_garbage(node, |replica| replica.error.is_none() && replica.blob_bytes < 2 << 20).await;
}
