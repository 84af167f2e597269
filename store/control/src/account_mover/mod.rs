//! Online migration of accounts between shards.
//!
//! The steps are described by `AccountMove` in `mailrook-meta` and `account_move.rs` in
//! `mailrook-mailbox`. All decisions are stored in the meta group, and all copied data in the
//! shards, so a mover has no state that its successor needs.

mod active_move;
mod throttle;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use mailrook_meta::{AccountMove, AccountMoveState, meta_list};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, StoreError};
use mailrook_store_client::ShardClient;
use mailrook_types::{ShardId, Timestamp, millis};

use self::active_move::ActiveMove;
pub use self::throttle::AccountMoveThrottle;

/// Retention period for a moved account's data on the source shard; the same as for unreferenced
/// bodies.
pub const MOVED_ACCOUNT_RETENTION: Duration = Duration::from_secs(3600);

/// Moves accounts between shards.
pub struct AccountMover {
    /// The cluster's directory.
    pub directory: Arc<dyn AccountDirectory>,
    /// Access to the shards.
    pub shards: Arc<dyn ShardClient>,
    /// Retention period for the data on the source shard: [`MOVED_ACCOUNT_RETENTION`].
    pub retention: Duration,
    /// Rate limit shared by all moves.
    pub throttle: Arc<AccountMoveThrottle>,
}

/// Maximum number of urgent moves that are resumed concurrently. There are none in normal
/// operation, and a few after a controller failure.
const URGENT_MAX: usize = 32;

impl AccountMover {
    /// Returns the moves that need a mover: all urgent ones, and up to `limit` others that are not
    /// in backoff (`resting`). Moves already in flight (`under_way`) are excluded.
    ///
    /// # Errors
    /// Fails if the meta group is unreachable.
    pub async fn due_moves(
        &self,
        under_way: &BTreeSet<u64>,
        resting: &BTreeSet<u64>,
        limit: usize,
    ) -> Result<Vec<AccountMove>, StoreError> {
        let (mut urgent, mut due) = (Vec::new(), Vec::new());
        let (mut pending, mut now) = (BTreeSet::new(), None);
        // Paginate, because finished moves remain listed until their source data is dropped.
        let mut pages = self.directory.list(meta_list::account_moves(true));
        while let Some(page) = pages.next_page().await? {
            let now = match now {
                Some(now) => now,
                None => *now.insert(self.meta_log_time().await?),
            };
            for account_move in page {
                pending.insert(account_move.id);
                let waits =
                    account_move.previous_move.is_some_and(|before| pending.contains(&before));
                if waits || under_way.contains(&account_move.id) {
                    continue;
                }
                if account_move.may_block_account() {
                    urgent.push(account_move);
                } else if due.len() < limit
                    && !resting.contains(&account_move.id)
                    && self.is_due(&account_move, now)
                {
                    due.push(account_move);
                }
            }
        }
        urgent.truncate(URGENT_MAX);
        urgent.extend(due);
        Ok(urgent)
    }

    /// Returns the meta group's log time, which is used to timestamp moves.
    async fn meta_log_time(&self) -> Result<Timestamp, StoreError> {
        self.shards.log_time(ShardId::META).await
    }

    /// True if the move needs a mover at the time `now`.
    fn is_due(&self, account_move: &AccountMove, now: Timestamp) -> bool {
        let kept_ms = millis(self.retention);
        let kept = !account_move.is_urgent
            && account_move.state_changed_at.0.saturating_add(kept_ms) > now.0;
        match account_move.state {
            AccountMoveState::Moved => !account_move.copy_progress.is_open_at_target || !kept,
            AccountMoveState::Waiting | AccountMoveState::Copying => {
                !account_move.paused && !self.throttle.is_paused()
            }
            _ => true,
        }
    }

    /// Claims a move, advances it as far as possible, and returns its new state.
    ///
    /// # Errors
    /// Fails if a group is unreachable. The move is then resumed later.
    pub async fn advance(&self, account_move: &AccountMove) -> Result<AccountMove, StoreError> {
        match ActiveMove::claim(self, account_move).await? {
            Some(claimed) => claimed.advance().await,
            // Another mover has claimed the move.
            None => Ok(account_move.clone()),
        }
    }
}
