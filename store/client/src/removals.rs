//! Completion of account removals.
//!
//! An account is removed in two steps: from the directory, and then from its shard. The first step
//! records a pending removal in the directory until the shard has confirmed the second, so that any
//! process can complete the removal.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use mailrook_mailbox::{
    AccountMoveCommand, AccountMoveReply, AccountMoveStage, AccountMoveStep, MoveFencingToken,
    shard_command,
};
use mailrook_meta::{meta_command, meta_list, meta_query};
use mailrook_store_api::{DirectoryCalls, StoreError};
use mailrook_types::{AccountId, ShardId};

use crate::StoreClient;

impl StoreClient {
    /// Removes the mail of all accounts that have been removed from the directory but not from
    /// their shard, and returns their number. Call this at startup, periodically, and after
    /// [`StoreClient::wait_for_incomplete_removal`]. Several processes may call it concurrently.
    ///
    /// # Errors
    /// A shard is unreachable. The accounts on all other shards have been removed.
    pub fn complete_removals(&self) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            let mut completed = 0;
            let mut unreachable = BTreeSet::new();
            let mut first_error = None;
            let mut is_stalled = false;
            let mut removals = self.list(meta_list::removals());
            while let Some(removal) = removals.next_record().await? {
                if unreachable.contains(&removal.shard) {
                    continue;
                }
                if let Err(error) = self.delete_on_shard(removal.account, removal.shard).await {
                    unreachable.insert(removal.shard);
                    first_error.get_or_insert(error);
                } else if !is_stalled {
                    match self.close_removal(removal.account, removal.shard).await {
                        Ok(()) => completed += 1,
                        Err(error) => {
                            // Another shard may be at fault, so this one still deletes its mail.
                            is_stalled = true;
                            first_error.get_or_insert(error);
                        }
                    }
                }
            }
            first_error.map_or(Ok(completed), Err)
        })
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
        self.close_removal(account, shard).await
    }

    async fn close_removal(&self, account: AccountId, shard: ShardId) -> Result<(), StoreError> {
        self.discard_kept_copies(account, shard).await?;
        let call = meta_command::end_removal(account);
        self.inner.groups.write_meta(&call).await
    }

    /// Deletes the offline copies that failed moves of a removed account have kept.
    async fn discard_kept_copies(
        &self,
        account: AccountId,
        home: ShardId,
    ) -> Result<(), StoreError> {
        // The directory forgets old moves, but the tombstone does not.
        if self.progress(account, home).await?.is_none() {
            return Ok(());
        }
        let shards = self.inner.groups.read_meta(&meta_query::shards()).await?;
        for (shard, _) in shards {
            let Some(progress) = self.progress(account, shard).await? else { continue };
            let step = match progress.stage {
                AccountMoveStage::Complete | AccountMoveStage::Dropping => AccountMoveStep::Discard,
                AccountMoveStage::Fenced(_) => AccountMoveStep::Drop,
                _ => continue,
            };
            self.discard_copy(account, shard, progress.token, step).await?;
        }
        Ok(())
    }

    async fn discard_copy(
        &self,
        account: AccountId,
        shard: ShardId,
        token: MoveFencingToken,
        step: AccountMoveStep,
    ) -> Result<(), StoreError> {
        let mut cursor = Vec::new();
        // The loop terminates because each batch deletes data and none is being added.
        loop {
            let call = shard_command::move_account(AccountMoveCommand {
                account,
                token,
                step: step.clone(),
                cursor,
            });
            match self.inner.groups.write_shard(shard, &call).await? {
                Ok(AccountMoveReply::More { cursor: next }) => cursor = next,
                Ok(_) => return Ok(()),
                // A mover has a newer token, which the next attempt reads.
                Err(refusal) => return Err(StoreError::Unavailable(refusal.to_string())),
            }
        }
    }
}
