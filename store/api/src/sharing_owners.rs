//! Index of the accounts that share mailboxes with a user or a domain, so that LIST need not query
//! every account.
//!
//! A cluster-wide table has an entry for each user who was granted rights, and for each domain
//! whose users were all granted rights. Only the access lists are authoritative: an owner is added
//! to the index before the access list is written, and removed by any reader that finds nothing
//! shared. The index may therefore list extra owners, but never misses one.

use mailrook_kv::{decode, encode};
use mailrook_shard::{SharedTableOp, SharedTableReply};
use mailrook_types::{AccountId, Domain, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{SharedTables, StoreError, table_ids::SHARING_OWNERS};

/// Maximum number of owners per entry. Every LIST queries each of them.
pub const SHARING_OWNERS_MAX: usize = 1_000;

/// Age (one hour) after which an owner refreshes its index entry before granting another right.
const REFRESH_AFTER_SECS: i64 = 3_600;

/// Minimum age (one day) at which an owner may be removed from the index. By then, any writer that
/// relied on the entry has long since written its access list.
const RETENTION_SECS: i64 = 24 * 3_600;

/// Maximum attempts to update an entry that has concurrent writers.
const TRIES_MAX: usize = 20;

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

/// Versioned storage format of an entry in the sharing index.
#[derive(Debug, Serialize, Deserialize)]
enum StoredSharingOwners {
    V1(Vec<SharingOwner>),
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
        let stored = shared.get(SHARING_OWNERS, key.clone()).await?;
        SharingOwners::from_stored(key, stored)
    }

    fn from_stored(key: Vec<u8>, stored: Option<Vec<u8>>) -> Result<SharingOwners, StoreError> {
        let sharers = match &stored {
            None => Vec::new(),
            Some(bytes) => match decode(bytes) {
                Ok(StoredSharingOwners::V1(sharers)) => sharers,
                Err(error) => return Err(StoreError::Internal(error.to_string())),
            },
        };
        Ok(SharingOwners {
            key,
            stored,
            sharers,
        })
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
        let mut read = SharingOwners::read(shared, audience).await?;
        for _ in 0..TRIES_MAX {
            let is_full = read.sharers.len() >= SHARING_OWNERS_MAX;
            let known = read.sharers.iter_mut().find(|known| known.owner == owner);
            match known {
                Some(known) if now - known.noted_secs < REFRESH_AFTER_SECS => return Ok(true),
                Some(known) => known.noted_secs = now,
                None if is_full => return Ok(false),
                None => read.sharers.push(SharingOwner {
                    owner,
                    noted_secs: now,
                }),
            }
            read = match read.compare_and_put(shared).await? {
                None => return Ok(true),
                Some(other) => other,
            };
        }
        Err(StoreError::Unavailable(
            "conflict with concurrent sharing of mailboxes with the same users; try again"
                .to_owned(),
        ))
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
            self.compare_and_put(shared).await?;
        }
        Ok(())
    }

    /// Writes the entry unless it has changed since it was read, in which case the current entry is
    /// returned.
    async fn compare_and_put(
        self,
        shared: &dyn SharedTables,
    ) -> Result<Option<SharingOwners>, StoreError> {
        let change = SharedTableOp::CompareAndPut {
            expected: self.stored,
            value: encode(&StoredSharingOwners::V1(self.sharers)),
            expires: None,
        };
        let replies = shared.update(vec![(SHARING_OWNERS, self.key.clone(), change)]);
        match replies.await?.pop() {
            Some(SharedTableReply::Mismatch(stored)) => {
                SharingOwners::from_stored(self.key, stored).map(Some)
            }
            _ => Ok(None),
        }
    }
}
