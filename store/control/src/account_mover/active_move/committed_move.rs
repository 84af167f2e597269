//! Applies a committed move to its shards.
//!
//! A recovery can leave either shard behind the directory, so the commit does not prove that the
//! target has the account. The source's data is dropped only if a shard shows newer data.

use mailrook_mailbox::{AccountMoveProgress, MailboxInfo, account_move_step, shard_query};
use mailrook_store_client::ShardCalls;
use mailrook_types::{ShardId, Uid, UidSet};

use super::{
    ActiveMove, MoveInterruption, ignore_refusal, ignore_superseded, unrecorded_moves::newest_copy,
};

/// Number of a mailbox's last UIDs that are searched for new mail.
const LAST_UIDS: u32 = 1_000;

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
        if source.stage.is_served() {
            let has_new_mail = self.has_mail_since_commit(from).await?;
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

    /// True if a client with an outdated placement has stored mail on `shard`.
    async fn has_mail_since_commit(&self, shard: ShardId) -> Result<bool, MoveInterruption> {
        let (shards, account) = (&self.mover.shards, self.account());
        let list = shards.read_shard(shard, shard_query::mailboxes(account)).await?;
        for MailboxInfo { status, .. } in list.unwrap_or_default().mailboxes {
            let first = Uid::new(status.uid_next.get().saturating_sub(LAST_UIDS));
            let uids = UidSet::from_range(first.unwrap_or(Uid::MIN)..=Uid::MAX);
            let last =
                shards.read_shard(shard, shard_query::index(account, status.id, uids, LAST_UIDS));
            if last.await?.iter().flatten().any(|of| of.saved > self.account_move.state_changed_at)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
