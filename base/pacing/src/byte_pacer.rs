//! Rate limit in bytes per second.

use std::{ops::Range, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

/// Maximum cost of one charge, which keeps the arithmetic on instants from overflowing.
const COST_MAX: Duration = Duration::from_secs(365 * 86_400);

/// Byte rate limit that concurrent transfers share. The default is unlimited.
#[derive(Debug, Default)]
pub struct BytePacer {
    burst: Duration,
    budget: Mutex<Budget>,
    rate_changed: Notify,
}

#[derive(Debug, Default)]
struct Budget {
    bytes_per_second: Option<u64>,
    /// Time at which the bytes charged so far are within the limit.
    paid_at: Option<Instant>,
}

impl BytePacer {
    /// Creates a pacer without burst. `None` and zero mean unlimited.
    pub fn new(bytes_per_second: Option<u64>) -> BytePacer {
        let pacer = BytePacer::default();
        pacer.set_rate(bytes_per_second);
        pacer
    }

    /// Lets transfers spend the unused budget of up to `burst` of idle time.
    #[must_use]
    pub fn with_burst(self, burst: Duration) -> BytePacer {
        BytePacer { burst, ..self }
    }

    /// Current limit in bytes per second; `None` if unlimited.
    pub fn rate(&self) -> Option<u64> {
        self.budget.lock().bytes_per_second
    }

    /// Sets the limit. A different limit forgets earlier charges and wakes the waiting tasks.
    pub fn set_rate(&self, bytes_per_second: Option<u64>) {
        let bytes_per_second = bytes_per_second.filter(|rate| *rate > 0);
        let mut budget = self.budget.lock();
        if budget.bytes_per_second != bytes_per_second {
            *budget = Budget { bytes_per_second, paid_at: None };
            self.rate_changed.notify_waiters();
        }
    }

    /// Charges `bytes` without waiting. The range starts with the time until all earlier bytes are
    /// within the limit, and ends with the time until these are too.
    pub fn charge(&self, bytes: u64) -> Range<Duration> {
        let mut budget = self.budget.lock();
        let Some(rate) = budget.bytes_per_second else {
            return Duration::ZERO..Duration::ZERO;
        };
        let now = Instant::now();
        let earliest = now.checked_sub(self.burst).unwrap_or(now);
        let start = budget.paid_at.map_or(now, |paid_at| paid_at.max(earliest));
        let seconds = (bytes as f64 / rate as f64).min(COST_MAX.as_secs_f64());
        let end = start + Duration::from_secs_f64(seconds);
        budget.paid_at = Some(end);
        start.saturating_duration_since(now)..end.saturating_duration_since(now)
    }

    /// Charges `bytes`, and waits until they are within the limit.
    pub async fn pace(&self, bytes: u64) {
        self.wait(bytes, |delays| delays.end).await;
    }

    /// Charges `bytes`, and waits until all earlier bytes are within the limit.
    pub async fn admit(&self, bytes: u64) {
        self.wait(bytes, |delays| delays.start).await;
    }

    /// Like [`BytePacer::admit`], but blocks the thread. A new limit does not end the wait.
    pub fn admit_blocking(&self, bytes: u64) {
        std::thread::sleep(self.charge(bytes).start);
    }

    async fn wait(&self, bytes: u64, select: fn(Range<Duration>) -> Duration) {
        // Created before the charge, so that no change of the rate is missed.
        let rate_changed = self.rate_changed.notified();
        let delay = select(self.charge(bytes));
        if !delay.is_zero() {
            let _ = timeout(delay, rate_changed).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn concurrent_transfers_share_the_rate() {
        let (pacer, start) = (BytePacer::new(Some(1_000)), Instant::now());
        tokio::join!(pacer.pace(1_000), pacer.pace(2_000));
        assert_eq!(start.elapsed(), 3 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn admit_waits_only_for_earlier_bytes() {
        let (pacer, start) = (BytePacer::new(Some(1_000)), Instant::now());
        pacer.admit(2_000).await;
        assert_eq!(start.elapsed(), Duration::ZERO);
        pacer.admit(9_000).await;
        assert_eq!(start.elapsed(), 2 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn idle_time_earns_at_most_the_burst() {
        let pacer = BytePacer::new(Some(1_000)).with_burst(SECOND);
        assert_eq!(pacer.charge(1_000).end, SECOND);
        sleep(60 * SECOND).await;
        assert_eq!(pacer.charge(3_000), Duration::ZERO..2 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_different_rate_ends_the_wait() {
        let (pacer, start) = (BytePacer::new(Some(1)), Instant::now());
        let change = async {
            for rate in [1, 0] {
                sleep(SECOND).await;
                pacer.set_rate(Some(rate));
            }
        };
        tokio::join!(pacer.pace(u64::MAX), change);
        pacer.pace(u64::MAX).await;
        assert_eq!((start.elapsed(), pacer.rate()), (2 * SECOND, None));
    }

    #[test]
    fn blocking_wait_needs_no_runtime() {
        let (pacer, start) = (BytePacer::new(Some(1_000)), Instant::now());
        pacer.admit_blocking(20);
        pacer.admit_blocking(0);
        assert!(start.elapsed() >= SECOND / 50);
    }
}
