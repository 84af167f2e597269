//! `mailrook backup verify`: checks that the backups in a repository are intact and recent.

use std::{collections::BTreeMap, num::NonZero, sync::Mutex};

use clap::Args;
use mailrook_admin_cli::{CliError, Context, counted, human_bytes};
use mailrook_backup::{BackupCatalog, BackupError, SnapshotSummary, Verified, VerifyDepth};
use mailrook_config::TimeSpan;
use mailrook_types::Timestamp;
use serde_json::json;

use super::{
    SourceArguments, affected,
    backup::{is_configured, open, refused},
    progress::Progress,
    trial_restore,
};

/// Maximum number of losses printed per account; `--json` lists all.
const LOSSES_SHOWN: usize = 5;

/// Arguments of `mailrook backup verify`.
#[derive(Debug, Args)]
pub struct VerifyArguments {
    #[command(flatten)]
    source: SourceArguments,
    /// Restore this many random accounts into memory and verify them; requires the key
    #[arg(long, value_name = "N")]
    restore: Option<NonZero<u16>>,
    /// Fail if the newest backup is older than this, such as 2d; 0s disables the check (default for
    /// the configured repository: twice backup.every)
    #[arg(long, value_name = "DURATION", value_parser = TimeSpan::parse)]
    max_age: Option<TimeSpan>,
}

/// Verifies all files in the repository, or test-restores a sample of accounts.
pub fn run(arguments: &VerifyArguments, context: &Context) -> Result<(), CliError> {
    let source = &arguments.source;
    if source.at.is_some() && arguments.restore.is_none() {
        return Err(CliError::Usage(
            "--at requires --restore, because a full verification reads all backups: omit --at, \
             or add --restore 20 --key backup.key"
                .to_owned(),
        ));
    }
    let catalog = open(source.from.as_deref(), context)?;
    let snapshots = catalog.snapshots().map_err(refused)?;
    let newest = snapshots.last().map(|newest| Timestamp(newest.time_ms));
    let divergence = match catalog.check_not_diverged() {
        Ok(()) => None,
        Err(error @ BackupError::Diverged { .. }) => Some(error.to_string()),
        Err(error) => return Err(refused(error)),
    };
    let omission = match snapshots.last().filter(|_| source.at.is_none()) {
        Some(newest) => catalog.omission(&newest.id).map_err(refused)?,
        None => None,
    };
    let is_complete = omission.is_none();
    let staleness = (divergence.clone())
        .or_else(|| staleness(newest, arguments.age_limit(context), Timestamp::now()))
        .or(omission.map(|text| format!("{text}: run `mailrook recover --key backup.key`")));
    if let Some(count) = arguments.restore {
        return trial_restore::run(source, count.get().into(), staleness, context);
    }
    let mut verified = verify_files(&catalog, context)?;
    // The configured repository must have an archived log, even if all traces of it are lost.
    if arguments.schedule(context).is_some() {
        verified.problems.extend_from_slice(&verified.gaps);
    }
    let target_time = damaged_time(&verified, &snapshots);
    let affected = match is_complete && verified.problems.is_empty() {
        true => Ok(None),
        false => affected::find(source, target_time, context),
    };
    let problems: Vec<&String> = verified.problems.iter().chain(&staleness).collect();
    // Verification must also work without write access.
    let is_recorded =
        problems.is_empty() && catalog.record_verification(Timestamp::now().0).is_ok();
    let reply = json!({
        "snapshots": verified.snapshots,
        "newest": newest.map(|time| time.rfc3339()),
        "bytes": verified.bytes,
        "problems": problems,
        "affected": affected.as_ref().ok(),
        "affected_error": affected.as_ref().err().map(ToString::to_string),
        "losses": verified.losses,
        "gaps": verified.gaps,
        "recorded": is_recorded,
    });
    context.output.print(&reply, || {
        let mut lines: Vec<String> = problems.iter().map(ToString::to_string).collect();
        match (problems.is_empty(), newest) {
            (true, Some(newest)) => lines.push(success_text(&verified, newest)),
            _ if is_complete && verified.problems.is_empty() => {}
            _ => lines.push(affected_text(&affected, target_time)),
        }
        if !verified.losses.is_empty() {
            lines.push("Known damage in older backups, reported until they expire:".to_owned());
            lines.extend(verified.losses.iter().map(|loss| format!("  {loss}")));
        }
        lines.join("\n")
    });
    // No backup repairs the repository while it is diverged.
    if let Some(divergence) = divergence {
        return Err(CliError::Refused(divergence));
    }
    if verified.problems.is_empty() {
        return staleness.map_or(Ok(()), |stale| Err(CliError::Refused(stale)));
    }
    let count = counted(verified.problems.len() as u64, "problem", "problems");
    Err(CliError::Refused(match verified.unrecorded {
        None => format!(
            "{count}. The next backup to this repository rewrites all affected data that the \
             server still has: `mailrook backup create`"
        ),
        Some(cause) => format!(
            "{count}, which the next backup cannot repair unless this command is run again with \
             write access: {cause}"
        ),
    }))
}

