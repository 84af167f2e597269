//! Commands that move accounts between shards: see [`AccountMove`].

use std::collections::BTreeMap;

use mailrook_kv::decrease_counter;
use mailrook_types::{AccountId, Feature, ShardId};

use super::{CommandHandler, HandlerError, HandlerResult, invalid, limit};
use crate::{
    AccountCopyProgress, AccountMove, AccountMoveState, FINISHED_MOVES_KEPT, MOVES_PER_COMMAND_MAX,
    MetaRefusal, MetaReply, PENDING_MOVES_MAX, key,
    tables::{LastAccountMove, delete, put},
};

impl CommandHandler<'_, '_> {
    pub(super) fn move_accounts(&mut self, accounts: &[AccountId], to: ShardId) -> HandlerResult {
        if accounts.is_empty() || accounts.len() > MOVES_PER_COMMAND_MAX {
            return Err(limit(format!("1 to {MOVES_PER_COMMAND_MAX} accounts at once")));
        }
        let shards = self.tables().shards()?;
        if !shards.iter().any(|(shard, _)| *shard == to) {
            return Err(MetaRefusal::NoSuchShard(to).into());
        }
        let pending = self.tables().counter(key::MOVES_PENDING)?;
        if pending + accounts.len() as u64 > PENDING_MOVES_MAX {
            return Err(limit(format!("{PENDING_MOVES_MAX} moves at a time")));
        }
        let (mut asked, mut under_way) = (BTreeMap::new(), BTreeMap::new());
        for account in accounts {
            let Some(record) = self.tables().account(*account)? else {
                return Err(invalid(format!("there is no account {}", account.0)));
            };
            let pending = self.tables().pending_move(*account)?;
            match pending {
                Some(pending) if !pending.state.is_decided() => {
                    under_way.insert(pending.id, pending);
                }
                // The account moves back, or on to another shard.
                pending if record.shard != to => {
                    asked.insert(*account, (record.shard, pending));
                }
                _ => {}
            }
        }
        let new = asked.len() as u64;
        let mut moves: Vec<_> = under_way.into_values().collect();
        for (account, (from, before)) in asked {
            moves.push(self.begin_move(account, from, to, before)?);
        }
        put(self.view, key::counter(key::MOVES_PENDING), &(pending + new));
        Ok(MetaReply::AccountMoves(moves))
    }

    fn begin_move(
        &mut self,
        account: AccountId,
        from: ShardId,
        to: ShardId,
        before: Option<AccountMove>,
    ) -> Result<AccountMove, HandlerError> {
        let begun = AccountMove {
            id: self.next_number(key::NEXT_ACCOUNT_MOVE)?,
            account,
            from,
            to,
            takeover: 0,
            state: AccountMoveState::Waiting,
            requested_at: self.now,
            state_changed_at: self.now,
            copy_progress: AccountCopyProgress::default(),
            previous_move: before.as_ref().map(|before| before.id),
            is_urgent: false,
            paused: false,
            doubtful: false,
        };
        put(self.view, key::account_move(begun.id), &begun);
        if let Some(before) = before {
            let hurried = AccountMove { is_urgent: true, ..before };
            put(self.view, key::account_move(hurried.id), &hurried);
        }
        let known = self.tables().last_move(account)?;
        let last =
            LastAccountMove { id: begun.id, has_moved: known.is_some_and(|last| last.has_moved) };
        put(self.view, key::last_move(account), &last);
        Ok(begun)
    }

    pub(super) fn claim_move(&mut self, id: u64, takeover_before: u32) -> HandlerResult {
        let mut taken = self.known_move(id)?;
        let waits = match taken.previous_move {
            Some(before) => {
                let before = self.tables().account_move(before)?;
                before.is_some_and(|before| !before.state.is_over())
            }
            None => false,
        };
        if taken.state.is_over() || taken.takeover != takeover_before || waits {
            return Err(MetaRefusal::MoveTakenOver { id, takeover: taken.takeover }.into());
        }
        taken.takeover += 1;
        if taken.state == AccountMoveState::Waiting {
            // The previous move may have ended since the request, and have changed the account's shard.
            if let Some(record) = self.tables().account(taken.account)? {
                taken.from = record.shard;
            }
            if taken.from == taken.to {
                self.set_state(&mut taken, AccountMoveState::Failed("it is there".to_owned()));
                self.count_over()?;
                return Ok(self.put_move(taken));
            }
            self.set_state(&mut taken, AccountMoveState::Copying);
        }
        Ok(self.put_move(taken))
    }

