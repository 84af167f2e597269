//! Rotation of RocksDB's blob files, which frees deleted bodies and merges small files.
//!
//! RocksDB can relocate live blobs during every compaction. But body keys are random, so every
//! compaction spans all of them, and would copy all live bodies every few flushes. Blob garbage
//! collection is therefore normally disabled, and enabled for one manual compaction at a time,
//! called a *step*. RocksDB can only relocate blobs from the oldest files
//! (`ComputeBlobGarbageCollectionCutoffFileNumber` in `db/compaction/compaction_iterator.cc`), so
//! the files form a queue: a step drains the head, and appends the live bodies to the tail in
//! full-size files.

use std::ffi::CStr;

use mailrook_budget::sizing::MemoryShare;
use mailrook_kv::{KeySpace, KvError};

use super::{
    CompactionError, GroupStateStore,
    rocksdb_engine::BLOB_FILE_BYTES,
    rocksdb_store::{RocksDbStore, kv_error},
    table_compaction::check_room,
};

/// RocksDB properties for which the Rust binding has no constants.
pub(super) const GARBAGE: &CStr = c"rocksdb.live-blob-file-garbage-size";
const TOTAL: &CStr = c"rocksdb.live-blob-file-size";
const FILES: &CStr = c"rocksdb.num-blob-files";
const FILE_LIST: &CStr = c"rocksdb.sstables";

/// Minimum amount of garbage that justifies a blob file rotation step.
const GARBAGE_BYTES_MIN: u64 = 1 << 20;

/// Lower and upper limit on a group's surplus blob files: those beyond the number that its size
/// requires. Between the bounds, it may have one extra file per [`BYTES_PER_SPARE_FILE`], which is
/// the merge cost per flush.
const SPARE_FILES_MIN: u64 = 256;
const SPARE_FILES_MAX: u64 = 8_192;
const BYTES_PER_SPARE_FILE: u64 = 4 << 20;

/// Maximum number of steps in a full rotation. Each step flushes, and so creates small files
/// itself.
const STEPS_MAX: u64 = 64;

/// Body bytes that a step relocates per byte of the body index, which each step rewrites entirely.
const BODY_BYTES_PER_INDEX_BYTE: u64 = 4;

/// Readahead per blob file in a step. Blobs lie in key order, so each file is read sequentially,
/// but RocksDB turns the kernel's readahead off for blob files.
const READAHEAD_BYTES: u64 = 256 << 10;

/// Memory that a step with readahead holds for each of its files: the readahead and one chunk.
const BUFFER_BYTES_PER_FILE: u64 = 2 * READAHEAD_BYTES;

/// Aggregate statistics for a group's blob files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BlobUsage {
    pub(crate) files: u64,
    pub(crate) bytes: u64,
    /// Total size of the deleted bodies whose tombstones a compaction has processed.
    pub(crate) garbage_bytes: u64,
}

impl BlobUsage {
    /// True if at least `garbage_percent` of the bytes are garbage, or there are too many small files.
    pub(crate) fn needs_rotation(&self, garbage_percent: u64) -> bool {
        let has_garbage = self.garbage_bytes >= GARBAGE_BYTES_MIN
            && self.garbage_bytes * 100 >= self.bytes * garbage_percent;
        let spare = (self.bytes / BYTES_PER_SPARE_FILE).clamp(SPARE_FILES_MIN, SPARE_FILES_MAX);
        has_garbage || self.files > self.bytes / BLOB_FILE_BYTES + spare
    }
}

/// A live blob file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BlobFile {
    pub(crate) number: u64,
    pub(crate) live_bytes: u64,
    pub(crate) garbage_bytes: u64,
}

impl GroupStateStore {
    /// Returns aggregate statistics for the blob files.
    pub(crate) fn blob_usage(&self) -> Result<BlobUsage, KvError> {
        self.with_rocksdb(|tables| {
            Ok(BlobUsage {
                files: tables.number(KeySpace::Body, FILES)?,
                bytes: tables.number(KeySpace::Body, TOTAL)?,
                garbage_bytes: tables.number(KeySpace::Body, GARBAGE)?,
            })
        })
    }

