//! Tests of groups that lost their quorum for good.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::{NodeId, ShardId};
use tempfile::TempDir;

use super::{
    machine::{command, count, machines, value},
    start,
    test_cluster::{Cluster, ONE, TIMEOUT},
};
use crate::{
    CommitPosition, DataDirImport, ImportPosition, ImportedEntry, LogAnchor, NodeOpenError,
    QuorumRecovery, ReplicaReport, import_folder,
};

/// Key of the command that a recovery puts first.
const FIRST: u64 = 99;

/// Directory of a stopped node, whose replica of [`ONE`] has applied the keys 1 to 3.
struct Stopped {
    dir: TempDir,
    /// The replica as the node left it.
    end: ReplicaReport,
}

impl Stopped {
    async fn new() -> Stopped {
        let dir = tempfile::tempdir().unwrap();
        let node = start(dir.path()).await;
        for key in 1..=3 {
            node.group(ONE).unwrap().propose(command(key, b"letter")).await.unwrap();
        }
        node.shutdown().await;
        drop(node);
        Stopped { end: with_recovery(dir.path(), |recovery| report(recovery)), dir }
    }

    /// Entry that is `offset` entries after the replica's last. Its key is also its age.
    fn entry(&self, offset: u64, key: u64) -> ImportedEntry {
        ImportedEntry {
            index: self.end.last_index + offset,
            term: self.end.last_term,
            time_ms: self.end.log_time_ms + key.cast_signed(),
            command: command(key, b"letter"),
        }
    }

    /// Recovers the group with these batches, of which `None` is unreadable. Returns the error, if
    /// any, and the replica as the next process finds it.
    fn recover(&self, batches: Vec<Option<Vec<ImportedEntry>>>) -> (Option<String>, ReplicaReport) {
        let unreadable = || NodeOpenError::Options("unreadable".to_owned());
        let batches = batches.into_iter().map(|batch| batch.ok_or_else(unreadable));
        let result = with_recovery(self.dir.path(), |recovery| {
            recovery.recover_after(ONE, self.end.term, batches, |_, _| {
                Ok(vec![command(FIRST, b"first")])
            })
        });
        let replica = with_recovery(self.dir.path(), |recovery| report(recovery));
        (result.err().map(|error| error.to_string()), replica)
    }

    /// Gives the log the keys 11 to 13, which are not applied, by a recovery that fails half way.
    fn add_tail(&self) -> Vec<ImportedEntry> {
        let tail = vec![self.entry(1, 11), self.entry(2, 12), self.entry(3, 13)];
        let (error, replica) = self.recover(vec![Some(tail.clone()), None]);
        assert!(error.unwrap().contains("unreadable"));
        assert_eq!((replica.last_index, replica.applied), (tail[2].index, self.end.applied));
        assert_eq!(replica.recovery_count(), 0);
        tail
    }

    /// Starts the node, and checks that it has applied exactly these keys, each once.
    async fn assert_applied(&self, keys: &[u64]) {
        let node = start(self.dir.path()).await;
        let group = node.group(ONE).unwrap();
        group.propose(command(FIRST + 1, b"new")).await.unwrap();
        let found = (1..=FIRST).filter(|key| value(&*group, *key).is_some());
        assert_eq!(Vec::from_iter(found), keys);
        assert_eq!(group.read(|view| count(view).unwrap()).unwrap(), keys.len() as u64 + 1);
        drop(group);
        node.shutdown().await;
    }
}

fn with_recovery<T>(dir: &Path, work: impl FnOnce(&mut QuorumRecovery) -> T) -> T {
    let mut recovery = QuorumRecovery::open(dir).unwrap();
    let result = work(&mut recovery);
    recovery.close();
    result
}

fn report(recovery: &QuorumRecovery) -> ReplicaReport {
    recovery.replicas().unwrap().into_iter().find(|replica| replica.shard == ONE).unwrap()
}

