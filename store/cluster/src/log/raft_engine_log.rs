//! Raft log storage backed by raft-engine.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::Arc,
};

use parking_lot::Mutex;
use raft_engine::{
    Command, Config, Engine, LogBatch, ReadableSize, RecoveryMode,
    env::{DefaultFileSystem, FileSystem},
    internals::LogQueue,
};

use super::{
    EncodedRaftEntry, RaftLogError, RaftLogRecordKey, RaftLogStore, RaftLogWrite,
    protobuf_shim::RaftEntryIndexer,
};
use crate::{data_dir, disk_reserve};

/// Maximum log file size: small enough to free space in useful increments, and large enough that a
/// busy node has only a few dozen files.
const FILE_BYTES_MAX: u64 = 32 << 20;

/// Minimum log file size. Each file costs two fsyncs, which is too much for smaller files.
const FILE_BYTES_MIN: u64 = 256 << 10;

/// Minimum number of files in a small log. raft-engine reports the groups that block purging based
/// on the oldest fifth of the files (`purge.rs`, `FORCE_COMPACT_RATIO`), so with fewer than five
/// files it reports none.
const FILES_MIN: u64 = 16;

/// Returns the file size for a log of the given maximum size.
fn file_bytes(log_bytes_max: u64) -> u64 {
    (log_bytes_max / FILES_MIN).clamp(FILE_BYTES_MIN, FILE_BYTES_MAX)
}

/// One of raft-engine's two file queues: appended entries, and entries rewritten to free old files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogFileQueue {
    /// Suffix of the file names.
    pub(crate) suffix: &'static str,
    /// Maximum number of unsynced bytes that a crash can leave at the end of the queue's last file.
    pub(crate) unsynced_bytes_max: u64,
}

/// Maximum unsynced bytes in the rewrite queue, where an entire file may be unsynced. raft-engine
/// syncs after every 512 KiB per group, and resets the count for each group (`purge.rs`,
/// `rewrite_memtables`). Lost rewrites still exist in the old files, which are deleted only after a
/// sync; if they do not, the group's log has a gap.
const REWRITE_UNSYNCED_BYTES_MAX: u64 = u64::MAX;

/// Maximum unsynced bytes in the append queue: the size of one group commit. That is the writer's
/// batch limit, plus one more append with everything that a group can have in flight, plus framing.
const APPEND_UNSYNCED_BYTES_MAX: u64 =
    (super::WRITE_BYTES_MAX + super::APPEND_BYTES_MAX + (4 << 20)) as u64;

/// The append queue and the rewrite queue.
pub(crate) const LOG_FILE_QUEUES: [LogFileQueue; 2] = [
    LogFileQueue { suffix: ".raftlog", unsynced_bytes_max: APPEND_UNSYNCED_BYTES_MAX },
    LogFileQueue { suffix: ".rewrite", unsynced_bytes_max: REWRITE_UNSYNCED_BYTES_MAX },
];

/// Options for opening the log.
#[derive(Clone, Debug)]
pub(crate) struct RaftEngineOptions {
    /// Maximum size of the log. Old files are deleted before it is reached.
    pub(crate) bytes_max: u64,
    /// Size of the files; `None` for the default.
    pub(crate) file_bytes: Option<u64>,
}

/// Raft log that raft-engine stores in a directory.
pub(crate) struct RaftEngineLog<F: FileSystem> {
    engine: Engine<F>,
    /// Held during a write. Contains the empty batch of the last successful write, whose buffer is
    /// reused. raft-engine shrinks that buffer to at most 8 MiB.
    writing: Mutex<Option<LogBatch>>,
    /// Held while files are purged or rewritten: raft-engine panics if both happen at once.
    purging: Mutex<()>,
}

impl RaftEngineLog<DefaultFileSystem> {
    /// Opens the log in `dir`.
    pub(crate) fn open(
        dir: &Path,
        options: &RaftEngineOptions,
    ) -> Result<RaftEngineLog<DefaultFileSystem>, RaftLogError> {
        RaftEngineLog::open_with_file_system(dir, options, DefaultFileSystem)
    }
}

