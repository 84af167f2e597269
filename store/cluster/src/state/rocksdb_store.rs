//! RocksDB database of a group as an ordered key-value store.

use std::{
    any::Any,
    ops::ControlFlow,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use mailrook_admin_types::metrics::CacheStats;
use mailrook_kv::{KeySpace, KvError, KvWriteBatch, ReadView, ScanDirection, SkipVisitor, WriteOp};
use rocksdb::{
    BoundColumnFamily, DB, ErrorKind, FlushOptions, Options, ReadOptions, WriteBatch, WriteOptions,
    checkpoint::Checkpoint,
    perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats},
    properties::{BACKGROUND_ERRORS, NUM_IMMUTABLE_MEM_TABLE, NUM_RUNNING_FLUSHES},
};

use super::{
    SnapshotVisitor, StateStore, StateStoreEngine,
    empty_ranges::EmptyRanges,
    record_cache::RecordCache,
    rocksdb_engine::{EngineShare, METADATA_FAMILY, RocksDbEngine, column_family_name},
    rocksdb_view::{CachePolicy, RocksDbView},
};

use crate::data_dir::DirLock;

const APPLIED: &[u8] = b"applied";

/// Maximum overhead per write in RocksDB's batch format, for the tag, column family and lengths.
const WRITE_FRAMING_BYTES: usize = 24;

/// Polling interval for flush completion, when RocksDB does not report failures.
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Time within which a flush starts, unless RocksDB has stopped its background work.
const FLUSH_START_TIMEOUT: Duration = Duration::from_secs(10);

/// Time without a running flush after which a background error is attributed to the flush. The
/// compactions of a damaged database fail every second, also while a flush waits for its thread.
const FLUSH_START_GRACE: Duration = Duration::from_millis(500);

/// A group's RocksDB database. Each read sees the latest data.
pub(crate) struct RocksDbStore {
    pub(super) db: DB,
    /// Options for the lookups of commands, which would otherwise each allocate their own.
    pub(super) cache_only_options: ReadOptions,
    pub(super) empty_ranges: EmptyRanges,
    pub(super) records: RecordCache,
    /// True if opened without paranoid checks, in which case RocksDB does not report a failed flush
    /// to the waiting caller.
    hides_errors: bool,
    closed: AtomicBool,
    /// Kept alive because RocksDB does not hold its shared resources itself.
    _engine: EngineShare,
    /// Lock on the data directory. It is the last field, so that the database is closed before the
    /// lock is released.
    _lock: DirLock,
}

pub(super) fn kv_error(error: &rocksdb::Error) -> KvError {
    // The message contains the file name.
    match error.kind() {
        ErrorKind::Corruption => KvError::Damaged(error.to_string()),
        ErrorKind::IOError if is_disk_full(error.as_ref()) => KvError::Full(error.to_string()),
        ErrorKind::IOError if is_data_loss(error.as_ref()) => KvError::Damaged(error.to_string()),
        ErrorKind::InvalidArgument if error.as_ref().contains(NO_DATABASE) => {
            KvError::Damaged(error.to_string())
        }
        _ => KvError::Engine(error.to_string()),
    }
}

/// RocksDB's message if its file `CURRENT` is missing.
const NO_DATABASE: &str = "does not exist (create_if_missing is false)";

/// True if an I/O error means that stored data is lost: a file is missing, or the disk or file
/// system cannot read it. Running out of file descriptors and permission errors are transient, and
/// a failed write implies nothing about stored data.
///
/// RocksDB's message names the failed operation and ends with the system error (`env/io_posix.cc`,
/// `IOError`).
fn is_data_loss(text: &str) -> bool {
    const GONE: &str = ": No such file or directory";
    // EIO, EUCLEAN, EBADMSG and ENODATA.
    const UNREADABLE: [&str; 4] = [
        ": Input/output error",
        ": Structure needs cleaning",
        ": Bad message",
        ": No data available",
    ];
    const READING: [&str; 3] = ["While pread", "While read", "While open"];
    let is_read = || READING.iter().any(|doing| text.contains(doing));
    text.contains(GONE) || is_read() && UNREADABLE.iter().any(|cause| text.contains(cause))
}

