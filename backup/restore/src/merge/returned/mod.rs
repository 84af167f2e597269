//! Merge of the tables with which a former primary has returned, by that node's own server.
//!
//! It has the rules of a merge from a backup, with three differences. Both histories ran at the same
//! time, so only the fork shows what they share. The fork lists no messages, so their IDs show which
//! are new. And nobody watches, so no account is recreated, and mail without a place is held.

pub(crate) mod account;
mod holding;
pub(crate) mod live_copies;
pub(crate) mod steps;
pub(crate) mod stored_account;

use std::{collections::BTreeMap, path::PathBuf};

use mailrook_admin_api::AdminClient;
use mailrook_admin_host::RestoreMonitor;
use mailrook_recovery::{HistoryMerger, MergeOutcome, ReturnedTables};
use mailrook_store_api::meta::meta_query;
use mailrook_types::{ShardId, Timestamp};

use self::{account::ReturnedAccount, steps::Steps, stored_account::StoredAccount};
use super::{
    access::{AccessComparison, LiveAccess, same_account},
    differences,
    legal_holds::NewLegalHolds,
    queue, revoke_access,
};
use crate::{
    account::AccountRestore,
    account_state::DirectoryState,
    admin_connection::AdminConnection,
    counterparts::Counterparts,
    current_names::CurrentNames,
    error::{RestoreError, damaged},
    lease::RestoreLease,
    live_directory::{LiveDirectory, is_staging_address},
    queue_replay::PastQueue,
    recreated::Recreated,
    selection::Selection,
};

/// Merges a returned node's tables through its own admin socket.
pub struct TableMerger {
    /// Path of that socket.
    pub socket: PathBuf,
}

/// The account directory at the fork, with its log time.
type ForkDirectory<'a> = (&'a DirectoryState<'a>, Timestamp);

impl HistoryMerger for TableMerger {
    fn merge(&self, tables: &ReturnedTables<'_>) -> Result<MergeOutcome, String> {
        let server = &AdminConnection::new(AdminClient::new(&self.socket));
        let mut steps = Steps { folder: tables.work_dir, outcome: MergeOutcome::default() };
        match merge_groups(server, tables, &mut steps) {
            Ok(()) => {}
            // Without the directory, no mail can be matched to an account.
            Err(RestoreError::Damaged(why)) => {
                let line = format!("mail and revocations, because the directory is damaged: {why}");
                steps.outcome.left.insert(0, line);
                steps.outcome.damaged.extend(tables.groups.keys());
            }
            Err(error) => return Err(error.to_string()),
        }
        Ok(steps.outcome)
    }
}

fn merge_groups(
    server: &AdminConnection,
    tables: &ReturnedTables<'_>,
    steps: &mut Steps<'_>,
) -> Result<(), RestoreError> {
    let meta = tables.groups.get(&ShardId::META).ok_or_else(|| damaged("it does not open"))?;
    let at_end = &DirectoryState::of_view(meta.end.view);
    let at_fork = meta.fork.map(|fork| DirectoryState::of_view(fork.view));
    let fork_time = meta.fork.map(|fork| Timestamp(fork.position.time_ms));
    let fork = at_fork.as_ref().zip(fork_time);
    steps.run("revocations", "revocations", None, |report| {
        let fork = fork.ok_or_else(|| damaged("the record of the takeover is lost"))?;
        revoke_access(server, &compare_access(&LiveAccess::load(server)?, fork, at_end)?, report)
    })?;
    let holds = &NewLegalHolds::read(at_end, fork_time)?;
    steps.run("legal-holds", "legal holds", None, |report| {
        holds.set(server, at_end, report).map(|problems| report.problems.extend(problems))
    })?;
    let lease = RestoreLease::acquire(server, &|_| {})?;
    let restore = &AccountRestore {
        source: None,
        directory: at_end,
        live: &LiveDirectory::load(server)?,
        selection: &Selection::default(),
        into_folder: None,
        dry_run: false,
        server,
        recreated: &Recreated::new(server),
        observer: &RestoreMonitor::new("", None),
        monitor: Some(lease.monitor()),
    };
    merge_accounts(restore, tables, (at_fork.as_ref(), holds), steps)?;
    let counterparts = Counterparts::load(restore)?;
    for (shard, group) in tables.groups.iter().filter(|(shard, _)| **shard != ShardId::META) {
        let item = format!("queued mail of shard {shard}");
        steps.run(&format!("queue-{}", shard.0), &item, Some(*shard), |report| {
            let old = || group.fork.map_or(Ok(Vec::new()), |of| PastQueue::of_view(of.view).jobs());
            let queue = (*shard, &PastQueue::of_view(group.end.view));
            queue::merge_shard(restore, &counterparts, queue, &old, report)
        })?;
    }
    if let Some(at_fork) = &at_fork {
        for (how, what) in differences::between(at_fork, at_end)? {
            steps.outcome.left.push(format!("{what}, {how} only on the former primary"));
        }
    }
    Ok(())
}

