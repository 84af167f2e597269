//! Verification of a state's files on disk, one slice at a time, and repair of single body chunks.
//!
//! Each slice opens the files a second time, read-only and with direct I/O. So it sees what a restart would
//! see, and not what the block cache or the page cache hold, and it evicts nothing from either. It pins no
//! snapshot: obsolete files are kept only until the slice ends.

use std::{any::Any, ops::ControlFlow, path::Path, sync::atomic::Ordering};

use mailrook_kv::{KeySpace, KvError, KvWriteBatch};
use rocksdb::{DB, DBRawIteratorWithThreadMode, ErrorKind, Options, ReadOptions};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    GroupStateStore,
    rocksdb_engine::{METADATA_FAMILY, column_family_name},
    rocksdb_store::{RocksDbStore, kv_error},
};

/// Damaged chunks after which a slice ends.
pub(crate) const DAMAGED_CHUNKS_MAX: usize = 100;

/// Longest key that is searched for. Those of chunks have 37 bytes.
const KEY_BYTES_MAX: usize = 64;

/// Callback with the size of each record that was read. It may sleep, and may end the slice.
pub(crate) type ReadObserver<'a> = &'a mut dyn FnMut(usize) -> ControlFlow<()>;

/// Position of a scrub in a state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ScrubPosition {
    /// Number of finished column families.
    family: usize,
    /// Lowest unread key of the next one.
    key: Vec<u8>,
}

/// Chunk of a body that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("{cause}")]
pub(crate) struct DamagedChunk {
    pub(crate) key: Vec<u8>,
    pub(crate) cause: String,
}

/// Result of a slice.
#[derive(Debug, Default)]
pub(crate) struct ScrubSlice {
    /// Start of the next slice; `None` after the last.
    pub(crate) next: Option<ScrubPosition>,
    pub(crate) chunks: Vec<DamagedChunk>,
    /// Damage that rewriting chunks does not remove: in a table or the manifest, a missing file, a bad sector.
    pub(crate) file_damage: Option<String>,
}

/// Result of [`GroupStateStore::rewrite_chunk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChunkRewrite {
    Rewritten,
    /// The chunk was deleted meanwhile.
    Deleted,
    Unreadable,
}

impl GroupStateStore {
    /// Reads the flushed state from `from` on, until `on_read` ends the slice. Damage does not stop the replica.
    pub(crate) fn scrub(
        &self,
        from: ScrubPosition,
        on_read: ReadObserver<'_>,
    ) -> Result<ScrubSlice, KvError> {
        let store = self.store()?;
        let store: &dyn Any = &*store;
        let Some(RocksDbStore { db, .. }) = store.downcast_ref::<RocksDbStore>() else {
            return Ok(ScrubSlice::default());
        };
        db.disable_file_deletions()
            .map_err(|error| kv_error(&error))?;
        let slice = match open_uncached(db.path()) {
            Ok(files) => read_slice(&files, from, on_read),
            Err(KvError::Damaged(cause)) => Ok(ScrubSlice {
                file_damage: Some(cause),
                ..ScrubSlice::default()
            }),
            Err(error) => Err(error),
        };
        db.enable_file_deletions()
            .map_err(|error| kv_error(&error))?;
        slice
    }

