//! Repairs accounts after *unrecorded moves*: moves whose records were lost in a quorum recovery of
//! the directory.
//!
//! If the directory was recovered from a replica that predates a move, it points to the wrong
//! shard, which no longer serves the account. The account's next move detects this, queries all
//! shards, and corrects the directory without copying anything. Store clients request such a move
//! automatically (`unrecorded_moves.rs` in `mailrook-store-client`).

use mailrook_mailbox::{
    AccountMoveCommand, AccountMoveProgress, AccountMoveReply, AccountMoveStage, AccountMoveStep,
    MoveFencingToken, account_move_step, shard_command,
};
use mailrook_meta::meta_query;
use mailrook_store_api::DirectoryCalls;
use mailrook_store_client::ShardCalls;
use mailrook_types::ShardId;

use super::{ActiveMove, MoveInterruption};

/// Returns the newest full copy of the account. Recovered shards can hold older ones at any stage.
fn newest_copy(all: &[(ShardId, AccountMoveProgress)]) -> Option<(ShardId, AccountMoveProgress)> {
    let rank = |stage: AccountMoveStage| match stage {
        AccountMoveStage::Served => 4_u8,
        AccountMoveStage::Copying(_) => 3,
        AccountMoveStage::Fenced(_) => 2,
        AccountMoveStage::Complete => 1,
        _ => 0,
    };
    (all.iter().copied())
        .filter(|(_, progress)| rank(progress.stage) > 0)
        .max_by_key(|(_, progress)| (progress.token.move_id, rank(progress.stage)))
}

fn ignore_refusal(result: Result<(), MoveInterruption>) -> Result<(), MoveInterruption> {
    match result {
        Ok(()) | Err(MoveInterruption::Superseded | MoveInterruption::Refused(_)) => Ok(()),
        Err(stopped) => Err(stopped),
    }
}

