//! `mailrook backup …`: key generation, and the commands that read a repository without a server.
//! The commands that need a server are in [`mailrook_admin_cli`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::OpenOptions,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
};

use chrono::{DateTime, Local, SecondsFormat};
use clap::{Args, Subcommand};
use mailrook_admin_api::{AdminRequest, S3Access};
use mailrook_admin_cli::{self as admin_cli, CliError, Context, human_bytes, shard_name, table};
use mailrook_backup::{
    BackupCatalog, BackupTarget, Identity, Site, SnapshotSummary, exact_time, find_site, sites,
};
use mailrook_backup_service::{SettingsError, configured_access};
use mailrook_config::BackupConfig;
use mailrook_net::privileges::sync_directory_entry;
use mailrook_types::{ShardId, Timestamp};
use serde_json::json;
use zeroize::Zeroizing;

use super::{
    browse::{self, BrowseArguments},
    verify::{self, VerifyArguments},
};
use crate::{admin_connection::AdminConnection, error::RestoreError};

/// Subcommands of `mailrook backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Generate a backup encryption key
    #[command(
        after_help = "Example:\n  mailrook backup key backup.key\n\nServers get the public key, so they can \
         write backups but not read them. The file contains the secret key: WITHOUT IT \
         NOTHING\nCAN BE RESTORED. Keep it off the servers, in two places: for example in a \
         password manager, and printed in a safe.\nThe keys are compatible with the `age` tool."
    )]
    Key {
        /// File to create for the secret key
        file: PathBuf,
    },
    /// Subcommands that a running server executes.
    #[command(flatten)]
    Running(admin_cli::BackupCommand),
    /// List the backups in a repository
    #[command(
        after_help = "Examples:\n  mailrook backup list                        list the configured \
         repository\n  mailrook backup list --from /mnt/backup\n\nNeeds neither a server nor the \
         key."
    )]
    List(RepositoryArguments),
    /// Check all backups in a repository for missing or corrupt data
    #[command(after_help = "Examples:\n  mailrook backup verify\n  mailrook backup verify --from \
         s3://mail-backup/example.org --max-age 2d\n  mailrook backup verify --restore 20 --key \
         backup.key\n\nReads the entire repository, and needs neither a server nor the key. \
         Damage is recorded, and the next backup repairs it;\nwith --key, the affected accounts \
         are listed. With --restore and the key, a sample of accounts is restored into \
         memory\ninstead, and compared with the digests that the servers recorded. Exits with \
         status 1 if a problem is found.")]
    Verify(VerifyArguments),
    /// List the accounts, mailboxes or messages in a backup
    #[command(
        after_help = "Examples:\n  mailrook backup browse --key backup.key\n  mailrook backup browse alice@example.org --key backup.key --at \"yesterday 14:00\"\n  mailrook backup browse alice@example.org INBOX --key backup.key"
    )]
    Browse(BrowseArguments),
    /// End the warning about a rollback, and let the mail that it lost expire
    #[command(
        after_help = "Example:\n  mailrook backup dismiss-rollback\n\nTo keep that mail, run `mailrook \
         recover --key backup.key` instead. Needs write access to the repository."
    )]
    DismissRollback(RepositoryArguments),
}

/// Arguments that select a backup repository.
#[derive(Debug, Args)]
pub struct RepositoryArguments {
    /// Backup repository: a directory or s3://BUCKET/PREFIX (default: backup.to)
    #[arg(long, value_name = "DIR|s3://…")]
    from: Option<String>,
}

/// Runs a `mailrook backup` subcommand.
pub fn run_backup(command: BackupCommand, context: &Context) -> Result<(), CliError> {
    match command {
        BackupCommand::Key { file } => make_key(file, context),
        BackupCommand::Running(command) => admin_cli::run_backup(command, context),
        BackupCommand::List(arguments) => list(&arguments, context),
        BackupCommand::Verify(arguments) => verify::run(&arguments, context),
        BackupCommand::Browse(arguments) => browse::run(&arguments, context),
        BackupCommand::DismissRollback(arguments) => dismiss_rollback(&arguments, context),
    }
}

