//! Distinguishes a replica that is busy applying commands from one that hangs.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::health::ProgressTimer;

/// Time for which a sign of progress counts.
pub(super) const PROGRESS_VALIDITY: Duration = Duration::from_secs(1);

/// Progress of a replica's state machine. Only much work makes it busy, and a slow disk does not.
#[derive(Default)]
pub(super) struct ApplyProgress {
    timer: ProgressTimer,
    state: Mutex<ProgressState>,
}

#[derive(Default)]
struct ProgressState {
    has_large_command: bool,
    last_large_batch: Option<Instant>,
    total: Duration,
}

impl ApplyProgress {
    /// Observes the replica's apply timer.
    pub(super) fn new(timer: ProgressTimer) -> ApplyProgress {
        ApplyProgress { timer, state: Mutex::default() }
    }

    /// Records that the command being applied has turned out to be large.
    pub(super) fn record_large_command(&self) {
        self.state.lock().has_large_command = true;
    }

    /// Records the end of a batch.
    pub(super) fn record_batch(&self, time: Duration, was_large: bool) {
        let mut state = self.state.lock();
        state.has_large_command = false;
        state.total += time;
        if was_large {
            state.last_large_batch = Some(Instant::now());
        }
    }

    /// True if a large batch is making progress, or has just been applied.
    pub(super) fn is_applying(&self) -> bool {
        let state = self.state.lock();
        state.last_large_batch.is_some_and(|at| at.elapsed() < PROGRESS_VALIDITY)
            || state.has_large_command && self.timer.has_progressed_within(PROGRESS_VALIDITY)
    }

    /// Time spent on all finished batches.
    pub(super) fn total(&self) -> Duration {
        self.state.lock().total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn large_commit_counts_as_progress_until_its_allowance_ends() {
        let progress = ApplyProgress::default();
        let operation = progress.timer.start();
        operation.progress();
        assert!(!progress.is_applying());
        progress.record_large_command();
        operation.allow(Duration::from_secs(5));
        for expected in [(0, true), (0, true), (1000, false)] {
            tokio::time::advance(Duration::from_secs(2)).await;
            let latency_ms = progress.timer.sample_ms(Instant::now());
            assert_eq!((latency_ms, progress.is_applying()), expected);
        }
    }
}
