//! Parallel processing of I/O-bound work.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use parking_lot::Mutex;

use crate::BackupError;

/// Calls `work` for each item, on up to `threads` threads. Stops at the first failure.
pub(crate) fn for_each<T: Sync>(
    threads: usize,
    items: &[T],
    work: impl Fn(&T) -> Result<(), BackupError> + Sync,
) -> Result<(), BackupError> {
    if let [item] = items {
        return work(item);
    }
    let next = AtomicUsize::new(0);
    let failure = Mutex::new(None);
    let take_items = || {
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            if let Err(error) = work(item) {
                next.store(items.len(), Ordering::Relaxed);
                failure.lock().get_or_insert(error);
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..threads.min(items.len()) {
            scope.spawn(take_items);
        }
    });
    failure.into_inner().map_or(Ok(()), Err)
}