fn dismiss_rollback(arguments: &RepositoryArguments, context: &Context) -> Result<(), CliError> {
    let (from, mut ends) = (arguments.from.as_deref(), BTreeSet::new());
    let is_own = |from: &str| context.config().is_ok_and(|own| is_inside(from, &own.backup));
    // First, because the server defers unknown recipients even if the repository is gone.
    if context.is_remote() || from.is_none_or(is_own) {
        match forget_histories(&AdminConnection::new(context.client()?.clone())) {
            Ok(recorded) => ends.extend(recorded),
            Err(error) => context.output.warn(&format!(
                "the server may still wait for `mailrook recover`; repeat this when it runs: {error}"
            )),
        }
    }
    let repository = open(from, context).inspect_err(|_| {
        if !ends.is_empty() {
            context.output.warn("the server has dismissed the rollback, but the backup has not");
        }
    })?;
    ends.extend(repository.abandoned_ends().map_err(refused)?);
    repository.dismiss_rollbacks().map_err(refused)?;
    let count = ends.len();
    let text = match count {
        0 => "There is no rollback to dismiss.",
        _ => "The abandoned history now expires like any backup. The warning ends within a minute.",
    };
    context.output.print(&json!({ "dismissed": count }), || text.to_owned());
    Ok(())
}

/// Forgets the directory's histories without a merge, and returns their ends.
fn forget_histories(server: &AdminConnection) -> Result<Vec<i64>, RestoreError> {
    let (histories, _) = server.histories()?;
    if !histories.is_empty() {
        server.forget_history(None)?;
    }
    Ok(histories.iter().map(|history| history.end_ms).collect())
}

/// Converts an error that a repetition would meet again.
pub fn refused(error: impl std::fmt::Display) -> CliError {
    CliError::Refused(error.to_string())
}

fn make_key(path: PathBuf, context: &Context) -> Result<(), CliError> {
    let identity = Identity::generate().map_err(refused)?;
    let public = identity.recipient().to_string();
    let text = Zeroizing::new(format!(
        "# Secret key of Mailrook backups. Without it nothing can be restored. Keep it off the servers, in two places.\n\
         # created: {}\n# public key: {public}\n{}\n",
        Timestamp::now().rfc3339(),
        *identity.secret_text()
    ));
    // Never overwrite a key file: old backups still need the old key.
    let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
    let mut file = created.map_err(|error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => refused(format!(
            "{} already exists, and may be the key of other backups: specify a new file",
            path.display()
        )),
        _ => refused(format!("cannot write {}: {error}", path.display())),
    })?;
    let written = file
        .write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .and_then(|()| sync_directory_entry(&path));
    written.map_err(|error| refused(format!("cannot write {}: {error}", path.display())))?;
    let reply = json!({ "public_key": public, "file": path });
    context.output.print(&reply, || {
        format!(
            "The secret key is in {0}. WITHOUT IT NOTHING CAN BE RESTORED. Keep it off the \
             servers, in two places: for example in a\npassword manager, and printed in a \
             safe.\n\nServers get the public key, which can encrypt backups but not decrypt \
             them:\n\n  {public}\n\nThe first backup:  mailrook backup create --to /mnt/backup \
             --recipient {0}",
            path.display()
        )
    });
    Ok(())
}

/// Opens a repository for operations that need no key.
pub(super) fn open(from: Option<&str>, context: &Context) -> Result<BackupCatalog, CliError> {
    BackupCatalog::open(&target(from, context)?).map_err(refused)
}

/// Finds the repository of the site that `from` names, or else of the running server's site, or else
/// of the newest site with a snapshot.
pub fn target(from: Option<&str>, context: &Context) -> Result<BackupTarget, CliError> {
    target_at(from, None, context)
}

/// Like [`target`], but prefers a site whose backups cover `at`, a time or a backup's name.
pub(super) fn target_at(
    from: Option<&str>,
    at: Option<&str>,
    context: &Context,
) -> Result<BackupTarget, CliError> {
    let time = at.and_then(|at| admin_cli::point_in_time::parse_time(at, &Local::now()).ok());
    let covers = |snapshot: &SnapshotSummary| match time {
        Some(time) => snapshot.recovery_point_ms() <= time.0,
        None => at.is_none_or(|name| snapshot.id.to_string() == name.trim()),
    };
    let own = || {
        let backup = context.send(AdminRequest::status()).ok()?.backup?;
        backup.last.is_some().then_some(backup.to)
    };
    find_site(&repository(from, context)?, own, covers).map_err(refused)
}

