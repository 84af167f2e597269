//! Creates checkpoints, and installs received snapshots.
//!
//! The replaced store may still have readers, and RocksDB opens files lazily. Its directory is
//! therefore deleted only when the store is no longer in use, or at the next startup.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
};

use mailrook_kv::KvError;
use tokio::time::Instant;

use super::{AppliedState, CURRENT, FlushedState, GroupStateStore, StateStore, open_tables};
use crate::{
    data_dir::{replace_file, sync_dir},
    group::raft::LogId,
};

/// Start of the names of the directories in which earlier releases received whole files.
const INCOMING_PREFIX: &str = "incoming";

/// Store that was replaced by a snapshot.
pub(super) struct ReplacedStore {
    folder: PathBuf,
    tables: Arc<dyn StateStore>,
}

impl GroupStateStore {
    /// Creates a checkpoint of the applied state in `folder`, which must not exist, and returns its position.
    ///
    /// The checkpoint hard-links the store's files, so it must be on the same file system.
    pub(crate) fn checkpoint(&self, folder: &Path) -> Result<AppliedState, KvError> {
        let _one = self.maintenance.lock();
        let made = self.store()?.checkpoint(folder);
        // Commands are applied concurrently, so the position must be read from the checkpoint
        // itself.
        let opened = made.and_then(|()| open_tables(&self.engine, folder));
        match opened {
            Ok((_, applied)) => Ok(applied),
            Err(error) => {
                // A leftover checkpoint would retain obsolete files, just when the disk is full.
                remove(folder);
                Err(error)
            }
        }
    }

    /// Replaces the state with the database in `folder`, which is moved into the group's directory.
    pub(crate) fn install(&self, folder: &Path) -> Result<AppliedState, KvError> {
        let _one = self.maintenance.lock();
        let before = self.current_folder().ok();
        let (replaced, applied) =
            self.switch_to(folder).inspect_err(|error| self.suspend(error))?;
        if let (Some(folder), Some(tables)) = (before, replaced) {
            self.replaced.lock().push(ReplacedStore { folder, tables });
        }
        Ok(applied)
    }

    /// Suspends the store, and replaces its tables with the rebuilt ones, which end at `last`. The
    /// damaged tables stay on disk.
    pub(crate) fn install_rebuilt(&self, last: LogId) -> Result<AppliedState, KvError> {
        self.set_suspension(self.damage.table_damage().unwrap_or_default(), true);
        // A flush or commit that began before the suspension ends first.
        let (_one, _writing) = (self.maintenance.lock(), self.writing.lock());
        if Some(last) < self.flushed().log_id {
            // The entries in between may be purged. The store no longer advances, so the next
            // transfer, which fetches only the difference, is recent enough.
            return Err(KvError::Engine(
                "the replica advanced during its rebuild; fetching the remaining changes".into(),
            ));
        }
        let marker = self.rebuilt_marker();
        replace_file(&marker, b"")
            .map_err(|error| KvError::Engine(format!("writing {}: {error}", marker.display())))?;
        let (_, applied) = self.switch_to(&self.rebuild_folder())?;
        self.set_rebuilding(false);
        self.is_rebuilt.store(true, Ordering::Release);
        Ok(applied)
    }

    /// Makes the database in `folder` the current one, and returns the previous one with the new position.
    fn switch_to(
        &self,
        folder: &Path,
    ) -> Result<(Option<Arc<dyn StateStore>>, AppliedState), KvError> {
        let broken = |error: std::io::Error| {
            KvError::Engine(format!("installing {}: {error}", folder.display()))
        };
        let name = self.next_name().map_err(broken)?;
        let place = self.dir.join(&name);
        fs::rename(folder, &place).map_err(broken)?;
        let opened = sync_folder(&place)
            .and_then(|()| sync_dir(&self.dir))
            .map_err(broken)
            .and_then(|()| open_tables(&self.engine, &place));
        let (tables, applied) = opened.inspect_err(|_| remove(&place))?;
        replace_file(&self.dir.join(CURRENT), format!("{name}\n").as_bytes()).map_err(broken)?;
        let replaced = self.store.write().replace(tables);
        self.damage.state_replaced();
        *self.applied.lock() = applied.clone();
        *self.flushed.lock() = FlushedState { applied: applied.clone(), at: Instant::now() };
        self.unflushed_bytes.store(0, Ordering::Relaxed);
        Ok((replaced, applied))
    }

