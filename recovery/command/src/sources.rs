//! Chooses the source of each group in a prepared plan, and brings it what only the backup has.

use std::{collections::BTreeMap, fs, ops::ControlFlow};

use mailrook_admin_cli::{CliError, human_bytes};
use mailrook_backup::NextSite;
use mailrook_cluster::{
    DataDirImport, FileSystemFreeSpace, FreeSpaceSource, ImportPosition, ImportedEntry, LogAnchor,
    ReplicaReport, former_groups, import_folder,
};
use mailrook_recovery::{Decision, GroupDecision, GroupSource as Origin, Plan, Survey};
use mailrook_recovery_state::{AbandonedHistory, ForkCandidate};
use mailrook_types::{BatchSize, Feature, NodeId, ShardId, Timestamp};

use crate::{
    Recover,
    removed_node::Positions,
    site_backup::{OpenedSite, SiteBackup},
    summary::Summary,
    to_cli,
};
use mailrook_restore::{
    cluster_import::{
        DirectorySealing, HeldJob, Sealing, held_jobs, hold_commands, import_cluster, seal_empty,
    },
    command::{
        backup::refused,
        cluster::{reserve_site, settings_files},
        progress::Progress,
    },
    continued_source::ContinuedSource,
    error::{RestoreError, failed},
    queue_replay::queued_jobs,
    repository::RepositorySource,
    source::GroupSource,
};

/// Size of the archived entries in one request. With one more entry, it still fits into a frame.
const BATCH_BYTES: BatchSize = BatchSize::new(2 << 20);

/// Makes the decision of a plan.
pub(crate) struct Sources<'a> {
    pub command: &'a Recover<'a>,
    pub survey: &'a Survey<'a>,
    pub plan: &'a Plan,
    pub backup: &'a SiteBackup,
}

