//! Repository maintenance: pruning and periodic verification.

use mailrook_admin_api::BackupPruned;
use mailrook_backup::{Retention, VerifyDepth, later_sites};
use mailrook_config::BackupConfig;
use mailrook_types::{Timestamp, millis};
use tracing::{info, warn};

use super::{error::TaskError, job::BackupJob, records::SnapshotRecord, worker::lower_priority};

/// Maximum number of problems listed individually.
const PROBLEMS_MAX: usize = 5;

/// Time for which another site is reported after its last write.
const RIVAL_REPORTED_MS: i64 = 86_400_000;

/// Prunes according to the configured retention, or only reports what that would free. Blocks.
///
/// # Errors
/// Fails if the repository cannot be read or changed.
pub fn prune(
    job: &BackupJob,
    config: &BackupConfig,
    is_dry: bool,
) -> Result<BackupPruned, TaskError> {
    const DAY_SECONDS: u64 = 86_400;
    let number = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    let retention = Retention {
        all_days: number(config.keep.0.as_secs().div_ceil(DAY_SECONDS)),
        daily: number(config.keep_daily),
        weekly: number(config.keep_weekly),
        monthly: number(config.keep_monthly),
    };
    // A clock that has wrongly jumped ahead must not expire backups.
    let jump_ms = millis(Timestamp::unconfirmed_jump());
    let (writer, now_ms) = (job.open()?, Timestamp::now().0 - jump_ms);
    let pruned = match is_dry {
        true => writer.plan_prune(&retention, now_ms),
        false => writer.prune(&retention, now_ms),
    }?;
    if !is_dry && (pruned.snapshots > 0 || pruned.bytes > 0) {
        let (snapshots, bytes) = (pruned.snapshots, pruned.bytes);
        info!(to = job.to, snapshots, bytes, "pruned old backups");
    }
    Ok(BackupPruned {
        to: job.to.clone(),
        dry_run: is_dry,
        removed: pruned.snapshots,
        kept: pruned.kept,
        freed_bytes: pruned.bytes,
        later_bytes: pruned.bytes_to_come,
    })
}

/// Reads and verifies the entire repository. Blocks until done.
///
/// # Errors
/// Returns the problems found, or the reason why the repository could not be read.
pub fn verify(job: &BackupJob) -> Result<(), TaskError> {
    lower_priority();
    let verified = job.open()?.verify(VerifyDepth::Contents, &|_, _| {})?;
    if let Some(losses) = summary(job, &verified.losses) {
        warn!(losses, "older backups are incomplete");
    }
    let mut problems = verified.problems;
    if let Some(cause) = verified.unrecorded {
        problems.insert(0, format!("the damage cannot be recorded for repair: {cause}"));
    }
    summary(job, &problems).map_or(Ok(()), |found| Err(TaskError::Damaged(found)))
}

/// Result of a periodic health check of the backup repository.
pub struct RepositoryCheck {
    /// Damage that a new snapshot would repair.
    pub damage: Option<String>,
    /// Time of the last successful `backup verify`, in Unix milliseconds.
    pub verified_ms: Option<i64>,
    /// Report of a later site that writes to the same location.
    pub rival: Option<String>,
}

/// Checks for damage that a new snapshot would repair. `last` is the most recent snapshot. Blocks.
///
/// # Errors
/// Fails if the repository cannot be read.
pub fn check(job: &BackupJob, last: &SnapshotRecord) -> Result<RepositoryCheck, TaskError> {
    let writer = job.open()?;
    let mut health = writer.health()?;
    if !health.snapshots.iter().any(|id| id.to_string() == last.id) {
        let lost = format!("the last backup, {}, is missing or damaged", last.id);
        health.problems.insert(0, lost);
    }
    let verified_ms = writer.last_verification(Timestamp::now().0)?;
    // The other site's files are no concern of this check.
    let later = later_sites(&job.target()?, Timestamp::now().0 - RIVAL_REPORTED_MS);
    let rival = later.unwrap_or_default().first().map(|site| {
        format!(
            "another site, such as a rehearsal, has written to {} within the last day, so a restore needs \
             --from. Unset `backup.to` there if it is one",
            site.path
        )
    });
    Ok(RepositoryCheck { damage: summary(job, &health.problems), verified_ms, rival })
}

/// One-line summary of a repository's problems; `None` if there are none.
pub fn summary(job: &BackupJob, problems: &[String]) -> Option<String> {
    let count = match problems.len() {
        0 => return None,
        1 => "1 problem".to_owned(),
        count => format!("{count} problems"),
    };
    let first = problems[..problems.len().min(PROBLEMS_MAX)].join("; ");
    Some(format!("{count} in {}: {first}. `mailrook backup verify` lists all problems", job.to))
}
