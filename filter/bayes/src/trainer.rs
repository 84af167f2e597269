//! Trains the Bayes classifier in the background on users' mailbox actions.
//!
//! | action | label |
//! |---|---|
//! | moves a message to the Junk mailbox, or sets `$Junk` | spam |
//! | moves it out of Junk (except to Trash), or sets `$NotJunk` | ham |
//! | replies to it, or files it in another mailbox | ham, unless already labelled |
//!
//! The last label is only a guess. Without it a model would learn only spam, because users do not
//! mark ham. Guesses are used until the model has enough ham relative to spam.
//!
//! Sessions do not wait for training. Their actions go into a bounded queue, and are lost if it is
//! full or the process exits.

use std::{collections::HashMap, sync::Arc, time::Duration};

use mailrook_cache::Cache;
use mailrook_store_api::{BODY_READ_MAX, Mailstore, StoreError, shard::MessageDetail};
use mailrook_supervisor::catch_panic;
use mailrook_types::{AccountId, BlobHash, MailboxId, UidSet};
use parking_lot::Mutex;
use tokio::{sync::mpsc, time::sleep};

use crate::{
    JunkClassifier, MessageTokens, TrainingSample,
    user_action::{ImpliedLabel, SpecialUses, UserMailAction, label_from_flags},
};

/// Queue capacity: about one busy minute of actions, at roughly 100 bytes each.
const QUEUE_MAX: usize = 1_000;

/// Maximum queued actions per account, so that one user's cleanup does not starve the others.
const QUEUED_PER_ACCOUNT_MAX: usize = 100;

/// Maximum messages trained per action. A user who moves more at once is cleaning up, not assessing
/// each message.
const MESSAGES_PER_ACTION_MAX: usize = 200;

/// Messages trained per batch. Each takes up to a megabyte while it is read, and a few kilobytes of
/// tokens afterwards.
pub(crate) const MESSAGES_PER_BATCH: usize = 20;

/// Delays before retries when the store does not reply.
const RETRY_DELAYS: [Duration; 3] = [
    Duration::from_secs(5),
    Duration::from_secs(30),
    Duration::from_secs(120),
];

/// Time for which an account's special-use mailboxes are cached, so that an import of many messages reads them once.
const SPECIAL_USES_TTL: Duration = Duration::from_secs(60);

/// Capacity of the special-use cache, in accounts.
const SPECIAL_USES_MAX: u64 = 1_000;

/// Background trainer. Clones share the same queue.
#[derive(Clone, Debug)]
pub struct JunkTrainer {
    queue: mpsc::Sender<QueuedAction>,
    /// Queued actions per account.
    queued: Arc<Mutex<HashMap<AccountId, usize>>>,
}

/// User action queued for training, with the current location of its messages.
struct QueuedAction {
    account: AccountId,
    mailbox: MailboxId,
    uids: UidSet,
    action: UserMailAction,
}

impl JunkTrainer {
    /// Starts a task that trains `model`. It ends when all trainers are dropped.
    pub fn start(model: Arc<JunkClassifier>, store: Arc<dyn Mailstore>) -> JunkTrainer {
        let (queue, mut actions) = mpsc::channel::<QueuedAction>(QUEUE_MAX);
        let queued = Arc::<Mutex<HashMap<AccountId, usize>>>::default();
        let trainer = JunkTrainer {
            queue,
            queued: Arc::clone(&queued),
        };
        tokio::spawn(async move {
            let worker = TrainingWorker {
                model,
                store,
                special_uses: Cache::builder()
                    .max_capacity(SPECIAL_USES_MAX)
                    .time_to_live(SPECIAL_USES_TTL)
                    .build(),
            };
            while let Some(action) = actions.recv().await {
                // After a panic only this action is lost, and it still frees its place in the queue.
                catch_panic("junk-training", worker.train_with_retries(&action)).await;
                let mut queued = queued.lock();
                match queued.get_mut(&action.account) {
                    Some(count) if *count > 1 => *count -= 1,
                    _ => drop(queued.remove(&action.account)),
                }
            }
        });
        trainer
    }

    /// Queues a user's action on the messages `uids`, which are in `mailbox` now. Does not block.
    pub fn record_action(
        &self,
        account: AccountId,
        mailbox: MailboxId,
        uids: &UidSet,
        action: UserMailAction,
    ) {
        if uids.is_empty() || !action.may_imply_label() {
            return;
        }
        let queued_action = QueuedAction {
            account,
            mailbox,
            uids: uids.iter().take(MESSAGES_PER_ACTION_MAX).collect(),
            action,
        };
        let mut queued = self.queued.lock();
        let own = queued.get(&account).copied().unwrap_or(0);
        if own >= QUEUED_PER_ACCOUNT_MAX || self.queue.try_send(queued_action).is_err() {
            tracing::debug!(%account, "the Bayes training queue is full; skipping a user action");
            return;
        }
        queued.insert(account, own + 1);
    }
}

struct TrainingWorker {
    model: Arc<JunkClassifier>,
    store: Arc<dyn Mailstore>,
    special_uses: Cache<AccountId, Arc<SpecialUses>>,
}

