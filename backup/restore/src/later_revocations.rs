//! Access that was revoked after the target time of a cluster's restore, which must not bring it back.
//!
//! Only a server can carry out the requests, so they wait in the restored store for its first start.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use mailrook_cluster::replace_file;
use mailrook_store_api::meta::MetaQuery;
use mailrook_types::Timestamp;

use crate::{
    account_state::DirectoryState,
    error::RestoreError,
    repository::RepositorySource,
    revocations::{AccessComparison, LiveAccess, Revocation},
    source::GroupSource,
};

/// Lists the revocations between the source's target time and the end of its history. Also returns
/// the cause if the later backups cannot be read in full.
pub(crate) fn later_revocations(
    source: &RepositorySource,
) -> Result<(Vec<Revocation>, Option<String>), RestoreError> {
    let compare = |restored: &DirectoryState<'_>, latest: &DirectoryState<'_>| {
        let end_ms = latest.gap.as_ref().map_or(i64::MAX, |gap| gap.position.time_ms);
        let comparison = AccessComparison {
            live: &LiveAccess::read(&|query: &MetaQuery| restored.ask(query))?,
            at_fork: Some(restored),
            at_end: latest,
            fork_time: Some(source.target_time()),
            end_time: Timestamp(end_ms),
        };
        Ok((comparison.revocations()?, latest.gap.as_ref().map(|gap| gap.cause.clone())))
    };
    // After a rollback, the latest directory lacks grants that nobody has revoked.
    let latest = source.abandoned_at().and_then(|end| match end {
        Some(end) => Ok(Some(Box::new(source.at(end)?) as Box<dyn GroupSource>)),
        None => source.latest(),
    });
    let found = latest.and_then(|latest| {
        let Some(latest) = latest else { return Ok((Vec::new(), None)) };
        DirectoryState::salvage(source, |restored| {
            DirectoryState::salvage(&*latest, |latest| compare(restored, latest))
        })
    });
    match found {
        Err(RestoreError::Damaged(why) | RestoreError::Failed(why)) => Ok((Vec::new(), Some(why))),
        found => found,
    }
}

/// File of the revocations that a store's server has yet to repeat.
pub struct PendingRevocations(PathBuf);

impl PendingRevocations {
    /// Locates the file in the directory of a store.
    pub fn in_store(store: &Path) -> PendingRevocations {
        PendingRevocations(store.join("revocations"))
    }

    /// Path of the file.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Reads the revocations; none if there is no file.
    pub fn read(&self) -> io::Result<Vec<Revocation>> {
        match fs::read(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            json => Ok(serde_json::from_slice(&json?)?),
        }
    }

    /// Durably replaces the revocations.
    pub fn write(&self, revocations: &[Revocation]) -> io::Result<()> {
        replace_file(&self.0, &serde_json::to_vec(revocations)?)
    }
}