    /// Returns the live blob files, oldest first.
    pub(crate) fn blob_files(&self) -> Result<Vec<BlobFile>, KvError> {
        self.with_rocksdb(RocksDbStore::blob_files)
    }

    /// Runs one rotation step on the files up to number `last_file`, using at most `room_bytes` of
    /// disk space. Returns the bytes written. Slow; closing the group cancels it.
    pub(crate) fn rotate_blob_files(
        &self,
        last_file: u64,
        room_bytes: u64,
    ) -> Result<u64, CompactionError> {
        // Flush now. Otherwise the compaction would flush, adding a file after the cutoff has been
        // computed.
        self.prepare_compaction(room_bytes)?;
        self.with_rocksdb(|tables| {
            let files = tables.blob_files()?;
            let due = &files[..files.partition_point(|file| file.number <= last_file)];
            let Some(oldest) = due.first() else {
                return Ok(0);
            };
            let index_bytes = tables.table_bytes(KeySpace::Body)?;
            check_room(index_bytes + oldest.live_bytes, room_bytes)?;
            let step_bytes = BLOB_FILE_BYTES
                .max(index_bytes * BODY_BYTES_PER_INDEX_BYTE)
                .max(live_bytes(&files) / STEPS_MAX);
            let step = oldest_files(due, step_bytes, room_bytes - index_bytes);
            // Readahead also reads deleted blobs, so a bad sector in one would fail every step.
            let buffer_bytes =
                if self.is_damaged() { 0 } else { MemoryShare::WriteBuffers.bytes() };
            let (step, readahead_bytes) = fit_readahead(step, index_bytes, buffer_bytes);
            tables.move_blobs(cutoff(step.len(), files.len()), readahead_bytes)?;
            match tables.blob_files()?.first() {
                Some(first) if first.number == oldest.number => Err(CompactionError::Failed),
                _ => Ok(index_bytes + live_bytes(step)),
            }
        })
    }
}

impl RocksDbStore {
    /// Lists the blob files. The Rust binding cannot do so, so they are parsed from
    /// `Version::DebugString` (`db/version_set.cc`).
    pub(super) fn blob_files(&self) -> Result<Vec<BlobFile>, KvError> {
        let body = self.space(KeySpace::Body)?;
        let list = self.db.property_value_cf(&body, FILE_LIST);
        let list = list.map_err(|error| kv_error(&error))?.unwrap_or_default();
        let lines = list.lines();
        let lines = lines.skip_while(|line| !line.starts_with("--- blob files ---"));
        let unreadable =
            |line: &str| KvError::Engine(format!("cannot parse blob file listing: {line}"));
        lines.skip(1).map(|line| parse_blob_file(line).ok_or_else(|| unreadable(line))).collect()
    }

    /// Compacts the body index, and relocates the live blobs in the oldest `cutoff` fraction of the
    /// files.
    fn move_blobs(&self, cutoff: f64, readahead_bytes: u64) -> Result<(), KvError> {
        let body = self.space(KeySpace::Body)?;
        let set = |on: &str| {
            let options = [
                ("enable_blob_garbage_collection", on),
                ("blob_garbage_collection_age_cutoff", &cutoff.to_string()),
                ("blob_compaction_readahead_size", &readahead_bytes.to_string()),
            ];
            self.db.set_options_cf(&body, &options).map_err(|error| kv_error(&error))
        };
        // The option may be enabled despite an error, because it takes effect before it is
        // persisted.
        let moved = set("true").and_then(|()| self.compact(KeySpace::Body));
        set("false").and(moved)
    }
}

fn parse_blob_file(line: &str) -> Option<BlobFile> {
    let field = |name: &str| {
        let mut words = line.split(' ').skip_while(|word| *word != name);
        words.nth(1)?.parse::<u64>().ok()
    };
    let garbage_bytes = field("garbage_blob_bytes:")?;
    Some(BlobFile {
        number: field("blob_file_number:")?,
        live_bytes: field("total_blob_bytes:")?.saturating_sub(garbage_bytes),
        garbage_bytes,
    })
}

