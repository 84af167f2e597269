//! Tracks damage found outside the scrub, until the scrub has repaired it.
//!
//! A read or transfer that encounters damage reports it here, and the replica keeps serving its
//! other data, because the other replicas may be damaged too.

use std::{collections::BTreeSet, sync::OnceLock};

use mailrook_kv::{KeySpace, KvError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{DAMAGED_CHUNKS_MAX, GroupStateStore, OpenMode, suspension::Suspension};

/// Chunk of a body that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DamagedChunk {
    pub(crate) key: Vec<u8>,
    pub(crate) cause: ChunkFault,
}

/// Reason why a chunk cannot be read. `scrub.json` and [`KvError::Damaged`] hold it as text, so the
/// wording is a format.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) enum ChunkFault {
    /// A transfer has passed over the body.
    #[error("a message was already damaged when it was copied to this replica")]
    Lost,
    /// The body is absent although its record exists.
    #[error("a part of an attachment is missing")]
    Missing,
    /// The storage engine cannot read the body.
    #[error("{0}")]
    Corrupt(String),
}

impl From<ChunkFault> for String {
    fn from(fault: ChunkFault) -> String {
        fault.to_string()
    }
}

impl From<String> for ChunkFault {
    fn from(text: String) -> ChunkFault {
        let mut known = [ChunkFault::Lost, ChunkFault::Missing].into_iter();
        known.find(|fault| fault.to_string() == text).unwrap_or(ChunkFault::Corrupt(text))
    }
}

/// Damage, classified by the repair that it needs.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum Damage {
    /// A body chunk is damaged. Rewriting it repairs it, whether the damage is in its blob or in
    /// the SST file that points to it.
    #[error("{}", .0.cause)]
    Chunk(DamagedChunk),
    /// Records other than bodies are damaged. Only a rebuild repairs them.
    #[error("{0}")]
    Table(String),
    /// Damage of an unknown kind, which a scrub pass will locate.
    #[error("{0}")]
    Unlocated(String),
    /// A read failed, but not for damage of stored data. Reopening the tables may cure it.
    #[error("{0}")]
    IoError(String),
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
            (KeySpace::Body, Some(key)) => {
                Damage::Chunk(DamagedChunk { key: key.to_vec(), cause: cause.into() })
            }
            (KeySpace::Body, None) => Damage::Unlocated(cause),
            (KeySpace::Index | KeySpace::Detail, _) => Damage::Table(cause),
        })
    }
}

/// Known damage of a group's state.
pub(crate) struct DamageTracker {
    tracked: Mutex<TrackedDamage>,
    pub(super) suspension: OnceLock<Suspension>,
}

#[derive(Default)]
struct TrackedDamage {
    /// Damage reports that the scrub has not collected yet. Reports beyond the limit are dropped,
    /// because the scrub finds the damage anyway.
    reports: Vec<Damage>,
    needs_repair: bool,
    /// True if the store is open in [`OpenMode::Damaged`], or must be reopened in it.
    is_tolerant: bool,
    /// Damage that the scrub has confirmed, and that only a rebuild repairs.
    table_damage: Option<String>,
    /// Keys of the chunks that every donor declined in the last attempt at a repair.
    unrepairable: BTreeSet<Vec<u8>>,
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
        self.damage.tracked.lock().is_tolerant
    }
}

impl DamageTracker {
    pub(super) fn new(mode: OpenMode) -> DamageTracker {
        let tracker = DamageTracker {
            suspension: OnceLock::new(),
            tracked: Mutex::new(TrackedDamage {
                is_tolerant: mode == OpenMode::Damaged,
                ..TrackedDamage::default()
            }),
        };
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
        let mut tracked = self.tracked.lock();
        if tracked.reports.len() < DAMAGED_CHUNKS_MAX && !tracked.reports.contains(&damage) {
            tracked.reports.push(damage);
        }
        !std::mem::replace(&mut tracked.needs_repair, true)
    }

    /// Takes the reports made since the last call, for the scrub.
    pub(crate) fn take_reports(&self) -> Vec<Damage> {
        std::mem::take(&mut self.tracked.lock().reports)
    }

    /// Records whether the scrub knows of unrepaired damage.
    pub(crate) fn set_scrub_result(&self, has_damage: bool) {
        let mut tracked = self.tracked.lock();
        tracked.needs_repair = has_damage || !tracked.reports.is_empty();
    }

    /// True if reads may fail on this replica, which makes another replica a better leader.
    pub(crate) fn needs_repair(&self) -> bool {
        self.suspension.get().is_some() || self.tracked.lock().needs_repair
    }

    /// Records that RocksDB refuses writes because a compaction encountered damage.
    pub(crate) fn require_tolerance(&self) {
        self.tracked.lock().is_tolerant = true;
    }

    /// Records the damage that needs a rebuild, or that there is none.
    pub(crate) fn set_table_damage(&self, cause: Option<String>) {
        self.tracked.lock().table_damage = cause;
    }

    pub(crate) fn table_damage(&self) -> Option<String> {
        self.tracked.lock().table_damage.clone()
    }

    pub(crate) fn set_unrepairable(&self, keys: BTreeSet<Vec<u8>>) {
        self.tracked.lock().unrepairable = keys;
    }

    /// True if no replica has the data, so that a reader need not wait for its repair.
    pub(crate) fn is_unrepairable(&self, damage: &Damage) -> bool {
        let tracked = self.tracked.lock();
        matches!(damage, Damage::Chunk(chunk) if tracked.unrepairable.contains(&chunk.key))
    }

    /// Resets the tracker after a snapshot is installed. The snapshot may share files with the old
    /// state, so known damage triggers a new scrub pass.
    pub(super) fn state_replaced(&self) {
        let before = std::mem::take(&mut *self.tracked.lock());
        if before.needs_repair {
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

    #[test]
    fn chunk_faults_keep_their_stored_wording() {
        for (text, cause) in [
            ("a message was already damaged when it was copied to this replica", ChunkFault::Lost),
            ("a part of an attachment is missing", ChunkFault::Missing),
            ("Corruption: CRC", ChunkFault::Corrupt("Corruption: CRC".to_owned())),
        ] {
            let golden = format!(r#"{{"key":[7],"cause":"{text}"}}"#);
            let chunk = DamagedChunk { key: vec![7], cause };
            assert_eq!(serde_json::to_string(&chunk).unwrap(), golden);
            assert_eq!(serde_json::from_str::<DamagedChunk>(&golden).unwrap(), chunk);
        }
    }
}
