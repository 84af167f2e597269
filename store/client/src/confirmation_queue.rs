//! Queue of confirmations for the shards. A confirmation states that a sender has received the
//! acknowledgement of a delivery.
//!
//! A delivery confirms the previous deliveries on its connection, which are usually on other
//! shards. One command per confirmation would double the Raft log's load. Confirmations therefore
//! wait here to be piggybacked on any delivery to their shard, and are sent separately only if
//! there is none.
//!
//! Until the shard has replied, a delivery with the same key and account carries the confirmation
//! again. A message that is deliberately resent through this process therefore never overtakes its
//! confirmation. To cover other processes, a session flushes its confirmations before it ends.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use mailrook_mailbox::{DeduplicationKey, DeliveryAckConfirmation};
use mailrook_types::{AccountId, ShardId};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

/// Time for which confirmations wait to be piggybacked on a delivery. Under load, a delivery
/// arrives within a few milliseconds.
pub(crate) const BATCH_DELAY: Duration = Duration::from_millis(20);

/// Maximum number of confirmations piggybacked on one delivery (4 KiB).
const CONFIRMATIONS_PER_DELIVERY: usize = 64;

/// Maximum number of confirmations in a separate command, far below the size limit of a log entry.
const CONFIRMATIONS_PER_COMMAND: usize = 1024;

/// Maximum number of confirmations queued for an unreachable shard (one megabyte). Beyond that,
/// sessions wait.
const WAITING_MAX: usize = 10_000;

/// Confirmations that have not reached their shards yet.
#[derive(Default)]
pub(crate) struct ConfirmationQueue {
    shards: Mutex<BTreeMap<ShardId, PendingConfirmations>>,
    next_batch: AtomicU64,
    /// Notified at the end of each batch.
    batch_ended: Notify,
}

#[derive(Default)]
struct PendingConfirmations {
    waiting: Vec<DeliveryAckConfirmation>,
    /// Confirmations in flight, by batch number.
    under_way: BTreeMap<u64, Vec<DeliveryAckConfirmation>>,
    /// True while a task sends the confirmations that are not piggybacked on a delivery.
    has_task: bool,
    /// Time at which a command last took all waiting confirmations.
    emptied_at: Option<Instant>,
}

impl PendingConfirmations {
    fn all(&self) -> impl Iterator<Item = &DeliveryAckConfirmation> {
        let under_way = self.under_way.values().flatten();
        self.waiting.iter().chain(under_way)
    }

    fn contains(&self, confirmation: &DeliveryAckConfirmation) -> bool {
        self.all().any(|known| known == confirmation)
    }
}

/// Confirmations sent with one command. If this is dropped before [`ConfirmationBatch::complete`], they are queued
/// again.
pub(crate) struct ConfirmationBatch<'a> {
    queue: &'a ConfirmationQueue,
    shard: ShardId,
    number: u64,
    /// Delivery confirmations that the command includes.
    pub(crate) carried: Vec<DeliveryAckConfirmation>,
}

impl ConfirmationQueue {
    /// Queues confirmations for a shard. Returns false if too many are queued already.
    pub(crate) fn add(&self, shard: ShardId, confirmations: &[DeliveryAckConfirmation]) -> bool {
        let mut shards = self.shards.lock();
        let pending = shards.entry(shard).or_default();
        let room = pending.waiting.len() < WAITING_MAX;
        if room {
            pending.waiting.extend(confirmations);
        }
        room
    }

    /// Accounts with queued confirmations for a shard.
    pub(crate) fn accounts_waiting(&self, shard: ShardId) -> BTreeSet<AccountId> {
        let shards = self.shards.lock();
        let waiting = shards.get(&shard).map(|pending| &pending.waiting);
        waiting.into_iter().flatten().map(|c| c.account).collect()
    }