impl<F: FileSystem> RaftEngineLog<F> {
    /// Opens the log in `dir` through `file_system`.
    pub(crate) fn open_with_file_system(
        dir: &Path,
        options: &RaftEngineOptions,
        file_system: F,
    ) -> Result<RaftEngineLog<F>, RaftLogError> {
        let file_bytes = options
            .file_bytes
            .unwrap_or_else(|| file_bytes(options.bytes_max))
            .min(options.bytes_max);
        let config = Config {
            dir: dir.to_string_lossy().into_owned(),
            // `AbsoluteConsistency` fails after every crash, and `TolerateAnyCorruption` drops all
            // unreadable data. This mode only drops data after a torn write in the last file, which
            // `startup_check` has already validated.
            recovery_mode: RecoveryMode::TolerateTailCorruption,
            // Recycled files leak after crashes (measured).
            enable_log_recycle: false,
            // Proposers have already compressed the bodies.
            batch_compression_threshold: ReadableSize(0),
            target_file_size: ReadableSize(file_bytes),
            // Leave a quarter as headroom for rewritten entries, and for entries that arrive while
            // groups are flushed and files are deleted.
            purge_threshold: ReadableSize((options.bytes_max / 4 * 3).max(file_bytes)),
            ..Config::default()
        };
        // raft-engine panics on some kinds of damage.
        let engine = catch_engine_errors("opening", || {
            Engine::open_with_file_system(config, Arc::new(file_system))
        })?;
        Ok(RaftEngineLog { engine, writing: Mutex::default(), purging: Mutex::default() })
    }
}

/// Runs `call`, and converts raft-engine's errors and panics to a [`RaftLogError`].
fn catch_engine_errors<T>(
    doing: &'static str,
    call: impl FnOnce() -> raft_engine::Result<T>,
) -> Result<T, RaftLogError> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) if is_data_loss(&error) => {
            Err(RaftLogError::corruption(doing, error.to_string()))
        }
        Ok(Err(error)) if is_disk_full(&error) => {
            Err(RaftLogError::disk_full(doing, error.to_string()))
        }
        Ok(Err(error)) => Err(RaftLogError::other(doing, error.to_string())),
        Err(panic) => Err(RaftLogError::corruption(doing, crate::panic_message(&*panic))),
    }
}

/// True if stored data is no longer readable.
fn is_data_loss(error: &raft_engine::Error) -> bool {
    match error {
        raft_engine::Error::Corruption(_) => true,
        raft_engine::Error::Io(error) => data_dir::is_data_loss(error) || is_failed_read(error),
        _ => false,
    }
}

/// True if the disk or file system failed a read. raft-engine drops the errno, and keeps only its
/// kind and the name of the call (`env/log_fd/unix.rs`, `from_nix_error`). EIO shares its kind,
/// which has no stable name, with the other errors for unreadable data.
fn is_failed_read(error: &std::io::Error) -> bool {
    error.kind() == std::io::Error::from(rustix::io::Errno::IO).kind()
        && error.to_string() == "pread"
}

/// True if the disk is full. In that case raft-engine truncates the file back to the start of the
/// write, before any sync, and starts a new file if there is space.
fn is_disk_full(error: &raft_engine::Error) -> bool {
    match error {
        raft_engine::Error::Io(error) => disk_reserve::is_disk_full(error.kind()),
        // raft-engine returns this only after two attempts have failed on a full disk.
        raft_engine::Error::TryAgain(_) => true,
        _ => false,
    }
}

fn add_writes(batch: &mut LogBatch, writes: &[RaftLogWrite]) -> raft_engine::Result<()> {
    for write in writes {
        match write {
            RaftLogWrite::Append { group, entries } => {
                batch.add_entries::<RaftEntryIndexer>(*group, entries)?
            }
            RaftLogWrite::PutRecord { group, key, value } => {
                batch.put(*group, key.bytes().to_vec(), value.clone())?
            }
            RaftLogWrite::Compact { group, first_kept } => {
                let index = *first_kept;
                batch.add_command(*group, Command::Compact { index });
            }
            RaftLogWrite::DeleteGroup { group } => batch.add_command(*group, Command::Clean),
        }
    }
    Ok(())
}

