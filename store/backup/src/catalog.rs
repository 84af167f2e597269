//! The view of a repository for whoever can read its files and has no key.

use std::collections::HashMap;

use crate::{
    BackupError, BackupTarget, SnapshotSummary, Verified, VerifyDepth, rate::RateLimit,
    repository::Repository, storage, verify::verify,
};

/// Lists backups and checks that they are whole.
///
/// Without a key it cannot tell the cluster's signing key from that of somebody who has replaced the whole repository.
pub struct BackupCatalog {
    repository: Repository,
    rate: RateLimit,
}

impl BackupCatalog {
    /// Opens the repository at `target`.
    pub fn open(target: &BackupTarget) -> Result<BackupCatalog, BackupError> {
        let repository =
            Repository::open(storage::open(target)?, target).map_err(BackupError::for_reader)?;
        Ok(BackupCatalog {
            repository,
            rate: RateLimit::default(),
        })
    }

    /// Limits the bytes that the check reads in a second, on average; 0 is without limit.
    pub fn set_rate_limit(&self, bytes_per_second: u64) {
        self.rate.set(Some(bytes_per_second));
    }

    /// Snapshots, the oldest first.
    pub fn snapshots(&self) -> Result<Vec<SnapshotSummary>, BackupError> {
        Ok(self.repository.snapshots(&HashMap::new())?.0)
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
