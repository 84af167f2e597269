//! Progress of a merge: one file for each finished step, with its result.
//!
//! A repeated merge skips those steps, because users may have deleted the mail that they added.

use std::{fs, io, path::Path};

use mailrook_admin_api::counted;
use mailrook_cluster::replace_file;
use mailrook_recovery::{MergeOutcome, REVOKED};
use mailrook_types::ShardId;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    error::{RestoreError, failed},
    merge::MergeReport,
};

/// Steps of a merge, and the sum of their results.
pub(crate) struct Steps<'a> {
    pub(crate) folder: &'a Path,
    pub(crate) outcome: MergeOutcome,
}

impl Steps<'_> {
    /// Runs the step `name` once. Its failure is a problem of `item`, unless a retry may succeed. Any
    /// problem saves the tables of `shard`.
    pub(crate) fn run(
        &mut self,
        name: &str,
        item: &str,
        shard: Option<ShardId>,
        work: impl FnOnce(&mut MergeReport) -> Result<(), RestoreError>,
    ) -> Result<(), RestoreError> {
        let report = once(&self.folder.join(name), || {
            let mut report = MergeReport::default();
            let done = work(&mut report);
            report.unless_lost(item, done).map(|_| report)
        })?;
        self.outcome.damaged.extend(shard.filter(|_| !report.is_complete()));
        let queued = counted(report.queued as u64, "queued message", "queued messages");
        let queued = format!("{queued}, now held because the node may have sent it");
        let passwords = report.needs_password.iter().map(|of| format!("the new password of {of}"));
        let lines = (report.problems.into_iter().chain(passwords).chain(report.notes))
            .chain(report.revoked.iter().map(|what| format!("{REVOKED}{what}")))
            .chain(report.not_copied)
            .chain((report.queued > 0).then_some(queued));
        self.outcome.left.extend(lines.map(|line| line.trim_end_matches('.').to_owned()));
        Ok(())
    }
}

/// Returns the result that is stored at `path`. Without a readable one, stores that of `work`.
pub(super) fn once<T: Serialize + DeserializeOwned>(
    path: &Path,
    work: impl FnOnce() -> Result<T, RestoreError>,
) -> Result<T, RestoreError> {
    let stored = fs::read(path).ok().and_then(|json| serde_json::from_slice(&json).ok());
    if let Some(result) = stored {
        return Ok(result);
    }
    let result = work()?;
    let unwritable = |error: io::Error| failed(format!("cannot write {}: {error}", path.display()));
    replace_file(path, &serde_json::to_vec(&result).map_err(failed)?).map_err(unwritable)?;
    Ok(result)
}
