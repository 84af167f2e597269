//! Verifies a state store's files on disk, one slice at a time, and repairs individual body chunks.
//!
//! Each slice opens a second, read-only instance with direct I/O. It therefore sees what a restart
//! would see, rather than the contents of the block cache or page cache, and evicts nothing from
//! either. It pins no snapshot: obsolete files are retained only until the slice ends.
//!
//! A body that has the same key as its index record, as the shared parts of attachments do, is also
//! checked for presence: the index is read a second time, in step with the bodies.

use std::{ops::ControlFlow, path::Path, sync::Arc};

use mailrook_kv::{
    BodyKeyDecoder, KeySpace, KvError, KvWriteBatch, LOST_BODY, ReadView, ScanDirection,
};
use rocksdb::{
    BoundColumnFamily, DB, DBRawIteratorWithThreadMode, ErrorKind, Options, ReadOptions,
};
use serde::{Deserialize, Serialize};

use super::{
    ChunkFault, Damage, DamagedChunk, GroupStateStore,
    rocksdb_engine::{METADATA_FAMILY, column_family_name},
    rocksdb_store::{RocksDbStore, kv_error},
};

/// Number of damaged chunks after which a scrub slice ends.
pub(crate) const DAMAGED_CHUNKS_MAX: usize = 100;

/// Maximum key length when searching for an unreadable key. Chunk keys have up to 45 bytes.
const KEY_BYTES_MAX: usize = 64;

/// Callback that receives the size of each record read. It may sleep, or end the slice.
pub(crate) type ReadObserver<'a> = &'a mut dyn FnMut(usize) -> ControlFlow<()>;

/// Scrub cursor within a state store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ScrubPosition {
    /// Number of column families that have been scrubbed completely.
    family: usize,
    /// Lowest unread key in the current column family.
    key: Vec<u8>,
}

/// Result of one scrub slice.
#[derive(Debug, Default)]
pub(crate) struct ScrubSlice {
    /// Start of the next slice; `None` after the last.
    pub(crate) next: Option<ScrubPosition>,
    pub(crate) chunks: Vec<DamagedChunk>,
    /// Damage that rewriting chunks cannot repair: a corrupt SST file or manifest, a missing file,
    /// or a bad sector.
    pub(crate) file_damage: Option<String>,
}

/// Result of [`GroupStateStore::rewrite_chunk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChunkRewrite {
    Rewritten,
    /// The chunk was deleted in the meantime.
    Deleted,
    Unreadable,
}

impl GroupStateStore {
    /// Reads the flushed state starting at `from`, until `on_read` ends the slice. Finding damage
    /// does not stop the replica.
    pub(crate) fn scrub(
        &self,
        from: ScrubPosition,
        body_keys: Option<BodyKeyDecoder>,
        on_read: ReadObserver<'_>,
    ) -> Result<ScrubSlice, KvError> {
        self.with_rocksdb(|RocksDbStore { db, .. }| {
            db.disable_file_deletions().map_err(|error| kv_error(&error))?;
            let slice = match open_uncached(db.path()) {
                Ok(files) => read_slice(&files, from, body_keys, on_read),
                Err(KvError::Damaged(cause)) => {
                    Ok(ScrubSlice { file_damage: Some(cause), ..ScrubSlice::default() })
                }
                Err(error) => Err(error),
            };
            db.enable_file_deletions().map_err(|error| kv_error(&error))?;
            slice
        })
    }

    /// Requests a scrub pass if `folder` lacks a blob file. RocksDB opens them only to read a body.
    pub(super) fn report_missing_blob_file(&self, folder: &Path) -> Result<(), KvError> {
        for file in self.blob_files()? {
            let path = folder.join(format!("{:06}.blob", file.number));
            // A compaction may have deleted the file since it was listed.
            if !path.exists() && self.blob_files()?.iter().any(|of| of.number == file.number) {
                let cause = format!("{} is missing", path.display());
                self.damage.report(Damage::Unlocated(cause));
                break;
            }
        }
        Ok(())
    }

    /// Reads all flushed records other than bodies, and fails at the first damage.
    pub(crate) fn verify_records(&self) -> Result<(), KvError> {
        let tables = self.store()?;
        super::read_uncached(&*tables, |view| {
            for space in [KeySpace::Index, KeySpace::Detail] {
                let mut skip = |_: &[u8], _: &[u8]| ControlFlow::Continue(());
                view.scan(space, &[], &[0xff], ScanDirection::Forward, &mut skip)?;
            }
            Ok(())
        })
    }

