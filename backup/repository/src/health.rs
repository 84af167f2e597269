//! Cheap health check of the newest backup. It reads little more than listings, so a server can run
//! it often.

use std::collections::HashSet;

use crate::{
    BackupError, BackupWriter, SnapshotId, damage::DamageMarks, recovery_points::position_in,
    sequence, verify::gap_text,
};

/// Health of the newest backup and of the Raft log archived after it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupHealth {
    /// Readable snapshots, oldest first.
    pub snapshots: Vec<SnapshotId>,
    /// Descriptions of missing files, and of damage that a verification has recorded. The next
    /// snapshot repairs all of them.
    pub problems: Vec<String>,
}

impl BackupWriter {
    /// Files that verification has marked as damaged since the snapshot at `snapshot_ms`. Usually
    /// costs one listing.
    pub fn damage_since(&self, snapshot_ms: i64) -> Result<Vec<String>, BackupError> {
        let marks = DamageMarks::read(&self.shared.repository)?;
        let mut recent = marks.by_file();
        recent.retain(|_, marked_ms| *marked_ms >= snapshot_ms);
        if recent.values().any(|marked_ms| *marked_ms > snapshot_ms) {
            // The mark may carry the time of an earlier snapshot that is dated in the future.
            let snapshots = self.snapshots()?;
            recent.retain(|_, marked_ms| sequence::after(&snapshots, *marked_ms).is_none());
        }
        Ok(recent.into_keys().map(damage_text).collect())
    }

    /// Checks that the files of the newest backup exist, and that no recorded damage awaits repair.
    pub fn health(&self) -> Result<BackupHealth, BackupError> {
        let repository = &self.shared.repository;
        let snapshots = self.snapshots()?;
        let Some(newest) = snapshots.last() else {
            return Ok(BackupHealth::default());
        };
        let marks = DamageMarks::read(repository)?;
        let uses = repository.pack_uses(newest);
        // A snapshot committed during the verification is newer than the mark, but has not repaired
        // the damage.
        let used = uses.iter().flat_map(|uses| &uses.packs);
        let used: HashSet<String> = used.map(|(pack, _)| pack.file()).collect();
        let unrepaired = marks.by_file().into_iter();
        let mut problems: Vec<String> = unrepaired
            .filter(|(file, snapshot_ms)| {
                sequence::after(&snapshots, *snapshot_ms).is_none() || used.contains(*file)
            })
            .map(|(file, _)| damage_text(file))
            .collect();
        match uses {
            Ok(uses) => {
                let stored = repository.stored_packs()?;
                let lost = uses.packs.iter().filter(|(pack, _)| !stored.contains(pack));
                problems.extend(
                    lost.map(|(pack, _)| format!("{} or its index is missing", pack.file())),
                );
            }
            Err(error) if error.is_damage() => problems.push(error.to_string()),
            Err(error) => return Err(error),
        }
        for (group, last) in repository.last_entries(Some(newest))? {
            let (log, from) = (repository.log(group)?, position_in(newest, group));
            let gap = log.gap(from, log.expected_end(from, last));
            problems.extend(gap.map(|gap| gap_text(group, gap)));
        }
        Ok(BackupHealth {
            snapshots: snapshots.into_iter().map(|snapshot| snapshot.id).collect(),
            problems,
        })
    }
}

fn damage_text(file: &str) -> String {
    format!("verification found {file} damaged or missing")
}
