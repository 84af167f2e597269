//! The part of a recovery that needs a working cluster: merges, repairs, and a fresh start.

use std::{
    thread,
    time::{Duration, Instant},
};

use mailrook_admin_api::AdminRequest;
use mailrook_admin_cli::CliError;
use mailrook_backup::timeline_of;
use mailrook_recovery::{RESTART_WINDOW, Survey};
use mailrook_recovery_state::AbandonedHistory;

use crate::{
    Recover, channel::Channel, repair::repair_bodies, site_backup::SiteBackup, sources::has_entry,
    summary::Summary,
};
use mailrook_merge::{BackupMerge, pending};
use mailrook_restore::{
    admin_connection::AdminConnection,
    command::{backup::refused, cluster::warn_of_unmerged, progress::Progress},
    error::RestoreError,
    repository::RepositorySource,
};
use mailrook_types::Timestamp;

/// Interval between checks of a cluster that is starting.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Recover<'_> {
    pub(crate) fn follow_up<'s>(
        &'s self,
        channel: &'s Channel,
        mut survey: Survey<'s>,
        backup: &SiteBackup,
        summary: &mut Summary<'_>,
    ) -> Result<(), CliError> {
        if let Some(site) = &backup.opened
            && backup.own().is_none()
            && summary.has_plan()
        {
            warn_of_unmerged(&site.target, &site.source, self.context);
        }
        if channel.is_offline() {
            if self.arguments.start_afresh && !summary.has_plan() && !survey.is_decided() {
                return Err(refused("nothing was changed: start the server, and run this again"));
            }
            summary.start_command = Some(self.context.start_command(&self.config));
            return Ok(());
        }
        let (dry_run, context) = (self.arguments.dry_run, self.context);
        let server = &AdminConnection::new(context.client()?.clone());
        let histories = poll("the nodes are not working yet: see `mailrook status`", || {
            if !survey.is_finished() && !dry_run {
                survey = self.survey(channel, true)?;
                return Ok(None);
            }
            match self.abandoned(server, &survey, backup) {
                Err(CliError::Unreachable(_)) => Ok(None),
                found => found,
            }
        })?;
        if self.arguments.start_afresh {
            return self.start_afresh(summary);
        }
        let (Some(site), Some(identity)) = (backup.own(), &self.identity) else {
            summary.needs_key = !histories.is_empty()
                || server.reports_damage()?
                || server.send(AdminRequest::status())?.backup.is_some_and(|of| of.awaits_recovery);
            return Ok(());
        };
        let target = &site.target;
        if !histories.is_empty() && !dry_run && !summary.has_plan() {
            summary.say(
                "This site has gone on without changes that its backup has: it will get the mail \
                 that it lacks, and what was revoked will be revoked again (--dry-run lists both).",
            );
            self.confirm(super::GO_AHEAD)?;
        }
        for history in &histories {
            let source = &RepositorySource::open_history(
                target,
                identity,
                Timestamp(history.end_ms),
                context,
            )?;
            let observer = &Progress::new(context);
            summary
                .merged
                .push(BackupMerge { server, target, source, observer, dry_run }.run(history)?);
        }
        if server.reports_damage()? {
            let repair = repair_bodies(server, target, identity, context, dry_run)?;
            if repair.text().is_empty() {
                summary.say(
                    "Some damage is not located yet. Run `mailrook cluster scrub`, and then this \
                     command again.",
                );
            }
            summary.merged.push(repair);
        }
        Ok(())
    }

    /// Lists the histories to merge; `None` if the server has yet to notice that it was reverted.
    fn abandoned(
        &self,
        server: &AdminConnection,
        survey: &Survey<'_>,
        backup: &SiteBackup,
    ) -> Result<Option<Vec<AbandonedHistory>>, CliError> {
        let histories: Result<_, RestoreError> =
            pending(server, backup.own().map(|site| &site.target));
        let histories = histories?;
        if !histories.is_empty() || backup.own().is_none() {
            return Ok(Some(histories));
        }
        for (shard, (end, _)) in backup.ends(backup.own_groups()).unwrap_or_default() {
            let leader = survey.nodes.values().find(|node| node.led.contains(&shard));
            let replica = leader.and_then(|node| {
                Some((node.id, node.replicas.iter().find(|replica| replica.shard == shard)?))
            });
            let Some(replica) = replica else { continue };
            if timeline_of(end.term) == timeline_of(replica.1.last_term)
                && !has_entry(self, survey, replica, Some(end))?
            {
                return Ok(None);
            }
        }
        Ok(Some(histories))
    }

    fn start_afresh(&self, summary: &mut Summary<'_>) -> Result<(), CliError> {
        if summary.has_plan() {
            return Ok(());
        }
        summary.say(
            "This site keeps its own accounts and mail, and takes nothing from the backup. If that \
             belongs to another site, it stays as it is, and new backups go beside it.",
        );
        if !self.arguments.dry_run {
            self.confirm(super::GO_AHEAD)?;
            summary.new_backups = self.context.send(AdminRequest::backup_start_afresh())?;
        }
        Ok(())
    }
}

/// Calls `attempt` until it has a result, or fails with `failure`.
fn poll<T>(
    failure: &str,
    mut attempt: impl FnMut() -> Result<Option<T>, CliError>,
) -> Result<T, CliError> {
    let deadline = Instant::now() + RESTART_WINDOW;
    loop {
        match attempt()? {
            Some(result) => return Ok(result),
            None if Instant::now() < deadline => thread::sleep(POLL_INTERVAL),
            None => return Err(CliError::Unreachable(format!("{failure}, and run this again"))),
        }
    }
}