impl Sources<'_> {
    /// Returns the decision, and the positions to note once it is stored.
    pub(crate) fn choose(
        &self,
        summary: &mut Summary<'_>,
    ) -> Result<(Decision, Positions), CliError> {
        let (mut decision, mut restored) = (Decision::default(), Vec::new());
        let ends = self.backup.ends(self.plan.groups.iter().copied().collect());
        let (mut forks, mut anchors) = (BTreeMap::new(), BTreeMap::new());
        let former = self.command.former_sources(self.backup);
        let is_disowned = self.backup.has_removed(&self.plan.survivors);
        summary.held.clear();
        for shard in self.plan.groups.iter().copied() {
            let end = ends.as_ref().map(|ends| ends.get(&shard));
            let last = end.flatten().map(|(last, _)| *last);
            anchors.extend(last.map(|last| (shard, last)));
            let best = self.survey.best_replica(shard).filter(|_| !self.plan.replaces_site);
            // The backup may have a recovery that no node knows of.
            let backed_up = last.map_or(0, |last| last.term);
            let Some((node, replica)) = best else {
                if former.contains(&shard) && !self.plan.replaces_site {
                    let group = self.survey.reinstate(shard, backed_up);
                    decision.groups.insert(shard, group);
                    forks.extend((end != Some(None)).then_some((shard, Vec::new())));
                } else {
                    restored.push(shard);
                }
                continue;
            };
            let mut replayed = None;
            if end.is_none() || !has_entry(self.command, self.survey, (node, replica), last)? {
                // The backup is merged instead if it has removed a survivor, or if the replica is a
                // primary's, which may alone have acknowledged entries.
                let stays =
                    is_disowned || self.plan.pair.is_some() && replica.voters.contains(&node);
                if !stays {
                    replayed = self.replay(replica, summary)?;
                }
                // A replica that is newer than the backup has served since they parted.
                let is_older =
                    !stays && end.flatten().is_some_and(|end| replica.log_time_ms <= end.1);
                if replayed.is_none() && is_older && self.backup.own().is_some() {
                    restored.push(shard);
                    continue;
                } else if replayed.is_none() {
                    let (index, time_ms) = (replica.applied.index, replica.applied.time_ms);
                    forks.insert(shard, vec![ForkCandidate { index, time_ms }]);
                }
            }
            let (mut group, sent) = match replayed {
                Some((group, last)) => (group, Some(last)),
                None => (self.own_replica(shard, backed_up)?, None),
            };
            anchors.insert(shard, sent.unwrap_or(replica.applied_entry));
            let continued = self.survey.continue_group(shard, &mut group, sent);
            self.command.runtime.block_on(continued).map_err(to_cli)?;
            decision.groups.insert(shard, group);
        }
        let end_ms = Timestamp::now().0;
        decision.abandoned = (!forks.is_empty()).then_some(AbandonedHistory { end_ms, forks });
        if !restored.is_empty() {
            decision.groups.extend(self.restore(&restored, summary)?);
        }
        let positions = if summary.losses.is_empty() {
            self.positions(&decision, &anchors)
        } else {
            Vec::new()
        };
        for (shard, after) in anchors {
            if let Some(loss) = self.unreachable_tail(shard, after)? {
                summary.losses.add(format!("shard {shard}"), loss);
            }
        }
        Ok((decision, positions))
    }

    fn own_replica(&self, shard: ShardId, backed_up: u64) -> Result<GroupDecision, CliError> {
        let group = self.survey.choose(shard, backed_up).map_err(to_cli)?;
        group.ok_or_else(|| refused(format!("shard {shard} has no intact replica")))
    }

    /// Sends the replica the archived entries after its applied ones, and returns the last of them.
    /// Returns `None` unless the archive continues the replica without a gap.
    fn replay(
        &self,
        replica: &ReplicaReport,
        summary: &mut Summary<'_>,
    ) -> Result<Option<(GroupDecision, LogAnchor)>, CliError> {
        let (shard, applied) = (replica.shard, replica.applied);
        let Some(source) = self.backup.own().map(|site| &site.source) else {
            return Ok(None);
        };
        if applied.index == 0 || !source.shards().contains(&shard) {
            return Ok(None);
        }
        let mut group = self.own_replica(shard, 0)?;
        let mut send = |entries| {
            let sent = self.survey.send_entries(shard, &mut group, entries);
            self.command.runtime.block_on(sent).map_err(failed)
        };
        let (mut last, mut batch, mut bytes) = (None, Vec::new(), 0);
        let before = ImportPosition { index: applied.index - 1, ..applied };
        let read = source.visit_entries(shard, before, &mut |entry: ImportedEntry| {
            if last.is_none() && !replica.applied_entry.matches(&entry) {
                return Ok(ControlFlow::Break(()));
            }
            last = Some(LogAnchor::from(&entry));
            bytes += entry.command.len() + size_of::<ImportedEntry>();
            batch.push(entry);
            if bytes >= BATCH_BYTES.get() {
                bytes = 0;
                send(std::mem::take(&mut batch))?;
            }
            Ok(ControlFlow::Continue(()))
        });
        let last = match (read, last) {
            (Ok(()), Some(last)) => last,
            (Ok(()) | Err(RestoreError::Damaged(_)), _) => return Ok(None),
            (Err(error), _) => return Err(error.into()),
        };
        if !batch.is_empty() {
            send(batch)?;
        }
        if shard != ShardId::META {
            let jobs = queued_jobs(source, shard)?;
            let level = self.survey.directory().map_or(u32::MAX, |facts| facts.feature_level);
            summary.has_hold_reasons = level >= Feature::Custody.level();
            let since = source.target_time();
            group.first_commands.extend(hold_commands(&jobs, since, summary.has_hold_reasons));
            let running = jobs.into_iter().filter(|job| job.hold.is_none());
            summary.held.extend(running.map(|job| HeldJob { shard, job }));
        }
        Ok(Some((group, last)))
    }

    /// Restores groups into this node's directory for the plan. Those that the backup lacks are empty.
    fn restore(
        &self,
        shards: &[ShardId],
        summary: &mut Summary<'_>,
    ) -> Result<BTreeMap<ShardId, GroupDecision>, CliError> {
        let (plan, command) = (self.plan, self.command);
        let site = self.backup.opened.as_ref().filter(|site| site.is_own != plan.replaces_site);
        let backed_up = site.map(|site| site.source.shards()).unwrap_or_default();
        let may_be_empty = |shard: &ShardId| {
            let is_unused = plan.replaces_site || self.survey.latest_replica(*shard).is_none();
            *shard != ShardId::META
                && (command.arguments.start_afresh || site.is_some() && is_unused)
        };
        if !shards.iter().all(|shard| backed_up.contains(shard) || may_be_empty(shard)) {
            return Err(refused(
                "the recovery that has begun needs the options that it began with, such as --key",
            ));
        }
        let target = command.files.restored(plan.id);
        // A finished import has lost its list of losses.
        drop(fs::remove_dir_all(&target));
        let folder = import_folder(&target);
        let mut groups = Vec::from_iter(site.map(|_| ShardId::META));
        groups.extend(shards.iter().filter(|shard| **shard != ShardId::META));
        let marker = folder.join("import-damaged");
        let resumable = site.map(|site| site.source.plan()).unwrap_or_default()
            + &format!("{groups:?} {}", marker.exists());
        if let Some(site) = site.filter(|_| !folder.exists()) {
            command.check_space(&site.source, &groups)?;
        }
        let import = DataDirImport::open(&folder, &groups, &resumable).map_err(refused)?;
        for group in import.groups().filter(|group| !backed_up.contains(&group.shard())) {
            seal_empty(group)?;
        }
        if let Some(site) = site {
            let progress = Progress::new(command.context);
            let tail = |shard, after| self.tail(shard, after);
            let source = ContinuedSource { source: &site.source, tail: &tail };
            let mark_damaged = || fs::write(&marker, b"").map_err(failed);
            let sealing = self.sealing(site)?;
            let show = |text: &str| progress.show(text);
            summary.losses = import_cluster(&import, &source, &show, &mark_damaged, &sealing)?;
            summary.held.extend(held_jobs(&import, usize::MAX)?.0);
            site.source.warn_of_damage(command.context);
        }
        if plan.replaces_site {
            check_files(&settings_files(&import)?)?;
        }
        let decide = |shard: &ShardId| {
            let term = import.group(*shard).map_or(0, |group| group.term());
            let (node, term) = (self.survey.local, self.survey.term(*shard, term));
            let start = site.and_then(|site| site.source.position(*shard).ok());
            let first_commands = self.survey.unseen_skips(*shard, start.map_or(0, |at| at.term));
            (*shard, GroupDecision { node, source: Origin::Restored, term, first_commands })
        };
        let decisions = shards.iter().map(decide).collect();
        import.finish(&target).map_err(refused)?;
        Ok(decisions)
    }

    fn sealing(&self, site: &OpenedSite) -> Result<Sealing, CliError> {
        if site.is_own {
            return Ok(Sealing { skips: 1, directory: DirectorySealing::InPlace });
        }
        let facts = self.survey.directory().ok_or_else(|| refused("the new cluster is damaged"))?;
        let next = NextSite::after(&site.target).map_err(refused)?;
        reserve_site(&next, self.command.context);
        let directory = DirectorySealing::RunningCluster(facts.machines.clone());
        Ok(Sealing { skips: next.skips, directory })
    }

    /// Reads a page of the entries that a survivor's log has after the backup's.
    fn tail(&self, shard: ShardId, after: LogAnchor) -> Result<Vec<ImportedEntry>, RestoreError> {
        let latest = self.survey.latest_replica(shard).filter(|_| !self.plan.replaces_site);
        let Some((node, _)) = latest else {
            return Ok(Vec::new());
        };
        let page = self.command.runtime.block_on(self.survey.read_log(node, shard, after));
        Ok(page.map_err(failed)?.unwrap_or_default())
    }

    /// Describes the entries after `after` that only a damaged replica has, if its log lacks the first.
    fn unreachable_tail(
        &self,
        shard: ShardId,
        after: LogAnchor,
    ) -> Result<Option<String>, CliError> {
        let latest = self.survey.latest_replica(shard).filter(|_| !self.plan.replaces_site);
        let is_ahead = |of: &ReplicaReport| !of.is_intact() && of.last_index > after.index;
        let Some((node, replica)) = latest.filter(|(_, replica)| is_ahead(replica)) else {
            return Ok(None);
        };
        let page = self.command.runtime.block_on(self.survey.read_log(node, shard, after));
        Ok(page.map_err(to_cli)?.is_none().then(|| {
            format!(
                "changes up to {} that only the damaged copy on {} has, which is kept in quarantine",
                Timestamp(replica.log_time_ms).rfc3339(),
                self.survey.names([&node])
            )
        }))
    }
}

