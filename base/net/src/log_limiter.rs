//! Rate limit for log lines that any remote client can trigger.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Maximum lines per minute. Ten per second caps the log at about 150 MB a day, even under a
/// botnet.
const LINES_PER_MINUTE_MAX: u32 = 600;

const MINUTE: Duration = Duration::from_secs(60);

/// Rate limiter for log lines triggered by unauthenticated clients. The number of suppressed lines
/// is reported with the next logged one.
#[derive(Debug, Default)]
pub struct LogLineLimiter(Mutex<LogLineCount>);

#[derive(Debug, Default)]
struct LogLineCount {
    since: Option<Instant>,
    lines: u32,
    left_out: u64,
}

impl LogLineLimiter {
    /// Creates a limiter with a full budget.
    pub const fn new() -> LogLineLimiter {
        LogLineLimiter(Mutex::new(LogLineCount {
            since: None,
            lines: 0,
            left_out: 0,
        }))
    }

    /// If this line may be logged, returns the number of lines suppressed before it.
    pub fn try_take(&self, now: Instant) -> Option<u64> {
        let mut spent = self.0.lock();
        let is_over = |since: Instant| now.saturating_duration_since(since) >= MINUTE;
        if spent.since.is_none_or(is_over) {
            (spent.since, spent.lines) = (Some(now), 0);
        }
        if spent.lines >= LINES_PER_MINUTE_MAX {
            spent.left_out += 1;
            return None;
        }
        spent.lines += 1;
        Some(std::mem::take(&mut spent.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_does_not_fill_the_log() {
        let (budget, begin) = (LogLineLimiter::new(), Instant::now());
        let told = (0..5_000)
            .filter_map(|_| budget.try_take(begin))
            .collect::<Vec<_>>();
        assert_eq!(told, vec![0; LINES_PER_MINUTE_MAX as usize]);
        assert_eq!(budget.try_take(begin + MINUTE), Some(4_400));
        assert_eq!(budget.try_take(begin + MINUTE), Some(0));
    }
}
