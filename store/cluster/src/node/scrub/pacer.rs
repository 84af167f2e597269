//! Limits the read rate and the duration of a scrub slice.

use std::{
    ops::ControlFlow,
    time::{Duration, Instant},
};

use mailrook_pacing::BytePacer;

/// Duration of one scrub slice (a batch of reads), during which obsolete files are retained and
/// other scrub work waits.
const SLICE_DURATION: Duration = Duration::from_secs(15);

/// Bytes to read between clock checks.
const STEP_BYTES: u64 = 64 << 10;

/// Maximum sleep between checks for cancellation.
const SLEEP_MAX: Duration = Duration::from_millis(100);

/// Rate limiter for the reader thread.
pub(super) struct Pacer {
    rate: BytePacer,
    started_at: Instant,
    pub(super) read_bytes: u64,
    paced_bytes: u64,
}

impl Pacer {
    /// Starts a slice. A rate of zero means no limit.
    pub(super) fn new(bytes_per_second: u64) -> Pacer {
        let started_at = Instant::now();
        let rate = BytePacer::new(Some(bytes_per_second)).with_burst(SLICE_DURATION);
        // Start the budget here, so that the time spent reading counts towards it.
        rate.charge(0);
        Pacer { rate, started_at, read_bytes: 0, paced_bytes: 0 }
    }

    /// Accounts for bytes read, and sleeps until the rate limit allows more. Returns `Break` at the
    /// end of the slice, or when `is_cancelled` returns true.
    pub(super) fn pace(
        &mut self,
        bytes: usize,
        is_cancelled: impl Fn() -> bool,
    ) -> ControlFlow<()> {
        self.read_bytes += bytes as u64;
        if self.read_bytes - self.paced_bytes < STEP_BYTES {
            return ControlFlow::Continue(());
        }
        let delay = self.rate.charge(self.read_bytes - self.paced_bytes).end;
        let due = self.started_at.elapsed() + delay;
        self.paced_bytes = self.read_bytes;
        while !is_cancelled() {
            let elapsed = self.started_at.elapsed();
            if elapsed < due {
                std::thread::sleep((due - elapsed).min(SLEEP_MAX));
            } else if elapsed < SLICE_DURATION {
                return ControlFlow::Continue(());
            } else {
                break;
            }
        }
        ControlFlow::Break(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_keeps_to_the_rate_until_it_is_cancelled() {
        let mut pacer = Pacer::new(10_000_000);
        for _ in 0..10 {
            let _ = pacer.pace(100_000, || false);
        }
        assert!(pacer.started_at.elapsed() >= Duration::from_millis(100));
        // It would sleep for a day.
        assert!(Pacer::new(1).pace(100_000, || true).is_break());
    }
}
