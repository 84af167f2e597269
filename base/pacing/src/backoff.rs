//! Exponential backoff.

use std::time::Duration;

/// Retry delay that doubles from a minimum up to a maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    retries: u32,
}

impl Backoff {
    /// Creates a backoff that starts at `min`. If `max` is smaller, every delay is `max`.
    pub const fn new(min: Duration, max: Duration) -> Backoff {
        Backoff { min, max, retries: 0 }
    }

    /// Returns the delay after `retries` earlier retries, for callers that keep their own count.
    pub fn delay(&self, retries: u32) -> Duration {
        let factor = 2_u32.saturating_pow(retries);
        self.min.saturating_mul(factor).min(self.max)
    }

    /// Returns the delay before the next retry, and doubles the one after it.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay(self.retries);
        self.retries = self.retries.saturating_add(1);
        delay
    }

    /// Returns to the minimum delay.
    pub fn reset(&mut self) {
        self.retries = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(10));

    #[test]
    fn delay_doubles_up_to_the_maximum_until_reset() {
        let mut backoff = RETRY;
        let delays = [(); 5].map(|()| backoff.next_delay().as_secs());
        assert_eq!(delays, [2, 4, 8, 10, 10]);
        backoff.reset();
        assert_eq!(backoff.next_delay().as_secs(), 2);
    }

    #[test]
    fn delay_never_exceeds_the_maximum() {
        assert_eq!(RETRY.delay(u32::MAX).as_secs(), 10);
        let inverted = Backoff::new(Duration::MAX, Duration::from_secs(1));
        assert_eq!(inverted.delay(3).as_secs(), 1);
    }
}
