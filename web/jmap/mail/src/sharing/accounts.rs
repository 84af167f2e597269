//! The shared accounts in a user's session object.
//!
//! Every response carries the state of the session object, which depends on these accounts. So that
//! no request waits for them, each process caches the list and refreshes it in the background.
//! Access never depends on this cache.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_cache::Cache;
use mailrook_jmap::{MethodError, SharedAccount, SharedAccountSource, TypeStates};
use mailrook_sharing::{delegation::DelegatedAccess, guest_access::SharedByOwner};
use mailrook_store_api::{StoreError, meta::PolicySubject};
use mailrook_types::{AccountId, Rights};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::{GuestView, MAIL_SHARE_CAPABILITY, Sharing};
use crate::{
    BLOB_CAPABILITY, BlobMethods, MAIL_CAPABILITY, MailMethods, error::store_error, ids::account_id,
};

/// Interval at which the user's directory grants are checked for changes, which is a local read.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Age at which a user's non-empty list of shared accounts is refreshed.
const SHARES_AGE_MAX: Duration = Duration::from_secs(5);

/// Age at which a user's empty list of shared accounts is refreshed.
const NO_SHARES_AGE_MAX: Duration = Duration::from_secs(30);

/// Time for which a session object or an event source waits for the list of shared accounts. The
/// user's own account must stay usable while another user's shard is down.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of users whose lists of shared accounts are cached.
const USERS_MAX: u64 = 200_000;

/// Time for which an unused list of shared accounts stays cached.
const CACHE_IDLE: Duration = Duration::from_secs(60 * 60);

/// Source of the accounts that share mailboxes with users.
#[derive(Clone)]
pub struct SharedMailAccounts(pub Arc<MailMethods>);

/// Cache of the shared accounts, by user.
pub(crate) struct AccountLists(Cache<AccountId, Arc<Mutex<AccountList>>>);

#[derive(Default)]
struct AccountList {
    accounts: Arc<[SharedAccount]>,
    /// Grants in the directory from which the accounts were found.
    delegated: BTreeMap<AccountId, DelegatedAccess>,
    /// Time at which the accounts are due to be read again; `None` means immediately.
    read_at: Option<Instant>,
    /// Earliest time of the next check for changed grants; `None` means immediately.
    check_at: Option<Instant>,
    is_checking: bool,
    /// Number of reads that have started. They may finish in any order.
    reads: u64,
    /// Sequence number of the read that produced the cached list of accounts.
    stored_read: u64,
    /// Sequence number of the first read that reflects all known changes.
    needed_read: u64,
}

impl AccountList {
    /// Forces the accounts to be read again, even if a read is in flight.
    fn expire(&mut self) {
        self.needed_read = self.reads + 1;
    }

    fn is_expired(&self) -> bool {
        self.stored_read < self.needed_read || is_due(self.read_at)
    }
}

impl Default for AccountLists {
    fn default() -> AccountLists {
        let cache = Cache::builder().max_capacity(USERS_MAX);
        AccountLists(cache.time_to_idle(CACHE_IDLE).build())
    }
}

impl AccountLists {
    fn of(&self, user: AccountId) -> Arc<Mutex<AccountList>> {
        self.0.get_with(user, Arc::default)
    }

    /// Forces a user's list of shared accounts to be reread at its next check.
    pub(crate) fn expire(&self, user: AccountId) {
        if let Some(list) = self.0.get(&user) {
            list.lock().expire();
        }
    }

    /// Corrects a user's cached list of shared accounts with the result of an access check.
    pub(super) fn note_access(&self, user: AccountId, owner: AccountId, has_access: bool) {
        let Some(list) = self.0.get(&user) else {
            return;
        };
        let mut list = list.lock();
        if has_access != list.accounts.iter().any(|shared| shared.account == owner) {
            let others = list.accounts.iter().filter(|other| other.account != owner);
            list.accounts = others.cloned().collect();
            list.expire();
        }
    }
}

fn is_due(time: Option<Instant>) -> bool {
    time.is_none_or(|time| time <= Instant::now())
}

impl SharedMailAccounts {
    /// Reads a user's accounts into the cache, if `is_forced` or if they may have changed.
    async fn renew(
        &self,
        sharing: &Sharing,
        user: AccountId,
        is_forced: bool,
    ) -> Result<(), StoreError> {
        let list = sharing.lists.of(user);
        let directory = &*sharing.directory;
        let delegated = DelegatedAccess::of(directory, PolicySubject::Account(user)).await?;
        let number = {
            let mut list = list.lock();
            if !is_forced && !list.is_expired() && list.delegated == delegated {
                return Ok(());
            }
            list.reads += 1;
            list.reads
        };
        let (mut accounts, unavailable) = self.read_accounts(sharing, user).await?;
        let age_max = match accounts.is_empty() && unavailable.is_empty() {
            true => NO_SHARES_AGE_MAX,
            false => SHARES_AGE_MAX,
        };
        let mut list = list.lock();
        if number > list.stored_read {
            // Unavailable accounts stay listed: clients discard what they cache of unlisted ones.
            let previous = list.accounts.iter();
            let kept = previous.filter(|shared| unavailable.contains(&shared.account));
            accounts.extend(kept.cloned());
            accounts.sort_by_key(|shared| shared.account);
            list.stored_read = number;
            list.read_at = Some(Instant::now() + age_max);
            list.accounts = accounts.into();
            list.delegated = delegated;
        }
        Ok(())
    }