impl<F: FileSystem + 'static> RaftLogStore for RaftEngineLog<F> {
    fn write_synced(&self, writes: &[RaftLogWrite]) -> Result<(), RaftLogError> {
        let mut writing = self.writing.lock();
        let mut batch = writing.take().unwrap_or_default();
        // raft-engine panics after a failed sync.
        catch_engine_errors("writing", || {
            add_writes(&mut batch, writes)?;
            self.engine.write(&mut batch, true).map(drop)
        })?;
        *writing = Some(batch);
        Ok(())
    }

    fn entry_bounds(&self, group: u64) -> Option<(u64, u64)> {
        Some((self.engine.first_index(group)?, self.engine.last_index(group)?))
    }

    fn read_entries(
        &self,
        group: u64,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<Vec<EncodedRaftEntry>, RaftLogError> {
        let fetch = || {
            let mut entries = Vec::new();
            self.engine
                .fetch_entries_to::<RaftEntryIndexer>(
                    group,
                    from,
                    to,
                    Some(bytes_max),
                    &mut entries,
                )
                .map(|_| entries)
        };
        let entries = catch_engine_errors("reading entries", || match fetch() {
            // raft-engine locates entries before reading them, and reports corruption if a rewrite
            // deletes the file in between.
            Err(raft_engine::Error::Corruption(_)) => {
                let _purging = self.purging.lock();
                fetch()
            }
            fetched => fetched,
        })?;
        if let Some(wrong) = (from..)
            .zip(&entries)
            .find_map(|(index, entry)| (entry.index != index).then_some(index))
        {
            let cause = format!("entry {wrong} of group {group} is missing or out of order");
            return Err(RaftLogError::corruption("reading entries", cause));
        }
        Ok(entries)
    }

    fn read_record(&self, group: u64, key: RaftLogRecordKey) -> Option<Vec<u8>> {
        self.engine.get(group, key.bytes())
    }

    fn purge_files(&self) -> Result<Vec<u64>, RaftLogError> {
        let Some(_purging) = self.purging.try_lock() else {
            return Ok(Vec::new());
        };
        catch_engine_errors("purging", || self.engine.purge_expired_files())
    }

    /// Rewrites the log files. raft-engine's forced rewrite (`purge.rs`) does not wait for a write
    /// that has reached a file but not yet the index, and could delete that file. Writes are
    /// therefore paused while it rotates and deletes files, but not while it copies entries.
    fn rewrite_files(&self) -> Result<(), RaftLogError> {
        const AFTER_NEW_FILE: Option<u64> = Some(1);
        const AFTER_COPYING: Option<u64> = Some(2);
        let _purging = self.purging.lock();
        let purge = self.engine.purge_manager();
        catch_engine_errors("rewriting", || {
            purge.must_rewrite_rewrite_queue();
            let writing = self.writing.lock();
            let last_old = Some(self.engine.file_span(LogQueue::Append).1);
            purge.must_rewrite_append_queue(last_old, AFTER_NEW_FILE);
            drop(writing);
            purge.must_rewrite_append_queue(last_old, AFTER_COPYING);
            let _writing = self.writing.lock();
            purge.must_rewrite_append_queue(last_old, None);
            Ok(())
        })
    }

    fn used_bytes(&self) -> u64 {
        self.engine.get_used_size() as u64
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{self, Seek, SeekFrom, Write},
        sync::atomic::{AtomicBool, Ordering},
    };

    use bytes::Bytes;
    use proptest::prelude::*;
    use raft_engine::env::{Permission, WriteExt};

    use super::*;
    use crate::{
        group::raft::{Entry, LogCommand},
        log::{decode_entry, encode_entry},
        startup_check::check_files,
    };

    fn entry(index: u64, len_bytes: usize) -> EncodedRaftEntry {
        let body: Vec<u8> = (0..len_bytes).map(|at| (at as u64 * 31 + index) as u8).collect();
        encode_entry(&Entry {
            log_id: crate::log::codec::log_id(1, 1, index),
            payload: openraft::EntryPayload::Normal(LogCommand {
                time_ms: 7,
                bytes: Bytes::from(body),
            }),
        })
    }

    type ReadHook = Box<dyn FnOnce() + Send>;

    /// File system with limited space, on which writes may be cut short.
    #[derive(Clone, Default)]
    struct Narrow {
        full: Arc<AtomicBool>,
        before_next_read: Arc<Mutex<Option<ReadHook>>>,
    }

    struct NarrowWriter {
        inner: <DefaultFileSystem as FileSystem>::Writer,
        full: Arc<AtomicBool>,
    }

    impl Seek for NarrowWriter {
        fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
            self.inner.seek(to)
        }
    }

    impl Write for NarrowWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if self.full.load(Ordering::SeqCst) {
                self.inner.write_all(&bytes[..bytes.len() / 2])?;
                // The same error as a real file system's.
                let kind = io::ErrorKind::StorageFull;
                return Err(io::Error::new(kind, "nospace"));
            }
            self.inner.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            self.inner.flush()
        }
    }

    impl WriteExt for NarrowWriter {
        fn truncate(&mut self, offset: usize) -> io::Result<()> {
            self.inner.truncate(offset)
        }

        fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
            self.inner.allocate(offset, size)
        }
    }

    impl FileSystem for Narrow {
        type Handle = <DefaultFileSystem as FileSystem>::Handle;
        type Reader = <DefaultFileSystem as FileSystem>::Reader;
        type Writer = NarrowWriter;

        fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<Self::Handle> {
            DefaultFileSystem.create(path)
        }

        fn open<P: AsRef<Path>>(
            &self,
            path: P,
            permission: Permission,
        ) -> io::Result<Self::Handle> {
            DefaultFileSystem.open(path, permission)
        }

        fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
            DefaultFileSystem.delete(path)
        }

        fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
            DefaultFileSystem.rename(from, to)
        }

        fn new_reader(&self, handle: Arc<Self::Handle>) -> io::Result<Self::Reader> {
            let hook = self.before_next_read.lock().take();
            if let Some(hook) = hook {
                hook();
            }
            DefaultFileSystem.new_reader(handle)
        }

        fn new_writer(&self, handle: Arc<Self::Handle>) -> io::Result<NarrowWriter> {
            Ok(NarrowWriter {
                inner: DefaultFileSystem.new_writer(handle)?,
                full: Arc::clone(&self.full),
            })
        }
    }

    #[test]
    fn eio_in_a_read_is_corruption() {
        // The first page of a process is unmapped, so reading it gives a real EIO.
        for (path, is_corruption) in [("/proc/self/mem", true), ("/", false)] {
            let file = DefaultFileSystem.open(path, Permission::ReadOnly).unwrap();
            let read = catch_engine_errors("reading", || Ok(file.read(0, &mut [0])?));
            assert_eq!(read.unwrap_err().is_corruption(), is_corruption, "{path}");
        }
    }

    #[test]
    fn write_without_space_is_undone_and_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let narrow = Narrow::default();
        let log =
            RaftEngineLog::open_with_file_system(dir.path(), &OPTIONS, narrow.clone()).unwrap();
        let mut written = Vec::new();
        let mut next = 1;
        // Also at the end of a file.
        for round in 0..40 {
            let entries: Vec<_> = (next..next + 3).map(|index| entry(index, 30_000)).collect();
            next += 3;
            let write = [RaftLogWrite::Append { group: 1, entries: entries.clone() }];
            if round % 3 == 1 {
                narrow.full.store(true, Ordering::SeqCst);
                for _ in 0..3 {
                    let error = log.write_synced(&write).unwrap_err();
                    assert!(error.is_disk_full(), "{error}");
                }
                narrow.full.store(false, Ordering::SeqCst);
                assert_eq!(log.entry_bounds(1).unwrap().1, next - 4);
            }
            log.write_synced(&write).unwrap();
            written.extend(entries);
            if round % 3 == 1 {
                // State after a power failure.
                let copy = tempfile::tempdir().unwrap();
                for file in std::fs::read_dir(dir.path()).unwrap() {
                    let file = file.unwrap();
                    std::fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
                }
                check_files(copy.path()).unwrap();
                let reopened = RaftEngineLog::open(copy.path(), &OPTIONS).unwrap();
                assert_eq!(reopened.read_entries(1, 1, next, usize::MAX).unwrap(), written);
            }
        }
        assert_eq!(log.read_entries(1, 1, next, usize::MAX).unwrap(), written);
        drop(log);
        let report = check_files(dir.path()).unwrap();
        assert!(report.damaged_entries.is_none());
        let log = RaftEngineLog::open(dir.path(), &OPTIONS).unwrap();
        assert_eq!(log.read_entries(1, 1, next, usize::MAX).unwrap(), written);
    }

    #[test]
    fn rewrite_drops_compacted_entries_and_keeps_concurrent_writes() {
        let dir = tempfile::tempdir().unwrap();
        let log = RaftEngineLog::open(dir.path(), &OPTIONS).unwrap();
        let append = |group, index, len_bytes| {
            let entries = vec![entry(index, len_bytes)];
            log.write_synced(&[RaftLogWrite::Append { group, entries }]).unwrap();
        };
        let file_bytes = || -> u64 {
            let files = std::fs::read_dir(dir.path()).unwrap();
            let bytes = files.map(|file| std::fs::read(file.unwrap().path()).unwrap());
            bytes.flatten().filter(|byte| *byte != 0).count() as u64
        };
        (1..=3).for_each(|index| append(1, index, 200_000));
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| (1..=100).for_each(|index| append(2, index, 10)));
            log.rewrite_files().unwrap();
            while !writer.is_finished() {
                log.rewrite_files().unwrap();
            }
        });
        assert!(file_bytes() > 500_000);
        let compact = RaftLogWrite::Compact { group: 1, first_kept: 4 };
        log.write_synced(&[compact]).unwrap();
        log.rewrite_files().unwrap();
        assert!(file_bytes() < 50_000, "{} bytes", file_bytes());
        drop(log);
        assert!(check_files(dir.path()).unwrap().damaged_entries.is_none());
        let log = RaftEngineLog::open(dir.path(), &OPTIONS).unwrap();
        let written: Vec<_> = (1..=100).map(|index| entry(index, 10)).collect();
        assert_eq!(log.read_entries(2, 1, 101, usize::MAX).unwrap(), written);
        assert_eq!(log.entry_bounds(1), None);
    }

    #[test]
    fn read_survives_a_rewrite_that_deletes_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let files = Narrow::default();
        let log = RaftEngineLog::open_with_file_system(dir.path(), &OPTIONS, files.clone());
        let log = Arc::new(log.unwrap());
        let written: Vec<_> = (1..=3).map(|index| entry(index, 10)).collect();
        for entries in written.chunks(1).map(<[_]>::to_vec) {
            log.write_synced(&[RaftLogWrite::Append { group: 1, entries }]).unwrap();
        }
        let rewriter = Arc::clone(&log);
        *files.before_next_read.lock() = Some(Box::new(move || rewriter.rewrite_files().unwrap()));
        assert_eq!(log.read_entries(1, 1, 4, usize::MAX).unwrap(), written);
        assert!(files.before_next_read.lock().is_none());
    }

    #[test]
    fn small_log_stays_within_its_limit() {
        const MIB: u64 = 1 << 20;
        let dir = tempfile::tempdir().unwrap();
        let options = RaftEngineOptions { bytes_max: 16 * MIB, file_bytes: None };
        let log = RaftEngineLog::open(dir.path(), &options).unwrap();
        let mut next = 1;
        for round in 0..64 {
            let entries: Vec<_> = (next..next + 16).map(|index| entry(index, 64 << 10)).collect();
            next += 16;
            log.write_synced(&[RaftLogWrite::Append { group: 1, entries }]).unwrap();
            // Its state is flushed when the log asks for it.
            if log.purge_files().unwrap().contains(&1) {
                log.write_synced(&[RaftLogWrite::Compact { group: 1, first_kept: next }]).unwrap();
            }
            let used = log.used_bytes();
            assert!(used <= 16 * MIB, "{used} bytes after {round} MiB");
        }
    }

    const OPTIONS: RaftEngineOptions =
        RaftEngineOptions { bytes_max: 4 << 20, file_bytes: Some(1 << 20) };

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]
        /// Writes entries of any length, replaces their tail, compacts their beginning, and reads them back,
        /// also after opening the log again.
        #[test]
        fn entries_read_back(
            lens in prop::collection::vec(prop_oneof![0usize..300, Just(4096), Just(512 << 10)], 1..40),
            replaced in 0usize..40, cut in 0u64..40,
        ) {
            let dir = tempfile::tempdir().unwrap();
            let log = RaftEngineLog::open(dir.path(), &OPTIONS).unwrap();
            let mut expected: Vec<EncodedRaftEntry> = (1..).zip(&lens).map(|(index, len)| entry(index, *len)).collect();
            for entry in &expected {
                let entries = vec![entry.clone()];
                log.write_synced(&[RaftLogWrite::Append { group: 1, entries }]).unwrap();
            }
            let keep = replaced.min(lens.len() - 1);
            expected.truncate(keep);
            expected.push(entry(keep as u64 + 1, 77));
            let last = expected.last().unwrap().clone();
            let first_kept = cut.min(keep as u64);
            log.write_synced(&[
                RaftLogWrite::Append { group: 1, entries: vec![last] },
                RaftLogWrite::Compact { group: 1, first_kept },
                RaftLogWrite::PutRecord { group: 1, key: RaftLogRecordKey::Vote, value: vec![1, 2] },
            ]).unwrap();
            expected.retain(|entry| entry.index >= first_kept);
            for _ in 0..2 {
                drop(RaftEngineLog::open(&dir.path().join("other"), &OPTIONS));
            }
            let (first, last) = log.entry_bounds(1).unwrap();
            prop_assert_eq!((first, last), (expected[0].index, keep as u64 + 1));
            prop_assert_eq!(&log.read_entries(1, first, last + 1, usize::MAX).unwrap(), &expected);
            drop(log);
            let log = RaftEngineLog::open(dir.path(), &OPTIONS).unwrap();
            prop_assert_eq!(log.read_entries(1, first, last + 1, usize::MAX).unwrap(), expected.clone());
            prop_assert_eq!(log.read_record(1, RaftLogRecordKey::Vote), Some(vec![1, 2]));
            for raw in expected {
                decode_entry(raw).unwrap();
            }
        }
    }
}
