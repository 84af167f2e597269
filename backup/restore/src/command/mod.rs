//! The command line: arguments, output and exit status.

mod account;
mod account_report;
mod affected;
mod archive_wait;
pub mod backup;
mod browse;
pub mod cluster;
mod cluster_plan;
mod domain;
mod mbox;
pub mod progress;

mod selection;
mod source;
mod terminal;
mod trial_restore;
mod verify;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use mailrook_admin_cli::{CliError, Context, deleted_mail, point_in_time};
use mailrook_backup::{BackupCatalog, BackupTarget, Identity, SnapshotId};
use mailrook_config::Config;
use mailrook_types::Timestamp;
use zeroize::Zeroizing;

pub use self::backup::{BackupCommand, run_backup};

use crate::{error::RestoreError, repository::RepositorySource};

/// Maximum size of a key file; enough for several keys and comments.
const KEY_FILE_BYTES_MAX: u64 = 64 << 10;

/// Subcommands of `mailrook restore`.
#[derive(Debug, Subcommand)]
pub enum RestoreCommand {
    /// Restore recently deleted mail, without a backup
    #[command(
        after_help = "Examples:\n  mailrook restore deleted alice@example.org --dry-run\n  mailrook restore \
         deleted alice@example.org --mailbox Projects --since 2h\n\nMail returns to the mailbox that it was \
         in before Trash. Nothing is restored twice."
    )]
    Deleted(deleted_mail::DeletedArguments),
    /// Restore missing mail to an account, leaving existing mail unchanged
    #[command(
        after_help = "Examples:\n  mailrook restore account alice@example.org --key backup.key --at \
         \"yesterday 14:00\" --dry-run\n  mailrook restore account alice@example.org --key \
         backup.key --at \"yesterday 14:00\"\n  mailrook restore account alice@example.org --key \
         backup.key --mailbox Archive --search invoice\n  mailrook restore account \
         alice@example.org --key backup.key --deleted-since \"3 days ago\"\n  mailrook restore \
         account alice@example.org --key backup.key --into bob@example.org --into-mailbox \
         Alice\n\nA removed account is restored with its mail, passwords, quota, aliases, contacts, Sieve scripts, \
         vacation and forwarding.\nMessages now in the trash count as missing;\nmessages moved to another mailbox do not. \
         If interrupted, run the command again: nothing is restored twice."
    )]
    Account(account::AccountArguments),
    /// Restore a domain's accounts, aliases and mail
    #[command(
        after_help = "Example:\n  mailrook restore domain example.org --key backup.key --at \"2026-12-22 14:00\" --dry-run"
    )]
    Domain(domain::DomainArguments),
    /// Restore the entire cluster on new machines, to a point in time
    #[command(
        after_help = "Examples:\n  mailrook restore cluster --from /mnt/backup --key backup.key\n  mailrook \
         restore cluster --from s3://mail-backup/example.org --key backup.key --at \"2026-12-22 \
         14:00\"\n  mailrook serve\n\nThe data directory must be new. Mail, UIDs, passwords, DKIM \
         keys and settings are preserved. Queued mail that may have been\nsent since is put on \
         hold and listed. Nodes of the old cluster are refused; new nodes join as usual.\nIf \
         interrupted, run the command again to resume.\n\nIf one machine is too small, run the \
         command on several at once, with --part 1/4, --part 2/4 and so on.\nThen start the first, \
         and join the others to it."
    )]
    Cluster(cluster::ClusterArguments),
    /// Export mail from a backup as mbox files
    #[command(
        after_help = "Examples:\n  mailrook restore mbox alice@example.org --to export --key backup.key\n  mailrook restore mbox --to export --from /mnt/backup --key backup.key\n\nNeeds no server, and overwrites no file."
    )]
    Mbox(mbox::MboxArguments),
}

/// Arguments that select a backup and a point in time.
#[derive(Debug, Args)]
pub(crate) struct SourceArguments {
    /// Backup repository: a directory or s3://BUCKET/PREFIX (default: backup.to)
    #[arg(long, value_name = "DIR|s3://…")]
    from: Option<String>,
    /// Secret key file created by `mailrook backup key`; use - for standard input
    #[arg(long, value_name = "FILE", env = "MAILROOK_BACKUP_KEY", hide_env_values = true)]
    key: Option<PathBuf>,
    /// Point in time, such as "yesterday 14:00", or a backup name (default: the latest recovery
    /// point)
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
}

