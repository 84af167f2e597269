//! Tests of snapshots between two replicas without a network: the tests pass the leader's messages on.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use mailrook_kv::{ApplyError, ApplyResult, KeySpace, StateMachine, StateView};
use mailrook_transport::SingleNodeNetwork;
use mailrook_types::{NodeId, ShardId};
use openraft::{EntryPayload, raft::AppendEntriesRequest};
use tokio::sync::broadcast;

use super::{
    Entry, LogCommand, RaftGroup, RaftGroupOptions, ReplicaOrigin,
    group_log::GroupLog,
    raft_group::config,
    replica_client::ReplicaClientFactory,
    replica_state::ReplicaState,
    snapshot::{SnapshotOffer, SnapshotSource, snapshot_meta},
    snapshot_sender::SnapshotSender,
    state_machine::GroupStateMachine,
    types::{Raft, Snapshot, SnapshotMeta, StoredMembership, Vote},
    wire::{WireLogId, WireVote},
};
use crate::{
    ConsensusGroup,
    data_dir::{DataDir, HardStateGuard},
    disk_reserve::{DiskReserve, FileSystemFreeSpace},
    log::{
        FatalLogErrorHandler, RaftEngineLog, RaftEngineOptions, RaftLogRecordKey, RaftLogWrite,
        SharedLog, WriterOptions, encode_entry, encode_log_id, encode_membership, log_id,
    },
    startup_check::{GroupEvidence, check_group, log_group_id},
    state::{GroupStateStore, OpenMode, RocksDbEngine, StateStoreEngine},
};

const ONE: ShardId = ShardId(1);

struct Last;

impl StateMachine for Last {
    fn apply(
        &self,
        view: &mut StateView<'_>,
        _time_ms: i64,
        command: &[u8],
    ) -> Result<ApplyResult, ApplyError> {
        view.put(KeySpace::Index, b"last".to_vec(), command.to_vec());
        Ok(ApplyResult::default())
    }

    fn frees_space(&self, _command: &[u8]) -> bool {
        false
    }
}

/// Open data directory with one replica.
struct Copy {
    dir: DataDir,
    witness: Arc<HardStateGuard>,
    log: Arc<SharedLog>,
    state: Arc<GroupStateStore>,
    reserve: Arc<DiskReserve>,
}

impl Copy {
    fn open(path: &Path) -> Copy {
        let dir = DataDir::open(path, &[ONE]).unwrap();
        let witness = Arc::new(HardStateGuard::open(dir.hard_state_path()).unwrap());
        let options = RaftEngineOptions { bytes_max: 64 << 20, file_bytes: None };
        let log = Arc::new(RaftEngineLog::open(&dir.log_path(), &options).unwrap());
        let writer = WriterOptions {
            on_fatal: FatalLogErrorHandler::abort_process(),
            fault_injection: None,
        };
        let space = Box::new(FileSystemFreeSpace { path: path.to_owned() });
        let reserve = Arc::new(DiskReserve::new(space, 0).unwrap());
        let (noted, room) = (Arc::clone(&witness), Arc::clone(&reserve));
        let log = SharedLog::start(log, noted, room, writer, dir.lock());
        let log = Arc::new(log.unwrap());
        let engine: Arc<dyn StateStoreEngine> =
            Arc::new(RocksDbEngine::new(8 << 20, 8 << 20, 1, &dir.lock()).unwrap());
        let state = Arc::new(
            GroupStateStore::open(&engine, &dir.group_path(ONE), ONE, OpenMode::CreateIfMissing)
                .unwrap(),
        );
        Copy { dir, witness, log, state, reserve }
    }

    async fn machine(&self, node_id: u64) -> (GroupStateMachine, GroupLog) {
        let standing = Arc::new(ReplicaState::new(node_id));
        let shared = Arc::clone(&self.log);
        let log = GroupLog::open(ONE, shared, Arc::clone(&standing), 1 << 20).await;
        let log = log.unwrap();
        let machine = GroupStateMachine {
            progress: Arc::default(),
            state_machine: Arc::new(Last),
            state: Arc::clone(&self.state),
            log: log.clone(),
            replica_state: standing,
            changes: broadcast::Sender::new(1),
            reserve: Arc::clone(&self.reserve),
            standby_mode: Arc::default(),
            fault_injection: None,
        };
        (machine, log)
    }

