//! Reads the state at an exact log index.
//!
//! Replicas must be compared at the same index, but under load each is at a different one. A reader
//! therefore waits for a given entry, and after applying it, the state machine pauses until the
//! reader has taken its snapshot, which is fast in RocksDB.

use std::{
    sync::mpsc::{Receiver, Sender, channel},
    time::Duration,
};

use mailrook_kv::{KvError, ReadView};
use parking_lot::Mutex;

use super::{GroupStateStore, read_record};

/// Maximum time that the state machine pauses for a reader. A slower reader gets a later state,
/// along with its index.
const APPLY_PAUSE_MAX: Duration = Duration::from_millis(100);

/// Readers that are waiting for a given log entry to be applied.
pub(super) struct EntryWaiters {
    waiting: Mutex<Vec<EntryWaiter>>,
    pause_max: Duration,
}

struct EntryWaiter {
    index: u64,
    arrived: Sender<()>,
    /// Closed when the reader has taken its snapshot or has given up.
    left: Receiver<()>,
}

/// The reader's side of the wait. Dropping it resumes the state machine.
struct EntryWait {
    arrived: Receiver<()>,
    _left: Sender<()>,
}

impl Default for EntryWaiters {
    fn default() -> EntryWaiters {
        EntryWaiters { waiting: Mutex::default(), pause_max: APPLY_PAUSE_MAX }
    }
}

impl EntryWaiters {
    fn add(&self, index: u64) -> EntryWait {
        let (arrived, arriving) = channel();
        let (leaving, left) = channel();
        self.waiting.lock().push(EntryWaiter { index, arrived, left });
        EntryWait { arrived: arriving, _left: leaving }
    }

    /// Wakes the readers that are waiting for entries up to `index`, and pauses while they take
    /// their snapshots.
    pub(super) fn notify_applied(&self, index: u64) {
        let mut waiting = self.waiting.lock();
        let reached: Vec<EntryWaiter> =
            waiting.extract_if(.., |waiter| waiter.index <= index).collect();
        drop(waiting);
        for waiter in reached {
            // A send error means that the reader has given up.
            if waiter.arrived.send(()).is_ok() {
                let _ = waiter.left.recv_timeout(self.pause_max);
            }
        }
    }
}

impl GroupStateStore {
    /// True if a reader waits for the entry at `index`.
    pub(crate) fn is_awaited(&self, index: u64) -> bool {
        let waiting = self.entry_waiters.waiting.lock();
        waiting.iter().any(|waiter| waiter.index == index)
    }

    /// Waits up to `timeout` for entry `index` to be applied, then calls `visit` with a snapshot
    /// and its applied position. That position is later than `index` if the entry had already been
    /// applied, and earlier after a timeout.
    pub(crate) fn visit_at_entry(
        &self,
        index: u64,
        timeout: Duration,
        visit: &mut dyn FnMut(&dyn ReadView, u64),
    ) -> Result<(), KvError> {
        let wait = self.entry_waiters.add(index);
        if self.applied_index() < index {
            // An error means a timeout.
            let _ = wait.arrived.recv_timeout(timeout);
        }
        let mut wait = Some(wait);
        let mut damage = None;
        self.store()?.visit_with_record(&mut |snapshot, record| {
            // The snapshot exists, so the state machine can continue.
            drop(wait.take());
            match read_record(record) {
                Ok(applied) => visit(snapshot, applied.index()),
                Err(error) => damage = Some(error),
            }
        })?;
        damage.map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mailrook_kv::{KeySpace, KvWriteBatch};

    use super::super::{AppliedState, tests::fresh};
    use crate::log::log_id;

    fn write(state: &super::GroupStateStore, index: u64) {
        let mut batch = KvWriteBatch::default();
        batch.put(KeySpace::Index, b"k".to_vec(), index.to_string().into_bytes());
        let applied = AppliedState { log_id: Some(log_id(1, 1, index)), ..AppliedState::default() };
        state.commit(batch, applied).unwrap();
    }

    fn seen(state: &super::GroupStateStore, index: u64, timeout: Duration) -> (u64, String) {
        let mut seen = None;
        state
            .visit_at_entry(index, timeout, &mut |read, at| {
                let value = read.get(KeySpace::Index, b"k").unwrap().unwrap();
                seen = Some((at, String::from_utf8(value).unwrap()));
            })
            .unwrap();
        seen.unwrap()
    }

    #[test]
    fn reader_sees_the_requested_entry_during_writes() {
        let dir = tempfile::tempdir().unwrap();
        let mut state = fresh(dir.path());
        // The writer waits for the reader, however late that is scheduled.
        state.entry_waiters.pause_max = Duration::MAX;
        for first in (1..10_000).step_by(500) {
            let wanted = first + 250;
            std::thread::scope(|scope| {
                let reader = scope.spawn(|| seen(&state, wanted, Duration::from_secs(60)));
                while !state.is_awaited(wanted) {
                    std::thread::yield_now();
                }
                (first..first + 500).for_each(|index| write(&state, index));
                assert_eq!(reader.join().unwrap(), (wanted, wanted.to_string()));
            });
        }
    }

    #[test]
    fn reader_learns_the_actual_entry() {
        let dir = tempfile::tempdir().unwrap();
        let state = fresh(dir.path());
        write(&state, 7);
        let short = Duration::from_millis(10);
        assert_eq!(seen(&state, 7, short), (7, "7".to_owned()));
        assert_eq!(seen(&state, 5, short), (7, "7".to_owned()));
        assert_eq!(seen(&state, 9, short), (7, "7".to_owned()));
        // A reader that gave up delays nothing, and is removed.
        assert!(state.is_awaited(9));
        write(&state, 9);
        assert!(!state.is_awaited(9));
    }
}
