//! Marks that `message remove` leaves on an account's bodies. No restore puts these into a folder.

use std::collections::{BTreeSet, HashMap};

use mailrook_admin_api::{MESSAGES_REMOVED_MAX, MessageRequest, restore_calls};
use mailrook_store_api::{meta::AccountRecord, shard::retention_call};
use mailrook_types::{AccountId, Address, BlobHash, Timestamp};

use super::{
    account::AccountRestore,
    account_state::{AccountState, DirectoryState},
    error::RestoreError,
    live_account::LiveAccount,
    live_directory::is_same_account,
    removed_accounts::RemovedAccount,
    repository::RepositorySource,
    source::GroupSource,
};

/// Hashes of the bodies that are marked.
pub(super) type RemovedBodies = BTreeSet<BlobHash>;

/// Last record of each account in a backup, by its ID and its creation time.
pub(super) type LastRecords = HashMap<(AccountId, i64), RemovedAccount>;

impl AccountState<'_> {
    /// Reads the marks.
    pub fn removed_bodies(&self) -> Result<RemovedBodies, RestoreError> {
        read_pages(|after| self.read(retention_call::removed(self.account, after)))
    }
}

impl LiveAccount<'_> {
    /// Reads the marks.
    pub fn removed_bodies(&self) -> Result<RemovedBodies, RestoreError> {
        read_pages(|after| {
            self.server.send(restore_calls::list_removed(self.address.clone(), after)).map(Some)
        })
    }

    /// Marks bodies, and removes the messages that have them.
    pub fn mark_removed(&self, bodies: &RemovedBodies) -> Result<(), RestoreError> {
        let digests = Vec::from_iter(bodies.iter().map(ToString::to_string));
        for some in digests.chunks(MESSAGES_REMOVED_MAX) {
            self.call(MessageRequest::mark_removed(self.address.clone(), some.to_vec()))?;
        }
        Ok(())
    }
}

impl AccountRestore<'_> {
    /// Collects the marks that a backed-up account has ever had, and those of its `destination`.
    pub fn removed_bodies(
        &self,
        (record, state): (&AccountRecord, &AccountState<'_>),
        destination: Option<&Address>,
    ) -> Result<RemovedBodies, RestoreError> {
        let mut removed = state.removed_bodies()?;
        let marks = |user: &Address| LiveAccount::new(user.clone(), self.server).removed_bodies();
        if let Some(destination) = destination {
            removed.extend(marks(destination)?);
            if self.live.account(destination).is_some_and(|live| is_same_account(live, record)) {
                return Ok(removed);
            }
            // The mail may go to another account because the shard of its own is unavailable.
            if let Ok(Some(own)) = self.live.locate(record, self.server) {
                removed.extend(marks(&own).unwrap_or_default());
            }
        }
        match self.last_marks(record) {
            Ok(marks) => removed.extend(marks),
            Err(error @ RestoreError::Unavailable(_)) => return Err(error),
            Err(error) => self.observer.warn(&format!(
                "mail that `message remove` took from {} may return, because the later backups \
                 cannot be read: {error}",
                record.address
            )),
        }
        Ok(removed)
    }

    /// Reads the marks in the last state that the backup has of an account.
    fn last_marks(&self, record: &AccountRecord) -> Result<RemovedBodies, RestoreError> {
        let cache = &self.directory.last_records;
        let records = match cache.get() {
            Some(records) => records,
            None => {
                let records = last_records(self.backup()?)?;
                cache.get_or_init(|| records)
            }
        };
        let Some(last) = records.get(&(record.id, record.created.0)) else {
            return Ok(RemovedBodies::new());
        };
        let (source, place) = (self.backup()?.at(last.last_seen)?, (last.record.shard, record.id));
        AccountState::salvage(&source, place, None, |state| state.removed_bodies())
    }
}

/// Reads the directory backwards, from the latest recovery point to the target time of `source`.
fn last_records(source: &RepositorySource) -> Result<LastRecords, RestoreError> {
    let (mut records, since) = (LastRecords::new(), source.target_time());
    let mut period = source.latest()?.map(|latest| ([since, Timestamp(i64::MAX)], latest));
    while let Some(([start, end], source)) = period.filter(|([_, end], _)| *end > since) {
        for account in DirectoryState::salvage(&*source, |of| of.accounts_between(start, end))? {
            if account.last_seen > since {
                records.entry((account.record.id, account.record.created.0)).or_insert(account);
            }
        }
        period = source.previous_period()?;
    }
    Ok(records)
}

fn read_pages(
    read: impl Fn(Option<BlobHash>) -> Result<Option<Vec<BlobHash>>, RestoreError>,
) -> Result<RemovedBodies, RestoreError> {
    let mut bodies = RemovedBodies::new();
    while let Some(page) = read(bodies.last().copied())?.filter(|page| !page.is_empty()) {
        bodies.extend(page);
    }
    Ok(bodies)
}