    /// Starts a replica that waits for a leader.
    async fn follow(&self, node_id: u64) -> Raft {
        let (machine, log) = self.machine(node_id).await;
        let ways = ReplicaClientFactory {
            commits: Arc::default(),
            log: log.clone(),
            standby_mode: Arc::default(),
            shard: ONE,
            network: Arc::new(SingleNodeNetwork(NodeId(node_id))),
            snapshots: SnapshotSender::default(),
            replica_state: Arc::new(ReplicaState::new(node_id)),
            fault_injection: None,
        };
        Raft::new(node_id, config(ONE, true).unwrap(), ways, log, machine).await.unwrap()
    }

    fn last(&self) -> Option<Vec<u8>> {
        self.state.store().unwrap().get(KeySpace::Index, b"last").unwrap()
    }

    fn check(&self) {
        let marks = self.witness.content().groups[&ONE];
        let evidence =
            GroupEvidence { shard: ONE, hard_state: marks, applied: self.state.applied().log_id };
        check_group(&*self.log.store().unwrap(), &self.dir.log_path(), &evidence, false).unwrap();
    }

    fn close(self) {
        self.state.close().unwrap();
        self.log.close();
    }
}

/// Starts node 1, with fifty commands in a group that it founded at `path`.
async fn leader(path: &Path) -> Arc<RaftGroup> {
    let space = Box::new(FileSystemFreeSpace { path: path.to_owned() });
    let Copy { log, state, .. } = Copy::open(path);
    let group = RaftGroup::start(RaftGroupOptions {
        shard: ONE,
        network: Arc::new(SingleNodeNetwork(NodeId(1))),
        term_check: super::TermCheck::new(Arc::new(SingleNodeNetwork(NodeId(1)))),
        snapshots: SnapshotSender::default(),
        origin: ReplicaOrigin::FirstReplica,
        state_machine: Arc::new(Last),
        state,
        log,
        log_cache_bytes: 1 << 20,
        group_count: 1,
        wall_clock: Arc::new(super::wall_clock_ms),
        peer_contact: super::PeerContactGate::new(false),
        standby_mode: Arc::default(),
        fault_injection: None,
        reserve: Arc::new(DiskReserve::new(space, 0).unwrap()),
        clock_correction: super::ClockCorrection::default(),
    })
    .await
    .unwrap();
    for number in 1..=50u8 {
        group.propose(Bytes::copy_from_slice(&[number])).await.unwrap();
    }
    group
}

/// Takes the snapshot that a leader on node 1 with fifty commands sends to the replica at `to`.
async fn snapshot_for(to: &Path) -> (Vote, SnapshotMeta, SnapshotSource) {
    let from = tempfile::tempdir().unwrap();
    let group = leader(from.path()).await;
    let folder = group.state.checkpoint_folder("for-2");
    let meta = snapshot_meta(&group.state.checkpoint(&folder).unwrap());
    let arrived = to.join("groups/1/incoming");
    std::fs::rename(folder, &arrived).unwrap();
    let vote = openraft::Vote { leader_id: meta.last_log_id.unwrap().leader_id, committed: true };
    group.shutdown().await;
    (vote, meta, SnapshotSource::Folder(arrived))
}

