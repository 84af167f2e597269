//! Overlay of uncommitted writes. A command can read its own writes immediately; other readers see
//! them only once the batch is written.

use std::{
    collections::BTreeMap,
    ops::{Bound, ControlFlow},
};

use crate::{KeySpace, KvError, ReadView, ScanDirection};

/// Write operation on a single key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOp {
    /// Sets the value.
    Put(Vec<u8>),
    /// Removes the key.
    Delete,
}

/// Set of writes that are applied atomically. The last write to a key wins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KvWriteBatch {
    writes: BTreeMap<(KeySpace, Vec<u8>), WriteOp>,
    value_bytes: usize,
}

impl KvWriteBatch {
    /// Sets a key.
    pub fn put(&mut self, space: KeySpace, key: Vec<u8>, value: Vec<u8>) {
        self.value_bytes += value.len();
        self.writes.insert((space, key), WriteOp::Put(value));
    }

    /// Removes a key; it need not exist.
    pub fn delete(&mut self, space: KeySpace, key: Vec<u8>) {
        self.writes.insert((space, key), WriteOp::Delete);
    }

    /// Number of keys that are written.
    pub fn len(&self) -> usize {
        self.writes.len()
    }

    /// True if the batch has no writes.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Approximate size of the batch, to decide when to write it.
    pub fn value_bytes(&self) -> usize {
        self.value_bytes
    }

    /// Iterates over the writes in key order.
    pub fn iter(&self) -> impl Iterator<Item = (KeySpace, &[u8], &WriteOp)> {
        self.writes.iter().map(|((space, key), write)| (*space, key.as_slice(), write))
    }

    /// Consumes the batch and returns its writes in key order.
    pub fn into_writes(self) -> impl Iterator<Item = (KeySpace, Vec<u8>, WriteOp)> {
        self.writes.into_iter().map(|((space, key), write)| (space, key, write))
    }
}

/// Readable view with uncommitted writes on top of it.
pub struct WriteOverlay<'a, R: ReadView + ?Sized> {
    base: &'a R,
    batch: KvWriteBatch,
}

impl<'a, R: ReadView + ?Sized> WriteOverlay<'a, R> {
    /// Creates an empty overlay.
    pub fn new(base: &'a R) -> WriteOverlay<'a, R> {
        WriteOverlay { base, batch: KvWriteBatch::default() }
    }

    /// Sets a key.
    pub fn put(&mut self, space: KeySpace, key: Vec<u8>, value: Vec<u8>) {
        self.base.record_progress();
        self.batch.put(space, key, value);
    }

    /// Removes a key; it need not exist.
    pub fn delete(&mut self, space: KeySpace, key: Vec<u8>) {
        self.base.record_progress();
        self.batch.delete(space, key);
    }

    /// Approximate size of the writes.
    pub fn value_bytes(&self) -> usize {
        self.batch.value_bytes()
    }

    /// Consumes the overlay, and returns its writes as a batch.
    pub fn into_batch(self) -> KvWriteBatch {
        self.batch
    }

    /// Returns the writes to keys in `start..end`.
    fn pending(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = (&[u8], &WriteOp)> {
        let range =
            (Bound::Included((space, start.to_vec())), Bound::Excluded((space, end.to_vec())));
        self.batch.writes.range(range).map(|((_, key), write)| (key.as_slice(), write))
    }
}

impl<R: ReadView + ?Sized> ReadView for WriteOverlay<'_, R> {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        if !self.batch.writes.is_empty()
            && let Some(write) = self.batch.writes.get(&(space, key.to_vec()))
        {
            self.base.record_progress();
            return Ok(match write {
                WriteOp::Put(value) => Some(value.clone()),
                WriteOp::Delete => None,
            });
        }
        self.base.get(space, key)
    }

    fn record_progress(&self) {
        self.base.record_progress();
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
        let forward = direction == ScanDirection::Forward;
        let mut pending = self.pending(space, start, end);
        let mut next_pending = move || {
            if forward { pending.next() } else { pending.next_back() }
        };
        let mut waiting = next_pending();
        let mut stopped = false;
        self.base.scan(space, start, end, direction, &mut |key, value| {
            // Pending writes that sort before the key of the base come first; one to the same
            // key replaces it.
            while let Some((pending_key, write)) = waiting {
                let before = if forward { pending_key < key } else { pending_key > key };
                if !before && pending_key != key {
                    break;
                }
                waiting = next_pending();
                if let WriteOp::Put(pending_value) = write
                    && visit(pending_key, pending_value).is_break()
                {
                    stopped = true;
                    return ControlFlow::Break(());
                }
                if pending_key == key {
                    return ControlFlow::Continue(());
                }
            }
            let flow = visit(key, value);
            stopped = flow.is_break();
            flow
        })?;
        while let (false, Some((key, write))) = (stopped, waiting) {
            if let WriteOp::Put(value) = write {
                stopped = visit(key, value).is_break();
            }
            waiting = next_pending();
        }
        Ok(())
    }
}
