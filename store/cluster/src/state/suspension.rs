//! Suspension of a state store whose tables have failed, and its replacement by a rebuilt one.
//!
//! A suspended store refuses all reads and writes. Its replica is *log-only*: Raft goes on, and
//! committed entries are left in the log instead of being applied. A suspension is never lifted,
//! because the store has missed entries that Raft counts as applied. The replica is restarted with
//! a newly opened store instead (`node/replica_repair.rs`).

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
};

use mailrook_kv::KvError;
use mailrook_types::ShardId;

use super::{AppliedState, GroupStateStore, OpenMode, StateStoreEngine};
use crate::CHECKED_ELSEWHERE;

/// Reason why a state store is out of service.
#[derive(Clone, Debug)]
pub(crate) struct Suspension {
    pub(crate) cause: String,
    /// True if stored data was unreadable, and false for other I/O errors.
    pub(crate) is_damage: bool,
}

impl GroupStateStore {
    /// Creates a suspended stand-in for tables that do not open, at a position that they had flushed.
    pub(crate) fn without_tables(
        engine: &Arc<dyn StateStoreEngine>,
        dir: &Path,
        shard: ShardId,
        flushed: AppliedState,
        cause: String,
    ) -> GroupStateStore {
        let state = GroupStateStore::new(engine, dir, shard, OpenMode::Existing, None, flushed);
        state.set_suspension(cause, false);
        state
    }

    /// Takes the store out of service after an error. Only the first cause is kept.
    pub(crate) fn suspend(&self, error: &KvError) {
        if self.set_suspension(error.to_string(), matches!(error, KvError::Damaged(_))) {
            tracing::error!(target: CHECKED_ELSEWHERE, shard = %self.shard, %error, "a replica's tables failed, and will be reopened; check the disk");
        }
    }

    /// Returns false if the store was already suspended.
    pub(super) fn set_suspension(&self, cause: String, is_damage: bool) -> bool {
        let suspension = Suspension { cause, is_damage };
        self.damage.suspension.set(suspension).is_ok()
    }

    pub(crate) fn suspension(&self) -> Option<&Suspension> {
        self.damage.suspension.get()
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.suspension().is_some()
    }

    /// Applied index of a suspended store, after any commit that began before the suspension.
    pub(crate) fn final_index(&self) -> u64 {
        let _writing = self.writing.lock();
        self.applied_index()
    }

    /// Suspends the store if a write failed. RocksDB resumes by itself only after a full disk.
    pub(super) fn check_write<T>(&self, written: Result<T, KvError>) -> Result<T, KvError> {
        if let Err(error @ (KvError::Damaged(_) | KvError::Engine(_))) = &written {
            if matches!(error, KvError::Damaged(_)) {
                self.damage.require_tolerance();
            }
            self.suspend(error);
        }
        written
    }

    /// Returns the directory of a staging store that shares no file with the damaged tables.
    pub(crate) fn rebuild_folder(&self) -> PathBuf {
        self.dir.join("rebuild")
    }

    /// Returns the file that marks the replaced tables for the quarantine, even across a crash.
    pub(crate) fn rebuilt_marker(&self) -> PathBuf {
        self.dir.join("rebuilt")
    }

    /// True if state transfers go to [`GroupStateStore::rebuild_folder`].
    pub(crate) fn is_rebuilding(&self) -> bool {
        self.is_rebuilding.load(Ordering::Acquire)
    }

    /// Selects the staging store for later transfers. No transfer may be running.
    pub(crate) fn set_rebuilding(&self, is_rebuilding: bool) {
        self.is_rebuilding.store(is_rebuilding, Ordering::Release);
    }

    /// True if rebuilt tables are installed, and wait for the replica's restart.
    pub(crate) fn is_rebuilt(&self) -> bool {
        self.is_rebuilt.load(Ordering::Acquire)
    }

    /// Like [`GroupStateStore::is_rebuilt`], but true only once for each rebuild.
    pub(crate) fn take_rebuilt(&self) -> bool {
        self.is_rebuilt.swap(false, Ordering::AcqRel)
    }

    /// Returns the state directories other than the current one.
    pub(crate) fn replaced_folders(&self) -> io::Result<Vec<PathBuf>> {
        let current = self.current_folder()?;
        let mut folders = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with("state-") && entry.path() != current
            {
                folders.push(entry.path());
            }
        }
        Ok(folders)
    }
}

#[cfg(test)]
mod tests {
    use mailrook_kv::{KeySpace, KvWriteBatch};

    use super::*;
    use crate::{
        log::log_id,
        state::tests::{at, engine, fresh, put},
    };

    #[test]
    fn rebuild_that_ends_before_the_flushed_state_is_not_installed() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        state.commit(put(b"k", b"1"), at(1)).unwrap();
        state.checkpoint(&state.rebuild_folder()).unwrap();
        state.commit(put(b"k", b"2"), at(2)).unwrap();
        state.flush().unwrap();
        state.install_rebuilt(log_id(1, 1, 1)).unwrap_err();
        state.commit(put(b"k", b"3"), at(3)).unwrap_err();
        assert_eq!(state.flushed(), at(2));
        assert!(state.rebuild_folder().is_dir());
    }

    #[test]
    fn flushes_do_not_wait_for_compactions_that_fail() {
        let dir = tempfile::tempdir().unwrap();
        let write = |state: &GroupStateStore, index| {
            let mut batch = KvWriteBatch::default();
            batch.put(KeySpace::Detail, b"marker".to_vec(), vec![1]);
            state.commit(batch, at(index)).unwrap();
            // A flush that starts late, just as a compaction fails, is taken for a failed one.
            assert!(matches!(state.flush(), Ok(_) | Err(KvError::Full(_))));
        };
        write(&fresh(dir.path()), 1);
        for file in fs::read_dir(dir.path().join("1/state-1")).unwrap() {
            let path = file.unwrap().path();
            let mut bytes = fs::read(&path).unwrap();
            if path.extension().is_some_and(|extension| extension == "sst")
                && let Some(at) = bytes.windows(6).position(|run| run == b"marker")
            {
                bytes[at] ^= 1;
                fs::write(path, bytes).unwrap();
            }
        }
        let (engine, group) = (engine(dir.path()), dir.path().join("1"));
        let state = GroupStateStore::open(&engine, &group, ShardId(1), OpenMode::Damaged).unwrap();
        let (done, finished) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            // By default, RocksDB delays writes at 20 level-0 files, and stops them at 36.
            (2..45).for_each(|index| write(&state, index));
            drop(state);
            done.send(()).unwrap();
        });
        let timeout = std::time::Duration::from_secs(90);
        finished.recv_timeout(timeout).unwrap();
    }
}
