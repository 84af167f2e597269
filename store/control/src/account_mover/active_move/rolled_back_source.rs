//! Protects a target's complete copy after the source shard was rolled back to before its fence.
//!
//! The source serves the account again, so each copy can have mail that the other lacks.

use mailrook_mailbox::AccountMoveStage;
use mailrook_types::ShardId;

use super::{ActiveMove, MoveInterruption};

impl ActiveMove<'_> {
    /// True if the target has completed a move for which the source has no fence.
    pub(super) async fn is_source_rolled_back(&self) -> Result<bool, MoveInterruption> {
        let Some(source) = self.account_state(self.account_move.from).await? else {
            return Ok(false);
        };
        let own = self.fencing_token.move_id;
        let unfenced_move = match source.stage {
            AccountMoveStage::Copying(_) => source.token.move_id,
            AccountMoveStage::Served if source.token.move_id < own => own,
            _ => return Ok(false),
        };
        let target = self.progress(self.account_move.to).await?;
        let is_completed = target.is_some_and(|of| {
            matches!(of.stage, AccountMoveStage::Complete | AccountMoveStage::Served)
                && [unfenced_move, own].contains(&of.token.move_id)
        });
        // An earlier mover may have fenced the account between the two reads.
        Ok(is_completed && self.account_state(self.account_move.from).await? == Some(source))
    }

    pub(super) fn rollback_cause(&self) -> String {
        format!(
            "shard {} was rolled back during a move, and the copy on shard {} is kept because it \
             may have mail that the account lacks: see docs/reference/manual-recovery.md",
            self.account_move.from, self.account_move.to
        )
    }

    /// Logs a warning if clearing `shard` will delete an earlier move's complete copy.
    pub(super) async fn warn_of_complete_copy(
        &self,
        shard: ShardId,
    ) -> Result<(), MoveInterruption> {
        let completed = self.completed_move(shard).await?;
        if completed.is_some_and(|id| id < self.fencing_token.move_id) {
            tracing::warn!(
                account = self.account().0,
                %shard,
                "deleting the copy that an unfinished move left; if its source shard was rolled \
                 back, restore the account from a backup"
            );
        }
        Ok(())
    }

    /// ID of the move whose complete copy is offline on `shard`.
    pub(super) async fn completed_move(
        &self,
        shard: ShardId,
    ) -> Result<Option<u64>, MoveInterruption> {
        let progress = self.progress(shard).await?;
        let complete = progress.filter(|of| of.stage == AccountMoveStage::Complete);
        Ok(complete.map(|of| of.token.move_id))
    }
}