/// True if the message reports a full disk, for which RocksDB has no error code. RocksDB resumes
/// automatically a few seconds after 64 MiB, one write buffer, becomes free. It does not resume
/// after an exceeded quota, which has a different message, so the store must then be reopened
/// (`node/replica_restart.rs`).
fn is_disk_full(text: &str) -> bool {
    text.starts_with("IO error: No space left on device")
}

impl StateStoreEngine for RocksDbEngine {
    fn open(self: Arc<Self>, folder: &Path, create: bool) -> Result<Arc<dyn StateStore>, KvError> {
        let options = self.database_options(create);
        Ok(Arc::new(RocksDbStore::open(self, folder, &options, false)?))
    }

    fn open_damaged(self: Arc<Self>, folder: &Path) -> Result<Arc<dyn StateStore>, KvError> {
        let mut options = self.database_options(false);
        // With paranoid checks, one damaged block found by a compaction stops all writes. Without them only
        // the compaction fails. Reads still verify checksums, and fail if they need a missing file.
        options.set_paranoid_checks(false);
        // On a full disk, a flush at shutdown would block forever. The Raft log contains the
        // unflushed data.
        let options = options
            .get_options_from_string("avoid_flush_during_shutdown=true")
            .map_err(|error| kv_error(&error))?;
        Ok(Arc::new(RocksDbStore::open(self, folder, &options, true)?))
    }

    fn open_read_only(self: Arc<Self>, folder: &Path) -> Result<Arc<dyn StateStore>, KvError> {
        let options = self.database_options(false);
        let families = self.column_families(false);
        let open = || DB::open_cf_descriptors_read_only(&options, folder, families, false);
        Ok(Arc::new(RocksDbStore::open_with(self, false, open)?))
    }

    fn record_cache_stats(&self) -> CacheStats {
        self.records.stats()
    }
}

impl StateStore for RocksDbStore {
    fn record(&self) -> Result<Option<Vec<u8>>, KvError> {
        self.db.get_cf(&self.handle(METADATA_FAMILY)?, APPLIED).map_err(|error| kv_error(&error))
    }

    fn commit(&self, batch: KvWriteBatch, record: Vec<u8>) -> Result<(), KvError> {
        self.write(&batch, record, false).map(drop)
    }

    fn flush(&self) -> Result<(), KvError> {
        let handles = [
            self.handle(METADATA_FAMILY)?,
            self.space(KeySpace::Index)?,
            self.space(KeySpace::Detail)?,
            self.space(KeySpace::Body)?,
        ];
        let handles: Vec<&Arc<BoundColumnFamily<'_>>> = handles.iter().collect();
        let mut options = FlushOptions::default();
        options.set_wait(!self.hides_errors);
        let errors = self.background_errors()?;
        self.db.flush_cfs_opt(&handles, &options).map_err(|error| kv_error(&error))?;
        match self.hides_errors {
            true => self.wait_flushed(&handles, errors),
            false => Ok(()),
        }
    }

    fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.db.cancel_all_background_work(true);
    }

    fn visit(&self, visit: &mut dyn FnMut(&dyn ReadView)) {
        visit(&RocksDbView::snapshot(self, CachePolicy::Fill));
    }

    fn visit_with_record(&self, visit: SnapshotVisitor<'_>) -> Result<(), KvError> {
        // Callers that need the record scan the entire state, which would evict everything else
        // from the cache.
        let view = RocksDbView::snapshot(self, CachePolicy::Bypass);
        let record =
            self.db.get_cf_opt(&self.handle(METADATA_FAMILY)?, APPLIED, &view.read_options());
        let record = record.map_err(|error| kv_error(&error))?;
        visit(&view, record);
        Ok(())
    }

    /// Creates a checkpoint, which includes a flush.
    fn checkpoint(&self, folder: &Path) -> Result<(), KvError> {
        if self.hides_errors {
            // The checkpoint would otherwise wait for a flush of its own.
            self.flush()?;
        }
        Checkpoint::new(&self.db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(folder))
            .map_err(|error| kv_error(&error))
    }
}

