//! `mailrook backup create` and `mailrook backup prune`

use std::{
    env,
    io::{self, IsTerminal, Write},
    path::Path,
    time::Duration,
};

use clap::{Args, Subcommand};
use mailrook_admin_api::{
    AdminClient, AdminClientError, AdminRequest, BackupDestination, BackupOutcome, BackupRun,
    BackupSnapshot, S3Access, Secret,
};
use tokio::time::Instant;

use super::{CliError, Context, output::human_bytes};

/// Bounds of the progress polling interval, which is a twentieth of the elapsed time.
const LOOK_PAUSE_MIN: Duration = Duration::from_millis(10);
const LOOK_PAUSE_MAX: Duration = Duration::from_millis(300);

/// Time without a response from the server after which the command stops waiting.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// Prefix of the public key line in a key file, as `age-keygen` writes it.
const PUBLIC_KEY: &str = "# public key: ";

/// Backup commands that need a running server.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Back up the running server now
    #[command(
        after_help = "Examples:\n  mailrook backup create                                       to the \
         configured repository\n  mailrook backup create --to /mnt/backup --recipient \
         backup.key\n  mailrook backup create --to s3://mail-backup/example.org --recipient \
         age1…\n\nThe first backup is a full one; later backups to the same repository are \
         incremental. A directory should be on a separate\ndisk, and must be writable by the \
         server's user. S3 credentials are read from AWS_ACCESS_KEY_ID, \
         AWS_SECRET_ACCESS_KEY,\nAWS_ENDPOINT_URL and AWS_REGION, or else from [backup] in the \
         configuration.\nCtrl-C only stops waiting; the backup continues."
    )]
    Create(CreateArguments),
    /// Remove backups beyond the configured retention; this also runs after each scheduled backup
    #[command(
        after_help = "Examples:\n  mailrook backup prune --dry-run                 show what would be removed, \
         and its size\n  mailrook backup prune --from /mnt/backup        prune a repository of \
         `backup create --to`\n\nRetention is set by keep, keep_daily, keep_weekly and \
         keep_monthly in [backup]. Data that only removed backups referenced\nis deleted a day \
         later, because a running backup may still need it."
    )]
    Prune(PruneArguments),
}

/// Arguments of `mailrook backup prune`.
#[derive(Debug, Args)]
pub struct PruneArguments {
    /// Backup repository: a directory or s3://BUCKET/PREFIX; by default the configured one
    #[arg(long, value_name = "DIR|s3://…")]
    from: Option<String>,
    /// Only show what would be removed
    #[arg(long)]
    dry_run: bool,
}

/// Arguments of `mailrook backup create`.
#[derive(Debug, Args)]
pub struct CreateArguments {
    /// Backup repository: a directory or s3://BUCKET/PREFIX; by default the configured one
    #[arg(long, value_name = "DIR|s3://…")]
    to: Option<String>,
    /// Public key to encrypt the backup to, or a key file from `mailrook backup key`; may be
    /// repeated
    #[arg(long, value_name = "KEY|FILE", requires = "to")]
    recipient: Vec<String>,
    /// Initialize a new backup repository if the existing one is missing, for example after a disk
    /// was replaced
    #[arg(long)]
    init: bool,
}

/// Runs a `mailrook backup` subcommand.
pub fn run_backup(command: BackupCommand, context: &Context) -> Result<(), CliError> {
    match command {
        BackupCommand::Create(arguments) => create(arguments, context),
        BackupCommand::Prune(arguments) => prune(arguments, context),
    }
}

fn prune(arguments: PruneArguments, context: &Context) -> Result<(), CliError> {
    let destination = arguments.from.map(|from| {
        Ok::<_, CliError>(BackupDestination {
            to: repository(from, context)?,
            recipients: Vec::new(),
            s3: s3_access(),
        })
    });
    let call = AdminRequest::backup_prune(destination.transpose()?, arguments.dry_run);
    let pruned = context.send(call)?;
    context.output.print(&pruned, || {
        let (freed, later) = (human_bytes(pruned.freed_bytes), human_bytes(pruned.later_bytes));
        let (removed, kept, to) = (pruned.removed, pruned.kept, &pruned.to);
        match pruned.dry_run {
            true => format!(
                "Of {} backups in {to}, {removed} would be removed.\nThat frees {freed} at once, \
                 and another {later} of unreferenced data within days.",
                removed + kept
            ),
            false => format!(
                "Removed {removed} backups in {to}; {kept} are left.\nFreed {freed}; later runs \
                 will free another {later} within days.",
            ),
        }
    });
    Ok(())
}