    /// Reads a user's accounts, and the ids of the owners that are unavailable.
    async fn read_accounts(
        &self,
        sharing: &Sharing,
        user: AccountId,
    ) -> Result<(Vec<SharedAccount>, BTreeSet<AccountId>), StoreError> {
        let directory = &*sharing.directory;
        let Some(record) = directory.account_by_id(user).await? else {
            return Ok((Vec::new(), BTreeSet::new()));
        };
        let owners =
            SharedByOwner::list_available(directory, &*self.0.store, &*sharing.tables, &record);
        let (owners, unavailable) = owners.await?;
        let account = |shared: SharedByOwner| {
            let (owner, rights) = (shared.owner, shared.grants.account_rights);
            let view = GuestView::new(user, owner.address, rights, shared.mailboxes)?;
            Some(self.describe(owner.id, view))
        };
        let accounts = owners.into_iter().filter_map(account).collect();
        Ok((accounts, unavailable))
    }

    fn describe(&self, owner: AccountId, view: GuestView) -> SharedAccount {
        let mut mail = self.0.account_properties();
        mail["mayCreateTopLevelMailbox"] = json!(view.account_rights.contains(Rights::CREATE));
        let blob = BlobMethods(Arc::clone(&self.0)).account_properties();
        SharedAccount {
            id: account_id(owner),
            account: owner,
            is_read_only: view.is_read_only(),
            address: view.owner,
            capabilities: vec![
                (MAIL_CAPABILITY, mail),
                (MAIL_SHARE_CAPABILITY, json!({})),
                (BLOB_CAPABILITY, blob),
            ],
        }
    }

    async fn read_states(
        &self,
        user: AccountId,
        owner: AccountId,
    ) -> Result<Option<TypeStates>, MethodError> {
        let account = self.0.open_shared(user, owner).await;
        let Some(account) = account.map_err(store_error)? else {
            return Ok(None);
        };
        let (emails, (mailboxes, _)) = futures::try_join!(account.state(), account.mailboxes())?;
        let delivery = account.guest.as_ref().map(GuestView::delivery_state);
        Ok(Some(TypeStates::from([
            ("Email", emails.clone()),
            ("EmailDelivery", delivery.unwrap_or_default()),
            ("Mailbox", mailboxes),
            ("Thread", emails),
        ])))
    }
}

impl SharedAccountSource for SharedMailAccounts {
    fn cached(&self, user: AccountId) -> Arc<[SharedAccount]> {
        let Some(sharing) = &self.0.sharing else {
            return Arc::default();
        };
        let entry = sharing.lists.of(user);
        let mut list = entry.lock();
        if !list.is_checking && is_due(list.check_at) {
            list.is_checking = true;
            let (source, entry) = (self.clone(), Arc::clone(&entry));
            tokio::spawn(async move {
                if let Some(sharing) = &source.0.sharing
                    && let Err(error) = source.renew(sharing, user, false).await
                {
                    tracing::debug!(%error, %user, "cannot list the shared accounts of a user");
                }
                let mut list = entry.lock();
                list.is_checking = false;
                list.check_at = Some(Instant::now() + CHECK_INTERVAL);
            });
        }
        Arc::clone(&list.accounts)
    }

    fn read(&self, user: AccountId) -> BoxFuture<'_, Arc<[SharedAccount]>> {
        async move {
            if let Some(sharing) = &self.0.sharing {
                let renewed = timeout(READ_TIMEOUT, self.renew(sharing, user, true)).await;
                if !matches!(renewed, Ok(Ok(()))) {
                    // The background check tries again, and logs its error.
                    sharing.lists.expire(user);
                }
            }
            self.cached(user)
        }
        .boxed()
    }

    fn has_access(
        &self,
        user: AccountId,
        owner: AccountId,
    ) -> BoxFuture<'_, Result<bool, MethodError>> {
        async move {
            let account = self.0.open_shared(user, owner).await;
            account.map(|account| account.is_some()).map_err(store_error)
        }
        .boxed()
    }

    fn states(
        &self,
        user: AccountId,
        owner: AccountId,
    ) -> BoxFuture<'_, Result<Option<TypeStates>, MethodError>> {
        self.read_states(user, owner).boxed()
    }
}