    /// Moves an account's queued confirmations to another shard, or drops them. The limit does not apply, as they were
    /// accepted before.
    pub(crate) fn redirect(&self, account: AccountId, from: ShardId, to: Option<ShardId>) {
        let mut shards = self.shards.lock();
        let Some(pending) = shards.get_mut(&from) else {
            return;
        };
        let all = std::mem::take(&mut pending.waiting);
        let (redirected, stay): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|c| c.account == account);
        pending.waiting = stay;
        if let Some(to) = to {
            shards.entry(to).or_default().waiting.extend(redirected);
        }
    }

    /// Shards for which some of `confirmations` are queued or in flight.
    pub(crate) fn shards_holding(&self, confirmations: &[DeliveryAckConfirmation]) -> Vec<ShardId> {
        let shards = self.shards.lock();
        let holds =
            |pending: &PendingConfirmations| confirmations.iter().any(|c| pending.contains(c));
        let holders = shards.iter().filter(|(_, pending)| holds(pending));
        holders.map(|(shard, _)| *shard).collect()
    }

    /// Returns true if the caller must start the task that sends a shard's confirmations, until
    /// [`ConfirmationQueue::keep_task`] returns false.
    pub(crate) fn claim_task(&self, shard: ShardId) -> bool {
        let mut shards = self.shards.lock();
        let Some(pending) = shards.get_mut(&shard) else {
            return false;
        };
        !pending.waiting.is_empty() && !std::mem::replace(&mut pending.has_task, true)
    }

    /// Takes queued confirmations to piggyback on a delivery to `shard`, plus copies of the
    /// in-flight ones that affect this delivery.
    pub(crate) fn take_for_delivery(
        &self,
        shard: ShardId,
        accounts: &[AccountId],
        key: Option<DeduplicationKey>,
    ) -> ConfirmationBatch<'_> {
        let concerns =
            |c: &DeliveryAckConfirmation| Some(c.key) == key && accounts.contains(&c.account);
        self.take(shard, CONFIRMATIONS_PER_DELIVERY, concerns)
    }

    /// Takes queued confirmations to send in a separate command. The batch is empty if none are
    /// queued.
    pub(crate) fn take_for_command(&self, shard: ShardId) -> ConfirmationBatch<'_> {
        self.take(shard, CONFIRMATIONS_PER_COMMAND, |_| false)
    }

    fn take(
        &self,
        shard: ShardId,
        max: usize,
        concerns: impl Fn(&DeliveryAckConfirmation) -> bool,
    ) -> ConfirmationBatch<'_> {
        let number = self.next_batch.fetch_add(1, Ordering::Relaxed);
        let mut shards = self.shards.lock();
        let mut taken = Vec::new();
        if let Some(pending) = shards.get_mut(&shard) {
            // The delivery must not overtake the confirmations that affect it.
            pending.waiting.sort_by_key(|c| !concerns(c));
            let must = pending.waiting.partition_point(&concerns);
            let take = pending.waiting.len().min(max.max(must));
            taken.extend(pending.waiting.drain(..take));
            if pending.waiting.is_empty() {
                pending.emptied_at = Some(Instant::now());
            }
        }
        // Also copy the in-flight confirmations that affect the delivery, including those sent to
        // the account's previous shard.
        let again = shards.values().flat_map(PendingConfirmations::all).filter(|c| concerns(c));
        let carried: Vec<DeliveryAckConfirmation> = taken.iter().chain(again).copied().collect();
        if !taken.is_empty() {
            let pending = shards.entry(shard).or_default();
            pending.under_way.insert(number, taken);
        }
        self.new_batch(shard, number, carried)
    }

    fn new_batch(
        &self,
        shard: ShardId,
        number: u64,
        carried: Vec<DeliveryAckConfirmation>,
    ) -> ConfirmationBatch<'_> {
        ConfirmationBatch { queue: self, shard, number, carried }
    }

    /// Time for which a shard's queued confirmations may still wait for a delivery.
    pub(crate) fn remaining_delay(&self, shard: ShardId) -> Duration {
        let shards = self.shards.lock();
        let emptied_at = shards.get(&shard).and_then(|pending| pending.emptied_at);
        emptied_at.map_or(Duration::ZERO, |at| BATCH_DELAY.saturating_sub(at.elapsed()))
    }

    /// Returns true while confirmations are queued or in flight, since in-flight ones may be
    /// requeued. After it returns false, the shard has no task.
    pub(crate) fn keep_task(&self, shard: ShardId) -> bool {
        let mut shards = self.shards.lock();
        let Some(pending) = shards.get_mut(&shard) else {
            return false;
        };
        pending.has_task = !pending.waiting.is_empty() || !pending.under_way.is_empty();
        pending.has_task
    }

    /// Waits until none of `confirmations` is queued for the shard or in flight to it.
    pub(crate) async fn wait_until_stored(
        &self,
        shard: ShardId,
        confirmations: &[DeliveryAckConfirmation],
    ) {
        loop {
            let ended = self.batch_ended.notified();
            tokio::pin!(ended);
            ended.as_mut().enable();
            let on_its_way = {
                let shards = self.shards.lock();
                let pending = shards.get(&shard);
                pending.is_some_and(|p| confirmations.iter().any(|c| p.contains(c)))
            };
            if !on_its_way {
                return;
            }
            ended.await;
        }
    }

    /// Returns the subset of `confirmations` that no shard has acknowledged yet.
    pub(crate) fn not_yet_stored(
        &self,
        confirmations: &[DeliveryAckConfirmation],
    ) -> Vec<DeliveryAckConfirmation> {
        let shards = self.shards.lock();
        let is_pending =
            |c: &&DeliveryAckConfirmation| shards.values().any(|pending| pending.contains(c));
        confirmations.iter().filter(is_pending).copied().collect()
    }
}

