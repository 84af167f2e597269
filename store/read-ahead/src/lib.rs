//! Read-ahead of message bodies.
//!
//! A command announces the ranges that it will read, in order. A read that has to wait for another
//! node also fetches the next planned ranges, so that a whole window costs one round trip. Long
//! sequential reads from a local replica are prefetched on other threads. Errors in
//! reading ahead are ignored: they recur when the command reaches those ranges.
//!
//! *Architecture Invariant:* this crate knows ranges of bytes, but no protocol and no MIME.

mod prefetch;

use std::{collections::VecDeque, ops::Range, task::Poll};

use bytes::Bytes;
use futures::future::{join_all, try_join};
use mailrook_budget::{MemoryPool, MemoryUse, Reservation, ResourceOwner};
use mailrook_shard::BodyChunk;
use mailrook_store_api::{Mailstore, StoreError, TierWait};
use mailrook_types::{AccountId, BlobHash, ProcessLocal};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use self::prefetch::Prefetcher;

const CHUNK_LEN: u32 = BodyChunk::RAW_LEN as u32;

/// Maximum total size of the chunks in a window: allows 80 MB/s at a round-trip time of 50 ms.
const WINDOW_KIB_MAX: u32 = 4 << 10;

/// Size of a window while memory is short: one chunk, or dozens of small messages.
const WINDOW_KIB_MIN: u32 = CHUNK_LEN >> 10;

/// Maximum number of reads in a read-ahead window. Each read is a request to another node.
const WINDOW_READS_MAX: usize = 128;

/// Remaining budget of in-flight read-ahead requests in this process: half of the request limit of
/// a connection between nodes, which leaves room for deliveries.
static FREE_READS: ProcessLocal<Semaphore> = ProcessLocal::new(|| Semaphore::new(512));

/// Reads the message bodies for one command, one read at a time.
#[derive(Default)]
pub struct BodyReadAhead {
    state: Mutex<ReadAheadState>,
}

#[derive(Default)]
struct ReadAheadState {
    plan: Plan,
    window: Window,
    prefetcher: Prefetcher,
}

/// Ranges that a command will read.
#[derive(Default)]
struct Plan {
    /// Ranges in order of use, starting with the range being read.
    ranges: VecDeque<PlannedRange>,
    /// Number of earlier ranges.
    passed: usize,
}

/// Position in a plan, which stays valid while the plan advances.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct PlanPosition {
    /// Number of planned ranges before this one.
    range: usize,
    /// Offset in the body.
    offset: u32,
}

/// Consecutive reads of a plan, each within one chunk.
struct PlannedReads {
    ranges: Vec<(BlobHash, Range<u32>)>,
    /// Total size of their chunks.
    kib: u32,
    end: PlanPosition,
}

/// Body data that was read ahead, with its share of the memory budget.
#[derive(Default)]
struct Window {
    pieces: Vec<Piece>,
    _memory: Option<Reservation>,
}

#[derive(Clone)]
struct PlannedRange {
    hash: BlobHash,
    range: Range<u32>,
    /// Size of one chunk of this body, in KiB. A chunk is always transferred in full, even if only
    /// a part of it is read.
    chunk_kib: u32,
}

struct Piece {
    hash: BlobHash,
    start: u32,
    bytes: Bytes,
}

impl BodyReadAhead {
    /// Adds a range of a body of `body_size` bytes to the read plan, after the ranges planned
    /// earlier. The caller may skip any planned range.
    pub fn plan(&self, hash: BlobHash, body_size: u32, range: Range<u32>) {
        if !range.is_empty() {
            self.state.lock().plan.ranges.push_back(PlannedRange {
                hash,
                range,
                chunk_kib: body_size.min(CHUNK_LEN).div_ceil(1 << 10),
            });
        }
    }

