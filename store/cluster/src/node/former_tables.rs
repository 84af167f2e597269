//! Tables of a history that this node has given up, because another node took over, or because reverted
//! nodes have served without it.
//!
//! ```text
//! unmerged/SHARD/   a group's directory, with its whole log applied; `damaged` marks it for the quarantine,
//!                   and `empty` as having no state
//! merged/SHARD/     the same, until the group's new replica has caught up from a checkpoint of it
//! ```
//!
//! They are no replicas, so nothing serves, scrubs or drops them. While `unmerged` exists, the node
//! takes no replica. A group that has lost all its replicas can be recovered from them. Each step can be
//! repeated after a crash.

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
    state::{GroupStateStore, OpenMode, StateStore, StateStoreEngine},
};

const UNMERGED: &str = "unmerged";
const MERGED: &str = "merged";
const DAMAGED: &str = "damaged";
const EMPTY: &str = "empty";

/// Unmerged tables of one group.
pub struct FormerTables {
    /// The tables and their position; `None` if nothing in them is readable.
    pub opened: Option<(Arc<dyn StateStore>, ImportPosition)>,
    /// True if they are unreadable in part, or lack entries of the log.
    pub is_damaged: bool,
}

/// Lists the groups that the data directory at `root` has given up and not replaced yet, each with its
/// latest former tables that are whole.
pub fn former_groups(root: &Path) -> BTreeMap<ShardId, Option<PathBuf>> {
    let mut all = BTreeMap::<_, Option<_>>::new();
    for (shard, path) in [UNMERGED, MERGED].iter().flat_map(|stage| list(&root.join(stage))) {
        let known = all.entry(shard).or_default();
        *known = known.take().or(is_whole(&path).then_some(path));
    }
    all
}

fn is_whole(folder: &Path) -> bool {
    !folder.join(DAMAGED).exists() && !folder.join(EMPTY).exists()
}

fn list(folder: &Path) -> Vec<(ShardId, PathBuf)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let shard = |entry: &fs::DirEntry| entry.file_name().to_str()?.parse().ok().map(ShardId);
    entries.filter_map(|entry| Some((shard(&entry)?, entry.path()))).collect()
}

impl QuorumRecovery {
    /// Like [`QuorumRecovery::install`], with the group's former tables.
    ///
    /// # Errors
    /// Fails if files cannot be moved or written.
    pub fn reinstate(&mut self, shard: ShardId) -> Result<(), NodeOpenError> {
        self.install_from(shard, former_groups(self.data_dir.dir.root()).remove(&shard).flatten())
    }

    /// Has the merged tables merged again. Returns true if there are unmerged ones then.
    ///
    /// # Errors
    /// Fails if files cannot be moved.
    pub fn repeat_merge(&self) -> Result<bool, NodeOpenError> {
        let dir = &self.data_dir.dir;
        if !dir.has_unmerged_tables() && former_groups(dir.root()).values().any(Option::is_some) {
            rename(&dir.root().join(MERGED), &dir.root().join(UNMERGED))?;
            dir.sync(&[""])?;
        }
        Ok(dir.has_unmerged_tables())
    }

    /// Opens each group's unmerged tables, or else its replica's, with the whole log applied. The node
    /// must never be a member again.
    ///
    /// # Errors
    /// Fails for other causes than damage.
    pub fn open_history(
        &self,
        machines: &StateMachineFactory,
    ) -> Result<BTreeMap<ShardId, FormerTables>, NodeOpenError> {
        let mut all = self.data_dir.dir.open_unmerged(&self.data_dir.state_engine)?;
        for replica in self.surviving_replicas() {
            let is_damaged = replica.apply_log(&*machines(replica.shard), u64::MAX).is_err();
            let opened = replica.state.store().ok().map(|store| (store, replica.state.position()));
            all.entry(replica.shard).or_insert(FormerTables { opened, is_damaged });
        }
        Ok(all)
    }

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
                match applied {
                    Ok(position) if position.index == 0 => mark(&dir.group_path(shard), EMPTY)?,
                    Ok(_) => discard(&dir.former_path(MERGED, shard))?,
                    Err(error) => {
                        tracing::error!(%shard, %error, "cannot apply the whole Raft log to the tables");
                        dir.save_log(shard, &*log)?;
                        mark(&dir.group_path(shard), DAMAGED)?;
                    }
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
        self.inner.dir.open_unmerged(&self.inner.state_engine)
    }

