//! `mailrook restore cluster`: restores all mail and settings of a cluster on new machines.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use clap::Args;
use mailrook_admin_cli::{CliError, Context, human_bytes, table};
use mailrook_admin_host::stored_settings::StoredSettings;
use mailrook_backup::{
    BackupCatalog, BackupReader, BackupTarget, Identity, NextSite, exact_time, sites,
};
use mailrook_cluster::{DataDirImport, Node, RestoredPart, import_folder};
use mailrook_config::{Config, ConfigError, ConfigSource};
use mailrook_control::NodeCredentialFiles;
use mailrook_recovery_state::AbandonedHistory;
use mailrook_store_api::meta::{SETTING_ABANDONED_HISTORIES, meta_query};
use mailrook_types::{NodeRole, ShardId, Timestamp};
use serde_json::json;

use super::{
    PrepareDataDir, SourceArguments,
    backup::{check_unrivalled, other_sites, refused, repository},
    cluster_plan::ClusterPlan,
    progress::Progress,
};
use crate::{
    account_state::{AccountState, DirectoryState},
    cluster_import::{
        DirectorySealing, HeldJob, Sealing, held_jobs, import_cluster, read_directory,
        records_hold_reasons,
    },
    cluster_part::ClusterPart,
    error::{RestoreError, failed},
    later_legal_holds::later_legal_holds,
    later_revocations::{PendingRevocations, later_revocations},
    repository::RepositorySource,
    revocations::Revocation,
};

/// Maximum number of held queue messages shown after a restore; `mailrook queue list` shows all.
const HELD_SHOWN: usize = 50;

/// Marker file in the import directory, written when the import encounters damage. It contains a
/// timestamp.
const DAMAGE_MARKER: &str = "import-damaged";

/// File in a restored store that describes the restore, if that lost nothing.
const RECEIPT: &str = "restored-from";

/// Time for which the same command counts as a repetition, rather than as a wish to start over.
const REPEATED_WITHIN: Duration = Duration::from_secs(86_400);

/// Arguments of `mailrook restore cluster`.
#[derive(Debug, Args)]
pub struct ClusterArguments {
    #[command(flatten)]
    source: SourceArguments,
    /// Restore only this machine's share of the shards, such as 2/4 on the second of four machines
    #[arg(long, value_name = "K/N")]
    part: Option<ClusterPart>,
    /// Show what the backup contains without restoring it
    #[arg(long)]
    dry_run: bool,
}

/// Restores a cluster on this machine, as its only node, or a part of it.
pub(super) fn run(
    arguments: &ClusterArguments,
    context: &Context,
    prepare_data_dir: PrepareDataDir,
) -> Result<(), CliError> {
    context.require_local()?;
    // Read the key as the invoking user, so that the server's user needs no access to it.
    let target = arguments.source.target(context)?;
    let location = repository(arguments.source.from.as_deref(), context)?;
    check_unrivalled(&target, &sites(&location).map_err(refused)?)?;
    let identity = arguments.source.identity()?;
    let target_time = arguments.source.target_time(context)?;
    let source = ConfigSource::load(context.config_path())?;
    let (config, _) = source.config_before_restore().map_err(ConfigError::from)?;
    if !arguments.dry_run {
        prepare_data_dir(&config)?;
    }
    if let Some(others) = other_sites(&target) {
        context.output.warn(others.trim_end());
    }
    let request = ClusterRestore {
        config: &config,
        target: &target,
        named_site: location.split_site().1,
        identity: &identity,
        target_time,
        part: arguments.part,
        is_exclusive: false,
    };
    match arguments.dry_run {
        true => request.preview(context),
        false => {
            let _alone = lock_data_dir(&config.data_dir, context)?;
            request.run(context)
        }
    }
}

/// Restores the whole site in the repository `target`, as it last was, into a prepared and
/// locked data directory.
pub fn restore_site(
    context: &Context,
    config: &Config,
    target: &BackupTarget,
    identity: &Identity,
) -> Result<(), CliError> {
    ClusterRestore {
        config,
        target,
        named_site: None,
        identity,
        target_time: None,
        part: None,
        is_exclusive: true,
    }
    .run(context)
}

/// Makes later restores skip further than this one. A repository may be read-only.
pub fn reserve_site(site: &NextSite, context: &Context) {
    if let Err(error) = site.reserve() {
        context.output.warn(&format!(
            "cannot record this restore in the backup: {error}. If you restore the same backup \
             again after clients have used this site, have them discard their caches"
        ));
    }
}