impl Recover<'_> {
    /// Lists the groups that go on from this node's former tables if they have no replica. The backup is
    /// newer, and unmerged tables are then merged into it.
    pub(crate) fn former_sources(&self, backup: &SiteBackup) -> Vec<ShardId> {
        let (mut all, backed_up) = (former_groups(&self.files.store), backup.own_groups());
        all.retain(|shard, tables| tables.is_some() && !backed_up.contains(shard));
        all.into_keys().collect()
    }

    /// Refuses to restore groups that do not fit on this machine.
    pub(crate) fn check_space(
        &self,
        source: &RepositorySource,
        groups: &[ShardId],
    ) -> Result<(), CliError> {
        let sizes = source.sizes()?;
        let bytes: u64 = groups.iter().filter_map(|shard| sizes.get(shard)).sum();
        let path = self.config.data_dir.clone();
        match (FileSystemFreeSpace { path }).free_bytes() {
            Ok(free) if free < bytes => Err(refused(format!(
                "the restore needs {}, but this machine has only {} free: run the command on a \
                 larger one, or see `mailrook restore cluster --part`",
                human_bytes(bytes),
                human_bytes(free)
            ))),
            _ => Ok(()),
        }
    }
}

/// True if a replica has this entry, as far as its log shows.
pub(crate) fn has_entry(
    command: &Recover<'_>,
    survey: &Survey<'_>,
    (node, replica): (NodeId, &ReplicaReport),
    entry: Option<LogAnchor>,
) -> Result<bool, CliError> {
    let is_purged =
        |at: &LogAnchor| at.index < replica.purged_index && at.term <= replica.last_term;
    let Some(entry) = entry.filter(|entry| !is_purged(entry)) else {
        return Ok(true);
    };
    let page = command.runtime.block_on(survey.read_log(node, replica.shard, entry));
    Ok(page.map_err(to_cli)?.is_some())
}

/// Refuses a site whose settings would keep this node from starting.
fn check_files(files: &[(String, String)]) -> Result<(), CliError> {
    let missing = files.iter().filter(|(_, path)| !std::path::Path::new(path).exists());
    let missing = String::from_iter(missing.map(|(key, path)| format!("\n  {path} ({key})")));
    match missing.is_empty() {
        true => Ok(()),
        false => Err(refused(format!(
            "the site's settings need these files, which are not in the backup. Put them on every \
             node, and run this command again:{missing}"
        ))),
    }
}