/// Compares the access rights that both histories share. The tables cannot have revoked what the
/// cluster has granted since the fork, although they lack it, and may have run for longer.
pub(crate) fn compare_access<'a>(
    live: &'a LiveAccess,
    (at_fork, time): ForkDirectory<'a>,
    at_end: &'a DirectoryState<'a>,
) -> Result<AccessComparison<'a>, RestoreError> {
    let last = at_fork.read(meta_query::revocations(None))?.last;
    let signed_out = at_end.read(meta_query::revocations(Some(last)))?.accounts;
    Ok(AccessComparison {
        live,
        at_fork: Some(at_fork),
        at_end,
        fork_time: Some(time),
        end_time: time,
        signed_out: signed_out.into_iter().flatten().collect(),
    })
}

/// Merges the accounts that have changed since the fork.
fn merge_accounts(
    restore: &AccountRestore<'_>,
    tables: &ReturnedTables<'_>,
    (at_fork, holds): (Option<&DirectoryState<'_>>, &NewLegalHolds),
    steps: &mut Steps<'_>,
) -> Result<(), RestoreError> {
    let shards = || tables.groups.iter().filter(|(shard, _)| **shard != ShardId::META);
    let forks = BTreeMap::from_iter(shards().filter_map(|(shard, of)| Some((*shard, of.fork?))));
    let ends = BTreeMap::from_iter(shards().map(|(shard, of)| (*shard, of.end)));
    let names = CurrentNames::load(restore.directory, restore.live)?;
    let (access, folder) = (&LiveAccess::load(restore.server)?, steps.folder);
    let records = restore.directory.accounts()?.into_iter();
    for record in records.filter(|record| !is_staging_address(&record.address)) {
        let before = at_fork.map_or(Ok(Some(record.clone())), |of| same_account(of, &record))?;
        let open = || -> Result<_, RestoreError> {
            let old = before.as_ref().map(|of| StoredAccount::open(&forks, of)).transpose()?;
            Ok((old.flatten(), StoredAccount::open(&ends, &record)?))
        };
        let (opened, is_covered) = (open(), holds.covers(record.id));
        let shard = match &opened {
            Ok((Some(old), Some(new))) if old.digest == new.digest && !is_covered => continue,
            Ok((_, Some(new))) => new.shard,
            _ => record.shard,
        };
        let record = &names.record(record);
        steps.run(&record.id.to_string(), &record.address.to_string(), Some(shard), |report| {
            let (old, Some(mut new)) = opened? else { return Ok(()) };
            new.finish_purges()?;
            let account = ReturnedAccount { restore, record, old: old.as_ref(), new: &new };
            account.revoke_sharing(at_fork.unwrap_or(restore.directory), access, report)?;
            account.merge_mail(is_covered, folder, report)
        })?;
    }
    Ok(())
}