impl RocksDbStore {
    /// Downcasts a store to RocksDB; `None` for a simulated store.
    pub(super) fn of(store: &dyn StateStore) -> Option<&RocksDbStore> {
        (store as &dyn Any).downcast_ref()
    }

    fn open(
        engine: Arc<RocksDbEngine>,
        folder: &Path,
        options: &Options,
        hides_errors: bool,
    ) -> Result<RocksDbStore, KvError> {
        let families = engine.column_families(hides_errors);
        let open = || DB::open_cf_descriptors(options, folder, families);
        RocksDbStore::open_with(engine, hides_errors, open)
    }

    fn open_with(
        engine: Arc<RocksDbEngine>,
        hides_errors: bool,
        open: impl FnOnce() -> Result<DB, rocksdb::Error>,
    ) -> Result<RocksDbStore, KvError> {
        let lock = engine.lock().ok_or_else(|| {
            KvError::Engine(
                "cannot open the database: the node has released its data directory".into(),
            )
        })?;
        let db = open().map_err(|error| kv_error(&error))?;
        Ok(RocksDbStore {
            db,
            cache_only_options: CachePolicy::Only.read_options(),
            empty_ranges: EmptyRanges::default(),
            records: RecordCache::new(&engine.records),
            hides_errors,
            closed: AtomicBool::new(false),
            _engine: EngineShare::new(engine),
            _lock: lock,
        })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Number of failed flushes and compactions.
    fn background_errors(&self) -> Result<u64, KvError> {
        let errors = self.db.property_int_value(BACKGROUND_ERRORS);
        Ok(errors.map_err(|error| kv_error(&error))?.unwrap_or(0))
    }

    /// Waits until the column families are flushed. Fails if the background error count has risen
    /// above `errors`. RocksDB does not retry a failed flush, but the next flush includes its data.
    fn wait_flushed(
        &self,
        handles: &[&Arc<BoundColumnFamily<'_>>],
        errors: u64,
    ) -> Result<(), KvError> {
        let mut idle_since = Instant::now();
        loop {
            // Read this first, so that a flush that finishes in between leaves nothing to wait for.
            let running = self.db.property_int_value(NUM_RUNNING_FLUSHES);
            let running = running.map_err(|error| kv_error(&error))?.unwrap_or(0);
            if running > 0 {
                idle_since = Instant::now();
            }
            let has_failed = running == 0 && self.background_errors()? > errors;
            let mut remaining = 0;
            for handle in handles {
                let unflushed = self.db.property_int_value_cf(*handle, NUM_IMMUTABLE_MEM_TABLE);
                remaining += unflushed.map_err(|error| kv_error(&error))?.unwrap_or(0);
            }
            if remaining == 0 {
                return Ok(());
            }
            if has_failed && idle_since.elapsed() >= FLUSH_START_GRACE {
                let cause = format!("{} cannot be written", self.db.path().display());
                return Err(KvError::Full(cause));
            }
            if self.is_closed() || idle_since.elapsed() >= FLUSH_START_TIMEOUT {
                return Err(KvError::Engine("RocksDB has stopped flushing".into()));
            }
            std::thread::sleep(FLUSH_POLL_INTERVAL);
        }
    }

    pub(super) fn space(&self, space: KeySpace) -> Result<Arc<BoundColumnFamily<'_>>, KvError> {
        self.handle(column_family_name(space))
    }

    /// Writes `batch` and `record` atomically. With `no_slowdown`, returns false instead of waiting
    /// for the end of a write stall.
    pub(super) fn write(
        &self,
        batch: &KvWriteBatch,
        record: Vec<u8>,
        no_slowdown: bool,
    ) -> Result<bool, KvError> {
        let spaces = [
            self.space(KeySpace::Index)?,
            self.space(KeySpace::Detail)?,
            self.space(KeySpace::Body)?,
        ];
        let _writing = self.empty_ranges.begin_write(batch);
        // Growing the batch would copy its bodies.
        let keys = batch.iter().map(|(_, key, _)| key.len()).chain([APPLIED.len()]);
        let key_bytes: usize = keys.map(|len| len + WRITE_FRAMING_BYTES).sum();
        let mut writes =
            WriteBatch::with_capacity_bytes(key_bytes + batch.value_bytes() + record.len());
        for (space, key, write) in batch.iter() {
            let handle = match space {
                KeySpace::Index => &spaces[0],
                KeySpace::Detail => &spaces[1],
                KeySpace::Body => &spaces[2],
            };
            match write {
                WriteOp::Put(value) => writes.put_cf(handle, key, value),
                WriteOp::Delete => writes.delete_cf(handle, key),
            }
        }
        writes.put_cf(&self.handle(METADATA_FAMILY)?, APPLIED, record);
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        options.set_no_slowdown(no_slowdown);
        let mut is_stalled = false;
        let written = self.records.write(batch, || {
            self.db.write_opt(writes, &options).map_err(|error| {
                is_stalled = no_slowdown && error.kind() == ErrorKind::Incomplete;
                kv_error(&error)
            })
        });
        match is_stalled {
            true => Ok(false),
            false => written.map(|()| true),
        }
    }

    fn handle(&self, name: &str) -> Result<Arc<BoundColumnFamily<'_>>, KvError> {
        self.db
            .cf_handle(name)
            .ok_or_else(|| KvError::Damaged(format!("the column family {name} is missing")))
    }
}