/// Warns of the histories that the site in `target` had yet to merge. Its successor cannot.
pub fn warn_of_unmerged(target: &BackupTarget, source: &RepositorySource, context: &Context) {
    let held = BackupCatalog::open(target).and_then(|catalog| catalog.abandoned_ends());
    let mut ends = BTreeSet::from_iter(held.unwrap_or_default());
    ends.retain(|end_ms| *end_ms < source.target_time().0);
    let stored = DirectoryState::salvage(source, |directory| {
        directory.read(meta_query::setting(SETTING_ABANDONED_HISTORIES.to_owned()))
    });
    let recorded = AbandonedHistory::from_stored(stored.ok().flatten().as_deref());
    let recorded_ends = recorded.iter().map(|history| Timestamp(history.end_ms));
    ends.extend(recorded_ends.map(|end| source.history_end(end).unwrap_or(end).0));
    for end_ms in ends {
        let (from, at) = (target.exact_path(), exact_time(end_ms));
        context.output.warn(&format!(
            "this site had been rolled back, and still lacks the mail and changes that it lost up \
             to {at}. Revoke again the passwords, tokens, roles, shares and other rights that were \
             revoked then. For the mail, run this for each domain once the server runs: mailrook \
             restore domain DOMAIN --key FILE --from {from} --at {at}"
        ));
    }
}

/// Scope of the restore on this machine.
struct ClusterRestore<'a> {
    config: &'a Config,
    target: &'a BackupTarget,
    /// Number of the site, if `--from` names one.
    named_site: Option<u32>,
    identity: &'a Identity,
    target_time: Option<Timestamp>,
    part: Option<ClusterPart>,
    /// True to yield to a restore that ends elsewhere in the meantime.
    is_exclusive: bool,
}

impl ClusterRestore<'_> {
    fn open(&self) -> Result<(RepositorySource, ClusterPlan), CliError> {
        let config = self.config;
        check_new(config)?;
        let reader = BackupReader::open_with_scratch(self.target, self.identity, &config.data_dir);
        let source =
            RepositorySource::read_by(reader.map_err(RestoreError::from)?, self.target_time)?;
        let plan = ClusterPlan::new(config, &source, self.part)?;
        Ok((source, plan))
    }

    fn preview(&self, context: &Context) -> Result<(), CliError> {
        let (source, plan) = self.open()?;
        source.warn_of_damage(context);
        source.check_recoverable()?;
        let bytes = plan.bytes;
        let shards = plan.groups.len() - 1;
        let reply = json!({ "dry_run": true, "shards": shards, "bytes": bytes });
        context.output.print(&reply, || {
            format!(
                "Without --dry-run, {} is restored into {} as it was {}: {shards} shards \
                 with at least {}.",
                plan.subject().to_lowercase(),
                self.config.data_dir.display(),
                source.target_time_text(),
                human_bytes(bytes)
            )
        });
        Ok(())
    }

    fn run(&self, context: &Context) -> Result<(), CliError> {
        if self.is_repeated() {
            context.output.print(&json!({ "restored": true, "repeated": true }), || {
                format!(
                    "This backup is already restored in {}, so nothing was changed. To start over, \
                     stop the server and move that directory away.",
                    self.config.data_dir.display()
                )
            });
            return Ok(());
        }
        let (source, plan) = self.open()?;
        let result = restore(self, &source, &plan, context);
        source.warn_of_damage(context);
        result
    }

    /// Content of the [`RECEIPT`]. It has only a named site, because the newest one changes.
    fn receipt(&self) -> String {
        let part = self.part.map(|part| (part.number, part.count));
        json!([self.target.split_site().0.to_string(), self.named_site, self.target_time, part])
            .to_string()
    }

    fn is_repeated(&self) -> bool {
        let store = self.config.store_dir();
        [RestoredPart::folder(&store), store].iter().any(|folder| {
            let path = folder.join(RECEIPT);
            let age = fs::metadata(&path).and_then(|about| about.modified());
            age.is_ok_and(|time| time.elapsed().unwrap_or_default() < REPEATED_WITHIN)
                && fs::read_to_string(&path).is_ok_and(|text| text == self.receipt())
        })
    }
}

/// Waits for any other restore or recovery in `data_dir`. The lock lasts until the file is closed.
pub fn lock_data_dir(data_dir: &Path, context: &Context) -> Result<fs::File, CliError> {
    let failed = |error| refused(format!("cannot lock {}: {error}", data_dir.display()));
    let file = fs::File::open(data_dir).map_err(failed)?;
    if matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock)) {
        context
            .output
            .warn("another restore or recovery is running on this machine; waiting for it");
        file.lock().map_err(failed)?;
    }
    Ok(file)
}

