//! Delays log compaction while the backup archives the log.
//!
//! A healthy archiver is always a few seconds behind, and must not lose those entries just because
//! the log is approaching its size limit. A stalled archiver may cost the backup some recovery
//! points, but must never fill the disk.

use std::{collections::HashMap, time::Duration};

use mailrook_types::ShardId;
use tokio::time::Instant;

/// Time within which a healthy archiver makes progress. It runs at least every 15 seconds.
const PATIENCE: Duration = Duration::from_secs(45);

/// Growth of the log, in percent of its limit, after which archived groups are flushed. A log is
/// compacted only to the last flush, so that flush must come early enough for the archiver to pass it.
const FLUSH_EVERY_PERCENT: u64 = 25;

/// Raft groups whose log compaction is waiting for the backup's log archiver.
#[derive(Debug, Default)]
pub(super) struct ArchiveWaits {
    /// For each group, the last archived entry and the time at which compaction began waiting for
    /// the archiver to pass it.
    waiting: HashMap<ShardId, (u64, Instant)>,
    /// Growth of the log at the last early flush.
    flushed_at_percent: u64,
}

impl ArchiveWaits {
    /// True once each time that the log has grown by [`FLUSH_EVERY_PERCENT`].
    pub(super) fn take_due_flush(&mut self, written_percent: u64) -> bool {
        let is_due = written_percent >= self.flushed_at_percent + FLUSH_EVERY_PERCENT;
        if is_due {
            self.flushed_at_percent = written_percent;
        }
        is_due
    }

    /// True if the group should retain flushed entries that have not been archived yet: always
    /// while the log is less than half full, and up to a full log as long as the archiver makes
    /// progress.
    pub(super) fn keeps(
        &mut self,
        shard: ShardId,
        archived: u64,
        percent_full: u64,
        now: Instant,
    ) -> bool {
        if percent_full < 50 {
            return true;
        }
        let wait = self.waiting.entry(shard).or_insert((archived, now));
        if wait.0 != archived {
            *wait = (archived, now);
        }
        percent_full < 100 && now.duration_since(wait.1) < PATIENCE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_well_filled_log_waits_only_for_an_archive_that_moves() {
        let (mut waits, begun) = (ArchiveWaits::default(), Instant::now());
        let mut keeps = |archived, percent_full, seconds| {
            waits.keeps(ShardId(1), archived, percent_full, begun + Duration::from_secs(seconds))
        };
        assert!(keeps(7, 49, 0) && keeps(7, 49, 1_000));
        assert!(keeps(7, 60, 2_000) && keeps(7, 80, 2_040));
        assert!(keeps(9, 80, 2_050) && keeps(9, 99, 2_090));
        assert!(!keeps(9, 100, 2_090), "the log is full");
        assert!(!keeps(9, 60, 2_100), "the archive stands still");
        assert!(keeps(12, 60, 3_000));
    }
}
