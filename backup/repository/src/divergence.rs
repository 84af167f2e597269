//! Records that keep a rolled-back cluster from mixing two histories in one repository.
//!
//! The files are in `removed`, where all releases ignore names that they do not know.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    ArchivedEntry, BackupError, BackupReader, BackupWriter, NearestRecoveryPoints, SnapshotSummary,
    follows_rollback, latest::unless_damaged, reader::newest_before, recovery_points::position_in,
    repository::Repository, timeline_of,
};

/// Start of the name of an empty file that keeps an abandoned history from being pruned. The time
/// of that history's end follows.
const ABANDONED_PREFIX: &str = "abandoned.";

/// Like [`ABANDONED_PREFIX`], for a file that outlasts the dismissal and keeps nothing.
const ROLLBACK_PREFIX: &str = "rollback.";

/// Time after its end for which an abandoned history is still restored, as listed times are rounded.
const ROUNDING_MS: i64 = 1000;

/// Name of the file that stores the [`SkipCounts`].
const SKIPS_FILE: &str = "removed/skips";

/// Mark of a diverged repository. It holds a [`Claim`], or is empty and so fits on a full disk.
const DIVERGED_FILE: &str = "removed/diverged";

/// Name of the file that stores the [`Generation`].
const GENERATION_FILE: &str = "removed/generation";

/// Counter that a cluster raises in its own state first, and then in the repository. The
/// repository's copy is therefore higher only after a rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    /// Timeline of the group that stores the counter. A quorum recovery can lower the counter.
    pub timeline: u64,
    /// Value of the counter.
    pub number: u64,
}

mailrook_kv::wire_format!(Generation, "generation of the repository");

/// Announcement that a rolled-back cluster will start a new timeline. A running cluster that
/// continues the repository's history objects by removing it. Times are in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Time at which the cluster detected the rollback, which identifies the claimant.
    pub detected_ms: i64,
    /// First and last time at which the claiming process has archived to the repository, if it has.
    pub archived_ms: Option<(i64, i64)>,
}

mailrook_kv::wire_format!(Claim, "claim to the repository");

/// Numbers of times that shards have skipped UIDs. They outlive a second rollback to the same copy,
/// which must skip further than the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkipCounts {
    /// Highest count that any copy of the cluster has chosen.
    pub reserved: u32,
    /// Count of the copy that last started a timeline.
    pub current: u32,
}

mailrook_kv::wire_format!(SkipCounts, "record of skipped UIDs");

fn abandoned_file(end_ms: i64) -> String {
    format!("removed/{ABANDONED_PREFIX}{end_ms}")
}

impl Repository {
    /// See [`BackupWriter::abandoned_ends`].
    pub(crate) fn abandoned_ends(&self) -> Result<Vec<i64>, BackupError> {
        self.marked_times(ABANDONED_PREFIX)
    }

    /// Lists the times in the names of the marks that begin with `prefix`.
    pub(crate) fn marked_times(&self, prefix: &str) -> Result<Vec<i64>, BackupError> {
        let files = self.storage.list("removed")?;
        let ends =
            files.iter().filter_map(|file| file.name.strip_prefix(prefix)?.parse::<i64>().ok());
        Ok(ends.collect())
    }

    /// Ends the hold on an abandoned history, if there is one.
    pub(crate) fn release_abandoned(&self, end_ms: i64) -> Result<(), BackupError> {
        self.storage.remove(&abandoned_file(end_ms))
    }

    /// Fails with [`BackupError::Diverged`] if the repository has the mark.
    pub(crate) fn check_not_diverged(&self) -> Result<(), BackupError> {
        match self.storage.read(DIVERGED_FILE)? {
            Some(_) => Err(self.diverged()),
            None => Ok(()),
        }
    }

    fn diverged(&self) -> BackupError {
        let target = self.target().to_owned();
        BackupError::Diverged { target }
    }
}

