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
use mailrook_types::{Feature, FeatureDisabled, ShardId};

use super::{ActiveMove, MoveInterruption};
use crate::cluster_state;

fn is_served(stage: AccountMoveStage) -> bool {
    matches!(
        stage,
        AccountMoveStage::Served | AccountMoveStage::Copying(_)
    )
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
        if !self.supports_unrecorded_moves().await? {
            return Err(MoveInterruption::Abandon(format!(
                "shard {} has an unfinished move that the directory has no record of; {}",
                self.account_move.from,
                FeatureDisabled(Feature::UnrecordedMoves)
            )));
        }
        match is_served(stage) {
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

    /// Puts the account back into service if no shard serves it, and an unrecorded move left it
    /// fenced on a shard that the directory does not name. The steps carry that move's token, so
    /// after an interruption the next mover still recognises an unrecorded move.
    async fn roll_back_lost_cutover(&self) -> Result<(), MoveInterruption> {
        let mut all: Vec<(ShardId, AccountMoveProgress)> = Vec::new();
        for (shard, _) in self.mover.directory.read(meta_query::shards()).await? {
            let progress = self.progress(shard).await?;
            all.extend(progress.map(|progress| (shard, progress)));
        }
        let fenced = (all.iter().copied())
            .filter(|(_, progress)| matches!(progress.stage, AccountMoveStage::Fenced(_)))
            .max_by_key(|(_, progress)| progress.token);
        let Some((holder, lost)) = fenced else {
            return Ok(());
        };
        if holder == self.account_move.from
            || !self.is_from_unrecorded_move(&lost)
            || all.iter().any(|(_, progress)| is_served(progress.stage))
        {
            return Ok(());
        }
        for (shard, AccountMoveProgress { token, .. }) in all {
            let is_target = shard != holder && token.move_id == lost.token.move_id;
            // The target refuses if a delayed step has brought the account online there.
            if is_target
                && !self
                    .run_lost_step(shard, token, AccountMoveStep::Discard)
                    .await?
            {
                return Ok(());
            }
        }
        self.run_lost_step(holder, lost.token, AccountMoveStep::Return)
            .await?;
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
        if !self.supports_unrecorded_moves().await? {
            return Ok(());
        }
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
            self.run_step_to_end(self.account_move.to, account_move_step::discard())
                .await,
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
        for shard in self.other_shards().await? {
            let progress = self.progress(shard).await?;
            if progress.is_some_and(|progress| progress.stage == AccountMoveStage::Complete) {
                // The shard refuses if the account has since come online there.
                ignore_refusal(
                    self.run_step_to_end(shard, account_move_step::discard())
                        .await,
                )?;
            }
        }
        Ok(self.other_serving_shard().await?.is_none())
    }

    /// Finds another shard that serves the account. If there were several unrecorded moves, the
    /// latest wins.
    async fn other_serving_shard(&self) -> Result<Option<ShardId>, MoveInterruption> {
        let mut last: Option<(u64, ShardId)> = None;
        for shard in self.other_shards().await? {
            if let Some(progress) = self.progress(shard).await?
                && is_served(progress.stage)
            {
                last = last.max(Some((progress.token.move_id, shard)));
            }
        }
        Ok(last.map(|(_, shard)| shard))
    }

    /// True if the feature level allows the steps that repair unrecorded moves. Older versions do
    /// not support them, so a shard's replicas would diverge.
    async fn supports_unrecorded_moves(&self) -> Result<bool, MoveInterruption> {
        let settings = cluster_state::cluster_settings(&*self.mover.directory).await?;
        Ok(settings.feature_level >= Feature::UnrecordedMoves.level())
    }

    async fn other_shards(&self) -> Result<Vec<ShardId>, MoveInterruption> {
        let shards = self.mover.directory.read(meta_query::shards()).await?;
        let shards = shards.into_iter().map(|(shard, _)| shard);
        Ok(shards
            .filter(|shard| *shard != self.account_move.from)
            .collect())
    }
}