    /// Marks a group's unmerged tables for the quarantine. The call blocks.
    ///
    /// # Errors
    /// Fails if the mark cannot be written.
    pub fn mark_former_tables_damaged(&self, shard: ShardId) -> Result<(), NodeOpenError> {
        mark(&self.inner.dir.former_path(UNMERGED, shard), DAMAGED)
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
        make_dir(&dir.root().join(MERGED))?;
        for (shard, path) in list(&dir.root().join(UNMERGED)) {
            let target = dir.former_path(MERGED, shard);
            if is_whole(&path) {
                discard(&target)?;
                rename(&path, &target)?;
                continue;
            }
            // A takeover must notice that the group is missing, unless an earlier return has left it.
            if !target.exists() {
                make_dir(&target)?;
                mark(&target, EMPTY)?;
            }
            if path.join(DAMAGED).exists() {
                dir.quarantine_tables(shard, &path)?;
            }
        }
        dir.sync(&[MERGED])?;
        remove_all(&dir.root().join(UNMERGED))?;
        dir.sync(&[""])
    }

    /// Deletes the merged tables of each group whose replica has caught up. Returns true if any are
    /// left. The call blocks.
    ///
    /// # Errors
    /// Fails if files cannot be deleted.
    pub fn delete_replaced_tables(&self) -> Result<bool, NodeOpenError> {
        let (dir, mut is_left) = (&self.inner.dir, false);
        for (shard, path) in list(&dir.root().join(MERGED)) {
            if self.inner.group(shard).is_some_and(|of| of.state.applied_index() > 0) {
                discard(&path)?;
            } else {
                is_left = true;
            }
        }
        Ok(is_left)
    }

    /// Deletes the merged tables that no replica has replaced, or quarantines them if they `are_needed`.
    /// The call blocks.
    ///
    /// # Errors
    /// Fails if files cannot be moved.
    pub fn remove_merged_tables(&self, are_needed: bool) -> Result<(), NodeOpenError> {
        let dir = &self.inner.dir;
        let all = list(&dir.root().join(MERGED));
        all.iter().try_for_each(|(shard, path)| match are_needed && is_whole(path) {
            true => dir.quarantine_tables(*shard, path),
            false => discard(path),
        })
    }
}

impl DataDir {
    pub(super) fn has_unmerged_tables(&self) -> bool {
        self.root().join(UNMERGED).exists()
    }

    fn open_unmerged(
        &self,
        engine: &Arc<dyn StateStoreEngine>,
    ) -> Result<BTreeMap<ShardId, FormerTables>, NodeOpenError> {
        let mut all = BTreeMap::new();
        for (shard, path) in list(&self.root().join(UNMERGED)) {
            let open = |mode| GroupStateStore::open(engine, &path, shard, mode);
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

    /// Has a new replica's catch-up start from the group's merged tables, if there are any.
    pub(super) fn seed_catch_up(&self, shard: ShardId, state: &GroupStateStore) {
        let merged = self.former_path(MERGED, shard);
        if merged.exists()
            && is_whole(&merged)
            && let Err(error) = state.seed_staging(&merged)
        {
            tracing::warn!(%shard, %error, "cannot reuse the former tables for the catch-up");
        }
    }

    fn former_path(&self, stage: &str, shard: ShardId) -> PathBuf {
        self.root().join(stage).join(shard.to_string())
    }
}

/// Deletes former tables. A crash leaves no part of them that looks whole.
fn discard(folder: &Path) -> Result<(), NodeOpenError> {
    if folder.exists() { mark(folder, EMPTY).and_then(|()| remove_all(folder)) } else { Ok(()) }
}

fn mark(folder: &Path, name: &str) -> Result<(), NodeOpenError> {
    let path = folder.join(name);
    replace_file(&path, b"").map_err(|source| io_error("writing", &path, source))
}
