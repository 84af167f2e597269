//! Cache of the account-to-shard mapping, and account-level changes on a shard.

use std::collections::HashMap;

use mailrook_budget::sizing::MemoryShare;
use mailrook_limits::quota::effective_limit;
use mailrook_limits::retention::RetentionPolicy;
use mailrook_mailbox::{
    AccountAdminOperation, AccountCommand, AccountOperation, AccountOperationReply, CommandRefusal,
    QuotaLimit, shard_command,
};
use mailrook_meta::{AccountRecord, meta_query};
use mailrook_store_api::{AccountDirectory, StoreError, default_mailboxes};
use mailrook_types::{AccountId, Domain, ShardId};
use parking_lot::RwLock;
use tokio::sync::Notify;

use crate::{StoreClient, group_client::internal};

/// Cache of each account's shard. An entry may be outdated: then the shard refuses the request, and the entry is
/// refreshed.
#[derive(Default)]
pub(crate) struct AccountPlacementCache {
    shards: RwLock<HashMap<AccountId, CachedPlacement>>,
    /// Notified when an account has been removed from the directory but not yet from its shard.
    pub(crate) removal_incomplete: Notify,
}

/// Estimated memory of a cache entry. The cache is cleared when it is full.
const ENTRY_BYTES: usize = 32;

#[derive(Clone, Copy)]
struct CachedPlacement {
    shard: ShardId,
    /// True once the shard has reported that it no longer has the account.
    is_stale: bool,
    /// The account's previous shard, if this process has seen it move. The body of a message that
    /// was removed during the move may exist only on that shard.
    previous_shard: Option<ShardId>,
}

impl AccountPlacementCache {
    pub(crate) fn get(&self, account: AccountId) -> Option<ShardId> {
        let entry = self.shards.read().get(&account).copied()?;
        (!entry.is_stale).then_some(entry.shard)
    }

    pub(crate) fn previous_shard(&self, account: AccountId) -> Option<ShardId> {
        self.shards.read().get(&account)?.previous_shard
    }

    /// Returns true if the entry is new or changed.
    fn put(&self, account: AccountId, shard: ShardId) -> bool {
        if self.get(account) == Some(shard) {
            return false;
        }
        let mut shards = self.shards.write();
        if shards.len() >= MemoryShare::Placements.as_usize() / ENTRY_BYTES {
            shards.clear();
        }
        let known = shards.get(&account).copied();
        let before = known.and_then(|known| match known.shard == shard {
            true => known.previous_shard,
            false => Some(known.shard),
        });
        let entry = CachedPlacement { shard, is_stale: false, previous_shard: before };
        shards.insert(account, entry);
        true
    }

    pub(crate) fn forget(&self, account: AccountId) {
        self.shards.write().remove(&account);
    }

    /// Marks an entry as stale, because its shard reports that it no longer has the account.
    pub(crate) fn mark_stale(&self, account: AccountId) {
        if let Some(entry) = self.shards.write().get_mut(&account) {
            entry.is_stale = true;
        }
    }
}

/// Returns the operation that creates an account on a shard, with its quota and retention.
///
/// # Errors
/// Fails if the directory is unreachable.
pub async fn account_creation(
    directory: &dyn AccountDirectory,
    record: &AccountRecord,
) -> Result<AccountAdminOperation, StoreError> {
    let policy = RetentionPolicy::read(directory, record).await?;
    let quota = effective_limit(directory, record).await?;
    let retention = policy.retention(&Default::default());
    Ok(AccountAdminOperation::create(default_mailboxes(), quota, retention))
}

impl StoreClient {
    /// Caches an account's shard, and moves the account's change subscription to that shard.
    pub(crate) fn cache_shard(&self, account: AccountId, shard: ShardId) {
        if self.inner.placement.put(account, shard) {
            self.move_watch(account, shard);
        }
    }

    /// Shard of the account; `None` if the directory has no such account.
    pub(crate) async fn shard_of(&self, account: AccountId) -> Result<Option<ShardId>, StoreError> {
        if let Some(shard) = self.inner.placement.get(account) {
            return Ok(Some(shard));
        }
        let Some(record) = self.account_record(account).await? else {
            return Ok(None);
        };
        self.cache_shard(account, record.shard);
        Ok(Some(record.shard))
    }

    /// Shard of an account from the cache, which may be outdated.
    pub fn last_known_shard(&self, account: AccountId) -> Option<ShardId> {
        self.inner.placement.get(account)
    }

    async fn account_record(
        &self,
        account: AccountId,
    ) -> Result<Option<Box<AccountRecord>>, StoreError> {
        let call = meta_query::account_by_id(account);
        self.inner.groups.read_meta(&call).await
    }

