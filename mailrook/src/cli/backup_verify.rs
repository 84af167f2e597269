//! `mailrook backup verify`: a check that the backups in a place are whole and recent.

use std::{
    collections::BTreeMap,
    io::{IsTerminal, Write},
    num::NonZero,
};

use clap::Args;
use mailrook_admin_cli::{CliError, Context, human_bytes};
use mailrook_backup::{BackupCatalog, SnapshotSummary, Verified, VerifyDepth};
use mailrook_config::TimeSpan;
use mailrook_types::Timestamp;
use serde_json::json;

use super::{
    backup::{is_configured, open, refused},
    restore::{SourceArguments, affected, proof},
};

/// Losses that are printed for one account; `--json` has all.
const LOSSES_SHOWN: usize = 5;

/// Arguments of `mailrook backup verify`.
#[derive(Debug, Args)]
pub struct VerifyArguments {
    #[command(flatten)]
    source: SourceArguments,
    /// Restore so many accounts into memory, chosen at random, and compare them; needs the key
    #[arg(long, value_name = "N")]
    restore: Option<NonZero<u16>>,
    /// Fail if the newest backup is older, as in 2d; for the configured place the default is twice `every`, and 0s is no limit
    #[arg(long, value_name = "DURATION", value_parser = TimeSpan::parse)]
    max_age: Option<TimeSpan>,
}

/// Verifies all files, or restores a sample.
pub fn run(arguments: &VerifyArguments, context: &Context) -> Result<(), CliError> {
    let source = &arguments.source;
    if source.at.is_some() && arguments.restore.is_none() {
        return Err(CliError::Usage(
            "without --restore all backups are read, of whatever time: leave --at out, or say --restore 20 --key backup.key".to_owned(),
        ));
    }
    let catalog = open(source.from.as_deref(), context)?;
    let snapshots = catalog.snapshots().map_err(refused)?;
    let newest = snapshots.last().map(|newest| Timestamp(newest.time_ms));
    let staleness = staleness(newest, arguments.age_limit(context), Timestamp::now());
    if let Some(count) = arguments.restore {
        return proof::run(source, count.get().into(), staleness, context);
    }
    let mut verified = verify_files(&catalog, context)?;
    // The log belongs here, even if the place has lost all signs of an archive.
    if arguments.schedule(context).is_some() {
        verified.problems.extend_from_slice(&verified.gaps);
    }
    let moment = damaged_moment(&verified, &snapshots);
    let affected = match verified.problems.is_empty() {
        true => Ok(None),
        false => affected::find(source, moment, context),
    };
    let problems: Vec<&String> = verified.problems.iter().chain(&staleness).collect();
    let reply = json!({
        "snapshots": verified.snapshots,
        "newest": newest.map(|time| time.rfc3339()),
        "bytes": verified.bytes,
        "problems": problems,
        "affected": affected.as_ref().ok(),
        "affected_error": affected.as_ref().err().map(ToString::to_string),
        "losses": verified.losses,
        "gaps": verified.gaps,
    });
    context.output.print(&reply, || {
        let mut lines: Vec<String> = problems.iter().map(ToString::to_string).collect();
        match (problems.is_empty(), newest) {
            (true, Some(newest)) => lines.push(success_text(&verified, newest)),
            _ if verified.problems.is_empty() => {}
            _ => lines.push(affected_text(&affected, moment)),
        }
        if !verified.losses.is_empty() {
            lines.push("Known damage in older backups, which goes when they expire:".to_owned());
            lines.extend(verified.losses.iter().map(|loss| format!("  {loss}")));
        }
        lines.join("\n")
    });
    let count = match verified.problems.len() {
        0 => return staleness.map_or(Ok(()), |stale| Err(CliError::Refused(stale))),
        1 => "1 problem".to_owned(),
        count => format!("{count} problems"),
    };
    Err(CliError::Refused(match verified.unrecorded {
        None => format!(
            "{count}. The next backup in this place stores again all that the server still has: `mailrook backup create`"
        ),
        Some(cause) => format!(
            "{count}, which the next backup cannot repair unless this runs again with write access: {cause}"
        ),
    }))
}

impl VerifyArguments {
    /// Time between backups, if the place is the configured one.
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

/// The problem of a place that nobody writes to, if this is one.
fn staleness(newest: Option<Timestamp>, limit: Option<TimeSpan>, now: Timestamp) -> Option<String> {
    let Some(newest) = newest else {
        return Some("there is no readable backup in this place".to_owned());
    };
    let limit = limit.filter(|limit| now.saturating_since(newest) > limit.0)?;
    Some(format!(
        "the newest backup, of {}, is older than {limit} (--max-age): `mailrook status` on a server shows why",
        newest.rfc3339()
    ))
}

fn verify_files(catalog: &BackupCatalog, context: &Context) -> Result<Verified, CliError> {
    if let Ok(config) = context.config() {
        catalog.set_rate_limit(config.backup.rate_max.0);
    }
    let shows = !context.output.is_json() && std::io::stderr().is_terminal();
    let progress = |read: u64, all: u64| {
        if shows {
            let (read, all) = (human_bytes(read), human_bytes(all));
            // Nobody minds a line that could not be shown.
            let _ = write!(std::io::stderr(), "\r\x1b[K{read} of {all} read");
        }
    };
    let verified = catalog.verify(VerifyDepth::Contents, &progress);
    if shows {
        let _ = write!(std::io::stderr(), "\r\x1b[K");
    }
    verified.map_err(refused)
}

/// Latest moment that the damage concerns; `None` is the end of the backup.
fn damaged_moment(verified: &Verified, snapshots: &[SnapshotSummary]) -> Option<Timestamp> {
    let moment_ms = verified.damaged_moment_ms.filter(|ms| *ms != i64::MAX)?;
    Some(Timestamp(
        moment_ms.max(snapshots.first()?.first_moment_ms()),
    ))
}

fn success_text(verified: &Verified, newest: Timestamp) -> String {
    format!(
        "{}: {}, the newest of {}, {} read.{}",
        match verified.losses.is_empty() {
            true => "All is whole",
            false => "The newest backup is whole",
        },
        match verified.snapshots {
            1 => "1 backup".to_owned(),
            count => format!("{count} backups"),
        },
        newest.rfc3339(),
        human_bytes(verified.bytes),
        match verified.gaps.is_empty() {
            true => "",
            false =>
                "\nNot every moment between them can be restored: for that, name the place as `to` in [backup].",
        }
    )
}

fn affected_text(
    affected: &Result<Option<BTreeMap<String, Vec<String>>>, CliError>,
    moment: Option<Timestamp>,
) -> String {
    let restore = match moment {
        Some(moment) => format!("A restore to {}", moment.rfc3339()),
        None => "A restore of the latest state".to_owned(),
    };
    let accounts = match affected {
        Ok(Some(accounts)) if accounts.is_empty() => return format!("{restore} loses no mail."),
        Ok(Some(accounts)) => accounts,
        Ok(None) => return "With --key backup.key, this names the affected accounts.".to_owned(),
        Err(error) => return format!("The affected accounts cannot be named: {error}"),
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
