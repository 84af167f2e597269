//! `mailrook recover`: finds out what has happened, says what it will do, and does it.
//!
//! *Architecture Invariant:* the command keeps no state: it reads each next step from the nodes.

mod channel;
mod empty_machine;
mod follow_up;
mod pair;
mod removed_node;
mod repair;
mod site_backup;
mod sources;
mod summary;

use std::{collections::BTreeSet, path::PathBuf};

use clap::Args;
use mailrook_admin_api::{AdminRequest, list_shards};
use mailrook_admin_cli::{CliError, Context, confirm::confirm};
use mailrook_backup::Identity;
use mailrook_cluster::{Node, former_groups};
use mailrook_config::{Config, ConfigError, ConfigSource};
use mailrook_recovery::{Plan, RecoveryError, RecoveryFiles, Stage, Survey, check_split};
use mailrook_types::{NodeRole, ShardId};
use tokio::runtime::{Builder, Runtime};

use self::{channel::Channel, site_backup::SiteBackup, sources::Sources, summary::Summary};
use mailrook_restore::command::{
    PrepareDataDir,
    backup::{check_unrivalled, refused},
    cluster::lock_data_dir,
    read_identity,
};

const GO_AHEAD: &str = "Go ahead?";

/// Arguments of `mailrook recover`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  mailrook recover --key backup.key --dry-run\n  mailrook recover --key \
     backup.key --lost mail2,mail3\n  mailrook recover --key backup.key --from /mnt/backup\n\nRun it \
     on one node, with the server started on every machine that still works. It says what has \
     happened,\nwhat it will do and what would be lost, and then asks. If interrupted, run it again."
)]
pub struct RecoverArguments {
    /// Nodes that are lost, and switched off. Only a primary or a standby may return
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', num_args = 1..)]
    lost: Vec<String>,
    /// Node of a pair that stays the primary, after both have gone on alone
    #[arg(long, value_name = "NAME", conflicts_with_all = ["lost", "start_afresh"])]
    keep: Option<String>,
    /// Add the mail and accounts that only this data directory of a lost or replaced node has
    #[arg(long, value_name = "DIR")]
    #[arg(conflicts_with_all = ["lost", "keep", "from", "start_afresh", "accept_damage"])]
    merge: Option<PathBuf>,
    /// Secret key file of the backup; use - for standard input
    #[arg(long, value_name = "FILE", env = "MAILROOK_BACKUP_KEY", hide_env_values = true)]
    key: Option<PathBuf>,
    /// Backup repository: a directory or s3://BUCKET/PREFIX (default: backup.to)
    #[arg(long, value_name = "DIR|s3://…")]
    from: Option<String>,
    /// Go on without what only a backup has: keep a new or cloned site, or empty a lost shard
    #[arg(long)]
    start_afresh: bool,
    /// Go on from damaged tables, for a shard that has neither an intact replica nor a backup
    #[arg(long, conflicts_with_all = ["keep", "key", "start_afresh"])]
    accept_damage: bool,
    /// Say what has happened and what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask, and confirm that the lost nodes are switched off
    #[arg(long)]
    yes: bool,
}

/// Paths of a node's files for recoveries.
pub fn recovery_files(config: &Config) -> RecoveryFiles {
    let recovery = config.data_dir.join("recovery");
    RecoveryFiles { store: config.store_dir(), cluster: config.cluster_dir(), recovery }
}

/// Runs the command. `prepare_data_dir` is called before it touches the data directory.
pub fn run_recover(
    arguments: &RecoverArguments,
    context: &Context,
    prepare_data_dir: PrepareDataDir,
) -> Result<(), CliError> {
    context.require_local()?;
    // Read as the invoking user, so that the server's user needs no access to it.
    let key = arguments.key.as_deref().filter(|_| !arguments.start_afresh);
    let identity = key.map(read_identity).transpose()?;
    let settings = ConfigSource::load(context.config_path())?;
    let (config, _) = settings.config_before_restore().map_err(ConfigError::from)?;
    if !arguments.dry_run || config.store_dir().exists() {
        prepare_data_dir(&config)?;
    }
    let _lock =
        (!arguments.dry_run).then(|| lock_data_dir(&config.data_dir, context)).transpose()?;
    let names = arguments.lost.iter().map(|name| name.trim().to_owned());
    let command = Recover {
        named: names.filter(|name| !name.is_empty()).collect(),
        runtime: Builder::new_current_thread().enable_all().build().map_err(refused)?,
        files: recovery_files(&config),
        arguments,
        context,
        config,
        identity,
    };
    match Node::read_identity(&command.files.store) {
        Ok(None) if arguments.merge.is_none() => command.restore_here(None),
        _ => command.run(),
    }
}

