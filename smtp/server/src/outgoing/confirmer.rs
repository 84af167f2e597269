//! Notifies the queue, in batches, that clients have received the `250` for their queued messages.
//!
//! A session's next command proves that its client received a `250`; from then on, identical bytes
//! are a new message. Storing each confirmation immediately would cost as much as queueing a
//! message, so the confirmations of all sessions are briefly batched. A message with identical
//! bytes waits until the pending confirmations are stored. Failed confirmations are retried
//! separately, so that an unavailable shard does not delay the other shards.

use std::{sync::Arc, time::Duration};

use mailrook_store_api::{
    MailQueue, StoreError, StoreFuture,
    shard::{DeduplicationKey, EnqueueAckConfirmation},
};
use mailrook_supervisor::supervise;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

const JOB_NAME: &str = "queue-confirmations";

/// Batching delay. It equals the time that delivery confirmations wait for a message to piggyback
/// on.
const BATCH_DELAY: Duration = Duration::from_millis(20);

/// Delay before failed confirmations are sent again.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Timeout for a closing session, or a message with identical bytes, to wait for a confirmation to
/// be stored. On timeout the message is deferred.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of confirmations buffered while the store is unreachable: 5 MB. If one is
/// dropped, at worst a message that is deliberately resent within a week is treated as a retry.
const PENDING_MAX: usize = 100_000;

/// Maximum number of `250` confirmations per store command: 200 KB.
const BATCH_MAX: usize = 4_000;

/// Destination for confirmations that clients have received the `250` for their queued messages.
pub(crate) trait ConfirmationSink: Send + Sync + 'static {
    /// Stores the confirmations. After an error, some may not have been stored.
    fn store_confirmations(&self, seen: Vec<EnqueueAckConfirmation>) -> StoreFuture<'_, ()>;
}

impl ConfirmationSink for Arc<dyn MailQueue> {
    fn store_confirmations(&self, seen: Vec<EnqueueAckConfirmation>) -> StoreFuture<'_, ()> {
        self.confirm_enqueue_acks(seen)
    }
}

/// Batches this process's confirmations of received `250` replies, and passes them to the store.
pub(crate) struct QueueConfirmer {
    store: Box<dyn ConfirmationSink>,
    state: Mutex<State>,
    stored: Notify,
    /// Notified when a caller waits for a confirmation to be stored, to skip the batching delay.
    hurry: Notify,
}

#[derive(Default)]
struct State {
    waiting: Vec<EnqueueAckConfirmation>,
    /// Confirmations that are being sent.
    under_way: Vec<EnqueueAckConfirmation>,
    /// True while the sending task is running.
    is_running: bool,
    /// Confirmations that the store did not accept.
    failed: Vec<EnqueueAckConfirmation>,
    /// True while the retry task is running.
    is_retry_running: bool,
}

impl State {
    fn has(&self, key: &DeduplicationKey) -> bool {
        let mut all = [&self.waiting, &self.under_way, &self.failed].into_iter().flatten();
        all.any(|confirmation| confirmation.key == *key)
    }
}

impl QueueConfirmer {
    pub(crate) fn new(store: impl ConfirmationSink) -> Arc<QueueConfirmer> {
        Arc::new(QueueConfirmer {
            store: Box::new(store),
            state: Mutex::default(),
            stored: Notify::new(),
            hurry: Notify::new(),
        })
    }

    /// Queues confirmations of received `250` replies for the next batch.
    pub(crate) fn confirm(self: &Arc<Self>, seen: Vec<EnqueueAckConfirmation>) {
        if seen.is_empty() {
            return;
        }
        let mut state = self.state.lock();
        state.waiting.extend(seen);
        let excess = state.waiting.len().saturating_sub(PENDING_MAX);
        state.waiting.drain(..excess);
        if !std::mem::replace(&mut state.is_running, true) {
            let confirmer = Arc::clone(self);
            let run = move || Arc::clone(&confirmer).run();
            tokio::spawn(supervise(JOB_NAME, run));
        }
    }

    /// Waits until the store has all `250` confirmations for the deduplication key `key`, up to a
    /// timeout.
    pub(crate) async fn wait_until_stored(&self, key: &DeduplicationKey) -> Result<(), StoreError> {
        let done = async {
            loop {
                let stored = self.stored.notified();
                if !self.state.lock().has(key) {
                    return;
                }
                self.hurry.notify_one();
                stored.await;
            }
        };
        timeout(CONFIRMATION_TIMEOUT, done).await.map_err(|_elapsed| {
            StoreError::Unavailable(
                "timed out recording that the client received the 250 reply for an earlier message"
                    .to_owned(),
            )
        })
    }

