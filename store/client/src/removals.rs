//! Completion of account removals.
//!
//! An account is removed in two steps: from the directory, and then from its shard. The first step
//! records a pending removal in the directory until the shard has confirmed the second, so that any
//! process can complete the removal.

use std::collections::BTreeSet;

use mailrook_meta::{
    LIST_MAX, MetaAnswer, MetaCommand, MetaQuery, MetaReply, PendingAccountRemoval,
};
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, ShardId};

use crate::{StoreClient, client::unexpected_reply};

impl StoreClient {
    /// Removes the mail of all accounts that have been removed from the directory but not from
    /// their shard, and returns their number. Call this at startup, periodically, and after
    /// [`StoreClient::wait_for_incomplete_removal`]. Several processes may call it concurrently.
    ///
    /// # Errors
    /// A shard is unreachable. The accounts on all other shards have been removed.
    pub async fn complete_removals(&self) -> Result<u64, StoreError> {
        let (mut completed, mut after) = (0, None);
        let mut unreachable = BTreeSet::new();
        let mut first_error = None;
        loop {
            let removals = self.removals(after).await?;
            let Some(last) = removals.last() else {
                return first_error.map_or(Ok(completed), Err);
            };
            after = Some(last.account);
            for removal in removals {
                if unreachable.contains(&removal.shard) {
                    continue;
                }
                match self.complete_removal(removal.account, removal.shard).await {
                    Ok(()) => completed += 1,
                    Err(error) => {
                        unreachable.insert(removal.shard);
                        first_error.get_or_insert(error);
                    }
                }
            }
        }
    }

    /// Waits until this process has left a removal incomplete; returns immediately if it already
    /// has. Cancel-safe.
    pub async fn wait_for_incomplete_removal(&self) {
        self.inner.placement.removal_incomplete.notified().await;
    }

    /// Removes the account from its shard, and then clears the pending removal in the directory.
    pub(crate) async fn complete_removal(
        &self,
        account: AccountId,
        shard: ShardId,
    ) -> Result<(), StoreError> {
        self.delete_on_shard(account, shard).await?;
        let command = MetaCommand::EndRemoval(account);
        match self.inner.groups.meta_command(&command).await? {
            MetaReply::Done => Ok(()),
            other => Err(unexpected_reply(&other)),
        }
    }

    async fn removals(
        &self,
        after: Option<AccountId>,
    ) -> Result<Vec<PendingAccountRemoval>, StoreError> {
        let query = MetaQuery::Removals {
            after,
            limit: LIST_MAX,
        };
        match self.inner.groups.meta_query(&query).await? {
            MetaAnswer::Removals(removals) => Ok(removals),
            other => Err(unexpected_reply(&other)),
        }
    }
}
