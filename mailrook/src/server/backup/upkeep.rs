//! Work on what is stored: old snapshots go, and all others are read again now and then.

use mailrook_admin_api::BackupPruned;
use mailrook_backup::{Retention, VerifyDepth};
use mailrook_config::BackupConfig;
use mailrook_types::Timestamp;
use tracing::{info, warn};

use super::{order::BackupOrder, records::SnapshotRecord, worker::lower_priority};

/// Problems that are told one by one.
const PROBLEMS_MAX: usize = 5;

/// Removes what is older than configured, or only says what that would free. Blocks.
///
/// # Errors
/// The problem.
pub fn prune(
    order: &BackupOrder,
    config: &BackupConfig,
    is_dry: bool,
) -> Result<BackupPruned, String> {
    const DAY_SECONDS: u64 = 86_400;
    let number = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    let retention = Retention {
        all_days: number(config.keep.0.as_secs().div_ceil(DAY_SECONDS)),
        daily: number(config.keep_daily),
        weekly: number(config.keep_weekly),
        monthly: number(config.keep_monthly),
    };
    // A clock that is wrongly ahead must not age backups.
    let jump = Timestamp(0).saturating_add(Timestamp::unconfirmed_jump());
    let (writer, now_ms) = (order.open()?, Timestamp::now().0 - jump.0);
    let pruned = match is_dry {
        true => writer.plan_prune(&retention, now_ms),
        false => writer.prune(&retention, now_ms),
    };
    let pruned = pruned.map_err(|error| error.to_string())?;
    if !is_dry && (pruned.snapshots > 0 || pruned.bytes > 0) {
        let (snapshots, bytes) = (pruned.snapshots, pruned.bytes);
        info!(to = order.to, snapshots, bytes, "old backups are removed");
    }
    Ok(BackupPruned {
        to: order.to.clone(),
        dry_run: is_dry,
        removed: pruned.snapshots,
        kept: pruned.kept,
        freed_bytes: pruned.bytes,
        later_bytes: pruned.bytes_to_come,
    })
}

/// Reads everything again. Blocks for as long as that takes.
///
/// # Errors
/// The problems, or the reason why it could not be read.
pub fn verify(order: &BackupOrder) -> Result<(), String> {
    lower_priority();
    let verified = order.open()?.verify(VerifyDepth::Contents, &|_, _| {});
    let verified = verified.map_err(|error| error.to_string())?;
    if let Some(losses) = summary(order, &verified.losses) {
        warn!(losses, "older backups are incomplete");
    }
    let mut problems = verified.problems;
    if let Some(cause) = verified.unrecorded {
        problems.insert(
            0,
            format!("the damage cannot be recorded for repair: {cause}"),
        );
    }
    summary(order, &problems).map_or(Ok(()), Err)
}

/// Looks for damage that a new snapshot would repair, `last` being the last one that was made. Blocks.
///
/// # Errors
/// The place cannot be read.
pub fn check(order: &BackupOrder, last: &SnapshotRecord) -> Result<Option<String>, String> {
    let mut health = order.open()?.health().map_err(|error| error.to_string())?;
    if !health.snapshots.iter().any(|id| id.to_string() == last.id) {
        let lost = format!("the last backup, {}, is missing or damaged", last.id);
        health.problems.insert(0, lost);
    }
    Ok(summary(order, &health.problems))
}

/// One line about the problems of a place; `None` without any.
pub fn summary(order: &BackupOrder, problems: &[String]) -> Option<String> {
    let count = match problems.len() {
        0 => return None,
        1 => "1 problem".to_owned(),
        count => format!("{count} problems"),
    };
    let first = problems[..problems.len().min(PROBLEMS_MAX)].join("; ");
    Some(format!(
        "{count} in {}: {first}. `mailrook backup verify` shows all",
        order.to
    ))
}