    /// Sends batches until there are no confirmations left.
    async fn run(self: Arc<Self>) {
        loop {
            // Usually no caller is waiting; if one is, it ends the delay early.
            let _ = timeout(BATCH_DELAY, self.hurry.notified()).await;
            let some = {
                let mut state = self.state.lock();
                // After a panic, the batch that was being sent goes first.
                if !state.under_way.is_empty() {
                    let interrupted = std::mem::take(&mut state.under_way);
                    state.waiting.splice(..0, interrupted);
                }
                if state.waiting.is_empty() {
                    state.is_running = false;
                    return;
                }
                let many = state.waiting.len().min(BATCH_MAX);
                state.under_way = state.waiting.drain(..many).collect();
                state.under_way.clone()
            };
            let is_told = self.store_batch(some).await;
            let mut state = self.state.lock();
            let some = std::mem::take(&mut state.under_way);
            if !is_told {
                state.failed.extend(some);
                state.failed.truncate(PENDING_MAX);
                if !std::mem::replace(&mut state.is_retry_running, true) {
                    let confirmer = Arc::clone(&self);
                    let run = move || Arc::clone(&confirmer).run_retries();
                    tokio::spawn(supervise(JOB_NAME, run));
                }
            }
            drop(state);
            self.stored.notify_waiters();
        }
    }

    /// Retries failed confirmations until all are stored.
    async fn run_retries(self: Arc<Self>) {
        loop {
            sleep(RETRY_DELAY).await;
            let some: Vec<_> = {
                let state = self.state.lock();
                state.failed.iter().take(BATCH_MAX).copied().collect()
            };
            let many = some.len();
            if !self.store_batch(some).await {
                continue;
            }
            let mut state = self.state.lock();
            state.failed.drain(..many);
            state.is_retry_running = !state.failed.is_empty();
            let goes_on = state.is_retry_running;
            drop(state);
            self.stored.notify_waiters();
            if !goes_on {
                return;
            }
        }
    }

    /// Sends a batch. Returns true if it needs no retry.
    async fn store_batch(&self, some: Vec<EnqueueAckConfirmation>) -> bool {
        match self.store.store_confirmations(some).await {
            Ok(()) => true,
            Err(StoreError::Unacceptable(what)) => {
                tracing::error!(
                    what,
                    "cannot record that clients received the 250 reply for queued mail: the store \
                     rejected the update"
                );
                true
            }
            Err(error) => {
                tracing::debug!(%error, "cannot yet record that a client received the 250 reply for queued mail");
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use futures::FutureExt;

    use super::*;

    const AWAY: DeduplicationKey = DeduplicationKey([1; 32]);
    const HERE: DeduplicationKey = DeduplicationKey([2; 32]);

    /// Refuses batches with `AWAY` in them, while the flag is set.
    struct Store(Arc<AtomicBool>);

    impl ConfirmationSink for Store {
        fn store_confirmations(&self, seen: Vec<EnqueueAckConfirmation>) -> StoreFuture<'_, ()> {
            let is_whole = self.0.load(Ordering::Relaxed);
            let takes = is_whole || seen.iter().all(|one| one.key != AWAY);
            let away = || StoreError::Unavailable("a shard is away".to_owned());
            async move { takes.then_some(()).ok_or_else(away) }.boxed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_shard_that_is_away_keeps_nothing_back_but_its_own() {
        let is_whole = Arc::new(AtomicBool::new(false));
        let confirmer = QueueConfirmer::new(Store(Arc::clone(&is_whole)));
        let confirm =
            |key| confirmer.confirm(vec![EnqueueAckConfirmation { key, transmission_id: 1 }]);
        confirm(AWAY);
        assert!(confirmer.wait_until_stored(&AWAY).await.is_err());
        confirm(HERE);
        assert!(confirmer.wait_until_stored(&HERE).await.is_ok());
        assert!(confirmer.wait_until_stored(&AWAY).await.is_err());
        is_whole.store(true, Ordering::Relaxed);
        assert!(confirmer.wait_until_stored(&AWAY).await.is_ok());
    }

    /// Panics at the first batch, and records the later ones.
    struct PanickingStore {
        has_panicked: AtomicBool,
        stored: Arc<Mutex<Vec<DeduplicationKey>>>,
    }

    impl ConfirmationSink for PanickingStore {
        fn store_confirmations(&self, seen: Vec<EnqueueAckConfirmation>) -> StoreFuture<'_, ()> {
            assert!(self.has_panicked.swap(true, Ordering::Relaxed), "first batch");
            self.stored.lock().extend(seen.iter().map(|one| one.key));
            async { Ok(()) }.boxed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn batch_is_sent_again_after_a_panic() {
        let stored = Arc::default();
        let confirmer = QueueConfirmer::new(PanickingStore {
            has_panicked: AtomicBool::new(false),
            stored: Arc::clone(&stored),
        });
        confirmer.confirm(vec![EnqueueAckConfirmation { key: HERE, transmission_id: 1 }]);
        confirmer.wait_until_stored(&HERE).await.unwrap();
        assert_eq!(*stored.lock(), [HERE]);
    }
}
