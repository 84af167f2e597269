//! RocksDB options, and the resources that all groups of a node share.

use std::sync::Arc;

use mailrook_budget::sizing::MemoryShare;
use mailrook_kv::KeySpace;
use parking_lot::Mutex;
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, Env, LogLevel, Options,
    WriteBufferManager,
};

use super::record_cache::RecordTable;
use crate::data_dir::{DirLock, WeakDirLock};

/// Size of a column family's write buffer. Usually maintenance flushes earlier.
const WRITE_BUFFER_BYTES: usize = 64 << 20;

/// Maximum write buffers per column family: the active one, plus those waiting to be flushed to a
/// slow disk. With the default of two, writes stalled for seconds (measured); with six, for 0.2 s.
const WRITE_BUFFERS_MAX: usize = 6;

/// Memory for writes that allows one more write buffer per column family. Buffers that wait for a
/// slow disk exceed the shared limit, so a small node must stall its writes sooner.
const BYTES_PER_WRITE_BUFFER: usize = 16 << 20;

/// Arena block size for write buffers. With the default of 1 MiB, 64 idle groups would use 256 MiB.
const ARENA_BLOCK_BYTES: usize = 64 << 10;

/// Memory that an open database's empty write buffers count against the shared limit: 704 KiB of
/// Bloom filters and four arena blocks, rounded up.
const EMPTY_BUFFERS_BYTES: usize = 1 << 20;

/// Number of level-0 files that is never reached. RocksDB uses it for bulk loads.
const NO_STALL_FILES: i32 = 1 << 30;

/// Memory for writes per byte of the base level, which every level-0 compaction rewrites. It should
/// be about as large as level 0: four flushes of half that memory, of which most is bodies.
const WRITE_BYTES_PER_BASE_LEVEL_BYTE: u64 = 4;

/// Size of SST files in the first two levels; it doubles with each further one. An account's new
/// keys follow its old ones, and a compaction can skip old keys only as whole files.
const TABLE_FILE_BYTES: u64 = 4 << 20;

/// RocksDB's default limit of one compaction, which would otherwise shrink with the files.
const COMPACTION_INPUT_BYTES_MAX: u64 = 1600 << 20;

/// Minimum size of values that are stored in blob files, so that compactions do not copy them
/// repeatedly.
const BLOB_BYTES_MIN: u64 = 512;

/// Blob file size. A file is deleted only when none of its blobs is live. Garbage collection copies
/// at least one file, which must fit in the 64 MiB of free space at which mail can still be
/// deleted.
pub(super) const BLOB_FILE_BYTES: u64 = 32 << 20;

/// Writeback is started after this many bytes, so that a flush does not end in one long fsync.
const SYNC_STEP_BYTES: u64 = 1 << 20;

/// Space preallocated for a `MANIFEST`. With the default of 4 MiB, starting 64 groups would need
/// 256 MiB.
const MANIFEST_PREALLOCATION_BYTES: usize = 64 << 10;

/// Compression level of message details: the fastest with entropy coding, since every compaction
/// compresses them again.
const DETAIL_ZSTD_LEVEL: i32 = 1;

/// Bloom filter bits per key, for a false positive rate of 1 %.
const BLOOM_BITS: f64 = 10.0;

/// Fraction of the index's write buffer used for its Bloom filter: 640 KiB of 64 MiB, or ten bits
/// each for half a million keys.
const INDEX_BUFFER_BLOOM_SHARE: f64 = 0.01;

/// Fraction of the write buffer used for the Bloom filter of details and bodies, whose values are
/// far larger: 32 KiB, or ten bits each for 26,000 keys. Idle groups allocate this memory too.
const MESSAGE_BUFFER_BLOOM_SHARE: f64 = 1.0 / 2048.0;

/// Size of each group's RocksDB info log, enough to report an error.
const INFO_LOG_BYTES: usize = 1 << 20;

/// Size at which a group's MANIFEST, the history of its files, is rewritten. RocksDB waits longer
/// if there are many live files. By default, each group's MANIFEST could grow to 1 GiB between
/// restarts.
const MANIFEST_BYTES: usize = 4 << 20;

/// Name of the column family of a key space.
pub(super) fn column_family_name(space: KeySpace) -> &'static str {
    match space {
        KeySpace::Index => "index",
        KeySpace::Detail => "detail",
        KeySpace::Body => "body",
    }
}

/// Column family that stores the applied position.
pub(super) const METADATA_FAMILY: &str = rocksdb::DEFAULT_COLUMN_FAMILY_NAME;

/// RocksDB resources that all groups of a node share.
pub(crate) struct RocksDbEngine {
    env: Env,
    block_cache: Cache,
    pub(super) records: Arc<RecordTable>,
    write_buffers: WriteBufferManager,
    /// Limit of `write_buffers`: the configured size, plus the empty buffers of all open databases.
    write_buffer_bytes: Mutex<usize>,
    write_buffers_max: i32,
    base_level_bytes: u64,
    open_files_max: i32,
    write_bytes_per_second: Option<i64>,
    /// Lock of the data directory, which each open store holds.
    lock: WeakDirLock,
}