    /// Writes a chunk again: its own value if a cache still has that, else `intact`. The state does not change
    /// logically, so this needs no log entry. It is durable after the next flush.
    ///
    /// `intact` must be another replica's value at an entry that this one has applied, and that is not before
    /// the entry at which the chunk was seen to be unreadable. If it is still unreadable, no command has written
    /// it in between.
    pub(crate) fn rewrite_chunk(
        &self,
        key: &[u8],
        intact: Option<Vec<u8>>,
    ) -> Result<ChunkRewrite, KvError> {
        let _writing = self.writing.lock();
        let store = self.store()?;
        let value = match (store.get(KeySpace::Body, key), intact) {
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
        store.commit(batch, record)?;
        Ok(ChunkRewrite::Rewritten)
    }

    /// Asks for a scrub, after a read has found damage that it leaves to the scrub.
    pub(crate) fn request_scrub(&self) {
        self.needs_scrub.store(true, Ordering::Relaxed);
    }

    /// Leaves the repair of a chunk to the scrub, whose pass might take days to reach it.
    pub(crate) fn report_damaged_chunk(&self, chunk: DamagedChunk) {
        *self.reported_chunk.lock() = Some(chunk);
    }

    /// Last chunk that was reported since the last call.
    pub(crate) fn take_reported_chunk(&self) -> Option<DamagedChunk> {
        self.reported_chunk.lock().take()
    }

    /// True if a scrub was requested since the last call.
    pub(crate) fn take_scrub_request(&self) -> bool {
        self.needs_scrub.swap(false, Ordering::Relaxed)
    }
}

/// Column families in the order of a pass.
fn families() -> impl Iterator<Item = &'static str> {
    std::iter::once(METADATA_FAMILY).chain(KeySpace::ALL.map(column_family_name))
}

/// Opens the files of a database that is in use. A read-only instance writes and deletes nothing.
fn open_uncached(folder: &Path) -> Result<DB, KvError> {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    // A sixteenth of the process's limit, and at most 4096.
    let open_files_max = (limit.unwrap_or(u64::MAX) / 16).clamp(32, 4096) as i32;
    let open = |is_direct| {
        let mut options = Options::default();
        options.set_use_direct_reads(is_direct);
        options.set_max_open_files(open_files_max);
        options.set_max_file_opening_threads(1);
        DB::open_cf_for_read_only(&options, folder, families(), false)
    };
    let opened = match open(true) {
        // The file system has no direct I/O.
        Err(error) if error.kind() == ErrorKind::InvalidArgument => open(false),
        opened => opened,
    };
    opened.map_err(|error| kv_error(&error))
}

