//! Index of the accounts that share mailboxes with a user or a domain, so that LIST need not query
//! every account.
//!
//! A cluster-wide table has an entry for each user who was granted rights, and for each domain
//! whose users were all granted rights. Only the access lists are authoritative: an owner is added
//! to the index before the access list is written, and removed by any reader that finds nothing
//! shared. The index may therefore list extra owners, but never misses one.

use mailrook_shared_state::{Codec, Edit, Table, table_ids::SHARING_OWNERS};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::{AccountId, Domain, Timestamp};
use serde::{Deserialize, Serialize};

/// Maximum number of owners per entry. Every LIST queries each of them.
pub const SHARING_OWNERS_MAX: usize = 1_000;

/// Age (one hour) after which an owner refreshes its index entry before granting another right.
const REFRESH_AFTER_SECS: i64 = 3_600;

/// Minimum age (one day) at which an owner may be removed from the index. By then, any writer that
/// relied on the entry has long since written its access list.
const RETENTION_SECS: i64 = 24 * 3_600;

const INDEX: Table<Vec<SharingOwner>> = Table::new(SHARING_OWNERS, Codec::VERSIONED);

/// Users with whom a mailbox is shared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareAudience {
    /// One user.
    Account(AccountId),
    /// All users of a domain.
    Domain(Domain),
}

impl ShareAudience {
    fn key(&self) -> Vec<u8> {
        match self {
            ShareAudience::Account(account) => [&[1], &account.0.to_be_bytes()[..]].concat(),
            ShareAudience::Domain(domain) => [&[2], domain.to_string().as_bytes()].concat(),
        }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct SharingOwner {
    owner: AccountId,
    noted_secs: i64,
}

/// Accounts that may share mailboxes with a given user or domain, as last read from the index.
#[derive(Debug)]
pub struct SharingOwners {
    key: Vec<u8>,
    stored: Option<Vec<u8>>,
    sharers: Vec<SharingOwner>,
}

impl SharingOwners {
    /// Reads the index entry for a user or a domain.
    ///
    /// # Errors
    /// The tables cannot be reached, or the entry cannot be decoded.
    pub async fn read(
        shared: &dyn SharedTables,
        audience: &ShareAudience,
    ) -> Result<SharingOwners, StoreError> {
        let key = audience.key();
        let row = INDEX.read(shared, &key).await?;
        Ok(SharingOwners { key, stored: row.stored, sharers: row.value.unwrap_or_default() })
    }

    /// Accounts to query for shared mailboxes.
    pub fn owners(&self) -> impl Iterator<Item = AccountId> {
        self.sharers.iter().map(|sharer| sharer.owner)
    }

    /// Adds `owner`, who is about to share a mailbox. Returns false if there are too many owners
    /// already.
    ///
    /// # Errors
    /// The tables cannot be reached. The caller must then not write the ACL.
    pub async fn record_owner(
        shared: &dyn SharedTables,
        audience: &ShareAudience,
        owner: AccountId,
    ) -> Result<bool, StoreError> {
        let now = Timestamp::now().as_secs();
        let record = |sharers: Option<Vec<SharingOwner>>| {
            let mut sharers = sharers.unwrap_or_default();
            let is_full = sharers.len() >= SHARING_OWNERS_MAX;
            match sharers.iter_mut().find(|known| known.owner == owner) {
                Some(known) if now - known.noted_secs < REFRESH_AFTER_SECS => {
                    return (Edit::Keep, true);
                }
                Some(known) => known.noted_secs = now,
                None if is_full => return (Edit::Keep, false),
                None => sharers.push(SharingOwner { owner, noted_secs: now }),
            }
            (Edit::Put(sharers, None), true)
        };
        INDEX.update(shared, &audience.key(), record).await
    }

    /// Removes owners that no longer share any mailbox from the index entry, unless they were added
    /// recently.
    ///
    /// # Errors
    /// The tables cannot be reached.
    pub async fn remove_idle_owners(
        mut self,
        shared: &dyn SharedTables,
        idle: &[AccountId],
    ) -> Result<(), StoreError> {
        let now = Timestamp::now().as_secs();
        let before = self.sharers.len();
        self.sharers.retain(|known| {
            !idle.contains(&known.owner) || now - known.noted_secs < RETENTION_SECS
        });
        if self.sharers.len() < before {
            // If the entry has changed meanwhile, one of these owners may have been added again.
            let change = INDEX.compare_and_put(&self.key, self.stored, &self.sharers, None);
            change.ignore_result().apply(shared).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
