//! State of a group in RocksDB.
//!
//! Each group has its own RocksDB instance, so a snapshot is a checkpoint, and dropping a group
//! deletes a directory. All groups share one block cache, one write buffer limit, and RocksDB's
//! background threads.
//!
//! ```text
//! groups/SHARD/current    the name of the folder in use, and a newline
//! groups/SHARD/scrub.json progress and findings of the scrub
//! groups/SHARD/erasure    progress of the erasure of deleted data
//! groups/SHARD/state-N/   a RocksDB: column families `default` (our own record), `index`, `detail`, `body`
//! groups/SHARD/staging/   the same, while the replica catches up
//! groups/SHARD/rebuild/   the same, while damaged tables are rebuilt
//! groups/SHARD/rebuilt    empty; present until the tables that a rebuild replaced are quarantined
//! ```
//!
//! RocksDB's WAL is disabled, because the shared Raft log serves that purpose. The applied position
//! is written in the same batch as the changes, and column families are flushed atomically. After a
//! crash, the store is therefore consistent, and the log is replayed from that position.

mod applied_state;
mod blob_garbage;
mod damage;
mod disk_check;
mod empty_ranges;
mod lost_bodies;
mod nonblocking;
mod progress_view;
mod read_at_entry;
mod record_cache;
mod rocksdb_engine;
mod rocksdb_store;
mod rocksdb_view;
mod salvage;
mod skip_scan;
mod snapshot_install;
mod staging;
mod state_store;
mod suspension;
mod table_compaction;

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use mailrook_kv::{KvError, KvWriteBatch, ReadView};
use mailrook_types::ShardId;
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::time::Instant;

pub(crate) use applied_state::AppliedState;
pub(crate) use damage::{ChunkFault, Damage, DamageTracker, DamagedChunk};
pub(crate) use disk_check::{
    ChunkRewrite, DAMAGED_CHUNKS_MAX, ScrubPosition, ScrubSlice, read_body,
};
pub(crate) use lost_bodies::{LOST_CHUNKS_MAX, has_content, lost_chunks};
pub(crate) use progress_view::ProgressView;
pub(crate) use rocksdb_engine::RocksDbEngine;
pub(crate) use salvage::salvage_chunk;
pub(crate) use staging::{StagingBase, StateSize, folder_bytes, read_uncached, state_size};
pub use state_store::{SnapshotVisitor, StateStore, StateStoreEngine};
pub(crate) use table_compaction::{CompactionError, check_room};

use crate::{
    ImportPosition, NodeOpenError,
    data_dir::{damage_error, io_error, read_error, replace_file, sync_dir},
    health::ReplicaTimers,
};

const CURRENT: &str = "current";
const FIRST: &str = "state-1";

/// Flushed state and the time of its flush.
#[derive(Clone, Debug)]
struct FlushedState {
    applied: AppliedState,
    at: Instant,
}

/// State of a group, with its applied and flushed positions.
pub(crate) struct GroupStateStore {
    dir: PathBuf,
    shard: ShardId,
    engine: Arc<dyn StateStoreEngine>,
    /// The current store. It is replaced when a snapshot is installed, and is `None` after closing.
    /// Readers keep the old store until they have finished.
    store: RwLock<Option<Arc<dyn StateStore>>>,
    applied: Mutex<AppliedState>,
    flushed: Mutex<FlushedState>,
    /// Held during a flush, a checkpoint or an installation.
    maintenance: Mutex<()>,
    /// Held during a commit, and while a chunk is repaired.
    writing: Mutex<()>,
    unflushed_bytes: AtomicU64,
    entry_waiters: read_at_entry::EntryWaiters,
    pub(crate) damage: DamageTracker,
    is_rebuilding: AtomicBool,
    is_rebuilt: AtomicBool,
    pub(crate) timers: ReplicaTimers,
    /// Stores that a snapshot has replaced, kept until they have no readers.
    replaced: Mutex<Vec<snapshot_install::ReplacedStore>>,
}

