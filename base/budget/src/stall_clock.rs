//! Detection of uploads that stall or trickle.

use std::time::Duration;

use tokio::time::Instant;

/// Lag at which an upload counts as stalled: longer than several TCP retransmissions.
pub(crate) const STALL_TIME: Duration = Duration::from_secs(5);

/// Minimum rate of any upload, in bytes per second: 128 kbit/s.
const RATE_MIN: u64 = 16 << 10;

/// Seconds in which an upload must receive as much again as it holds. Otherwise a client could send
/// most of a large message at once, and keep it in memory with a trickle.
const DOUBLING_SECS_MAX: u64 = 300;

/// Time by which an upload lags behind the minimum rate. It is paused while the server is the cause.
#[derive(Default)]
pub(crate) struct StallClock {
    lag: Duration,
    running_since: Option<Instant>,
}

impl StallClock {
    pub(crate) fn lag(&self, now: Instant) -> Duration {
        self.lag + (now - self.running_since.unwrap_or(now))
    }

    pub(crate) fn set_running(&mut self, is_running: bool) {
        let now = Instant::now();
        // Bounded, so that a client recovers from a long pause.
        self.lag = self.lag(now).min(2 * STALL_TIME);
        self.running_since = is_running.then_some(now);
    }

    /// Credits `received` bytes to an upload that holds `held` bytes.
    pub(crate) fn record_progress(&mut self, received: u64, held: u64) {
        self.set_running(true);
        let rate = RATE_MIN.max(held / DOUBLING_SECS_MAX);
        let credit = Duration::from_micros(received * 1_000_000 / rate);
        self.lag = self.lag.saturating_sub(credit);
    }
}
