//! `mailrook restore cluster`: all mail and settings of a cluster on a new machine.

use std::{fs, path::Path};

use clap::Args;
use mailrook_admin_cli::{CliError, Context, human_bytes, table};
use mailrook_cluster::{DataDirImport, FileSystemFreeSpace, FreeSpaceSource, Node, import_folder};
use mailrook_config::Config;
use mailrook_control::NodeCredentialFiles;
use mailrook_types::{NodeRole, ShardId, Timestamp};
use serde_json::json;

use super::{
    SourceArguments,
    account_state::{AccountState, DirectoryState},
    cluster_import::{HeldJob, held_jobs, import_cluster},
    progress::Progress,
    repository::RepositorySource,
    source::GroupSource,
};
use crate::{
    cli::cluster::prepare_data_dir,
    server::{cluster_dir, store_dir},
};

/// Held mail that is shown; `mailrook queue list` has all of it.
const HELD_SHOWN: usize = 50;

/// File in the import folder that says that the import has met damage. It holds the time.
const DAMAGE_MARKER: &str = "import-damaged";

/// Arguments of `mailrook restore cluster`.
#[derive(Debug, Args)]
pub struct ClusterArguments {
    #[command(flatten)]
    source: SourceArguments,
    /// Only say what the backup has
    #[arg(long)]
    dry_run: bool,
}

/// Restores a cluster on this machine, as its only node.
pub(super) fn run(arguments: &ClusterArguments, context: &Context) -> Result<(), CliError> {
    // Read as the user who calls: the server's user need not see the key.
    let target = arguments.source.target(context)?;
    let identity = arguments.source.identity()?;
    let moment = arguments.source.moment(context)?;
    let config = context.config()?;
    if !arguments.dry_run {
        prepare_data_dir(&config)?;
    }
    check_new(&config)?;
    let source = RepositorySource::open(&target, &identity, moment)?;
    check_space(&config, &source)?;
    if arguments.dry_run {
        source.warn_of_damage(context);
        source.check_moment()?;
        let bytes = source.bytes();
        let shards = source.shards().len() - 1;
        let reply = json!({ "dry_run": true, "shards": shards, "bytes": bytes });
        context.output.print(&reply, || {
            format!(
                "Without --dry-run, {} gets the cluster as it was {}: {shards} shards with at least {}.",
                config.data_dir.display(),
                source.moment_text(),
                human_bytes(bytes)
            )
        });
        return Ok(());
    }
    let result = restore(&config, &source, context);
    source.warn_of_damage(context);
    result
}

fn refused(error: impl std::fmt::Display) -> CliError {
    CliError::Refused(error.to_string())
}

/// Refuses to touch a machine that has mail.
fn check_new(config: &Config) -> Result<(), CliError> {
    if !config.has_role(NodeRole::Store) {
        let text =
            "roles leaves \"store\" out: a restored cluster begins with a node that has copies";
        return Err(refused(text));
    }
    match Node::read_identity(&store_dir(config)).map_err(refused)? {
        None => Ok(()),
        Some(_) => Err(refused(format!(
            "{} has a mail store already, and a cluster is restored on a new machine. For some of its mail say `mailrook restore account` or `restore domain`; to begin anew, stop the server and move the folder away",
            config.data_dir.display()
        ))),
    }
}

/// Refuses if the mail can never fit.
fn check_space(config: &Config, source: &RepositorySource) -> Result<(), CliError> {
    let (path, needed) = (config.data_dir.clone(), source.bytes());
    let Ok(free) = (FileSystemFreeSpace { path }).free_bytes() else {
        return Ok(());
    };
    // An interrupted restore has used some of it already.
    if needed <= free || import_folder(&store_dir(config)).exists() {
        return Ok(());
    }
    Err(refused(format!(
        "the backup needs at least {}, and {} has {} free: name a data_dir on a larger disk",
        human_bytes(needed),
        config.data_dir.display(),
        human_bytes(free)
    )))
}