/// Mode for opening a group's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpenMode {
    /// Opens the state of a group that never voted, and creates it if it is missing.
    CreateIfMissing,
    /// Opens an existing state.
    Existing,
    /// Opens the intact part of a damaged state. See [`StateStoreEngine::open_damaged`].
    Damaged,
}

impl GroupStateStore {
    /// Opens the state in `dir`.
    pub(crate) fn open(
        engine: &Arc<dyn StateStoreEngine>,
        dir: &Path,
        shard: ShardId,
        mode: OpenMode,
    ) -> Result<GroupStateStore, NodeOpenError> {
        let current = dir.join(CURRENT);
        if mode == OpenMode::CreateIfMissing && !current.exists() {
            fs::create_dir_all(dir).map_err(|source| io_error("making", dir, source))?;
            if let Some(parent) = dir.parent() {
                sync_dir(parent).map_err(|source| io_error("syncing", parent, source))?;
            }
            let first = dir.join(FIRST);
            // Left over from an interrupted first startup. Without a `current` file, it never
            // contained any data.
            match fs::remove_dir_all(&first) {
                Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                    return Err(io_error("removing", &first, source));
                }
                _ => {}
            }
            make_tables(engine, &first).map_err(|error| open_error(&first, error))?;
            replace_file(&current, format!("{FIRST}\n").as_bytes())
                .map_err(|source| io_error("writing", &current, source))?;
        }
        let folder = read_current(dir)?;
        let opened = match mode {
            OpenMode::CreateIfMissing | OpenMode::Existing => open_tables(engine, &folder),
            OpenMode::Damaged => Arc::clone(engine).open_damaged(&folder).and_then(with_applied),
        };
        let (tables, applied) = opened.map_err(|error| open_error(&folder, error))?;
        let state = GroupStateStore::new(engine, dir, shard, mode, Some(tables), applied);
        if let Err(error) = state.report_missing_blob_file(&folder) {
            tracing::warn!(%shard, %error, "cannot list the blob files");
        }
        Ok(state)
    }

    fn new(
        engine: &Arc<dyn StateStoreEngine>,
        dir: &Path,
        shard: ShardId,
        mode: OpenMode,
        tables: Option<Arc<dyn StateStore>>,
        applied: AppliedState,
    ) -> GroupStateStore {
        let flushed = FlushedState { applied: applied.clone(), at: Instant::now() };
        GroupStateStore {
            dir: dir.to_owned(),
            shard,
            engine: Arc::clone(engine),
            store: RwLock::new(tables),
            applied: Mutex::new(applied),
            flushed: Mutex::new(flushed),
            maintenance: Mutex::new(()),
            writing: Mutex::new(()),
            unflushed_bytes: AtomicU64::new(0),
            entry_waiters: read_at_entry::EntryWaiters::default(),
            damage: DamageTracker::new(mode),
            timers: ReplicaTimers::default(),
            is_rebuilding: AtomicBool::new(false),
            is_rebuilt: AtomicBool::new(false),
            replaced: Mutex::default(),
        }
    }

    /// Position of the last applied entry.
    pub(crate) fn applied(&self) -> AppliedState {
        self.applied.lock().clone()
    }

    /// Like [`GroupStateStore::applied`], without the membership.
    pub(crate) fn position(&self) -> ImportPosition {
        let applied = self.applied.lock();
        let term = applied.log_id.map_or(0, |id| id.leader_id.term);
        ImportPosition { index: applied.index(), term, time_ms: applied.time_ms }
    }

    /// Index of the last applied entry.
    pub(crate) fn applied_index(&self) -> u64 {
        self.applied.lock().index()
    }

    /// Log time at the last applied entry.
    pub(crate) fn applied_time_ms(&self) -> i64 {
        self.applied.lock().time_ms
    }

    /// Log position up to which the state has been flushed.
    pub(crate) fn flushed(&self) -> AppliedState {
        self.flushed.lock().applied.clone()
    }

    /// Approximate size of the applied but unflushed data.
    pub(crate) fn unflushed_bytes(&self) -> u64 {
        self.unflushed_bytes.load(Ordering::Relaxed)
    }

    /// Time of the last flush, if there is unflushed data.
    pub(crate) fn unflushed_since(&self) -> Option<Instant> {
        let applied = self.applied.lock().log_id;
        let flushed = self.flushed.lock();
        (applied > flushed.applied.log_id).then_some(flushed.at)
    }

    /// Returns the current store. Reads through it are not isolated from commands that are being
    /// applied.
    pub(crate) fn store(&self) -> Result<Arc<dyn StateStore>, KvError> {
        if let Some(suspension) = self.suspension() {
            return Err(KvError::Engine(suspension.cause.clone()));
        }
        self.store
            .read()
            .clone()
            .ok_or_else(|| KvError::Engine("the group's database is closed".into()))
    }

    /// Calls `visit` with a snapshot.
    pub(crate) fn visit(&self, visit: &mut dyn FnMut(&dyn ReadView)) -> Result<(), KvError> {
        self.store()?.visit(visit);
        Ok(())
    }

    /// Calls `visit` with a snapshot and its applied log position.
    pub(crate) fn visit_with_applied(
        &self,
        visit: &mut dyn FnMut(&dyn ReadView, &AppliedState),
    ) -> Result<(), KvError> {
        let mut damage = None;
        self.store()?.visit_with_record(&mut |snapshot, record| match read_record(record) {
            Ok(applied) => visit(snapshot, &applied),
            Err(error) => damage = Some(error),
        })?;
        damage.map_or(Ok(()), Err)
    }

    /// Writes a batch and its applied position atomically. The write is not yet durable, but its
    /// log entries are.
    pub(crate) fn commit(&self, batch: KvWriteBatch, applied: AppliedState) -> Result<(), KvError> {
        let bytes = batch.value_bytes() as u64;
        let writing = self.writing.lock();
        self.check_write(self.store()?.commit(batch, applied.encode()))?;
        self.finish_commit(writing, applied, bytes);
        Ok(())
    }

    fn finish_commit(&self, writing: MutexGuard<'_, ()>, applied: AppliedState, bytes: u64) {
        let index = applied.index();
        *self.applied.lock() = applied;
        drop(writing);
        self.unflushed_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.entry_waiters.notify_applied(index);
    }

    /// Flushes the applied state, and returns once it is durable.
    pub(crate) fn flush(&self) -> Result<AppliedState, KvError> {
        let _one = self.maintenance.lock();
        self.flush_locked()
    }

    fn flush_locked(&self) -> Result<AppliedState, KvError> {
        let bytes = self.unflushed_bytes();
        let applied = self.applied();
        self.check_write(self.store()?.flush())?;
        self.unflushed_bytes.fetch_sub(bytes, Ordering::Relaxed);
        *self.flushed.lock() = FlushedState { applied: applied.clone(), at: Instant::now() };
        Ok(applied)
    }

    /// Blocks flushes while the guard is held, to simulate a slow disk.
    #[cfg(test)]
    pub(crate) fn hold_flushes(&self) -> MutexGuard<'_, ()> {
        self.maintenance.lock()
    }

    /// Flushes the state, and closes it once it has no readers. Running compactions are cancelled.
    pub(crate) fn close(&self) -> Result<(), KvError> {
        let one = self.maintenance.lock();
        let flushed = match self.store().is_ok() {
            true => self.flush_locked().map(drop),
            false => Ok(()),
        };
        // Closing waits for the disk, so the locks are released first.
        let tables = self.store.write().take();
        drop(one);
        if let Some(tables) = tables {
            tables.close();
        }
        self.remove_replaced();
        // Remaining readers keep these stores open. The next startup deletes them.
        self.replaced.lock().clear();
        flushed
    }
}

