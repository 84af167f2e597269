//! Progress counters that another task reads while an operation runs.

use std::sync::Arc;

use parking_lot::Mutex;

/// Handle on the progress of an [`AccountSync`](crate::AccountSync). Clones share the counters.
#[derive(Clone, Debug, Default)]
pub struct ProgressHandle(Arc<Mutex<Progress>>);

impl ProgressHandle {
    /// Returns the current progress counters.
    pub fn get(&self) -> Progress {
        *self.0.lock()
    }

    /// Updates the progress counters.
    pub fn update(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.0.lock());
    }
}

/// Progress of the current or last pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Messages on the old server.
    pub messages_total: u64,
    /// Messages copied so far, including those of earlier passes.
    pub messages_done: u64,
    /// Messages copied since the [`AccountSync`](crate::AccountSync) was created.
    pub copied: u64,
    /// Total size of the messages counted in `copied`.
    pub copied_bytes: u64,
}