/// Creates the data directory for the server's user, and switches the process to that user.
pub type PrepareDataDir = fn(&Config) -> Result<(), CliError>;

/// Runs a restore command. `prepare_data_dir` is called before a cluster restore writes anything.
pub fn run_restore(
    command: RestoreCommand,
    context: &Context,
    prepare_data_dir: PrepareDataDir,
) -> Result<(), CliError> {
    match command {
        RestoreCommand::Deleted(arguments) => deleted_mail::run(arguments, context),
        RestoreCommand::Account(arguments) => account::run(&arguments, context),
        RestoreCommand::Domain(arguments) => domain::run(&arguments, context),
        RestoreCommand::Cluster(arguments) => cluster::run(&arguments, context, prepare_data_dir),
        RestoreCommand::Mbox(arguments) => mbox::run(&arguments, context),
    }
}

impl SourceArguments {
    /// Opens the backup.
    fn open(&self, context: &Context) -> Result<RepositorySource, CliError> {
        self.open_site(&self.target(context)?, context)
    }

    /// Like [`Self::open`], if the site has been looked up already.
    fn open_site(
        &self,
        site: &BackupTarget,
        context: &Context,
    ) -> Result<RepositorySource, CliError> {
        let (identity, until) = (self.identity()?, self.target_time(context)?);
        Ok(RepositorySource::open_beside_server(site, &identity, until, context)?)
    }

    /// Parses `--at` in the local time zone.
    fn target_time(&self, context: &Context) -> Result<Option<Timestamp>, CliError> {
        let at = self.at.as_ref();
        at.map(|text| self.parse_time(text, context)).transpose()
    }

    /// Parses a time, or resolves a backup name to its time.
    fn parse_time(&self, text: &str, context: &Context) -> Result<Timestamp, CliError> {
        let Ok(id) = text.trim().parse::<SnapshotId>() else {
            return point_in_time::parse_time(text, &chrono::Local::now()).map_err(CliError::Usage);
        };
        let snapshots =
            BackupCatalog::open(&self.target(context)?).and_then(|catalog| catalog.snapshots());
        let snapshots = snapshots.map_err(RestoreError::from)?;
        match snapshots.iter().find(|snapshot| snapshot.id == id) {
            Some(snapshot) => Ok(Timestamp(snapshot.recovery_point_ms())),
            None => Err(CliError::Refused(format!(
                "there is no backup {id}: `mailrook backup list` shows them"
            ))),
        }
    }

    fn target(&self, context: &Context) -> Result<BackupTarget, CliError> {
        backup::target_at(self.from.as_deref(), self.at.as_deref(), context)
    }

    /// Reads the secret key.
    fn identity(&self) -> Result<Identity, CliError> {
        let Some(path) = &self.key else {
            return Err(CliError::Usage(
                "the backup is encrypted: specify the secret key file, for example --key \
                 backup.key. That file was created by `mailrook backup key`, and is kept off the \
                 servers"
                    .to_owned(),
            ));
        };
        read_identity(path)
    }
}

/// Reads a secret key from a file, or from standard input for `-`.
pub fn read_identity(path: &Path) -> Result<Identity, CliError> {
    let read = mailrook_net::read_text_file(path, KEY_FILE_BYTES_MAX);
    let text = read.map(Zeroizing::new).map_err(|error| {
        CliError::Refused(format!("cannot read the key in {}: {error}", path.display()))
    })?;
    Identity::parse(&text).map_err(|error| CliError::Refused(error.to_string()))
}

impl From<RestoreError> for CliError {
    fn from(error: RestoreError) -> CliError {
        match error {
            RestoreError::Damaged(text)
            | RestoreError::Refused(text)
            | RestoreError::Failed(text) => CliError::Refused(text),
            RestoreError::Unavailable(text) => CliError::Unreachable(text),
        }
    }
}