impl BackupReader {
    /// Ends of all histories that rollbacks have abandoned, in Unix milliseconds.
    pub fn rollback_ends(&self) -> Result<Vec<i64>, BackupError> {
        self.repository().marked_times(ROLLBACK_PREFIX)
    }

    /// True if a rollback has followed `time_ms`, whether or not backups have resumed.
    pub fn has_rollback_after(&self, time_ms: i64) -> Result<bool, BackupError> {
        let ends = self.rollback_ends()?;
        Ok(ends.iter().any(|end_ms| *end_ms >= time_ms)
            || self.repository().storage.read(DIVERGED_FILE)?.is_some())
    }

    /// End of the abandoned history, if `time_ms` is between it and the next timeline's snapshot.
    pub fn abandoned_end_before(&self, time_ms: i64) -> Result<Option<i64>, BackupError> {
        let snapshots = self.snapshots()?;
        let Some(base) = newest_before(&snapshots, time_ms) else {
            return Ok(None);
        };
        Ok(self.rollback_gap(&snapshots, base, time_ms)?.and_then(|gap| gap.before_ms))
    }

    /// Fails if a rollback had abandoned the history of `base`, the last snapshot before `time_ms`.
    pub(crate) fn check_not_abandoned(
        &self,
        snapshots: &[SnapshotSummary],
        base: &SnapshotSummary,
        time_ms: i64,
    ) -> Result<(), BackupError> {
        let Some(nearest) = self.rollback_gap(snapshots, base, time_ms)? else {
            return Ok(());
        };
        Err(BackupError::NoSnapshot(format!(
            "the backup does not cover that time, because the server's data was rolled back. \
             {nearest}. The first has the mail that the rollback lost"
        )))
    }

    /// Bounds of the period around `time_ms` that a rollback after `base` has left uncovered.
    fn rollback_gap(
        &self,
        snapshots: &[SnapshotSummary],
        base: &SnapshotSummary,
        time_ms: i64,
    ) -> Result<Option<NearestRecoveryPoints>, BackupError> {
        let next = snapshots.iter().find(|of| of.recovery_point_ms() > time_ms);
        let continues_base = next.is_some_and(|next| {
            let mut groups = next.groups.iter();
            groups.all(|of| of.position.timeline() == position_in(base, of.group).timeline())
        });
        if time_ms == i64::MAX || continues_base {
            return Ok(None);
        }
        let period = base.recovery_point_ms()..time_ms.saturating_sub(ROUNDING_MS);
        let ends = self.rollback_ends()?.into_iter();
        let end_ms = ends.filter(|end_ms| period.contains(end_ms)).min();
        Ok(end_ms.map(|end_ms| NearestRecoveryPoints {
            before_ms: Some(end_ms),
            after_ms: next.map(SnapshotSummary::recovery_point_ms),
        }))
    }
}

impl BackupWriter {
    /// Marks the repository as diverged, so that `backup verify` fails. Returns the error to report,
    /// even if the mark cannot be written.
    pub fn mark_diverged(&self) -> BackupError {
        let repository = &self.shared.repository;
        if repository.check_not_diverged().is_ok()
            && let Err(error) = repository.storage.write(DIVERGED_FILE, Bytes::new())
        {
            tracing::warn!(%error, "cannot mark the backup repository as diverged; will retry");
        }
        repository.diverged()
    }

    /// True if the repository is marked as diverged, with or without a claim.
    pub fn is_diverged(&self) -> Result<bool, BackupError> {
        Ok(self.shared.repository.storage.read(DIVERGED_FILE)?.is_some())
    }

    /// Removes the mark, and any claim with it.
    pub fn clear_diverged(&self) -> Result<(), BackupError> {
        self.shared.repository.storage.remove(DIVERGED_FILE)
    }

    /// Claim in the mark, if there is one.
    pub fn claim(&self) -> Result<Option<Claim>, BackupError> {
        let decode = |file: &[u8]| Claim::decode(file).ok();
        unless_damaged(self.shared.repository.read_optional(DIVERGED_FILE, decode))
    }

