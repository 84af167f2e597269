//! Builds a new data directory from a backup.
//!
//! Each group first receives the records of a snapshot ([`GroupImport::write`],
//! [`GroupImport::finish_records`]), then replays the commands that followed the snapshot
//! ([`GroupImport::replay`]), and is finally sealed ([`GroupImport::seal`]), which makes this node
//! its only member. The applied position in the group's state store tracks progress, so an
//! interrupted import resumes from there. A group with an incomplete snapshot starts over.
//!
//! The import runs in a sibling of the data directory. [`DataDirImport::finish`] renames it as the
//! last step, so a node never opens a partially imported directory.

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
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use thiserror::Error;

use super::{
    NodeOpenError, PartIdentity,
    opened_data_dir::{LOG_BYTES_MIN, default_engine, initial_log_writes},
};
use crate::{
    data_dir::{DataDir, HardStateGuard, NodeIdentity, io_error, replace_file, sync_dir},
    group::raft::{StoredMembership, Vote, log_position, recovery_term, to_saved_vote},
    log::{RaftEngineLog, RaftEngineOptions, RaftLogError, RaftLogStore, log_id},
    state::{AppliedState, GroupStateStore, OpenMode, StateStoreEngine},
};

/// Total write buffer size for all groups.
const WRITE_BUFFER_BYTES: usize = 256 << 20;

/// Block cache size. Replayed commands read what earlier commands wrote.
const BLOCK_CACHE_BYTES: usize = 128 << 20;

/// Name of the file that records the import plan.
const PLAN: &str = "import-plan";

/// Position of a group's state in its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportPosition {
    /// Index of the last applied entry; 0 for none.
    pub index: u64,
    /// Term of the last applied entry.
    pub term: u64,
    /// Log time at the last applied entry, in Unix milliseconds.
    pub time_ms: i64,
}

/// Committed entry of a group's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedEntry {
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
    /// Timestamp assigned by the leader.
    pub time_ms: i64,
    /// Command for the state machine; empty for an entry without one.
    #[serde(serialize_with = "serialize_command", deserialize_with = "deserialize_command")]
    pub command: Bytes,
}

fn serialize_command<S: Serializer>(command: &Bytes, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_bytes(command)
}

fn deserialize_command<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
    serde_bytes::deserialize::<Vec<u8>, D>(from).map(Bytes::from)
}

/// Stage of a group's import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportStage {
    /// Nothing has been imported yet; the snapshot's records come first.
    Records,
    /// The state is complete up to this position, and later commands may follow.
    Replay(ImportPosition),
    /// The group is ready to be started.
    Sealed,
}

