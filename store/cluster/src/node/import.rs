//! New data directory that is filled from a backup.
//!
//! Each group gets the records of a snapshot ([`GroupImport::write`], [`GroupImport::finish_records`]), then the
//! commands that followed the snapshot ([`GroupImport::replay`]), and at last it is sealed
//! ([`GroupImport::seal`]): this node becomes its only member. The position in the group's own tables tells how
//! far it is, so an interrupted import continues there, and a group with half of its records begins anew.
//!
//! All of this happens in a folder beside the data directory. [`DataDirImport::finish`] renames it as the last
//! step, so a node never opens a half-filled directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use mailrook_kv::{
    ApplyError, KvError, KvWriteBatch, ReadView, StateMachine, StateView, WriteOverlay,
};
use mailrook_types::{NodeId, ShardId};
use openraft::{Membership, impls::EmptyNode, vote::leader_id_adv::LeaderId};
use thiserror::Error;

use super::{
    NodeOpenError,
    opened_data_dir::{LOG_BYTES_MIN, initial_log_writes},
};
use crate::{
    data_dir::{DataDir, HardStateGuard, NodeIdentity, io_error, replace_file, sync_dir},
    group::raft::{StoredMembership, Vote, log_position, recovery_term, to_saved_vote},
    log::{RaftEngineLog, RaftEngineOptions, RaftLogError, RaftLogStore, log_id},
    state::{AppliedState, GroupStateStore, OpenMode, RocksDbEngine, StateStoreEngine},
};

/// Memory for data that is not flushed yet, in all groups together.
const WRITE_BUFFER_BYTES: usize = 256 << 20;

/// Block cache: replayed commands read what earlier ones have written.
const BLOCK_CACHE_BYTES: usize = 128 << 20;

/// File with the plan that the directory is filled by.
const PLAN: &str = "import-plan";

/// Position of a group's state in its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ImportPosition {
    /// Index of the last applied entry; 0 for none.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Log's time at that entry, in milliseconds since 1970.
    pub time_ms: i64,
}

/// Committed entry of a group's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedEntry {
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
    /// Log's time, as stamped by the leader.
    pub time_ms: i64,
    /// Command for the state machine; empty for an entry without one.
    pub command: Bytes,
}

/// Stage of a group's import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportStage {
    /// Nothing is kept of it yet: its records are written first.
    Records,
    /// The state is complete up to this position, and later commands may follow.
    Replay(ImportPosition),
    /// The group is ready to be started.
    Sealed,
}

