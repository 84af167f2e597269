//! Write-through cache of index records, including the absence of a record.
//!
//! Nearly every query and command starts with the same few lookups: the shard, the account, the
//! mailbox. RocksDB has to search its memtable and tables for each, even if all are in memory.
//!
//! Each store has a [`StateVersion`], which is odd during a write. The invariant is that a cached
//! value is correct for every state from the entry's version onwards:
//!
//! - A write updates the cache entries for its keys before it changes the database, and tags them
//!   with the version that the store will have after the write.
//! - A reader notes the version before it takes its snapshot, and ignores entries with a later
//!   version.
//! - A reader adds an entry only if no write has been in progress since it noted the version.

use std::{
    hash::BuildHasher,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use mailrook_admin_types::metrics::CacheStats;
use mailrook_budget::sizing::MemoryShare;
use mailrook_kv::{KeySpace, KvError, KvWriteBatch, WriteOp};
use parking_lot::Mutex;
use rustc_hash::FxBuildHasher;

/// Maximum size of an entry's key and value. The record of a block of 1,024 UIDs always fits.
const ENTRY_BYTES_MAX: usize = 1 << 10;

/// Key space that is cached. Details and bodies are large, and rarely read twice in a row.
const CACHED_SPACE: KeySpace = KeySpace::Index;

/// Cache entries, shared by all state stores on a node. The table is direct-mapped: a new entry
/// evicts the one in its slot, so collisions only cause cache misses.
pub(super) struct RecordTable {
    slots: Box<[Mutex<Option<CachedRecord>>]>,
    next_store: AtomicU64,
    hits: AtomicU64,
    misses: AtomicU64,
}

/// One store's part of a [`RecordTable`].
pub(super) struct RecordCache {
    table: Arc<RecordTable>,
    /// Store ID. It is never reused, so that a new store does not see its predecessor's entries.
    store: u64,
    version: AtomicU64,
    /// Held during a write.
    writing: Mutex<()>,
}

/// Counter that is incremented at the start and at the end of each write to a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StateVersion(u64);

struct CachedRecord {
    store: u64,
    since: StateVersion,
    /// Key, followed by the value.
    bytes: Box<[u8]>,
    key_len: usize,
    exists: bool,
}

impl Default for RecordTable {
    fn default() -> RecordTable {
        RecordTable::with_slots(MemoryShare::Records.as_usize() / ENTRY_BYTES_MAX)
    }
}

impl RecordTable {
    fn with_slots(slots: usize) -> RecordTable {
        RecordTable {
            slots: (0..slots).map(|_| Mutex::new(None)).collect(),
            next_store: AtomicU64::new(0),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
        }
    }

    /// Returns the counters, and the size of all keys and values. It visits every slot, so that
    /// reads and writes need not maintain a total.
    pub(super) fn stats(&self) -> CacheStats {
        let mut bytes = 0;
        for slot in &self.slots {
            if let Some(cached) = &*slot.lock() {
                bytes += cached.bytes.len() as u64;
            }
        }
        CacheStats {
            hits: self.hits.load(Ordering::Relaxed),
            misses: self.misses.load(Ordering::Relaxed),
            bytes,
        }
    }
}

impl RecordCache {
    /// Creates the empty cache of a store that is being opened.
    pub(super) fn new(table: &Arc<RecordTable>) -> RecordCache {
        RecordCache {
            table: Arc::clone(table),
            store: table.next_store.fetch_add(1, Ordering::Relaxed),
            version: AtomicU64::new(0),
            writing: Mutex::new(()),
        }
    }

    /// Returns the current version. It must be obtained before reading the state.
    pub(super) fn version(&self) -> StateVersion {
        StateVersion(self.version.load(Ordering::SeqCst))
    }

    /// Returns the value of `key` in a state that was read at `version`. On a miss, `read` looks it
    /// up in that state.
    pub(super) fn get(
        &self,
        space: KeySpace,
        key: &[u8],
        version: StateVersion,
        read: impl FnOnce() -> Result<Option<Vec<u8>>, KvError>,
    ) -> Result<Option<Vec<u8>>, KvError> {
        if space != CACHED_SPACE {
            return read();
        }
        let slot = self.slot(key);
        if let Some(cached) = &*slot.lock()
            && cached.is_for(self.store, key)
            && cached.since <= version
        {
            self.table.hits.fetch_add(1, Ordering::Relaxed);
            return Ok(cached.exists.then(|| cached.bytes[key.len()..].to_vec()));
        }
        self.table.misses.fetch_add(1, Ordering::Relaxed);
        let value = read()?;
        if version.0.is_multiple_of(2)
            && let Some(record) = self.new_record(key, value.as_deref(), version)
        {
            // A write that begins after this check waits for the slot, and then finds the entry.
            let mut cached = slot.lock();
            if self.version() == version {
                *cached = Some(record);
            }
        }
        Ok(value)
    }

    /// Calls `write`, which writes `batch` to the database, and updates the keys that are cached.
    pub(super) fn write(
        &self,
        batch: &KvWriteBatch,
        write: impl FnOnce() -> Result<(), KvError>,
    ) -> Result<(), KvError> {
        let _writing = self.writing.lock();
        let end = StateVersion(self.version.fetch_add(1, Ordering::SeqCst) + 2);
        self.replace_cached(batch, |key, change| match change {
            WriteOp::Put(value) => self.new_record(key, Some(value.as_slice()), end),
            WriteOp::Delete => self.new_record(key, None, end),
        });
        let written = write();
        if written.is_err() {
            self.replace_cached(batch, |_, _| None);
        }
        self.version.store(end.0, Ordering::SeqCst);
        written
    }

    fn replace_cached(
        &self,
        batch: &KvWriteBatch,
        replacement: impl Fn(&[u8], &WriteOp) -> Option<CachedRecord>,
    ) {
        for (_, key, change) in batch.iter().filter(|(space, ..)| *space == CACHED_SPACE) {
            let mut slot = self.slot(key).lock();
            if matches!(&*slot, Some(cached) if cached.is_for(self.store, key)) {
                *slot = replacement(key, change);
            }
        }
    }

    fn slot(&self, key: &[u8]) -> &Mutex<Option<CachedRecord>> {
        let hash = FxBuildHasher.hash_one((self.store, key));
        &self.table.slots[hash as usize % self.table.slots.len()]
    }

    /// Builds a cache entry; `None` if it would be too large.
    fn new_record(
        &self,
        key: &[u8],
        value: Option<&[u8]>,
        since: StateVersion,
    ) -> Option<CachedRecord> {
        let value_bytes = value.unwrap_or_default();
        (key.len() + value_bytes.len() <= ENTRY_BYTES_MAX).then(|| CachedRecord {
            store: self.store,
            since,
            bytes: [key, value_bytes].concat().into_boxed_slice(),
            key_len: key.len(),
            exists: value.is_some(),
        })
    }
}

impl CachedRecord {
    fn is_for(&self, store: u64, key: &[u8]) -> bool {
        self.store == store && self.key_len == key.len() && self.bytes.starts_with(key)
    }
}

#[cfg(test)]
mod tests {
    use mailrook_kv::ReadView;

    use super::*;
    use crate::state::{AppliedState, tests::fresh};

    /// Creates a cache in which all keys collide.
    fn cache() -> RecordCache {
        RecordCache::new(&Arc::new(RecordTable::with_slots(1)))
    }

    /// Builds a batch that sets or deletes the key `k`.
    fn batch(value: Option<&str>) -> KvWriteBatch {
        let mut batch = KvWriteBatch::default();
        match value {
            Some(value) => batch.put(CACHED_SPACE, b"k".to_vec(), value.as_bytes().to_vec()),
            None => batch.delete(CACHED_SPACE, b"k".to_vec()),
        }
        batch
    }

    /// Reads the key `k` from a state in which the database has `stored`.
    fn get(cache: &RecordCache, version: StateVersion, stored: &str) -> Option<String> {
        let read = || Ok(Some(stored.as_bytes().to_vec()));
        let value = cache.get(CACHED_SPACE, b"k", version, read).unwrap();
        value.map(|value| String::from_utf8(value).unwrap())
    }

    #[test]
    fn cached_record_follows_writes() {
        let cache = cache();
        get(&cache, cache.version(), "first");
        assert_eq!(get(&cache, cache.version(), "miss").unwrap(), "first");
        for value in [Some("second"), None, Some("")] {
            cache.write(&batch(value), || Ok(())).unwrap();
            assert_eq!(get(&cache, cache.version(), "miss").as_deref(), value);
        }
        let stats = cache.table.stats();
        assert_eq!((stats.hits, stats.misses, stats.bytes), (4, 1, 1));
    }

    #[test]
    fn earlier_reader_neither_sees_nor_replaces_a_later_value() {
        let cache = cache();
        let before = cache.version();
        get(&cache, before, "old");
        let write = || {
            for version in [before, cache.version()] {
                assert_eq!(get(&cache, version, "old").unwrap(), "old");
            }
            Ok(())
        };
        cache.write(&batch(Some("new")), write).unwrap();
        assert_eq!(get(&cache, before, "old").unwrap(), "old");
        assert_eq!(get(&cache, cache.version(), "miss").unwrap(), "new");
    }

    #[test]
    fn failed_or_large_write_evicts_the_record() {
        let large = "x".repeat(ENTRY_BYTES_MAX);
        let full = Err(KvError::Full("on purpose".into()));
        for (value, result) in [("lost", full), (large.as_str(), Ok(()))] {
            let cache = cache();
            get(&cache, cache.version(), "old");
            let _ = cache.write(&batch(Some(value)), || result);
            assert_eq!(get(&cache, cache.version(), "miss").unwrap(), "miss");
        }
    }

    #[test]
    fn stores_spaces_and_keys_do_not_share_entries() {
        let one = cache();
        let other = RecordCache::new(&one.table);
        for (cache, space, key) in [
            (&other, CACHED_SPACE, "k"),
            (&one, KeySpace::Detail, "k"),
            (&one, CACHED_SPACE, "kv"),
            (&one, CACHED_SPACE, "l"),
        ] {
            assert_eq!(get(&one, one.version(), "value").unwrap(), "value");
            let found = cache.get(space, key.as_bytes(), cache.version(), || Ok(None));
            assert_eq!(found.unwrap(), None, "{space:?} {key}");
        }
        // The lookup of a detail bypasses the cache, and so evicts nothing.
        let stats = one.table.stats();
        assert_eq!((stats.hits, stats.misses), (1, 6));
    }

    #[test]
    fn snapshots_are_consistent_and_current_during_writes() {
        const WRITES: u64 = 2_000;
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        let committed = AtomicU64::new(0);
        let number = |view: &dyn ReadView, space, key: u8| {
            let stored = view.get(space, &[key]).unwrap();
            stored.map_or(0, |bytes| u64::from_be_bytes(bytes.try_into().unwrap()))
        };
        let write = || {
            for round in 1..=WRITES {
                let mut batch = KvWriteBatch::default();
                for (space, key) in [(CACHED_SPACE, 0), (CACHED_SPACE, 1), (KeySpace::Detail, 0)] {
                    batch.put(space, vec![key], round.to_be_bytes().to_vec());
                }
                state.commit(batch, AppliedState::default()).unwrap();
                committed.store(round, Ordering::SeqCst);
            }
        };
        std::thread::scope(|scope| {
            let writer = scope.spawn(write);
            while !writer.is_finished() {
                let at_least = committed.load(Ordering::SeqCst);
                let visited = state.visit(&mut |view| {
                    let uncached = number(view, KeySpace::Detail, 0);
                    assert!(uncached >= at_least);
                    for key in [0, 1, 0] {
                        assert_eq!(number(view, CACHED_SPACE, key), uncached);
                    }
                });
                visited.unwrap();
            }
        });
    }
}
