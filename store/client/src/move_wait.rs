//! Waiting for accounts and table slots that move between shards.

use std::time::Duration;

use mailrook_mailbox::shard_query;
use mailrook_pacing::Backoff;
use mailrook_store_api::StoreError;
use mailrook_types::AccountId;
use tokio::time::Instant;

use crate::{StoreClient, stalled_calls::MovedAccountStallTracker};

/// Backoff while waiting for a move, whose last phase takes a few commands to two groups. The
/// maximum bounds the delay in noticing that the move has finished.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(20));

/// Number of retries after which a call checks that a move explains the delay: about half a second.
const RETRIES_PER_SEARCH: u32 = 30;

/// Backoff state of one call that waits for a move.
pub(crate) struct MoveWait {
    deadline: Instant,
    retries: u32,
    /// Reports the delay to the session. Boxed, because few calls need it.
    stall: Option<Box<MovedAccountStallTracker>>,
}

impl MoveWait {
    /// Starts to track the delay, as the account was not on its expected shard.
    pub(crate) fn observe_account(&mut self, client: &StoreClient, account: AccountId) {
        if self.stall.is_none() {
            let stall = MovedAccountStallTracker::new(client, account, Instant::now());
            self.stall = stall.map(Box::new);
        }
    }

    /// Waits before the next attempt; `what` describes the moving object for the error message. The
    /// first retry is immediate, because the move may already have finished.
    pub(crate) async fn wait(&mut self, what: &str) -> Result<(), StoreError> {
        if let Some(waits) = self.retries.checked_sub(1) {
            let wait = BACKOFF.delay(waits);
            if Instant::now() + wait >= self.deadline {
                let text = format!("timed out while {what} being moved");
                return Err(StoreError::Unavailable(text));
            }
            tokio::time::sleep(wait).await;
        }
        if let Some(stall) = &mut self.stall {
            stall.record_retry(self.retries > 0);
        }
        self.retries += 1;
        Ok(())
    }
}

impl StoreClient {
    /// Finds an account's new shard and waits until the account is served there. Polls with queries
    /// instead of commands, each of which would be a Raft log entry containing the whole body.
    pub(crate) async fn wait_for_moved_account(
        &self,
        account: AccountId,
        move_wait: &mut MoveWait,
    ) -> Result<(), StoreError> {
        move_wait.observe_account(self, account);
        loop {
            move_wait.wait("the account is").await?;
            self.inner.placement.mark_stale(account);
            // The caller reports that the account was removed.
            let Some(shard) = self.shard_of(account).await? else {
                return Ok(());
            };
            let call = shard_query::account_move_progress(account);

            let progress = self.inner.groups.read_shard(shard, &call).await?;
            if progress.is_none_or(|progress| progress.stage.is_served()) {
                return Ok(());
            }
            if move_wait.retries.is_multiple_of(RETRIES_PER_SEARCH) {
                self.recover_unrecorded_move(account, shard).await;
            }
        }
    }

    pub(crate) fn begin_move_wait(&self) -> MoveWait {
        MoveWait {
            deadline: Instant::now() + self.inner.groups.deadline(),
            retries: 0,
            stall: None,
        }
    }
}
