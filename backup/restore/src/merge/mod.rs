//! Merge of an abandoned history into the running cluster, whose own history stays.
//!
//! Three states are compared: the *fork*, which both histories share, the *end* of the abandoned
//! one, and the live cluster. The cluster gets the mail that arrived between fork and end, and loses
//! the access that was revoked between them. It also gets the legal holds, removals and kept mail.
//! Nothing that grants access is copied. Every step can be repeated, so the history is forgotten only
//! after a run without a problem.

pub(crate) mod access;
mod clients;
pub(crate) mod differences;
pub(crate) mod fork;
mod histories;
pub(crate) mod legal_holds;
pub(crate) mod mail;
mod queue;
mod report;
pub(crate) mod returned;
mod settings;
mod shares;

use std::collections::{BTreeMap, HashSet};

use mailrook_admin_api::AdminRequest;
use mailrook_admin_cli::Context;
use mailrook_backup::{BackupTarget, Identity};
use mailrook_recovery_state::AbandonedHistory;
use mailrook_types::{Address, ShardId, Timestamp};

use self::{
    access::{AccessComparison, LiveAccess},
    fork::{Activity, Fork, last_position},
    legal_holds::NewLegalHolds,
    mail::AccountMerge,
};
pub(crate) use self::{
    histories::{forget_all, pending},
    report::MergeReport,
};
pub(crate) use crate::queue_replay::queued_jobs;
use crate::{
    account::AccountRestore, account_state::DirectoryState, admin_connection::AdminConnection,
    command::progress::Progress, error::RestoreError, lease::RestoreLease,
    live_directory::LiveDirectory, recreated::Recreated, repository::RepositorySource,
    selection::Selection, source::GroupSource,
};

const UNKNOWN_DIRECTORY: &str = "The moment to which the accounts were set back is unknown. So \
    removed accounts may return, and changes to aliases, masters, SMTP clients and other settings \
    are neither applied nor listed: check them.";

const UNKNOWN_SHARD: &str = "For some accounts, the moment to which they were set back is unknown. \
    They get all the mail that they lack, even if it was deleted since. Check their folder shares \
    and forwarding.";

/// Settings of a merge.
pub(crate) struct Merge<'a> {
    pub server: &'a AdminConnection,
    pub target: &'a BackupTarget,
    pub identity: &'a Identity,
    pub context: &'a Context,
    pub dry_run: bool,
}

/// The account directory in the abandoned history.
#[derive(Clone, Copy)]
struct Directories<'a> {
    source: &'a RepositorySource,
    fork: &'a Fork,
    /// State at the fork, if that is known.
    at_fork: Option<&'a DirectoryState<'a>>,
    at_end: &'a DirectoryState<'a>,
}

impl Merge<'_> {
    /// Merges a history. Unless this is a dry run or the report is incomplete, also forgets it.
    pub(crate) fn run(&self, history: &AbandonedHistory) -> Result<MergeReport, RestoreError> {
        let end = Timestamp(history.end_ms);
        let source =
            &RepositorySource::open_history(self.target, self.identity, end, self.context)?;
        let fork = &Fork::find(source, history, ShardId::META)?;
        DirectoryState::salvage(source, |at_end| match fork {
            Fork::At(point) => DirectoryState::salvage(&point.source, |at_fork| {
                self.merge(history, Directories { source, fork, at_fork: Some(at_fork), at_end })
            }),
            _ => self.merge(history, Directories { source, fork, at_fork: None, at_end }),
        })
    }

    fn merge(
        &self,
        history: &AbandonedHistory,
        past: Directories<'_>,
    ) -> Result<MergeReport, RestoreError> {
        let mut report = MergeReport { dry_run: self.dry_run, ..MergeReport::default() };
        // Revocations wait neither for the lease nor for the shards.
        self.revoke(past, &mut report)?;
        let holds = &match past.fork {
            Fork::Absent => NewLegalHolds::default(),
            fork => NewLegalHolds::read(past.at_end, fork.time())?,
        };
        let unset_holds = holds.set(self.server, past.at_end, &mut report)?;
        let lease = self.lease()?;
        if lease.is_some() && !report.is_complete() {
            // A concurrent merge may have caused the refusals.
            report.problems.clear();
            self.revoke(past, &mut report)?;
        }
        if lease.as_ref().is_some_and(|lease| lease.has_waited)
            && !histories::is_pending(self.server, self.target, history.end_ms)?
        {
            report.notes.insert("Another run of this command has restored the mail.".to_owned());
            return Ok(report);
        }
        if let Some(gap) = &past.at_end.gap {
            report.problems.insert(format!("Some changes to accounts are lost: {}", gap.cause));
        }
        self.with_restore(past.source, past.at_end, lease.as_ref(), |restore| {
            merge_shards(restore, history, past, holds, &mut report)
        })?;
        if !unset_holds.is_empty() {
            // Their accounts and domains may have been recreated by now.
            let problems = holds.set(self.server, past.at_end, &mut report)?;
            report.problems.extend(problems);
        }
        if let Some(at_fork) = past.at_fork {
            let changes = differences::between(at_fork, past.at_end)?;
            report.not_copied.extend(changes.iter().map(|(how, what)| format!("{how}: {what}")));
        }
        report.notes.insert(format!(
            "Mail and revocations that had not reached the backup by {} are lost, and cannot be \
             listed.",
            past.source.target_time().rfc3339()
        ));
        report.notes.extend(past.source.damage_warnings());
        if !self.dry_run && report.is_complete() {
            histories::forget(self.server, self.target, history.end_ms)?;
        }
        Ok(report)
    }

    /// Applies the revocations that the directory holds.
    fn revoke(&self, past: Directories<'_>, report: &mut MergeReport) -> Result<(), RestoreError> {
        let signed_out = match past.fork {
            Fork::Absent => return Ok(()),
            Fork::At(point) => point.signed_out(past.source)?,
            Fork::Unknown => {
                report.notes.insert(UNKNOWN_DIRECTORY.to_owned());
                HashSet::new()
            }
        };
        let comparison = AccessComparison {
            live: &LiveAccess::load(self.server)?,
            at_fork: past.at_fork,
            at_end: past.at_end,
            fork_time: past.fork.time(),
            end_time: Timestamp(last_position(past.source, ShardId::META)?.position.time_ms),
            signed_out,
        };
        revoke_access(self.server, &comparison, report)
    }

    fn lease(&self) -> Result<Option<RestoreLease>, RestoreError> {
        RestoreLease::for_command(self.server, self.context, self.dry_run)
    }

    fn with_restore(
        &self,
        source: &RepositorySource,
        directory: &DirectoryState<'_>,
        lease: Option<&RestoreLease>,
        work: impl FnOnce(&AccountRestore<'_>) -> Result<(), RestoreError>,
    ) -> Result<(), RestoreError> {
        work(&AccountRestore {
            source: Some(source),
            directory,
            live: &LiveDirectory::load(self.server)?,
            selection: &Selection::default(),
            into_folder: None,
            dry_run: self.dry_run,
            server: self.server,
            recreated: &Recreated::new(self.server),
            observer: &Progress::new(self.context),
            monitor: lease.map(RestoreLease::monitor),
        })
    }
}

