//! Sending of delivery confirmations to the shards; see [`crate::confirmation_queue`].

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_mailbox::{DeliveryAckConfirmation, ShardCommandCall, ShardReply, shard_command};
use mailrook_pacing::Backoff;
use mailrook_store_api::StoreError;
use mailrook_supervisor::supervise;
use mailrook_types::ShardId;

use crate::{
    StoreClient,
    client::Inner,
    confirmation_queue::{BATCH_DELAY, ConfirmationBatch},
};

/// Pause between attempts to reach a shard.
const RETRY: Duration = Duration::from_secs(1);

/// Backoff while accounts are moving. Moves usually finish soon, but each attempt costs a Raft log
/// entry.
const MOVE_BACKOFF: Backoff = Backoff::new(BATCH_DELAY.saturating_mul(2), RETRY);

impl StoreClient {
    /// Queues confirmations. They reach their shards before any delivery that they concern.
    pub(crate) async fn enqueue_confirmations(
        &self,
        confirmations: &[DeliveryAckConfirmation],
    ) -> Result<(), StoreError> {
        let queue = &self.inner.confirmations;
        for (shard, of_shard) in self.group_by_shard(confirmations).await? {
            while !queue.add(shard, &of_shard) {
                if !self.send_waiting_confirmations(shard).await? {
                    tokio::time::sleep(BATCH_DELAY).await;
                }
            }
            self.ensure_confirmation_task(shard);
        }
        Ok(())
    }

    /// Starts a task that sends a shard's confirmations, unless there is one.
    fn ensure_confirmation_task(&self, shard: ShardId) {
        if self.inner.confirmations.claim_task(shard) {
            let client = Arc::downgrade(&self.inner);
            tokio::spawn(supervise("delivery-confirmations", move || {
                send_confirmations_until_done(Weak::clone(&client), shard)
            }));
        }
    }

    pub(crate) async fn confirm_now(
        &self,
        confirmations: Vec<DeliveryAckConfirmation>,
    ) -> Result<(), StoreError> {
        self.enqueue_confirmations(&confirmations).await?;
        self.wait_until_confirmed(confirmations).await
    }

    /// Returns once all `confirmations` have reached their shards.
    pub(crate) async fn wait_until_confirmed(
        &self,
        confirmations: Vec<DeliveryAckConfirmation>,
    ) -> Result<(), StoreError> {
        let queue = &self.inner.confirmations;
        let mut left = queue.not_yet_stored(&confirmations);
        let settled = async {
            while !left.is_empty() {
                for shard in queue.shards_holding(&left) {
                    if self.send_waiting_confirmations(shard).await? {
                        // Wait for the confirmations that were piggybacked on deliveries.
                        queue.wait_until_stored(shard, &left).await;
                    }
                }
                // Confirmations for accounts that are moving have been requeued.
                left = queue.not_yet_stored(&left);
                if !left.is_empty() {
                    tokio::time::sleep(BATCH_DELAY).await;
                }
            }
            Ok(())
        };
        let late =
            || StoreError::Unavailable("timed out storing delivery confirmations".to_owned());
        tokio::time::timeout(self.inner.groups.deadline(), settled)
            .await
            .map_err(|_elapsed| late())?
    }

    /// Sends a command with confirmations. Requeues any that the shard returns because their
    /// accounts have moved.
    pub(crate) async fn send_with_confirmations<T>(
        &self,
        batch: ConfirmationBatch<'_>,
        shard: ShardId,
        call: &ShardCommandCall<T>,
    ) -> Result<T, StoreError> {
        let reply = self.inner.groups.shard_command(shard, &call.request).await?;
        let (ShardReply::ConfirmationsNotHere(back)
        | ShardReply::DeliverAndConfirmationsNotHere(_, back)) = &reply
        else {
            batch.complete();
            return Ok(call.decoder.decode(reply)?);
        };
        for confirmation in back {
            self.inner.placement.mark_stale(confirmation.account);
        }
        batch.complete_except(back);
        self.ensure_confirmation_task(shard);
        Ok(call.decoder.decode(reply)?)
    }

    /// Sends a shard's queued confirmations. Returns false if the shard returned some of them.
    async fn send_waiting_confirmations(&self, shard: ShardId) -> Result<bool, StoreError> {
        self.redirect_waiting_confirmations(shard).await?;
        let batch = self.inner.confirmations.take_for_command(shard);
        if batch.carried.is_empty() {
            return Ok(true);
        }
        let call = shard_command::confirm(batch.carried.clone());
        let elsewhere = self.send_with_confirmations(batch, shard, &call).await?;
        Ok(elsewhere.is_empty())
    }

    /// Requeues the confirmations of accounts that have moved off the shard for their new shards.
    async fn redirect_waiting_confirmations(&self, shard: ShardId) -> Result<(), StoreError> {
        for account in self.inner.confirmations.accounts_waiting(shard) {
            if self.inner.placement.get(account) == Some(shard) {
                continue;
            }
            let now = self.shard_of(account).await?;
            if now == Some(shard) {
                continue;
            }
            // Confirmations for a removed account are dropped.
            self.inner.confirmations.redirect(account, shard, now);
            if let Some(now) = now {
                self.ensure_confirmation_task(now);
            }
        }
        Ok(())
    }

    async fn group_by_shard(
        &self,
        confirmations: &[DeliveryAckConfirmation],
    ) -> Result<BTreeMap<ShardId, Vec<DeliveryAckConfirmation>>, StoreError> {
        let mut by_shard: BTreeMap<ShardId, Vec<DeliveryAckConfirmation>> = BTreeMap::new();
        for confirmation in confirmations {
            // A removed account has nothing left to confirm.
            if let Some(shard) = self.shard_of(confirmation.account).await? {
                by_shard.entry(shard).or_default().push(*confirmation);
            }
        }
        Ok(by_shard)
    }
}

/// Sends a shard's confirmations until none are queued or in flight.
fn send_confirmations_until_done(inner: Weak<Inner>, shard: ShardId) -> BoxFuture<'static, ()> {
    async move {
        let mut pause = BATCH_DELAY;
        let mut backoff = MOVE_BACKOFF;
        loop {
            tokio::time::sleep(pause).await;
            // At worst, a lost confirmation makes the shard treat a message that is deliberately
            // resent within a week as a duplicate.
            let Some(inner) = inner.upgrade() else {
                return;
            };
            if !inner.confirmations.keep_task(shard) {
                return;
            }
            // While deliveries take the confirmations along, they need no log entries of their own.
            let remaining = inner.confirmations.remaining_delay(shard);
            if !remaining.is_zero() {
                pause = remaining;
                backoff.reset();
                continue;
            }
            let sent = StoreClient { inner }.send_waiting_confirmations(shard).await;
            pause = match sent {
                Ok(true) => {
                    backoff.reset();
                    BATCH_DELAY
                }
                Ok(false) => backoff.next_delay(),
                Err(error) => {
                    tracing::debug!(%shard, %error, "cannot store delivery confirmations");
                    RETRY
                }
            };
        }
    }
    .boxed()
}
