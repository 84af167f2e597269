//! Manual compaction of a group's SST files, and tracking of the obsolete files that compactions
//! leave behind.
//!
//! RocksDB's compactions are driven by writes. On a shard that only deletes, tombstones are never
//! merged with the data that they cover, so no space is freed.

use std::{collections::HashSet, ffi::CStr, fs, os::unix::fs::MetadataExt, path::Path};

use mailrook_kv::{KeySpace, KvError};
use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile};
use thiserror::Error;

use super::{
    GroupStateStore,
    rocksdb_engine::column_family_name,
    rocksdb_store::{RocksDbStore, kv_error},
};

/// RocksDB properties for which the Rust binding has no constants.
const TABLES: &CStr = c"rocksdb.live-sst-files-size";
const OLDEST_SNAPSHOT: &CStr = c"rocksdb.oldest-snapshot-sequence";

/// Maximum disk space needed by a compaction. RocksDB splits compactions at `max_compaction_bytes`,
/// 1,600 MiB.
const COMPACTION_BYTES_MAX: u64 = 2 << 30;

/// Percentage of tombstones among the entries that triggers a compaction.
const TOMBSTONE_PERCENT: u64 = 10;

/// Reason why a compaction did not happen, worded for `mailrook status`.
#[derive(Debug, Error)]
pub(crate) enum CompactionError {
    #[error("compaction needs {} MB of disk space, but only {} MB can be spared", .needed_bytes.div_ceil(1_000_000), .room_bytes / 1_000_000)]
    NoSpace { needed_bytes: u64, room_bytes: u64 },
    #[error(
        "the replica is damaged, and cannot be compacted until the damaged mail is repaired or deleted"
    )]
    Damaged,
    /// The compaction failed. The Rust binding discards the status of a manual compaction, so a
    /// failure can only be detected from the files.
    #[error("compaction failed; see the LOG file in the shard's directory for the cause")]
    Failed,
    #[error(transparent)]
    Store(#[from] KvError),
    #[error(transparent)]
    Log(#[from] crate::RaftLogError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

pub(crate) fn check_room(needed_bytes: u64, room_bytes: u64) -> Result<(), CompactionError> {
    match needed_bytes <= room_bytes {
        true => Ok(()),
        false => Err(CompactionError::NoSpace { needed_bytes, room_bytes }),
    }
}

impl GroupStateStore {
    /// Rewrites all SST files of a key space, using at most `room_bytes` of disk space. This drops
    /// deleted entries and counts deleted bodies as garbage. Returns the bytes written. Slow;
    /// closing the group cancels it.
    pub(crate) fn compact_tables(
        &self,
        space: KeySpace,
        room_bytes: u64,
    ) -> Result<u64, CompactionError> {
        self.prepare_compaction(room_bytes)?;
        self.with_rocksdb(|tables| {
            let bytes = tables.table_bytes(space)?;
            check_room(bytes.min(COMPACTION_BYTES_MAX), room_bytes)?;
            let before = tables.tables(space)?;
            let before: HashSet<_> = before.into_iter().map(|table| table.name).collect();
            tables.compact(space)?;
            let after = tables.tables(space)?;
            match after.iter().any(|table| before.contains(&table.name)) {
                true => Err(CompactionError::Failed),
                false => Ok(tables.table_bytes(space)?),
            }
        })
    }

    /// Flushes in preparation for a compaction, or returns an error if the compaction cannot run.
    pub(super) fn prepare_compaction(&self, room_bytes: u64) -> Result<(), CompactionError> {
        check_room(self.unflushed_bytes(), room_bytes)?;
        self.flush()?;
        Ok(())
    }

    /// Returns the first key space with enough tombstones to justify a compaction.
    pub(crate) fn space_with_tombstones(&self) -> Result<Option<KeySpace>, KvError> {
        self.with_rocksdb(|tables| {
            for space in KeySpace::ALL {
                // Both correspond to about 1 MiB of data: body chunks are up to 256 KiB, and other
                // entries about 100 bytes.
                let tombstones_min = if space == KeySpace::Body { 4 } else { 10_000 };
                let files = tables.tables(space)?;
                let tombstones: u64 = files.iter().map(|file| file.num_deletions).sum();
                let entries: u64 = files.iter().map(|file| file.num_entries).sum();
                if tombstones >= tombstones_min && tombstones * 100 >= entries * TOMBSTONE_PERCENT {
                    return Ok(Some(space));
                }
            }
            Ok(None)
        })
    }

    /// True if the flushed body index has tombstones, whose garbage has not been counted yet.
    pub(crate) fn has_body_tombstones(&self) -> Result<bool, KvError> {
        self.with_rocksdb(|tables| {
            let files = tables.tables(KeySpace::Body)?;
            Ok(files.iter().any(|file| file.num_deletions > 0))
        })
    }

    /// RocksDB's sequence number of the last write.
    pub(crate) fn last_sequence(&self) -> Result<u64, KvError> {
        self.with_rocksdb(|tables| Ok(tables.db.latest_sequence_number()))
    }

    /// True if a reader holds a snapshot older than `sequence`, whose data compactions cannot drop.
    pub(crate) fn has_reader_before(&self, sequence: u64) -> Result<bool, KvError> {
        let oldest = self.with_rocksdb(|tables| tables.number(KeySpace::Index, OLDEST_SNAPSHOT))?;
        // Zero means that there is no snapshot.
        Ok(oldest != 0 && oldest < sequence)
    }

    /// Highest file number among the SST and blob files on disk.
    pub(crate) fn last_file_number(&self) -> Result<u64, CompactionError> {
        let numbers = file_numbers(&self.current_folder()?)?;
        Ok(numbers.into_iter().max().unwrap_or(0))
    }

    /// True if a reader is keeping an obsolete SST or blob file, up to number `last_file`, on disk.
    pub(crate) fn has_obsolete_files(&self, last_file: u64) -> Result<bool, CompactionError> {
        self.with_rocksdb(|tables| {
            let listed = tables.db.live_files().map_err(|error| kv_error(&error))?;
            let names = listed.iter().map(|table| table.name.trim_start_matches('/'));
            let mut live: HashSet<u64> = names.filter_map(file_number).collect();
            live.extend(tables.blob_files()?.iter().map(|file| file.number));
            let on_disk = file_numbers(tables.db.path())?;
            Ok(on_disk.iter().any(|number| *number <= last_file && !live.contains(number)))
        })
    }

    /// Total size of the files that are retained only by the group's checkpoints and other copies
    /// of its state.
    pub(crate) fn retained_bytes(&self) -> std::io::Result<u64> {
        let current = self.current_folder()?;
        let folders = fs::read_dir(&self.dir)?.flatten().map(|entry| entry.path());
        // Entries that are not directories, or that are deleted concurrently, count as empty.
        let folders = folders.filter(|folder| *folder != current).flat_map(fs::read_dir);
        let files = folders.flatten().flatten().flat_map(|file| file.metadata());
        Ok(files.filter(|file| file.nlink() == 1).map(|file| file.len()).sum())
    }

    /// Calls `call` with the underlying RocksDB store. Returns the default value for a simulated
    /// store, which has no files.
    pub(super) fn with_rocksdb<T: Default, E: From<KvError>>(
        &self,
        call: impl FnOnce(&RocksDbStore) -> Result<T, E>,
    ) -> Result<T, E> {
        let store = self.store()?;
        RocksDbStore::of(&*store).map_or_else(|| Ok(T::default()), call)
    }

    /// Number of running compactions.
    #[cfg(test)]
    pub(crate) fn compactions(&self) -> u64 {
        let name = c"rocksdb.num-running-compactions";
        self.with_rocksdb(|tables| tables.number(KeySpace::Index, name)).unwrap_or(0)
    }
}

impl RocksDbStore {
    /// Reads a numeric RocksDB property.
    pub(super) fn number(&self, space: KeySpace, name: &CStr) -> Result<u64, KvError> {
        let value = self.db.property_int_value_cf(&self.space(space)?, name);
        Ok(value.map_err(|error| kv_error(&error))?.unwrap_or(0))
    }

    pub(super) fn table_bytes(&self, space: KeySpace) -> Result<u64, KvError> {
        self.number(space, TABLES)
    }

    fn tables(&self, space: KeySpace) -> Result<Vec<LiveFile>, KvError> {
        let mut files = self.db.live_files().map_err(|error| kv_error(&error))?;
        files.retain(|file| file.column_family_name == column_family_name(space));
        Ok(files)
    }

    /// Rewrites every SST file of a key space once, including those in the bottommost level.
    pub(super) fn compact(&self, space: KeySpace) -> Result<(), KvError> {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.db.compact_range_cf_opt(&self.space(space)?, None::<&[u8]>, None::<&[u8]>, &options);
        Ok(())
    }
}

/// Parses the number of an SST or blob file. Both kinds share one sequence.
fn file_number(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".sst").or(name.strip_suffix(".blob"))?;
    number.parse().ok()
}

fn file_numbers(folder: &Path) -> std::io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(folder)? {
        numbers.extend(entry?.file_name().to_str().and_then(file_number));
    }
    Ok(numbers)
}
