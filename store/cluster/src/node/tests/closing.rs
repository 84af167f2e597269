//! Makes a test wait for the nodes that it dropped. They close their databases in the background,
//! and RocksDB aborts a process that exits meanwhile.

use std::{
    cell::RefCell,
    fs::File,
    path::Path,
    time::{Duration, Instant},
};

/// Longest wait for one node to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Lock file of a data directory. Dropping it waits until no node holds the lock.
struct DataDirLock(File);

impl Drop for DataDirLock {
    fn drop(&mut self) {
        let started_at = Instant::now();
        while self.0.try_lock().is_err() && started_at.elapsed() < CLOSE_TIMEOUT {
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

thread_local! {
    /// Dropped with the test's thread: after its runtime, whose tasks may hold a node's stores.
    static LOCKS: RefCell<Vec<DataDirLock>> = RefCell::default();
}

/// Delays the end of this test's thread until the node in `dir` has closed.
pub(crate) fn wait_for_close_at_end(dir: &Path) {
    let lock = DataDirLock(File::open(dir.join("LOCK")).unwrap());
    LOCKS.with_borrow_mut(|locks| locks.push(lock));
}
