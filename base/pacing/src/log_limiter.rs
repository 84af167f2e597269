//! Rate limit for repeated log lines.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Limit on one kind of log line, usually a `static`. It counts the lines that it suppresses.
#[derive(Debug)]
pub struct LogLimiter {
    lines_max: u32,
    period: Duration,
    window: Mutex<Window>,
}

#[derive(Debug)]
struct Window {
    start: Option<Instant>,
    lines: u32,
    suppressed: u64,
}

impl LogLimiter {
    /// Allows `lines_max` lines in each period, which starts with its first line.
    pub const fn new(lines_max: u32, period: Duration) -> LogLimiter {
        LogLimiter {
            lines_max,
            period,
            window: Mutex::new(Window { start: None, lines: 0, suppressed: 0 }),
        }
    }

    /// Allows the first line, and then one in each period.
    pub const fn once_per(period: Duration) -> LogLimiter {
        LogLimiter::new(1, period)
    }

    /// Limit for lines that any remote client can trigger. Ten per second cap the log at about
    /// 150 MB a day, even under a botnet.
    pub const fn for_clients() -> LogLimiter {
        LogLimiter::new(600, Duration::from_secs(60))
    }

    /// If this line may be logged, returns the number of lines suppressed before it.
    pub fn try_take(&self, now: Instant) -> Option<u64> {
        let mut window = self.window.lock();
        let is_over = |start: Instant| now.saturating_duration_since(start) >= self.period;
        if window.start.is_none_or(is_over) {
            (window.start, window.lines) = (Some(now), 0);
        }
        if window.lines >= self.lines_max {
            window.suppressed += 1;
            return None;
        }
        window.lines += 1;
        Some(std::mem::take(&mut window.suppressed))
    }

    /// True if this line may be logged.
    pub fn is_due(&self) -> bool {
        self.try_take(Instant::now()).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn flood_is_capped_and_counted() {
        let (limiter, start) = (LogLimiter::for_clients(), Instant::now());
        let logged: Vec<u64> = (0..5_000).filter_map(|_| limiter.try_take(start)).collect();
        assert_eq!(logged, [0; 600]);
        assert_eq!(limiter.try_take(start + MINUTE), Some(4_400));
        assert_eq!(limiter.try_take(start + MINUTE), Some(0));
    }

    #[test]
    fn repeated_line_is_logged_once_per_period() {
        let (limiter, start) = (LogLimiter::once_per(10 * MINUTE), Instant::now());
        let logged = (0..30).filter_map(|n| Some((n, limiter.try_take(start + n * MINUTE)?)));
        assert_eq!(logged.collect::<Vec<_>>(), [(0, 0), (10, 9), (20, 9)]);
        let limiter = LogLimiter::once_per(10 * MINUTE);
        assert_eq!([limiter.is_due(), limiter.is_due()], [true, false]);
    }
}
