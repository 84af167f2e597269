//! Skip scan with a single RocksDB iterator.
//!
//! A new iterator has to look up the index and data blocks of every level. An open one keeps its
//! current blocks, and a seek to a nearby key often stays within them.

use mailrook_kv::{KeySpace, ScanDirection, ScanStep, SkipVisitor};
use rocksdb::{DB, DBRawIteratorWithThreadMode, ReadOptions};

use super::{
    empty_ranges::{EmptyRanges, TOMBSTONES_MIN, TRACKED_SPACE, WriteCount},
    rocksdb_store::count_skipped_tombstones,
};

type RawIterator<'a> = DBRawIteratorWithThreadMode<'a, DB>;

/// Skip scan of the keys in `start..end`.
pub(super) struct SkipScan<'a> {
    pub(super) space: KeySpace,
    pub(super) start: &'a [u8],
    pub(super) end: &'a [u8],
    pub(super) direction: ScanDirection,
    pub(super) empty_ranges: &'a EmptyRanges,
    /// Number of batches that had been written before the state was read.
    pub(super) moment: WriteCount,
}

impl SkipScan<'_> {
    /// Calls `visit` as [`mailrook_kv::ReadView::skip_scan`] specifies.
    pub(super) fn run<'db>(
        &self,
        visit: SkipVisitor<'_>,
        mut options: ReadOptions,
        open_iterator: impl FnOnce(ReadOptions) -> RawIterator<'db>,
    ) -> Result<(), rocksdb::Error> {
        if self.start >= self.end {
            return Ok(());
        }
        options.set_iterate_lower_bound(self.start);
        options.set_iterate_upper_bound(self.end);
        let mut iterator = open_iterator(options);
        let mut in_range = match self.direction {
            ScanDirection::Forward => self.seek_from(&mut iterator, self.start),
            ScanDirection::Backward => self.seek_before(&mut iterator, self.end),
        };
        while in_range && let Some((key, value)) = iterator.item() {
            match visit(key, value) {
                ScanStep::Seek(bound) if self.direction.is_ahead(&bound, key) => {
                    in_range = match self.direction {
                        ScanDirection::Forward => self.seek_from(&mut iterator, &bound),
                        ScanDirection::Backward => self.seek_before(&mut iterator, &bound),
                    };
                }
                ScanStep::Next | ScanStep::Seek(_) => match self.direction {
                    ScanDirection::Forward => iterator.next(),
                    ScanDirection::Backward => iterator.prev(),
                },
                ScanStep::Stop => return Ok(()),
            }
        }
        iterator.status()
    }

    /// Seeks to the first key at or after `bound`, using and filling the cache of empty ranges.
    /// Returns false, without moving, if nothing is left of the range.
    fn seek_from(&self, iterator: &mut RawIterator<'_>, bound: &[u8]) -> bool {
        let is_tracked = self.space == TRACKED_SPACE;
        let after_range = match is_tracked {
            true => self.empty_ranges.first_after_empty_range(bound, self.moment),
            false => None,
        };
        let first = after_range.as_deref().unwrap_or(bound);
        if first >= self.end {
            return false;
        }
        let skipped = count_skipped_tombstones(|| iterator.seek(first));
        if is_tracked && skipped >= TOMBSTONES_MIN && iterator.status().is_ok() {
            let next = iterator.key().unwrap_or(self.end);
            self.empty_ranges.record_empty_range(bound, next, self.moment);
        }
        true
    }

    /// Seeks to the last key before `bound`. Returns false, without moving, if nothing is left of
    /// the range.
    fn seek_before(&self, iterator: &mut RawIterator<'_>, bound: &[u8]) -> bool {
        if bound <= self.start {
            return false;
        }
        iterator.seek_for_prev(bound);
        if iterator.key() == Some(bound) {
            iterator.prev();
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::ops::{ControlFlow, Range};

    use mailrook_kv::{
        KeySpace, KvError, KvStore, KvWriteBatch, MemoryStore, ReadView, ScanDirection, ScanStep,
    };
    use proptest::prelude::*;

    use crate::state::{AppliedState, rocksdb_store::count_skipped_tombstones, tests::fresh};

    /// View with the default skip scan.
    struct WithDefault<'a>(&'a dyn ReadView);

    impl ReadView for WithDefault<'_> {
        fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
            self.0.get(space, key)
        }

        fn scan(
            &self,
            space: KeySpace,
            start: &[u8],
            end: &[u8],
            direction: ScanDirection,
            visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
        ) -> Result<(), KvError> {
            self.0.scan(space, start, end, direction, visit)
        }
    }

    /// Writes `value` to the keys, or deletes them.
    fn batch(space: KeySpace, keys: Range<u16>, value: Option<u8>) -> KvWriteBatch {
        let mut batch = KvWriteBatch::default();
        for key in keys.map(|key| key.to_be_bytes().to_vec()) {
            match value {
                Some(value) => batch.put(space, key, vec![value]),
                None => batch.delete(space, key),
            }
        }
        batch
    }

    #[derive(Clone, Debug)]
    struct Scan {
        space: KeySpace,
        keys: Range<u16>,
        direction: ScanDirection,
        /// Distance of the seek at each key, in the scan's direction; `None` for the next key. The
        /// scan stops after the last.
        seeks: Vec<Option<i16>>,
    }

    impl Scan {
        fn visited(&self, view: &dyn ReadView) -> Vec<(u16, u8)> {
            let (mut found, mut seeks) = (Vec::new(), self.seeks.iter());
            let sign: i16 = match self.direction {
                ScanDirection::Forward => 1,
                ScanDirection::Backward => -1,
            };
            let mut visit = |key: &[u8], value: &[u8]| {
                let key = u16::from_be_bytes(key.try_into().unwrap());
                found.push((key, value[0]));
                match seeks.next() {
                    Some(Some(distance)) => {
                        let bound = key.saturating_add_signed(sign * *distance);
                        ScanStep::Seek(bound.to_be_bytes().to_vec())
                    }
                    Some(None) => ScanStep::Next,
                    None => ScanStep::Stop,
                }
            };
            let (start, end) = (self.keys.start.to_be_bytes(), self.keys.end.to_be_bytes());
            view.skip_scan(self.space, &start, &end, self.direction, &mut visit).unwrap();
            found
        }
    }

    fn scans() -> impl Strategy<Value = Scan> {
        let space = prop_oneof![3 => Just(KeySpace::Index), 1 => Just(KeySpace::Detail)];
        let direction = prop_oneof![Just(ScanDirection::Forward), Just(ScanDirection::Backward)];
        let distance = prop_oneof![-2i16..4, 4i16..80];
        let seeks = prop::collection::vec(prop::option::of(distance), 0..30);
        (space, 0u16..300, 100u16..600, direction, seeks).prop_map(
            |(space, start, end, direction, seeks)| Scan {
                space,
                keys: start..end,
                direction,
                seeks,
            },
        )
    }

    /// Runs of keys to write or delete, long enough for the cache of empty ranges.
    fn writes() -> impl Strategy<Value = (Range<u16>, Option<u8>)> {
        let keys = (0u16..400, 1u16..150).prop_map(|(first, count)| first..first + count);
        (keys, any::<Option<u8>>())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn skip_scan_equals_the_default(
            rounds in prop::collection::vec((writes(), prop::bool::weighted(0.1), scans()), 1..30),
        ) {
            let dir = tempfile::tempdir().unwrap();
            let (state, memory) = (fresh(dir.path()), MemoryStore::new());
            let store = state.store().unwrap();
            for ((keys, value), flushes, scan) in rounds {
                let write = || batch(scan.space, keys.clone(), value);
                let before = scan.visited(&memory.snapshot());
                memory.write(write()).unwrap();
                let after = scan.visited(&memory.snapshot());
                let checked = state.visit(&mut |earlier| {
                    state.commit(write(), AppliedState::default()).unwrap();
                    if flushes {
                        store.flush().unwrap();
                    }
                    // The second scan uses the empty ranges that the first has cached.
                    assert_eq!(scan.visited(&*store), after);
                    assert_eq!(scan.visited(&*store), after);
                    assert_eq!(scan.visited(&WithDefault(&*store)), after);
                    assert_eq!(scan.visited(earlier), before);
                });
                checked.unwrap();
            }
        }
    }

    #[test]
    fn tombstones_after_a_seek_are_skipped_once() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        for (keys, value) in [(0..1_000, Some(7)), (1..999, None)] {
            let batch = batch(KeySpace::Index, keys, value);
            state.commit(batch, AppliedState::default()).unwrap();
        }
        let scan = Scan {
            space: KeySpace::Index,
            keys: 0..1_000,
            direction: ScanDirection::Forward,
            seeks: vec![Some(5)],
        };
        let store = state.store().unwrap();
        let read = || assert_eq!(scan.visited(&*store), [(0, 7), (999, 7)]);
        assert!(count_skipped_tombstones(read) > 900);
        assert_eq!(count_skipped_tombstones(read), 0);
    }
}