/// Refuses to guess which site is the real one, if `chosen` is among `sites` that have run at once.
pub fn check_unrivalled(chosen: &BackupTarget, sites: &[Site]) -> Result<(), CliError> {
    let Some(chosen) = sites.iter().find(|site| site.target == *chosen) else { return Ok(()) };
    let mut rivals = Vec::from_iter(sites.iter().filter(|site| site.overlaps(chosen)));
    if rivals.is_empty() {
        return Ok(());
    }
    rivals.push(chosen);
    rivals.sort_by_key(|site| &site.path);
    let row =
        |site: &&Site| vec![Timestamp(site.last_ms.unwrap_or(0)).rfc3339(), site.path.clone()];
    Err(refused(format!(
        "these sites have written backups at the same time, so one may be a rehearsal. The first is the \
         original. Select one with --from:\n{}",
        table(&["END", "--from"], &Vec::from_iter(rivals.iter().map(row)), "").trim_end()
    )))
}

/// Describes the sites beside the one in the repository `chosen`; `None` if there are none.
pub fn other_sites(chosen: &BackupTarget) -> Option<String> {
    let location = chosen.split_site().0;
    let mut others = sites(&location).ok()?;
    others.retain(|site| site.target != *chosen);
    let row = |site: &Site| Some(vec![Timestamp(site.last_ms?).rfc3339(), site.path.clone()]);
    let rows = Vec::from_iter(others.iter().filter_map(row));
    (!rows.is_empty()).then(|| {
        let others = table(&["END", "--from"], &rows, "");
        format!("This is the site in {chosen}. {location} also holds:\n{others}")
    })
}

/// Parses the backup location, which defaults to the configured one. It may hold several sites.
pub fn repository(from: Option<&str>, context: &Context) -> Result<BackupTarget, CliError> {
    let (to, s3) = match from {
        Some(from) => {
            // Use the S3 settings from the configuration if there is one, otherwise the standard
            // environment variables.
            let access = context.config().ok();
            let access = access.map(|config| access_to(from, &config.backup));
            let access = access.transpose().map_err(refused)?;
            let from = match from.contains("://") {
                true => from.to_owned(),
                false => std::path::absolute(from).map_err(refused)?.display().to_string(),
            };
            (from, access.unwrap_or_default())
        }
        None if context.is_remote() => {
            let text = "this command reads the repository directly, not through the remote server: \
                 specify it with --from, or run the command on a node";
            return Err(CliError::Usage(text.to_owned()));
        }
        None => {
            let config = context.config()?;
            let access = configured_access(&config.backup).map_err(refused)?;
            let missing = || {
                let text =
                    "backup.to is not set: specify a repository, for example --from /mnt/backup";
                CliError::Usage(text.to_owned())
            };
            (config.backup.to.ok_or_else(missing)?, access)
        }
    };
    mailrook_backup_service::target(&to, &s3).map_err(|error| CliError::Usage(error.to_string()))
}

/// S3 settings for a repository given on the command line. Unless it is the configured repository,
/// `AWS_REGION` overrides the default region, as in `backup create --to`.
fn access_to(place: &str, config: &BackupConfig) -> Result<S3Access, SettingsError> {
    let mut access = configured_access(config)?;
    if !is_inside(place, config) && config.s3_region == BackupConfig::DEFAULT_S3_REGION {
        access.region = None;
    }
    Ok(access)
}

/// True if `place` is the configured location, or a site in it.
fn is_inside(place: &str, config: &BackupConfig) -> bool {
    let location = place.parse::<BackupTarget>().map(|place| place.split_site().0.to_string());
    is_configured(place, config) || location.is_ok_and(|of| is_configured(&of, config))
}

/// True if `place` is the configured repository.
pub(super) fn is_configured(place: &str, config: &BackupConfig) -> bool {
    let to = config.to.as_ref();
    to.is_some_and(|to| to.trim_end_matches('/') == place.trim_end_matches('/'))
}

