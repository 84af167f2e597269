//! A node's files for recoveries, and the application of a decision to its store.
//!
//! ```text
//! recovery/plan                         the latest plan, as a versioned record
//! recovery/work/PLAN/BATCH-SHARD/INDEX  entries for a replica, from that index on
//! recovery/work/PLAN/restored/          data directory with the groups restored from the backup
//! recovery/fork/SHARD                   the group's state at this node's takeover, until the merge
//! recovery/return                       this node's latest return after a takeover or a revert
//! recovery/merge/                       progress of its merge
//! recovery/directory                    account directory for that merge, if the node had none
//! store/LEVEL                           highest feature level that a standalone server has reached
//! ```

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use mailrook_cluster::{
    ImportedEntry, Node, NodeOpenError, QuorumRecovery, SurvivingReplica, replace_file,
};
use mailrook_control::{MemberList, QuorumRecoveredGroups};
use mailrook_kv::RecordError;
use mailrook_types::{NodeId, ShardId};

use crate::{
    GroupSource, PairPlan, PlanRecord, RecoveryError, Stage, return_record::ReturnStage,
    skips::fork_commands,
};

/// Paths in a node's data directory.
#[derive(Clone, Debug)]
pub struct RecoveryFiles {
    /// Directory of the store.
    pub store: PathBuf,
    /// Directory of the member list; a standalone server has none.
    pub cluster: PathBuf,
    /// Directory of the plan.
    pub recovery: PathBuf,
}

impl RecoveryFiles {
    /// Reads the node's latest plan.
    ///
    /// # Errors
    /// Fails if the file is unreadable.
    pub fn load(&self) -> Result<Option<PlanRecord>, RecoveryError> {
        self.read_own(&self.plan_path(), PlanRecord::decode, |record| record.node)
    }

