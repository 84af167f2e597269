//! A check of the newest backup that reads little but listings, so that a server can repeat it often.

use std::collections::HashSet;

use crate::{
    BackupError, BackupWriter, SnapshotId, damage::DamageMarks, moments::position_in,
    verify::gap_text,
};

/// State of the newest backup and the log after it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupHealth {
    /// Snapshots that can be read, the oldest first.
    pub snapshots: Vec<SnapshotId>,
    /// Missing files, and damage that a verification has recorded. A new snapshot repairs all of them.
    pub problems: Vec<String>,
}

impl BackupWriter {
    /// Files that a verification has found damaged since the snapshot of this time was made. Costs one listing.
    pub fn damage_since(&self, snapshot_ms: i64) -> Result<Vec<String>, BackupError> {
        let marks = DamageMarks::read(&self.shared.repository)?;
        let recent = marks
            .by_file()
            .into_iter()
            .filter(|(_, time)| *time >= snapshot_ms);
        Ok(recent.map(|(file, _)| damage_text(file)).collect())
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
        // A snapshot that was committed during the verification is newer than the mark, and has repaired nothing.
        let used = uses.iter().flat_map(|uses| &uses.packs);
        let used: HashSet<String> = used.map(|(pack, _)| pack.file()).collect();
        let unrepaired = marks.by_file().into_iter();
        let mut problems: Vec<String> = unrepaired
            .filter(|(file, snapshot_ms)| *snapshot_ms >= newest.time_ms || used.contains(*file))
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
            let gap = repository.log(group)?.gap(position_in(newest, group), last);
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
