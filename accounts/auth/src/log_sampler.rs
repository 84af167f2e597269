//! Rate limiting for repeated log lines: the first is written immediately, and the next one written
//! reports how many were suppressed.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Minimum interval between two log lines of the same kind: frequent enough to follow live, and at
/// most six lines a minute.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// Rate limiter for one kind of log line.
pub(crate) struct LogSampler(Mutex<SamplerState>);

struct SamplerState {
    logged_at: Option<Instant>,
    suppressed: u64,
}

impl LogSampler {
    pub(crate) const fn new() -> LogSampler {
        LogSampler(Mutex::new(SamplerState {
            logged_at: None,
            suppressed: 0,
        }))
    }

    /// Returns the number of lines suppressed since the last one written, or `None` if this line is
    /// to be suppressed too.
    pub(crate) fn sample(&self, now: Instant) -> Option<u64> {
        let mut state = self.0.lock();
        let told_at = state.logged_at;
        if told_at.is_some_and(|told_at| now.saturating_duration_since(told_at) < SAMPLE_INTERVAL) {
            state.suppressed += 1;
            return None;
        }
        state.logged_at = Some(now);
        Some(std::mem::take(&mut state.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_many_one_is_told_now_and_then() {
        let (seldom, begin) = (LogSampler::new(), Instant::now());
        assert_eq!(seldom.sample(begin), Some(0));
        for _ in 0..1_000 {
            assert_eq!(seldom.sample(begin + SAMPLE_INTERVAL / 2), None);
        }
        assert_eq!(seldom.sample(begin + SAMPLE_INTERVAL), Some(1_000));
        assert_eq!(seldom.sample(begin + SAMPLE_INTERVAL), None);
        assert_eq!(seldom.sample(begin + 3 * SAMPLE_INTERVAL), Some(1));
    }
}
