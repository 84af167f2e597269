//! Accounts that were moving between shards at a restore's point in time.
//!
//! From the fence until the target shard opens the account, neither shard serves it, but at least
//! one has all of its mail. That need not be the shard that the directory names, because the
//! groups' clocks and archives differ, and a recovered directory may have lost the cutover.

use mailrook_kv::StateView;
use mailrook_store_api::shard::{
    AccountMoveCommand, AccountMoveProgress, AccountMoveStage, AccountMoveStep, ShardCommand,
    shard_query,
};
use mailrook_types::AccountId;

use super::{
    error::{RestoreError, damaged},
    offline_commands,
};

/// Progress of an account's last move on one shard; `None` if it never moved to or from there.
#[derive(Clone, Copy, Default)]
pub(super) struct LastMove(Option<AccountMoveProgress>);

impl LastMove {
    /// Makes a replayed account readable if the shard has all of it. Returns the progress before
    /// that.
    pub(super) fn unfence(
        view: &mut StateView<'_>,
        account: AccountId,
        time_ms: i64,
    ) -> Result<LastMove, RestoreError> {
        let query = shard_query::account_move_progress(account);
        let progress = offline_commands::read_shard(&*view, time_ms, query).map_err(damaged)?;
        let (token, step) = match progress.map(|progress| (progress.token, progress.stage)) {
            Some((token, AccountMoveStage::Fenced(_))) => (token, AccountMoveStep::Return),
            Some((token, AccountMoveStage::Complete)) => (token, AccountMoveStep::Open),
            _ => return Ok(LastMove(progress)),
        };
        let command = ShardCommand::MoveAccount(AccountMoveCommand {
            account,
            token,
            step,
            cursor: Vec::new(),
        });
        offline_commands::apply(view, time_ms, &command)?;
        Ok(LastMove(progress))
    }

    /// True if the shard served the account.
    pub(super) fn is_served(self) -> bool {
        self.0.is_none_or(|progress| progress.stage.is_served())
    }

    /// True if the shard had all of the account, but did not serve it.
    pub(super) fn is_offline_copy(self) -> bool {
        self.0.is_some_and(|progress| progress.stage.is_full_copy()) && !self.is_served()
    }

    /// Sort key that is highest for the most recent data; `None` if the shard lacks part of it.
    pub(super) fn recency(self) -> Option<(u64, u8)> {
        let progress = self.0?;
        let stage = match progress.stage {
            AccountMoveStage::Copying(_) => 0,
            AccountMoveStage::Fenced(_) | AccountMoveStage::Complete => 1,
            AccountMoveStage::Served => 2,
            _ => return None,
        };
        Some((progress.token.move_id, stage))
    }
}
