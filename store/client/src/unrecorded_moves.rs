//! Recovery of accounts that are not on the shard that the directory names.
//!
//! The directory or that shard was recovered from a replica older than a move. A client that finds
//! the account missing, or keeps waiting for it, looks for the shard that has it, and requests
//! a move there. The mover puts the newest copy into service, and corrects the directory.

use std::time::Duration;

use futures::future::join_all;
use mailrook_mailbox::{AccountMoveProgress, AccountMoveStage, shard_query};
use mailrook_meta::{AccountCopyProgress, AccountMove, meta_command, meta_query};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, StoreError};
use mailrook_types::{AccountId, ShardId};

use crate::StoreClient;

/// Timeout of the search for an account.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Requests a move of an account that is out of service, or takes the one that has begun. The mover
/// runs it at once, even while moves are paused.
///
/// # Errors
/// Fails if the directory is unavailable, or has too many moves.
pub async fn request_repair_move(
    directory: &dyn AccountDirectory,
    account: AccountId,
    to: ShardId,
) -> Result<(), StoreError> {
    let moves = directory.write(meta_command::move_accounts(vec![account], to)).await?;
    for of in moves.map_err(|refusal| StoreError::Unavailable(refusal.to_string()))? {
        let progress = AccountCopyProgress { may_be_fenced: true, ..of.copy_progress };
        // It is refused if a mover has just claimed the move.
        drop(
            directory.write(meta_command::save_copy_progress(of.id, of.takeover, progress)).await?,
        );
    }
    Ok(())
}

impl StoreClient {
    /// Requests a move that repairs the account, if `shard` should serve it and no move explains why
    /// it does not.
    pub(crate) async fn recover_unrecorded_move(&self, account: AccountId, shard: ShardId) {
        // Boxed, because few calls need it.
        let search = Box::pin(self.request_recovery_move(account, shard));
        // The caller has waited long enough: a later call searches again.
        let Ok(outcome) = tokio::time::timeout(SEARCH_TIMEOUT, search).await else {
            return;
        };
        match outcome {
            Ok(None) => {}
            Ok(Some(to)) => tracing::error!(
                account = account.0,
                from = %shard,
                %to,
                "the account is not on the shard that the directory names, and no move is under way; requesting a move to find it"
            ),
            Err(error) => {
                tracing::warn!(account = account.0, %error, "cannot find a moved account");
            }
        }
    }

    async fn request_recovery_move(
        &self,
        account: AccountId,
        shard: ShardId,
    ) -> Result<Option<ShardId>, StoreError> {
        let groups = &self.inner.groups;
        // The last move must be the same before and after the shard is asked: otherwise a move has just ended.
        let last = self.last_move(account).await?;
        let call = meta_query::account_by_id(account);
        let record = groups.read_meta(&call).await?;
        let is_there = record.is_some_and(|record| record.shard == shard);
        let progress = self.progress(account, shard).await?;
        let is_stranded = match progress {
            Some(progress) if progress.stage.is_served() => false,
            Some(progress) => {
                !is_under_way(self.move_by_id(progress.token.move_id).await?.as_ref())
            }
            // Every move leaves a record on its target.
            None => self.has_moved(account, shard).await?,
        };
        if !is_there
            || !is_stranded
            || is_under_way(last.as_deref())
            || self.last_move(account).await? != last
        {
            return Ok(None);
        }
        let Some(to) = self.likely_shard(account, shard).await? else {
            return Ok(None);
        };
        request_repair_move(self, account, to).await?;
        Ok(Some(to))
    }

    /// Returns the shard that serves the account, or else the one that fenced it last. Failing that,
    /// returns any shard other than `shard`: the mover then puts the account back into service on
    /// its old shard.
    async fn likely_shard(
        &self,
        account: AccountId,
        shard: ShardId,
    ) -> Result<Option<ShardId>, StoreError> {
        let shards = self.inner.groups.read_meta(&meta_query::shards()).await?;
        let (mut any, mut serves, mut fenced) = (None, None, None);
        for (other, _) in shards {
            if other == shard {
                continue;
            }
            any = Some(other);
            // All shards must answer: guessing about a missing answer could pick the wrong one.
            let Some(progress) = self.progress(account, other).await? else {
                continue;
            };
            // A recovered source shard may still be copying for a move that has finished.
            let is_finished = progress.stage == AccountMoveStage::Served;
            let found = Some((progress.token.move_id, is_finished, other));
            if progress.stage.is_served() {
                serves = serves.max(found);
            } else if matches!(progress.stage, AccountMoveStage::Fenced(_)) {
                fenced = fenced.max(found);
            }
        }
        Ok(serves.or(fenced).map(|(.., shard)| shard).or(any))
    }

    /// True if the account has moved, even if only a shard other than `named` still shows it. A shard
    /// that does not answer must not keep new accounts from being created on the others.
    pub(crate) async fn has_moved(
        &self,
        account: AccountId,
        named: ShardId,
    ) -> Result<bool, StoreError> {
        let groups = &self.inner.groups;
        if groups.read_meta(&meta_query::last_account_move(account)).await?.0 {
            return Ok(true);
        }
        let mut searches = Vec::new();
        for (shard, _) in groups.read_meta(&meta_query::shards()).await? {
            let search = tokio::time::timeout(SEARCH_TIMEOUT, self.progress(account, shard));
            searches.extend((shard != named).then_some(search));
        }
        let found = join_all(searches).await;
        Ok(found.iter().any(|of| matches!(of, Ok(Ok(Some(of))) if of.stage.is_full_copy())))
    }

    /// Last move of the account that is recorded in the directory.
    async fn last_move(&self, account: AccountId) -> Result<Option<Box<AccountMove>>, StoreError> {
        let call = meta_query::last_account_move(account);
        let (_, last) = self.inner.groups.read_meta(&call).await?;
        Ok(last)
    }

    async fn move_by_id(&self, id: u64) -> Result<Option<AccountMove>, StoreError> {
        let call = meta_query::account_moves(false, id.saturating_sub(1), 1);
        let mut moves = self.inner.groups.read_meta(&call).await?;
        Ok(moves.pop().filter(|of| of.id == id))
    }

    pub(crate) async fn progress(
        &self,
        account: AccountId,
        shard: ShardId,
    ) -> Result<Option<AccountMoveProgress>, StoreError> {
        let call = shard_query::account_move_progress(account);
        self.inner.groups.read_shard(shard, &call).await
    }
}

/// True if the move may keep the account offline on its shard, or will soon check that shard.
fn is_under_way(of: Option<&AccountMove>) -> bool {
    of.is_some_and(AccountMove::may_block_account)
}
