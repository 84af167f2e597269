//! In-memory implementation of the store, for tests.

use std::{
    collections::BTreeMap,
    ops::ControlFlow,
    sync::{Arc, Mutex, PoisonError},
};

use crate::{KeySpace, KvError, KvStore, KvWriteBatch, ReadView, ScanDirection, WriteOp};

type Pairs = BTreeMap<(KeySpace, Vec<u8>), Vec<u8>>;

/// Key-value store in memory.
#[derive(Debug, Default)]
pub struct MemoryStore {
    pairs: Mutex<Arc<Pairs>>,
}

/// Point-in-time snapshot of a [`MemoryStore`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemorySnapshot(Arc<Pairs>);

impl MemoryStore {
    /// Creates an empty store.
    pub fn new() -> MemoryStore {
        MemoryStore::default()
    }
}

impl From<MemorySnapshot> for MemoryStore {
    fn from(snapshot: MemorySnapshot) -> MemoryStore {
        MemoryStore { pairs: Mutex::new(snapshot.0) }
    }
}

impl MemorySnapshot {
    /// Iterates over all key-value pairs, to compare two stores.
    pub fn pairs(&self) -> impl Iterator<Item = (KeySpace, &[u8], &[u8])> {
        self.0.iter().map(|((space, key), value)| (*space, key.as_slice(), value.as_slice()))
    }
}

impl KvStore for MemoryStore {
    type Snapshot<'a> = MemorySnapshot;

    fn snapshot(&self) -> MemorySnapshot {
        // A panic while the lock is held leaves the map consistent: each write is one insert or
        // remove.
        MemorySnapshot(Arc::clone(&self.pairs.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    fn write(&self, batch: KvWriteBatch) -> Result<(), KvError> {
        let mut pairs = self.pairs.lock().unwrap_or_else(PoisonError::into_inner);
        // This copies the map only while a snapshot exists.
        let pairs = Arc::make_mut(&mut pairs);
        for (space, key, write) in batch.into_writes() {
            match write {
                WriteOp::Put(value) => pairs.insert((space, key), value),
                WriteOp::Delete => pairs.remove(&(space, key)),
            };
        }
        Ok(())
    }
}

impl ReadView for MemorySnapshot {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        Ok(self.0.get(&(space, key.to_vec())).cloned())
    }

    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        if start >= end {
            return Ok(());
        }
        let mut range = self.0.range((space, start.to_vec())..(space, end.to_vec()));
        let mut next = || {
            if direction == ScanDirection::Forward { range.next() } else { range.next_back() }
        };
        while let Some(((_, key), value)) = next() {
            if visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use proptest::prelude::*;

    use crate::{
        KeySpace, KvStore, MemoryStore, ReadView, ScanDirection, ScanStep, WriteOverlay, prefix_end,
    };

    fn pairs(
        view: &impl ReadView,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        limit: usize,
    ) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut found = Vec::new();
        view.scan(KeySpace::Index, start, end, direction, &mut |key, value| {
            found.push((key.to_vec(), value.to_vec()));
            if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })
        .unwrap();
        found
    }

    #[test]
    fn a_prefix_ends_where_the_next_begins() {
        assert_eq!(prefix_end(b"ab"), b"ac");
        assert_eq!(prefix_end(&[1, 0xff]), [2]);
    }

    #[test]
    fn a_seek_narrows_the_range_and_never_turns_back() {
        let store = MemoryStore::new();
        let mut batch = crate::KvWriteBatch::default();
        for key in 0..10 {
            batch.put(KeySpace::Index, vec![key], Vec::new());
        }
        store.write(batch).unwrap();
        let view = store.snapshot();
        let visited = |direction: ScanDirection, step: ScanStep| {
            let mut keys = Vec::new();
            let mut visit = |key: &[u8], _: &[u8]| {
                keys.push(key[0]);
                step.clone()
            };
            view.skip_scan(KeySpace::Index, &[2], &[8], direction, &mut visit).unwrap();
            keys
        };
        let (forward, backward) = (ScanDirection::Forward, ScanDirection::Backward);
        assert_eq!(visited(forward, ScanStep::Next), [2, 3, 4, 5, 6, 7]);
        assert_eq!(visited(forward, ScanStep::Seek(vec![5])), [2, 5, 6, 7]);
        assert_eq!(visited(forward, ScanStep::Seek(vec![9])), [2]);
        assert_eq!(visited(backward, ScanStep::Seek(vec![5])), [7, 4, 3, 2]);
        assert_eq!(visited(backward, ScanStep::Seek(vec![1])), [7]);
        assert_eq!(visited(backward, ScanStep::Stop), [7]);
    }

    proptest! {
        /// An overlay shows exactly what the store shows after its batch was written.
        #[test]
        fn an_overlay_is_the_store_to_be(
            base in prop::collection::vec((0u8..20, any::<u8>()), 0..20),
            changes in prop::collection::vec((0u8..20, prop::option::of(any::<u8>())), 0..20),
            start in 0u8..20, end in 0u8..20, limit in 1usize..8,
        ) {
            let store = MemoryStore::new();
            let mut batch = crate::KvWriteBatch::default();
            for (key, value) in base {
                batch.put(KeySpace::Index, vec![key], vec![value]);
            }
            store.write(batch).unwrap();
            let before = store.snapshot();
            let mut overlay = WriteOverlay::new(&before);
            for (key, value) in changes {
                match value {
                    Some(value) => overlay.put(KeySpace::Index, vec![key], vec![value]),
                    None => overlay.delete(KeySpace::Index, vec![key]),
                }
            }
            let seen = [ScanDirection::Forward, ScanDirection::Backward].map(|d| pairs(&overlay, &[start], &[end], d, limit));
            let gets: Vec<_> = (0..20).map(|key| overlay.get(KeySpace::Index, &[key]).unwrap()).collect();
            store.write(overlay.into_batch()).unwrap();
            let after = store.snapshot();
            let expected = [ScanDirection::Forward, ScanDirection::Backward].map(|d| pairs(&after, &[start], &[end], d, limit));
            prop_assert_eq!(seen, expected);
            let expected: Vec<_> = (0..20).map(|key| after.get(KeySpace::Index, &[key]).unwrap()).collect();
            prop_assert_eq!(gets, expected);
        }
    }
}