fn restore(config: &Config, source: &RepositorySource, context: &Context) -> Result<(), CliError> {
    let store = store_dir(config);
    let folder = import_folder(&store);
    let marker = folder.join(DAMAGE_MARKER);
    // The marker changes the plan, so that an interrupted import of a damaged backup starts over.
    let plan = source.plan() + &fs::read_to_string(&marker).unwrap_or_default();
    let import = DataDirImport::open(&folder, &source.shards(), &plan).map_err(refused)?;
    let progress = Progress::new(context);
    let losses = import_cluster(&import, source, &|text| progress.show(text), &|| {
        mark_damaged(&marker)
    })?;
    drop(progress);
    source.warn_if_short(context);
    let (held, held_count) = held_jobs(&import, HELD_SHOWN)?;
    let restored = match losses.is_empty() {
        true => 0,
        false => count_messages(&import)?,
    };
    if !config.cluster.listen.is_empty() {
        // Made anew if this is interrupted: the data directory is not in use before the last step.
        NodeCredentialFiles::in_folder(cluster_dir(config))
            .create_with_new_ca(import.cluster_id(), import.node_id())
            .map_err(refused)?;
    }
    import.finish(&store).map_err(refused)?;
    // It usually does not exist, and the server ignores it.
    let _ = fs::remove_file(store.join(DAMAGE_MARKER));
    let jobs: Vec<_> = held.iter().map(held_json).collect();
    let reply = json!({
        "restored": true,
        "moment": source.moment().rfc3339(),
        "held_jobs": held_count,
        "held": jobs,
        "not_restored": losses,
    });
    context.output.print(&reply, || {
        format!(
            "The cluster is restored as it was {}{}. Start it: mailrook serve\nIts backups need a new place: change backup.to in the configuration, as the old place belongs to the old cluster.\n{}{}{}",
            source.moment_text(),
            if losses.is_empty() { "" } else { ", except for the losses below" },
            match config.cluster.listen.is_empty() {
                true => "",
                false => "Then let other machines join: mailrook node token. Those of the old cluster are refused.\n",
            },
            held_text(&held, held_count),
            losses.text()
        )
    });
    losses.check(restored, false)
}

/// Messages in all mailboxes of the restored cluster.
fn count_messages(import: &DataDirImport) -> Result<usize, CliError> {
    let Some(meta) = import.group(ShardId::META) else {
        return Ok(0);
    };
    let accounts = meta.read(|view| DirectoryState::of_view(view).accounts());
    let mut count = 0;
    for record in accounts.map_err(refused)?? {
        let Some(shard) = import.group(record.shard) else {
            continue;
        };
        let list = shard.read(|view| AccountState::of_view(view, record.id).mailboxes());
        // An account that is just moving to another shard has no list.
        for info in list.map_err(refused)?.unwrap_or_default().mailboxes {
            count += info.status.messages as usize;
        }
    }
    Ok(count)
}

fn mark_damaged(marker: &Path) -> Result<(), CliError> {
    let written = fs::write(marker, format!(" {}", Timestamp::now().0));
    let synced = written.and_then(|()| fs::File::open(marker)?.sync_all());
    synced.map_err(|error| refused(format!("cannot write {}: {error}", marker.display())))
}

fn held_json(held: &HeldJob) -> serde_json::Value {
    json!({
        "shard": held.shard.0,
        "from": held.job.reverse_path.to_string(),
        "to": held.job.recipients.iter().map(|to| to.address.to_string()).collect::<Vec<_>>(),
        "received": held.job.received.rfc3339(),
    })
}

fn held_text(held: &[HeldJob], count: usize) -> String {
    if count == 0 {
        return String::new();
    }
    let row = |held: &HeldJob| {
        let mut to: Vec<String> = (held.job.recipients.iter())
            .map(|to| to.address.to_string())
            .collect();
        let more = to.len().saturating_sub(3);
        to.truncate(3);
        if more > 0 {
            to.push(format!("{more} more"));
        }
        vec![
            held.job.received.rfc3339(),
            held.job.reverse_path.to_string(),
            to.join(", "),
        ]
    };
    let rows: Vec<_> = held.iter().map(row).collect();
    let more = match count.saturating_sub(held.len()) {
        0 => String::new(),
        more => format!("… and {more} more: mailrook queue list --state held\n"),
    };
    format!(
        "\nThis mail waited to be sent, and may have been since. It is held:\n\n{}{more}\nmailrook queue release --state held   sends it\nmailrook queue delete --state held    removes it\n",
        table(&["RECEIVED", "FROM", "TO"], &rows, "")
    )
}