/// An open database's share of the engine. It raises the write buffer limit by the size of its
/// empty buffers, which no flush can free.
pub(super) struct EngineShare(Arc<RocksDbEngine>);

impl EngineShare {
    pub(super) fn new(engine: Arc<RocksDbEngine>) -> EngineShare {
        engine.resize_write_buffers(|bytes| bytes + EMPTY_BUFFERS_BYTES);
        EngineShare(engine)
    }
}

impl Drop for EngineShare {
    fn drop(&mut self) {
        self.0.resize_write_buffers(|bytes| bytes - EMPTY_BUFFERS_BYTES);
    }
}

impl RocksDbEngine {
    /// Creates the shared resources for `groups` groups. The limits apply to all groups combined.
    pub(crate) fn new(
        block_cache_bytes: usize,
        write_buffer_bytes: usize,
        groups: usize,
        lock: &DirLock,
    ) -> Result<RocksDbEngine, rocksdb::Error> {
        let mut env = Env::new()?;
        let cores =
            std::thread::available_parallelism().map_or(2, |cores| cores.get().min(8) as i32);
        env.set_low_priority_background_threads(cores);
        env.set_high_priority_background_threads(2);
        let affordable = write_buffer_bytes.max(MemoryShare::WriteBuffers.as_usize());
        Ok(RocksDbEngine {
            env,
            block_cache: Cache::new_hyper_clock_cache(block_cache_bytes, 0),
            records: Arc::default(),
            // Above the limit, the writing group is flushed rather than stalled.
            write_buffers: WriteBufferManager::new_write_buffer_manager(write_buffer_bytes, false),
            write_buffer_bytes: Mutex::new(write_buffer_bytes),
            write_buffers_max: (affordable / BYTES_PER_WRITE_BUFFER).clamp(2, WRITE_BUFFERS_MAX)
                as i32,
            base_level_bytes: (write_buffer_bytes as u64 / WRITE_BYTES_PER_BASE_LEVEL_BYTE)
                .clamp(TABLE_FILE_BYTES, WRITE_BUFFER_BYTES as u64),
            open_files_max: open_files_max(groups),
            write_bytes_per_second: None,
            lock: lock.downgrade(),
        })
    }

    /// Limits the write rate of flushes and compactions in each group.
    pub(crate) fn limit_write_rate(&mut self, bytes_per_second: i64) {
        self.write_bytes_per_second = Some(bytes_per_second);
    }

    /// Options of a group's database.
    pub(super) fn database_options(&self, create: bool) -> Options {
        let mut options = Options::default();
        options.create_if_missing(create);
        options.create_missing_column_families(create);
        options.set_error_if_exists(create);
        options.set_env(&self.env);
        options.set_write_buffer_manager(&self.write_buffers);
        options.set_atomic_flush(true);
        options.set_paranoid_checks(true);
        options.set_max_open_files(self.open_files_max);
        options.set_max_background_jobs(4);
        options.set_bytes_per_sync(SYNC_STEP_BYTES);
        options.set_manifest_preallocation_size(MANIFEST_PREALLOCATION_BYTES);
        options.set_log_level(LogLevel::Warn);
        options.set_max_log_file_size(INFO_LOG_BYTES);
        options.set_keep_log_file_num(2);
        options.set_max_manifest_file_size(MANIFEST_BYTES);
        // The statistics are unused, and dumping them would wake a thread for every group.
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        if let Some(bytes) = self.write_bytes_per_second {
            // RocksDB's default period and fairness.
            options.set_ratelimiter(bytes, 100_000, 10);
        }
        options
    }

    /// Takes the data directory's lock for a store that is being opened; `None` if the node has released it.
    pub(super) fn lock(&self) -> Option<DirLock> {
        self.lock.upgrade()
    }

    fn resize_write_buffers(&self, resize: fn(usize) -> usize) {
        let mut bytes = self.write_buffer_bytes.lock();
        *bytes = resize(*bytes);
        self.write_buffers.set_buffer_size(*bytes);
    }

    /// Column families of a group's database. Writes and flushes of a damaged database do not wait
    /// for compactions, which may never succeed.
    pub(super) fn column_families(&self, is_damaged: bool) -> Vec<ColumnFamilyDescriptor> {
        let own = (METADATA_FAMILY, self.table_options(4 << 10));
        let spaces =
            KeySpace::ALL.map(|space| (column_family_name(space), self.space_options(space)));
        let describe = |(name, mut options): (&str, Options)| {
            if is_damaged {
                options.set_level_zero_slowdown_writes_trigger(NO_STALL_FILES);
                options.set_level_zero_stop_writes_trigger(NO_STALL_FILES);
                options.set_soft_pending_compaction_bytes_limit(0);
                options.set_hard_pending_compaction_bytes_limit(0);
            }
            ColumnFamilyDescriptor::new(name, options)
        };
        std::iter::once(own).chain(spaces).map(describe).collect()
    }