/// Error from an import. Progress is kept, unless the message says otherwise.
#[derive(Debug, Error)]
pub enum ImportError {
    /// Files cannot be read or written.
    #[error(transparent)]
    Open(#[from] NodeOpenError),
    /// The state store cannot be read or written.
    #[error(transparent)]
    Kv(#[from] KvError),
    /// A logged command cannot be applied.
    #[error("entry {index} of group {shard} cannot be applied: {cause}")]
    Entry {
        /// Shard of the group.
        shard: ShardId,
        /// Index of the entry.
        index: u64,
        /// Error from the state machine.
        cause: ApplyError,
    },
    /// Entries are missing.
    #[error("the Raft log of group {shard} has a gap: entry {expected} is missing")]
    Gap {
        /// Shard of the group.
        shard: ShardId,
        /// Index of the first missing entry.
        expected: u64,
    },
}

/// Import of a data directory that is in progress.
pub struct DataDirImport {
    dir: DataDir,
    groups: BTreeMap<ShardId, GroupImport>,
    /// True if the node will join a cluster, and so needs the meta group only during the import.
    is_joining: bool,
}

/// Import of one group that is in progress.
pub struct GroupImport {
    shard: ShardId,
    own: u64,
    state: GroupStateStore,
}

impl DataDirImport {
    /// Resumes the import at `folder` if it was started with the same `plan`. Otherwise starts over
    /// with the given groups and a new cluster ID, so that nodes of the old cluster are rejected.
    ///
    /// # Errors
    /// Fails if files cannot be written, or if another process is using the directory.
    pub fn open(
        folder: &Path,
        shards: &[ShardId],
        plan: &str,
    ) -> Result<DataDirImport, NodeOpenError> {
        DataDirImport::open_part(folder, shards, plan, None)
    }

    /// Like [`DataDirImport::open`], optionally for one of several machines. The `plan` must
    /// determine the `part`.
    ///
    /// # Errors
    /// See [`DataDirImport::open`].
    pub fn open_part(
        folder: &Path,
        shards: &[ShardId],
        plan: &str,
        part: Option<PartIdentity>,
    ) -> Result<DataDirImport, NodeOpenError> {
        let is_joining = part.is_some_and(|part| part.joining_node.is_some());
        let dir = match open_begun(folder, plan)? {
            Some(dir) => dir,
            None => {
                let mut identity = NodeIdentity::generate()
                    .map_err(|source| io_error("generating a node identity for", folder, source))?;
                if let Some(part) = part {
                    part.apply_to(&mut identity);
                }
                let mut kept = shards.to_vec();
                kept.retain(|shard| !is_joining || *shard != ShardId::META);
                DataDir::initialize(folder, &kept, &identity)?;
                let path = folder.join(PLAN);
                replace_file(&path, plan.as_bytes())
                    .map_err(|source| io_error("writing", &path, source))?;
                DataDir::open(folder, &[])?
            }
        };
        let engine =
            default_engine(&dir, BLOCK_CACHE_BYTES, WRITE_BUFFER_BYTES, shards.len(), None)?;
        let mut groups = BTreeMap::new();
        for shard in shards {
            let group = GroupImport::open(&engine, &dir, *shard)?;
            groups.insert(*shard, group);
        }
        Ok(DataDirImport { dir, groups, is_joining })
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

    /// Returns the import of `shard`, or `None` if the directory has no such group.
    pub fn group(&self, shard: ShardId) -> Option<&GroupImport> {
        self.groups.get(&shard)
    }

    /// Completes the directory, and moves it to `target`, which must be missing or empty. All groups must be sealed.
    ///
    /// # Errors
    /// Fails if files cannot be written. The import can then be opened again.
    pub fn finish(self, target: &Path) -> Result<(), ImportError> {
        let DataDirImport { dir, groups, is_joining } = self;
        let mut states = Vec::new();
        for (shard, group) in groups {
            if group.stage() != ImportStage::Sealed {
                let cause = "the group's data has not been fully imported".to_owned();
                return Err(NodeOpenError::Group { shard, cause }.into());
            }
            group.state.close()?;
            if is_joining && shard == ShardId::META {
                drop(group);
                dir.remove_group(shard)?;
            } else {
                states.push((shard, group.state));
            }
        }
        begin_log(&dir, &states)?;
        drop(states);
        let folder = dir.root().to_owned();
        // Hold the lock until after the rename, when no other import can find the directory.
        fs::rename(&folder, target).map_err(|source| io_error("moving", &folder, source))?;
        dir.release();
        // It is harmless if this step is interrupted.
        let plan = target.join(PLAN);
        fs::remove_file(&plan).map_err(|source| io_error("removing", &plan, source))?;
        for parent in [folder.parent(), target.parent()].into_iter().flatten() {
            sync_dir(parent).map_err(|source| io_error("syncing", parent, source))?;
        }
        Ok(())
    }
}

/// Opens a partial import that was started with `plan`, or deletes one that was started with a
/// different plan.
fn open_begun(folder: &Path, plan: &str) -> Result<Option<DataDir>, NodeOpenError> {
    if DataDir::read_identity_of(folder)?.is_none() {
        return Ok(None);
    }
    // Take the lock first, to be sure that no other process is using the directory.
    let dir = DataDir::open(folder, &[])?;
    if fs::read_to_string(folder.join(PLAN)).is_ok_and(|begun| begun == plan) {
        return Ok(Some(dir));
    }
    fs::remove_dir_all(folder).map_err(|source| io_error("removing", folder, source))?;
    Ok(None)
}

/// Creates a log that starts after the last entry in each state store, with votes that let each
/// group elect this node.
fn begin_log(dir: &DataDir, states: &[(ShardId, GroupStateStore)]) -> Result<(), NodeOpenError> {
    let hard_state = HardStateGuard::open(dir.hard_state_path())?;
    let (mut votes, mut ends) = (Vec::new(), Vec::new());
    for (shard, state) in states {
        if let Some(last) = state.applied().log_id {
            let vote = Vote {
                leader_id: LeaderId { term: last.leader_id.term, node_id: dir.identity().node_id },
                committed: true,
            };
            votes.push((*shard, to_saved_vote(&vote)));
            ends.push((*shard, log_position(&last)));
        }
    }
    let saved = hard_state.raise_votes(&votes).and_then(|()| hard_state.raise_last_durable(&ends));
    saved.map_err(|source| io_error("writing", &dir.hard_state_path(), source))?;
    let failed =
        |error: RaftLogError| io_error("writing", &dir.log_path(), std::io::Error::other(error));
    let options = RaftEngineOptions { bytes_max: LOG_BYTES_MIN, file_bytes: None };
    let log = RaftEngineLog::open(&dir.log_path(), &options).map_err(failed)?;
    let writes = initial_log_writes(states, &hard_state).ok_or_else(|| {
        let cause = "the hard state refers to groups or entries that were not imported";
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
            // An interrupted import left an incomplete set of records.
            drop(state);
            dir.remove_group(shard)?;
            state = open()?;
        }
        Ok(GroupImport { shard, own: dir.identity().node_id, state })
    }

    /// Shard of the group.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// Returns the import stage that the group has reached.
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

    /// Term of the last entry.
    pub fn term(&self) -> u64 {
        self.state.applied().log_id.map_or(0, |last| last.leader_id.term)
    }

    /// Writes records of the snapshot.
    ///
    /// # Errors
    /// Fails if the state store cannot be written.
    pub fn write(&self, records: KvWriteBatch) -> Result<(), KvError> {
        self.state.commit(records, AppliedState::default())
    }

    /// Marks the snapshot's records as complete, representing the state at `position`.
    ///
    /// # Errors
    /// Fails if the state store cannot be written.
    pub fn finish_records(&self, position: ImportPosition) -> Result<(), KvError> {
        // The position must not become durable before the records do. RocksDB guarantees this by
        // preserving write order.
        self.commit_at(KvWriteBatch::default(), position)?;
        self.state.flush().map(drop)
    }

    /// Applies entries that follow the group's position.
    ///
    /// # Errors
    /// Fails without changing anything if an entry is missing or cannot be applied.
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
                return Err(ImportError::Gap { shard: self.shard, expected: position.index + 1 });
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

    /// Calls `read` with the current state.
    ///
    /// # Errors
    /// Fails without calling `read` if the state store is closed.
    pub fn read<T>(&self, read: impl FnOnce(&dyn ReadView) -> T) -> Result<T, KvError> {
        let tables = self.state.store()?;
        Ok(read(&*tables as &dyn ReadView))
    }

    /// Makes this node the group's only member, and applies the changes from `edit`, which is given
    /// the log time. These changes are not logged: a node that joins later receives them in a
    /// snapshot.
    ///
    /// # Errors
    /// Fails without changing anything if `edit` fails or the state store cannot be written.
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
        // As after a quorum recovery, replicas that predate the restore are recognized by their
        // lower term.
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

/// Returns the temporary directory in which the data directory `target` is built.
pub fn import_folder(target: &Path) -> PathBuf {
    let mut name = target.file_name().unwrap_or_default().to_owned();
    name.push(".restoring");
    target.with_file_name(name)
}
