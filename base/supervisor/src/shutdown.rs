//! Shutdown signal for all tasks.

use tokio::sync::watch;

/// Sender of the shutdown signal.
#[derive(Debug)]
pub struct ShutdownTrigger(watch::Sender<bool>);

/// Receiver of the shutdown signal.
#[derive(Clone, Debug)]
pub struct ShutdownSignal(watch::Receiver<bool>);

impl ShutdownTrigger {
    /// Creates a sender with its receiver, which can be cloned.
    pub fn new() -> (ShutdownTrigger, ShutdownSignal) {
        let (sender, receiver) = watch::channel(false);
        (ShutdownTrigger(sender), ShutdownSignal(receiver))
    }

    /// Requests the shutdown.
    pub fn shut_down(&self) {
        self.0.send_replace(true);
    }
}

impl ShutdownSignal {
    /// Returns a signal that never fires, for tests and tools.
    pub fn never() -> ShutdownSignal {
        let (sender, receiver) = watch::channel(false);
        drop(sender);
        ShutdownSignal(receiver)
    }

    /// True once the shutdown is requested.
    pub fn is_requested(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until the shutdown is requested. Cancel-safe.
    pub async fn wait_for_request(&mut self) {
        if self.0.wait_for(|requested| *requested).await.is_err() {
            // The trigger was dropped, so shutdown can no longer be requested.
            std::future::pending::<()>().await;
        }
    }
}
