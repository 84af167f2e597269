//! Tables of a history that this node has given up, because another node took over, or because reverted
//! nodes have served without it.
//!
//! ```text
//! unmerged/SHARD/   a group's directory, with its whole log applied; `damaged` marks it for the quarantine
//! merged/SHARD/     the same, until its tables become the staging store of the group's new replica
//! ```
//!
//! They are no replicas, so nothing serves, scrubs or drops them. While `unmerged` exists, the node
//! takes no replica. Each step can be repeated after a crash.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use mailrook_kv::{ApplyError, KvError};
use mailrook_types::ShardId;

use super::{ImportPosition, Node, NodeOpenError, QuorumRecovery, StateMachineFactory};
use crate::{
    data_dir::{DataDir, io_error, make_dir, remove_all, rename, replace_file},
    log::RaftLogWrite,
    startup_check::log_group_id,
    state::{GroupStateStore, OpenMode, StateStore},
};

const UNMERGED: &str = "unmerged";
const MERGED: &str = "merged";
const DAMAGED: &str = "damaged";

/// Unmerged tables of one group.
pub struct FormerTables {
    /// The tables and their position; `None` if nothing in them is readable.
    pub opened: Option<(Arc<dyn StateStore>, ImportPosition)>,
    /// True if they are unreadable in part, or lack entries of the log.
    pub is_damaged: bool,
}

impl QuorumRecovery {
    /// Applies the whole log of each replica that `is_given_up`, and drops it but for its tables.
    ///
    /// # Errors
    /// Fails if files cannot be written. Damaged tables are no error.
    pub fn give_up_replicas(
        &mut self,
        machines: &StateMachineFactory,
        is_given_up: impl Fn(ShardId) -> bool,
    ) -> Result<(), NodeOpenError> {
        let mut replicas = self.surviving_replicas();
        replicas.retain(|replica| is_given_up(replica.shard));
        self.states.clear();
        let (dir, hard_state) = (&self.data_dir.dir, &self.data_dir.hard_state);
        make_dir(&dir.root().join(UNMERGED))?;
        for replica in replicas {
            let (shard, target) = (replica.shard, dir.former_path(UNMERGED, replica.shard));
            let log = replica.log.store().map_err(|error| replica.failure(error))?;
            let applied = replica.apply_log(&*machines(shard), u64::MAX);
            if let Err(error @ ApplyError::Kv(KvError::Full(_))) = applied {
                return Err(replica.failure(error));
            }
            // All that can be flushed has been.
            drop(replica.state.close());
            drop(replica);
            if !target.exists() {
                make_dir(&dir.group_path(shard))?;
                if let Err(error) = applied {
                    tracing::error!(%shard, %error, "cannot apply the whole Raft log to the tables");
                    dir.save_log(shard, &*log)?;
                    mark_damaged(&dir.group_path(shard))?;
                }
                rename(&dir.group_path(shard), &target)?;
                dir.sync(&["", UNMERGED])?;
            }
            let dropped = hard_state.drop_replica(shard);
            dropped.map_err(|source| io_error("writing", &dir.hard_state_path(), source))?;
            dir.quarantine_group(shard)?;
            let deleted =
                log.write_synced(&[RaftLogWrite::DeleteGroup { group: log_group_id(shard) }]);
            deleted.map_err(|error| NodeOpenError::Group { shard, cause: error.to_string() })?;
        }
        Ok(())
    }
}

impl Node {
    /// Opens the unmerged tables. The call blocks.
    ///
    /// # Errors
    /// Fails for other causes than damage.
    pub fn open_former_tables(&self) -> Result<BTreeMap<ShardId, FormerTables>, NodeOpenError> {
        let mut all = BTreeMap::new();
        for (shard, path) in self.unmerged_paths() {
            let open = |mode| GroupStateStore::open(&self.inner.state_engine, &path, shard, mode);
            let (state, is_damaged) = match open(OpenMode::Existing) {
                Ok(state) => (Some(state), path.join(DAMAGED).exists()),
                Err(NodeOpenError::Damaged { .. }) => (open(OpenMode::Damaged).ok(), true),
                Err(error) if error.is_disk_error() => (None, true),
                Err(error) => return Err(error),
            };
            let opened = state.and_then(|state| Some((state.store().ok()?, state.position())));
            all.insert(shard, FormerTables { opened, is_damaged });
        }
        Ok(all)
    }

