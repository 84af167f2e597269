//! `mailrook restore …`: mail back from a backup, and `mailrook backup browse`.
//!
//! These commands read the backup themselves, with the secret key that no server has.

mod account;
mod account_replay;
mod account_report;
mod account_state;
pub mod affected;
mod batch;
pub mod browse;
mod cluster;
mod cluster_import;
mod comparison;
mod deletions;
mod domain;
mod live_account;
mod live_directory;
mod log_replay;
mod losses;
mod lost_bodies;
mod mail_transfer;
mod mbox;
mod moment;
mod offline_commands;
mod progress;
pub mod proof;
mod removed_accounts;
mod repository;
mod routes;
mod selection;
mod shard_rebuild;
mod shard_view;
mod source;
#[cfg(test)]
mod tests;

use std::{
    fs,
    io::{self, Read},
    path::PathBuf,
};

use clap::{Args, Subcommand};
use mailrook_admin_cli::{CliError, Context};
use mailrook_backup::{BackupCatalog, BackupTarget, Identity, SnapshotId};
use mailrook_types::Timestamp;
use zeroize::Zeroizing;

use self::repository::RepositorySource;

/// Longest key file: some keys among comments.
const KEY_FILE_BYTES_MAX: u64 = 64 << 10;

/// Commands that restore.
#[derive(Debug, Subcommand)]
pub enum RestoreCommand {
    /// Bring mail back into an account: what is there stays, what is missing comes back
    #[command(
        after_help = "Examples:\n  mailrook restore account alice@example.org --key backup.key --at \"yesterday 14:00\" --dry-run\n  mailrook restore account alice@example.org --key backup.key --at \"yesterday 14:00\"\n  mailrook restore account alice@example.org --key backup.key --folder Archive --search invoice\n  mailrook restore account alice@example.org --key backup.key --deleted-since \"3 days ago\"\n  mailrook restore account alice@example.org --key backup.key --into bob@example.org --into-folder Alice\n\nA removed account comes back with its mail, passwords, quota and aliases. Messages that were moved to another mailbox since\nare not missing; those in the trash are. Say it again after an interruption: nothing comes back twice."
    )]
    Account(account::AccountArguments),
    /// Bring a domain's accounts, aliases and mail back
    #[command(
        after_help = "Example:\n  mailrook restore domain example.org --key backup.key --at \"2026-12-22 14:00\" --dry-run"
    )]
    Domain(domain::DomainArguments),
    /// Restore everything on a new machine, as it was at a time
    #[command(
        after_help = "Examples:\n  mailrook restore cluster --from /mnt/backup --key backup.key\n  mailrook restore cluster --from s3://mail-backup/example.org --key backup.key --at \"2026-12-22 14:00\"\n  mailrook serve\n\nThe data directory must be new. Mail, UIDs, passwords, DKIM keys and settings are as they were. Outgoing mail that may have\nbeen sent since is held and listed. The nodes of the old cluster are refused; new ones join as usual.\nSay it again after an interruption: it goes on."
    )]
    Cluster(cluster::ClusterArguments),
    /// Export mail from a backup as mbox files
    #[command(
        after_help = "Examples:\n  mailrook restore mbox alice@example.org --to export --key backup.key\n  mailrook restore mbox --to export --from /mnt/backup --key backup.key\n\nNeeds no server, and overwrites no file."
    )]
    Mbox(mbox::MboxArguments),
}

/// Backup to read, and the time that is meant.
#[derive(Debug, Args)]
pub struct SourceArguments {
    /// Folder, or s3://BUCKET/PREFIX; by default the place in the configuration
    #[arg(long, value_name = "DIR|s3://…")]
    pub(super) from: Option<String>,
    /// File with the secret key that `mailrook backup key` has made; - reads it from standard input
    #[arg(
        long,
        value_name = "FILE",
        env = "MAILROOK_BACKUP_KEY",
        hide_env_values = true
    )]
    key: Option<PathBuf>,
    /// Time to go back to, as in "yesterday 14:00", or the name of a backup; by default the end of the backup
    #[arg(long, value_name = "TIME")]
    pub(super) at: Option<String>,
}

/// Runs a command that restores.
pub fn run(command: RestoreCommand, context: &Context) -> Result<(), CliError> {
    match command {
        RestoreCommand::Account(arguments) => account::run_account(&arguments, context),
        RestoreCommand::Domain(arguments) => domain::run(&arguments, context),
        RestoreCommand::Cluster(arguments) => cluster::run(&arguments, context),
        RestoreCommand::Mbox(arguments) => mbox::run(&arguments, context),
    }
}

impl SourceArguments {
    /// Opens the backup.
    fn open(&self, context: &Context) -> Result<RepositorySource, CliError> {
        let (target, identity) = (self.target(context)?, self.identity()?);
        RepositorySource::open_beside_server(&target, &identity, self.moment(context)?, context)
    }

    /// Time to go back to, by the machine's zone.
    fn moment(&self, context: &Context) -> Result<Option<Timestamp>, CliError> {
        let at = self.at.as_ref();
        at.map(|text| self.parse_time(text, context)).transpose()
    }

    /// Parses a time, or looks up that of a backup by its name.
    fn parse_time(&self, text: &str, context: &Context) -> Result<Timestamp, CliError> {
        let Ok(id) = text.trim().parse::<SnapshotId>() else {
            return moment::parse_moment(text, &chrono::Local::now()).map_err(CliError::Usage);
        };
        let snapshots =
            BackupCatalog::open(&self.target(context)?).and_then(|catalog| catalog.snapshots());
        let snapshots = snapshots.map_err(|error| CliError::Refused(error.to_string()))?;
        match snapshots.iter().find(|snapshot| snapshot.id == id) {
            Some(snapshot) => Ok(Timestamp(snapshot.first_moment_ms())),
            None => Err(CliError::Refused(format!(
                "there is no backup {id}: `mailrook backup list` shows them"
            ))),
        }
    }

    fn target(&self, context: &Context) -> Result<BackupTarget, CliError> {
        super::backup::target(self.from.as_deref(), context)
    }

    /// Reads the secret key.
    fn identity(&self) -> Result<Identity, CliError> {
        let Some(path) = &self.key else {
            return Err(CliError::Usage(
                "the backup is encrypted: name the file with its secret key, as in --key backup.key. `mailrook backup key` has made it; it is kept off the servers".to_owned(),
            ));
        };
        let mut text = Zeroizing::new(String::new());
        let read = match path.to_str() {
            Some("-") => io::stdin()
                .take(KEY_FILE_BYTES_MAX)
                .read_to_string(&mut text),
            _ => fs::File::open(path)
                .and_then(|file| file.take(KEY_FILE_BYTES_MAX).read_to_string(&mut text)),
        };
        read.map_err(|error| {
            CliError::Refused(format!(
                "cannot read the key in {}: {error}",
                path.display()
            ))
        })?;
        Identity::parse(&text).map_err(|error| CliError::Refused(error.to_string()))
    }
}