    /// Deletes replaced stores that have no readers.
    pub(crate) fn remove_replaced(&self) {
        // New readers never get a replaced store, so one without readers stays that way.
        let is_unread = |replaced: &mut ReplacedStore| Arc::strong_count(&replaced.tables) == 1;
        let unread: Vec<_> = self.replaced.lock().extract_if(.., is_unread).collect();
        for ReplacedStore { folder, tables } in unread {
            drop(tables);
            remove(&folder);
        }
    }

    /// Returns the next unused name for a state directory.
    fn next_name(&self) -> std::io::Result<String> {
        let mut highest = 0;
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name();
            let number =
                name.to_str().and_then(|name| name.strip_prefix("state-")?.parse::<u64>().ok());
            highest = highest.max(number.unwrap_or(0));
        }
        Ok(format!("state-{}", highest + 1))
    }

    /// Returns the directory for a checkpoint of this group.
    pub(crate) fn checkpoint_folder(&self, name: &str) -> PathBuf {
        self.dir.join(format!("checkpoint-{name}"))
    }

    /// Returns the directory of the current store.
    pub(crate) fn current_folder(&self) -> std::io::Result<PathBuf> {
        let current = fs::read_to_string(self.dir.join(CURRENT))?;
        Ok(self.dir.join(current.trim_end()))
    }

    /// Deletes leftovers: state directories that `current` does not point to, and checkpoints,
    /// which are only used for a single transfer.
    pub(crate) fn remove_leftovers(&self) -> std::io::Result<()> {
        let current = fs::read_to_string(self.dir.join(CURRENT))?;
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let old_state = name.starts_with("state-") && name != current.trim_end();
            if old_state || name.starts_with(INCOMING_PREFIX) || name.starts_with("checkpoint-") {
                tracing::info!(shard = %self.shard, folder = name, "removing files that a newer snapshot replaced");
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }
}

fn remove(folder: &Path) {
    match fs::remove_dir_all(folder) {
        Ok(()) => {
            tracing::info!(folder = %folder.display(), "removed an unused state directory")
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => {
            tracing::warn!(folder = %folder.display(), %error, "cannot delete an unused state directory; it remains until the next start");
        }
    }
}

fn sync_folder(folder: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        fs::File::open(entry?.path())?.sync_all()?;
    }
    sync_dir(folder)
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path, sync::Arc};

    use mailrook_kv::{KvError, KvWriteBatch};
    use mailrook_types::ShardId;

    use crate::state::{
        AppliedState, GroupStateStore, OpenMode, StateStore, StateStoreEngine, tests::engine,
    };

    /// Engine that creates checkpoints but cannot open them, as on a full disk.
    struct NoRoomToOpen(Arc<dyn StateStoreEngine>);

    impl StateStoreEngine for NoRoomToOpen {
        fn open(
            self: Arc<Self>,
            folder: &Path,
            create: bool,
        ) -> Result<Arc<dyn StateStore>, KvError> {
            let name = folder.file_name().unwrap().to_string_lossy();
            if name.starts_with("checkpoint-") {
                assert!(folder.is_dir(), "it is made first");
                return Err(KvError::Full("no room for a manifest".into()));
            }
            Arc::clone(&self.0).open(folder, create)
        }
    }

    #[test]
    fn failed_checkpoint_leaves_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let engine: Arc<dyn StateStoreEngine> = Arc::new(NoRoomToOpen(engine(dir.path())));
        let group = dir.path().join("1");
        let state =
            GroupStateStore::open(&engine, &group, ShardId(1), OpenMode::CreateIfMissing).unwrap();
        state.commit(KvWriteBatch::default(), AppliedState::default()).unwrap();
        let names = || {
            let mut names: Vec<_> =
                fs::read_dir(&group).unwrap().map(|entry| entry.unwrap().file_name()).collect();
            names.sort();
            names
        };
        let before = names();
        let made = state.checkpoint(&state.checkpoint_folder("1"));
        assert!(matches!(made, Err(KvError::Full(_))), "{made:?}");
        assert_eq!(names(), before);
    }
}