    fn space_options(&self, space: KeySpace) -> Options {
        let mut options = match space {
            KeySpace::Index => {
                let mut options = self.table_options(8 << 10);
                options.set_compression_type(DBCompressionType::Lz4);
                options
            }
            KeySpace::Detail => {
                // Every release links zstd, so this needs no feature level.
                let mut options = self.table_options(16 << 10);
                options.set_compression_type(DBCompressionType::Zstd);
                // All but the level are RocksDB's defaults.
                options.set_compression_options(-14, DETAIL_ZSTD_LEVEL, 0, 0);
                options
            }
            KeySpace::Body => {
                let mut options = self.table_options(8 << 10);
                options.set_enable_blob_files(true);
                options.set_min_blob_size(BLOB_BYTES_MIN);
                options.set_blob_file_size(BLOB_FILE_BYTES);
                // Proposers have already compressed the bodies.
                options.set_blob_compression_type(DBCompressionType::None);
                // Enabled only for manual compactions: see `blob_garbage`.
                options.set_enable_blob_gc(false);
                options
            }
        };
        // The body index is small, and each step of garbage collection rewrites all its levels.
        if space != KeySpace::Body {
            options.set_max_bytes_for_level_base(self.base_level_bytes);
            options.set_target_file_size_base(TABLE_FILE_BYTES);
            options.set_target_file_size_multiplier(2);
            options.set_max_compaction_bytes(COMPACTION_INPUT_BYTES_MAX);
        }
        options.set_memtable_whole_key_filtering(true);
        options.set_memtable_prefix_bloom_ratio(match space {
            // Half of the lookups in a delivery are misses: the operation sequence, the body, and
            // any earlier delivery.
            KeySpace::Index => INDEX_BUFFER_BLOOM_SHARE,
            // Most messages that are read have been flushed.
            KeySpace::Detail | KeySpace::Body => MESSAGE_BUFFER_BLOOM_SHARE,
        });
        options
    }

    fn table_options(&self, block_bytes: usize) -> Options {
        let mut tables = BlockBasedOptions::default();
        tables.set_block_cache(&self.block_cache);
        tables.set_block_size(block_bytes);
        tables.set_bloom_filter(BLOOM_BITS, false);
        // Keep these blocks in the cache, so that memory is bounded for any number of SST files.
        tables.set_cache_index_and_filter_blocks(true);
        tables.set_cache_index_and_filter_blocks_with_high_priority(true);
        tables.set_pin_l0_filter_and_index_blocks_in_cache(true);
        let mut options = Options::default();
        options.set_block_based_table_factory(&tables);
        options.set_compression_type(DBCompressionType::None);
        options.set_write_buffer_size(WRITE_BUFFER_BYTES);
        options.set_max_write_buffer_number(self.write_buffers_max);
        options.set_arena_block_size(ARENA_BLOCK_BYTES);
        options
    }
}

/// Returns the open file limit per group: an equal share of half of the process's limit.
fn open_files_max(groups: usize) -> i32 {
    // Linux's default limit, and the range that is useful for a group.
    const USUAL: u64 = 1024;
    const FEW: u64 = 16;
    const MANY: u64 = 4096;
    let limit =
        rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(USUAL);
    let each = limit / 2 / groups.max(1) as u64;
    // At most 4096.
    each.clamp(FEW, MANY) as i32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::DataDir;

    #[test]
    fn the_manifest_does_not_grow_with_the_flushes() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let lock = DataDir::open(dirs[0].path(), &[]).unwrap().lock();
        let engine = RocksDbEngine::new(8 << 20, 8 << 20, 1, &lock).unwrap();
        let database = rocksdb::DB::open(&engine.database_options(true), dirs[1].path()).unwrap();
        // The manifest records the first and last key of each table: 128 KiB for each flush, and again for each
        // compaction, as much as a day of flushes with usual keys.
        let key = vec![7; 64 << 10];
        for _ in 0..40 {
            database.put(&key, b"value").unwrap();
            database.flush().unwrap();
            database.compact_range(None::<&[u8]>, None::<&[u8]>);
        }
        drop(database);
        let files = std::fs::read_dir(dirs[1].path()).unwrap().flatten();
        let manifests =
            files.filter(|file| file.file_name().to_string_lossy().starts_with("MANIFEST"));
        let bytes: u64 = manifests.map(|file| file.metadata().unwrap().len()).sum();
        assert!((1..5 << 20).contains(&bytes), "{bytes}");
    }
}
