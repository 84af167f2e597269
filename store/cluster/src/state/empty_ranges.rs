//! Cache of key ranges in which all keys have been deleted.
//!
//! A work queue is scanned from its start, where deleted entries remain as tombstones until RocksDB
//! compacts them. Every poll for due entries would skip the last few minutes of tombstones again,
//! hundreds of thousands on a busy shard. This cache records ranges in which many tombstones were
//! skipped, so that the next scan starts after them.
//!
//! The cache is purely an optimization. A range is valid for reads after a particular write, until
//! something is written into it. Readers of an earlier state do not use it.

use std::{
    collections::BTreeMap,
    ops::Bound::{Included, Unbounded},
};

use mailrook_kv::{KeySpace, KvWriteBatch, WriteOp};
use parking_lot::Mutex;

/// Minimum number of skipped tombstones for caching a range. Skipping fewer is cheap compared to
/// opening an iterator.
pub(super) const TOMBSTONES_MIN: u64 = 64;

/// Maximum number of cached ranges. Beyond this the cache is cleared, and later scans repopulate
/// it.
const RANGES_MAX: usize = 1_024;

/// Key space whose ranges are tracked. No other key space contains work queues.
pub(super) const TRACKED_SPACE: KeySpace = KeySpace::Index;

/// Count of written batches, used as a logical clock. A state read at a given count contains at
/// least that many batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WriteCount(u64);

/// Empty key ranges of one group's state.
#[derive(Default)]
pub(super) struct EmptyRanges(Mutex<EmptyRangeIndex>);

#[derive(Default)]
struct EmptyRangeIndex {
    written: u64,
    /// Number of batches being written. Until a write completes, only some readers see it.
    writing: u32,
    /// Non-overlapping ranges, keyed by their start.
    ranges: BTreeMap<Vec<u8>, EmptyRange>,
}

struct EmptyRange {
    end: Vec<u8>,
    since: WriteCount,
}

/// Guard that marks a batch as being written.
pub(super) struct WriteInProgress<'a>(&'a EmptyRanges);

impl EmptyRanges {
    /// Returns the current write count. It must be obtained before reading the state.
    pub(super) fn write_count(&self) -> WriteCount {
        WriteCount(self.0.lock().written)
    }

    /// Marks a batch as being written. Call it before the write, and hold the guard until the write
    /// completes.
    pub(super) fn begin_write(&self, batch: &KvWriteBatch) -> WriteInProgress<'_> {
        let mut index = self.0.lock();
        index.writing += 1;
        if !index.ranges.is_empty() {
            let puts = batch.iter().filter(|(space, _, write)| {
                *space == TRACKED_SPACE && matches!(write, WriteOp::Put(_))
            });
            puts.for_each(|(_, key, _)| index.truncate_range_at(key));
        }
        WriteInProgress(self)
    }

    /// Returns the key at which a scan from `start` should begin, skipping a range that was empty
    /// at `moment`.
    pub(super) fn first_after_empty_range(
        &self,
        start: &[u8],
        moment: WriteCount,
    ) -> Option<Vec<u8>> {
        let index = self.0.lock();
        let until = (Unbounded, Included(start));
        let (_, range) = index.ranges.range::<[u8], _>(until).next_back()?;
        (*start < *range.end && range.since <= moment).then(|| range.end.clone())
    }

    /// Records that `start..end` was empty at write count `since`, unless a batch has been written
    /// since then.
    pub(super) fn record_empty_range(&self, start: &[u8], end: &[u8], since: WriteCount) {
        let mut index = self.0.lock();
        if index.writing > 0 || index.written != since.0 {
            return;
        }
        index.truncate_range_at(start);
        index.ranges.retain(|first, _| **first < *start || **first >= *end);
        if index.ranges.len() >= RANGES_MAX {
            index.ranges.clear();
        }
        let end = end.to_vec();
        index.ranges.insert(start.to_vec(), EmptyRange { end, since });
    }
}

impl Drop for WriteInProgress<'_> {
    fn drop(&mut self) {
        let mut index = self.0.0.lock();
        index.writing -= 1;
        index.written += 1;
    }
}