impl TrainingWorker {
    async fn train_with_retries(&self, queued: &QueuedAction) {
        let mut retry_delays = RETRY_DELAYS.into_iter();
        loop {
            let error = match self.train(queued).await {
                Ok(()) => return,
                Err(error) => error,
            };
            let account = queued.account;
            match (&error, retry_delays.next()) {
                (StoreError::Unavailable(_), Some(pause)) => sleep(pause).await,
                _ => {
                    tracing::warn!(%error, %account, "cannot train the Bayes classifier on a user action");
                    return;
                }
            }
        }
    }

    async fn train(&self, queued: &QueuedAction) -> Result<(), StoreError> {
        let Some(implied) = self.implied_label(queued).await? else {
            return Ok(());
        };
        if implied.is_guess && !self.model.wants_guesses(queued.account).await {
            return Ok(());
        }
        let uids: Vec<_> = queued.uids.iter().collect();
        for some in uids.chunks(MESSAGES_PER_BATCH) {
            let uids = some.iter().copied().collect();
            let limit = MESSAGES_PER_BATCH as u32;
            let store = &*self.store;
            let details = store.details(queued.account, queued.mailbox, uids, limit);
            let mut samples = Vec::new();
            for detail in details.await?.unwrap_or_default() {
                // Moving messages back and forth is cheap for the user, but reading them is
                // expensive for the server.
                let known = self.model.learnt_label(queued.account, detail.hash).await?;
                if known == Some(implied.label) || (known.is_some() && implied.is_guess) {
                    continue;
                }
                samples.push(TrainingSample {
                    message: detail.hash,
                    tokens: read_tokens(store, queued.account, &detail).await?,
                    label: Some(implied.label),
                    is_guess: implied.is_guess,
                });
            }
            let learnt = self.model.learn_from_user(queued.account, &samples);
            let learnt = learnt.await?;
            tracing::debug!(account = %queued.account, learnt, ?implied, "trained the Bayes classifier on a user action");
        }
        Ok(())
    }

    async fn implied_label(
        &self,
        queued: &QueuedAction,
    ) -> Result<Option<ImpliedLabel>, StoreError> {
        if let UserMailAction::Flagged { update, flags } = &queued.action {
            return Ok(label_from_flags(*update, flags));
        }
        let special_uses = match self.special_uses.get(&queued.account) {
            Some(special_uses) => special_uses,
            None => self.load_special_uses(queued.account).await?,
        };
        Ok(queued.action.implied_label(&special_uses, queued.mailbox))
    }

    async fn load_special_uses(&self, account: AccountId) -> Result<Arc<SpecialUses>, StoreError> {
        // The account may have been deleted.
        let list = self.store.mailboxes(account).await?.unwrap_or_default();
        let special_uses = list.mailboxes.iter();
        let special_uses =
            special_uses.filter_map(|mailbox| Some((mailbox.status.id, mailbox.special_use?)));
        let special_uses = Arc::new(special_uses.collect());
        self.special_uses.insert(account, Arc::clone(&special_uses));
        Ok(special_uses)
    }
}

/// Reads messages of a mailbox and extracts their tokens. Skips deleted messages, and reads at most `limit`.
///
/// # Errors
/// Fails if the store cannot be reached.
pub async fn read_message_tokens(
    store: &dyn Mailstore,
    account: AccountId,
    mailbox: MailboxId,
    uids: UidSet,
    limit: u32,
) -> Result<Vec<(BlobHash, MessageTokens)>, StoreError> {
    let details = store.details(account, mailbox, uids, limit).await?;
    let mut messages = Vec::new();
    for detail in details.unwrap_or_default() {
        messages.push((detail.hash, read_tokens(store, account, &detail).await?));
    }
    Ok(messages)
}

pub(crate) async fn read_tokens(
    store: &dyn Mailstore,
    account: AccountId,
    detail: &MessageDetail,
) -> Result<MessageTokens, StoreError> {
    let end = detail.body_size.min(BODY_READ_MAX);
    let body = store.read_body(account, detail.hash, 0, end).await?;
    // Tokenising a long message takes milliseconds, so use a blocking thread.
    let tokens = tokio::task::spawn_blocking(move || MessageTokens::from_message(&body)).await;
    tokens.map_err(|error| StoreError::Internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::Uid;

    use super::*;

    #[tokio::test]
    async fn one_user_does_not_fill_the_queue() {
        let twin = Arc::new(MemoryCluster::new());
        let trainer = JunkTrainer::start(JunkClassifier::new(Arc::clone(&twin) as _), twin);
        // The worker gets no turn before this task waits.
        for _ in 0..2 * QUEUE_MAX {
            trainer.record_action(
                AccountId(7),
                MailboxId(1),
                &uids(),
                UserMailAction::Appended,
            );
        }
        assert_eq!(trainer.queue.capacity(), QUEUE_MAX - QUEUED_PER_ACCOUNT_MAX);
        trainer.record_action(
            AccountId(8),
            MailboxId(1),
            &uids(),
            UserMailAction::Appended,
        );
        assert_eq!(trainer.queued.lock().len(), 2);
        while !trainer.queued.lock().is_empty() {
            tokio::task::yield_now().await;
        }
    }

    fn uids() -> UidSet {
        UidSet::from_range(Uid::MIN..=Uid::MIN)
    }
}