    /// Rewrites a chunk, using the local value if it is still cached, and `intact` otherwise. The
    /// logical state does not change, so no log entry is needed. The repair is durable after the
    /// next flush.
    pub(crate) fn rewrite_chunk(
        &self,
        key: &[u8],
        intact: Option<Vec<u8>>,
        body_keys: Option<BodyKeyDecoder>,
    ) -> Result<ChunkRewrite, KvError> {
        let _writing = self.writing.lock();
        let store = self.store()?;
        let own = read_body(&*store, key, body_keys);
        let value = match (own, intact) {
            (Ok(Some(value)), _) | (Err(KvError::Damaged(_)), Some(value)) => value,
            (Ok(None), _) => return Ok(ChunkRewrite::Deleted),
            (Err(KvError::Damaged(_)), None) => return Ok(ChunkRewrite::Unreadable),
            (Err(error), _) => return Err(error),
        };
        let record = store.record()?;
        let record =
            record.ok_or_else(|| KvError::Damaged("the applied position is missing".into()))?;
        let mut batch = KvWriteBatch::default();
        batch.put(KeySpace::Body, key.to_vec(), value);
        self.check_write(store.commit(batch, record))?;
        Ok(ChunkRewrite::Rewritten)
    }
}

/// Reads a body. A placeholder is damage, and so is its absence if the index record with the same
/// key references it.
pub(crate) fn read_body(
    view: &dyn ReadView,
    key: &[u8],
    body_keys: Option<BodyKeyDecoder>,
) -> Result<Option<Vec<u8>>, KvError> {
    let body = view.get(KeySpace::Body, key)?;
    if body.as_deref() == Some(LOST_BODY) {
        return Err(KvError::Damaged(ChunkFault::Lost.into()));
    }
    // Saves a lookup for tables without bodies, which the decoder recognises by the key alone.
    let owns_nothing = |decode: BodyKeyDecoder| decode(key, &[]).is_ok_and(|keys| keys.is_empty());
    if body.is_some() || body_keys.is_none_or(owns_nothing) {
        return Ok(body);
    }
    match view.get(KeySpace::Index, key)? {
        Some(record) if has_own_body(body_keys, key, &record) => {
            Err(KvError::Damaged(ChunkFault::Missing.into()))
        }
        _ => Ok(None),
    }
}

/// True if an index record references a body with its own key.
fn has_own_body(body_keys: Option<BodyKeyDecoder>, key: &[u8], record: &[u8]) -> bool {
    let keys = body_keys.and_then(|decode| decode(key, record).ok());
    keys.is_some_and(|keys| keys.iter().any(|body| body.as_slice() == key))
}

/// Returns the column families in scrub order.
fn families() -> impl Iterator<Item = &'static str> {
    std::iter::once(METADATA_FAMILY).chain(KeySpace::ALL.map(column_family_name))
}

/// Opens a read-only instance of a database that is in use. It neither writes nor deletes files.
fn open_uncached(folder: &Path) -> Result<DB, KvError> {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    // Use a sixteenth of the process's file descriptor limit, and at most 4096.
    let open_files_max = (limit.unwrap_or(u64::MAX) / 16).clamp(32, 4096) as i32;
    let open = |is_direct| {
        let mut options = Options::default();
        options.set_use_direct_reads(is_direct);
        options.set_max_open_files(open_files_max);
        options.set_max_file_opening_threads(1);
        DB::open_cf_for_read_only(&options, folder, families(), false)
    };
    let opened = match open(true) {
        // The file system does not support direct I/O.
        Err(error) if error.kind() == ErrorKind::InvalidArgument => open(false),
        opened => opened,
    };
    opened.map_err(|error| kv_error(&error))
}