impl ReadView for RocksDbStore {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        RocksDbView::latest(self, CachePolicy::Fill).get(space, key)
    }

    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        RocksDbView::latest(self, CachePolicy::Fill).scan(space, start, end, direction, visit)
    }

    fn skip_scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: SkipVisitor<'_>,
    ) -> Result<(), KvError> {
        RocksDbView::latest(self, CachePolicy::Fill).skip_scan(space, start, end, direction, visit)
    }
}

/// Number of tombstones that RocksDB skips during `read`.
pub(super) fn count_skipped_tombstones(read: impl FnOnce()) -> u64 {
    // RocksDB's performance counters are enabled per thread.
    set_perf_stats(PerfStatsLevel::EnableCount);
    let counts = PerfContext::default();
    let skipped = || counts.metric(PerfMetric::InternalDeleteSkippedCount);
    let before = skipped();
    read();
    let after = skipped();
    set_perf_stats(PerfStatsLevel::Disable);
    after.saturating_sub(before)
}

#[cfg(test)]
mod tests {
    use super::{is_data_loss, is_disk_full};

    #[test]
    fn full_disk_is_distinguished_from_a_damaged_one() {
        // Message of RocksDB 11 on a full file system.
        let full = "IO error: No space left on device: While appending to file: /x/000012.sst: No space left on device";
        assert!(is_disk_full(full));
        assert!(!is_disk_full("IO error: While fsync: /x/000012.sst: Input/output error"));
    }

    #[test]
    fn data_loss_is_distinguished_from_temporary_errors() {
        for (text, lost) in [
            (
                "IO error: No such file or directory: While open a file for random read: /x/000012.blob: No such file or directory",
                true,
            ),
            ("IO error: While pread offset 10 len 20: /x/000012.sst: Input/output error", true),
            (
                "IO error: While open a file for random read: /x/000012.sst: Structure needs cleaning",
                true,
            ),
            ("IO error: While fsync: /x/000012.sst: Input/output error", false),
            (
                "IO error: While open a file for random read: /x/000012.sst: Too many open files",
                false,
            ),
            (
                "IO error: While open a file for random read: /x/000012.sst: Permission denied",
                false,
            ),
        ] {
            assert_eq!(is_data_loss(text), lost, "{text}");
        }
    }
}
