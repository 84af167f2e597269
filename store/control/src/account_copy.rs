//! Copies of an account on the shards, and their order after a recovery.

use mailrook_mailbox::{
    AccountMoveCommand, AccountMoveProgress, AccountMoveReply,
    AccountMoveStage::{Complete, Copying, Fenced, Served},
    AccountMoveStep, MailboxRef, MoveFencingToken, shard_command, shard_query,
};
use mailrook_meta::AccountRecord;
use mailrook_store_api::StoreError;
use mailrook_store_client::{ShardCalls, ShardClient};
use mailrook_types::{AccountId, MailboxName, ShardId};

/// State of an account on the shard where it was created, before its first move. Move IDs start at 1.
const NEVER_MOVED: AccountMoveProgress =
    AccountMoveProgress { token: MoveFencingToken { move_id: 0, takeover: 0 }, stage: Served };

/// Access to what one shard has of an account.
#[derive(Clone, Copy)]
pub(crate) struct AccountCopy<'a> {
    pub shards: &'a dyn ShardClient,
    pub account: AccountId,
    pub shard: ShardId,
}

impl AccountCopy<'_> {
    /// Queries the stage, even if the account has never moved; `None` if the shard has neither the
    /// account nor a record of a move.
    pub(crate) async fn state(self) -> Result<Option<AccountMoveProgress>, StoreError> {
        let progress = shard_query::account_move_progress(self.account);
        if let Some(progress) = self.shards.read_shard(self.shard, progress).await? {
            return Ok(Some(progress));
        }
        let usage = self.shards.read_shard(self.shard, shard_query::quota(self.account)).await?;
        Ok(usage.map(|_| NEVER_MOVED))
    }

    /// True if this served copy may belong to an earlier account with the ID of `record`, which a
    /// reverted directory below level 17 assigns again. INBOX's UIDVALIDITY is its creation time in seconds, unless it
    /// was imported, so a value that the account's own shard has too is not suspect.
    pub(crate) async fn predates(self, record: &AccountRecord) -> Result<bool, StoreError> {
        let Some(found) = self.inbox_uid_validity().await? else { return Ok(false) };
        let own = AccountCopy { shard: record.shard, ..self };
        Ok(i64::from(found) < record.created.0 / 1_000
            && own.inbox_uid_validity().await? != Some(found))
    }

    async fn inbox_uid_validity(self) -> Result<Option<u32>, StoreError> {
        let status = shard_query::status(self.account, MailboxRef::Name(MailboxName::inbox()));
        Ok(self.shards.read_shard(self.shard, status).await?.map(|of| of.uid_validity.get()))
    }

    /// Runs a step of any move to its end. Returns false if the shard refuses it.
    pub(crate) async fn run(
        self,
        token: MoveFencingToken,
        step: AccountMoveStep,
    ) -> Result<bool, StoreError> {
        let (account, mut cursor) = (self.account, Vec::new());
        // The loop terminates because each batch deletes data and none is being added.
        loop {
            let command = AccountMoveCommand { account, token, step: step.clone(), cursor };
            match self.shards.write_shard(self.shard, shard_command::move_account(command)).await? {
                Ok(AccountMoveReply::More { cursor: next }) => cursor = next,
                result => return Ok(result.is_ok()),
            }
        }
    }

    /// Takes a served copy offline without deleting it. Returns false if the shard refuses.
    pub(crate) async fn fence(self, token: MoveFencingToken) -> Result<bool, StoreError> {
        self.run(token, AccountMoveStep::StartCopyRound { round: 1, noted_from: 1 }).await?;
        self.run(token, AccountMoveStep::Fence).await
    }
}

/// Describes a copy that [predates](AccountCopy::predates) its account.
pub(crate) fn predating_copy_cause(shard: ShardId) -> String {
    format!(
        "the copy on shard {shard} is older than the account, and is left alone because it may be \
         another user's: see docs/reference/manual-recovery.md"
    )
}

/// Returns the newest full copy of the account. Recovered shards can hold older ones at any stage.
pub(crate) fn newest_copy(
    all: &[(ShardId, AccountMoveProgress)],
) -> Option<(ShardId, AccountMoveProgress)> {
    let rank = |stage| match stage {
        Served => 4_u8,
        Copying(_) => 3,
        Fenced(_) => 2,
        _ => 1,
    };
    (all.iter().copied())
        .filter(|(_, progress)| progress.stage.is_full_copy())
        .max_by_key(|(_, progress)| (progress.token.move_id, rank(progress.stage)))
}

/// True if `copy` is full, and descends from a later state of `served`, which was thus rolled back.
pub(crate) fn supersedes(copy: AccountMoveProgress, served: AccountMoveProgress) -> bool {
    match copy.token.move_id == served.token.move_id {
        true => matches!((copy.stage, served.stage), (Complete | Served, Copying(_))),
        false => copy.stage.is_full_copy() && copy.token > served.token,
    }
}

#[cfg(test)]
mod tests {
    use mailrook_mailbox::AccountMoveStage::{self, Incoming};

    use super::*;

    #[test]
    fn stale_copy_on_a_recovered_shard_is_not_adopted() {
        let on = |shard: u32, (move_id, stage): (u64, AccountMoveStage)| {
            let token = MoveFencingToken { move_id, takeover: 0 };
            (ShardId(shard), AccountMoveProgress { token, stage })
        };
        for (best, other) in [
            ((2, Fenced(1)), (1, Served)),
            ((2, Complete), (1, Fenced(1))),
            ((1, Served), (1, Copying(1))),
            ((1, Fenced(1)), (1, Complete)),
            ((1, Served), (2, Incoming)),
        ] {
            let (best, other) = (on(1, best), on(2, other));
            assert_eq!(newest_copy(&[best, other]), Some(best));
            assert_eq!(newest_copy(&[other, best]), Some(best));
        }
    }
}
