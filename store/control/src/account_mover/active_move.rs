//! Executes one claimed account move: copy, cutover to the target shard, and cleanup.

mod body_reader;
mod committed_move;
mod copy;
mod lost_data;
mod rolled_back_source;
mod unrecorded_moves;

use std::{pin::pin, sync::Arc, time::Duration};

use mailrook_mailbox::{
    AccountMoveCommand, AccountMoveProgress, AccountMoveReply, AccountMoveStage, AccountMoveStep,
    AccountMoveStepCall, CommandRefusal, MoveFencingToken, account_move_step, shard_command,
    shard_query,
};
use mailrook_meta::{
    AccountCopyProgress, AccountMove, AccountMoveState, MetaCommandCall, MetaRefusal, meta_command,
};
use mailrook_store_api::{DirectoryCalls, StoreError};
use mailrook_store_client::ShardCalls;
use mailrook_types::{AccountId, ShardId};
use tokio::time::{Instant, timeout};

use self::body_reader::BodyReader;
use super::AccountMover;

/// Once a copy round transfers less than this, the account is fenced and the remaining data is
/// copied.
const LAST_ROUND_BYTES: u64 = 64 << 10;

/// Maximum number of copy rounds. After that the account is fenced even if it changes faster than
/// it can be copied.
const ROUNDS_MAX: u32 = 10;

/// Maximum time for which an account is fenced, after which the source shard serves it again.
/// Client requests have a longer timeout.
const FENCE_MAX: Duration = Duration::from_secs(5);

/// Interval between progress reports to the meta group.
const NOTE_EVERY: Duration = Duration::from_secs(1);

/// Reason why a mover stops working on a move.
enum MoveInterruption {
    /// The move failed for the given reason, and the account stays on its source shard.
    Abandon(String),
    /// Another mover has claimed the move, or the operator cancelled or paused it.
    TakenOver,
    /// The shard has already executed steps of a newer move.
    Superseded,
    /// The shard permanently refused the step.
    Refused(String),
    /// A group was unreachable. The move is retried later.
    Failed(StoreError),
}

impl From<StoreError> for MoveInterruption {
    fn from(error: StoreError) -> MoveInterruption {
        match error {
            // These errors are permanent, so retrying would not help.
            StoreError::Unacceptable(cause)
            | StoreError::Internal(cause)
            | StoreError::Damaged(cause) => MoveInterruption::Abandon(cause),
            passing => MoveInterruption::Failed(passing),
        }
    }
}

/// A move claimed by this mover.
pub(super) struct ActiveMove<'m> {
    mover: &'m AccountMover,
    account_move: AccountMove,
    fencing_token: MoveFencingToken,
    copy_progress: AccountCopyProgress,
    bodies: BodyReader,
    started: Instant,
    progress_saved: Instant,
}