/// Creates an empty store.
fn make_tables(engine: &Arc<dyn StateStoreEngine>, folder: &Path) -> Result<(), KvError> {
    let tables = Arc::clone(engine).open(folder, true)?;
    tables.commit(KvWriteBatch::default(), AppliedState::default().encode())?;
    tables.flush()
}

/// Opens a store, and returns it with its applied log position.
fn open_tables(
    engine: &Arc<dyn StateStoreEngine>,
    folder: &Path,
) -> Result<(Arc<dyn StateStore>, AppliedState), KvError> {
    with_applied(Arc::clone(engine).open(folder, false)?)
}

fn with_applied(
    tables: Arc<dyn StateStore>,
) -> Result<(Arc<dyn StateStore>, AppliedState), KvError> {
    let applied = read_record(tables.record()?)?;
    Ok((tables, applied))
}

/// Decodes the applied position from a store's metadata record.
fn read_record(record: Option<Vec<u8>>) -> Result<AppliedState, KvError> {
    let record =
        record.ok_or_else(|| KvError::Damaged("the applied position is missing".into()))?;
    AppliedState::decode(&record).map_err(|error| KvError::Damaged(error.to_string()))
}

/// Classifies a failure to open a state store as either damage, which requires a backup, or some
/// other error.
fn open_error(folder: &Path, error: KvError) -> NodeOpenError {
    match error {
        KvError::Damaged(what) => damage_error(folder, what),
        KvError::Engine(cause) => io_error("opening", folder, std::io::Error::other(cause)),
        KvError::Full(cause) => {
            let full = std::io::Error::new(std::io::ErrorKind::StorageFull, cause);
            io_error("opening", folder, full)
        }
    }
}

