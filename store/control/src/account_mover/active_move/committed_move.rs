//! Applies a committed move to its shards.
//!
//! A recovery can leave either shard behind the directory, so the commit does not prove that the
//! target has the account. The source's data is dropped only if a shard shows newer data.

use mailrook_mailbox::{AccountMoveProgress, AccountMoveStep, account_move_step};

use super::{
    ActiveMove, MoveInterruption, ignore_refusal, ignore_superseded,
    rolled_back_source::ROLLED_BACK_TAKEOVER,
};
use crate::account_copy::newest_copy;

impl ActiveMove<'_> {
    /// Opens the account on the target, and drops the source's data when that is due. Returns true
    /// if the move can end.
    pub(super) async fn finish_cutover(&mut self) -> Result<bool, MoveInterruption> {
        if self.copy_progress.is_open_at_target && !self.is_drop_due().await? {
            return Ok(false);
        }
        if !self.open_target().await? {
            self.handle_lost_target().await?;
            return Ok(true);
        }
        if !self.copy_progress.is_open_at_target {
            self.copy_progress.is_open_at_target = true;
            self.save_progress().await?;
            if !self.is_drop_due().await? {
                return Ok(false);
            }
        }
        self.drop_source().await?;
        Ok(true)
    }

    async fn is_drop_due(&self) -> Result<bool, MoveInterruption> {
        let now = self.mover.meta_log_time().await?;
        Ok(self.mover.is_due(&self.account_move, now))
    }

    /// Opens this move's copy if it is offline. Returns true if the target serves it.
    async fn open_target(&self) -> Result<bool, MoveInterruption> {
        let to = self.account_move.to;
        if self.completed_move(to).await? == Some(self.fencing_token.move_id) {
            ignore_superseded(self.shard_step(to, account_move_step::open()).await)?;
        }
        let target = self.progress(to).await?;
        Ok(target.is_some_and(|of| of.stage.is_served() && self.includes_this_move(of)))
    }

    fn includes_this_move(&self, progress: AccountMoveProgress) -> bool {
        progress.token.move_id >= self.fencing_token.move_id
    }

    /// Handles a target that has lost the move, or has passed the account on in a move that the
    /// directory has lost. A commit cannot be undone, so another move corrects the directory.
    async fn handle_lost_target(&mut self) -> Result<(), MoveInterruption> {
        let newest = newest_copy(&self.progress_by_shard().await?);
        let is_redundant = newest.is_some_and(|(shard, progress)| {
            shard != self.account_move.from && self.includes_this_move(progress)
        });
        let is_removed = self.mover.directory.account_by_id(self.account()).await?.is_none();
        // Stops a mover that was replaced, and may have seen the steps of a later move.
        self.save_progress().await?;
        if is_redundant || is_removed {
            self.drop_source().await?;
        } else {
            tracing::error!(
                id = self.account_move.id,
                account = self.account().0,
                from = %self.account_move.from,
                to = %self.account_move.to,
                "the target shard has lost a move in a recovery; keeping the source shard's data"
            );
        }
        self.request_repair(self.account_move.to, self.account_move.from).await
    }

    /// Deletes the source's data. A recovered source may have lost its fence, or all of the account.
    async fn drop_source(&self) -> Result<(), MoveInterruption> {
        let from = self.account_move.from;
        let Some(source) = self.account_state(from).await? else {
            // A restore looks for this record before it replays the end of the move.
            return ignore_refusal(self.run_step_to_end(from, account_move_step::discard()).await);
        };
        if source.token.takeover == ROLLED_BACK_TAKEOVER && source.stage.is_full_copy() {
            // Another recovery may have undone the fence.
            self.copy_on(from).run(source.token, AccountMoveStep::Fence).await?;
            tracing::error!(
                account = self.account().0,
                "shard {from} served an older copy of the account after a recovery, which is kept \
                 because it may have changes that the account lacks: see \
                 docs/reference/manual-recovery.md"
            );
            return Ok(());
        }
        if source.stage.is_served() {
            // A client with an outdated placement may have stored it.
            let has_new_mail =
                self.last_saved(from).await? > Some(self.account_move.state_changed_at);
            let start = account_move_step::start_copy_round(1, 1);
            ignore_refusal(self.run_step_to_end(from, start).await)?;
            ignore_refusal(self.shard_step(from, account_move_step::fence()).await)?;
            if has_new_mail {
                tracing::error!(
                    account = self.account().0,
                    %from,
                    "a recovered source shard has taken mail after the move; keeping its data"
                );
                return Ok(());
            }
        }
        ignore_refusal(self.run_step_to_end(from, account_move_step::drop()).await)
    }
}
