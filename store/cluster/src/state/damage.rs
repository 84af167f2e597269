//! Tracks damage found outside the scrub, until the scrub has repaired it.
//!
//! A read, transfer or compaction that encounters damage reports it here and never stops the
//! replica, because it cannot know whether the other replicas are intact. Only the scrub stops a
//! replica for replacement, after checking with the other replicas.

use std::time::Duration;

use mailrook_kv::{KeySpace, KvError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::Instant;

use super::{DAMAGED_CHUNKS_MAX, GroupStateStore, OpenMode};

/// Chunk of a body that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DamagedChunk {
    pub(crate) key: Vec<u8>,
    pub(crate) cause: String,
}

/// Damage, classified by the repair that it needs.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum Damage {
    /// A body chunk is damaged. Rewriting it repairs it, whether the damage is in its blob or in
    /// the SST file that points to it.
    #[error("{}", .0.cause)]
    Chunk(DamagedChunk),
    /// Records other than bodies are damaged. Only replacing the replica repairs them.
    #[error("{0}")]
    Table(String),
    /// Damage of an unknown kind, which a scrub pass will locate.
    #[error("{0}")]
    Unlocated(String),
}

impl Damage {
    /// Classifies the error from a lookup of `key`, or from a scan if `key` is `None`. Returns
    /// `None` if the error is not damage.
    pub(crate) fn of_read(space: KeySpace, key: Option<&[u8]>, error: &KvError) -> Option<Damage> {
        let KvError::Damaged(cause) = error else {
            return None;
        };
        let cause = cause.clone();
        Some(match (space, key) {
            (KeySpace::Body, Some(key)) => Damage::Chunk(DamagedChunk {
                key: key.to_vec(),
                cause,
            }),
            (KeySpace::Body, None) => Damage::Unlocated(cause),
            (KeySpace::Index | KeySpace::Detail, _) => Damage::Table(cause),
        })
    }
}

/// Known damage of a group's state.
pub(crate) struct DamageTracker(Mutex<TrackedDamage>);

#[derive(Default)]
struct TrackedDamage {
    /// Damage reports that the scrub has not collected yet. Reports beyond the limit are dropped,
    /// because the scrub finds the damage anyway.
    reports: Vec<Damage>,
    needs_repair: bool,
    /// True if the store is open in [`OpenMode::Damaged`].
    is_tolerant: bool,
    /// Time at which the store first refused a write because a compaction had encountered damage.
    read_only_since: Option<Instant>,
}

impl GroupStateStore {
    /// Reports damage that a reader encountered to the scrub.
    pub(crate) fn report_damage(&self, damage: Damage) {
        let cause = damage.to_string();
        if self.damage.report(damage) {
            tracing::error!(shard = %self.shard, cause, "found damaged data; the scrub will repair it if another replica has it; check the disk");
        }
    }

    /// True if the state needs [`OpenMode::Damaged`], or was opened in it.
    pub(crate) fn is_damaged(&self) -> bool {
        let tracked = self.damage.0.lock();
        tracked.is_tolerant || tracked.read_only_since.is_some()
    }
}

impl DamageTracker {
    pub(super) fn new(mode: OpenMode) -> DamageTracker {
        let tracker = DamageTracker(Mutex::new(TrackedDamage {
            is_tolerant: mode == OpenMode::Damaged,
            ..TrackedDamage::default()
        }));
        if mode == OpenMode::Damaged {
            tracker.report(Damage::Unlocated(
                "the database was already damaged when it was opened".to_owned(),
            ));
        }
        tracker
    }

    /// Reports damage to the scrub. Returns true if the replica was not already known to be
    /// damaged.
    pub(crate) fn report(&self, damage: Damage) -> bool {
        let mut tracked = self.0.lock();
        if tracked.reports.len() < DAMAGED_CHUNKS_MAX && !tracked.reports.contains(&damage) {
            tracked.reports.push(damage);
        }
        !std::mem::replace(&mut tracked.needs_repair, true)
    }

    /// Takes the reports made since the last call, for the scrub.
    pub(crate) fn take_reports(&self) -> Vec<Damage> {
        std::mem::take(&mut self.0.lock().reports)
    }

    /// Records whether the scrub knows of unrepaired damage.
    pub(crate) fn set_scrub_result(&self, has_damage: bool) {
        let mut tracked = self.0.lock();
        tracked.needs_repair = has_damage || !tracked.reports.is_empty();
    }

    /// True if reads may fail on this replica, which makes another replica a better leader.
    pub(crate) fn needs_repair(&self) -> bool {
        self.0.lock().needs_repair
    }

    /// Records damage that made a write fail.
    pub(super) fn check_write<T>(&self, written: Result<T, KvError>) -> Result<T, KvError> {
        if matches!(written, Err(KvError::Damaged(_))) {
            let mut tracked = self.0.lock();
            if !tracked.is_tolerant {
                tracked.read_only_since.get_or_insert_with(Instant::now);
            }
        }
        written
    }

    /// Time for which the store has been refusing writes because of damage. It accepts writes again
    /// once it is reopened in [`OpenMode::Damaged`].
    pub(crate) fn read_only_for(&self) -> Option<Duration> {
        self.0.lock().read_only_since.map(|since| since.elapsed())
    }

    /// Resets the tracker after a snapshot is installed. The snapshot may share files with the old
    /// state, so known damage triggers a new scrub pass.
    pub(super) fn state_replaced(&self) {
        let before = std::mem::take(&mut *self.0.lock());
        if before.needs_repair || before.read_only_since.is_some() {
            self.report(Damage::Unlocated(
                "the database was damaged before a snapshot replaced it, and the two may share files".to_owned(),
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_needs_repair_until_the_scrub_has_taken_and_resolved_it() {
        let tracker = DamageTracker::new(OpenMode::Existing);
        let damage = Damage::Table("a block".to_owned());
        assert!(tracker.report(damage.clone()));
        assert!(!tracker.report(damage.clone()));
        tracker.set_scrub_result(false);
        assert!(tracker.needs_repair());
        assert_eq!(tracker.take_reports(), [damage]);
        tracker.set_scrub_result(false);
        assert!(!tracker.needs_repair());
    }
}