#[tokio::test(flavor = "multi_thread")]
async fn log_continues_after_an_installed_snapshot() {
    use openraft::RaftLogReader;
    let dir = tempfile::tempdir().unwrap();
    let copy = Copy::open(dir.path());
    let raft = copy.follow(2).await;
    let (vote, meta, snapshot) = snapshot_for(dir.path()).await;
    let last = meta.last_log_id.unwrap();
    raft.install_full_snapshot(vote, Snapshot { meta: meta.clone(), snapshot }).await.unwrap();
    assert_eq!(copy.last(), Some(vec![50]));
    assert_eq!(copy.state.applied().log_id, Some(last));
    // The next entry is committed.
    let next = log_id(last.leader_id.term, last.leader_id.node_id, last.index + 1);
    let command = LogCommand { time_ms: 1, bytes: Bytes::from_static(&[51]) };
    let append = AppendEntriesRequest {
        vote,
        prev_log_id: Some(last),
        entries: vec![Entry { log_id: next, payload: EntryPayload::Normal(command) }],
        leader_commit: Some(next),
    };
    raft.append_entries(append).await.unwrap().unwrap();
    raft.wait(None).applied_index(Some(next.index), "the next entry").await.unwrap();
    assert_eq!(copy.last(), Some(vec![51]));
    raft.shutdown().await.unwrap();
    copy.close();
    let copy = Copy::open(dir.path());
    copy.check();
    assert_eq!((copy.last(), copy.state.applied().log_id), (Some(vec![51]), Some(next)));
    // The replica does not skip compacted entries that it lacks: it would apply later ones in their place.
    let (_, mut log) = copy.machine(2).await;
    let cut = log.limited_get_log_entries(last.index, next.index + 1);
    assert!(cut.await.unwrap().is_empty());
    let there = log.limited_get_log_entries(next.index, next.index + 1);
    assert_eq!(there.await.unwrap().len(), 1);
    drop(log);
    let raft = copy.follow(2).await;
    raft.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_snapshots_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let group = leader(dir.path()).await;
    let committed = group.status().committed_index;
    let vote = |term, node| WireVote { term, node, committed: true };
    let last = |term, node, index| WireLogId::from(&log_id(term, node, index));
    let contradicts = (vote(9, 2), last(9, 2, committed));
    let later_than_its_sender = (vote(9, 2), last(9, 3, committed + 10));
    let of_another = (vote(9, 1), last(9, 1, committed + 10));
    let of_a_candidate = WireVote { committed: false, ..vote(9, 2) };
    for (vote, last) in [
        contradicts,
        later_than_its_sender,
        of_another,
        (of_a_candidate, last(9, 2, committed + 10)),
    ] {
        let offer = SnapshotOffer {
            vote,
            last,
            membership: encode_membership(&StoredMembership::default()),
            file_count: 0,
        };
        assert!(group.check_offer(NodeId(2), &offer).await.is_err(), "{offer:?}");
    }
    // The group continues.
    group.propose(Bytes::from_static(&[51])).await.unwrap();
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_after_a_snapshot_install_is_no_damage() {
    use openraft::storage::{RaftLogStorage, RaftStateMachine};

    let dir = tempfile::tempdir().unwrap();
    let copy = Copy::open(dir.path());
    let (_, meta, snapshot) = snapshot_for(dir.path()).await;
    let (mut machine, log) = copy.machine(2).await;
    // The tables are replaced, but the log's compaction up to the snapshot is not written any more.
    machine.install_snapshot(&meta, snapshot).await.unwrap();
    drop((machine, log));
    copy.close();
    let copy = Copy::open(dir.path());
    copy.check();
    let raft = copy.follow(2).await;
    raft.shutdown().await.unwrap();
    copy.close();
    let copy = Copy::open(dir.path());
    let (_, mut log) = copy.machine(2).await;
    assert_eq!(
        log.get_log_state().await.unwrap().last_log_id,
        meta.last_log_id,
        "the hole is closed"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_during_a_compaction_leaves_no_gap() {
    let dir = tempfile::tempdir().unwrap();
    let copy = Copy::open(dir.path());
    let group = log_group_id(ONE);
    let append = |indexes: &[u64]| {
        let entry = |index: &u64| {
            encode_entry(&Entry { log_id: log_id(1, 1, *index), payload: EntryPayload::Blank })
        };
        let entries = indexes.iter().map(entry).collect();
        RaftLogWrite::Append { group, entries }
    };
    let cut = RaftLogWrite::PutRecord {
        group,
        key: RaftLogRecordKey::LastPurged,
        value: encode_log_id(&log_id(1, 1, 7)),
    };
    for write in [append(&[1, 2]), cut] {
        copy.log.write_durably(write, None).await.unwrap();
    }
    copy.close();
    let copy = Copy::open(dir.path());
    let (_, log) = copy.machine(2).await;
    assert_eq!(log.last(), Some(log_id(1, 1, 7)));
    copy.log.write_durably(append(&[8]), None).await.unwrap();
    assert_eq!(copy.log.store().unwrap().entry_bounds(group), Some((8, 8)));
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_check_of_local_state_stops_the_replica() {
    use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};

    let dir = tempfile::tempdir().unwrap();
    let copy = Copy::open(dir.path());
    let (mut machine, mut log) = copy.machine(2).await;
    log.track_state(&copy.state).await.unwrap();
    let entry = |index| Entry { log_id: log_id(1, 1, index), payload: EntryPayload::Blank };
    let vote = |term| Vote { leader_id: log_id(term, 1, 0).leader_id, committed: true };
    log.save_vote(&vote(2)).await.unwrap();
    log.blocking_append([0, 1, 2].map(entry)).await.unwrap();
    assert_eq!(machine.replica_state.stop_cause(), None);

    let gap = futures::stream::iter([Ok((entry(2), None))]);
    machine.apply(gap).await.unwrap_err();
    let cause = machine.replica_state.stop_cause().unwrap();
    assert_eq!(cause, "entry 2 would be applied after entry 0");
    log.save_vote(&vote(1)).await.unwrap_err();
    log.blocking_append([entry(4)]).await.unwrap_err();
    log.purge(log_id(1, 1, 2)).await.unwrap_err();
    assert_eq!(machine.replica_state.vote(), Some(vote(2)));
    assert_eq!((log.last(), log.purged_index()), (Some(log_id(1, 1, 2)), 0));
}