impl VerifyArguments {
    /// Returns the backup interval, if the repository being verified is the configured one.
    fn schedule(&self, context: &Context) -> Option<TimeSpan> {
        let config = context.config().ok()?.backup;
        let from = self.source.from.as_deref();
        let applies = from.is_none_or(|from| is_configured(from, &config));
        applies.then_some(TimeSpan(config.every.0))
    }

    fn age_limit(&self, context: &Context) -> Option<TimeSpan> {
        let scheduled = || {
            let every = self.schedule(context)?;
            self.source.at.is_none().then(|| TimeSpan(every.0 * 2))
        };
        let limit = self.max_age.or_else(scheduled);
        limit.filter(|limit| !limit.0.is_zero())
    }
}

/// Returns an error message if there is no backup, or the newest is older than `limit`.
fn staleness(newest: Option<Timestamp>, limit: Option<TimeSpan>, now: Timestamp) -> Option<String> {
    let Some(newest) = newest else {
        return Some("there is no readable backup in this repository".to_owned());
    };
    let limit = limit.filter(|limit| now.saturating_since(newest) > limit.0)?;
    Some(format!(
        "the newest backup, from {}, is older than {limit} (--max-age): `mailrook status` on a server shows why",
        newest.rfc3339()
    ))
}

fn verify_files(catalog: &BackupCatalog, context: &Context) -> Result<Verified, CliError> {
    if let Ok(config) = context.config() {
        catalog.set_rate_limit(config.backup.rate_max.0);
    }
    let progress = Mutex::new(Progress::new(context));
    let show = |read: u64, all: u64| {
        if let Ok(progress) = progress.lock() {
            progress.show(&format!("{} of {} read", human_bytes(read), human_bytes(all)));
        }
    };
    catalog.verify(VerifyDepth::Contents, &show).map_err(refused)
}

/// Latest point in time that the damage affects; `None` means the latest recovery point.
fn damaged_time(verified: &Verified, snapshots: &[SnapshotSummary]) -> Option<Timestamp> {
    let affected_ms = verified.damaged_time_ms.filter(|ms| *ms != i64::MAX)?;
    Some(Timestamp(affected_ms.max(snapshots.first()?.recovery_point_ms())))
}

fn success_text(verified: &Verified, newest: Timestamp) -> String {
    format!(
        "{}: {}, the newest from {}, {} read.{}",
        match verified.losses.is_empty() {
            true => "All backups are intact",
            false => "The newest backup is intact",
        },
        counted(verified.snapshots, "backup", "backups"),
        newest.rfc3339(),
        human_bytes(verified.bytes),
        match verified.gaps.is_empty() {
            true => "",
            false =>
                "\nNot every point in time between backups can be restored: to enable that, set \
                 backup.to to this repository.",
        }
    )
}

fn affected_text(
    affected: &Result<Option<BTreeMap<String, Vec<String>>>, CliError>,
    target_time: Option<Timestamp>,
) -> String {
    let restore = match target_time {
        Some(target_time) => format!("A restore to {}", target_time.rfc3339()),
        None => "A restore of the latest state".to_owned(),
    };
    let accounts = match affected {
        Ok(Some(accounts)) if accounts.is_empty() => return format!("{restore} loses no mail."),
        Ok(Some(accounts)) => accounts,
        Ok(None) => return "Add --key backup.key to list the affected accounts.".to_owned(),
        Err(error) => return format!("The affected accounts cannot be determined: {error}"),
    };
    let mut text = format!("{restore} is incomplete for:");
    for (account, losses) in accounts {
        text += &format!("\n  {account}");
        for loss in losses.iter().take(LOSSES_SHOWN) {
            text += &format!("\n    {loss}");
        }
        if losses.len() > LOSSES_SHOWN {
            text += &format!("\n    and {} more", losses.len() - LOSSES_SHOWN);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_or_absent_backup_is_a_problem() {
        const DAY_MS: i64 = 86_400_000;
        let (made, limit) = (Some(Timestamp(0)), TimeSpan::parse("2d").ok());
        assert_eq!(staleness(made, limit, Timestamp(2 * DAY_MS)), None);
        let stale = staleness(made, limit, Timestamp(2 * DAY_MS + 1)).unwrap();
        assert!(stale.contains("older than 2d"), "{stale}");
        assert_eq!(staleness(made, None, Timestamp(999 * DAY_MS)), None);
        assert!(staleness(None, None, Timestamp(0)).is_some());
    }
}
