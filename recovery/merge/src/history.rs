//! The steps of a merge, which are the same for every source.

use std::{
    collections::{BTreeMap, HashSet},
    thread,
    time::{Duration, Instant},
};

use mailrook_restore::{
    account::AccountRestore,
    account_state::DirectoryState,
    admin_connection::AdminConnection,
    current_names::CurrentNames,
    error::RestoreError,
    lease::RestoreLease,
    live_directory::{LiveDirectory, is_staging_address},
    observer::RestoreObserver,
    recreated::Recreated,
    revocations::{AccessComparison, LiveAccess},
    selection::Selection,
    source::GroupSource,
};
use mailrook_store_api::meta::AccountRecord;
use mailrook_types::{ShardId, Timestamp};

use crate::{
    MergeReport, account::AccountMerge, differences, legal_holds::NewLegalHolds, queue, settings,
    shares,
};

const UNKNOWN_DIRECTORY: &str = "The moment to which the accounts were set back is unknown. So \
     removed accounts may return, and changes to aliases, masters, SMTP clients and other settings \
     are neither applied nor listed: check them.";

/// Maximum wait for the skip of UIDs, which the coordinator attempts in each archiving round.
const SKIP_TIMEOUT: Duration = Duration::from_secs(120);
const SKIP_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// History to merge.
pub(crate) struct History<'a> {
    /// Its last state.
    pub end: &'a dyn GroupSource,
    /// Groups whose fork is known.
    pub forks: BTreeMap<ShardId, ForkPoint<'a>>,
    /// Time up to which the site's grants are part of this history too; `None` if that is unknown.
    pub shared_until: Option<Timestamp>,
    /// False if an account is sure to be as it was at the fork.
    pub has_changed: &'a dyn Fn(&AccountRecord) -> bool,
    /// Present for a removed node, with the known log times before which the site has all of a group.
    pub removed_node: Option<BTreeMap<ShardId, Timestamp>>,
}

impl History<'_> {
    /// Log time before which the site has all of a removed node's group, if that is known.
    pub(crate) fn shared_before(&self, shard: ShardId) -> Option<Timestamp> {
        self.removed_node.as_ref()?.get(&shard).copied()
    }

    /// Log time of the directory's fork, or a lower bound.
    fn fork_time(&self) -> Option<Timestamp> {
        self.forks.get(&ShardId::META).map(|fork| fork.time).or(self.shared_before(ShardId::META))
    }
}

/// Last state of a group that both histories share.
#[derive(Clone, Copy)]
pub(crate) struct ForkPoint<'a> {
    /// All of the directory, and at least the [outline](mailrook_mailbox::read_outline) of a shard.
    pub state: &'a dyn GroupSource,
    /// Log time.
    pub time: Timestamp,
    /// True if the other history ends here, so that the site has all of the group.
    pub is_end: bool,
    /// True if the state has no accounts. It may then be the end of tables that the other history has
    /// merged, which has queued their new mail under other IDs, and on any shard.
    pub has_only_queue: bool,
}

impl<'a> ForkPoint<'a> {
    /// Describes a whole state.
    pub(crate) fn new(state: &'a dyn GroupSource, time: Timestamp, is_end: bool) -> ForkPoint<'a> {
        ForkPoint { state, time, is_end, has_only_queue: false }
    }
}

/// The directory of a history.
#[derive(Clone, Copy)]
pub(crate) struct Directories<'a> {
    /// State at the fork, if that is known.
    pub at_fork: Option<&'a DirectoryState<'a>>,
    pub at_end: &'a DirectoryState<'a>,
}

/// Settings of a merge.
pub(crate) struct Merge<'a> {
    pub server: &'a AdminConnection,
    pub observer: &'a dyn RestoreObserver,
    /// False if another run has completed the merge while this one waited for the lease.
    pub is_pending: &'a dyn Fn() -> Result<bool, RestoreError>,
}