/// Returns the directory of the current store.
fn read_current(dir: &Path) -> Result<PathBuf, NodeOpenError> {
    let path = dir.join(CURRENT);
    let text = fs::read_to_string(&path).map_err(|source| match source.kind() {
        std::io::ErrorKind::NotFound => {
            damage_error(&path, "the file is missing, so the group's state is lost")
        }
        _ => read_error(&path, source),
    })?;
    let name =
        text.strip_suffix('\n').filter(|name| name.starts_with("state-") && !name.contains('/'));
    let Some(name) = name else {
        return Err(damage_error(&path, "the contents are corrupt"));
    };
    let folder = dir.join(name);
    if !folder.is_dir() {
        return Err(damage_error(
            &folder,
            "the directory is missing, so the group's state is lost",
        ));
    }
    Ok(folder)
}

#[cfg(test)]
mod tests {
    use std::{ops::ControlFlow, path::Path, sync::Arc};

    use mailrook_kv::{
        KeySpace, KvError, KvStore, KvWriteBatch, MemoryStore, ReadView, ScanDirection,
    };
    use mailrook_types::ShardId;
    use proptest::prelude::*;

    use super::{AppliedState, GroupStateStore, OpenMode, RocksDbEngine, StateStoreEngine};
    use crate::{data_dir::DataDir, log::log_id};

    pub(super) fn engine(dir: &Path) -> Arc<dyn StateStoreEngine> {
        // Each directory needs a lock that lives as long as the test, because the test opens several.
        let path = tempfile::tempdir_in(dir).unwrap();
        let lock = DataDir::open(path.path(), &[]).unwrap().lock();
        let engine = RocksDbEngine::new(8 << 20, 8 << 20, 1, &lock).unwrap();
        std::mem::forget(lock);
        Arc::new(engine)
    }

    pub(super) fn fresh(dir: &Path) -> GroupStateStore {
        GroupStateStore::open(&engine(dir), &dir.join("1"), ShardId(1), OpenMode::CreateIfMissing)
            .unwrap()
    }

    #[test]
    fn interrupted_creation_is_repeated() {
        let dir = tempfile::tempdir().unwrap();
        // The process died after the state was created, but before `current` was written.
        let unfinished = dir.path().join("1").join(super::FIRST);
        std::fs::create_dir_all(dir.path().join("1")).unwrap();
        super::make_tables(&engine(dir.path()), &unfinished).unwrap();
        assert_eq!(fresh(dir.path()).applied(), AppliedState::default());
    }

