//! Reads and writes for runtime workers, which give up instead of waiting for the disk.
//!
//! A reader may ignore or misinterpret the error of a cache miss, so its whole result is discarded
//! after one. Stores other than RocksDB are simulated, and never wait.

use mailrook_kv::{KvError, KvWriteBatch, ReadView};

use super::{
    AppliedState, GroupStateStore,
    rocksdb_store::RocksDbStore,
    rocksdb_view::{CachePolicy, RocksDbView},
};

impl GroupStateStore {
    /// Like [`GroupStateStore::visit`]. Returns false after a cache miss.
    pub(crate) fn try_visit(&self, visit: &mut dyn FnMut(&dyn ReadView)) -> Result<bool, KvError> {
        let store = self.store()?;
        let Some(tables) = RocksDbStore::of(&*store) else {
            store.visit(visit);
            return Ok(true);
        };
        let view = RocksDbView::snapshot(tables, CachePolicy::Only);
        visit(&view);
        Ok(!view.has_missed())
    }

    /// Runs `read` on the latest data, which is consistent only for the writer. Returns `None`
    /// after a cache miss.
    pub(crate) fn try_read_latest<T>(
        &self,
        read: impl FnOnce(&dyn ReadView) -> T,
    ) -> Result<Option<T>, KvError> {
        let store = self.store()?;
        let Some(tables) = RocksDbStore::of(&*store) else {
            return Ok(Some(read(&*store)));
        };
        let view = RocksDbView::latest(tables, CachePolicy::Only);
        let result = read(&view);
        Ok((!view.has_missed()).then_some(result))
    }

    /// Like [`GroupStateStore::commit`]. Writes nothing and returns false during a write stall, and
    /// while a chunk is repaired.
    pub(crate) fn try_commit(
        &self,
        batch: KvWriteBatch,
        applied: AppliedState,
    ) -> Result<bool, KvError> {
        let Some(writing) = self.writing.try_lock() else {
            return Ok(false);
        };
        let (store, bytes) = (self.store()?, batch.value_bytes() as u64);
        let written = match RocksDbStore::of(&*store) {
            Some(tables) => tables.write(&batch, applied.encode(), true),
            None => store.commit(batch, applied.encode()).map(|()| true),
        };
        let is_written = self.check_write(written)?;
        if is_written {
            self.finish_commit(writing, applied, bytes);
        }
        Ok(is_written)
    }

    /// Blocks commits while the guard is held, to simulate a hung disk.
    #[cfg(test)]
    pub(crate) fn hold_commits(&self) -> parking_lot::MutexGuard<'_, ()> {
        self.writing.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use mailrook_kv::{KeySpace, KvStore, MemoryStore, ScanDirection, ScanStep};
    use proptest::prelude::*;

    use super::*;
    use crate::state::tests::fresh;

    const KEYS: u16 = 2000;

    /// Reads up to five values near `key`, and ignores errors as a careless reader would.
    fn read(view: &dyn ReadView, space: KeySpace, kind: u8, key: u16) -> Vec<Vec<u8>> {
        let (start, end) = (key.to_be_bytes(), (key + 500).to_be_bytes());
        let direction = [ScanDirection::Forward, ScanDirection::Backward][usize::from(kind % 2)];
        let mut found = Vec::new();
        let mut wants_more = |key: &[u8], value: &[u8]| {
            found.push([key, value].concat());
            found.len() < 5
        };
        let _ignored = match kind {
            0 | 1 => view.scan(space, &start, &end, direction, &mut |key, value| match wants_more(
                key, value,
            ) {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }),
            2 | 3 => {
                view.skip_scan(space, &start, &end, direction, &mut |at, value| match wants_more(
                    at, value,
                ) {
                    true => ScanStep::Seek((key + 250).to_be_bytes().to_vec()),
                    false => ScanStep::Stop,
                })
            }
            _ => view.get(space, &start).map(|value| found.extend(value)),
        };
        found
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(8))]
        /// The blocking reads warm some blocks, and would show a poisoned cache.
        #[test]
        fn a_cache_only_read_is_exact_or_a_miss(
            runs in prop::collection::vec((0..KEYS, 1u16..400, prop::option::of(0usize..700)), 8),
            reads in prop::collection::vec((0usize..3, 0u8..6, 0..KEYS), 300),
        ) {
            let dir = tempfile::tempdir().unwrap();
            let (state, model) = (fresh(dir.path()), MemoryStore::new());
            let runs = [(0, KEYS, Some(600))].into_iter().chain(runs);
            for (number, (first, count, len)) in runs.enumerate() {
                let mut batch = KvWriteBatch::default();
                for space in KeySpace::ALL {
                    for key in (first..first + count).map(|key| key.to_be_bytes().to_vec()) {
                        match len {
                            Some(len) => batch.put(space, key, vec![number as u8; len]),
                            None => batch.delete(space, key),
                        }
                    }
                }
                model.write(batch.clone()).unwrap();
                state.commit(batch, AppliedState::default()).unwrap();
                if number % 3 == 0 {
                    state.flush().unwrap();
                }
            }
            let mut hits = 0;
            for (space, kind, key) in reads {
                let read = |view: &dyn ReadView| read(view, KeySpace::ALL[space], kind, key);
                let (expected, mut found) = (read(&model.snapshot()), Vec::new());
                if state.try_visit(&mut |view| found = read(view)).unwrap() {
                    prop_assert!(found == expected);
                    hits += 1;
                }
                let latest = state.try_read_latest(read).unwrap();
                prop_assert!(latest.is_none_or(|found| found == expected));
                prop_assert!(read(&*state.store().unwrap()) == expected);
            }
            prop_assert!((1..300).contains(&hits), "{} hits", hits);
        }
    }

    #[test]
    fn a_stalled_write_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        let store = state.store().unwrap();
        let tables = RocksDbStore::of(&*store).unwrap();
        let put = |value: u8| {
            let mut batch = KvWriteBatch::default();
            batch.put(KeySpace::Index, vec![1], vec![value]);
            batch.put(KeySpace::Body, vec![1], vec![value; 1 << 20]);
            state.try_commit(batch, AppliedState::default()).unwrap()
        };
        let get = || store.get(KeySpace::Index, &[1]).unwrap().unwrap()[0];
        assert!(put(1));
        assert_eq!(get(), 1);
        let repairing = state.hold_commits();
        assert!(!put(2));
        drop(repairing);
        // Large writes are delayed until the table is compacted, which never happens.
        state.flush().unwrap();
        tables.db.cancel_all_background_work(true);
        let options =
            [("level0_file_num_compaction_trigger", "1"), ("level0_slowdown_writes_trigger", "1")];
        let index = tables.space(KeySpace::Index).unwrap();
        tables.db.set_options_cf(&index, &options).unwrap();
        assert!(!put(2));
        assert_eq!(get(), 1);
    }
}