    pub(super) fn save_copy_progress(
        &mut self,
        id: u64,
        takeover: u32,
        progress: AccountCopyProgress,
    ) -> HandlerResult {
        let mut noted = self.require_claimed_move(id, takeover)?;
        noted.copy_progress = progress;
        Ok(self.put_move(noted))
    }

    /// Assigns the account to the target shard, unless the move was abandoned.
    pub(super) fn commit_move(
        &mut self,
        id: u64,
        takeover: u32,
        found_open: bool,
    ) -> HandlerResult {
        let mut flipped = self.require_claimed_move(id, takeover)?;
        match flipped.state {
            AccountMoveState::Copying => {}
            AccountMoveState::Abandoned(_) if found_open => {}
            AccountMoveState::Moved => return Ok(MetaReply::AccountMove(Box::new(flipped))),
            _ => return Err(already_decided(&flipped)),
        }
        // The move of a removed account was abandoned.
        let Some(mut record) = self.tables().account(flipped.account)? else {
            return Err(already_decided(&flipped));
        };
        record.shard = flipped.to;
        self.put_account(&record);
        // Another move may have been requested since.
        let last = self.tables().last_move(flipped.account)?;
        let last = LastAccountMove { id: last.map_or(id, |last| last.id.max(id)), has_moved: true };
        put(self.view, key::last_move(flipped.account), &last);
        self.count_on_shard(flipped.from, false)?;
        self.count_on_shard(flipped.to, true)?;
        self.set_state(&mut flipped, AccountMoveState::Moved);
        Ok(self.put_move(flipped))
    }

    /// Leaves the account on the source shard, unless the move was committed.
    pub(super) fn abandon_move(&mut self, id: u64, cause: &str) -> HandlerResult {
        let mut abandoned = self.known_move(id)?;
        match abandoned.state {
            AccountMoveState::Waiting | AccountMoveState::Copying => {}
            AccountMoveState::Abandoned(_) | AccountMoveState::Failed(_) => {
                return Ok(MetaReply::AccountMove(Box::new(abandoned)));
            }
            AccountMoveState::Moved | AccountMoveState::Done => {
                return Err(already_decided(&abandoned));
            }
        }
        self.give_up_move(&mut abandoned, cause)?;
        Ok(self.put_move(abandoned))
    }

    pub(super) fn pause_move(&mut self, id: u64, paused: bool) -> HandlerResult {
        let of = self.known_move(id)?;
        if of.state.is_decided() {
            return Err(already_decided(&of));
        }
        Ok(self.put_move(AccountMove { paused, ..of }))
    }

    fn give_up_move(
        &mut self,
        abandoned: &mut AccountMove,
        cause: &str,
    ) -> Result<(), HandlerError> {
        let cause = cause.chars().take(CAUSE_CHARS_MAX).collect();
        // Nothing was copied, so nothing must be removed.
        if abandoned.state == AccountMoveState::Waiting {
            self.set_state(abandoned, AccountMoveState::Failed(cause));
            return self.count_over();
        }
        self.set_state(abandoned, AccountMoveState::Abandoned(cause));
        Ok(())
    }

    pub(super) fn end_move(&mut self, id: u64, takeover: u32) -> HandlerResult {
        let mut ended = self.require_claimed_move(id, takeover)?;
        let state = match &ended.state {
            AccountMoveState::Moved => AccountMoveState::Done,
            AccountMoveState::Abandoned(cause) => AccountMoveState::Failed(cause.clone()),
            _ => return Err(invalid(format!("move {id} is not decided yet"))),
        };
        self.set_state(&mut ended, state);
        self.count_over()?;
        Ok(self.put_move(ended))
    }

    /// Abandons the move of an account that is being removed.
    pub(super) fn end_move_of(&mut self, account: AccountId) -> Result<(), HandlerError> {
        if let Some(mut pending) = self.tables().pending_move(account)?
            && !pending.state.is_decided()
        {
            self.give_up_move(&mut pending, "the account was removed")?;
            self.put_move(pending);
        }
        Ok(())
    }