    #[test]
    fn open_state_takes_little_disk_space() {
        use std::os::unix::fs::MetadataExt;
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        let files = std::fs::read_dir(state.current_folder().unwrap()).unwrap();
        let blocks = files.flatten().flat_map(|file| file.metadata());
        let bytes: u64 = blocks.map(|file| file.blocks() * 512).sum();
        assert!(bytes < 1 << 20, "{bytes} bytes");
    }

    pub(super) fn at(index: u64) -> AppliedState {
        AppliedState {
            log_id: Some(log_id(1, 1, index)),
            time_ms: index as i64,
            ..AppliedState::default()
        }
    }

    pub(super) fn put(key: &[u8], value: &[u8]) -> KvWriteBatch {
        let mut batch = KvWriteBatch::default();
        batch.put(KeySpace::Index, key.to_vec(), value.to_vec());
        batch
    }

    fn all(
        read: &dyn ReadView,
        space: KeySpace,
        direction: ScanDirection,
    ) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut found = Vec::new();
        read.scan(space, &[5], &[15], direction, &mut |key, value| {
            found.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        })
        .unwrap();
        found
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]
        /// Compares the store with the in-memory implementation, before and after a flush.
        #[test]
        fn reads_match_a_model(
            writes in prop::collection::vec((0usize..3, 0u8..20, prop::option::of(0usize..2000)), 1..60),
        ) {
            let dir = tempfile::tempdir().unwrap();
            let state = fresh(dir.path());
            let twin = MemoryStore::new();
            for (space, key, value) in writes {
                let mut batch = KvWriteBatch::default();
                match value {
                    Some(len) => batch.put(KeySpace::ALL[space], vec![key], vec![key; len]),
                    None => batch.delete(KeySpace::ALL[space], vec![key]),
                }
                twin.write(batch.clone()).unwrap();
                state.commit(batch, at(1)).unwrap();
            }
            for _ in 0..2 {
                for (space, direction) in KeySpace::ALL.into_iter().flat_map(|space| {
                    [ScanDirection::Forward, ScanDirection::Backward].map(|direction| (space, direction))
                }) {
                    let expected = all(&twin.snapshot(), space, direction);
                    prop_assert_eq!(&all(&*state.store().unwrap(), space, direction), &expected);
                    state.visit(&mut |snapshot| assert_eq!(all(snapshot, space, direction), expected)).unwrap();
                }
                state.flush().unwrap();
            }
        }
    }

    #[test]
    fn empty_write_buffers_of_many_groups_cause_no_flush() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine(dir.path());
        let open = |shard: u32| {
            let group = dir.path().join(shard.to_string());
            GroupStateStore::open(&engine, &group, ShardId(shard), OpenMode::CreateIfMissing)
                .unwrap()
        };
        let states: Vec<_> = (0..14).map(open).collect();
        for key in 0..30 {
            let mut batch = KvWriteBatch::default();
            batch.put(KeySpace::Body, vec![key], vec![key; 2000]);
            states[0].commit(batch, at(1)).unwrap();
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        let files = std::fs::read_dir(states[0].current_folder().unwrap()).unwrap();
        let mut names = files.flatten().map(|file| file.file_name());
        assert!(!names.any(|name| name.to_string_lossy().ends_with(".blob")));
    }

    #[test]
    fn snapshot_does_not_change() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        state.commit(put(b"k", b"old"), at(1)).unwrap();
        state
            .visit(&mut |snapshot| {
                state.commit(put(b"k", b"new"), at(2)).unwrap();
                assert_eq!(snapshot.get(KeySpace::Index, b"k").unwrap(), Some(b"old".to_vec()));
            })
            .unwrap();
        assert_eq!(
            state.store().unwrap().get(KeySpace::Index, b"k").unwrap(),
            Some(b"new".to_vec())
        );
    }

    #[test]
    fn checkpoint_is_independent() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        state.commit(put(b"k", b"1"), at(7)).unwrap();
        let folder = state.checkpoint_folder("x");
        assert_eq!(state.checkpoint(&folder).unwrap(), at(7));
        state.commit(put(b"k", b"2"), at(8)).unwrap();
        let other = GroupStateStore::open(
            &engine(dir.path()),
            &dir.path().join("2"),
            ShardId(2),
            OpenMode::CreateIfMissing,
        )
        .unwrap();
        other.commit(put(b"other", b"9"), at(3)).unwrap();
        assert_eq!(other.install(&folder).unwrap(), at(7));
        let shows = |state: &GroupStateStore| {
            assert_eq!(
                state.store().unwrap().get(KeySpace::Index, b"k").unwrap(),
                Some(b"1".to_vec())
            );
            assert_eq!(state.store().unwrap().get(KeySpace::Index, b"other").unwrap(), None);
            assert_eq!(state.applied(), at(7));
        };
        shows(&other);
        drop(other);
        let other = GroupStateStore::open(
            &engine(dir.path()),
            &dir.path().join("2"),
            ShardId(2),
            OpenMode::Existing,
        )
        .unwrap();
        shows(&other);
        other.remove_leftovers().unwrap();
        assert!(!dir.path().join("2/state-1").exists());
        shows(&other);
    }

    #[test]
    fn replaced_state_is_deleted_after_the_last_read() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        let states = || {
            let files = std::fs::read_dir(dir.path().join("1")).unwrap();
            let names = files.map(|entry| entry.unwrap().file_name().into_string().unwrap());
            let mut names: Vec<_> = names.filter(|name| name.starts_with("state-")).collect();
            names.sort();
            names
        };
        for round in 1..4 {
            state.commit(put(b"k", &[round]), at(u64::from(round))).unwrap();
            let folder = state.checkpoint_folder("x");
            state.checkpoint(&folder).unwrap();
            let reader = state.store().unwrap();
            state.install(&folder).unwrap();
            state.remove_replaced();
            assert_eq!(states().len(), 2, "one is read");
            assert_eq!(reader.get(KeySpace::Index, b"k").unwrap(), Some(vec![round]));
            drop(reader);
            state.remove_replaced();
            assert_eq!(states(), [format!("state-{}", round + 1)]);
        }
    }

    #[test]
    fn damaged_table_is_refused_by_name() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        for key in 0..2000u32 {
            state.commit(put(&key.to_be_bytes(), &[7; 100]), at(1)).unwrap();
        }
        state.flush().unwrap();
        drop(state);
        let folder = dir.path().join("1/state-1");
        let tables = std::fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
        let largest = tables
            .filter(|path| path.extension().is_some_and(|extension| extension == "sst"))
            .max_by_key(|path| path.metadata().unwrap().len())
            .unwrap();
        let mut bytes = std::fs::read(&largest).unwrap();
        bytes[1000] ^= 0x40;
        std::fs::write(&largest, bytes).unwrap();
        let name = largest.file_name().unwrap().to_str().unwrap().to_owned();
        let state = match GroupStateStore::open(
            &engine(dir.path()),
            &dir.path().join("1"),
            ShardId(1),
            OpenMode::Existing,
        ) {
            Ok(state) => state,
            Err(error) => return assert!(error.to_string().contains(&name), "{error}"),
        };
        let error = state
            .store()
            .unwrap()
            .scan(KeySpace::Index, &[0], &[9], ScanDirection::Forward, &mut |_, _| {
                ControlFlow::Continue(())
            })
            .unwrap_err();
        assert!(matches!(&error, KvError::Damaged(text) if text.contains(&name)), "{error}");
    }

    #[test]
    fn a_missing_state_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        drop(fresh(dir.path()));
        std::fs::remove_dir_all(dir.path().join("1/state-1")).unwrap();
        let error = GroupStateStore::open(
            &engine(dir.path()),
            &dir.path().join("1"),
            ShardId(1),
            OpenMode::CreateIfMissing,
        )
        .err()
        .unwrap();
        assert!(error.to_string().contains("missing"), "{error}");
    }
}