fn list(arguments: &RepositoryArguments, context: &Context) -> Result<(), CliError> {
    let site = target(arguments.from.as_deref(), context)?;
    let repository = BackupCatalog::open(&site).map_err(refused)?;
    let mut snapshots = repository.snapshots().map_err(refused)?;
    snapshots.sort_by_key(|snapshot| snapshot.time_ms);
    let sum = |snapshot: &SnapshotSummary| -> u64 {
        snapshot.groups.iter().map(|group| group.new_bytes).sum()
    };
    let info = |snapshot: &SnapshotSummary| {
        json!({
            "id": snapshot.id.to_string(),
            "time": Timestamp(snapshot.time_ms).rfc3339(),
            "time_ms": snapshot.time_ms,
            "new_bytes": sum(snapshot),
            "program": snapshot.program,
        })
    };
    let infos: Vec<_> = snapshots.iter().map(info).collect();
    let abandoned = abandoned_timelines(&repository, &snapshots)?;
    let timeline = |(shard, end): &(ShardId, String)| json!({ "shard": shard.0, "end": end });
    let timelines: Vec<_> = abandoned.iter().map(timeline).collect();
    let reply = json!({ "snapshots": infos, "abandoned_timelines": timelines });
    context.output.print(&reply, || {
        let row = |snapshot: &SnapshotSummary| {
            // Print milliseconds: the time may be passed to --at, and there may be no archived log
            // after it.
            let time =
                DateTime::from_timestamp_millis(snapshot.recovery_point_ms()).unwrap_or_default();
            vec![
                time.to_rfc3339_opts(SecondsFormat::Millis, true),
                human_bytes(sum(snapshot)),
                snapshot.id.to_string(),
            ]
        };
        let rows: Vec<_> = snapshots.iter().map(row).collect();
        let mut text = table(&["TIME", "NEW", "NAME"], &rows, "There are no backups yet.");
        if !abandoned.is_empty() {
            let row = |(shard, end): &(ShardId, String)| vec![end.clone(), shard_name(*shard)];
            let rows: Vec<_> = abandoned.iter().map(row).collect();
            text += "\nTimelines abandoned by a recovery or a rollback. To restore the lost mail,\n\
                     pass the latest END of its shards to --at:\n";
            text += &table(&["END", "SHARD"], &rows, "");
        }
        text.extend(other_sites(&site).map(|others| format!("\n{others}")));
        text
    });
    Ok(())
}

/// Returns the shard and last recovery point of each timeline that a recovery has ended. A snapshot
/// follows every recovery, so the logs of the other shards need not be listed.
fn abandoned_timelines(
    repository: &BackupCatalog,
    snapshots: &[SnapshotSummary],
) -> Result<Vec<(ShardId, String)>, CliError> {
    let mut timelines: BTreeMap<u32, BTreeSet<u64>> = BTreeMap::new();
    for group in snapshots.iter().flat_map(|snapshot| &snapshot.groups) {
        let of_group = timelines.entry(group.group).or_default();
        of_group.insert(group.position.timeline());
    }
    let mut abandoned = Vec::new();
    for (group, _) in timelines.iter().filter(|(_, all)| all.len() > 1) {
        let mut ends = repository.timeline_ends(*group, snapshots).map_err(refused)?;
        ends.pop();
        abandoned.extend(ends.iter().map(|end| (end.time_ms, ShardId(*group))));
    }
    abandoned.sort_unstable();
    let row = |(end_ms, shard)| (shard, exact_time(end_ms));
    Ok(abandoned.into_iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use mailrook_config::Config;

    use super::*;

    #[test]
    fn the_default_region_does_not_outrank_the_environment() {
        let region = |backup: &str| {
            let text = format!(
                "hostname = \"m.test\"\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n[backup]\n{backup}"
            );
            let config = Config::parse(&text, Path::new("/etc/mailrook.toml")).unwrap();
            access_to("s3://other", &config.backup).unwrap().region
        };
        assert_eq!(region(""), None);
        assert_eq!(region("s3_region = \"eu\"").as_deref(), Some("eu"));
    }
}