impl<'m> ActiveMove<'m> {
    /// Claims a move. Returns `None` if another mover has claimed it.
    pub(super) async fn claim(
        mover: &'m AccountMover,
        account_move: &AccountMove,
    ) -> Result<Option<ActiveMove<'m>>, StoreError> {
        let claim = meta_command::claim_move(account_move.id, account_move.takeover);
        let claimed = match mover.directory.write(claim).await? {
            Ok(claimed) => *claimed,
            Err(MetaRefusal::MoveTakenOver { .. } | MetaRefusal::NoSuchMove(_)) => return Ok(None),
            Err(refusal) => return Err(StoreError::Internal(refusal.to_string())),
        };
        let now = Instant::now();
        Ok(Some(ActiveMove {
            mover,
            copy_progress: claimed.copy_progress,
            fencing_token: MoveFencingToken { move_id: claimed.id, takeover: claimed.takeover },
            bodies: BodyReader::new(Arc::clone(&mover.shards), claimed.from),
            account_move: claimed,
            started: now,
            progress_saved: now,
        }))
    }

    /// Advances the move as far as possible, and returns its new state.
    pub(super) async fn advance(mut self) -> Result<AccountMove, StoreError> {
        match self.run().await {
            Ok(()) | Err(MoveInterruption::TakenOver | MoveInterruption::Superseded) => {
                Ok(self.account_move)
            }
            Err(MoveInterruption::Abandon(cause)) => {
                self.abandon(&cause).await?;
                match self.carry_out_decision().await {
                    Err(MoveInterruption::Failed(error)) => Err(error),
                    Err(MoveInterruption::Refused(cause)) => Err(StoreError::Internal(cause)),
                    _ => Ok(self.account_move),
                }
            }
            Err(MoveInterruption::Refused(cause)) => Err(StoreError::Internal(cause)),
            Err(MoveInterruption::Failed(error)) => Err(error),
        }
    }

    async fn run(&mut self) -> Result<(), MoveInterruption> {
        if self.account_move.state == AccountMoveState::Copying {
            let copied = self.copy_and_switch().await;
            copied.map_err(|stopped| match stopped {
                MoveInterruption::Superseded => {
                    MoveInterruption::Abandon("a newer move of the account has started".to_owned())
                }
                MoveInterruption::Refused(cause) => MoveInterruption::Abandon(cause),
                other => other,
            })?;
        }
        self.carry_out_decision().await
    }

    fn account(&self) -> AccountId {
        self.account_move.account
    }

    /// Copies the account to the target shard, and commits the move.
    async fn copy_and_switch(&mut self) -> Result<(), MoveInterruption> {
        let throttle = Arc::clone(&self.mover.throttle);
        let copied = tokio::select! {
            biased;
            copied = self.copy_while_served() => copied?,
            // It is safe to interrupt the copy at any point, because the next mover starts over.
            () = throttle.wait_until_stopped() => return Err(MoveInterruption::TakenOver),
        };
        match copied {
            Some(round) => self.copy_last_round_and_switch(round).await,
            None => Ok(()),
        }
    }

    /// Copies the account while it remains online, and returns the number of the final round.
    /// Returns `None` if the account is already on the target shard.
    async fn copy_while_served(&mut self) -> Result<Option<u32>, MoveInterruption> {
        if self.adopt_newer_target().await? {
            return Ok(None);
        }
        if self.is_source_rolled_back().await? {
            return Err(MoveInterruption::Abandon(self.rollback_cause()));
        }
        if self.is_source_superseded().await? {
            return Err(MoveInterruption::Abandon(
                "after a recovery, another shard has a newer copy of the account".to_owned(),
            ));
        }
        let first = match self.account_state(self.account_move.from).await? {
            Some(AccountMoveProgress { token: by, stage })
                if by.move_id == self.fencing_token.move_id =>
            {
                match stage {
                    AccountMoveStage::Copying(round) => round + 1,
                    _ if self.account_move.doubtful && self.is_served_at_target().await? => {
                        self.commit(true).await?;
                        return Ok(None);
                    }
                    // Clients are blocked, and the amount left to copy is unknown.
                    AccountMoveStage::Fenced(_) | AccountMoveStage::Served => {
                        return Err(lost_while_fenced());
                    }
                    _ => return self.adopt_current_shard().await.map(|()| None),
                }
            }
            Some(progress) if progress.token.move_id > self.fencing_token.move_id => {
                return Err(MoveInterruption::Superseded);
            }
            Some(progress) if progress.stage.is_served() => 1,
            // The source refuses the first round.
            None if !self.was_created().await? => 1,
            // The directory starts a move only after the previous one has finished, so either it or
            // the source has lost a part of its log.
            _ => return self.adopt_current_shard().await.map(|()| None),
        };
        self.run_step_to_end(self.account_move.to, account_move_step::begin()).await?;
        self.start_round(first, 1).await?;
        // The previous mover may have kept going until the shard learned of this one.
        let first = match self.progress(self.account_move.from).await? {
            Some(AccountMoveProgress { token: by, stage }) if by == self.fencing_token => {
                match stage {
                    AccountMoveStage::Copying(round) => round,
                    _ => return Err(lost_while_fenced()),
                }
            }
            _ => return Err(MoveInterruption::TakenOver),
        };
        if self.copy_progress.may_be_fenced {
            // The previous mover was about to fence the account but never did. The account is still
            // online, so the move can be paused.
            self.copy_progress.may_be_fenced = false;
            self.report_progress().await?;
        }
        self.copy(None, true).await?;
        // Copy the changes that were tracked for the previous mover.
        for round in 1..first {
            self.copy(Some(round), true).await?;
        }
        let mut round = first;
        loop {
            self.start_round(round + 1, round).await?;
            let copied = self.copy(Some(round), true).await?;
            round += 1;
            if copied <= LAST_ROUND_BYTES || round - first >= ROUNDS_MAX {
                break;
            }
        }
        self.wait_while_paused().await?;
        Ok(Some(round))
    }

    async fn start_round(&self, round: u32, noted_from: u32) -> Result<(), MoveInterruption> {
        let step = account_move_step::start_copy_round(round, noted_from);
        self.run_step_to_end(self.account_move.from, step).await
    }

    /// Fences the account, copies the final `round`, and brings the account online on the target
    /// shard.
    async fn copy_last_round_and_switch(&mut self, round: u32) -> Result<(), MoveInterruption> {
        // Mark the move as urgent first, so that a successor resumes it immediately even if moves
        // are paused.
        self.copy_progress.may_be_fenced = true;
        // The move may have been cancelled or paused in the meantime.
        if let Err(stopped) = self.report_progress().await {
            self.clear_fencing().await?;
            return Err(stopped);
        }
        if self.mover.throttle.is_stopped() {
            return Err(MoveInterruption::TakenOver);
        }
        // From here on, only the timeout can stop the copy. Yielding to a pause or another
        // controller would block clients for longer.
        let fenced = Instant::now();
        let copied = timeout(FENCE_MAX, self.copy_last_round(round)).await;
        let copied = copied.unwrap_or_else(|_elapsed| {
            let seconds = FENCE_MAX.as_secs();
            Err(MoveInterruption::Abandon(format!(
                "the final copy round did not finish within {seconds} s"
            )))
        });
        // Clients are blocked, so return the account to its source shard now instead of waiting for
        // the failure to clear.
        copied.map_err(|stopped| match stopped {
            MoveInterruption::Failed(error) => MoveInterruption::Abandon(error.to_string()),
            other => other,
        })?;
        self.commit(false).await?;
        self.shard_step(self.account_move.to, account_move_step::open()).await?;
        self.copy_progress.is_open_at_target = true;
        self.copy_progress.pause_ms =
            u32::try_from(fenced.elapsed().as_millis()).unwrap_or(u32::MAX);
        tracing::info!(
            id = self.account_move.id,
            account = self.account().0,
            from = %self.account_move.from,
            to = %self.account_move.to,
            messages = self.copy_progress.messages,
            bytes = self.copy_progress.bytes,
            pause_ms = self.copy_progress.pause_ms,
            elapsed_ms = self.started.elapsed().as_millis(),
            "moved an account"
        );
        self.save_progress().await
    }

    /// Records that the account is not fenced, so resuming its move after a failure is no longer
    /// urgent.
    async fn clear_fencing(&mut self) -> Result<(), MoveInterruption> {
        self.copy_progress.may_be_fenced = false;
        self.save_progress().await
    }

    /// Commits the move, which transfers ownership of the account to the target shard.
    async fn commit(&mut self, found_open: bool) -> Result<(), MoveInterruption> {
        let flip = meta_command::commit_move(
            self.account_move.id,
            self.fencing_token.takeover,
            found_open,
        );
        match self.mover.directory.write(flip).await? {
            Ok(now) => {
                self.account_move = *now;
                Ok(())
            }
            // Clients are blocked, so return the account to its source shard immediately.
            Err(MetaRefusal::MoveDecided { moved: false, .. }) => {
                Err(MoveInterruption::Abandon("the move was cancelled".to_owned()))
            }
            Err(_) => Err(MoveInterruption::TakenOver),
        }
    }

    /// True if this move has brought the account online on the target shard.
    async fn is_served_at_target(&self) -> Result<bool, MoveInterruption> {
        let progress = self.progress(self.account_move.to).await?;
        Ok(progress.is_some_and(|progress| {
            progress.token.move_id == self.fencing_token.move_id
                && progress.stage == AccountMoveStage::Served
        }))
    }

    /// Queries a shard for the progress of the account's latest move.
    async fn progress(
        &self,
        shard: ShardId,
    ) -> Result<Option<AccountMoveProgress>, MoveInterruption> {
        let query = shard_query::account_move_progress(self.account());
        Ok(self.mover.shards.read_shard(shard, query).await?)
    }

    async fn copy_last_round(&mut self, round: u32) -> Result<(), MoveInterruption> {
        let fence = account_move_step::fence();
        let record = self.shard_step(self.account_move.from, fence).await?;
        self.copy(Some(round), false).await?;
        let complete = account_move_step::complete(record);
        match self.shard_step(self.account_move.to, complete).await? {
            true => Ok(()),
            false => Err(MoveInterruption::Abandon(
                "the copied data does not match the source account".to_owned(),
            )),
        }
    }

    /// Applies the outcome of a committed or abandoned move to both shards.
    async fn carry_out_decision(&mut self) -> Result<(), MoveInterruption> {
        let abandoned = matches!(self.account_move.state, AccountMoveState::Abandoned(_));
        let keeps_both = abandoned && self.is_source_rolled_back().await?;
        let is_superseded = abandoned && !keeps_both && self.is_source_superseded().await?;
        if abandoned && self.account_move.doubtful && !keeps_both && !is_superseded {
            self.resolve_doubt().await?;
        }
        match &self.account_move.state {
            AccountMoveState::Moved => {
                if !self.finish_cutover().await? {
                    return Ok(());
                }
            }
            // The stages stay as they are, so that the next move finds the conflict too.
            AccountMoveState::Abandoned(_) if keeps_both => {
                let cause = self.rollback_cause();
                tracing::error!(account = self.account().0, cause, "abandoned a move");
            }
            AccountMoveState::Abandoned(cause) => {
                tracing::warn!(
                    id = self.account_move.id,
                    account = self.account().0,
                    cause,
                    "abandoned a move; the account stays on its source shard"
                );
                if !is_superseded {
                    self.restore_to_source().await?;
                }
            }
            _ => return Ok(()),
        }
        let end = meta_command::end_move(self.account_move.id, self.fencing_token.takeover);
        self.account_move = self.meta_step(end).await?;
        Ok(())
    }

    /// Brings the account back online on its source shard, and deletes the copied data from the
    /// target.
    async fn restore_to_source(&mut self) -> Result<(), MoveInterruption> {
        let (from, to) = (self.account_move.from, self.account_move.to);
        if !self.can_serve_at_source().await? {
            return self.abandon_without_source().await;
        }
        // Handle the source shard first, because clients are waiting for it. A deleted account is
        // not restored.
        ignore_refusal(self.run_step_to_end(from, account_move_step::return_to_service()).await)?;
        // A recovered target refuses if it has a copy that it served, which is then kept.
        ignore_refusal(self.run_step_to_end(to, account_move_step::discard()).await)
    }

    /// Resolves an abandoned move whose commit may have been lost in a quorum recovery of the meta
    /// group. A delayed `Open` from an earlier mover could still bring the account online on the
    /// target shard, and thus on both shards. So the target is first told to discard its data. If
    /// it refuses because the account is online there, the move is committed. The target keeps its
    /// data unless the source has the same.
    async fn resolve_doubt(&mut self) -> Result<(), MoveInterruption> {
        let source = self.progress(self.account_move.from).await?;
        if source.is_some_and(|progress| self.is_own_fence(progress)) {
            let discard = account_move_step::discard();
            ignore_refusal(self.shard_step(self.account_move.to, discard).await)?;
        }
        if !self.is_served_at_target().await? {
            return Ok(());
        }
        tracing::error!(
            id = self.account_move.id,
            account = self.account().0,
            "found the account on its target shard: the recovered directory had no record that \
             the move was committed"
        );
        self.commit(true).await
    }

    async fn abandon(&mut self, cause: &str) -> Result<(), StoreError> {
        let abandon = meta_command::abandon_move(self.account_move.id, cause.to_owned());
        match self.meta_step(abandon).await {
            Ok(now) => {
                self.account_move = now;
                Ok(())
            }
            // The move had a different outcome, which the next mover applies.
            Err(MoveInterruption::TakenOver | MoveInterruption::Superseded) => Ok(()),
            Err(MoveInterruption::Abandon(cause) | MoveInterruption::Refused(cause)) => {
                Err(StoreError::Internal(cause))
            }
            Err(MoveInterruption::Failed(error)) => Err(error),
        }
    }

    /// Saves the progress, and stops if the move has been cancelled or paused.
    async fn report_progress(&mut self) -> Result<(), MoveInterruption> {
        self.save_progress().await?;
        match self.account_move.state {
            AccountMoveState::Copying if !self.account_move.paused => Ok(()),
            _ => Err(MoveInterruption::TakenOver),
        }
    }

    async fn save_progress(&mut self) -> Result<(), MoveInterruption> {
        self.progress_saved = Instant::now();
        let progress = meta_command::save_copy_progress(
            self.account_move.id,
            self.fencing_token.takeover,
            self.copy_progress,
        );
        self.account_move = self.meta_step(progress).await?;
        Ok(())
    }

    /// Waits while all moves are paused.
    async fn wait_while_paused(&mut self) -> Result<(), MoveInterruption> {
        while self.mover.throttle.is_paused() {
            tokio::time::sleep(NOTE_EVERY).await;
            self.report_progress().await?;
        }
        Ok(())
    }

    /// Waits for the rate limit, checking for cancellation in the meantime.
    async fn wait_for_throttle(&mut self, bytes: u64) -> Result<(), MoveInterruption> {
        let throttle = Arc::clone(&self.mover.throttle);
        let mut taken = pin!(throttle.wait_for_bytes(bytes));
        while timeout(NOTE_EVERY, &mut taken).await.is_err() {
            self.report_progress().await?;
        }
        Ok(())
    }

    /// Runs a step on a shard, one batch at a time, until it is complete.
    async fn run_step_to_end(
        &self,
        shard: ShardId,
        step: AccountMoveStepCall<Option<Vec<u8>>>,
    ) -> Result<(), MoveInterruption> {
        let mut cursor = Vec::new();
        // The loop terminates because each batch deletes data and none is being added.
        while let Some(then) = self.shard_step_from(shard, step.clone(), cursor).await? {
            if self.mover.throttle.is_stopped() {
                return Err(MoveInterruption::TakenOver);
            }
            cursor = then;
        }
        Ok(())
    }

    async fn shard_step<T>(
        &self,
        shard: ShardId,
        step: AccountMoveStepCall<T>,
    ) -> Result<T, MoveInterruption> {
        self.shard_step_from(shard, step, Vec::new()).await
    }

    async fn shard_step_from<T>(
        &self,
        shard: ShardId,
        step: AccountMoveStepCall<T>,
        cursor: Vec<u8>,
    ) -> Result<T, MoveInterruption> {
        let reply = self.send_step(shard, step.request, cursor).await?;
        Ok(step.decoder.decode(reply).map_err(StoreError::from)?)
    }

    async fn send_step(
        &self,
        shard: ShardId,
        step: AccountMoveStep,
        cursor: Vec<u8>,
    ) -> Result<AccountMoveReply, MoveInterruption> {
        if cursor.is_empty() && matches!(step, AccountMoveStep::Begin | AccountMoveStep::Discard) {
            self.warn_of_complete_copy(shard).await?;
        }
        let command = shard_command::move_account(AccountMoveCommand {
            account: self.account(),
            token: self.fencing_token,
            step,
            cursor,
        });
        match self.mover.shards.write_shard(shard, command).await? {
            Ok(reply) => Ok(reply),
            Err(CommandRefusal::StaleAccountMove) => {
                Err(self.stale_step_interruption(shard).await?)
            }
            // An earlier attempt consumed the upload, but its response was lost.
            Err(CommandRefusal::BodyMissing) => Ok(AccountMoveReply::BodiesMissing(Vec::new())),
            Err(refusal) => Err(MoveInterruption::Abandon(refusal.to_string())),
        }
    }

    /// Determines why a shard rejected a step as stale.
    async fn stale_step_interruption(
        &self,
        shard: ShardId,
    ) -> Result<MoveInterruption, MoveInterruption> {
        let progress = self.progress(shard).await?;
        Ok(match progress {
            Some(AccountMoveProgress { token: by, .. })
                if by.move_id > self.fencing_token.move_id =>
            {
                MoveInterruption::Superseded
            }
            Some(AccountMoveProgress { token: by, .. }) if by > self.fencing_token => {
                MoveInterruption::TakenOver
            }
            Some(AccountMoveProgress { stage, .. }) => MoveInterruption::Refused(format!(
                "cannot continue the move: the account is in stage {stage:?} on shard {shard}"
            )),
            None => {
                MoveInterruption::Refused(format!("the account does not exist on shard {shard}"))
            }
        })
    }

    async fn meta_step(
        &self,
        command: MetaCommandCall<Box<AccountMove>>,
    ) -> Result<AccountMove, MoveInterruption> {
        match self.mover.directory.write(command).await? {
            Ok(now) => Ok(*now),
            Err(_) => Err(MoveInterruption::TakenOver),
        }
    }
}

/// Treats a step as successful if a newer move has made it unnecessary.
fn ignore_superseded<T>(result: Result<T, MoveInterruption>) -> Result<(), MoveInterruption> {
    match result {
        Ok(_) | Err(MoveInterruption::Superseded) => Ok(()),
        Err(stopped) => Err(stopped),
    }
}

/// Treats a step as successful if the shard's stage does not allow it.
fn ignore_refusal<T>(result: Result<T, MoveInterruption>) -> Result<(), MoveInterruption> {
    match result {
        Ok(_) | Err(MoveInterruption::Superseded | MoveInterruption::Refused(_)) => Ok(()),
        Err(stopped) => Err(stopped),
    }
}

fn lost_while_fenced() -> MoveInterruption {
    MoveInterruption::Abandon("the move was interrupted while the account was fenced".to_owned())
}