fn read_slice(
    files: &DB,
    from: ScrubPosition,
    on_read: ReadObserver<'_>,
) -> Result<ScrubSlice, KvError> {
    let mut slice = ScrubSlice::default();
    let mut position = from;
    while let Some(name) = families().nth(position.family) {
        let family = UncachedFamily { files, name };
        let is_finished = match family.read(&mut position.key, on_read) {
            Ok(flow) if flow.is_break() => {
                slice.next = Some(position);
                break;
            }
            Ok(_) => true,
            Err(KvError::Damaged(cause)) => {
                !family.skip_damage(&mut position.key, cause, &mut slice)
            }
            Err(error) => return Err(error),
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

/// Column family of a read-only instance.
struct UncachedFamily<'a> {
    files: &'a DB,
    name: &'static str,
}

impl<'a> UncachedFamily<'a> {
    fn seek(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<DBRawIteratorWithThreadMode<'a, DB>, KvError> {
        let missing = || KvError::Damaged(format!("the column family {} is missing", self.name));
        let handle = self.files.cf_handle(self.name).ok_or_else(missing)?;
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        if let Some(end) = end {
            options.set_iterate_upper_bound(end);
        }
        let mut iterator = self.files.raw_iterator_cf_opt(&handle, options);
        iterator.seek(start);
        iterator.status().map_err(|error| kv_error(&error))?;
        Ok(iterator)
    }

    /// Reads from `next` on, and keeps it just behind the last key that was read.
    fn read(
        &self,
        next: &mut Vec<u8>,
        on_read: ReadObserver<'_>,
    ) -> Result<ControlFlow<()>, KvError> {
        let mut iterator = self.seek(next, None)?;
        while let Some((key, value)) = iterator.item() {
            key.clone_into(next);
            next.push(0);
            if on_read(key.len() + value.len()).is_break() {
                return Ok(ControlFlow::Break(()));
            }
            iterator.next();
        }
        iterator.status().map_err(|error| kv_error(&error))?;
        Ok(ControlFlow::Continue(()))
    }

    /// Records the damage at `next`, and moves `next` behind it. Returns false if that is not possible, because
    /// the keys themselves are damaged.
    fn skip_damage(&self, next: &mut Vec<u8>, cause: String, slice: &mut ScrubSlice) -> bool {
        let is_in_blob = self.name == column_family_name(KeySpace::Body) && !cause.contains(".sst");
        let key = is_in_blob
            .then(|| self.first_unreadable_key(next))
            .flatten();
        // A file that cannot be read to its end cannot be copied to another node either.
        if key.is_none() || !cause.starts_with("Corruption") {
            slice.file_damage.get_or_insert_with(|| cause.clone());
        }
        let Some(key) = key else { return false };
        key.clone_into(next);
        next.push(0);
        slice.chunks.push(DamagedChunk { key, cause });
        true
    }

    /// Finds the first key from `start` on, whose value cannot be read.
    ///
    /// An iterator that fails to read a value does not tell its key. But it fails only if the key is below its
    /// upper bound, so a binary search over that bound finds the key byte by byte.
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
                // `start` is no stored key: if every bound fails, no value is the cause.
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
        paths
            .filter(|path| path.extension().is_some_and(|end| end == extension))
            .collect()
    }

    fn flip_value(state: &GroupStateStore, key: u8) {
        let path = &files(state, "blob")[0];
        let mut bytes = fs::read(path).unwrap();
        let at = bytes
            .windows(1000)
            .position(|run| run == [key; 1000])
            .unwrap();
        bytes[at + 500] ^= 1;
        fs::write(path, bytes).unwrap();
    }

    fn full_pass(state: &GroupStateStore) -> ScrubSlice {
        let slice = state.scrub(ScrubPosition::default(), &mut |_| ControlFlow::Continue(()));
        slice.unwrap()
    }

    #[test]
    fn slices_read_each_record_once() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        write(&state, 0..KEYS);
        let (mut next, mut records) = (Some(ScrubPosition::default()), 0_u8);
        while let Some(from) = next {
            let slice = state.scrub(from, &mut |_| {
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
        let rewrite = |key: &[u8], value| state.rewrite_chunk(key, value).unwrap();
        assert_eq!(
            rewrite(&found[0], Some(vec![0; 2000])),
            ChunkRewrite::Deleted
        );
        for key in &found[1..] {
            assert_eq!(rewrite(key, None), ChunkRewrite::Unreadable);
            assert_eq!(
                rewrite(key, Some(vec![key[1]; 2000])),
                ChunkRewrite::Rewritten
            );
        }
        state.flush().unwrap();
        assert!(full_pass(&state).chunks.is_empty());
    }

    #[test]
    fn missing_blob_file_needs_a_new_replica() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        write(&state, 0..2);
        fs::remove_file(&files(&state, "blob")[0]).unwrap();
        let cause = full_pass(&state).file_damage.unwrap();
        assert!(cause.contains(".blob"), "{cause}");
    }

    #[test]
    fn damage_behind_the_block_cache_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        write(&state, 0..KEYS);
        let read = || {
            state
                .store()
                .unwrap()
                .get(KeySpace::Index, &[1, 0])
                .unwrap()
        };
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
    fn flushes_and_compactions_during_a_slice_are_no_damage() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        write(&state, 0..KEYS);
        let mut is_first = true;
        let slice = state.scrub(ScrubPosition::default(), &mut |_| {
            if std::mem::take(&mut is_first) {
                write(&state, 0..KEYS + 1);
                let store = state.store().unwrap();
                let store: &dyn Any = &*store;
                let store = store.downcast_ref::<RocksDbStore>().unwrap();
                let body = store.space(KeySpace::Body).unwrap();
                store
                    .db
                    .compact_range_cf(&body, None::<&[u8]>, None::<&[u8]>);
            }
            ControlFlow::Continue(())
        });
        // The second pass needs the files that were written during the first.
        for slice in [slice.unwrap(), full_pass(&state)] {
            assert_eq!((slice.chunks, slice.file_damage), (Vec::new(), None));
        }
        assert_eq!(
            files(&state, "blob").len(),
            1,
            "obsolete files are deleted again"
        );
    }
}