/// One run of the command.
struct Recover<'a> {
    arguments: &'a RecoverArguments,
    context: &'a Context,
    /// Configuration without the site settings.
    config: Config,
    files: RecoveryFiles,
    identity: Option<Identity>,
    /// Names of the lost nodes.
    named: Vec<String>,
    runtime: Runtime,
}

impl Recover<'_> {
    fn run(&self) -> Result<(), CliError> {
        let channel = match Channel::open(self) {
            Ok(channel) => channel,
            Err(channel::OpenError::Damaged(cause)) if self.arguments.merge.is_some() => {
                return Err(refused(cause));
            }
            Err(channel::OpenError::Damaged(cause)) => return self.restore_here(Some(cause)),
            Err(channel::OpenError::Other(error)) => return Err(error),
        };
        if let Some(name) = &self.arguments.keep {
            return self.keep(&channel, name);
        } else if let Some(dir) = &self.arguments.merge {
            return self.merge_removed(&channel, dir);
        }
        let mut survey = self.survey(&channel, channel.is_restarting(&self.files))?;
        let backup = SiteBackup::open(self, survey.nodes.get(&survey.local).map(|of| of.cluster))?;
        let mut summary = Summary::new(self);
        let mut is_decided = false;
        loop {
            if channel.is_offline() && survey.is_decided() {
                summary.say("The recovery is prepared.");
                break;
            }
            let step = match survey.prepared() {
                Some(record) if self.arguments.dry_run => {
                    summary.announce(&survey, &record.plan, &backup);
                    return summary.finish();
                }
                Some(record) if record.plan.replaces_site && self.arguments.start_afresh => {
                    self.runtime.block_on(survey.cancel(&record.plan))
                }
                Some(record) => {
                    if summary.announce(&survey, &record.plan, &backup) {
                        self.check_role(&record.plan)?;
                        self.confirm_plan(&survey, &record.plan)?;
                    }
                    let step = self.decide(&survey, &record.plan, &backup, &mut summary);
                    is_decided = matches!(step, Ok(Ok(())));
                    step?
                }
                None if is_decided => break,
                None => {
                    let Some(plan) = self.propose(&survey, &backup, &mut summary)? else { break };
                    self.check_role(&plan)?;
                    if let Some(site) = backup.opened.as_ref().filter(|_| plan.replaces_site) {
                        check_unrivalled(&site.target, &backup.sites)?;
                        self.check_space(&site.source, &backup.foreign_groups())?;
                    }
                    let is_new = summary.announce(&survey, &plan, &backup);
                    if self.arguments.dry_run {
                        return summary.finish();
                    } else if is_new {
                        self.confirm_plan(&survey, &plan)?;
                    }
                    self.runtime.block_on(survey.prepare(&plan))
                }
            };
            // The next survey shows what has become of the plan.
            step.or_else(|error| if error.is_temporary() { Ok(()) } else { Err(to_cli(error)) })?;
            survey = self.survey(&channel, true)?;
        }
        if !summary.has_plan() && self.runtime.block_on(check_split(channel.agent(), None)).is_ok()
        {
            return Err(refused(
                "both nodes have gone on alone, and refuse each other: name the one that stays the \
                 primary with `mailrook recover --keep NODE`",
            ));
        }
        self.dismiss_unmerged(&survey, &mut summary)?;
        self.follow_up(&channel, survey, &backup, &mut summary)?;
        summary.finish()
    }

    fn survey<'s>(&'s self, channel: &'s Channel, may_wait: bool) -> Result<Survey<'s>, CliError> {
        let survey = self.runtime.block_on(async {
            if !self.arguments.dry_run && !channel.is_offline() {
                return Survey::settle(channel.agent(), &self.named, may_wait).await;
            }
            let survey = Survey::take(channel.agent(), &self.named).await?;
            survey.check_lost().map(|()| survey)
        });
        let mut survey = survey.map_err(to_cli)?;
        survey.accepts_damage = self.arguments.accept_damage;
        survey.yielded = self.files.yielded_to();
        Ok(survey)
    }

    /// Returns the plan that the survey calls for; `None` if the nodes need none.
    fn propose(
        &self,
        survey: &Survey<'_>,
        backup: &SiteBackup,
        summary: &mut Summary<'_>,
    ) -> Result<Option<Plan>, CliError> {
        let mut groups = survey.groups();
        // A directory that stays does not know the backup's other shards, whose mail a merge adds.
        if survey.needs_recovery(ShardId::META) {
            groups.extend(backup.own_groups());
        }
        let former = former_groups(&self.files.store);
        if survey.directory().is_none() {
            groups.extend(former.keys());
        }
        groups.retain(|shard| survey.needs_recovery(*shard));
        let can_start_afresh = |shard| self.arguments.start_afresh && shard != ShardId::META;
        let has_source = |shard: &ShardId| {
            survey.best_replica(*shard).is_some()
                || backup.own_groups().contains(shard)
                || former.get(shard).is_some_and(Option::is_some)
                || can_start_afresh(*shard)
        };
        let (groups, sourceless): (BTreeSet<ShardId>, BTreeSet<_>) =
            groups.into_iter().partition(has_source);
        if sourceless.contains(&ShardId::META) {
            return Err(refused(format!(
                "no node that answers has an intact account directory. {} Nothing was changed",
                backup.advice()
            )));
        }
        // The other node would return only to give up the last replica of these.
        if survey.pair().is_some() && !groups.is_empty() && !sourceless.is_empty() {
            return Err(refused(format!(
                "this node cannot go on alone, because it has no complete copy of {}. Try to start the \
                 other one. {} As a last resort, add --accept-damage or --start-afresh. Nothing \
                 was changed",
                list_shards(&Vec::from_iter(sourceless)),
                backup.advice()
            )));
        }
        summary.unavailable = sourceless;
        let mut plan = survey.propose(groups).map_err(to_cli)?;
        if plan.groups.is_empty() && plan.lost.is_empty() && plan.old_copies.is_empty() {
            if backup.foreign_groups().is_empty() || !self.is_new_site()? {
                return Ok(None);
            }
            plan.replaces_site = true;
            plan.groups = survey.groups().into_iter().chain(backup.foreign_groups()).collect();
        }
        Ok(Some(plan))
    }

    /// Only a storage node is sure to know the backup, and can lead a restored shard.
    fn check_role(&self, plan: &Plan) -> Result<(), CliError> {
        let is_store = self.config.has_role(NodeRole::Store) && !self.config.cluster.witness;
        match is_store || plan.groups.is_empty() {
            true => Ok(()),
            false => Err(refused("this node stores no mail: run the command on a storage node")),
        }
    }

    /// True if the running cluster has nothing to lose.
    fn is_new_site(&self) -> Result<bool, CliError> {
        let backup = self.context.send(AdminRequest::status())?.backup;
        let accounts = AdminRequest::account_list(None, None, None, None);
        Ok(backup.is_some_and(|backup| backup.awaits_recovery)
            || self.context.send(accounts)?.is_empty())
    }

    /// Chooses the sources of a prepared plan, and stores the decision. The inner error is that of a
    /// survivor.
    fn decide(
        &self,
        survey: &Survey<'_>,
        plan: &Plan,
        backup: &SiteBackup,
        summary: &mut Summary<'_>,
    ) -> Result<Result<(), RecoveryError>, CliError> {
        match (Sources { command: self, survey, plan, backup }).choose(summary) {
            Ok((decision, positions)) => {
                let decided = self.runtime.block_on(survey.decide(decision));
                Ok(decided.map(|()| self.note_positions(plan, &positions)))
            }
            Err(error) => match self.files.load() {
                Ok(Some(record))
                    if record.plan.id != plan.id || record.stage != Stage::Prepared =>
                {
                    Ok(Err(RecoveryError::Conflict))
                }
                _ => Err(error),
            },
        }
    }

    fn confirm_plan(&self, survey: &Survey<'_>, plan: &Plan) -> Result<(), CliError> {
        match survey.names(plan.lost.keys()).as_str() {
            "" => self.confirm(GO_AHEAD),
            lost if plan.pair.is_some() => self.confirm(&format!("Have you switched off {lost}?")),
            lost => self.confirm(&format!("Have you switched off {lost} for good?")),
        }
    }

    fn confirm(&self, question: &str) -> Result<(), CliError> {
        if self.arguments.yes { Ok(()) } else { confirm(question) }
    }
}

fn to_cli(error: RecoveryError) -> CliError {
    match error.is_temporary() {
        true => CliError::Unreachable(format!("{error}. Then run this command again")),
        false => refused(error),
    }
}