/// Sends the requests that repeat the revocations in a history's directory.
fn revoke_access(
    server: &AdminConnection,
    comparison: &AccessComparison<'_>,
    report: &mut MergeReport,
) -> Result<(), RestoreError> {
    for revocation in comparison.revocations()? {
        if report.revoke(server, revocation.what, &revocation.request)? {
            report.needs_password.extend(revocation.needs_password);
        }
    }
    let Some(at_fork) = comparison.at_fork else {
        return Ok(());
    };
    settings::revoke(server, at_fork, comparison.at_end, report)?;
    shares::remove_members(server, at_fork, comparison.at_end, report)
}

/// Merges what the shards hold: folder shares and forwarding, then messages, then queued mail.
fn merge_shards(
    restore: &AccountRestore<'_>,
    history: &AbandonedHistory,
    past: Directories<'_>,
    holds: &NewLegalHolds,
    report: &mut MergeReport,
) -> Result<(), RestoreError> {
    let (mut forks, mut activity) = (BTreeMap::new(), Activity::default());
    for shard in past.source.shards().into_iter().filter(|shard| *shard != ShardId::META) {
        restore.observer.progress(&format!("shard {shard}: reading the backup"));
        let fork = match past.fork {
            // The shard was created after the fork.
            Fork::At(point) if !point.source.shards().contains(&shard) => Fork::Unknown,
            _ => Fork::find(past.source, history, shard)?,
        };
        if matches!(fork, Fork::Unknown) {
            report.notes.insert(UNKNOWN_SHARD.to_owned());
        }
        activity.add(past.source, shard, &fork)?;
        forks.insert(shard, fork);
    }
    let mut accounts = AccountMerge::new(restore, past, &forks, holds, report);
    let changed = accounts.changed(&activity)?;
    accounts.revoke_sharing(&changed, &activity)?;
    if !restore.dry_run {
        histories::wait_for_skip(restore.server, restore.observer)?;
    }
    changed.iter().try_for_each(|record| accounts.merge(record))?;
    // Queued mail may be for a recreated account.
    let live = &LiveDirectory::load(restore.server)?;
    queue::merge(&AccountRestore { live, ..*restore }, &forks, report)
}

/// Repairs the damaged bodies of the accounts that the node's status lists, and restores nothing
/// else.
pub(crate) fn repair_bodies(
    server: &AdminConnection,
    target: &BackupTarget,
    identity: &Identity,
    context: &Context,
    dry_run: bool,
) -> Result<MergeReport, RestoreError> {
    let status = server.send(AdminRequest::status())?;
    let (scrub, cold) = (status.scrub.unwrap_or_default(), status.cold.unwrap_or_default());
    let messages = scrub.damage.iter().flat_map(|damage| &damage.messages);
    let accounts = messages.map(|message| &message.account).chain(&cold.lost_accounts);
    let damaged: HashSet<Address> = accounts.filter_map(|of| Address::parse(of).ok()).collect();
    let mut report = MergeReport { dry_run, is_repair: true, ..MergeReport::default() };
    let merge = Merge { server, target, identity, context, dry_run };
    let source = RepositorySource::open_beside_server(target, identity, None, context)?;
    DirectoryState::salvage(&source, |directory| {
        merge.with_restore(&source, directory, None, |restore| {
            damaged.iter().try_for_each(|address| mail::repair(restore, address, &mut report))
        })
    })?;
    Ok(report)
}
