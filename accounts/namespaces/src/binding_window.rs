//! Period in which scripts of release 0.3.0 may name a folder's owner without a recorded ID.
//!
//! Neither scripts nor renames have a time, so such a name is trusted only if its account has had
//! the address since the period began. That takes only the directory, and works while shards are down.

use std::collections::BTreeSet;

use mailrook_meta::AccountRecord;
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::{AccountId, Address, Domain, Timestamp};
use serde::{Deserialize, Serialize};

/// Not set before the window opens, and `null` after it has closed.
const WINDOW: Setting<'static, Option<BindingWindow>> =
    Setting::new("script-binding-window", Codec::JSON);

/// Maximum number of listed accounts, which fit into a setting of 64 KiB.
const RENAMED_MAX: usize = 3000;

/// Changes of addresses since an upgrade began, kept until the names in all scripts are bound.
#[derive(Debug, Serialize, Deserialize)]
pub struct BindingWindow {
    opened: Timestamp,
    renamed: BTreeSet<AccountId>,
    /// New names of renamed domains.
    domains: BTreeSet<String>,
}

impl BindingWindow {
    /// Returns the window if it is open.
    pub async fn read(directory: &dyn AccountDirectory) -> Result<Option<Self>, StoreError> {
        Ok(WINDOW.get(directory).await?.flatten())
    }

    /// Opens the window. A closed one stays closed.
    pub async fn open(directory: &dyn AccountDirectory) -> Result<(), StoreError> {
        let opening = WINDOW.update::<StoreError>(directory, |stored| {
            if stored.is_some() {
                return Ok(stored);
            }
            Ok(Some(Some(Self {
                opened: Timestamp::now(),
                renamed: BTreeSet::new(),
                domains: BTreeSet::new(),
            })))
        });
        opening.await.map(drop)
    }

    /// Records the accounts that are about to give up these addresses, and may take others.
    pub async fn record_renames(
        directory: &dyn AccountDirectory,
        addresses: &[Address],
    ) -> Result<(), StoreError> {
        if Self::read(directory).await?.is_none() {
            return Ok(());
        }
        let mut ids = Vec::new();
        for address in addresses {
            if let Some(record) = directory.account_by_address(address).await? {
                ids.push(record.id);
            }
        }
        let recording = WINDOW.update::<StoreError>(directory, |mut stored| {
            if let Some(Some(window)) = &mut stored {
                let room = RENAMED_MAX.saturating_sub(window.renamed.len());
                window.renamed.extend(ids.iter().take(room).copied());
                if ids.len() > room {
                    // Every account counts as new.
                    window.opened = Timestamp(0);
                }
            }
            Ok(stored)
        });
        recording.await.map(drop)
    }

    /// Records that the accounts of another domain are about to get addresses in `to`.
    pub async fn record_domain_rename(
        directory: &dyn AccountDirectory,
        to: &Domain,
    ) -> Result<(), StoreError> {
        let recording = WINDOW.update::<StoreError>(directory, |mut stored| {
            if let Some(Some(window)) = &mut stored {
                window.domains.insert(to.as_str().to_owned());
            }
            Ok(stored)
        });
        recording.await.map(drop)
    }

    /// Closes the window, once all names are bound.
    pub async fn close(directory: &dyn AccountDirectory) -> Result<(), StoreError> {
        let closing = WINDOW.update::<StoreError>(directory, |stored| Ok(stored.and(Some(None))));
        closing.await.map(drop)
    }

    /// True if an address with this present owner, or without one, may have had another.
    pub fn is_doubtful(&self, owner: Option<&AccountRecord>) -> bool {
        owner.is_none_or(|it| {
            it.created > self.opened
                || self.renamed.contains(&it.id)
                || self.domains.contains(it.address.domain.as_str())
        })
    }
}