/// Fails if this machine already has a mail store.
fn check_new(config: &Config) -> Result<(), CliError> {
    if !config.has_role(NodeRole::Store) {
        let text =
            "`roles` does not include \"store\": a node that restores a cluster must hold replicas";
        return Err(refused(text));
    }
    match Node::read_identity(&config.store_dir()).map_err(refused)? {
        None => RestoredPart::check_absent(&config.store_dir()).map_err(refused),
        Some(_) => Err(refused(format!(
            "{} already contains a mail store, and a cluster can only be restored into a new data \
             directory. To restore part of the mail, run `mailrook restore account` or `restore \
             domain`; to start over, stop the server and move the directory away",
            config.data_dir.display()
        ))),
    }
}

fn restore(
    request: &ClusterRestore<'_>,
    source: &RepositorySource,
    plan: &ClusterPlan,
    context: &Context,
) -> Result<(), CliError> {
    let config = request.config;
    let folder = import_folder(&config.store_dir());
    let store = match plan.is_joining() {
        true => RestoredPart::folder(&config.store_dir()),
        false => config.store_dir(),
    };
    let marker = folder.join(DAMAGE_MARKER);
    // The marker changes the plan, so that an interrupted import of a damaged backup starts over.
    let resumable = source.plan() + &fs::read_to_string(&marker).unwrap_or_default();
    let import = plan.open_import(config, source, &resumable, context)?;
    let site = NextSite::after(request.target).map_err(refused)?;
    let sealing = Sealing { skips: site.skips, directory: DirectorySealing::NewCluster };
    let progress = Progress::new(context);
    let on_damage = || mark_damaged(&marker);
    let losses =
        import_cluster(&import, source, &|text| progress.show(text), &on_damage, &sealing)?;
    drop(progress);
    let (mut revocations, mut unreadable) = (Vec::new(), None);
    if !plan.is_joining() {
        (revocations, unreadable) = later_revocations(source)?;
        if let Ok(Some(end)) = source.abandoned_at() {
            context.output.warn(&format!(
                "the site was rolled back at {}: revoke again the access that was revoked since",
                end.rfc3339()
            ));
            // The legal holds are those of another history then.
            unreadable = unreadable.or(later_legal_holds(source, &[])?.1);
        }
    }
    if let Some(why) = unreadable {
        context.output.warn(&format!(
            "later legal holds and revocations may be missing, because the later backups cannot be \
             read: {why}. Check `mailrook legal-hold list` and `mailrook admin list` before users \
             connect"
        ));
    }
    if !revocations.is_empty() {
        PendingRevocations::in_store(&folder).write(&revocations).map_err(refused)?;
    }
    plan.check_unchanged(source)?;

    source.warn_if_short(context);
    let (held, held_count) = held_jobs(&import, HELD_SHOWN)?;
    let has_reasons = records_hold_reasons(&import)?;
    let files = settings_files(&import)?;
    let restored = match losses.is_empty() {
        true => 0,
        false => count_messages(&import)?,
    };
    if !config.cluster.listen.is_empty() && !plan.is_joining() {
        // Recreated after an interruption, which is safe because the data directory is unused until
        // the last step.
        NodeCredentialFiles::in_folder(config.cluster_dir())
            .create_with_new_ca(import.cluster_id(), import.node_id())
            .map_err(refused)?;
    }
    if request.is_exclusive && NextSite::after(request.target).map_err(refused)?.skips != site.skips
    {
        return Err(refused(
            "another machine has just restored this site, and there must not be two: join this \
             machine to that one. If that was a drill, run this command again",
        ));
    }
    reserve_site(&site, context);
    if losses.is_empty() {
        // Without it, a repeated command is merely refused.
        let _ = fs::write(folder.join(RECEIPT), request.receipt());
    }
    import.finish(&store).map_err(refused)?;
    // The marker usually does not exist, and the server ignores it.
    let _ = fs::remove_file(store.join(DAMAGE_MARKER));
    let jobs: Vec<_> = held.iter().map(held_json).collect();
    let reply = json!({
        "restored": true,
        "moment": source.target_time().rfc3339(),
        "held_jobs": held_count,
        "held": jobs,
                "not_restored": losses,
        "revoked": Vec::from_iter(revocations.iter().map(|of| &of.what)),

        "needed_files": Vec::from_iter(files.iter().map(|(key, path)| json!({ "setting": key, "path": path }))),
    });
    context.output.print(&reply, || {
        format!(
            "{} is restored as it was {}{}. {}{}{}{}{}",
            plan.subject(),
            source.target_time_text(),
            if losses.is_empty() { "" } else { ", except for the losses below" },
            plan.next_steps(config, context),
            files_text(&files),
            revocations_text(&revocations, &store),
            held_text(&held, held_count, has_reasons),
            losses.text()
        )
    });
    warn_of_unmerged(request.target, source, context);
    Ok(losses.check(restored, false)?)
}

