//! Schedule of the archiving rounds: by the clock, and sooner if the Raft log fills quickly.

use std::time::Duration;

use tokio::time::Instant;

use crate::service::ARCHIVE_EVERY;

/// Growth of the coordinator's log, in percent of its limit, that starts a round. It is small
/// because the logs of other nodes may grow several times as fast.
const ARCHIVE_EVERY_PERCENT: u64 = 5;

/// Interval at which the growth of the log is sampled.
const SAMPLE_EVERY: Duration = Duration::from_millis(250);

/// Decides when the next archiving round starts.
pub(crate) struct ArchiveTimer<F> {
    /// Returns [`Node::log_written_percent`](mailrook_cluster::Node::log_written_percent).
    written_percent: F,
    /// Start of the last round, and the log's growth until then.
    last_round: Option<(Instant, u64)>,
    /// Number of calls to [`ArchiveTimer::sleep`].
    ticks: u64,
}

impl<F: Fn() -> u64> ArchiveTimer<F> {
    pub(crate) fn new(written_percent: F) -> ArchiveTimer<F> {
        ArchiveTimer { written_percent, last_round: None, ticks: 0 }
    }

    /// Makes a round due at once.
    pub(crate) fn reset(&mut self) {
        self.last_round = None;
    }

    /// True during the first tick. Its extra round detects a rollback before UIDs are reused, but
    /// may precede the elections, so it does not delay the next round.
    pub(crate) fn is_first_tick(&self) -> bool {
        self.ticks == 1
    }

    /// Sleeps for `tick`, or until the log has grown enough for another round. The first call
    /// returns at once.
    pub(crate) async fn sleep(&mut self, tick: Duration) {
        self.ticks += 1;
        if self.is_first_tick() {
            return;
        }
        let end = Instant::now() + tick;
        loop {
            tokio::time::sleep(SAMPLE_EVERY).await;
            if self.has_log_grown() || Instant::now() >= end {
                return;
            }
        }
    }

    /// True if a round is due, which then counts as started.
    pub(crate) fn try_begin(&mut self) -> bool {
        let is_late = self.last_round.is_none_or(|(at, _)| at.elapsed() >= ARCHIVE_EVERY);
        let is_due = is_late || self.has_log_grown();
        if is_due && !self.is_first_tick() {
            self.last_round = Some((Instant::now(), (self.written_percent)()));
        }
        is_due
    }

    fn has_log_grown(&self) -> bool {
        let written = (self.written_percent)();
        self.last_round.is_some_and(|(_, before)| written >= before + ARCHIVE_EVERY_PERCENT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_extra_round_starts_at_once() {
        let (begun, mut timer) = (Instant::now(), ArchiveTimer::new(|| 0));
        for expected in [(0, true), (2, true), (4, false)] {
            timer.sleep(Duration::from_secs(2)).await;
            assert_eq!((begun.elapsed().as_secs(), timer.try_begin()), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rounds_follow_the_clock_or_the_growth_of_the_log() {
        for (percent_per_second, expected_seconds) in [(0, 16), (1, 5), (6, 1)] {
            let begun = Instant::now();
            let mut timer = ArchiveTimer::new(|| begun.elapsed().as_secs() * percent_per_second);
            assert!(timer.try_begin());
            while !timer.try_begin() {
                timer.sleep(Duration::from_secs(2)).await;
            }
            assert_eq!(begun.elapsed().as_secs(), expected_seconds);
        }
    }
}
