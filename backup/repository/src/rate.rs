//! Rate limit for backup reads and writes.

use std::{
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// Byte rate limiter.
#[derive(Default)]
pub(crate) struct RateLimit(Mutex<Limit>);

#[derive(Default)]
struct Limit {
    bytes_per_second: Option<u64>,
    /// Time at which the rate limit allows the next transfer.
    free_at: Option<Instant>,
}

/// Maximum burst credit that accumulates while idle.
const BURST: Duration = Duration::from_millis(200);

impl RateLimit {
    pub(crate) fn set(&self, bytes_per_second: Option<u64>) {
        *self.0.lock() = Limit {
            bytes_per_second: bytes_per_second.filter(|rate| *rate > 0),
            free_at: None,
        };
    }

    /// Blocks until the rate limit allows `bytes` more.
    pub(crate) fn take(&self, bytes: usize) {
        let wait = {
            let mut limit = self.0.lock();
            let Some(rate) = limit.bytes_per_second else {
                return;
            };
            let now = Instant::now();
            let begin = limit.free_at.unwrap_or(now).max(now - BURST);
            limit.free_at = Some(begin + Duration::from_secs_f64(bytes as f64 / rate as f64));
            begin.saturating_duration_since(now)
        };
        if !wait.is_zero() {
            thread::sleep(wait);
        }
    }
}
