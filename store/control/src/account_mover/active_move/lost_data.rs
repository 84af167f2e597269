//! Serves an account again whose newest data a recovery has lost, without reusing its numbers.

use mailrook_mailbox::{EmptyAccount, ShardCommand, account_move_step};
use mailrook_meta::{meta_command, meta_query};
use mailrook_store_api::{DirectoryCalls, StoreError};
use mailrook_store_client::account_creation;
use mailrook_types::ShardId;

use super::{ActiveMove, MoveInterruption};
use crate::account_copy::newest_copy;

/// Prefix of the setting, one per shard, with the ID of the last move that made it skip numbers.
const SETTING_SKIPPED_BY_MOVE: &str = "skipped-by-move-";

impl ActiveMove<'_> {
    /// Makes `shard` skip the UIDs, MODSEQs and IDs that the target of `lost_move` may have assigned.
    /// A skip applies to all of the shard's accounts and uses up UIDs, so one covers all earlier moves.
    pub(super) async fn skip_numbers(
        &self,
        shard: ShardId,
        lost_move: u64,
    ) -> Result<(), MoveInterruption> {
        let name = format!("{SETTING_SKIPPED_BY_MOVE}{}", shard.0);
        let last = self.mover.directory.text_setting(&name).await?;
        if last.and_then(|text| text.parse::<u64>().ok()).is_some_and(|last| last >= lost_move) {
            return Ok(());
        }
        self.mover.shards.shard_command(shard, ShardCommand::SkipNumbers).await?;
        let value = self.fencing_token.move_id.to_string().into_bytes();
        match self.mover.directory.write(meta_command::put_setting(name, Some(value))).await? {
            Ok(()) => Ok(()),
            Err(refusal) => Err(StoreError::Unavailable(refusal.to_string()).into()),
        }
    }

    /// False if the account may be new, and not yet created on its shard.
    pub(super) async fn was_created(&self) -> Result<bool, MoveInterruption> {
        let query = meta_query::last_account_move(self.account());
        let (has_moved, _) = self.mover.directory.read(query).await?;
        Ok(has_moved || newest_copy(&self.progress_by_shard().await?).is_some())
    }

    /// Installs an empty account on the source shard, because no shard has a full copy. Returns the
    /// reason for abandoning the move.
    pub(super) async fn recreate_account(&mut self) -> Result<String, MoveInterruption> {
        // Stops a mover that was replaced, and may have seen the steps of a later move.
        self.save_progress().await?;
        let Some(record) = self.mover.directory.account_by_id(self.account()).await? else {
            return Ok("the account was removed".to_owned());
        };
        let creation = account_creation(&*self.mover.directory, &record).await?;
        // With this time, a mover that takes over installs the same pairs.
        let empty = EmptyAccount::new(record.id, &creation, self.account_move.requested_at)
            .map_err(|error| StoreError::Internal(error.to_string()))?;
        let shard = self.account_move.from;
        self.run_step_to_end(shard, account_move_step::begin()).await?;
        let installed = self.shard_step(shard, account_move_step::install(empty.pairs)).await?;
        if installed.is_err()
            || !self.shard_step(shard, account_move_step::complete(empty.record)).await?
        {
            return Ok("no shard has the account, and an empty one was refused".to_owned());
        }
        self.shard_step(shard, account_move_step::open()).await?;
        let cause = "a recovery lost the account on every shard, so it was created again without \
                     mail: restore it from a backup, unless a merge brings its mail back";
        tracing::error!(account = record.id.0, user = %record.address, %shard, "{cause}");
        Ok(cause.to_owned())
    }
}