fn live_bytes(files: &[BlobFile]) -> u64 {
    files.iter().map(|file| file.live_bytes).sum()
}

/// Selects the oldest files, until they hold `step_bytes` of live bodies or no more fit into
/// `room_bytes`.
fn oldest_files(files: &[BlobFile], step_bytes: u64, room_bytes: u64) -> &[BlobFile] {
    let mut bytes = 0;
    let taken = files.iter().take_while(|file| {
        let has_enough = bytes >= step_bytes;
        bytes += file.live_bytes;
        !has_enough && bytes <= room_bytes
    });
    &files[..taken.count()]
}

/// Caps a step at the files whose buffers fit into `buffer_bytes`, and returns it with its readahead.
/// If it would then move less than the index that it rewrites, it stays whole, without readahead.
fn fit_readahead(step: &[BlobFile], index_bytes: u64, buffer_bytes: u64) -> (&[BlobFile], u64) {
    match step.get(..(buffer_bytes / BUFFER_BYTES_PER_FILE) as usize) {
        None => (step, READAHEAD_BYTES),
        Some(capped) if live_bytes(capped) > index_bytes => (capped, READAHEAD_BYTES),
        Some(_) => (step, 0),
    }
}

/// Returns the fraction at which RocksDB, rounding down, selects the oldest `taken` files, even if
/// one more file is added meanwhile.
fn cutoff(taken: usize, files: usize) -> f64 {
    ((taken as f64 + 1e-6) / files as f64).min(1.0)
}

#[cfg(test)]
mod tests {
    use mailrook_kv::{KeySpace, KvWriteBatch};

    use super::*;
    use crate::state::{AppliedState, tests::fresh};

    const MIB: u64 = 1 << 20;

    fn body(seed: u32, bytes: usize) -> Vec<u8> {
        seed.to_le_bytes().repeat(bytes / 4)
    }

    /// Writes one blob file.
    fn flush_bodies(state: &GroupStateStore, seeds: std::ops::Range<u32>, bytes: usize) {
        let mut batch = KvWriteBatch::default();
        for seed in seeds {
            batch.put(KeySpace::Body, seed.to_be_bytes().to_vec(), body(seed, bytes));
        }
        state.commit(batch, AppliedState::default()).unwrap();
        state.flush().unwrap();
    }

    fn read(state: &GroupStateStore, seed: u32) -> Option<Vec<u8>> {
        let store = state.store().unwrap();
        store.get(KeySpace::Body, &seed.to_be_bytes()).unwrap()
    }

    #[test]
    fn rotation_is_due_for_garbage_and_for_small_files() {
        for (files, mib, garbage_mib, is_due) in [
            (1, 100, 24, false),
            (1, 100, 25, true),
            (256, 1, 0, false),
            (257, 1, 0, true),
            (66_000, 260, 0, true),
            // 1 TiB needs 32,768 files.
            (40_960, 1 << 20, 0, false),
            (40_961, 1 << 20, 0, true),
        ] {
            let usage = BlobUsage { files, bytes: mib * MIB, garbage_bytes: garbage_mib * MIB };
            assert_eq!(usage.needs_rotation(25), is_due, "{usage:?}");
        }
    }

    #[test]
    fn step_is_bounded_by_its_size_and_by_free_space() {
        let files = [40, 0, 40, 40, 40].map(|live_bytes| BlobFile {
            number: 1,
            live_bytes,
            garbage_bytes: 0,
        });
        for (step, room, taken) in [(100, 999, 4), (100, 100, 3), (1, 999, 1), (999, 999, 5)] {
            assert_eq!(oldest_files(&files, step, room).len(), taken);
        }
        for (taken, files) in [(1, 2), (1, 3), (29, 100), (65_999, 66_000)] {
            for files_then in [files, files + 1] {
                assert_eq!((cutoff(taken, files) * files_then as f64) as usize, taken);
            }
        }
    }

