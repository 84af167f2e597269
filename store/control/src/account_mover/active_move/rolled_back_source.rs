//! Handles a target's full copy after the source shard was rolled back to before its fence.
//!
//! The source serves the account again, so each copy can have mail that the other lacks. The move that
//! was interrupted keeps both, and the next one chooses. It gives up the source only if that has taken
//! no mail since the rollback. The other copy is kept offline.

use std::collections::BTreeSet;

use mailrook_mailbox::{
    AccountMoveProgress, AccountMoveStage, AccountMoveStep, MailboxInfo, MoveFencingToken,
    ShardCommand, account_move_step, limits::SKIPPED_UIDS, retention_call, shard_query,
};
use mailrook_recovery_state::UNRECONCILED;
use mailrook_store_client::ShardCalls;
use mailrook_types::{ShardId, Timestamp, Uid, UidSet};

use super::{ActiveMove, MoveInterruption};
use crate::account_copy::{predating_copy_cause, supersedes};

/// Takeover count that no mover reaches. It marks a source that was served after a rollback, and may
/// thus have changes that no other copy has.
pub(super) const ROLLED_BACK_TAKEOVER: u32 = u32::MAX;

/// Number of kept messages that one query asks for.
const KEPT_PAGE: u32 = 1_000;

impl ActiveMove<'_> {
    /// Chooses between the source and an earlier move's newer copy on the target. Returns true if it
    /// has committed the move, and false if there is no such copy.
    pub(super) async fn adopt_newer_target(&mut self) -> Result<bool, MoveInterruption> {
        let (from, to, own) = (self.account_move.from, self.account_move.to, self.fencing_token);
        let earlier = self.progress(to).await?.filter(|of| of.token.move_id < own.move_id);
        let Some(target) = earlier else { return Ok(false) };
        let source = self.account_state(from).await?;
        let Some(source) = source.filter(|of| of.stage.is_served() && supersedes(target, *of))
        else {
            return Ok(false);
        };
        // Only a served copy can be read.
        let open = match target.stage {
            AccountMoveStage::Complete => AccountMoveStep::Open,
            _ => AccountMoveStep::Return,
        };
        if !self.copy_on(to).run(target.token, open).await? {
            return Err(MoveInterruption::TakenOver);
        }
        if let Some(record) = self.mover.directory.account_by_id(self.account()).await?
            && self.copy_on(to).predates(&record).await?
        {
            return Err(MoveInterruption::Abandon(predating_copy_cause(to)));
        }
        if self.fence_unchanged_source(source, target).await? {
            self.run_step_to_end(to, account_move_step::return_to_service()).await?;
            self.commit(true).await?;
            return Ok(true);
        }
        self.run_step_to_end(from, account_move_step::return_to_service()).await?;
        self.copy_on(to).fence(own).await?;
        tracing::error!(account = self.account().0, "{}", self.rollback_cause());
        Err(MoveInterruption::Abandon(self.rollback_cause()))
    }

    /// Repeats the fence that the source has lost, and returns false if it has mail of its own. The
    /// steps carry the lost move's ID, so the next mover still finds the target's copy newer.
    async fn fence_unchanged_source(
        &self,
        source: AccountMoveProgress,
        target: AccountMoveProgress,
    ) -> Result<bool, MoveInterruption> {
        let (from, to, account) = (self.account_move.from, self.account_move.to, self.account());
        let (copy, shards) = (self.copy_on(from), &self.mover.shards);
        let token = MoveFencingToken { takeover: ROLLED_BACK_TAKEOVER, ..target.token };
        let round = match source.stage {
            AccountMoveStage::Copying(round) if source.token.move_id == token.move_id => round + 1,
            _ => 1,
        };
        copy.run(token, AccountMoveStep::StartCopyRound { round, noted_from: round }).await?;
        // A client with a cached placement may have written to the target after the recovery.
        let recovered = UNRECONCILED.get(&*self.mover.directory).await?;
        let shared_until = self.last_saved(to).await?.map(|at| recovered.unwrap_or(at).min(at));
        if self.last_saved(from).await? > shared_until {
            return Ok(false);
        }
        self.skip_numbers(to, token.move_id).await?;
        // Clients may have seen the source since, and would miss mail below a UID that they know.
        let outline = |MailboxInfo { status: of, .. }: MailboxInfo| {
            (of.id, of.uid_validity, of.uid_next.get() % SKIPPED_UIDS, of.messages, of.size_bytes)
        };
        let seen = BTreeSet::from_iter(self.mailboxes(from).await?.into_iter().map(outline));
        let found = BTreeSet::from_iter(self.mailboxes(to).await?.into_iter().map(outline));
        for (mailbox, ..) in &found - &seen {
            shards.shard_command(to, ShardCommand::RenewUidValidity { account, mailbox }).await?;
        }
        copy.run(token, AccountMoveStep::Fence).await?;
        let changes = shard_query::moved_key_values(account, token, Some(round), None);
        let Some((changes, more)) = shards.read_shard(from, changes).await? else {
            return Err(MoveInterruption::TakenOver);
        };
        Ok(more.is_none() && changes.iter().all(|pair| pair.message.is_none()))
    }

    /// Time at which a served copy has last stored a message, in a mailbox or as kept mail.
    pub(super) async fn last_saved(
        &self,
        shard: ShardId,
    ) -> Result<Option<Timestamp>, MoveInterruption> {
        let (shards, account, mut saved) = (&self.mover.shards, self.account(), None);
        for MailboxInfo { status, .. } in self.mailboxes(shard).await? {
            let uids = shards.read_shard(shard, shard_query::uids(account, status.id)).await?;
            let uids = UidSet::from_iter(uids.and_then(|uids| uids.last()));
            let last = shards.read_shard(shard, shard_query::index(account, status.id, uids, 1));
            saved = saved.max(last.await?.iter().flatten().map(|of| of.saved).max());
        }
        let mut next = Some(Uid::MIN);
        while let Some(first) = next {
            let uids = UidSet::from_range(first..=Uid::MAX);
            let page = shards.read_shard(shard, retention_call::messages(account, uids, KEPT_PAGE));
            let Some(last) = page.await?.unwrap_or_default().pop() else { break };
            saved = saved.max(Some(last.deleted));
            next = last.uid.get().checked_add(1).and_then(Uid::new);
        }
        Ok(saved)
    }

    async fn mailboxes(&self, shard: ShardId) -> Result<Vec<MailboxInfo>, MoveInterruption> {
        let list = self.mover.shards.read_shard(shard, shard_query::mailboxes(self.account()));
        Ok(list.await?.unwrap_or_default().mailboxes)
    }

    /// True if a reconciliation has yet to replace the source with a newer copy. Any step of this
    /// move would make the source look newer than that copy.
    pub(super) async fn is_source_superseded(&self) -> Result<bool, MoveInterruption> {
        if UNRECONCILED.get(&*self.mover.directory).await?.is_none() {
            return Ok(false);
        }
        let own = self.fencing_token.move_id;
        let source = self.account_state(self.account_move.from).await?;
        let Some(source) = source.filter(|of| of.stage.is_served() && of.token.move_id < own)
        else {
            return Ok(false);
        };
        let all = self.progress_by_shard().await?;
        Ok(all.iter().any(|(_, of)| of.token.move_id < own && supersedes(*of, source)))
    }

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
