//! Tests of reading a replica for a backup.

use std::time::Duration;

use bytes::Bytes;
use mailrook_kv::{KeySpace, ReadView, ScanDirection};
use mailrook_test_wait::eventually;
use mailrook_types::ShardId;

use super::{
    machine::{command, count},
    start,
    test_cluster::Cluster,
    test_cluster::TIMEOUT,
};
use crate::{CommittedEntries, CommittedEntry, Node};

const ONE: ShardId = ShardId(1);

fn read_log(node: &Node, after: u64, bytes_max: usize) -> Vec<CommittedEntry> {
    match node.export_log(ONE, after, bytes_max).unwrap() {
        CommittedEntries::Read(entries) => entries,
        CommittedEntries::Purged { last_index } => panic!("purged up to {last_index}"),
    }
}

async fn propose(node: &Node, keys: std::ops::Range<u64>, len: usize) {
    let group = node.group(ONE).unwrap();
    let value = vec![7; len];
    let proposals = keys.map(|key| group.propose(command(key, &value)));
    futures::future::try_join_all(proposals).await.unwrap();
}

fn pairs(state: &dyn ReadView) -> usize {
    let mut pairs = 0;
    let mut visit = |_: &[u8], _: &[u8]| {
        pairs += 1;
        std::ops::ControlFlow::Continue(())
    };
    state.scan(KeySpace::Body, &[], &[0xff], ScanDirection::Forward, &mut visit).unwrap();
    pairs
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_goes_on_where_the_state_ends() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    propose(&node, 0..20, 100).await;
    let mut position = None;
    node.export_state(ONE, &mut |state, at| {
        // What comes meanwhile is not seen.
        let written = node.group(ONE).unwrap();
        let later = written.propose(command(20, b"later"));
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(later)).unwrap();
        assert_eq!((count(state).unwrap(), pairs(state)), (20, 20));
        position = Some(at);
    })
    .unwrap();
    let position = position.unwrap();
    let later = read_log(&node, position.index, usize::MAX);
    assert_eq!(later.len(), 1);
    assert_eq!(later[0].index, position.index + 1);
    assert_eq!(later[0].term, position.term);
    assert!(later[0].time_ms >= position.time_ms);
    assert_eq!(later[0].command, Some(command(20, b"later")));
    assert_eq!(read_log(&node, position.index + 1, usize::MAX), []);
    // All of it in parts, with the entries of the engine.
    let (mut after, mut commands): (u64, Vec<Bytes>) = (0, Vec::new());
    loop {
        let part = read_log(&node, after, 500);
        let Some(last) = part.last() else { break };
        assert!(part.len() < 10, "{}", part.len());
        assert_eq!(part[0].index, after + 1);
        after = last.index;
        commands.extend(part.into_iter().filter_map(|entry| entry.command));
    }
    assert_eq!(commands.len(), 21);
    assert!(node.export_log(ShardId(9), 0, 1).is_err());
    node.shutdown().await;
    assert!(node.export_state(ONE, &mut |_, _| ()).is_err());
}

/// Waits until the log before `index` is purged.
async fn wait_purged(node: &Node, index: u64) {
    let is_purged = || matches!(node.export_log(ONE, 0, 1), Ok(CommittedEntries::Purged { last_index }) if last_index >= index);
    eventually(TIMEOUT, "the purge", async || is_purged()).await;
}

