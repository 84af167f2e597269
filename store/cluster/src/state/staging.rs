//! Stores used during a catch-up: the replica's staging store, and the leader's open checkpoint.
//!
//! The staging store is the group's `staging` directory. It starts as a checkpoint that shares its
//! files with the live state, and survives a restart. It is installed like a received snapshot.

use std::{
    ffi::CStr,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use mailrook_kv::{KeySpace, KvError, ReadView};
use serde::{Deserialize, Serialize};

use super::{GroupStateStore, StateStore, blob_garbage::GARBAGE, rocksdb_store::RocksDbStore};
use crate::data_dir::sync_dir;

const STAGING: &str = "staging";

/// RocksDB property for which the Rust binding has no constant.
const KEYS: &CStr = c"rocksdb.estimate-num-keys";

/// Initial contents of a staging store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StagingBase {
    /// Resume the staging store of an interrupted catch-up, or else start from this replica's state.
    OwnState,
    /// Start empty, even if there was an earlier attempt.
    Empty,
}

/// Estimated size of a store.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StateSize {
    /// Records other than bodies.
    pub(crate) records: u64,
    /// Size on disk, excluding known garbage.
    pub(crate) bytes: u64,
}

impl GroupStateStore {
    /// Returns the directory of the staging store.
    pub(crate) fn staging_folder(&self) -> PathBuf {
        match self.is_rebuilding() {
            true => self.rebuild_folder(),
            false => self.dir.join(STAGING),
        }
    }

    /// Opens the staging store, creating it if necessary. Falls back to an empty store if the data
    /// is damaged.
    pub(crate) fn open_staging(&self, base: StagingBase) -> Result<Arc<dyn StateStore>, KvError> {
        let folder = self.staging_folder();
        let open = || Arc::clone(&self.engine).open(&folder, false);
        if base == StagingBase::OwnState {
            let created = match folder.exists() {
                true => Ok(()),
                false if self.is_rebuilding() => self.reset_staging(),
                false => self.create_staging(|new| self.checkpoint(new).map(drop)),
            };
            match created.and_then(|()| open()) {
                Err(KvError::Damaged(cause)) => {
                    tracing::warn!(shard = %self.shard, cause, "the replica's data is damaged; fetching the full state from the leader");
                }
                opened => return opened,
            }
        }
        self.reset_staging()?;
        open()
    }

    /// Makes a checkpoint of the closed tables in another group directory the first staging store.
    pub(crate) fn seed_staging(&self, group: &Path) -> Result<(), KvError> {
        let folder =
            super::read_current(group).map_err(|error| KvError::Engine(error.to_string()))?;
        let tables = Arc::clone(&self.engine).open(&folder, false)?;
        self.create_staging(|new| tables.checkpoint(new))
    }

    /// Replaces the staging store, which must be closed, by an empty one.
    pub(crate) fn reset_staging(&self) -> Result<(), KvError> {
        self.create_staging(|new| super::make_tables(&self.engine, new))
    }

    /// Creates the store under a temporary name that is deleted at startup, so that a crash leaves
    /// either a complete store or none.
    fn create_staging(
        &self,
        create: impl FnOnce(&Path) -> Result<(), KvError>,
    ) -> Result<(), KvError> {
        let (new, folder) = (self.checkpoint_folder(STAGING), self.staging_folder());
        let failed = |error: io::Error| KvError::Engine(format!("{}: {error}", folder.display()));
        self.remove_store(&folder).map_err(failed)?;
        // A rebuild may have to replace the group's entire directory.
        fs::create_dir_all(&self.dir).map_err(failed)?;
        self.dir.parent().map_or(Ok(()), sync_dir).map_err(failed)?;
        create(&new)?;
        fs::rename(&new, &folder).map_err(failed)?;
        sync_dir(&self.dir).map_err(failed)
    }

    /// Renames the store before deleting it, so that a crash cannot leave a partial store to resume
    /// from.
    fn remove_store(&self, folder: &Path) -> io::Result<()> {
        let unused = self.checkpoint_folder(STAGING);
        unless_missing(fs::remove_dir_all(&unused))?;
        unless_missing(fs::rename(folder, &unused))?;
        unless_missing(fs::remove_dir_all(&unused))
    }

    /// Deletes the staging store. No transfer may be running.
    pub(crate) fn remove_staging(&self) -> io::Result<()> {
        self.remove_store(&self.dir.join(STAGING))
    }

    /// Deletes the staging store of a rebuild. No transfer may be running.
    pub(crate) fn remove_rebuild(&self) -> io::Result<()> {
        self.remove_store(&self.rebuild_folder())
    }

    /// Opens a checkpoint of this group for reading.
    pub(crate) fn open_checkpoint(&self, folder: &Path) -> Result<Arc<dyn StateStore>, KvError> {
        Arc::clone(&self.engine).open_read_only(folder)
    }
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Calls `read` with a view whose scans do not populate the block cache.
pub(crate) fn read_uncached<T>(
    store: &dyn StateStore,
    read: impl FnOnce(&dyn ReadView) -> Result<T, KvError>,
) -> Result<T, KvError> {
    let (mut read, mut result) = (Some(read), None);
    store.visit_with_record(&mut |view, _| result = read.take().map(|read| read(view)))?;
    result.unwrap_or_else(|| {
        Err(KvError::Engine("the state store did not provide a read snapshot".into()))
    })
}

/// Estimates the size of the store in `folder`, without reading it.
pub(crate) fn state_size(store: &dyn StateStore, folder: &Path) -> io::Result<StateSize> {
    // A simulated store has no properties.
    let tables = RocksDbStore::of(store);
    let number = |space, name| tables.map_or(0, |tables| tables.number(space, name).unwrap_or(0));
    Ok(StateSize {
        records: number(KeySpace::Index, KEYS) + number(KeySpace::Detail, KEYS),
        bytes: folder_bytes(folder)?.saturating_sub(number(KeySpace::Body, GARBAGE)),
    })
}

/// Returns the total size of the files in a directory.
pub(crate) fn folder_bytes(folder: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(folder)? {
        // RocksDB may have removed the file in the meantime.
        bytes += entry?.metadata().map_or(0, |file| file.len());
    }
    Ok(bytes)
}