    /// Marks the repository as diverged, with a claim.
    pub fn record_claim(&self, claim: Claim) -> Result<(), BackupError> {
        self.shared.write_signed(DIVERGED_FILE, claim.encode())
    }

    /// Last recorded counts; zero if the record is missing or damaged.
    pub fn skip_counts(&self) -> Result<SkipCounts, BackupError> {
        let decode = |file: &[u8]| SkipCounts::decode(file).ok();
        let counts = unless_damaged(self.shared.repository.read_optional(SKIPS_FILE, decode))?;
        Ok(counts.unwrap_or_default())
    }

    /// Replaces the recorded counts.
    pub fn record_skip_counts(&self, counts: SkipCounts) -> Result<(), BackupError> {
        self.shared.write_signed(SKIPS_FILE, counts.encode())
    }

    /// Time at which a restore includes everything in the repository, in Unix milliseconds.
    pub fn history_end_ms(&self) -> Result<i64, BackupError> {
        let repository = &self.shared.repository;
        let mut end_ms = unless_damaged(repository.log_end())?.map(|end| end.time_ms);
        end_ms = end_ms.max(self.snapshots()?.last().map(SnapshotSummary::recovery_point_ms));
        let folders = repository.storage.list_folders("logs")?;
        for group in folders.iter().filter_map(|name| name.parse::<u32>().ok()) {
            end_ms = end_ms.max(self.archived_to(group)?.map(|last| last.time_ms));
        }
        Ok(end_ms.unwrap_or(0))
    }

    /// Keeps the end of an abandoned history restorable, until its rollback is dismissed.
    pub fn hold_abandoned(&self, end_ms: i64) -> Result<(), BackupError> {
        let storage = &self.shared.repository.storage;
        storage.write(&format!("removed/{ROLLBACK_PREFIX}{end_ms}"), Bytes::new())?;
        storage.write(&abandoned_file(end_ms), Bytes::new())
    }

    /// Lets an abandoned history expire like any backup.
    pub fn release_abandoned(&self, end_ms: i64) -> Result<(), BackupError> {
        self.shared.repository.release_abandoned(end_ms)
    }

    /// Ends of the abandoned histories that are held, oldest first, in Unix milliseconds.
    pub fn abandoned_ends(&self) -> Result<Vec<i64>, BackupError> {
        self.shared.repository.abandoned_ends()
    }

    /// Archives entries of a replica that is on `timeline`, except those before its last rollback's
    /// timeline: they would be taken for the abandoned entries with the same indexes and terms.
    pub fn archive_on(
        &self,
        group: u32,
        timeline: u64,
        entries: &[ArchivedEntry],
    ) -> Result<(), BackupError> {
        let before =
            |timeline: u64| entries.partition_point(|entry| timeline_of(entry.term) < timeline);
        if before(timeline) == 0 {
            return self.archive(group, entries);
        }
        let log = self.shared.repository.log(group)?;
        let known = log.files().iter().map(|(file, _)| file.last.timeline());
        let rollback = known.chain([timeline]).filter(|of| follows_rollback(*of)).max();
        self.archive(group, &entries[rollback.map_or(0, before)..])
    }

    /// Last recorded generation; `None` if the record is missing or damaged.
    pub fn generation(&self) -> Result<Option<Generation>, BackupError> {
        let decode = |file: &[u8]| Generation::decode(file).ok();
        unless_damaged(self.shared.repository.read_optional(GENERATION_FILE, decode))
    }

    /// Records a generation that the cluster has already stored in its own state.
    pub fn record_generation(&self, generation: Generation) -> Result<(), BackupError> {
        self.shared.write_signed(GENERATION_FILE, generation.encode())
    }

    /// Indexes that any writer last passed to [`BackupWriter::record_all_archived`]; `None` if the
    /// record is missing or damaged.
    pub fn all_archived(&self) -> Result<Option<BTreeMap<u32, u64>>, BackupError> {
        let end = unless_damaged(self.shared.repository.log_end())?;
        Ok(end.map(|end| end.last_entries))
    }
}
