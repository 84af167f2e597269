//! Tests of logs that do not fit the tables or the hard state.

use std::{fs, path::Path};

use mailrook_types::ShardId;

use super::{
    data_dirs::{ONE, applied, copy_dir, crashed, refused, stopped},
    machine::command,
    options, parts, start, try_start,
};
use crate::{
    QuorumRecovery,
    data_dir::{HardStateGuard, LogPosition, SavedVote, replace_file},
    group::raft::Entry,
    log::{
        RaftEngineLog, RaftEngineOptions, RaftLogRecordKey, RaftLogStore, RaftLogWrite,
        encode_entry, encode_log_id, encode_vote, log_id,
    },
    node::opened_data_dir::open_data_dir,
    startup_check::log_group_id,
    state::AppliedState,
};

/// Writes to a log that no node has open.
fn edit(dir: &Path, writes: Vec<RaftLogWrite>) {
    let log = RaftEngineLog::open(
        &dir.join("log"),
        &RaftEngineOptions { bytes_max: 8 << 20, file_bytes: Some(1 << 20) },
    );
    log.unwrap().write_synced(&writes).unwrap();
}

#[tokio::test]
async fn entries_replaced_by_a_snapshot_are_removed() {
    let dir = stopped(3).await;
    // The term is later than the first.
    let node = start(dir.path()).await;
    node.group(ONE).unwrap().propose(command(3, b"x")).await.unwrap();
    node.shutdown().await;
    let opened = open_data_dir(&options(dir.path()), parts(), false).unwrap();
    let states = opened.states.iter();
    let state = states.into_iter().find(|(shard, _)| *shard == ONE).unwrap();
    let applied_id = state.1.applied().log_id.unwrap();
    assert!(applied_id.leader_id.term > 1);
    opened.log.close();
    drop(opened);
    // The entries look as if a former leader had written on, on this node alone.
    let entry = |index| {
        encode_entry(&Entry { log_id: log_id(1, 1, index), payload: openraft::EntryPayload::Blank })
    };
    let conflicting = || RaftLogWrite::Append {
        group: log_group_id(ONE),
        entries: (applied_id.index..applied_id.index + 3).map(entry).collect(),
    };
    let refused_without = tempfile::tempdir().unwrap();
    copy_dir(dir.path(), refused_without.path());
    edit(refused_without.path(), vec![conflicting()]);
    refused(refused_without.path(), &["differs from the entry that the database applied"]).await;
    let installing = RaftLogWrite::PutRecord {
        group: log_group_id(ONE),
        key: RaftLogRecordKey::InstallingSnapshot,
        value: encode_log_id(&applied_id),
    };
    edit(dir.path(), vec![conflicting(), installing]);
    assert_eq!(applied(dir.path()).await, 4);
    let node = start(dir.path()).await;
    node.group(ONE).unwrap().propose(command(4, b"x")).await.unwrap();
    node.shutdown().await;
    assert_eq!(applied(dir.path()).await, 5);
}

#[tokio::test]
async fn lower_vote_is_refused() {
    let dir = stopped(3).await;
    let vote = |term| openraft::Vote { leader_id: log_id(term, 1, 0).leader_id, committed: true };
    let value = encode_vote(&vote(0));
    edit(
        dir.path(),
        vec![RaftLogWrite::PutRecord {
            group: log_group_id(ONE),
            key: RaftLogRecordKey::Vote,
            value,
        }],
    );
    refused(dir.path(), &["the log has a vote in term 0"]).await;
    // The reverse case is a lost record of a vote that was given.
    let dir = stopped(3).await;
    let hard_state = HardStateGuard::open(dir.path().join("witness")).unwrap();
    hard_state.raise_votes(&[(ONE, SavedVote { term: 99, node: 1, committed: false })]).unwrap();
    refused(dir.path(), &["the hard state file has a vote in term 99"]).await;
}

