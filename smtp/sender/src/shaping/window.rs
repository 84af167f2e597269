//! Slow start for the concurrent transmissions to all domains of a provider. Each one that is in
//! flight when the provider begins to throttle is wasted.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout},
};

/// Number of transmissions that add a slot, so that growth wastes at most 2% of them.
const TRANSMISSIONS_PER_SLOT: usize = 50;

/// Time after which a transmission begins without a slot, so that slow domains block no others.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Time without a transmission after which the window returns to its initial size.
const RESET_AFTER: Duration = Duration::from_secs(60);

pub(super) struct TransmissionWindow {
    initial: usize,
    slots: Semaphore,
    /// Number of transmissions since the window last grew, and the time of the last one.
    recent: Mutex<(usize, Instant)>,
}

impl TransmissionWindow {
    pub(super) fn new(initial: usize) -> TransmissionWindow {
        TransmissionWindow {
            initial,
            slots: Semaphore::new(initial),
            recent: Mutex::new((0, Instant::now())),
        }
    }

    /// Waits for a slot; `None` after [`WAIT_MAX`].
    pub(super) async fn enter(&self) -> Option<SemaphorePermit<'_>> {
        let slot = timeout(WAIT_MAX, self.slots.acquire()).await;
        self.resize();
        slot.ok()?.ok()
    }

    fn resize(&self) {
        let mut recent = self.recent.lock();
        let (count, last) = *recent;
        let free = self.slots.available_permits();
        if last.elapsed() >= RESET_AFTER {
            // The caller has one slot.
            self.slots.forget_permits((free + 1).saturating_sub(self.initial));
        } else if count + 1 == TRANSMISSIONS_PER_SLOT && free == 0 {
            self.slots.add_permits(1);
        }
        *recent = ((count + 1) % TRANSMISSIONS_PER_SLOT, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn window_grows_only_while_full_and_resets_when_idle() {
        let window = TransmissionWindow::new(1);
        let first = window.enter().await.unwrap();
        assert!(window.enter().await.is_none());
        drop(first);
        for _ in 0..3 * TRANSMISSIONS_PER_SLOT {
            assert!(window.enter().await.is_some());
        }
        assert_eq!(window.slots.available_permits(), 2);
        tokio::time::sleep(RESET_AFTER).await;
        assert!(window.enter().await.is_some());
        assert_eq!(window.slots.available_permits(), 1);
    }
}