impl ActiveMove<'_> {
    /// True if the shard is in the middle of an earlier move. The directory starts a move only
    /// after the previous one has finished, so it must have lost its record of that move.
    pub(super) fn is_from_unrecorded_move(&self, progress: &AccountMoveProgress) -> bool {
        progress.token.move_id < self.fencing_token.move_id
            && progress.stage != AccountMoveStage::Served
    }

    /// Resumes after an unrecorded move has left the account at `stage`. Returns true if the
    /// account can now be copied normally.
    pub(super) async fn resume_after_unrecorded_move(
        &mut self,
        stage: AccountMoveStage,
    ) -> Result<bool, MoveInterruption> {
        match stage.is_served() {
            true => Ok(true),
            false => self.adopt_current_shard().await.map(|()| false),
        }
    }

    /// Commits the move if the target shard already has the account's latest data.
    async fn adopt_current_shard(&mut self) -> Result<(), MoveInterruption> {
        self.roll_back_lost_cutover().await?;
        match self.other_serving_shard().await? {
            Some(shard) if shard == self.account_move.to => {
                tracing::error!(
                    id = self.account_move.id,
                    account = self.account().0,
                    %shard,
                    "found the account on another shard: the recovered directory had no record of the move"
                );
                self.commit(true).await?;
                // Any unrecorded move away from the target shard will never resume, so stop
                // tracking changes for it.
                self.run_step_to_end(self.account_move.to, account_move_step::return_to_service())
                    .await
            }
            Some(shard) => Err(MoveInterruption::Abandon(format!(
                "the account is on shard {shard}, after a move that the directory has no record \
                 of; to update the directory, move it there"
            ))),
            None => Err(MoveInterruption::Abandon(
                "the account was fenced by a move that the directory has no record of, and is now \
                 available again"
                    .to_owned(),
            )),
        }
    }

    /// Puts the account's newest copy into service if an unrecorded move left it offline on a shard
    /// that the directory does not name. The steps carry that move's token, so after an
    /// interruption the next mover still recognises an unrecorded move.
    async fn roll_back_lost_cutover(&self) -> Result<(), MoveInterruption> {
        let all = self.progress_by_shard().await?;
        let Some((holder, lost)) = newest_copy(&all) else {
            return Ok(());
        };
        if holder == self.account_move.from
            || !self.is_from_unrecorded_move(&lost)
            || lost.stage.is_served()
        {
            return Ok(());
        }
        if lost.stage == AccountMoveStage::Complete {
            // That move's source no longer has the data to roll back to.
            self.run_lost_step(holder, lost.token, AccountMoveStep::Open).await?;
            return Ok(());
        }
        for (shard, AccountMoveProgress { token, .. }) in all {
            let is_target = shard != holder && token.move_id == lost.token.move_id;
            // The target refuses if a delayed step has brought the account online there.
            if is_target && !self.run_lost_step(shard, token, AccountMoveStep::Discard).await? {
                return Ok(());
            }
        }
        self.run_lost_step(holder, lost.token, AccountMoveStep::Return).await?;
        Ok(())
    }

    /// Runs a step of an unrecorded move to its end. Returns false if the shard refuses it.
    async fn run_lost_step(
        &self,
        shard: ShardId,
        token: MoveFencingToken,
        step: AccountMoveStep,
    ) -> Result<bool, MoveInterruption> {
        let mut cursor = Vec::new();
        // The loop terminates because each batch deletes data and none is being added.
        loop {
            let command = shard_command::move_account(AccountMoveCommand {
                account: self.account(),
                token,
                step: step.clone(),
                cursor,
            });
            match self.mover.shards.write_shard(shard, command).await? {
                Ok(AccountMoveReply::More { cursor: next }) => cursor = next,
                result => return Ok(result.is_ok()),
            }
        }
    }

    /// Cleans up an abandoned move that changed nothing because it followed an unrecorded move.
    pub(super) async fn abandon_after_unrecorded_move(
        &self,
        stage: AccountMoveStage,
    ) -> Result<(), MoveInterruption> {
        if self.can_serve_at_source(stage).await? {
            ignore_refusal(
                self.run_step_to_end(
                    self.account_move.from,
                    account_move_step::return_to_service(),
                )
                .await,
            )?;
        }
        // The shard refuses if it serves the account, or if the account is fenced there and may not
        // be online anywhere else.
        ignore_refusal(
            self.run_step_to_end(self.account_move.to, account_move_step::discard()).await,
        )
    }

    /// True if the source shard can safely serve the account: no other shard serves it, or could
    /// start to because of a delayed step.
    async fn can_serve_at_source(&self, stage: AccountMoveStage) -> Result<bool, MoveInterruption> {
        match stage {
            AccountMoveStage::Copying(_) => return Ok(true),
            AccountMoveStage::Fenced(_) => {}
            // The source shard's data is incomplete.
            _ => return Ok(false),
        }
        // Another shard may have fenced newer data.
        self.roll_back_lost_cutover().await?;
        let is_source_newest = |all: &[(ShardId, AccountMoveProgress)]| {
            newest_copy(all).is_some_and(|(shard, _)| shard == self.account_move.from)
        };
        let all = self.progress_by_shard().await?;
        if !is_source_newest(&all) {
            return Ok(false);
        }
        for (shard, progress) in all {
            if progress.stage == AccountMoveStage::Complete {
                // The shard refuses if the account has since come online there.
                ignore_refusal(self.run_step_to_end(shard, account_move_step::discard()).await)?;
            }
        }
        let all = self.progress_by_shard().await?;
        Ok(is_source_newest(&all))
    }

    /// Finds another shard that serves the account's newest copy.
    async fn other_serving_shard(&self) -> Result<Option<ShardId>, MoveInterruption> {
        let all = self.progress_by_shard().await?;
        Ok(newest_copy(&all)
            .filter(|(shard, progress)| {
                *shard != self.account_move.from && progress.stage.is_served()
            })
            .map(|(shard, _)| shard))
    }

    /// Queries all shards. Each must answer, because any of them could have the newest copy.
    async fn progress_by_shard(
        &self,
    ) -> Result<Vec<(ShardId, AccountMoveProgress)>, MoveInterruption> {
        let mut all = Vec::new();
        for (shard, _) in self.mover.directory.read(meta_query::shards()).await? {
            let progress = self.progress(shard).await?;
            all.extend(progress.map(|progress| (shard, progress)));
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use mailrook_mailbox::AccountMoveStage::{Complete, Copying, Fenced, Incoming, Served};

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