    #[test]
    fn readahead_caps_a_step_unless_the_index_would_dominate() {
        let step = [BlobFile { number: 1, live_bytes: MIB, garbage_bytes: 0 }; 100];
        for (index_mib, buffer_mib, files, readahead) in [
            (25, 256, 100, READAHEAD_BYTES),
            (25, 16, 32, READAHEAD_BYTES),
            (40, 16, 100, 0),
            (0, 0, 100, 0),
        ] {
            let (fitted, bytes) = fit_readahead(&step, index_mib * MIB, buffer_mib * MIB);
            assert_eq!((fitted.len(), bytes), (files, readahead), "{index_mib}, {buffer_mib}");
        }
    }

    #[test]
    fn steps_free_the_oldest_files_within_the_free_space() {
        const BODY_BYTES: usize = 32 << 10;
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        for file in 0..4 {
            flush_bodies(&state, file * 64..(file + 1) * 64, BODY_BYTES);
        }
        let mut batch = KvWriteBatch::default();
        for seed in (0..256u32).step_by(2) {
            batch.delete(KeySpace::Body, seed.to_be_bytes().to_vec());
        }
        state.commit(batch, AppliedState::default()).unwrap();
        state.compact_tables(KeySpace::Body, u64::MAX).unwrap();
        let before = state.blob_files().unwrap();
        assert_eq!(before.len(), 4);
        assert!(state.blob_usage().unwrap().needs_rotation(25));

        let refused = state.rotate_blob_files(u64::MAX, MIB / 2);
        assert!(matches!(refused, Err(CompactionError::NoSpace { .. })));
        // Each file has 1 MiB of live bodies.
        let written = state.rotate_blob_files(u64::MAX, 3 * MIB / 2).unwrap();
        assert_eq!(written / MIB, 1);
        assert_eq!(state.blob_files().unwrap()[..3], before[1..]);
        state.rotate_blob_files(before[2].number, u64::MAX).unwrap();
        assert_eq!(state.blob_files().unwrap()[0], before[3]);
        state.rotate_blob_files(u64::MAX, u64::MAX).unwrap();
        let usage = state.blob_usage().unwrap();
        assert_eq!((usage.files, usage.bytes / MIB, usage.garbage_bytes), (1, 4, 0));
        for seed in 0..256 {
            let kept = (seed % 2 == 1).then(|| body(seed, BODY_BYTES));
            assert_eq!(read(&state, seed), kept);
        }
    }

    #[test]
    fn files_that_a_checkpoint_keeps_after_a_step_are_counted() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        flush_bodies(&state, 0..64, 64 << 10);
        state.checkpoint(&state.checkpoint_folder("1")).unwrap();
        assert_eq!(state.retained_bytes().unwrap() / MIB, 0);
        state.rotate_blob_files(u64::MAX, u64::MAX).unwrap();
        // RocksDB unlinks replaced files in the background, and a close waits for that.
        state.close().unwrap();
        assert_eq!(state.retained_bytes().unwrap() / MIB, 4);
    }

    #[test]
    fn small_files_without_garbage_are_merged() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        // One flush then leaves a file for each body, as so many flushes would.
        let small_files = |bytes: &str| {
            let set = state.with_rocksdb(|tables| {
                let body = tables.space(KeySpace::Body)?;
                let set = tables.db.set_options_cf(&body, &[("blob_file_size", bytes)]);
                set.map_err(|error| kv_error(&error))
            });
            set.unwrap();
        };
        small_files("1");
        flush_bodies(&state, 0..300, 4 << 10);
        small_files(&BLOB_FILE_BYTES.to_string());
        let usage = state.blob_usage().unwrap();
        assert!(usage.files == 300 && usage.needs_rotation(25), "{usage:?}");
        state.rotate_blob_files(u64::MAX, u64::MAX).unwrap();
        assert_eq!(state.blob_usage().unwrap().files, 1);
        assert!((0..300).all(|seed| read(&state, seed) == Some(body(seed, 4 << 10))));
    }
}