    /// Reads a record, unless another identity has left it behind.
    pub(crate) fn read_own<T>(
        &self,
        path: &Path,
        decode: fn(&[u8]) -> Result<T, RecordError>,
        owner: fn(&T) -> NodeId,
    ) -> Result<Option<T>, RecoveryError> {
        let record = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => decode(&read.map_err(at(path))?).map_err(at(path))?,
        };
        let identity = Node::read_identity(&self.store).map_err(RecoveryError::failed)?;
        Ok(identity.is_some_and(|(_, node)| node == owner(&record)).then_some(record))
    }

    /// Directory in which the command restores the groups of a plan.
    pub fn restored(&self, plan: u64) -> PathBuf {
        self.work(plan).join("restored")
    }

    /// File with the highest feature level that a standalone server has reached. It is part of the
    /// store, so that a site which is restored as a whole keeps the level of its backup.
    pub fn level_path(&self) -> PathBuf {
        self.store.join("LEVEL")
    }

    /// Applies a decision or a return that waits for the node's start.
    ///
    /// # Errors
    /// Fails if the store cannot be changed. The next call continues.
    pub fn apply(&self) -> Result<Option<PlanRecord>, RecoveryError> {
        let open = || QuorumRecovery::open(&self.store);
        if let Some(yielded) = self.load_return()?.filter(|of| of.stage == ReturnStage::Yielded) {
            return self.give_up_history(yielded, open()).map(|()| None);
        }
        let record = match self.load()? {
            Some(record) if record.stage == Stage::Decided => record,
            other => return Ok(other),
        };
        if record.plan.replaces_site {
            // The level was that of the new cluster, of which nothing remains.
            drop(fs::remove_file(self.level_path()));
            if self.cluster.is_dir() {
                let members = MemberList::open(self.cluster.join("nodes"), record.node);
                members.and_then(|it| it.forget_feature_level()).map_err(RecoveryError::failed)?;
            }
        }
        if record.changes_store() {
            let mut store = open().map_err(RecoveryError::failed)?;
            let changed = self.change_store(&mut store, &record);
            store.close();
            changed.map_err(|error| {
                // Without the plan, the replicas that are not given up yet would never be merged.
                let alternative = match record.superseded().next().is_some() {
                    true => String::new(),
                    false => format!(", or delete {} and repeat `mailrook recover`", self.plan_path().display()),
                };
                RecoveryError::Failed(format!(
                    "cannot apply the recovery: {error}. Remove the cause and start again{alternative}"
                ))
            })?;
        }
        let record = record.at(Stage::Applied);
        self.save(&record).map(|()| Some(record))
    }

    /// Stores the record. Entries and restored groups are deleted once the plan needs them no more.
    pub(crate) fn save(&self, record: &PlanRecord) -> Result<(), RecoveryError> {
        write(&self.plan_path(), &record.encode())?;
        if !record.is_open() {
            // There usually are none.
            drop(fs::remove_dir_all(self.recovery.join("work")));
        }
        Ok(())
    }

    pub(crate) fn store_entries(
        &self,
        (plan, batch, shard): (u64, u64, ShardId),
        entries: &[ImportedEntry],
    ) -> Result<(), RecoveryError> {
        let name = format!("{:020}", entries.first().map_or(0, |first| first.index));
        write(&self.entries(plan, batch, shard).join(name), &mailrook_kv::encode(&entries))
    }

    fn change_store(
        &self,
        store: &mut QuorumRecovery,
        record: &PlanRecord,
    ) -> Result<(), Box<dyn std::error::Error>> {
        if self.cluster.is_dir() {
            // First, because a recovered group without this mark would take stale replicas as members.
            let shards = Vec::from_iter(record.own_groups().map(|(shard, _)| *shard));
            QuorumRecoveredGroups::open(&self.cluster)?.add(&shards)?;
        }
        for (shard, group) in record.own_groups() {
            let files = match group.source {
                GroupSource::FORMER_TABLES => store.reinstate(*shard).map(|()| Vec::new())?,
                GroupSource::Replica(batch) => list(&self.entries(record.plan.id, batch, *shard))?,
                GroupSource::Restored => {
                    let restored = self.restored(record.plan.id);
                    fs::metadata(&restored).map_err(at(&restored))?;
                    store.install(*shard, &restored)?;
                    Vec::new()
                }
            };
            let read = |path: PathBuf| {
                let entries = fs::read(&path).map_err(at(&path));
                let entries =
                    entries.and_then(|bytes| mailrook_kv::decode(&bytes).map_err(at(&path)));
                entries.map_err(|error| NodeOpenError::Options(error.to_string()))
            };
            let commands = |replica: &SurvivingReplica, committed| {
                // In a pair, only a recovery replaces entries, and that skips.
                let committed = record.plan.pair.is_none().then_some(committed);
                fork_commands(replica, group, committed)
            };
            store.recover_after(*shard, group.term, files.into_iter().map(read), commands)?;
            tracing::warn!(%shard, source = ?group.source, "recovered the group on this node");
        }

        let is_fork = |pair: PairPlan| pair.stays == record.node && pair.overruled.is_none();
        if record.takes_over() && record.plan.pair.is_some_and(is_fork) {
            self.record_fork(store, record)?;
        }
        self.revise_return(store, record)?;
        if record.plan.old_copies.contains(&record.node) {
            store.raise_generation(record.decision.as_ref().map_or(0, |of| of.generation))?;
            MemberList::open(self.cluster.join("nodes"), record.node)?.unmark_old_copy()?;
        }
        Ok(self.give_up_superseded(store, record)?)
    }

    pub(crate) fn merge_folder(&self) -> PathBuf {
        self.recovery.join("merge")
    }

    pub(crate) fn plan_path(&self) -> PathBuf {
        self.recovery.join("plan")
    }

    fn work(&self, plan: u64) -> PathBuf {
        self.recovery.join(format!("work/{plan:016x}"))
    }

    fn entries(&self, plan: u64, batch: u64, shard: ShardId) -> PathBuf {
        self.work(plan).join(format!("{batch:016x}-{shard}"))
    }
}

/// Durably writes a file, with the three levels of directories that it may need.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<(), RecoveryError> {
    if let Some(folder) = path.parent().filter(|folder| !folder.exists()) {
        fs::create_dir_all(folder).map_err(at(folder))?;
        for parent in folder.ancestors().skip(1).take(3) {
            // The directories above the data directory may be unreadable.
            drop(fs::File::open(parent).and_then(|parent| parent.sync_all()));
        }
    }
    replace_file(path, bytes).map_err(at(path))
}

/// Lists the complete files in a directory, by name.
fn list(folder: &Path) -> io::Result<Vec<PathBuf>> {
    if !folder.try_exists()? {
        return Ok(Vec::new());
    }
    let paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<io::Result<Vec<PathBuf>>>()?;
    paths.retain(|path| path.extension().is_none());
    paths.sort();
    Ok(paths)
}

pub(crate) fn at<E: std::fmt::Display>(path: &Path) -> impl Fn(E) -> RecoveryError {
    move |error| RecoveryError::Failed(format!("{}: {error}", path.display()))
}
