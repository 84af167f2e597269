//! Access to a repository without the secret key.

use std::collections::HashMap;

use mailrook_pacing::BytePacer;

use crate::{
    BackupError, BackupTarget, GroupPosition, SnapshotId, SnapshotSummary, Verified, VerifyDepth,
    omissions::omission_text, rate::new_pacer, repository::Repository, storage,
    timeline::Timelines, verification_mark, verify::verify,
};

/// Lists backups and verifies their integrity.
///
/// Without the secret key, it cannot detect that an attacker has replaced the entire repository,
/// including the signing key.
pub struct BackupCatalog {
    repository: Repository,
    rate: BytePacer,
}

impl BackupCatalog {
    /// Opens the repository at `target`.
    pub fn open(target: &BackupTarget) -> Result<BackupCatalog, BackupError> {
        let repository =
            Repository::open(storage::open(target)?, target).map_err(BackupError::for_reader)?;
        Ok(BackupCatalog { repository, rate: new_pacer() })
    }

    /// Limits the average read rate of verification; 0 means unlimited.
    pub fn set_rate_limit(&self, bytes_per_second: u64) {
        self.rate.set_rate(Some(bytes_per_second));
    }

    /// Lists snapshots, oldest first.
    pub fn snapshots(&self) -> Result<Vec<SnapshotSummary>, BackupError> {
        Ok(self.repository.snapshots(&HashMap::new())?.0)
    }

    /// Returns the last backed-up position and time of each of a group's timelines, oldest first.
    /// `snapshots` is the result of [`BackupCatalog::snapshots`].
    pub fn timeline_ends(
        &self,
        group: u32,
        snapshots: &[SnapshotSummary],
    ) -> Result<Vec<GroupPosition>, BackupError> {
        let log = &self.repository.log(group)?;
        let timelines = Timelines { group, log, snapshots };
        Ok(timelines.ends())
    }

    /// Fails with [`BackupError::Diverged`] if a server has found that it no longer continues the
    /// history in this repository.
    pub fn check_not_diverged(&self) -> Result<(), BackupError> {
        self.repository.check_not_diverged()
    }

    /// Lets the histories that rollbacks have abandoned expire like any backup. Returns their number.
    pub fn dismiss_rollbacks(&self) -> Result<usize, BackupError> {
        let ends = self.abandoned_ends()?;
        ends.iter().try_for_each(|end_ms| self.release_abandoned(*end_ms))?;
        Ok(ends.len())
    }

    /// Ends of the abandoned histories that are kept from pruning, in Unix milliseconds.
    pub fn abandoned_ends(&self) -> Result<Vec<i64>, BackupError> {
        self.repository.abandoned_ends()
    }

    /// Lets one abandoned history expire like any backup.
    pub fn release_abandoned(&self, end_ms: i64) -> Result<(), BackupError> {
        self.repository.release_abandoned(end_ms)
    }

    /// Describes the problem if a snapshot omits data that the servers could not read.
    pub fn omission(&self, id: &SnapshotId) -> Result<Option<String>, BackupError> {
        Ok(self.repository.incomplete_snapshots()?.get(id).map(omission_text))
    }

    /// Records a successful verification in the repository, so that the server that writes the
    /// backups can show it in its status.
    pub fn record_verification(&self, time_ms: i64) -> Result<(), BackupError> {
        verification_mark::replace(&self.repository, time_ms)
    }

    /// Checks the repository, as [`BackupWriter::verify`](crate::BackupWriter::verify) does.
    pub fn verify(
        &self,
        depth: VerifyDepth,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<Verified, BackupError> {
        verify(&self.repository, depth, &self.rate, progress)
    }
}