fn create(arguments: CreateArguments, context: &Context) -> Result<(), CliError> {
    let destination = arguments.to.map(|to| {
        Ok::<_, CliError>(BackupDestination {
            to: repository(to, context)?,
            recipients: (arguments.recipient.iter())
                .map(|given| public_key(given))
                .collect::<Result<_, _>>()?,
            s3: s3_access(),
        })
    });
    let request = AdminRequest::backup_create(destination.transpose()?, arguments.init);
    let shows = !context.output.is_json();
    let run = context.ask_all(|client| async move {
        let begun = client.send(request).await?;
        tokio::select! {
            ended = wait(&client, begun, shows) => ended,
            Ok(()) = tokio::signal::ctrl_c() => Err(CliError::Interrupted(
                "stopped waiting; the backup continues, and `mailrook status` shows its progress".to_owned(),
            )),
        }
    })?;
    match &run.outcome {
        Some(BackupOutcome::Done(snapshot)) => {
            context.output.print(&run, || done(&run, snapshot));
            match &snapshot.omission {
                None => Ok(()),
                Some(omission) => {
                    Err(CliError::Refused(format!("the backup is stored, but {omission}")))
                }
            }
        }
        Some(BackupOutcome::Failed(cause)) => Err(CliError::Refused(format!(
            "the backup failed: {cause}\nThe next backup will reuse the data already stored."
        ))),
        None => Err(CliError::Refused("the backup has not finished".to_owned())),
    }
}

fn done(run: &BackupRun, snapshot: &BackupSnapshot) -> String {
    format!(
        "Backed up to {}, as of {}.\n{} read, {} new. Backup ID: {}",
        run.to,
        snapshot.time,
        human_bytes(run.read_bytes),
        human_bytes(snapshot.new_bytes),
        snapshot.id,
    )
}

/// Waits for the backup to finish, showing its progress.
async fn wait(
    client: &AdminClient,
    mut run: BackupRun,
    shows: bool,
) -> Result<BackupRun, CliError> {
    let shows = shows && io::stderr().is_terminal();
    // Errors in writing the progress line are ignored.
    let show = |text: &str| shows.then(|| write!(io::stderr(), "\r\x1b[K{text}"));
    let begun = Instant::now();
    let mut answered = begun;
    while run.outcome.is_none() {
        show(&format!(
            "{} of {} shards, {} read",
            run.groups_done,
            run.groups,
            human_bytes(run.read_bytes)
        ));
        tokio::time::sleep((begun.elapsed() / 20).clamp(LOOK_PAUSE_MIN, LOOK_PAUSE_MAX)).await;
        let request = AdminRequest::backup_run(run.id.clone());
        match client.send(request).await {
            Ok(latest) => {
                run = latest;
                answered = Instant::now();
            }
            Err(error @ AdminClientError::Refused(_)) => return Err(error.into()),
            Err(error) if answered.elapsed() >= SILENCE_MAX => return Err(error.into()),
            Err(_) => {}
        }
    }
    show("");
    Ok(run)
}

/// Resolves the location of a backup repository so that the server, not this command, can open it.
fn repository(location: String, context: &Context) -> Result<String, CliError> {
    if context.is_remote() && !location.contains("://") && Path::new(&location).is_relative() {
        return Err(CliError::Usage(format!(
            "the repository is on the remote server, not on this machine: specify an absolute \
             path instead of {location:?}"
        )));
    }
    absolute(location)
}

/// Makes a path absolute, because the server has a different working directory.
fn absolute(to: String) -> Result<String, CliError> {
    if to.contains("://") {
        return Ok(to);
    }
    let path = std::path::absolute(&to).map_err(|error| {
        CliError::Usage(format!("{to:?} is not a valid directory path: {error}"))
    })?;
    match path.into_os_string().into_string() {
        Ok(path) => Ok(path),
        Err(path) => Err(CliError::Usage(format!("{path:?} is not valid UTF-8"))),
    }
}

/// Accepts a public key, or extracts it from a key file. The file's secret key is never sent to the
/// server.
pub fn public_key(given: &str) -> Result<String, CliError> {
    if given.starts_with("age1")
        || given.starts_with("AGE-SECRET-KEY-")
        || !Path::new(given).exists()
    {
        // The server validates the key.
        return Ok(given.to_owned());
    }
    let text = mailrook_net::read_text_file(Path::new(given), 1 << 20)
        .map_err(|error| CliError::Refused(format!("cannot read {given}: {error}")))?;
    let public = text.lines().find_map(|line| line.strip_prefix(PUBLIC_KEY));
    public.map(|key| key.trim().to_owned()).ok_or_else(|| {
        CliError::Usage(format!(
            "{given} has no line \"{PUBLIC_KEY}age1…\": specify the file created by `mailrook \
             backup key`, or the public key itself"
        ))
    })
}

/// Reads S3 settings and credentials from the standard AWS environment variables.
fn s3_access() -> S3Access {
    let variable = |names: &[&str]| {
        let set = names.iter().filter_map(|name| env::var(name).ok());
        set.into_iter().find(|value| !value.is_empty())
    };
    S3Access {
        endpoint: variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]),
        region: variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]),
        access_key: variable(&["AWS_ACCESS_KEY_ID"]),
        secret_key: variable(&["AWS_SECRET_ACCESS_KEY"]).map(Secret::new),
        ..S3Access::default()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_key_file_gives_its_public_key_only() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("backup.key");
        fs::write(&file, "# public key: age1abc\nAGE-SECRET-KEY-1XYZ\n").unwrap();
        assert_eq!(public_key(file.to_str().unwrap()).unwrap(), "age1abc");
        assert_eq!(public_key("age1def").unwrap(), "age1def");
        fs::write(&file, "AGE-SECRET-KEY-1XYZ\n").unwrap();
        let error = public_key(file.to_str().unwrap()).unwrap_err().to_string();
        assert!(error.contains("backup key") && !error.contains("XYZ"), "{error}");
    }
}
