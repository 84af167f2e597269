//! Retention of a leader's log during a transfer. The replica needs the entries after the transferred state,
//! and without them another transfer.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mailrook_types::ShardId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Time after a transfer in which the consensus engine begins to send entries. From then on it keeps them by
/// itself.
const HANDOVER_TIME: Duration = Duration::from_secs(10);

/// Most that pins let the log grow, as a multiple of its usual limit: all of it is read at a start.
const GROWTH_MAX: u64 = 16;

/// Size of the node's log up to which pins hold. Beyond it the replica gets another, shorter transfer.
pub(crate) fn pinned_log_bytes_max(log_bytes_max: u64, free_bytes: u64) -> u64 {
    (free_bytes / 4).clamp(log_bytes_max, log_bytes_max.saturating_mul(GROWTH_MAX))
}

/// Pins of all groups of a node. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct LogPins(Arc<Mutex<BTreeMap<ShardId, GroupPins>>>);

#[derive(Default)]
struct GroupPins {
    transfers: usize,
    handover_until: Option<Instant>,
}

/// Keeps a group's log from being compacted, until it is dropped.
pub(crate) struct LogPin {
    pins: LogPins,
    shard: ShardId,
}

impl LogPins {
    pub(crate) fn pin(&self, shard: ShardId) -> LogPin {
        self.0.lock().entry(shard).or_default().transfers += 1;
        LogPin {
            pins: self.clone(),
            shard,
        }
    }

    pub(crate) fn is_pinned(&self, shard: ShardId) -> bool {
        self.0.lock().get(&shard).is_some_and(|pins| {
            pins.transfers > 0 || pins.handover_until.is_some_and(|end| Instant::now() < end)
        })
    }
}

impl LogPin {
    /// Ends the pin of a transfer that succeeded, once the consensus engine has taken over.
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
