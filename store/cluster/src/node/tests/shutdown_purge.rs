//! Tests of the log's purge at a graceful shutdown.

use std::{path::Path, time::Duration};

use super::{
    data_dirs::{ONE, applied, files_of, image_of, log_files},
    machine::command,
    start,
    test_cluster::Cluster,
};
use crate::{CommittedEntries, Node};

const COMMANDS: u64 = 20;
const VALUE: &[u8] = &[7; 100_000];

async fn filled(dir: &Path) -> Node {
    let node = start(dir).await;
    let group = node.group(ONE).unwrap();
    for key in 0..COMMANDS {
        group.propose(command(key, VALUE)).await.unwrap();
    }
    node
}

fn log_bytes(dir: &Path) -> u64 {
    let files = log_files(dir).into_iter().chain(files_of(dir, "rewrite"));
    files.map(|file| file.metadata().unwrap().len()).sum()
}

#[tokio::test]
async fn single_server_deletes_its_flushed_log() {
    let dir = tempfile::tempdir().unwrap();
    let node = filled(dir.path()).await;
    node.shutdown_and_purge_log().await;
    assert!(log_bytes(dir.path()) < VALUE.len() as u64);
    let clean_stop = (node.inner.dir).read_clean_stop(node.inner.hard_state.generation());
    assert!(clean_stop.is_some());
    drop(node);

    // The log continues, and is replayed after a crash.
    let node = start(dir.path()).await;
    let group = node.group(ONE).unwrap();
    group.propose(command(COMMANDS, b"x")).await.unwrap();
    assert_eq!(applied(image_of(dir.path()).path()).await, COMMANDS + 1);
    node.shutdown().await;
}

#[tokio::test]
async fn unarchived_entries_survive_the_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let node = filled(dir.path()).await;
    node.keep_log_after(ONE, Some(5));
    node.shutdown_and_purge_log().await;
    drop(node);
    let node = start(dir.path()).await;
    let read = node.export_log(ONE, 5, 1).unwrap();
    assert!(matches!(read, CommittedEntries::Read(entries) if entries[0].index == 6));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unarchived_entries_survive_a_replica_restart_and_the_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let node = filled(dir.path()).await;
    node.keep_log_after(ONE, Some(5));
    node.inner.group(ONE).unwrap().stop("test");
    let restarted = async {
        while !node.inner.group(ONE).unwrap().is_running() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let restarted = tokio::time::timeout(Duration::from_secs(60), restarted).await;
    restarted.expect("the replica is restarted");
    node.shutdown_and_purge_log().await;
    drop(node);
    let node = start(dir.path()).await;
    let read = node.export_log(ONE, 5, 1).unwrap();
    assert!(matches!(read, CommittedEntries::Read(entries) if entries[0].index == 6));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicated_entries_survive_the_shutdown() {
    let cluster = Cluster::with_three_replicas(|options| options.log_bytes_max = 16 << 20).await;
    for key in 0..COMMANDS {
        cluster.put(ONE, key, VALUE).await;
    }
    let leader = cluster.leader(ONE).await;
    let node = &cluster.nodes[&leader];
    let groups = node.inner.groups();
    assert!(crate::node::shutdown_purge::is_due(&node.inner, &groups));
    node.shutdown_and_purge_log().await;
    assert!(log_bytes(&cluster.path(leader)) > COMMANDS * VALUE.len() as u64);
}
