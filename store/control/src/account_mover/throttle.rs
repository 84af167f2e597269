//! Rate limit for account moves.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use mailrook_pacing::BytePacer;
use tokio::sync::watch;

/// Pauses, throttles and stops all of a controller's movers. The final copy of a fenced account is
/// never delayed.
#[derive(Debug)]
pub struct AccountMoveThrottle {
    paused: AtomicBool,
    pacer: BytePacer,
    /// True once the movers must stop permanently.
    stopped: watch::Sender<bool>,
}

/// Maximum wait after one batch of a few hundred messages, however low the limit is.
const TAKES_MAX: Duration = Duration::from_secs(3600);

impl Default for AccountMoveThrottle {
    fn default() -> AccountMoveThrottle {
        AccountMoveThrottle {
            paused: AtomicBool::new(false),
            pacer: BytePacer::default(),
            stopped: watch::Sender::new(false),
        }
    }
}

impl AccountMoveThrottle {
    /// Sets the rate limit; `None` removes it.
    pub fn set_rate(&self, bytes_per_second: Option<u64>) {
        self.pacer.set_rate(bytes_per_second.map(|rate| rate.max(1)));
    }

    /// Pauses or resumes all moves.
    pub fn set_paused(&self, paused: bool) {
        self.paused.store(paused, Ordering::Relaxed);
    }

    /// True while moves are paused.
    pub fn is_paused(&self) -> bool {
        self.paused.load(Ordering::Relaxed)
    }

    /// Stops the movers permanently, because another controller is taking over. A mover that has
    /// fenced an account finishes first, which is fastest for its clients. If the other controller
    /// has already claimed the move, finishing has no effect.
    pub fn stop(&self) {
        self.stopped.send_replace(true);
    }

    /// True once the movers must stop permanently.
    pub fn is_stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    /// Waits until the movers must stop permanently.
    pub(super) async fn wait_until_stopped(&self) {
        // Cannot fail, as `self` holds the sender.
        let _ = self.stopped.subscribe().wait_for(|stopped| *stopped).await;
    }

    /// Waits as long as the rate limit requires for `bytes`.
    pub(super) async fn wait_for_bytes(&self, bytes: u64) {
        if let Some(rate) = self.pacer.rate() {
            let bytes_max = rate.saturating_mul(TAKES_MAX.as_secs());
            self.pacer.pace(bytes.min(bytes_max)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_rate_limit_holds() {
        let throttle = AccountMoveThrottle::default();
        let started = Instant::now();
        throttle.wait_for_bytes(1 << 30).await;
        assert_eq!(started.elapsed(), Duration::ZERO);
        throttle.set_rate(Some(1_000_000));
        let both = async || {
            for _ in 0..10 {
                throttle.wait_for_bytes(100_000).await;
            }
        };
        tokio::join!(both(), both());
        let seconds = started.elapsed().as_secs_f64();
        assert!((1.9..2.1).contains(&seconds), "{seconds} s");
        // Waiting at the old limit ends when it is lifted.
        let faster = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            throttle.set_rate(None);
        };
        tokio::join!(throttle.wait_for_bytes(1 << 40), faster);
        throttle.wait_for_bytes(1 << 40).await;
        assert!(started.elapsed() < Duration::from_secs(8));
    }
}
