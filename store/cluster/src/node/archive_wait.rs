//! Time for which a log waits for a backup's archive before it is compacted.
//!
//! An archive that works is always some seconds behind, and must not lose these entries because the log happens to be
//! well filled. One that stands still costs moments of the backup, and never the disk.

use std::{collections::HashMap, time::Duration};

use mailrook_types::ShardId;
use tokio::time::Instant;

/// Time in which an archive that works has come further: it has a round every 15 seconds.
const PATIENCE: Duration = Duration::from_secs(45);

/// Groups whose compaction waits for the archive.
#[derive(Debug, Default)]
pub(super) struct ArchiveWaits {
    /// Last archived entry, and the time since which the compaction waits at it.
    waiting: HashMap<ShardId, (u64, Instant)>,
}

impl ArchiveWaits {
    /// True if a group keeps flushed entries that come after the last archived one: always while the log is less than half
    /// full, and until it is full as long as the archive comes further.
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
            waits.keeps(
                ShardId(1),
                archived,
                percent_full,
                begun + Duration::from_secs(seconds),
            )
        };
        assert!(keeps(7, 49, 0) && keeps(7, 49, 1_000));
        assert!(keeps(7, 60, 2_000) && keeps(7, 80, 2_040));
        assert!(keeps(9, 80, 2_050) && keeps(9, 99, 2_090));
        assert!(!keeps(9, 100, 2_090), "the log is full");
        assert!(!keeps(9, 60, 2_100), "the archive stands still");
        assert!(keeps(12, 60, 3_000));
    }
}
