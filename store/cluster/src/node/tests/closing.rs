//! Makes a test wait for the nodes that it dropped. They close their databases in the background,
//! and RocksDB aborts a process that exits meanwhile.

use std::{
    cell::RefCell,
    fs::File,
    path::Path,
    time::{Duration, Instant},
};

use tempfile::TempDir;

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

/// Nodes that a test has opened. The directories are dropped after the locks.
#[derive(Default)]
struct OpenedNodes {
    locks: Vec<DataDirLock>,
    dirs: Vec<TempDir>,
}

thread_local! {
    /// Dropped with the test's thread: after its runtime, whose tasks may hold a node's stores.
    static OPENED: RefCell<OpenedNodes> = RefCell::default();
}

/// Delays the end of this test's thread until the node in `dir` has closed.
pub(crate) fn wait_for_close_at_end(dir: &Path) {
    let lock = DataDirLock(File::open(dir.join("LOCK")).unwrap());
    OPENED.with_borrow_mut(|opened| opened.locks.push(lock));
}

/// Delays the removal of `dirs` until the nodes given to [`wait_for_close_at_end`] have closed.
pub(crate) fn remove_after_close(dirs: impl IntoIterator<Item = TempDir>) {
    OPENED.with_borrow_mut(|opened| opened.dirs.extend(dirs));
}
