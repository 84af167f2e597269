//! Stores of a catch-up: the replica's staging store, and the leader's opened checkpoint.
//!
//! The staging store is the group's folder `staging`. It begins as a checkpoint, which shares its files with the
//! state, and survives a restart. It is installed like a received snapshot.

use std::{
    any::Any,
    ffi::CStr,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use mailrook_kv::{KeySpace, KvError, ReadView};
use serde::{Deserialize, Serialize};

use super::{GroupStateStore, StateStore, rocksdb_store::RocksDbStore};
use crate::data_dir::sync_dir;

const STAGING: &str = "staging";

/// RocksDB properties.
const KEYS: &CStr = c"rocksdb.estimate-num-keys";
const GARBAGE: &CStr = c"rocksdb.live-blob-file-garbage-size";

/// Content that a staging store begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StagingBase {
    /// The store of an earlier attempt, or else the group's state.
    OwnState,
    /// Nothing, even if there was an earlier attempt.
    Empty,
}

/// Estimated size of a store.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StateSize {
    /// Records other than bodies.
    pub(crate) records: u64,
    /// Bytes on the disk, without known garbage.
    pub(crate) bytes: u64,
}

impl GroupStateStore {
    /// Folder of the staging store.
    pub(crate) fn staging_folder(&self) -> PathBuf {
        self.dir.join(STAGING)
    }

    /// Opens the staging store, and creates it if necessary. An empty one takes the place of damaged data.
    pub(crate) fn open_staging(&self, base: StagingBase) -> Result<Arc<dyn StateStore>, KvError> {
        let folder = self.staging_folder();
        let open = || Arc::clone(&self.engine).open(&folder, false);
        if base == StagingBase::OwnState {
            let created = match folder.exists() {
                true => Ok(()),
                false => self.create_staging(|new| self.checkpoint(new).map(drop)),
            };
            match created.and_then(|()| open()) {
                Err(KvError::Damaged(cause)) => {
                    tracing::warn!(shard = %self.shard, cause, "the replica's data is damaged, and all of it is fetched from the leader");
                }
                opened => return opened,
            }
        }
        self.reset_staging()?;
        open()
    }

    /// Replaces the staging store, which must be closed, by an empty one.
    pub(crate) fn reset_staging(&self) -> Result<(), KvError> {
        self.create_staging(|new| super::make_tables(&self.engine, new))
    }

    /// Creates the store under a name that a start deletes, so that a crash leaves a whole one or none.
    fn create_staging(
        &self,
        create: impl FnOnce(&Path) -> Result<(), KvError>,
    ) -> Result<(), KvError> {
        let (new, folder) = (self.checkpoint_folder(STAGING), self.staging_folder());
        let failed = |error: io::Error| KvError::Engine(format!("{}: {error}", folder.display()));
        self.remove_staging().map_err(failed)?;
        create(&new)?;
        fs::rename(&new, &folder).map_err(failed)?;
        sync_dir(&self.dir).map_err(failed)
    }

    /// Renames the store before it deletes it, so that a crash leaves no half of it to resume from.
    fn remove_staging(&self) -> io::Result<()> {
        let unused = self.checkpoint_folder(STAGING);
        unless_missing(fs::remove_dir_all(&unused))?;
        unless_missing(fs::rename(self.staging_folder(), &unused))?;
        unless_missing(fs::remove_dir_all(&unused))
    }

    /// Deletes the staging store and the received files of a snapshot. No transfer may be running.
    pub(crate) fn remove_transfer_folders(&self) -> io::Result<()> {
        self.remove_staging()?;
        unless_missing(fs::remove_dir_all(self.incoming_folder()))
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

/// Calls `read` with a view whose scans leave the block cache as it is.
pub(crate) fn read_uncached<T>(
    store: &dyn StateStore,
    read: impl FnOnce(&dyn ReadView) -> Result<T, KvError>,
) -> Result<T, KvError> {
    let (mut read, mut result) = (Some(read), None);
    store.visit_with_record(&mut |view, _| result = read.take().map(|read| read(view)))?;
    result.unwrap_or_else(|| Err(KvError::Engine("the store provided no view".into())))
}

/// Estimates the size of the store in `folder`, without reading it.
pub(crate) fn state_size(store: &dyn StateStore, folder: &Path) -> io::Result<StateSize> {
    // A simulated store has no properties.
    let property = |space: KeySpace, name: &CStr| {
        let tables: &RocksDbStore = (store as &dyn Any).downcast_ref()?;
        let family = tables.space(space).ok()?;
        tables.db.property_int_value_cf(&family, name).ok()?
    };
    let number = |space: KeySpace, name: &CStr| property(space, name).unwrap_or(0);
    Ok(StateSize {
        records: number(KeySpace::Index, KEYS) + number(KeySpace::Detail, KEYS),
        bytes: folder_bytes(folder)?.saturating_sub(number(KeySpace::Body, GARBAGE)),
    })
}

/// Size of the files in a folder.
pub(crate) fn folder_bytes(folder: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(folder)? {
        // RocksDB may have removed the file meanwhile.
        bytes += entry?.metadata().map_or(0, |file| file.len());
    }
    Ok(bytes)
}
