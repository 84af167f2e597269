//! Repairs an account that is not served by the shard that the directory names.
//!
//! A recovery can leave the directory and each shard at any earlier position: the directory may
//! have lost moves (*unrecorded moves*), and a shard the steps of recorded ones. The account's next
//! move detects this, queries all shards, puts the newest full copy into service, and corrects the
//! directory without copying anything. Movers and store clients request such a move automatically
//! (`unrecorded_moves.rs` in `mailrook-store-client`).

use mailrook_mailbox::{AccountMoveProgress, AccountMoveStage, AccountMoveStep, account_move_step};
use mailrook_meta::meta_query;
use mailrook_store_api::DirectoryCalls;
use mailrook_store_client::request_repair_move;
use mailrook_types::ShardId;

use super::{ActiveMove, MoveInterruption, ignore_refusal};
use crate::account_copy::{AccountCopy, newest_copy};

impl ActiveMove<'_> {
    /// Puts the account's newest copy into service, and commits the move if the target has it.
    /// Otherwise the move is abandoned.
    pub(super) async fn adopt_current_shard(&mut self) -> Result<(), MoveInterruption> {
        self.roll_back_lost_cutover().await?;
        let (from, to) = (self.account_move.from, self.account_move.to);
        let Some((shard, progress)) = newest_copy(&self.progress_by_shard().await?) else {
            return Err(MoveInterruption::Abandon(self.recreate_account().await?));
        };
        if shard == from || !progress.stage.is_served() || self.is_served_on(from).await? {
            return Err(MoveInterruption::Abandon(
                "a recovery had interrupted an earlier move of the account".to_owned(),
            ));
        }
        if shard != to {
            return Err(MoveInterruption::Abandon(format!(
                "after a recovery, the account is on shard {shard}; another move will update the \
                 directory"
            )));
        }
        tracing::error!(
            id = self.account_move.id,
            account = self.account().0,
            %shard,
            "found the account on another shard than the directory named after a recovery"
        );
        // This records the move on the target, which must show it after the commit. It also stops
        // tracking changes for a move away from there, which will never resume.
        self.run_step_to_end(to, account_move_step::return_to_service()).await?;
        self.commit(true).await
    }

    /// Puts the account's newest copy into service if an interrupted move left it offline. The
    /// steps carry that move's token, so after an interruption the next mover still recognises it.
    async fn roll_back_lost_cutover(&self) -> Result<(), MoveInterruption> {
        let all = self.progress_by_shard().await?;
        let Some((holder, lost)) = newest_copy(&all) else {
            return Ok(());
        };
        if lost.token.move_id > self.fencing_token.move_id {
            return Ok(());
        }
        if let AccountMoveStage::Copying(_) = lost.stage {
            // That source was rolled back. A copy that the directory names has more of its mail.
            let from = self.account_move.from;
            if let Some(named) = self.progress(from).await?
                && named.stage == AccountMoveStage::Complete
                && named.token.move_id == lost.token.move_id
            {
                self.copy_on(from).run(named.token, AccountMoveStep::Open).await?;
            }
        }
        if lost.stage.is_served() {
            return Ok(());
        }
        if lost.stage == AccountMoveStage::Complete {
            // That move's source no longer has the data to roll back to.
            self.copy_on(holder).run(lost.token, AccountMoveStep::Open).await?;
            return Ok(());
        }
        for (shard, AccountMoveProgress { token, .. }) in all {
            let is_target = shard != holder && token.move_id == lost.token.move_id;
            // The target refuses if a delayed step has brought the account online there.
            if is_target && !self.copy_on(shard).run(token, AccountMoveStep::Discard).await? {
                return Ok(());
            }
        }
        self.skip_numbers(holder, lost.token.move_id).await?;
        self.copy_on(holder).run(lost.token, AccountMoveStep::Return).await?;
        Ok(())
    }

    pub(super) fn copy_on(&self, shard: ShardId) -> AccountCopy<'_> {
        AccountCopy { shards: &*self.mover.shards, account: self.account(), shard }
    }

    /// True if the source shard serves the account, or safely can: no other shard has newer data, or
    /// could start to serve it because of a delayed step.
    pub(super) async fn can_serve_at_source(&self) -> Result<bool, MoveInterruption> {
        let Some(source) = self.account_state(self.account_move.from).await? else {
            return Ok(false);
        };
        if source.stage.is_served() || (self.is_own_fence(source) && !self.account_move.doubtful) {
            return Ok(true);
        }
        self.roll_back_lost_cutover().await?;
        self.is_served_on(self.account_move.from).await
    }

    /// True if this move has fenced the account.
    pub(super) fn is_own_fence(&self, progress: AccountMoveProgress) -> bool {
        progress.token.move_id == self.fencing_token.move_id
            && matches!(progress.stage, AccountMoveStage::Fenced(_))
    }

    /// Cleans up an abandoned move whose source cannot serve the account.
    pub(super) async fn abandon_without_source(&mut self) -> Result<(), MoveInterruption> {
        let (from, to) = (self.account_move.from, self.account_move.to);
        // A complete copy may be the only one. The shard itself refuses to discard one that it served.
        if self.completed_move(to).await?.is_none() {
            ignore_refusal(self.run_step_to_end(to, account_move_step::discard()).await)?;
        }
        let newest = newest_copy(&self.progress_by_shard().await?);
        let is_elsewhere = newest.is_some_and(|(shard, _)| shard != from && shard != to);
        // A repair meets neither condition, so one that fails does not request the next.
        if self.account_move.doubtful || is_elsewhere {
            self.request_repair(from, to).await?;
        }
        Ok(())
    }

    /// Requests a move that repairs the account, unless it is served on `named`, its shard in the
    /// directory. The move goes to the newest copy, or else to `other`.
    pub(super) async fn request_repair(
        &mut self,
        named: ShardId,
        other: ShardId,
    ) -> Result<(), MoveInterruption> {
        if self.is_served_on(named).await? {
            return Ok(());
        }
        let holder = newest_copy(&self.progress_by_shard().await?).map(|(shard, _)| shard);
        let to = holder.filter(|shard| *shard != named).unwrap_or(other);
        // Stops a mover that was replaced, and may have seen the steps of a later move.
        self.save_progress().await?;
        if self.mover.directory.account_by_id(self.account()).await?.is_none() {
            return Ok(());
        }
        Ok(request_repair_move(&*self.mover.directory, self.account(), to).await?)
    }

    /// True if the shard serves the account.
    pub(super) async fn is_served_on(&self, shard: ShardId) -> Result<bool, MoveInterruption> {
        Ok(self.account_state(shard).await?.is_some_and(|progress| progress.stage.is_served()))
    }

    pub(super) async fn account_state(
        &self,
        shard: ShardId,
    ) -> Result<Option<AccountMoveProgress>, MoveInterruption> {
        Ok(self.copy_on(shard).state().await?)
    }

    /// Queries all shards. Each must answer, because any of them could have the newest copy.
    pub(super) async fn progress_by_shard(
        &self,
    ) -> Result<Vec<(ShardId, AccountMoveProgress)>, MoveInterruption> {
        let mut all = Vec::new();
        for (shard, _) in self.mover.directory.read(meta_query::shards()).await? {
            let progress = self.account_state(shard).await?;
            all.extend(progress.map(|progress| (shard, progress)));
        }
        Ok(all)
    }
}
