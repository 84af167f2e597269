//! Tests of commands that take long to apply.

use std::time::Duration;

use bytes::Bytes;
use futures::poll;
use tempfile::NamedTempFile;
use tokio::time::{sleep, timeout};

use super::{
    machine::{LARGE, command, count},
    start,
    test_cluster::{Cluster, ONE, TIMEOUT},
};
use crate::ConsensusGroup;

/// Returns a command that runs until the file is dropped.
fn large_command() -> (Bytes, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    (command(LARGE, file.path().to_str().unwrap().as_bytes()), file)
}

async fn wait_until_busy(group: &dyn ConsensusGroup) {
    let busy = async {
        while !group.is_busy() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, busy).await.unwrap();
}

/// The runtime has one thread.
#[tokio::test]
async fn large_command_blocks_neither_the_worker_nor_earlier_replies() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let group = node.group(ONE).unwrap();
    let (large, running) = large_command();
    let mut proposals =
        [command(1, b"before"), large, command(2, b"after")].map(|command| group.propose(command));
    for proposal in &mut proposals {
        assert!(poll!(proposal).is_pending());
    }
    let [before, large, after] = proposals;
    before.await.unwrap();
    wait_until_busy(&*group).await;
    assert_eq!(group.read(count).unwrap().unwrap(), 1);
    drop(running);
    assert_eq!(*large.await.unwrap(), 2u64.to_be_bytes());
    assert_eq!(*after.await.unwrap(), 3u64.to_be_bytes());
    node.shutdown().await;
}

#[tokio::test]
async fn abandoned_command_keeps_its_turn_and_small_commands_pass_the_queue() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let group = node.group(ONE).unwrap();
    let (large, running) = large_command();
    let mut abandoned = group.propose(large.clone());
    assert!(poll!(&mut abandoned).is_pending());
    wait_until_busy(&*group).await;
    drop(abandoned);
    let (mut queued, mut small) = (group.propose(large), group.propose(command(1, b"small")));
    assert!(poll!(&mut queued).is_pending() && poll!(&mut small).is_pending());
    assert_eq!(group.load().waiting, 1);
    drop(running);
    assert_eq!(*small.await.unwrap(), 2u64.to_be_bytes());
    assert_eq!(*queued.await.unwrap(), 3u64.to_be_bytes());
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_barrier_waits_behind_a_large_command() {
    // The long run also outlasts the barrier's timeout.
    let wait_ms = std::env::var_os("MAILROOK_LONG").map_or(200, |_| 5500);
    let cluster = Cluster::with_three_replicas(|_| {}).await;
    cluster.put(ONE, 1, b"before").await;
    let group = cluster.group(cluster.leader(ONE).await, ONE);
    let term = group.status().term;
    let (large, running) = large_command();
    let reader = async {
        wait_until_busy(&*group).await;
        let mut barrier = group.read_barrier();
        let early = timeout(Duration::from_millis(wait_ms), &mut barrier).await;
        assert!(early.is_err(), "{early:?}");
        drop(running);
        barrier.await
    };
    tokio::try_join!(group.propose(large), reader).unwrap();
    assert_eq!(group.status().term, term);
    assert_eq!(group.load().busiest[0].command, "COPY");
}