/// Lists the files that the restored site settings name, each with its key.
pub fn settings_files(import: &DataDirImport) -> Result<Vec<(String, String)>, CliError> {
    let Some(meta) = import.group(ShardId::META) else {
        return Ok(Vec::new());
    };
    let stored = read_directory(meta, meta_query::setting(StoredSettings::NAME.to_owned()));
    let stored = stored.map_err(refused)?.map(|json| serde_json::from_slice(&json));
    let stored: StoredSettings = stored.transpose().map_err(refused)?.unwrap_or_default();
    Ok(stored.values.files())
}

fn files_text(files: &[(String, String)]) -> String {
    let lines = String::from_iter(files.iter().map(|(key, path)| format!("  {path} ({key})\n")));
    match lines.is_empty() {
        true => lines,
        false => format!(
            "\nThe site settings need these files, which are not in the backup. Put them on each \
             node before you start it:\n{lines}"
        ),
    }
}

fn revocations_text(revocations: &[Revocation], store: &Path) -> String {
    let line = |of: &Revocation| {
        let advice = if of.needs_password.is_some() { " (changed; set a new one)" } else { "" };
        format!("  {}{advice}\n", of.what)
    };
    match revocations {
        [] => String::new(),
        all => format!(
            "\nThis access was revoked later, and the server revokes it again when it starts. To keep \
             all of it, first delete {}.\n{}",
            PendingRevocations::in_store(store).path().display(),
            String::from_iter(all.iter().map(line))
        ),
    }
}

/// Counts the messages in all mailboxes of the restored cluster.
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
        // An account that is being moved to another shard has no mailbox list.
        for info in list.map_err(refused)?.unwrap_or_default().mailboxes {
            count += info.status.messages as usize;
        }
    }
    Ok(count)
}

fn mark_damaged(marker: &Path) -> Result<(), RestoreError> {
    let written = fs::write(marker, format!(" {}", Timestamp::now().0));
    let synced = written.and_then(|()| fs::File::open(marker)?.sync_all());
    synced.map_err(|error| failed(format!("cannot write {}: {error}", marker.display())))
}

fn held_json(held: &HeldJob) -> serde_json::Value {
    json!({
        "shard": held.shard.0,
        "from": held.job.reverse_path.to_string(),
        "to": held.job.recipients.iter().map(|to| to.address.to_string()).collect::<Vec<_>>(),
        "received": held.job.received.rfc3339(),
    })
}

/// Lists the first of `count` held jobs, with the commands that decide their fate.
pub fn held_text(held: &[HeldJob], count: usize, has_reasons: bool) -> String {
    if count == 0 {
        return String::new();
    }
    let row = |held: &HeldJob| {
        let mut to: Vec<String> =
            (held.job.recipients.iter()).map(|to| to.address.to_string()).collect();
        let more = to.len().saturating_sub(3);
        to.truncate(3);
        if more > 0 {
            to.push(format!("{more} more"));
        }
        vec![held.job.received.rfc3339(), held.job.reverse_path.to_string(), to.join(", ")]
    };
    let rows: Vec<_> = held.iter().map(row).collect();
    let (selection, caveat) = match has_reasons {
        true => ("--reason restore", ""),
        false => (
            "--state held",
            "The backup records no reasons for holds, so these commands also select mail that a \
             rule or an administrator had held. Review it first.\n",
        ),
    };
    let more = match count.saturating_sub(held.len()) {
        0 => String::new(),
        more => format!("… and {more} more: mailrook queue list {selection}\n"),
    };
    format!(
        "\nThese messages were queued, and may have been sent since the backup. They are on \
         hold:\n\n{}{more}\nmailrook queue release {selection}   sends them\nmailrook queue \
         delete {selection}    deletes them\n{caveat}",
        table(&["RECEIVED", "FROM", "TO"], &rows, "")
    )
}
