//! Rate limit for repeated warnings, such as one a second while a disk is full.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Minimum interval between identical warnings, which allows 144 lines per day.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Rate limiter that allows the first occurrence of a warning, and then one every ten minutes. Each
/// warning has its own `static`.
#[derive(Debug, Default)]
pub struct WarningRateLimit {
    last: Mutex<Option<Instant>>,
}

impl WarningRateLimit {
    /// Creates a rate limiter that lets the first warning through.
    pub const fn new() -> WarningRateLimit {
        WarningRateLimit {
            last: Mutex::new(None),
        }
    }

    /// Returns true if the warning should be logged now.
    pub fn is_due(&self) -> bool {
        self.is_due_at(Instant::now())
    }

    fn is_due_at(&self, now: Instant) -> bool {
        let mut last = self.last.lock();
        let is_due =
            last.is_none_or(|last| now.saturating_duration_since(last) >= WARNING_INTERVAL);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_warnings_are_rare() {
        let (limit, begun) = (WarningRateLimit::new(), Instant::now());
        let seconds = (0..1800).filter(|second| {
            let now = begun + Duration::from_secs(*second);
            limit.is_due_at(now)
        });
        assert_eq!(seconds.collect::<Vec<_>>(), [0, 600, 1200]);
    }
}
