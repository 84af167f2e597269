//! Accounts that were removed before the target time of a restore, and the `--at` value that would
//! find them.

use std::collections::HashSet;

use mailrook_backup::exact_time;
use mailrook_store_api::meta::AccountRecord;
use mailrook_types::{Address, Timestamp};

use super::{account_state::DirectoryState, error::RestoreError, source::GroupSource};

/// Account that was removed.
#[derive(Clone)]
pub(super) struct RemovedAccount {
    pub(super) record: AccountRecord,
    /// Time of the removal; `None` if the archived log lacks it.
    pub(super) removed: Option<Timestamp>,
    /// Latest time at which the account exists in the backup.
    pub(super) last_seen: Timestamp,
}

impl RemovedAccount {
    /// Describes when the account was removed, and the `--at` option that would restore it.
    pub(super) fn advice(&self) -> String {
        let time = match self.removed {
            Some(time) => format!("at {}", time.rfc3339()),
            None => format!("after {}", self.last_seen.rfc3339()),
        };
        let at = exact_time(self.last_seen.0);
        format!("it was removed {time}; add --at {at}")
    }
}

impl DirectoryState<'_> {
    /// Finds up to about `limit` removed accounts, the most recent for each wanted address.
    /// Searches backwards through the snapshots, skipping those that are damaged or encrypted for
    /// another key.
    pub(super) fn removed_accounts(
        &self,
        is_wanted: &dyn Fn(&Address) -> bool,
        limit: usize,
    ) -> Result<Vec<RemovedAccount>, RestoreError> {
        let mut candidates: Vec<RemovedAccount> = self.removals.iter().rev().cloned().collect();
        // Compare by id, so that a renamed account does not count as removed.
        let mut ids: HashSet<_> = self.accounts()?.iter().map(|record| record.id).collect();
        let (mut found, mut addresses) = (Vec::new(), HashSet::new());
        let mut period: Option<Box<dyn GroupSource>> = None;
        loop {
            for account in std::mem::take(&mut candidates) {
                let address = account.record.address.to_lowercase();
                if ids.insert(account.record.id) && is_wanted(&address) && addresses.insert(address)
                {
                    found.push(account);
                }
            }
            let previous = match (&period, self.source) {
                _ if found.len() >= limit => None,
                (Some(period), _) => period.previous_period()?,
                (None, Some(source)) => source.previous_period()?,
                (None, None) => None,
            };
            let Some(([start, end], source)) = previous else {
                return Ok(found);
            };
            match DirectoryState::salvage(&*source, |past| past.accounts_between(start, end)) {
                Ok(accounts) => candidates = accounts,
                Err(RestoreError::Damaged(_) | RestoreError::Failed(_)) => {}
                Err(error) => return Err(error),
            }
            period = Some(source);
        }
    }

    /// All accounts that existed between the snapshots at `start` and `end`, newest first, each
    /// represented as a removed account.
    pub(super) fn accounts_between(
        &self,
        start: Timestamp,
        end: Timestamp,
    ) -> Result<Vec<RemovedAccount>, RestoreError> {
        let log_end = self.gap.as_ref().map(|gap| Timestamp(gap.position.time_ms));
        let remaining = self.accounts()?.into_iter().map(|record| RemovedAccount {
            record,
            removed: None,
            last_seen: log_end.map_or(end, |log_end| log_end.max(start)),
        });
        Ok(remaining.chain(self.removals.iter().rev().cloned()).collect())
    }

    /// Account removals since `since`, each with its address and a report line. Mail removed with
    /// an account does not count as deleted from a later account with the same address.
    pub(super) fn removals_since(&self, since: Option<Timestamp>) -> Vec<(Address, String)> {
        let Some(since) = since else {
            return Vec::new();
        };
        let describe = |account: &RemovedAccount| {
            let time = account.removed.filter(|time| *time >= since)?;
            let loss = format!(
                "the account was removed at {}, and --deleted-since does not cover its mail \
                 before the removal. Run this again with --at {}: without --deleted-since to \
                 restore the mail that the account had then, with it to restore mail deleted \
                 earlier",
                time.rfc3339(),
                exact_time(account.last_seen.0)
            );
            Some((account.record.address.to_lowercase(), loss))
        };
        self.removals.iter().filter_map(describe).collect()
    }
}
