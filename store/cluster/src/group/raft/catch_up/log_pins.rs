//! Pins that retain the leader's Raft log during a state transfer. The replica needs the entries
//! that follow the transferred state, or else it needs another transfer.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mailrook_types::ShardId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Grace period after a transfer for openraft to resume replication, after which openraft retains
/// the entries itself.
const HANDOVER_TIME: Duration = Duration::from_secs(10);

/// Maximum size of a pinned log, as a multiple of its normal limit. It is bounded because the
/// entire log is read at startup.
const GROWTH_MAX: u64 = 16;

/// Log size above which pins are ignored. The replica then needs another, shorter transfer.
pub(crate) fn pinned_log_bytes_max(log_bytes_max: u64, free_bytes: u64) -> u64 {
    (free_bytes / 4).clamp(log_bytes_max, log_bytes_max.saturating_mul(GROWTH_MAX))
}

/// Log pins for all groups on a node. Clones share the same pins.
#[derive(Clone, Default)]
pub(crate) struct LogPins(Arc<Mutex<BTreeMap<ShardId, GroupPins>>>);

#[derive(Default)]
struct GroupPins {
    transfers: usize,
    handover_until: Option<Instant>,
}

/// Guard that prevents compaction of a group's log until it is dropped.
pub(crate) struct LogPin {
    pins: LogPins,
    shard: ShardId,
}

impl LogPins {
    pub(crate) fn pin(&self, shard: ShardId) -> LogPin {
        self.0.lock().entry(shard).or_default().transfers += 1;
        LogPin { pins: self.clone(), shard }
    }

    pub(crate) fn is_pinned(&self, shard: ShardId) -> bool {
        self.0.lock().get(&shard).is_some_and(|pins| {
            pins.transfers > 0 || pins.handover_until.is_some_and(|end| Instant::now() < end)
        })
    }
}

impl LogPin {
    /// Releases the pin of a successful transfer, after a grace period for openraft to resume
    /// replication.
    pub(crate) fn hand_over(self) {
        let until = Instant::now() + HANDOVER_TIME;
        let mut pins = self.pins.0.lock();
        pins.entry(self.shard).or_default().handover_until = Some(until);
    }
}

impl Drop for LogPin {
    fn drop(&mut self) {
        self.pins.0.lock().entry(self.shard).or_default().transfers -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pin_outlasts_only_a_successful_transfer() {
        let (pins, shard) = (LogPins::default(), ShardId(1));
        let (first, second) = (pins.pin(shard), pins.pin(shard));
        drop(first);
        assert!(pins.is_pinned(shard) && !pins.is_pinned(ShardId(2)));
        drop(second);
        assert!(!pins.is_pinned(shard));
        pins.pin(shard).hand_over();
        assert!(pins.is_pinned(shard));
        tokio::time::sleep(HANDOVER_TIME).await;
        assert!(!pins.is_pinned(shard));
    }

    #[test]
    fn pinned_log_grows_only_into_free_space() {
        for (free, limit) in [(0, 100), (2_000, 500), (u64::MAX, 1_600)] {
            assert_eq!(pinned_log_bytes_max(100, free), limit, "{free} free");
        }
    }
}
