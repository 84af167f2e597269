//! Limit on the connections of one route to a provider, which its domains share.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// Connection slots. A connection serves one domain, so it must yield its slot when another waits.
pub(crate) struct ConnectionLimit {
    slots: Arc<Semaphore>,
    waiting: watch::Sender<usize>,
}

impl ConnectionLimit {
    pub(super) fn new(limit: usize) -> ConnectionLimit {
        ConnectionLimit { slots: Arc::new(Semaphore::new(limit)), waiting: watch::Sender::new(0) }
    }

    pub(crate) fn try_acquire(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.slots).try_acquire_owned().ok()
    }

    /// Waits for a slot. Not cancellation safe.
    pub(crate) async fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        self.waiting.send_modify(|waiting| *waiting += 1);
        let slot = Arc::clone(&self.slots).acquire_owned().await;
        self.waiting.send_modify(|waiting| *waiting -= 1);
        slot.ok()
    }

    pub(crate) fn is_contended(&self) -> bool {
        *self.waiting.borrow() > 0
    }

    pub(crate) async fn wait_until_contended(&self) {
        let mut waiting = self.waiting.subscribe();
        // The sender lives as long as `self`.
        let _ = waiting.wait_for(|waiting| *waiting > 0).await;
    }
}
