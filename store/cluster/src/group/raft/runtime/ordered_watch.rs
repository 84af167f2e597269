//! Watch channel with a single list of waiters.
//!
//! Tokio's channel spreads its waiters over eight lists at random. That makes a simulation
//! nondeterministic, and takes eight locks for each of the many values that openraft sends per
//! entry, mostly to nobody.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst},
};

use openraft::{
    OptionalSend,
    async_runtime::watch::{self, RecvError, SendError},
};
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::{sync::Notify, task::coop::cooperative};

/// Watch channel implementation for openraft.
pub(crate) struct OrderedWatch;

/// Sending half of the watch channel.
pub(crate) struct OrderedSender<T>(Arc<Channel<T>>);

/// Receiving half of the watch channel.
pub(crate) struct OrderedReceiver<T> {
    channel: Arc<Channel<T>>,
    seen_version: u64,
}

struct Channel<T> {
    value: RwLock<T>,
    /// Incremented under the value's write lock.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    /// Notified after each change, and when the last sender is dropped.
    changed: Notify,
}

impl<T> Channel<T> {
    /// Waits for a version after `seen`, and returns it.
    async fn next_version(&self, seen: u64) -> Result<u64, RecvError> {
        loop {
            // It receives `notify_waiters` from now on, even before its first poll.
            let notified = self.changed.notified();
            // Read before the version, so that the last value is not missed.
            let is_closed = self.senders.load(SeqCst) == 0;
            let version = self.version.load(SeqCst);
            if version != seen {
                return Ok(version);
            }
            if is_closed {
                return Err(RecvError(()));
            }
            notified.await;
        }
    }
}

impl<T> OrderedReceiver<T> {
    fn new(channel: &Arc<Channel<T>>, seen_version: u64) -> OrderedReceiver<T> {
        channel.receivers.fetch_add(1, SeqCst);
        OrderedReceiver { channel: Arc::clone(channel), seen_version }
    }
}

impl<T> Clone for OrderedSender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, SeqCst);
        OrderedSender(Arc::clone(&self.0))
    }
}

impl<T> Clone for OrderedReceiver<T> {
    fn clone(&self) -> Self {
        OrderedReceiver::new(&self.channel, self.seen_version)
    }
}

impl<T> Drop for OrderedSender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, SeqCst) == 1 {
            self.0.changed.notify_waiters();
        }
    }
}

impl<T> Drop for OrderedReceiver<T> {
    fn drop(&mut self) {
        self.channel.receivers.fetch_sub(1, SeqCst);
    }
}

impl watch::Watch for OrderedWatch {
    type Sender<T: OptionalSend + Sync> = OrderedSender<T>;
    type Receiver<T: OptionalSend + Sync> = OrderedReceiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + Sync>(init: T) -> (OrderedSender<T>, OrderedReceiver<T>) {
        let channel = Arc::new(Channel {
            value: RwLock::new(init),
            version: AtomicU64::new(0),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
            changed: Notify::new(),
        });
        let receiver = OrderedReceiver::new(&channel, 0);
        (OrderedSender(channel), receiver)
    }
}

impl<T: Send + Sync> watch::WatchSender<OrderedWatch, T> for OrderedSender<T> {
    fn send(&self, mut value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(SeqCst) == 0 {
            return Err(SendError(value));
        }
        // The old value is dropped outside the lock.
        self.send_if_modified(|current: &mut T| {
            std::mem::swap(current, &mut value);
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.0.value.write();
        if !modify(&mut value) {
            return false;
        }
        self.0.version.fetch_add(1, SeqCst);
        drop(value);
        self.0.changed.notify_waiters();
        true
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> OrderedReceiver<T> {
        OrderedReceiver::new(&self.0, self.0.version.load(SeqCst))
    }
}

impl<T: Send + Sync> watch::WatchReceiver<OrderedWatch, T> for OrderedReceiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        self.seen_version = cooperative(self.channel.next_version(self.seen_version)).await?;
        Ok(())
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.channel.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.channel.value.read();
        self.seen_version = self.channel.version.load(SeqCst);
        value
    }
}

#[cfg(test)]
mod tests {
    type Suite = openraft::rt::testing::Suite<super::super::RaftRuntime>;

    #[tokio::test(start_paused = true)]
    async fn passes_the_conformance_tests_of_openraft() {
        Suite::test_watch_init_value().await;
        Suite::test_watch_overwrite_init_value().await;
        Suite::test_watch_send_error_no_receiver().await;
        Suite::test_watch_send_if_modified().await;
        Suite::test_watch_wait_until_ge().await;
        Suite::test_watch_changed_marks_as_seen().await;
        Suite::test_watch_borrow_and_update_marks_seen().await;
        Suite::test_watch_changed_reports_final_value_before_close().await;
        Suite::test_watch_multiple_receivers().await;
        Suite::test_watch_subscribe().await;
    }
}