fn read_slice(
    files: &DB,
    from: ScrubPosition,
    body_keys: Option<BodyKeyDecoder>,
    on_read: ReadObserver<'_>,
) -> Result<ScrubSlice, KvError> {
    let mut slice = ScrubSlice::default();
    let mut position = from;
    while let Some(name) = families().nth(position.family) {
        let missing = || KvError::Engine(format!("the column family {name} is not open"));
        let handle = files.cf_handle(name).ok_or_else(missing)?;
        let family = UncachedFamily { files, handle };
        let has_blobs = name == column_family_name(KeySpace::Body);
        let owners = body_keys.filter(|_| has_blobs);
        let read = family.read(&mut position.key, owners, &mut slice.chunks, on_read);
        let is_finished = match read {
            Ok(flow) if flow.is_break() => {
                slice.next = Some(position);
                break;
            }
            Ok(_) => true,
            Err(error) => {
                let cause = match kv_error(&error) {
                    KvError::Damaged(cause) => cause,
                    other => return Err(other),
                };
                let key = has_blobs.then(|| family.damaged_blob_key(&position.key));
                let key = key.flatten();
                // A file that cannot be read to its end cannot be copied to another node either.
                if key.is_none() || error.kind() != ErrorKind::Corruption {
                    slice.file_damage.get_or_insert_with(|| cause.clone());
                }
                // After a damaged SST file, the next key is unknown.
                let is_finished = key.is_none();
                if let Some(key) = key {
                    position.key = successor(&key);
                    slice.chunks.push(DamagedChunk { key, cause: ChunkFault::Corrupt(cause) });
                }
                is_finished
            }
        };
        if is_finished {
            position.family += 1;
            position.key.clear();
        } else if slice.chunks.len() >= DAMAGED_CHUNKS_MAX {
            slice.next = Some(position);
            break;
        }
    }
    Ok(slice)
}

/// Returns the smallest key that is greater than `key`.
fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// Column family of a read-only instance.
struct UncachedFamily<'a> {
    files: &'a DB,
    handle: Arc<BoundColumnFamily<'a>>,
}

