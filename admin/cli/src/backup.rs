//! `mailrook backup create` and `mailrook backup prune`

use std::{
    env, fs,
    io::{self, IsTerminal, Write},
    path::Path,
    time::Duration,
};

use clap::{Args, Subcommand};
use mailrook_admin_api::{
    AdminClient, AdminClientError, AdminReply, AdminRequest, BackupDestination, BackupOutcome,
    BackupRun, BackupSnapshot, S3Access, Secret,
};
use tokio::time::Instant;

use super::{CliError, Context, output::human_bytes, unexpected_reply};

/// Pauses between looks at the progress: a twentieth of the time so far.
const LOOK_PAUSE_MIN: Duration = Duration::from_millis(10);
const LOOK_PAUSE_MAX: Duration = Duration::from_millis(300);

/// A server that has not answered for so long is not waited for any more.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// Beginning of the line with the public key in a key file, as `age-keygen` writes it.
const PUBLIC_KEY: &str = "# public key: ";

/// Backup commands that a running server carries out.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Make a backup now, while the server runs
    #[command(
        after_help = "Examples:\n  mailrook backup create                                       to the place in the configuration\n  mailrook backup create --to /mnt/backup --recipient backup.key\n  mailrook backup create --to s3://mail-backup/example.org --recipient age1…\n\nThe first one reads everything; later ones in the same place store what has changed. A folder belongs on another disk, and\nthe server's user must be able to write there. The login at an S3-compatible store is taken from AWS_ACCESS_KEY_ID,\nAWS_SECRET_ACCESS_KEY, AWS_ENDPOINT_URL and AWS_REGION, or else from [backup] in the configuration.\nCtrl-C ends the waiting, and not the backup."
    )]
    Create(CreateArguments),
    /// Remove backups that are older than the configuration says, as happens after each scheduled one
    #[command(
        after_help = "Examples:\n  mailrook backup prune --dry-run                 what would go, and how much space it takes\n  mailrook backup prune --from /mnt/backup        also where `backup create --to` made them\n\n[backup] keep, keep_daily, keep_weekly and keep_monthly say what stays. What a removed backup alone needed is gone a day\nlater, as one that is being made may need it."
    )]
    Prune(PruneArguments),
}

/// Arguments of `mailrook backup prune`.
#[derive(Debug, Args)]
pub struct PruneArguments {
    /// Folder, or s3://BUCKET/PREFIX; by default the place in the configuration
    #[arg(long, value_name = "DIR|s3://…")]
    from: Option<String>,
    /// Only say what would go
    #[arg(long)]
    dry_run: bool,
}

/// Arguments of `mailrook backup create`.
#[derive(Debug, Args)]
pub struct CreateArguments {
    /// Folder, or s3://BUCKET/PREFIX; by default the place in the configuration
    #[arg(long, value_name = "DIR|s3://…")]
    to: Option<String>,
    /// Public key of who can read it, or the file that `mailrook backup key` has made; may be repeated
    #[arg(long, value_name = "KEY|FILE", requires = "to")]
    recipient: Vec<String>,
    /// Start a new repository where one has been before, as on a replaced disk
    #[arg(long)]
    init: bool,
}

/// Runs a command about backups.
pub fn run_backup(command: BackupCommand, context: &Context) -> Result<(), CliError> {
    match command {
        BackupCommand::Create(arguments) => create(arguments, context),
        BackupCommand::Prune(arguments) => prune(arguments, context),
    }
}

fn prune(arguments: PruneArguments, context: &Context) -> Result<(), CliError> {
    let destination = arguments.from.map(|from| {
        Ok::<_, CliError>(BackupDestination {
            to: absolute(from)?,
            recipients: Vec::new(),
            s3: s3_access(),
        })
    });
    let reply = context.ask(&AdminRequest::BackupPrune {
        destination: destination.transpose()?,
        dry_run: arguments.dry_run,
    })?;
    let AdminReply::BackupPruned {
        backup_pruned: pruned,
    } = reply
    else {
        return Err(unexpected_reply(&reply));
    };
    context.output.print(&pruned, || {
        let (freed, later) = (
            human_bytes(pruned.freed_bytes),
            human_bytes(pruned.later_bytes),
        );
        let (removed, kept, to) = (pruned.removed, pruned.kept, &pruned.to);
        match pruned.dry_run {
            true => format!(
                "Of {} backups in {to}, {removed} would go.\nThat frees {freed} at once. {later} more, which no other needs, are free within days.",
                removed + kept
            ),
            false => format!(
                "{removed} backups in {to} are removed, and {kept} are left.\n{freed} are free, and {later} more within days: later runs remove them.",
            ),
        }
    });
    Ok(())
}