    /// Creates the account on its shard, unless it exists. Adding an account takes two steps, in
    /// the directory and on the shard; after a crash between them, the account's first use
    /// completes it. Returns false if the shard reports that the account was removed after `record`
    /// was read.
    pub(crate) async fn create_on_shard(&self, record: &AccountRecord) -> Result<bool, StoreError> {
        let change = account_creation(self, record).await?;
        match self.change_whole(record.id, record.shard, change).await? {
            Ok(_) => {
                self.cache_shard(record.id, record.shard);
                Ok(true)
            }
            Err(CommandRefusal::NoSuchAccount) => Ok(false),
            Err(refusal) => Err(internal(refusal)),
        }
    }

    /// Sets the account's quota, or the default quota if it has none, on its shard, and creates the
    /// account there if it is missing. With concurrent changes, the last writer finds newer limits
    /// and sets the quota again.
    pub(crate) async fn set_quota_on_shard(
        &self,
        record: &AccountRecord,
    ) -> Result<(), StoreError> {
        let (mut record, mut written) = (record.clone(), None);
        loop {
            let limit = effective_limit(self, &record).await?;
            if written.replace(limit) == Some(limit) {
                return Ok(());
            }
            self.set_quota_once(&record, limit).await?;
            match self.account_record(record.id).await? {
                Some(now) => record = *now,
                None => return Ok(()),
            }
        }
    }

    /// Applies the default quota of a renamed account's new domain. The rename has already taken
    /// effect, so a failure is not returned: the quota sweep repairs it later.
    pub(crate) async fn follow_domain_quota(&self, old_domain: &Domain, record: &AccountRecord) {
        if *old_domain != record.address.domain
            && let Err(error) = self.set_quota_on_shard(record).await
        {
            let user = &record.address;
            tracing::warn!(%user, %error, "cannot apply the new domain's default quota, will retry");
        }
    }

    async fn set_quota_once(
        &self,
        record: &AccountRecord,
        limit: QuotaLimit,
    ) -> Result<(), StoreError> {
        let set = || AccountAdminOperation::SetQuota(limit);
        for _ in 0..QUOTA_TRIES {
            match self.change_whole(record.id, record.shard, set()).await? {
                Ok(_) => return Ok(()),
                Err(CommandRefusal::NoSuchAccount) => {}
                Err(refusal) => return Err(internal(refusal)),
            }
            // Another process may create the account at the same time from an older record: once it exists, the quota
            // is set again.
            if !self.create_missing_account(record).await? {
                break;
            }
        }
        // The account was removed meanwhile.
        Ok(())
    }

    /// Removes the account and all its mail from its shard. The shard never accepts that account ID
    /// again.
    pub(crate) async fn delete_on_shard(
        &self,
        account: AccountId,
        shard: ShardId,
    ) -> Result<(), StoreError> {
        let change = AccountAdminOperation::Delete;
        match self.change_whole(account, shard, change).await? {
            Ok(_) => {
                self.inner.placement.forget(account);
                Ok(())
            }
            Err(refusal) => Err(internal(refusal)),
        }
    }

    /// Applies an account-level administrative change on the account's shard.
    async fn change_whole(
        &self,
        account: AccountId,
        shard: ShardId,
        change: AccountAdminOperation,
    ) -> Result<Result<AccountOperationReply, CommandRefusal>, StoreError> {
        let op = self.new_operation_sequence().await?.begin_operation();
        let call = shard_command::account(AccountCommand {
            account,
            op,
            operation: AccountOperation::Account(change),
        });
        let (mut shard, mut move_wait) = (shard, self.begin_move_wait());
        loop {
            match self.inner.groups.write_shard(shard, &call).await? {
                Err(CommandRefusal::AccountNotHere) => {
                    self.wait_for_moved_account(account, &mut move_wait).await?;
                    // A removed account stays on its last known shard once its move has ended.
                    shard = self.shard_of(account).await?.unwrap_or(shard);
                }
                outcome => return Ok(outcome),
            }
        }
    }

    /// Looks up an account again after its shard did not find it, and creates it there if only that
    /// step was missing. Returns true if the request should be retried.
    pub(crate) async fn recover_account(&self, account: AccountId) -> Result<bool, StoreError> {
        self.inner.placement.forget(account);
        let Some(record) = self.account_record(account).await? else {
            return Ok(false);
        };
        self.create_missing_account(&record).await
    }

    /// Creates an account that is missing on its shard, unless that would hide lost mail. Returns
    /// true if the account now exists.
    async fn create_missing_account(&self, record: &AccountRecord) -> Result<bool, StoreError> {
        // An account that has moved existed before, so its shard has lost it. Creating an empty
        // account would hide the copy that another shard may have.
        if self.has_moved(record.id, record.shard).await? {
            let text = "the account has moved, but is missing from its new shard";
            tracing::error!(account = record.id.0, shard = %record.shard, "{text}");
            self.recover_unrecorded_move(record.id, record.shard).await;
            return Err(StoreError::Unavailable(text.to_owned()));
        }
        self.create_on_shard(record).await
    }
}

/// Attempts to set a quota: one, and a retry after creating a missing account.
const QUOTA_TRIES: usize = 2;