/// Failure of an import. What was done is kept, unless the text says otherwise.
#[derive(Debug, Error)]
pub enum ImportError {
    /// Files cannot be read or written.
    #[error(transparent)]
    Open(#[from] NodeOpenError),
    /// The tables cannot be read or written.
    #[error(transparent)]
    Kv(#[from] KvError),
    /// A command of the log cannot be applied.
    #[error("entry {index} of group {shard} cannot be applied: {cause}")]
    Entry {
        /// Shard of the group.
        shard: ShardId,
        /// Index of the entry.
        index: u64,
        /// Reason.
        cause: ApplyError,
    },
    /// Entries are missing.
    #[error("the log of group {shard} has a gap: entry {expected} is missing")]
    Gap {
        /// Shard of the group.
        shard: ShardId,
        /// Index of the first missing entry.
        expected: u64,
    },
}

/// Data directory that is being filled.
pub struct DataDirImport {
    dir: DataDir,
    groups: BTreeMap<ShardId, GroupImport>,
}

/// Group that is being filled.
pub struct GroupImport {
    shard: ShardId,
    own: u64,
    state: GroupStateStore,
}

impl DataDirImport {
    /// Continues to fill the data directory at `folder`, if it was begun with the same `plan`. Otherwise it begins anew,
    /// with these groups, for a new cluster: nodes of the old one are refused.
    ///
    /// # Errors
    /// Fails if files cannot be written, or another process uses the folder.
    pub fn open(
        folder: &Path,
        shards: &[ShardId],
        plan: &str,
    ) -> Result<DataDirImport, NodeOpenError> {
        let dir = match open_begun(folder, plan)? {
            Some(dir) => dir,
            None => {
                let identity = NodeIdentity::generate()
                    .map_err(|source| io_error("drawing an identity for", folder, source))?;
                DataDir::initialize(folder, shards, &identity)?;
                let path = folder.join(PLAN);
                replace_file(&path, plan.as_bytes())
                    .map_err(|source| io_error("writing", &path, source))?;
                DataDir::open(folder, &[])?
            }
        };
        let engine = RocksDbEngine::new(
            BLOCK_CACHE_BYTES,
            WRITE_BUFFER_BYTES,
            shards.len(),
            &dir.lock(),
        );
        let engine: Arc<dyn StateStoreEngine> =
            Arc::new(engine.map_err(|error| {
                NodeOpenError::Options(format!("RocksDB did not start: {error}"))
            })?);
        let mut groups = BTreeMap::new();
        for shard in shards {
            let group = GroupImport::open(&engine, &dir, *shard)?;
            groups.insert(*shard, group);
        }
        Ok(DataDirImport { dir, groups })
    }

    /// Id of the new cluster.
    pub fn cluster_id(&self) -> u128 {
        self.dir.identity().cluster_id
    }

    /// Id of this node.
    pub fn node_id(&self) -> NodeId {
        NodeId(self.dir.identity().node_id)
    }

    /// All groups, beginning with the meta group.
    pub fn groups(&self) -> impl Iterator<Item = &GroupImport> {
        self.groups.values()
    }

    /// A group; `None` if the directory has none of this shard.
    pub fn group(&self, shard: ShardId) -> Option<&GroupImport> {
        self.groups.get(&shard)
    }

    /// Completes the directory, and moves it to `target`, which must be missing or empty. All groups must be sealed.
    ///
    /// # Errors
    /// Fails if files cannot be written. The import can then be opened again.
    pub fn finish(self, target: &Path) -> Result<(), ImportError> {
        let DataDirImport { dir, groups } = self;
        let mut states = Vec::new();
        for (shard, group) in groups {
            if group.stage() != ImportStage::Sealed {
                let cause = "it is not complete yet".to_owned();
                return Err(NodeOpenError::Group { shard, cause }.into());
            }
            group.state.close()?;
            states.push((shard, group.state));
        }
        begin_log(&dir, &states)?;
        drop(states);
        let folder = dir.root().to_owned();
        // The lock is held until no other import can find the folder.
        fs::rename(&folder, target).map_err(|source| io_error("moving", &folder, source))?;
        dir.release();
        // Nothing minds it if this is interrupted.
        let plan = target.join(PLAN);
        fs::remove_file(&plan).map_err(|source| io_error("removing", &plan, source))?;
        for parent in [folder.parent(), target.parent()].into_iter().flatten() {
            sync_dir(parent).map_err(|source| io_error("syncing", parent, source))?;
        }
        Ok(())
    }
}

/// Opens a data directory that was begun with `plan`, and removes one with another plan.
fn open_begun(folder: &Path, plan: &str) -> Result<Option<DataDir>, NodeOpenError> {
    if DataDir::read_identity_of(folder)?.is_none() {
        return Ok(None);
    }
    // It is locked until it is known to be nobody else's.
    let dir = DataDir::open(folder, &[])?;
    if fs::read_to_string(folder.join(PLAN)).is_ok_and(|begun| begun == plan) {
        return Ok(Some(dir));
    }
    fs::remove_dir_all(folder).map_err(|source| io_error("removing", folder, source))?;
    Ok(None)
}

/// Creates a log that begins after the entries in the tables, with a vote by which each group elects this node.
fn begin_log(dir: &DataDir, states: &[(ShardId, GroupStateStore)]) -> Result<(), NodeOpenError> {
    let hard_state = HardStateGuard::open(dir.hard_state_path())?;
    let (mut votes, mut ends) = (Vec::new(), Vec::new());
    for (shard, state) in states {
        if let Some(last) = state.applied().log_id {
            let vote = Vote {
                leader_id: LeaderId {
                    term: last.leader_id.term,
                    node_id: dir.identity().node_id,
                },
                committed: true,
            };
            votes.push((*shard, to_saved_vote(&vote)));
            ends.push((*shard, log_position(&last)));
        }
    }
    let saved = hard_state
        .raise_votes(&votes)
        .and_then(|()| hard_state.raise_last_durable(&ends));
    saved.map_err(|source| io_error("writing", &dir.hard_state_path(), source))?;
    let failed =
        |error: RaftLogError| io_error("writing", &dir.log_path(), std::io::Error::other(error));
    let options = RaftEngineOptions {
        bytes_max: LOG_BYTES_MIN,
        file_bytes: None,
    };
    let log = RaftEngineLog::open(&dir.log_path(), &options).map_err(failed)?;
    let writes = initial_log_writes(states, &hard_state).ok_or_else(|| {
        let cause = "its hard state is of more groups, or of later entries";
        NodeOpenError::Options(format!("{}: {cause}", dir.root().display()))
    })?;
    log.write_synced(&writes).map_err(failed)
}

impl GroupImport {
    fn open(
        engine: &Arc<dyn StateStoreEngine>,
        dir: &DataDir,
        shard: ShardId,
    ) -> Result<GroupImport, NodeOpenError> {
        let path = dir.group_path(shard);
        let open = || GroupStateStore::open(engine, &path, shard, OpenMode::CreateIfMissing);
        let is_new = !path.exists();
        let mut state = open()?;
        if !is_new && state.applied().log_id.is_none() {
            // An interrupted import has left a part of the records.
            drop(state);
            dir.remove_group(shard)?;
            state = open()?;
        }
        Ok(GroupImport {
            shard,
            own: dir.identity().node_id,
            state,
        })
    }

    /// Shard of the group.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// Stage that the group has reached.
    pub fn stage(&self) -> ImportStage {
        let applied = self.state.applied();
        let Some(last) = applied.log_id else {
            return ImportStage::Records;
        };
        if applied.membership.voter_ids().next().is_some() {
            return ImportStage::Sealed;
        }
        ImportStage::Replay(ImportPosition {
            index: last.index,
            term: last.leader_id.term,
            time_ms: applied.time_ms,
        })
    }

    /// Writes records of the snapshot.
    ///
    /// # Errors
    /// Fails if the tables cannot be written.
    pub fn write(&self, records: KvWriteBatch) -> Result<(), KvError> {
        self.state.commit(records, AppliedState::default())
    }

    /// Ends the records: they are the state at `position`.
    ///
    /// # Errors
    /// Fails if the tables cannot be written.
    pub fn finish_records(&self, position: ImportPosition) -> Result<(), KvError> {
        // What precedes the position must not be lost without it, but RocksDB keeps the order of writes.
        self.commit_at(KvWriteBatch::default(), position)?;
        self.state.flush().map(drop)
    }

    /// Applies entries that follow the group's position.
    ///
    /// # Errors
    /// Fails without a change if an entry is missing or cannot be applied.
    pub fn replay(
        &self,
        state_machine: &dyn StateMachine,
        entries: &[ImportedEntry],
    ) -> Result<(), ImportError> {
        let mut position = self.position();
        let tables = self.state.store()?;
        let mut view = WriteOverlay::new(&*tables as &dyn ReadView);
        for entry in entries {
            if entry.index != position.index + 1 {
                return Err(ImportError::Gap {
                    shard: self.shard,
                    expected: position.index + 1,
                });
            }
            if !entry.command.is_empty() {
                position.time_ms =
                    state_machine.log_time_at(position.time_ms, entry.time_ms, &entry.command);
                let applied = state_machine.apply(&mut view, position.time_ms, &entry.command);
                applied.map_err(|cause| ImportError::Entry {
                    shard: self.shard,
                    index: entry.index,
                    cause,
                })?;
            }
            (position.index, position.term) = (entry.index, entry.term);
        }
        Ok(self.commit_at(view.into_batch(), position)?)
    }

    /// Calls `read` with the present state.
    ///
    /// # Errors
    /// Fails without calling `read` if the tables are closed.
    pub fn read<T>(&self, read: impl FnOnce(&dyn ReadView) -> T) -> Result<T, KvError> {
        let tables = self.state.store()?;
        Ok(read(&*tables as &dyn ReadView))
    }

    /// Makes this node the group's only member, with the changes of `edit`, which gets the log's time. They are in no
    /// log: a node that joins later gets them with the group's state.
    ///
    /// # Errors
    /// Fails without a change if `edit` fails or the tables cannot be written.
    pub fn seal<E: From<KvError>>(
        &self,
        edit: impl FnOnce(&mut StateView<'_>, i64) -> Result<(), E>,
    ) -> Result<(), E> {
        let position = self.position();
        let tables = self.state.store()?;
        let mut view = WriteOverlay::new(&*tables as &dyn ReadView);
        edit(&mut view, position.time_ms)?;
        let sole_member = Membership::new(
            vec![BTreeSet::from([self.own])],
            BTreeMap::from([(self.own, EmptyNode {})]),
        );
        let sole_member = sole_member.map_err(|error| KvError::Engine(error.to_string()))?;
        // Replicas that are older than the restore are told by their lower term, as after a recovery.
        let last = log_id(recovery_term(position.term), self.own, position.index + 1);
        let applied = AppliedState {
            log_id: Some(last),
            membership: StoredMembership::new(Some(last), sole_member),
            time_ms: position.time_ms,
        };
        self.state.commit(view.into_batch(), applied)?;
        self.state.flush()?;
        Ok(())
    }

    fn position(&self) -> ImportPosition {
        match self.stage() {
            ImportStage::Replay(position) => position,
            ImportStage::Records | ImportStage::Sealed => ImportPosition::default(),
        }
    }

    fn commit_at(&self, batch: KvWriteBatch, position: ImportPosition) -> Result<(), KvError> {
        let applied = AppliedState {
            log_id: Some(log_id(position.term, self.own, position.index)),
            membership: StoredMembership::default(),
            time_ms: position.time_ms,
        };
        self.state.commit(batch, applied)
    }
}

/// Folder in which the data directory `target` is filled.
pub fn import_folder(target: &Path) -> PathBuf {
    let mut name = target.file_name().unwrap_or_default().to_owned();
    name.push(".restoring");
    target.with_file_name(name)
}