/// Checks that the quarantine has one replica of [`ONE`], with tables, and with `command` in its log.
fn assert_quarantined(dir: &Path, command: &[u8]) {
    let folder = dir.join("quarantine/group-1-1");
    let current = fs::read_to_string(folder.join("current")).unwrap();
    assert!(folder.join(current.trim()).join("CURRENT").exists());
    let log = fs::read(folder.join("raft-log")).unwrap();
    assert!(log.windows(command.len()).any(|bytes| bytes == command));
    assert!(!dir.join("quarantine/group-1-2").exists());
}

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

    // While the node waits for its peers, its status must not present the former voters as settled.
    cluster.change_options = |options| options.known_nodes = vec![NodeId(1), NodeId(2)];
    cluster.start(survivor).await;
    let status = cluster.group(survivor, ONE).status();
    assert!(status.changing || status.voters == [survivor.0], "{status:?}");
    cluster.crash(survivor);

    cluster.change_options = |_| {};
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
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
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

#[tokio::test(flavor = "multi_thread")]
async fn replica_takes_the_entries_that_it_lacks_once() {
    let node = Stopped::new().await;
    let later = |entry: ImportedEntry| ImportedEntry { term: entry.term + 1, ..entry };
    let blank = ImportedEntry { command: Default::default(), ..later(node.entry(2, 0)) };
    // The first batch begins with an applied entry, and the second overlaps it.
    let batches = vec![
        Some(vec![node.entry(0, 10), node.entry(1, 11), blank.clone()]),
        Some(vec![blank, later(node.entry(3, 13))]),
    ];
    let (error, recovered) = node.recover(batches.clone());
    assert_eq!((error, recovered.recovery_count()), (None, 1));
    assert_eq!(node.recover(batches), (None, recovered));
    node.assert_applied(&[1, 2, 3, 11, 13, FIRST]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_continues_after_a_failure_half_way() {
    let node = Stopped::new().await;
    let tail = node.add_tail();
    let (error, recovered) = node.recover(vec![Some(tail), Some(vec![node.entry(4, 14)])]);
    assert_eq!((error, recovered.recovery_count()), (None, 1));
    node.assert_applied(&[1, 2, 3, 11, 12, 13, 14, FIRST]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn matching_entries_keep_a_longer_tail() {
    let node = Stopped::new().await;
    node.add_tail();
    assert_eq!(node.recover(vec![Some(vec![node.entry(1, 11)])]).0, None);
    node.assert_applied(&[1, 2, 3, 11, 12, 13, FIRST]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn differing_entries_replace_an_unapplied_tail() {
    let node = Stopped::new().await;
    let tail = node.add_tail();
    // Only its timestamp tells the second entry from the replica's own.
    let batch = vec![node.entry(1, 11), node.entry(2, 22)];
    let (error, replica) = node.recover(vec![Some(batch.clone()), None]);
    assert!(error.is_some());
    assert_eq!(replica.last_index, tail[2].index, "a shorter log would count as damaged");
    assert_eq!(node.recover(vec![Some(batch)]).0, None);
    node.assert_applied(&[1, 2, 3, 11, 22, FIRST]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_that_do_not_continue_the_log_are_refused() {
    let node = Stopped::new().await;
    let later = ImportedEntry { term: node.end.last_term + 1, ..node.entry(1, 11) };
    for batch in [
        vec![node.entry(2, 12)],
        vec![node.entry(1, 11), node.entry(3, 13)],
        vec![later, node.entry(2, 12)],
    ] {
        let (error, replica) = node.recover(vec![Some(batch)]);
        assert!(error.unwrap().contains("does not continue the Raft log"));
        assert_eq!(replica, node.end);
    }
    node.assert_applied(&[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_is_read_only_after_a_matching_anchor() {
    let node = Stopped::new().await;
    let tail = node.add_tail();
    with_recovery(node.dir.path(), |recovery| {
        let replicas = recovery.surviving_replicas();
        let replica = replicas.iter().find(|replica| replica.shard() == ONE).unwrap();
        let after = |anchor| replica.entries_after(anchor).unwrap();
        let first = LogAnchor::from(&tail[0]);
        assert_eq!(after(node.end.applied.into()).unwrap(), tail);
        assert_eq!(after(first).unwrap(), tail[1..]);
        assert_eq!(after(LogAnchor { time_ms: None, ..first }).unwrap(), tail[1..]);
        assert_eq!(after(LogAnchor::from(&tail[2])), Some(Vec::new()));
        assert_eq!(after(LogAnchor { term: first.term + 1, ..first }), None);
        assert_eq!(after(LogAnchor::from(&node.entry(1, 21))), None);
        assert_eq!(after(LogAnchor::from(&node.entry(4, 14))), None);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_replica_is_installed_once() {
    let node = Stopped::new().await;
    let tail = node.add_tail();
    let work = tempfile::tempdir().unwrap();
    let restored = work.path().join("restored");
    let import = DataDirImport::open(&import_folder(&restored), &[ONE], "plan").unwrap();
    let group = import.group(ONE).unwrap();
    group.finish_records(ImportPosition { index: 2, term: 1, time_ms: 1_000 }).unwrap();
    let sealed = group.seal(|view, _| {
        view.put(KeySpace::Body, 7_u64.to_be_bytes().to_vec(), b"restored".to_vec());
        Ok::<(), KvError>(())
    });
    sealed.unwrap();
    let term = group.term();
    import.finish(&restored).unwrap();

    // The process dies after the installation, and again after the recovery.
    for recovers in [false, true, true] {
        with_recovery(node.dir.path(), |recovery| {
            recovery.install(ONE, &restored).unwrap();
            if recovers {
                recovery.recover_after(ONE, term, [], |_, _| Ok(Vec::new())).unwrap();
                let replica = report(recovery);
                assert!(replica.voters.iter().eq([&recovery.node_id()]));
                assert_eq!(replica.recovery_count(), 2);
            }
        });
    }
    assert_quarantined(node.dir.path(), &tail[2].command);
    let started = start(node.dir.path()).await;
    let group = started.group(ONE).unwrap();
    group.propose(command(8, b"new")).await.unwrap();
    let found = (1..=FIRST).filter(|key| value(&*group, *key).is_some());
    assert_eq!(Vec::from_iter(found), [7, 8]);
    drop(group);
    started.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn set_aside_replica_stays_stopped_and_its_log_is_quarantined() {
    let mut cluster = Cluster::with_three_replicas(|_| {}).await;
    let id = cluster.other_than(cluster.leader(ONE).await);
    cluster.nodes[&id].set_aside(ONE, true).await.unwrap();
    assert!(cluster.group(id, ONE).is_stopped());
    cluster.crash(id);
    cluster.start(id).await;
    assert!(cluster.group(id, ONE).is_stopped());
    assert!(!cluster.group(id, ShardId::META).is_stopped());

    cluster.nodes[&id].set_aside(ONE, false).await.unwrap();
    assert!(cluster.group(id, ONE).is_stopped(), "it runs again from the next start on");
    cluster.crash(id);
    cluster.start(id).await;
    cluster.put(ONE, 1, b"letter").await;
    cluster.wait_for_value(ONE, 1, b"letter").await;

    cluster.nodes[&id].set_aside(ONE, true).await.unwrap();
    cluster.nodes[&id].quarantine_replica(ONE).await.unwrap();
    assert_quarantined(&cluster.path(id), &command(1, b"letter"));
    // The mark has left with the replica.
    cluster.nodes[&id].add_replica(ONE, cluster.commit_position(ONE).await).await.unwrap();
    assert!(cluster.nodes[&id].surviving_replicas().iter().all(|of| !of.is_set_aside()));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_entries_that_were_neither_applied_nor_sent_are_of_unknown_fate() {
    for sent in 0..=3 {
        let stopped = Stopped::new().await;
        let tail = stopped.add_tail();
        let mut unknown = None;
        with_recovery(stopped.dir.path(), |recovery| {
            let batches = [Ok(tail[..sent].to_vec())];
            recovery.recover_after(ONE, stopped.end.term, batches, |replica, committed| {
                let found =
                    replica.try_entries_after(&*machines()(ONE), committed, |before, writes| {
                        let bodies = writes.iter().filter(|(space, ..)| *space == KeySpace::Body);
                        Ok((count(before).unwrap(), bodies.count()))
                    });
                unknown = Some(found.unwrap());
                Ok(Vec::new())
            })
        })
        .unwrap();
        let expected = if sent < 3 { (3 + sent as u64, 3 - sent) } else { (0, 0) };
        assert_eq!(unknown, Some(expected));
        stopped.assert_applied(&[1, 2, 3, 11, 12, 13]).await;
    }
}

fn give_up(dir: &Path) {
    with_recovery(dir, |recovery| recovery.give_up_replicas(&machines(), |_| true)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn former_tables_have_the_whole_log_and_seed_the_next_replica() {
    let stopped = Stopped::new().await;
    let (dir, tail) = (stopped.dir.path(), stopped.add_tail());
    give_up(dir);
    give_up(dir);
    let node = start(dir).await;
    assert_eq!(node.groups().count(), 0);
    let (store, position) =
        node.open_former_tables().unwrap().remove(&ONE).unwrap().opened.unwrap();
    assert_eq!((count(&*store).unwrap(), position.index), (6, tail[2].index));
    drop(store);

    let add = || node.add_replica(ONE, CommitPosition::default());
    assert!(add().await.unwrap_err().to_string().contains("not merged"));
    node.release_former_tables().unwrap();
    add().await.unwrap();
    assert!(dir.join("groups/1/staging/CURRENT").exists());
    assert!(node.delete_replaced_tables().unwrap(), "the new replica has not caught up");
    assert_eq!(fs::read_dir(dir.join("quarantine")).unwrap().count(), 0);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_is_recovered_from_former_tables_until_its_replica_has_caught_up() {
    for is_merged in [false, true] {
        let stopped = Stopped::new().await;
        let dir = stopped.dir.path();
        stopped.add_tail();
        give_up(dir);
        if is_merged {
            let node = start(dir).await;
            node.release_former_tables().unwrap();
            node.add_replica(ONE, CommitPosition::default()).await.unwrap();
            node.shutdown().await;
        }
        // The process dies after the first attempt.
        for _ in 0..2 {
            with_recovery(dir, |recovery| {
                recovery.reinstate(ONE).unwrap();
                recovery.recover_after(ONE, stopped.end.term, [], |_, _| Ok(Vec::new())).unwrap();
            });
        }
        stopped.assert_applied(&[1, 2, 3, 11, 12, 13]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn merged_tables_that_no_replica_replaces_are_quarantined() {
    let stopped = Stopped::new().await;
    let dir = stopped.dir.path();
    give_up(dir);
    let node = start(dir).await;
    node.release_former_tables().unwrap();
    node.remove_merged_tables(true).unwrap();
    assert!(dir.join("quarantine/group-1-1/current").exists());
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_of_the_former_history_can_be_created_again_once_it_is_forgotten() {
    let stopped = Stopped::new().await;
    give_up(stopped.dir.path());
    let node = start(stopped.dir.path()).await;
    node.release_former_tables().unwrap();
    assert!(node.create_group(ONE).await.unwrap_err().to_string().contains("previously had"));
    node.forget_former_group(ONE).unwrap();
    node.create_group(ONE).await.unwrap();
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_former_tables_are_quarantined_with_their_log() {
    let stopped = Stopped::new().await;
    let (dir, tail) = (stopped.dir.path(), stopped.add_tail());
    fs::remove_dir_all(dir.join("groups/1/state-1")).unwrap();
    give_up(dir);
    let node = start(dir).await;
    let tables = node.open_former_tables().unwrap().remove(&ONE).unwrap();
    assert!(tables.is_damaged && tables.opened.is_none());
    node.release_former_tables().unwrap();
    let log = fs::read(dir.join("quarantine/group-1-1/raft-log")).unwrap();
    assert!(log.windows(tail[2].command.len()).any(|bytes| *bytes == tail[2].command[..]));
    node.shutdown().await;
}