    /// Reads bytes from the start of a range, planned or not, at most to the end of that chunk. The
    /// result is empty only past the end of the body.
    ///
    /// # Errors
    /// Same as [`Mailstore::read_body`].
    pub async fn read(
        &self,
        store: &dyn Mailstore,
        account: AccountId,
        hash: BlobHash,
        range: Range<u32>,
    ) -> Result<Bytes, StoreError> {
        let range = first_piece(range);
        let is_planned = self.state.lock().seek(hash, range.start);
        let served = |bytes| {
            if is_planned {
                let state = &mut *self.state.lock();
                (state.prefetcher).advance(store, account, &state.plan, range.end);
            }
            bytes
        };
        if let Some(bytes) = self.find(hash, &range, is_planned).await {
            return Ok(served(bytes));
        }
        let mut read = store.read_body(account, hash, range.start, range.end);
        if let Poll::Ready(result) = futures::poll!(&mut read) {
            return result.map(served);
        }
        let needs_window = is_planned && {
            let state = &mut *self.state.lock();
            !state.prefetcher.start_early(store, account, &state.plan, range.end)
        };
        if !needs_window {
            return read.await;
        }
        let slots = take_read_slots();
        let reads_max = slots.as_ref().map_or(0, SemaphorePermit::num_permits);
        let wanted =
            (self.state.lock()).begin_window(store.memory_pool(), account, range.end, reads_max);
        let slots = slots.and_then(|mut slots| slots.split(wanted.len()));
        let ahead = join_all(wanted.into_iter().map(|(hash, range)| async move {
            let start = range.start;
            let bytes = store.read_body_with(account, hash, range, TierWait::Brief).await;
            bytes.ok().map(|bytes| Piece { hash, start, bytes })
        }));
        // The slots are freed with their reads: `read` may wait much longer for the cold tier.
        let ahead = async move {
            let _slots = slots;
            Ok(ahead.await)
        };
        let (bytes, ahead) = try_join(read, ahead).await?;
        let own = Piece { hash, start: range.start, bytes: bytes.clone() };
        let window = ahead.into_iter().flatten().chain([own]);
        self.state.lock().window.pieces = window.collect();
        Ok(bytes)
    }

    /// Returns the bytes of a range that was read ahead. Waits if it is still being prefetched.
    async fn find(&self, hash: BlobHash, range: &Range<u32>, is_planned: bool) -> Option<Bytes> {
        let batch = {
            let state = &mut *self.state.lock();
            let found = state.window.find(hash, range);
            if found.is_some() || !is_planned {
                return found;
            }
            let batch = state.prefetcher.take(&state.plan, hash, range)?;
            state.window = Window::default();
            batch
        };
        let window = batch.into_window().await;
        let found = window.find(hash, range);
        self.state.lock().window = window;
        found
    }

    /// Appends all bytes of a range to `out`.
    ///
    /// # Errors
    /// Same as [`Mailstore::read_body`]. Also fails with [`StoreError::Internal`] if the body ends
    /// before the range does.
    pub async fn read_into(
        &self,
        store: &dyn Mailstore,
        account: AccountId,
        hash: BlobHash,
        mut range: Range<u32>,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        out.reserve_exact(range.len());
        while !range.is_empty() {
            let read = self.read(store, account, hash, range.clone()).await?;
            if read.is_empty() {
                let text = format!("body {hash} is shorter than its recorded size");
                return Err(StoreError::Internal(text));
            }
            // A read is not longer than its range.
            range.start += read.len() as u32;
            out.extend_from_slice(&read);
        }
        Ok(())
    }
}

impl ReadAheadState {
    /// Drops the planned ranges before the range that contains byte `at`. Returns false if no range
    /// contains it.
    fn seek(&mut self, hash: BlobHash, at: u32) -> bool {
        let has_it = |planned: &PlannedRange| planned.hash == hash && planned.range.contains(&at);
        let Some(position) = self.plan.ranges.iter().position(has_it) else {
            return false;
        };
        if position > 1 {
            self.prefetcher.record_skip();
        }
        self.plan.ranges.drain(..position);
        self.plan.passed += position;
        true
    }

    /// Drops the current window, and reserves memory for the reads that follow byte `after` of the
    /// first planned range.
    fn begin_window(
        &mut self,
        pool: &MemoryPool,
        account: AccountId,
        after: u32,
        reads_max: usize,
    ) -> Vec<(BlobHash, Range<u32>)> {
        self.window = Window::default();
        let start = self.plan.position(after);
        let try_size = |kib_max: u32| {
            let next = self.plan.next_reads(start, reads_max, kib_max);
            Some((next.try_reserve(pool, account)?, next))
        };
        let reserved = try_size(WINDOW_KIB_MAX).or_else(|| try_size(WINDOW_KIB_MIN));
        let Some((memory, next)) = reserved else {
            return Vec::new();
        };
        self.window = Window { pieces: Vec::new(), _memory: Some(memory) };
        self.prefetcher.skip_to(next.end);
        next.ranges
    }
}

impl Plan {
    /// Position of a byte of the range being read.
    fn position(&self, offset: u32) -> PlanPosition {
        PlanPosition { range: self.passed, offset }
    }