impl EmptyRangeIndex {
    /// Shortens the range that contains `key`, so that it ends there.
    fn truncate_range_at(&mut self, key: &[u8]) {
        let until = (Unbounded, Included(key));
        let before = self.ranges.range_mut::<[u8], _>(until).next_back();
        if let Some((_, range)) = before
            && *key < *range.end
        {
            range.end = key.to_vec();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, ops::ControlFlow};

    use mailrook_kv::{KvWriteBatch, ReadView, ScanDirection};
    use proptest::prelude::*;

    use super::TRACKED_SPACE;
    use crate::state::{
        AppliedState, GroupStateStore, rocksdb_store::count_skipped_tombstones, tests::fresh,
    };

    /// Writes or removes these keys.
    fn write(state: &GroupStateStore, keys: impl IntoIterator<Item = u16>, put: bool) {
        let mut batch = KvWriteBatch::default();
        for key in keys {
            let key = key.to_be_bytes().to_vec();
            match put {
                true => batch.put(TRACKED_SPACE, key, Vec::new()),
                false => batch.delete(TRACKED_SPACE, key),
            }
        }
        state.commit(batch, AppliedState::default()).unwrap();
    }

    /// First keys from `start` on.
    fn look(read: &dyn ReadView, start: u16) -> Vec<u16> {
        let mut found = Vec::new();
        let (start, end) = (start.to_be_bytes(), u16::MAX.to_be_bytes());
        read.scan(TRACKED_SPACE, &start, &end, ScanDirection::Forward, &mut |key, _| {
            found.push(u16::from_be_bytes(key.try_into().unwrap()));
            match found.len() {
                3 => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            }
        })
        .unwrap();
        found
    }

    #[test]
    fn deleted_keys_are_skipped_once() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        let tables = state.store().unwrap();
        let mut passed = 0;
        for key in 0..5_000 {
            write(&state, [key], true);
            write(&state, [key], false);
            passed += count_skipped_tombstones(|| assert!(look(&*tables, 0).is_empty()));
            let visited = state.visit(&mut |shown| {
                passed += count_skipped_tombstones(|| assert!(look(shown, 0).is_empty()));
            });
            visited.unwrap();
        }
        // Each read skips the keys removed since the last remembered range: 32 on average.
        assert!(passed < 5_000 * 2 * 40, "{passed} removed keys");
    }

    #[derive(Clone, Debug)]
    enum Step {
        Put(u16),
        Remove(u16, u16),
        Look(u16),
        /// Reads from this key after later steps: once in the present state, and once in the state at that
        /// time.
        LookBack(u16),
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let key = || 0u16..400;
        let step = prop_oneof![
            3 => key().prop_map(Step::Put),
            2 => (key(), 0u16..200).prop_map(|(from, many)| Step::Remove(from, many)),
            4 => key().prop_map(Step::Look),
            1 => key().prop_map(Step::LookBack),
        ];
        prop::collection::vec(step, 1..60)
    }

    fn expected(there: &BTreeSet<u16>, start: u16) -> Vec<u16> {
        there.range(start..).take(3).copied().collect()
    }

    /// Runs the steps, and returns the remaining keys.
    fn run(state: &GroupStateStore, mut there: BTreeSet<u16>, steps: &[Step]) -> BTreeSet<u16> {
        for (at, step) in steps.iter().enumerate() {
            match step {
                Step::Put(key) => {
                    there.insert(*key);
                    write(state, [*key], true);
                }
                Step::Remove(from, many) => {
                    let gone = *from..from + many;
                    there.retain(|key| !gone.contains(key));
                    write(state, gone, false);
                }
                Step::Look(start) => {
                    let found = look(&*state.store().unwrap(), *start);
                    assert_eq!(found, expected(&there, *start));
                }
                Step::LookBack(start) => {
                    let mut last = BTreeSet::new();
                    let visited = state.visit(&mut |shown| {
                        last = run(state, there.clone(), &steps[at + 1..]);
                        assert_eq!(look(shown, *start), expected(&there, *start));
                    });
                    visited.unwrap();
                    let found = look(&*state.store().unwrap(), *start);
                    assert_eq!(found, expected(&last, *start));
                    return last;
                }
            }
        }
        there
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn existing_keys_are_never_skipped(steps in steps()) {
            let dir = tempfile::tempdir().unwrap();
            run(&fresh(dir.path()), BTreeSet::new(), &steps);
        }
    }
}
