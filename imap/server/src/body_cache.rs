//! Cache of decompressed body chunks, for a user's other devices and for partial fetches.
//!
//! A chunk is keyed by the hash of its body, so an entry never becomes stale and is only ever
//! evicted. A hit does not show that the message still exists: the caller must have the hash from
//! the details that its command has read.

use std::{
    sync::atomic::{AtomicU16, AtomicU64, Ordering},
    time::Duration,
};

use bytes::Bytes;
use mailrook_admin_types::metrics::CacheStats;
use mailrook_cache::{Cache, EvictionPolicy};
use mailrook_types::{AccountId, BlobHash};

/// Estimated memory of an entry apart from its bytes: the key, and moka's nodes and counters.
const ENTRY_OVERHEAD: usize = 512;

/// Cache capacity per slot of the table of first reads. A sparse table has few collisions.
const BYTES_PER_SLOT: usize = 1 << 10;

/// Idle time after which a chunk is evicted. A user's devices fetch new mail close together.
const CACHE_IDLE: Duration = Duration::from_secs(60 * 60);

/// Chunk of a body in an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ChunkKey {
    pub(crate) account: AccountId,
    pub(crate) hash: BlobHash,
    pub(crate) number: u32,
}

/// Per-process LRU cache of chunks. A chunk is admitted on its second read, so that a scan evicts
/// nothing.
pub(crate) struct BodyCache {
    chunks: Cache<ChunkKey, Bytes>,
    /// Fingerprints of recently read chunks, in a table without collision handling. Empty if the
    /// cache is disabled.
    first_reads: Box<[AtomicU16]>,
    hits: AtomicU64,
    misses: AtomicU64,
}

impl BodyCache {
    /// Creates a cache of at most `capacity` bytes; zero disables it.
    pub(crate) fn new(capacity: usize) -> BodyCache {
        let slots = capacity / BYTES_PER_SLOT;
        let weigh = |_: &ChunkKey, chunk: &Bytes| {
            u32::try_from(allocated_len(chunk.len()) + ENTRY_OVERHEAD).unwrap_or(u32::MAX)
        };
        let for_chunks = capacity - slots * size_of::<AtomicU16>();
        // TinyLFU would prefer mail that all devices have fetched to mail that they are fetching.
        let chunks = Cache::builder()
            .eviction_policy(EvictionPolicy::Lru)
            .max_capacity(for_chunks as u64)
            .weigher(weigh);
        BodyCache {
            chunks: chunks.time_to_idle(CACHE_IDLE).build(),
            first_reads: (0..slots).map(|_| AtomicU16::new(0)).collect(),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
        }
    }

    /// Returns a whole chunk, if it is cached.
    pub(crate) fn get(&self, key: &ChunkKey) -> Option<Bytes> {
        if self.first_reads.is_empty() {
            return None;
        }
        let chunk = self.chunks.get(key);
        let counter = match chunk {
            Some(_) => &self.hits,
            None => &self.misses,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        chunk
    }

    /// Returns true if a chunk is cached, and then postpones its eviction. Counts no hit or miss.
    pub(crate) fn touch(&self, key: &ChunkKey) -> bool {
        !self.first_reads.is_empty() && self.chunks.get(key).is_some()
    }

    /// Returns the counters and size, which stay zero if the cache is disabled.
    pub(crate) fn stats(&self) -> CacheStats {
        CacheStats {
            hits: self.hits.load(Ordering::Relaxed),
            misses: self.misses.load(Ordering::Relaxed),
            bytes: self.chunks.weighted_size(),
        }
    }

    /// Records that a whole chunk was read from the store, and keeps it if it was read before.
    pub(crate) fn record_read(&self, key: ChunkKey, chunk: &[u8]) {
        let mixed = key.mix();
        let Some(slot) = (mixed as usize).checked_rem(self.first_reads.len()) else {
            return;
        };
        // Never zero, which marks an unused slot.
        let fingerprint = ((mixed >> 48) as u16).max(1);
        if self.first_reads[slot].swap(fingerprint, Ordering::Relaxed) == fingerprint {
            // Copied, because the store's buffer may be larger than the chunk.
            self.chunks.insert(key, Bytes::copy_from_slice(chunk));
            // Otherwise moka would exceed the capacity until it has collected a batch of writes.
            self.chunks.run_pending_tasks();
        }
    }
}

impl ChunkKey {
    /// Folds the key into 64 bits. The body's hash is already uniform.
    fn mix(&self) -> u64 {
        // 2^64 divided by the golden ratio, as in Fibonacci hashing.
        const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
        let hash = u64::from_le_bytes(std::array::from_fn(|at| self.hash.0[at]));
        let of_account = (hash ^ self.account.0).wrapping_mul(SPREAD);
        (of_account ^ u64::from(self.number)).wrapping_mul(SPREAD)
    }
}

/// Size of the allocation for `len` bytes: jemalloc has four size classes for each doubling.
fn allocated_len(len: usize) -> usize {
    len.next_multiple_of((len.next_power_of_two() / 8).max(16))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: &[u8] = &[7; 60_000];

    fn key(account: u64, number: u32) -> ChunkKey {
        ChunkKey { account: AccountId(account), hash: BlobHash([3; 32]), number }
    }

    /// Reads a chunk as a session does. Returns true for a hit.
    fn read(cache: &BodyCache, key: ChunkKey) -> bool {
        let is_hit = cache.get(&key).is_some();
        if !is_hit {
            cache.record_read(key, CHUNK);
        }
        is_hit
    }

    #[test]
    fn a_chunk_is_admitted_on_its_second_read_for_its_account_only() {
        let cache = BodyCache::new(1 << 20);
        let hits = [(); 3].map(|()| read(&cache, key(1, 0)));
        assert_eq!(hits, [false, false, true]);
        assert!(!read(&cache, key(2, 0)) && !read(&cache, key(1, 1)));
        let CacheStats { hits, misses, bytes } = cache.stats();
        assert_eq!((hits, misses), (1, 4));
        assert_eq!(bytes, (allocated_len(CHUNK.len()) + ENTRY_OVERHEAD) as u64);
    }

    #[test]
    fn a_capacity_of_zero_disables_the_cache() {
        let cache = BodyCache::new(0);
        assert!((0..5).all(|_| !read(&cache, key(1, 0))));
        assert_eq!(cache.stats(), CacheStats::default());
    }

    #[test]
    fn a_scan_evicts_nothing() {
        let cache = BodyCache::new(1 << 20);
        read(&cache, key(1, 0));
        read(&cache, key(1, 0));
        assert!((0..100).all(|number| !read(&cache, key(2, number))));
        assert!(read(&cache, key(1, 0)));
    }

    #[test]
    fn a_full_cache_evicts_old_chunks() {
        let cache = BodyCache::new(1 << 20);
        for number in 0..100 {
            let hits = [(); 3].map(|()| read(&cache, key(1, number)));
            assert!(hits[2], "{number}");
            assert!(cache.chunks.entry_count() as usize * CHUNK.len() <= 1 << 20);
        }
        assert!(read(&cache, key(1, 90)) && !read(&cache, key(1, 0)));
    }

    #[test]
    fn allocations_are_rounded_up_to_size_classes() {
        let lens = [1, 4096, 4097, 200_000, 256 << 10].map(allocated_len);
        assert_eq!(lens, [16, 4096, 5120, 224 << 10, 256 << 10]);
    }
}