    /// Marks a group's unmerged tables for the quarantine. The call blocks.
    ///
    /// # Errors
    /// Fails if the mark cannot be written.
    pub fn mark_former_tables_damaged(&self, shard: ShardId) -> Result<(), NodeOpenError> {
        mark_damaged(&self.inner.dir.former_path(UNMERGED, shard))
    }

    /// Lets the node create a group with the number of one that only its former history had. The call
    /// blocks.
    ///
    /// # Errors
    /// Fails if the hard state cannot be written.
    pub fn forget_former_group(&self, shard: ShardId) -> Result<(), NodeOpenError> {
        let forgotten = self.inner.hard_state.forget_dropped_vote(shard);
        forgotten.map_err(|source| io_error("writing", &self.inner.dir.hard_state_path(), source))
    }

    /// Lets the node take replicas again, which start from the merged tables. Those must be closed.
    /// The call blocks.
    ///
    /// # Errors
    /// Fails if files cannot be moved.
    pub fn release_former_tables(&self) -> Result<(), NodeOpenError> {
        let dir = &self.inner.dir;
        if !dir.has_unmerged_tables() {
            return Ok(());
        }
        for (shard, path) in self.unmerged_paths() {
            if path.join(DAMAGED).exists() {
                dir.quarantine_tables(shard, &path)?;
            }
        }
        self.delete_merged_tables()?;
        rename(&dir.root().join(UNMERGED), &dir.root().join(MERGED))?;
        dir.sync(&[""])
    }

    /// Deletes the merged tables that no replica has taken. The call blocks.
    ///
    /// # Errors
    /// Fails if files cannot be deleted.
    pub fn delete_merged_tables(&self) -> Result<(), NodeOpenError> {
        let folder = self.inner.dir.root().join(MERGED);
        if folder.exists() { remove_all(&folder) } else { Ok(()) }
    }

    /// Moves the merged tables that no replica has taken to the quarantine. The call blocks.
    ///
    /// # Errors
    /// Fails if files cannot be moved.
    pub fn quarantine_merged_tables(&self) -> Result<(), NodeOpenError> {
        let dir = &self.inner.dir;
        for entry in fs::read_dir(dir.root().join(MERGED)).into_iter().flatten().flatten() {
            if let Ok(shard) = entry.file_name().to_string_lossy().parse() {
                dir.quarantine_tables(ShardId(shard), &entry.path())?;
            }
        }
        Ok(())
    }

    fn unmerged_paths(&self) -> Vec<(ShardId, PathBuf)> {
        let dropped = self.inner.hard_state.content().dropped_votes.into_keys();
        let paths = dropped.map(|shard| (shard, self.inner.dir.former_path(UNMERGED, shard)));
        paths.filter(|(_, path)| path.exists()).collect()
    }
}

impl DataDir {
    pub(super) fn has_unmerged_tables(&self) -> bool {
        self.root().join(UNMERGED).exists()
    }

    /// Has a new replica's catch-up start from the group's merged tables, if there are any.
    pub(super) fn seed_catch_up(&self, shard: ShardId, state: &GroupStateStore) {
        let merged = self.former_path(MERGED, shard);
        if merged.exists()
            && let Err(error) = state.adopt_staging(&merged).and(fs::remove_dir_all(&merged))
        {
            tracing::warn!(%shard, %error, "cannot reuse the former tables for the catch-up");
        }
    }

    fn former_path(&self, stage: &str, shard: ShardId) -> PathBuf {
        self.root().join(stage).join(shard.to_string())
    }
}

fn mark_damaged(folder: &Path) -> Result<(), NodeOpenError> {
    let path = folder.join(DAMAGED);
    replace_file(&path, b"").map_err(|source| io_error("writing", &path, source))
}