#[tokio::test]
async fn the_log_waits_for_a_backup_but_not_for_ever() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    node.keep_log_after(ONE, Some(0));
    propose(&node, 0..20, 100).await;
    let flush = || node.inner.group(ONE).unwrap().state().flush().unwrap();
    flush();
    // Another group is compacted meanwhile, so this one was looked at, too.
    let other = node.group(ShardId(2)).unwrap();
    other.propose(command(1, b"")).await.unwrap();
    node.inner.group(ShardId(2)).unwrap().state().flush().unwrap();
    while !matches!(node.export_log(ShardId(2), 0, 1), Ok(CommittedEntries::Purged { .. })) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let last = read_log(&node, 0, usize::MAX).pop().unwrap().index;
    node.keep_log_after(ONE, Some(last));
    wait_purged(&node, last).await;
    // Nobody fetches more than the log's limit, 8 MiB.
    // It consists of files of 1 MiB, and a new one begins with the next write.
    for first in 0..20 {
        propose(&node, first * 5..first * 5 + 5, 110_000).await;
    }
    flush();
    wait_purged(&node, last + 60).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unarchived_entries_survive_the_second_replica() {
    let cluster = Cluster::new(1, |_| {}).await;
    let node = &cluster.nodes[&cluster.leader(ONE).await];
    node.keep_log_after(ONE, Some(0));
    propose(node, 0..20, 100).await;
    let last = node.inner.group(ONE).unwrap().state().applied().index();
    let commands = || {
        let entries = (0..last).map(|after| read_log(node, after, 1).remove(0));
        Vec::from_iter(entries.map(|entry| (entry.index, entry.command)))
    };
    let before = commands();
    cluster.add_voters(ONE).await;
    assert_eq!(commands(), before);

    // The next purge deletes them.
    let group = node.inner.group(ONE).unwrap();
    propose(node, 20..21, 100).await;
    group.state().flush().unwrap();
    group.purge_log(group.state().flushed());
    wait_purged(node, last).await;
}

#[tokio::test]
async fn a_later_flush_does_not_extend_a_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    node.keep_log_after(ONE, Some(0));
    let group = node.inner.group(ONE).unwrap();
    propose(&node, 0..5, 100).await;
    let archived = group.state().flush().unwrap();
    let index = archived.index();
    // A skipped command, for example, flushes between the decision and the compaction.
    propose(&node, 5..7, 100).await;
    group.state().flush().unwrap();
    group.compact_log(archived);
    wait_purged(&node, index).await;
    assert_eq!(read_log(&node, index, usize::MAX).len(), 2);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_retained_for_a_backup_survive_a_restart() {
    let mut cluster = Cluster::new(1, |_| {}).await;
    let id = cluster.leader(ONE).await;
    let node = &cluster.nodes[&id];
    node.keep_log_after(ONE, Some(0));
    propose(node, 0..5, 100).await;
    let after = node.inner.group(ONE).unwrap().state().applied().index() - 1;
    let before = read_log(node, after, 1);
    cluster.add_voters(ONE).await;
    cluster.stop(id).await;
    cluster.start(id).await;
    assert_eq!(read_log(&cluster.nodes[&id], after, 1), before);
}

#[tokio::test]
async fn blank_entry_is_not_dated_after_the_next_command() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    node.keep_log_after(ONE, Some(0));
    propose(&node, 0..1, 100).await;
    tokio::time::sleep(Duration::from_millis(5)).await;
    propose(&node, 1..2, 100).await;
    let last = node.inner.group(ONE).unwrap().state().applied().index();
    let times = Vec::from_iter((0..last).map(|after| read_log(&node, after, 1)[0].time_ms));
    assert!(times.is_sorted(), "{times:?}");
    node.shutdown().await;
}

#[tokio::test]
async fn archived_log_is_flushed_and_compacted_long_before_it_is_full() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    node.keep_log_after(ONE, Some(0));
    propose(&node, 0..11, 100_000).await;
    propose(&node, 11..22, 100_000).await;
    assert!((25..50).contains(&node.log_written_percent()));
    let last = node.inner.group(ONE).unwrap().state().applied().index();
    node.keep_log_after(ONE, Some(last));
    let purged = tokio::time::timeout(Duration::from_secs(30), wait_purged(&node, 1)).await;
    node.shutdown().await;
    purged.unwrap();
}

#[tokio::test]
async fn entries_purged_for_a_full_follower_stay_until_archived_or_erased() {
    for is_erased in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let node = start(dir.path()).await;
        node.keep_log_after(ONE, Some(0));
        propose(&node, 0..5, 100).await;
        let group = node.inner.group(ONE).unwrap();
        let flushed = group.state().flush().unwrap();
        let last = flushed.index();
        group.compact_log_for_follower();
        eventually(TIMEOUT, "the purge", async || group.log().purged_index() == last).await;
        assert_eq!(read_log(&node, last - 5, usize::MAX).len(), 5);

        // Neither needs a new entry.
        match is_erased {
            true => group.purge_log(flushed),
            false => node.keep_log_after(ONE, Some(last)),
        }
        wait_purged(&node, last).await;
        node.shutdown().await;
    }
}