impl<'a> UncachedFamily<'a> {
    fn seek(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<DBRawIteratorWithThreadMode<'a, DB>, rocksdb::Error> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        if let Some(end) = end {
            options.set_iterate_upper_bound(end);
        }
        let mut iterator = self.files.raw_iterator_cf_opt(&self.handle, options);
        iterator.seek(start);
        iterator.status()?;
        Ok(iterator)
    }

    /// Reads from `next`, and keeps `next` just past the last key read. With `body_keys`, it merges
    /// the index into the scan, and adds the bodies that this family lacks to `missing`.
    fn read(
        &self,
        next: &mut Vec<u8>,
        body_keys: Option<BodyKeyDecoder>,
        missing: &mut Vec<DamagedChunk>,
        on_read: ReadObserver<'_>,
    ) -> Result<ControlFlow<()>, rocksdb::Error> {
        let mut values = self.seek(next, None)?;
        // Damage ends this iterator silently: the index's own scan has reported it.
        let mut index = body_keys.and_then(|_| self.seek_index(next));
        loop {
            if !values.valid() {
                values.status()?;
            }
            let value = values.item();
            let record = index.as_ref().and_then(|index| index.item());
            let record = record.filter(|(key, _)| value.is_none_or(|(other, _)| *key < other));
            let Some((key, bytes)) = record.or(value) else {
                return Ok(ControlFlow::Continue(()));
            };
            if record.is_some() && has_own_body(body_keys, key, bytes) {
                missing.push(DamagedChunk { key: key.to_vec(), cause: ChunkFault::Missing });
            }
            if body_keys.is_some() && record.is_none() && bytes == LOST_BODY {
                missing.push(DamagedChunk::lost(key.to_vec()));
            }
            key.clone_into(next);
            next.push(0);
            if on_read(key.len() + bytes.len()).is_break() || missing.len() >= DAMAGED_CHUNKS_MAX {
                return Ok(ControlFlow::Break(()));
            }
            for iterator in index.iter_mut().chain([&mut values]) {
                if iterator.key().is_some_and(|key| key < next.as_slice()) {
                    iterator.next();
                }
            }
        }
    }

    fn seek_index(&self, start: &[u8]) -> Option<DBRawIteratorWithThreadMode<'a, DB>> {
        let files = self.files;
        let handle = files.cf_handle(column_family_name(KeySpace::Index))?;
        UncachedFamily { files, handle }.seek(start, None).ok()
    }

    /// Returns the key of the damaged blob at which a scan from `start` fails, or `None` if the
    /// scan fails in an SST file.
    fn damaged_blob_key(&self, start: &[u8]) -> Option<Vec<u8>> {
        // Seeking in an empty range reads the SST files at that key, but no blob.
        let has_intact_tables = |key: &[u8]| self.seek(key, Some(key)).is_ok();
        let key = self.first_unreadable_key(start)?;
        (has_intact_tables(&key) && has_intact_tables(&successor(&key))).then_some(key)
    }

    /// Finds the first key at or after `start` whose value cannot be read.
    ///
    /// An iterator that fails to read a value does not expose its key. But it fails only if the key
    /// is below the iterator's upper bound, so a binary search on that bound recovers the key byte
    /// by byte.
    fn first_unreadable_key(&self, start: &[u8]) -> Option<Vec<u8>> {
        let bytes: Vec<u8> = (0..=u8::MAX).collect();
        let mut key: Vec<u8> = Vec::new();
        while key.len() <= KEY_BYTES_MAX {
            let readable = bytes.partition_point(|byte| {
                let end = [key.as_slice(), &[*byte]].concat();
                end.as_slice() <= start || self.seek(start, Some(&end)).is_ok()
            });
            match bytes[..readable].last() {
                Some(byte) => key.push(*byte),
                // `start` is not a stored key. If the search ends there, every bound fails, so the
                // cause is not an unreadable value.
                None => return (key != start).then_some(key),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::PathBuf};

    use super::*;
    use crate::state::{AppliedState, tests::fresh};

    const KEYS: u8 = 40;

    fn write(state: &GroupStateStore, keys: std::ops::Range<u8>) {
        let mut batch = KvWriteBatch::default();
        for key in keys {
            batch.put(KeySpace::Index, vec![1, key], vec![key; 10]);
            batch.put(KeySpace::Body, vec![0xff, key, 0], vec![key; 2000]);
        }
        state.commit(batch, AppliedState::default()).unwrap();
        state.flush().unwrap();
    }

    fn files(state: &GroupStateStore, extension: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(state.current_folder().unwrap()).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|end| end == extension)).collect()
    }

    fn flip_value(state: &GroupStateStore, key: u8) {
        let path = &files(state, "blob")[0];
        let mut bytes = fs::read(path).unwrap();
        let at = bytes.windows(1000).position(|run| run == [key; 1000]).unwrap();
        bytes[at + 500] ^= 1;
        fs::write(path, bytes).unwrap();
    }

    fn full_pass(state: &GroupStateStore) -> ScrubSlice {
        let slice = state.scrub(ScrubPosition::default(), None, &mut |_| ControlFlow::Continue(()));
        slice.unwrap()
    }

    #[test]
    fn slices_read_each_record_once() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        write(&state, 0..KEYS);
        let (mut next, mut records) = (Some(ScrubPosition::default()), 0_u8);
        while let Some(from) = next {
            let slice = state.scrub(from, None, &mut |_| {
                records += 1;
                match records % 30 {
                    0 => ControlFlow::Break(()),
                    _ => ControlFlow::Continue(()),
                }
            });
            next = slice.unwrap().next;
        }
        // With the record of the applied position.
        assert_eq!(records, 2 * KEYS + 1);
    }

    #[test]
    fn every_damaged_chunk_is_named_and_can_be_rewritten() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        write(&state, 0..KEYS);
        let damaged = [0, 7, 8, KEYS - 1];
        for key in damaged {
            flip_value(&state, key);
        }
        let slice = full_pass(&state);
        let found: Vec<_> = slice.chunks.into_iter().map(|chunk| chunk.key).collect();
        assert_eq!(found, damaged.map(|key| vec![0xff, key, 0]));
        assert_eq!(slice.file_damage, None);

        let mut deletion = KvWriteBatch::default();
        deletion.delete(KeySpace::Body, found[0].clone());
        state.commit(deletion, AppliedState::default()).unwrap();
        let rewrite = |key: &[u8], value| state.rewrite_chunk(key, value, None).unwrap();
        assert_eq!(rewrite(&found[0], Some(vec![0; 2000])), ChunkRewrite::Deleted);
        for key in &found[1..] {
            assert_eq!(rewrite(key, None), ChunkRewrite::Unreadable);
            assert_eq!(rewrite(key, Some(vec![key[1]; 2000])), ChunkRewrite::Rewritten);
        }
        state.flush().unwrap();
        assert!(full_pass(&state).chunks.is_empty());
    }

    #[test]
    fn missing_blob_file_needs_a_new_replica() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        write(&state, 0..2);
        let is_reported = || {
            let folder = state.current_folder().unwrap();
            state.report_missing_blob_file(&folder).unwrap();
            state.damage.needs_repair()
        };
        assert!(!is_reported());
        fs::remove_file(&files(&state, "blob")[0]).unwrap();
        assert!(is_reported());
        let cause = full_pass(&state).file_damage.unwrap();
        assert!(cause.contains(".blob"), "{cause}");
    }

    #[test]
    fn damage_behind_the_block_cache_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        write(&state, 0..KEYS);
        let read = || state.store().unwrap().get(KeySpace::Index, &[1, 0]).unwrap();
        assert!(read().is_some());
        for path in files(&state, "sst") {
            let mut bytes = fs::read(&path).unwrap();
            bytes[5] ^= 1;
            fs::write(path, bytes).unwrap();
        }
        assert!(read().is_some(), "the block is cached");
        let cause = full_pass(&state).file_damage.unwrap();
        assert!(cause.contains(".sst"), "{cause}");
    }

    #[test]
    fn damaged_table_of_bodies_is_not_taken_for_a_chunk() {
        // In the first block and in a later one, of a flushed table and of a compacted one.
        for (percent, is_compacted) in [(0, false), (50, false), (0, true), (50, true)] {
            let dir = tempfile::tempdir().unwrap();
            let state = fresh(dir.path());
            let mut batch = KvWriteBatch::default();
            for number in 0..2_000_u32 {
                let key = blake3::hash(&number.to_be_bytes()).as_bytes().to_vec();
                batch.put(KeySpace::Body, key, vec![1; 600]);
            }
            state.commit(batch, AppliedState::default()).unwrap();
            state.flush().unwrap();
            if is_compacted {
                let compacted = state.with_rocksdb(|tables| tables.compact(KeySpace::Body));
                compacted.unwrap();
            }
            let tables = files(&state, "sst").into_iter();
            let path = tables.max_by_key(|path| path.metadata().unwrap().len());
            let path = path.unwrap();
            let mut bytes = fs::read(&path).unwrap();
            let at = bytes.len() * percent / 100 + 5;
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
            let slice = full_pass(&state);
            assert_eq!(slice.chunks, [], "{percent} %, {is_compacted}");
            assert!(slice.file_damage.is_some(), "{percent} %, {is_compacted}");
        }
    }

    #[test]
    fn flushes_and_compactions_during_a_slice_are_no_damage() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        write(&state, 0..KEYS);
        let mut is_first = true;
        let slice = state.scrub(ScrubPosition::default(), None, &mut |_| {
            if std::mem::take(&mut is_first) {
                write(&state, 0..KEYS + 1);
                let store = state.store().unwrap();
                let store = RocksDbStore::of(&*store).unwrap();
                let body = store.space(KeySpace::Body).unwrap();
                store.db.compact_range_cf(&body, None::<&[u8]>, None::<&[u8]>);
            }
            ControlFlow::Continue(())
        });
        // The second pass needs the files that were written during the first.
        for slice in [slice.unwrap(), full_pass(&state)] {
            assert_eq!((slice.chunks, slice.file_damage), (Vec::new(), None));
        }
        assert_eq!(files(&state, "blob").len(), 1, "obsolete files are deleted again");
    }

    #[test]
    fn placeholder_is_found_and_can_be_rewritten() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        let mut batch = KvWriteBatch::default();
        batch.put(KeySpace::Body, vec![7], LOST_BODY.to_vec());
        state.commit(batch, AppliedState::default()).unwrap();
        state.flush().unwrap();
        let body_keys: BodyKeyDecoder = |_, _| Ok(Vec::new());
        let slice = state
            .scrub(ScrubPosition::default(), Some(body_keys), &mut |_| ControlFlow::Continue(()));
        assert_eq!(slice.unwrap().chunks, [DamagedChunk::lost(vec![7])]);
        let rewrite = |value| state.rewrite_chunk(&[7], value, Some(body_keys)).unwrap();
        assert_eq!(rewrite(None), ChunkRewrite::Unreadable);
        assert_eq!(rewrite(Some(vec![0, 9])), ChunkRewrite::Rewritten);
        assert_eq!(state.intact_body(&[7]), Some(vec![0, 9]));
    }

    #[test]
    fn placeholders_of_a_transfer_and_a_restore_are_no_intact_bodies() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        for placeholder in [LOST_BODY, &[0]] {
            let mut batch = KvWriteBatch::default();
            batch.put(KeySpace::Body, vec![7], placeholder.to_vec());
            state.commit(batch, AppliedState::default()).unwrap();
            assert_eq!(state.intact_body(&[7]), None, "{placeholder:?}");
        }
    }
}
