//! Tracks a replica's catch-up progress across attempts, for `mailrook status`.

use mailrook_types::ShardId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Cost of comparing one record, expressed in transferred bytes: a quarter of a typical record, as
/// in the rate limiter.
const RECORD_WORK: u64 = 64;

const OVERTAKEN: &str = "the replica could not resume from the Raft log after its last state transfer: the leader had \
 already compacted the log, or this disk is full";

/// Status of a replica that is catching up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatchUpStatus {
    /// Shard of the group.
    pub shard: ShardId,
    /// Estimated percentage completed.
    pub percent: u8,
    /// Bytes received in all attempts.
    pub received_bytes: u64,
    /// Estimated time remaining; `None` at the start, between attempts, and once the expected size
    /// is exceeded.
    pub remaining_seconds: Option<u64>,
    /// Number of consecutive attempts that failed without making progress.
    pub failures: u32,
    /// Error from the most recent failed attempt.
    pub last_error: Option<String>,
}

/// Describes a replica whose deleted data cannot be reclaimed, because the disk is too full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SpaceShortage {
    /// Size of the replica.
    pub(crate) bytes: u64,
    /// Bytes that rebuilding the replica would free.
    pub(crate) freeable_bytes: u64,
    /// The group's voters as of `index`. The replica's own membership may be stale.
    pub(crate) voters: Vec<u64>,
    /// Index of the committed log entry at which `voters` is valid.
    pub(crate) index: u64,
}

/// Catch-up progress of one replica.
#[derive(Default)]
pub(crate) struct CatchUpProgress(Mutex<Progress>);

#[derive(Default)]
struct Progress {
    attempt: Option<Attempt>,
    received_bytes: u64,
    /// Highest percentage reached by any attempt.
    percent: u8,
    failures: u32,
    last_error: Option<String>,
    /// Number of state transfers that were installed without log replication resuming afterwards.
    installs: u32,
    /// Set while attempts fail for lack of disk space.
    shortage: Option<SpaceShortage>,
}

struct Attempt {
    begun: Instant,
    /// Work done by earlier attempts, in bytes.
    earlier_work: u64,
    done_work: u64,
    expected_work: u64,
}

impl Attempt {
    fn percent(&self) -> u8 {
        let total = self.earlier_work.saturating_add(self.expected_work).max(1);
        let done = u128::from(self.earlier_work + self.done_work);
        (done * 100 / u128::from(total)).min(99) as u8
    }

    fn remaining_seconds(&self) -> Option<u64> {
        let remaining = self.expected_work.checked_sub(self.done_work)?;
        let scaled = self.begun.elapsed().as_millis() * u128::from(remaining);
        u64::try_from(scaled.checked_div(u128::from(self.done_work))? / 1_000).ok()
    }
}

impl CatchUpProgress {
    /// Begins an attempt that is expected to compare `records` and to receive `bytes`.
    pub(crate) fn begin(&self, records: u64, bytes: u64) {
        let mut progress = self.0.lock();
        progress.shortage = None;
        progress.attempt = Some(Attempt {
            begun: Instant::now(),
            earlier_work: progress.received_bytes,
            done_work: 0,
            expected_work: records.saturating_mul(RECORD_WORK).saturating_add(bytes),
        });
    }

    /// Adds to the counts of compared records and received bytes.
    pub(crate) fn advance(&self, records: u32, bytes: usize) {
        let progress = &mut *self.0.lock();
        progress.received_bytes += bytes as u64;
        let Some(attempt) = &mut progress.attempt else {
            return;
        };
        attempt.done_work += u64::from(records) * RECORD_WORK + bytes as u64;
        if attempt.percent() > progress.percent {
            progress.percent = attempt.percent();
            (progress.failures, progress.last_error) = (0, None);
        }
    }

    /// Ends an attempt. `error` is `None` if the state was installed.
    pub(crate) fn end(&self, error: Option<String>) {
        let mut progress = self.0.lock();
        match error {
            Some(error) => {
                progress.attempt = None;
                progress.failures = progress.failures.saturating_add(1);
                progress.last_error = Some(error);
            }
            None => {
                *progress = Progress {
                    installs: progress.installs.saturating_add(1),
                    ..Progress::default()
                };
            }
        }
    }

    /// Records that an attempt failed for lack of disk space.
    pub(crate) fn set_shortage(&self, shortage: SpaceShortage) {
        self.0.lock().shortage = Some(shortage);
    }

    /// Returns the disk space shortage that blocks the catch-up, if any.
    pub(crate) fn shortage(&self) -> Option<SpaceShortage> {
        self.0.lock().shortage.clone()
    }

    /// Resets the progress once the replica has resumed log replication.
    pub(crate) fn clear(&self) {
        *self.0.lock() = Progress::default();
    }

    /// Returns the status during an attempt or after a failed one, and `None` otherwise.
    pub(crate) fn status(&self, shard: ShardId) -> Option<CatchUpStatus> {
        let progress = self.0.lock();
        if progress.attempt.is_none() && progress.failures == 0 {
            return None;
        }
        let overtaken = || (progress.installs > 0).then(|| OVERTAKEN.to_owned());
        Some(CatchUpStatus {
            shard,
            percent: progress.percent,
            received_bytes: progress.received_bytes,
            remaining_seconds: (progress.attempt.as_ref()).and_then(Attempt::remaining_seconds),
            failures: progress.failures.saturating_add(progress.installs),
            last_error: progress.last_error.clone().or_else(overtaken),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn status(progress: &CatchUpProgress) -> Option<(u8, Option<u64>, u32)> {
        let status = progress.status(ShardId(1))?;
        Some((status.percent, status.remaining_seconds, status.failures))
    }

    #[tokio::test(start_paused = true)]
    async fn estimate_follows_the_rate_and_survives_a_failure() {
        let progress = CatchUpProgress::default();
        assert_eq!(status(&progress), None);
        progress.begin(0, 1_000);
        assert_eq!(status(&progress), Some((0, None, 0)));
        tokio::time::sleep(Duration::from_secs(10)).await;
        progress.advance(0, 250);
        assert_eq!(status(&progress), Some((25, Some(30), 0)));
        for failures in 1..=3 {
            progress.end(Some("broken".to_owned()));
            assert_eq!(status(&progress), Some((25, None, failures)));
            progress.begin(0, 750);
            progress.advance(0, 0);
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        progress.advance(0, 250);
        assert_eq!(status(&progress), Some((50, Some(10), 0)));
        progress.end(None);
        assert_eq!(status(&progress), None);
    }

    #[tokio::test]
    async fn transfers_that_the_log_overtakes_count_as_failures() {
        let progress = CatchUpProgress::default();
        for failures in 0..4 {
            progress.begin(1, 1);
            assert_eq!(status(&progress), Some((0, None, failures)));
            progress.end(None);
        }
        progress.clear();
        progress.begin(1, 1);
        assert_eq!(status(&progress), Some((0, None, 0)));
    }
}