#[tokio::test]
async fn vote_missing_in_the_hard_state_is_added() {
    let dir = stopped(3).await;
    let vote = openraft::Vote { leader_id: log_id(99, 1, 0).leader_id, committed: false };
    edit(
        dir.path(),
        vec![RaftLogWrite::PutRecord {
            group: log_group_id(ONE),
            key: RaftLogRecordKey::Vote,
            value: encode_vote(&vote),
        }],
    );
    // The check runs before any group starts.
    let opened = open_data_dir(&options(dir.path()), parts(), false).unwrap();
    let known = opened.hard_state.content().groups[&ONE].vote;
    assert_eq!(known.map(|vote| vote.term), Some(99));
    opened.log.close();
}

#[tokio::test]
async fn replica_without_tables_or_membership_blocks_no_other_recovery() {
    let dir = stopped(3).await;
    let put = |key, value| RaftLogWrite::PutRecord { group: log_group_id(ONE), key, value };
    // Version 0.2.0 purges the log without recording the flushed position.
    let purge = vec![
        put(RaftLogRecordKey::LastPurged, encode_log_id(&log_id(1, 1, 2))),
        put(RaftLogRecordKey::Flushed, AppliedState::default().encode()),
    ];
    edit(dir.path(), purge);
    fs::remove_file(dir.path().join("groups/1/state-1/CURRENT")).unwrap();

    let recovery = QuorumRecovery::open(dir.path()).unwrap();
    let replicas = recovery.replicas().unwrap();
    let lost = replicas.iter().find(|it| it.shard == ONE).unwrap();
    assert!(!lost.has_tables && lost.table_damage.is_some(), "{lost:?}");
    // `recover` passes over replicas without content.
    assert!(lost.has_content(), "{lost:?}");
    recovery.recover(ONE, None).unwrap_err();
    recovery.recover(ShardId::META, None).unwrap();
    recovery.close();
}

#[tokio::test]
async fn log_shorter_than_the_hard_state_is_refused() {
    let dir = stopped(3).await;
    let hard_state = HardStateGuard::open(dir.path().join("witness")).unwrap();
    hard_state.raise_last_durable(&[(ONE, LogPosition { term: 1, index: 1000 })]).unwrap();
    refused(dir.path(), &["is known to have reached entry 1000"]).await;
}

#[tokio::test]
async fn log_behind_the_tables_is_refused() {
    // The shutdown flushes the tables; then the log of the earlier crash replaces the current one.
    let image = crashed(5).await;
    let old_log = tempfile::tempdir().unwrap();
    copy_dir(&image.path().join("log"), old_log.path());
    let node = start(image.path()).await;
    for key in 100..120 {
        node.group(ONE).unwrap().propose(command(key, b"x")).await.unwrap();
    }
    node.shutdown().await;
    fs::remove_dir_all(image.path().join("log")).unwrap();
    copy_dir(old_log.path(), &image.path().join("log"));
    let error = try_start(image.path()).await.err().unwrap().to_string();
    // The vote of the later start shows the difference first.
    assert!(error.contains("the Raft log's vote"), "{error}");
    // With that vote, the tables show it, if the hard state is as after a crash: not raised at the end.
    let path = image.path().join("witness");
    let mut hard_state = HardStateGuard::open(path.clone()).unwrap().content();
    let group = hard_state.groups.values_mut();
    group.for_each(|group| group.last_durable = None);
    replace_file(&path, &hard_state.encode()).unwrap();
    let writes = hard_state.groups.iter().map(|(shard, group)| {
        let vote = group.vote.unwrap();
        let vote = openraft::Vote {
            leader_id: log_id(vote.term, vote.node, 0).leader_id,
            committed: vote.committed,
        };
        RaftLogWrite::PutRecord {
            group: log_group_id(*shard),
            key: RaftLogRecordKey::Vote,
            value: encode_vote(&vote),
        }
    });
    edit(image.path(), writes.collect());
    refused(image.path(), &["but the database has applied entry"]).await;
}

#[tokio::test]
async fn log_compacted_beyond_the_tables_is_refused() {
    let dir = stopped(3).await;
    let value = encode_log_id(&log_id(1, 1, 500));
    let group = log_group_id(ONE);
    edit(
        dir.path(),
        vec![
            RaftLogWrite::PutRecord { group, key: RaftLogRecordKey::LastPurged, value },
            RaftLogWrite::Compact { group, first_kept: 501 },
        ],
    );
    refused(dir.path(), &["but the Raft log was purged up to 500"]).await;
}