    fn set_state(&mut self, of: &mut AccountMove, state: AccountMoveState) {
        of.state = state;
        of.state_changed_at = self.now;
    }

    fn put_move(&mut self, of: AccountMove) -> MetaReply {
        put(self.view, key::account_move(of.id), &of);
        MetaReply::AccountMove(Box::new(of))
    }

    /// Marks committed and abandoned moves as doubtful, because a recovered Raft log may lack a
    /// decision about them.
    pub(super) fn doubt_moves(&mut self) -> Result<(), HandlerError> {
        for of in self.tables().pending_moves(0, PENDING_MOVES_MAX as usize)? {
            let doubtful = AccountMove { doubtful: true, ..of };
            put(self.view, key::account_move(doubtful.id), &doubtful);
        }
        Ok(())
    }

    /// Counts a finished move, and removes the oldest finished moves. The record of which accounts
    /// have ever moved is kept.
    fn count_over(&mut self) -> Result<(), HandlerError> {
        let pending = decrease_counter(self.tables().counter(key::MOVES_PENDING)?, 1);
        put(self.view, key::counter(key::MOVES_PENDING), &pending);
        let all = self.tables().counter(key::NEXT_ACCOUNT_MOVE)?;
        let is_old = |of: &AccountMove| of.id + FINISHED_MOVES_KEPT <= all;
        let (looked_at, kept_ms) = self.some_moves(is_old)?;
        let now = self.now;
        let is_forgotten = |of: &&AccountMove| {
            let known_ms = now.0.saturating_sub(of.state_changed_at.0);
            of.state.is_over() && is_old(of) && known_ms >= kept_ms
        };
        for forgotten in looked_at.iter().filter(is_forgotten) {
            delete(self.view, key::account_move(forgotten.id));
        }
        Ok(())
    }

    /// Returns a batch of moves to check for deletion, and the cutoff: a finished move is deleted
    /// if it ended no later than that time.
    ///
    /// Each call continues where the last one stopped, and starts again after the last old move: pending moves are
    /// skipped, and removed once they have ended.
    fn some_moves(
        &mut self,
        is_old: impl Fn(&AccountMove) -> bool,
    ) -> Result<(Vec<AccountMove>, i64), HandlerError> {
        if self.tables().cluster_settings()?.feature_level < Feature::UnrecordedMoves.level() {
            // Behave like older versions, whose replicas must stay identical.
            return Ok((self.tables().account_moves(0, 2)?, i64::MIN));
        }
        let looked = self.tables().counter(key::MOVES_LOOKED_AT)?;
        let some = self.tables().account_moves(looked, LOOKED_AT_ONCE)?;
        let then = match some.last() {
            Some(last) if some.len() == LOOKED_AT_ONCE && is_old(last) => last.id,
            _ => 0,
        };
        put(self.view, key::counter(key::MOVES_LOOKED_AT), &then);
        Ok((some, MOVES_KEPT_MS))
    }

    fn known_move(&self, id: u64) -> Result<AccountMove, HandlerError> {
        let known = self.tables().account_move(id)?;
        known.ok_or_else(|| MetaRefusal::NoSuchMove(id).into())
    }

    /// Returns a pending move, provided that this mover holds the latest claim on it.
    fn require_claimed_move(&self, id: u64, takeover: u32) -> Result<AccountMove, HandlerError> {
        let known = self.known_move(id)?;
        if known.takeover != takeover || known.state.is_over() {
            let takeover = known.takeover;
            return Err(MetaRefusal::MoveTakenOver { id, takeover }.into());
        }
        Ok(known)
    }
}

/// Number of moves checked for removal whenever one ends: several, so that removal keeps up despite
/// pending moves in between.
const LOOKED_AT_ONCE: usize = 8;

/// Minimum time for which a finished move is kept: clients that wait for many moves poll more often.
const MOVES_KEPT_MS: i64 = 600_000;

/// Maximum length of the stored reason for abandoning a move.
const CAUSE_CHARS_MAX: usize = 500;

fn already_decided(of: &AccountMove) -> HandlerError {
    MetaRefusal::MoveDecided {
        id: of.id,
        moved: matches!(of.state, AccountMoveState::Moved | AccountMoveState::Done),
    }
    .into()
}