impl ConfirmationBatch<'_> {
    /// Completes the batch, and requeues the confirmations that the shard returned.
    pub(crate) fn complete_except(self, back: &[DeliveryAckConfirmation]) {
        if let Some(pending) = self.queue.shards.lock().get_mut(&self.shard)
            && let Some(taken) = pending.under_way.remove(&self.number)
        {
            let back = taken.into_iter().filter(|c| back.contains(c));
            pending.waiting.extend(back);
            pending.emptied_at = None;
        }
    }

    /// Completes the batch.
    pub(crate) fn complete(self) {
        if let Some(pending) = self.queue.shards.lock().get_mut(&self.shard) {
            pending.under_way.remove(&self.number);
        }
    }
}

impl Drop for ConfirmationBatch<'_> {
    fn drop(&mut self) {
        {
            let mut shards = self.queue.shards.lock();
            if let Some(pending) = shards.get_mut(&self.shard)
                && let Some(taken) = pending.under_way.remove(&self.number)
            {
                pending.waiting.extend(taken);
                pending.emptied_at = None;
            }
        }
        self.queue.batch_ended.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use mailrook_types::{MailboxId, Uid};

    use super::*;

    const SHARD: ShardId = ShardId(3);

    fn confirmation(n: u8) -> DeliveryAckConfirmation {
        DeliveryAckConfirmation {
            account: AccountId(u64::from(n)),
            mailbox: MailboxId(1),
            key: DeduplicationKey([n; 32]),
            uid: Uid::MIN,
        }
    }

    fn along(queue: &ConfirmationQueue, n: u8) -> ConfirmationBatch<'_> {
        let concerned = confirmation(n);
        queue.take_for_delivery(SHARD, &[concerned.account], Some(concerned.key))
    }

    #[test]
    fn a_delivery_takes_queued_confirmations_along() {
        let queue = ConfirmationQueue::default();
        assert!(along(&queue, 9).carried.is_empty());
        assert!(queue.add(SHARD, &[confirmation(1), confirmation(2)]));
        let batch = along(&queue, 9);
        assert_eq!(batch.carried, [confirmation(1), confirmation(2)]);
        // Confirmations under way need no second delivery.
        assert!(along(&queue, 8).carried.is_empty());
        assert_eq!(queue.not_yet_stored(&[confirmation(1)]), [confirmation(1)]);
        batch.complete();
        assert!(queue.not_yet_stored(&[confirmation(1)]).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn deliveries_postpone_the_separate_command() {
        let queue = ConfirmationQueue::default();
        queue.add(SHARD, &(1..=100).map(confirmation).collect::<Vec<_>>());
        along(&queue, 200).complete();
        assert_eq!(queue.remaining_delay(SHARD), Duration::ZERO, "some are left");
        let batch = along(&queue, 200);
        tokio::time::advance(BATCH_DELAY / 4).await;
        assert_eq!(queue.remaining_delay(SHARD), BATCH_DELAY * 3 / 4);
        batch.complete_except(&[confirmation(100)]);
        assert_eq!(queue.remaining_delay(SHARD), Duration::ZERO, "one came back");
    }

    #[test]
    fn a_delivery_never_overtakes_its_confirmation() {
        let queue = ConfirmationQueue::default();
        let many: Vec<DeliveryAckConfirmation> = (1..=200).map(confirmation).collect();
        queue.add(SHARD, &many);
        let first = along(&queue, 200);
        assert_eq!(first.carried.len(), CONFIRMATIONS_PER_DELIVERY);
        assert!(first.carried.contains(&confirmation(200)));
        // Without an answer the first command may be lost.
        let second = along(&queue, 200);
        assert!(second.carried.contains(&confirmation(200)));
    }

    #[test]
    fn an_unanswered_batch_returns_to_the_queue() {
        let queue = ConfirmationQueue::default();
        queue.add(SHARD, &[confirmation(1)]);
        drop(along(&queue, 9));
        assert_eq!(queue.take_for_command(SHARD).carried, [confirmation(1)]);
    }

    #[test]
    fn returned_confirmations_are_queued_again() {
        let queue = ConfirmationQueue::default();
        queue.add(SHARD, &[confirmation(1), confirmation(2)]);
        let batch = queue.take_for_command(SHARD);
        batch.complete_except(&[confirmation(2), confirmation(3)]);
        assert_eq!(queue.shards_holding(&[confirmation(1)]), []);
        assert_eq!(queue.shards_holding(&[confirmation(2)]), [SHARD]);
        assert_eq!(queue.take_for_command(SHARD).carried, [confirmation(2)]);
    }

    #[test]
    fn a_confirmation_for_the_previous_shard_is_not_overtaken() {
        const NEW: ShardId = ShardId(4);
        let queue = ConfirmationQueue::default();
        queue.add(SHARD, &[confirmation(1), confirmation(2)]);
        let concerned = confirmation(1);
        let to_new = || queue.take_for_delivery(NEW, &[concerned.account], Some(concerned.key));
        assert_eq!(to_new().carried, [concerned]);
        let under_way = queue.take_for_command(SHARD);
        assert_eq!(to_new().carried, [concerned]);
        drop(under_way);
        // The confirmation follows the account, and one of a removed account is dropped.
        queue.redirect(concerned.account, SHARD, Some(NEW));
        queue.redirect(AccountId(2), SHARD, None);
        assert!(queue.accounts_waiting(SHARD).is_empty());
        queue.take_for_command(NEW).complete();
        assert!(to_new().carried.is_empty());
    }

    #[test]
    fn each_shard_has_one_sending_task() {
        let queue = ConfirmationQueue::default();
        assert!(!queue.claim_task(SHARD));
        queue.add(SHARD, &[confirmation(1)]);
        assert!(queue.claim_task(SHARD));
        assert!(!queue.claim_task(SHARD));
        assert!(queue.keep_task(SHARD));
        // A batch whose session has ended returns to the queue, and is sent again.
        let batch = queue.take_for_command(SHARD);
        assert!(queue.keep_task(SHARD));
        drop(batch);
        assert!(queue.keep_task(SHARD));
        queue.take_for_command(SHARD).complete();
        assert!(!queue.keep_task(SHARD));
        queue.add(SHARD, &[confirmation(2)]);
        assert!(queue.claim_task(SHARD));
    }

    #[test]
    fn a_full_queue_refuses_confirmations() {
        let queue = ConfirmationQueue::default();
        let many = vec![confirmation(1); WAITING_MAX];
        assert!(queue.add(SHARD, &many));
        assert!(!queue.add(SHARD, &[confirmation(2)]));
    }

    #[tokio::test]
    async fn waiting_ends_when_the_shard_has_answered() {
        let queue = std::sync::Arc::new(ConfirmationQueue::default());
        queue.add(SHARD, &[confirmation(1)]);
        let batch = along(&queue, 9);
        let waiting = {
            let queue = std::sync::Arc::clone(&queue);
            tokio::spawn(async move { queue.wait_until_stored(SHARD, &[confirmation(1)]).await })
        };
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        batch.complete();
        waiting.await.unwrap();
    }
}