impl Merge<'_> {
    /// Merges a history, except for the steps that `report` has from an earlier attempt.
    pub(crate) fn run(
        &self,
        history: &History<'_>,
        report: &mut MergeReport,
    ) -> Result<(), RestoreError> {
        DirectoryState::salvage(history.end, |at_end| match history.forks.get(&ShardId::META) {
            Some(fork) => DirectoryState::salvage(fork.state, |at_fork| {
                self.merge(history, Directories { at_fork: Some(at_fork), at_end }, report)
            }),
            None => self.merge(history, Directories { at_fork: None, at_end }, report),
        })
    }

    fn merge(
        &self,
        history: &History<'_>,
        past: Directories<'_>,
        report: &mut MergeReport,
    ) -> Result<(), RestoreError> {
        let (server, dry_run) = (self.server, report.dry_run);
        let fork = history.forks.get(&ShardId::META);
        // These wait neither for the lease nor for any mail.
        let earlier = report.problems.clone();
        report.step(("revocations", "Revocations"), None, |report| {
            self.revoke(history, past, report)
        })?;
        let holds = &match fork {
            Some(fork) if fork.is_end => NewLegalHolds::default(),
            _ => NewLegalHolds::read(past.at_end, history.fork_time())?,
        };
        let unset_holds = holds.set(server, past.at_end, report)?;
        let live = &LiveDirectory::load(server)?;
        let mut failure =
            queue::repeat_deletions(server, (history, past.at_end), live, report).err();

        let acquire = || RestoreLease::acquire(server, &|text| self.observer.warn(text));
        let lease = (!dry_run).then(acquire).transpose()?;
        if lease.as_ref().is_some_and(|lease| lease.has_waited) {
            if !(self.is_pending)()? {
                report.problems.clear();
                report
                    .notes
                    .insert("Another run of this command has restored the mail.".to_owned());
                return Ok(());
            } else if report.problems != earlier && report.progress.is_none() {
                // The other run may have caused the refusals.
                report.problems = earlier;
                let revoked = self.revoke(history, past, report);
                report.unless_lost("Revocations", revoked)?;
            }
        }
        if let Some(gap) = &past.at_end.gap {
            report.problems.insert(format!("Some changes to accounts are lost: {}", gap.cause));
        }

        let restore = &AccountRestore {
            source: None,
            directory: past.at_end,
            live: &LiveDirectory::load(server)?,
            selection: &Selection::default(),
            into_folder: None,
            dry_run,
            server,
            recreated: &Recreated::new(server),
            observer: self.observer,
            monitor: lease.as_ref().map(RestoreLease::monitor),
        };
        let names = CurrentNames::load(past.at_end, restore.live)?;
        let access = &LiveAccess::load(server)?;
        let records = past.at_end.accounts()?;
        let originals = records.iter().filter(|of| restore.live.has_original(of));
        let (last_shared, added_domains) = (originals.map(|of| of.id).max(), HashSet::new());
        let mut accounts =
            AccountMerge { restore, history, past, holds, access, last_shared, added_domains };
        let mut changed = Vec::new();
        for record in records.into_iter().filter(|of| !is_staging_address(&of.address)) {
            let is_new = accounts.is_new(&record)?;
            // A recovery may have left the site with an older copy, on the source of a move.
            let is_elsewhere =
                access.accounts.get(&record.id).is_some_and(|live| live.shard != record.shard);
            if is_new || is_elsewhere || holds.covers(record.id) || (history.has_changed)(&record) {
                let record = names.record(record);
                // One account that is unavailable must not hold back the others.
                match accounts.revoke_sharing(&record, report) {
                    Ok(at_fork) => changed.push((record, is_new, at_fork)),
                    Err(error) => failure = failure.or(Some(error)),
                }
            }
        }
        if !dry_run {
            self.wait_for_skip()?;
        }
        let mut lacks_account = false;
        for (record, is_new, at_fork) in changed {
            let merge = |report: &mut MergeReport| {
                accounts.merge(&record, is_new, at_fork.as_ref(), report)
            };
            let name = (record.id.to_string(), record.address.to_string());
            let error = report.step((&name.0, &name.1), Some(record.shard), merge).err();
            lacks_account |= is_new && error.is_some();
            failure = failure.or(error);
        }
        // Legal holds and queued mail may be for the accounts that were recreated.
        if !lacks_account {
            if !unset_holds.is_empty() {
                let problems = holds.set(server, past.at_end, report)?;
                report.problems.extend(problems);
            }
            let live = &LiveDirectory::load(server)?;
            queue::merge(&AccountRestore { live, ..*restore }, history, report)?;
        }
        if let Some(at_fork) = past.at_fork {
            let changes = differences::between(at_fork, past.at_end)?;
            report.not_copied.extend(changes.iter().map(|(how, what)| format!("{how}: {what}")));
        }
        failure.map_or(Ok(()), Err)
    }

    /// Repeats the revocations that the directory holds.
    fn revoke(
        &self,
        history: &History<'_>,
        past: Directories<'_>,
        report: &mut MergeReport,
    ) -> Result<(), RestoreError> {
        let fork = history.forks.get(&ShardId::META);
        if fork.is_some_and(|fork| fork.is_end) {
            return Ok(());
        }
        let lost = || RestoreError::Damaged("the record of the takeover is lost".to_owned());
        let comparison = AccessComparison {
            live: &LiveAccess::load(self.server)?,
            at_fork: past.at_fork,
            at_end: past.at_end,
            fork_time: history.fork_time(),
            end_time: history.shared_until.ok_or_else(lost)?,
        };
        let revocations = comparison.revocations()?;
        if history.removed_node.is_some() {
            let listed = revocations.iter().map(|of| format!("perhaps revoked: {}", of.what));
            report.not_copied.extend(listed);
            return Ok(());
        }
        report.notes.extend(fork.is_none().then(|| UNKNOWN_DIRECTORY.to_owned()));
        for revocation in revocations {
            if report.revoke(self.server, revocation.what, &revocation.request)? {
                report.needs_password.extend(revocation.needs_password);
            }
        }
        let Some(at_fork) = past.at_fork else { return Ok(()) };
        settings::revoke(self.server, at_fork, past.at_end, report)?;
        shares::remove_members(self.server, at_fork, past.at_end, report)
    }

    /// Waits until new messages get UIDs that no other history has used.
    fn wait_for_skip(&self) -> Result<(), RestoreError> {
        let started = Instant::now();
        while self.server.histories()?.1 {
            if started.elapsed() > SKIP_TIMEOUT {
                return Err(RestoreError::Unavailable(
                    "the revocations are applied, but the server cannot take the mail yet: see \
                     `mailrook status`, and repeat the command"
                        .to_owned(),
                ));
            }
            self.observer.progress("waiting for the server to skip the UIDs of the lost mail");
            thread::sleep(SKIP_POLL_INTERVAL);
        }
        Ok(())
    }
}