    /// Returns the reads from `start` on, within both limits. `start` is not before the range being
    /// read.
    fn next_reads(&self, start: PlanPosition, reads_max: usize, kib_max: u32) -> PlannedReads {
        let mut next = PlannedReads { ranges: Vec::new(), kib: 0, end: start };
        let later = self.ranges.iter().skip(start.range - self.passed);
        for (number, planned) in (start.range..).zip(later) {
            let mut rest = planned.range.clone();
            if number == start.range {
                rest.start = start.offset;
            }
            while !rest.is_empty() {
                if next.ranges.len() >= reads_max || next.kib + planned.chunk_kib > kib_max {
                    return next;
                }
                let piece = first_piece(rest.clone());
                rest.start = piece.end;
                next.kib += planned.chunk_kib;
                next.end = PlanPosition { range: number, offset: piece.end };
                next.ranges.push((planned.hash, piece));
            }
        }
        next
    }
}

impl PlannedReads {
    /// Reserves memory for the reads. Slow clients hold it for a long time, so nobody waits for it.
    fn try_reserve(&self, pool: &MemoryPool, account: AccountId) -> Option<Reservation> {
        let (owner, bytes) = (ResourceOwner::Account(account.0), u64::from(self.kib) << 10);
        pool.try_reserve_optional(MemoryUse::ReadAhead, owner, bytes)
    }
}

impl Window {
    /// Returns the bytes of a range, if the window contains all of them.
    fn find(&self, hash: BlobHash, range: &Range<u32>) -> Option<Bytes> {
        let mut of_body = self.pieces.iter().filter(|piece| piece.hash == hash);
        of_body.find_map(|piece| {
            let from = range.start.checked_sub(piece.start)? as usize;
            let to = from + range.len();
            (to <= piece.bytes.len()).then(|| piece.bytes.slice(from..to))
        })
    }
}

/// Acquires permits for the reads of a window, as many as are available.
fn take_read_slots() -> Option<SemaphorePermit<'static>> {
    let count = FREE_READS.available_permits().min(WINDOW_READS_MAX);
    FREE_READS.try_acquire_many(count as u32).ok()
}

/// Returns the part of a byte range that lies within the first body chunk that it touches.
fn first_piece(range: Range<u32>) -> Range<u32> {
    let chunk_end = (range.start - range.start % CHUNK_LEN).saturating_add(CHUNK_LEN);
    range.start..range.end.min(chunk_end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: u32) -> BlobHash {
        BlobHash(*blake3::hash(&number.to_le_bytes()).as_bytes())
    }

    #[test]
    fn a_window_is_bounded_by_reads_and_by_chunk_sizes() {
        let window = |count: u32, body_size: u32, range: Range<u32>| {
            let reader = BodyReadAhead::default();
            (0..count).for_each(|number| reader.plan(hash(number), body_size, range.clone()));
            let mut state = reader.state.lock();
            state.begin_window(
                &MemoryPool::default(),
                AccountId(1),
                first_piece(range).end,
                WINDOW_READS_MAX,
            )
        };
        assert_eq!(window(1000, 3000, 0..3000).len(), WINDOW_READS_MAX);
        // The header of a large message costs its first chunk.
        assert_eq!(window(1000, 5 << 20, 0..500).len(), 16);
        let large = window(1, 50 << 20, 100..50 << 20);
        assert_eq!(large.len(), 16);
        assert_eq!(large[0], (hash(0), CHUNK_LEN..2 * CHUNK_LEN));
    }

    #[test]
    fn window_shrinks_with_the_memory_pool() {
        for (total, reads) in [(160 << 20, 16), (16 << 20, 1), (1 << 20, 0)] {
            let (pool, reader) = (MemoryPool::new(total), BodyReadAhead::default());
            reader.plan(hash(0), 50 << 20, 0..50 << 20);
            let window = (reader.state.lock()).begin_window(&pool, AccountId(1), 0, 100);
            assert_eq!(window.len() as u64, reads);
            assert_eq!(pool.usage().used, reads * u64::from(CHUNK_LEN));
        }
    }

    #[test]
    fn skipped_ranges_leave_the_plan_and_unplanned_reads_keep_it() {
        let reader = BodyReadAhead::default();
        (0..4).for_each(|number| reader.plan(hash(number), 10, 0..10));
        let mut state = reader.state.lock();
        assert!(state.seek(hash(2), 0));
        assert!(!state.seek(hash(0), 0) && !state.seek(hash(3), 10));
        assert_eq!(
            state.begin_window(&MemoryPool::default(), AccountId(1), 10, 9),
            [(hash(3), 0..10)]
        );
    }
}
