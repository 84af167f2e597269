//! Wrapper for Tokio's watch channel that wakes waiters in a deterministic order during
//! simulations.
//!
//! Tokio shards its watchers across several lists and wakes them in random order. Outside a
//! simulation, this behaves exactly like Tokio's channel.

use std::sync::Arc;

use futures::FutureExt;
use openraft::{
    OptionalSend,
    async_runtime::watch::{self, RecvError, SendError},
};
use tokio::{
    sync::{Notify, watch as tokio_watch},
    task::unconstrained,
};

use crate::simulation;

/// Watch channel implementation for openraft.
pub(crate) struct OrderedWatch;

/// Sending half of the watch channel.
pub(crate) struct OrderedSender<T> {
    inner: tokio_watch::Sender<T>,
    /// Notified after each change, and when the last sender is dropped. Only simulations wait for it.
    changed: Arc<Notify>,
}

/// Receiving half of the watch channel.
pub(crate) struct OrderedReceiver<T> {
    inner: tokio_watch::Receiver<T>,
    changed: Arc<Notify>,
}

impl<T> Clone for OrderedSender<T> {
    fn clone(&self) -> Self {
        OrderedSender {
            inner: self.inner.clone(),
            changed: Arc::clone(&self.changed),
        }
    }
}

impl<T> Clone for OrderedReceiver<T> {
    fn clone(&self) -> Self {
        OrderedReceiver {
            inner: self.inner.clone(),
            changed: Arc::clone(&self.changed),
        }
    }
}

impl<T> Drop for OrderedSender<T> {
    fn drop(&mut self) {
        // The waiters run after this drop is finished.
        self.changed.notify_waiters();
    }
}

impl watch::Watch for OrderedWatch {
    type Sender<T: OptionalSend + Sync> = OrderedSender<T>;
    type Receiver<T: OptionalSend + Sync> = OrderedReceiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = tokio_watch::Ref<'a, T>;

    fn channel<T: OptionalSend + Sync>(init: T) -> (OrderedSender<T>, OrderedReceiver<T>) {
        let (sender, receiver) = tokio_watch::channel(init);
        let changed = Arc::new(Notify::new());
        let sender = OrderedSender {
            inner: sender,
            changed: Arc::clone(&changed),
        };
        let receiver = OrderedReceiver {
            inner: receiver,
            changed,
        };
        (sender, receiver)
    }
}

impl<T: Send + Sync> watch::WatchSender<OrderedWatch, T> for OrderedSender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        let sent = self.inner.send(value);
        self.changed.notify_waiters();
        sent.map_err(|error| SendError(error.0))
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let modified = self.inner.send_if_modified(modify);
        if modified {
            self.changed.notify_waiters();
        }
        modified
    }

    fn borrow_watched(&self) -> tokio_watch::Ref<'_, T> {
        self.inner.borrow()
    }

    fn subscribe(&self) -> OrderedReceiver<T> {
        OrderedReceiver {
            inner: self.inner.subscribe(),
            changed: Arc::clone(&self.changed),
        }
    }
}

impl<T: Send + Sync> watch::WatchReceiver<OrderedWatch, T> for OrderedReceiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        if !simulation::is_active() {
            return self.inner.changed().await.map_err(|_| RecvError(()));
        }
        loop {
            let notified = self.changed.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            // Bypass Tokio's cooperative budget, because a deferred poll would never be retried.
            if let Some(changed) = unconstrained(self.inner.changed()).now_or_never() {
                return changed.map_err(|_| RecvError(()));
            }
            notified.await;
        }
    }

    fn borrow_watched(&self) -> tokio_watch::Ref<'_, T> {
        self.inner.borrow()
    }

    fn borrow_and_update(&mut self) -> tokio_watch::Ref<'_, T> {
        self.inner.borrow_and_update()
    }
}