fn create(arguments: CreateArguments, context: &Context) -> Result<(), CliError> {
    let destination = arguments.to.map(|to| {
        Ok::<_, CliError>(BackupDestination {
            to: absolute(to)?,
            recipients: (arguments.recipient.iter())
                .map(|given| public_key(given))
                .collect::<Result<_, _>>()?,
            s3: s3_access(),
        })
    });
    let request = AdminRequest::BackupCreate {
        destination: destination.transpose()?,
        init: arguments.init,
    };
    let shows = !context.output.is_json();
    let run = context.ask_all(|client| async move {
        let begun = backup_run(client.call(&request).await?)?;
        tokio::select! {
            ended = wait(&client, begun, shows) => ended,
            Ok(()) = tokio::signal::ctrl_c() => Err(CliError::Interrupted(
                "the waiting has ended, and the backup goes on: `mailrook status` shows it".to_owned(),
            )),
        }
    })?;
    match &run.outcome {
        Some(BackupOutcome::Done(snapshot)) => {
            context.output.print(&run, || done(&run, snapshot));
            Ok(())
        }
        Some(BackupOutcome::Failed(cause)) => Err(CliError::Refused(format!(
            "the backup failed: {cause}\nWhat it has stored makes the next one shorter."
        ))),
        None => Err(CliError::Refused("the backup has not ended".to_owned())),
    }
}

fn done(run: &BackupRun, snapshot: &BackupSnapshot) -> String {
    format!(
        "Backed up to {}: all as of {}.\n{} were read, {} of them new. It is called {}",
        run.to,
        snapshot.time,
        human_bytes(run.read_bytes),
        human_bytes(snapshot.new_bytes),
        snapshot.id,
    )
}

/// Waits for the end, and shows how far it is.
async fn wait(
    client: &AdminClient,
    mut run: BackupRun,
    shows: bool,
) -> Result<BackupRun, CliError> {
    let shows = shows && io::stderr().is_terminal();
    // Nobody minds a line that could not be shown.
    let show = |text: &str| shows.then(|| write!(io::stderr(), "\r\x1b[K{text}"));
    let begun = Instant::now();
    let mut answered = begun;
    while run.outcome.is_none() {
        show(&format!(
            "{} of {} parts, {} read",
            run.groups_done,
            run.groups,
            human_bytes(run.read_bytes)
        ));
        tokio::time::sleep((begun.elapsed() / 20).clamp(LOOK_PAUSE_MIN, LOOK_PAUSE_MAX)).await;
        let request = AdminRequest::BackupRun { id: run.id.clone() };
        match client.call(&request).await {
            Ok(reply) => {
                run = backup_run(reply)?;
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

fn backup_run(reply: AdminReply) -> Result<BackupRun, CliError> {
    match reply {
        AdminReply::BackupRun { backup_run } => Ok(backup_run),
        other => Err(unexpected_reply(&other)),
    }
}

/// The server has another working directory.
fn absolute(to: String) -> Result<String, CliError> {
    if to.contains("://") {
        return Ok(to);
    }
    let path = std::path::absolute(&to)
        .map_err(|error| CliError::Usage(format!("{to:?} is no folder: {error}")))?;
    match path.into_os_string().into_string() {
        Ok(path) => Ok(path),
        Err(path) => Err(CliError::Usage(format!("{path:?} is not written in UTF-8"))),
    }
}

/// Reads a public key, or takes it from a key file. The secret key stays where it is.
fn public_key(given: &str) -> Result<String, CliError> {
    if given.starts_with("age1")
        || given.starts_with("AGE-SECRET-KEY-")
        || !Path::new(given).exists()
    {
        // The server checks it.
        return Ok(given.to_owned());
    }
    let text = fs::read_to_string(given)
        .map_err(|error| CliError::Refused(format!("cannot read {given}: {error}")))?;
    let public = text.lines().find_map(|line| line.strip_prefix(PUBLIC_KEY));
    public.map(|key| key.trim().to_owned()).ok_or_else(|| {
        CliError::Usage(format!(
            "{given} has no line \"{PUBLIC_KEY}age1…\": name the file that `mailrook backup key` has made, or the public key itself"
        ))
    })
}

/// Access as other S3 clients read it from the environment.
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
        assert!(
            error.contains("backup key") && !error.contains("XYZ"),
            "{error}"
        );
    }
}
