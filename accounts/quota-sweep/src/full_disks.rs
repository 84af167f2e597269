//! Amount and age of the kept mail that ends to make room on full disks.
//!
//! Space is reclaimed long after the mail has ended, so free space cannot tell when to stop. The
//! sweep ends a ration at a time instead. To take the oldest mail of all accounts first, each pass
//! reports the oldest that is left, and the next one ends mail up to a cutoff shortly after that.

use std::{collections::BTreeSet, time::Duration};

use mailrook_types::{ShardId, Timestamp};
use serde::{Deserialize, Serialize};
use tracing::warn;

/// Interval between rations: five minutes until a body is dropped, and 15 until reclaiming starts.
const RATION_INTERVAL: Duration = Duration::from_secs(20 * 60);
/// Ratio of a message's size to the space that it frees, at worst, because bodies are compressed.
const COMPRESSION_RATIO: u64 = 2;
/// A ration is at least a hundredth of the shards, which reclaim space only from 5 % of garbage.
const RATION_DIVISOR: u64 = 100;
/// Number of steps into which the age of the oldest mail is divided. A pass takes one.
const AGE_STEPS: u32 = 4;

/// Disks that have reached their reserve.
#[derive(Clone, Debug)]
pub struct FullDisks {
    /// Shards on them; `None` on a standalone server, which has all.
    pub shards: Option<BTreeSet<u32>>,
    /// Size of those shards.
    pub stored_bytes: u64,
    /// Space that the fullest disk lacks until it accepts mail again.
    pub missing_bytes: u64,
}

/// Progress of making room. It is stored, because full nodes pass their leaderships on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DiskRelief {
    /// Time of the last ration, and the space that was missing then.
    last_ration: Option<(Timestamp, u64)>,
    /// Size of the kept mail that may still end.
    pub(crate) ration_bytes: u64,
    /// Mail that was deleted up to this time may end.
    pub(crate) cutoff: Option<Timestamp>,
}

impl FullDisks {
    pub(crate) fn has_shard(&self, shard: ShardId) -> bool {
        self.shards.as_ref().is_none_or(|shards| shards.contains(&shard.0))
    }
}

impl DiskRelief {
    /// Grants the next ration if it is due, unless space is already coming back.
    pub(crate) fn observe(&mut self, disks: Option<&FullDisks>, now: Timestamp) {
        self.last_ration.take_if(|(at, _)| disks.is_none() && now.distance(*at) >= RATION_INTERVAL);
        let Some(&FullDisks { stored_bytes, missing_bytes, .. }) = disks else {
            self.ration_bytes = 0;
            return;
        };
        if self.last_ration.is_some_and(|(at, _)| now.distance(at) < RATION_INTERVAL) {
            return;
        }
        let before = self.last_ration.replace((now, missing_bytes));
        if before.is_some_and(|(_, missing_before)| missing_bytes < missing_before / 10 * 9) {
            return;
        }
        let bytes_min = stored_bytes / RATION_DIVISOR;
        self.ration_bytes = missing_bytes.saturating_mul(COMPRESSION_RATIO).max(bytes_min);
        warn!(bytes = self.ration_bytes, "a disk is full: ending the oldest kept mail early");
    }

    /// Sets the cutoff of the next pass from the oldest mail that this one has left.
    pub(crate) fn advance(&mut self, oldest: Option<Timestamp>, now: Timestamp) {
        let step = |oldest: Timestamp| now.saturating_since(oldest) / AGE_STEPS;
        self.cutoff = oldest.map(|oldest| oldest.saturating_add(step(oldest)));
    }
}
