//! Background workers that learn from users' actions.

use std::{fmt, sync::Arc, time::Duration};

use futures::FutureExt;
use mailrook_cache::Cache;
use mailrook_store_api::Mailstore;
use mailrook_supervisor::{catch_panic, meter, record_result, supervise};
use mailrook_types::{AccountId, FlagUpdate, MailboxId, SystemFlags, Uid, UidSet};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{sleep, timeout, timeout_at},
};

use crate::{
    JunkClassifier,
    action_batch::ActionBatch,
    action_queue::{ActionKind, ActionQueue, QueuedAction, Urgency},
    inbox_scan::ScanProgress,
    kept_mail::KeptMail,
    mailbox_role::MailboxRoles,
    reuploads::JunkIndex,
    user_action::{Intent, UserMailAction},
};

#[cfg(test)]
mod tests;

/// Accounts that are served at once, so that one on a slow shard does not hold up the others.
const WORKERS: usize = 4;

/// Maximum messages per action: half of an account's room in the queue.
const MESSAGES_PER_ACTION_MAX: usize = 10_000;

/// Maximum guesses per move. A user who files more at once is cleaning up.
const GUESSES_PER_ACTION_MAX: usize = 1_000;

/// Maximum deletions noted per action. A user who deletes more at once is cleaning up.
const DELETIONS_PER_ACTION_MAX: usize = 100;

/// Time for which an account's scan progress and Junk folders are cached, and the caches' capacity.
const SCANS_TTL: Duration = Duration::from_secs(600);
const SCANS_MAX: u64 = 5_000;

/// Accounts whose Junk index is cached. Few upload mail at the same time.
const JUNK_INDEXES_MAX: u64 = 16;

/// Time for which the roles of an account's mailboxes are cached, so that a series of commands
/// reads them once.
const ROLES_TTL: Duration = Duration::from_secs(2);

/// Capacity of the cache of roles, in accounts.
const ROLES_MAX: u64 = 1_000;

/// Time that queued actions get at shutdown, and the interval at which they are looked for.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
const FLUSH_POLL: Duration = Duration::from_millis(10);

/// Maximum time for which an expunge waits for verdicts on its messages.
const EXPUNGE_WAIT_MAX: Duration = Duration::from_secs(3);

/// Background trainer. Clones share the same queue.
///
/// | the user | effect |
/// |---|---|
/// | moves a message to Junk, or sets `$Junk` | spam |
/// | moves it from Junk to an ordinary mailbox, or sets `$NotJunk` on spam | ham |
/// | removes `$Junk`, or takes reported mail out of Trash | the report is withdrawn |
/// | reads, answers or files it, and keeps it | ham for the model alone, unless already labelled |
/// | reads any mail | the same for the mail in INBOX from senders that recur, and that nobody reports |
///
/// Only an expunge waits for training. Queued actions are lost in a crash.
#[derive(Clone)]
pub struct JunkTrainer {
    state: Arc<TrainerState>,
    tasks: Arc<Mutex<JoinSet<()>>>,
}

/// State that the workers share.
pub(crate) struct TrainerState {
    pub(crate) model: Arc<JunkClassifier>,
    pub(crate) store: Arc<dyn Mailstore>,
    pub(crate) kept_mail: KeptMail,
    pub(crate) roles: Cache<AccountId, Arc<MailboxRoles>>,
    pub(crate) scans: Cache<AccountId, ScanProgress>,
    pub(crate) junk_folders: Cache<AccountId, Arc<[MailboxId]>>,
    pub(crate) junk_indexes: Cache<AccountId, Arc<JunkIndex>>,
    pub(crate) queue: Mutex<ActionQueue>,
    /// Signals that an account waits for a turn, or that a deadline needs a timer.
    waiting: Notify,
    pub(crate) turn_ended: Notify,
}

impl JunkTrainer {
    /// Starts tasks that train `model`. They end when all trainers are dropped.
    pub fn start(model: Arc<JunkClassifier>, store: Arc<dyn Mailstore>) -> JunkTrainer {
        JunkTrainer::with_ham_delay(model, store, None)
    }

    /// Like [`JunkTrainer::start`], with the time for which mail must be kept to count as ham.
    pub fn with_ham_delay(
        model: Arc<JunkClassifier>,
        store: Arc<dyn Mailstore>,
        delay: Option<Duration>,
    ) -> JunkTrainer {
        let state = Arc::new(TrainerState {
            kept_mail: KeptMail {
                model: Arc::clone(&model),
                store: Arc::clone(&store),
                delay: Mutex::new(delay),
                scheduled: Notify::new(),
                busy_until: Mutex::new(tokio::time::Instant::now()),
                staged: Mutex::default(),
                has_staged: Notify::new(),
                admitting: tokio::sync::Mutex::default(),
            },
            model,
            store,
            roles: Cache::builder().max_capacity(ROLES_MAX).time_to_live(ROLES_TTL).build(),
            scans: Cache::builder().max_capacity(SCANS_MAX).time_to_live(SCANS_TTL).build(),
            junk_folders: Cache::builder().max_capacity(SCANS_MAX).time_to_live(SCANS_TTL).build(),
            junk_indexes: Cache::builder()
                .max_capacity(JUNK_INDEXES_MAX)
                .time_to_live(SCANS_TTL)
                .build(),
            queue: Mutex::default(),
            waiting: Notify::new(),
            turn_ended: Notify::new(),
        });
        let mut tasks = JoinSet::new();
        for _ in 0..WORKERS {
            tasks.spawn(meter("junk-training", Arc::clone(&state).work()));
        }
        let shared = Arc::clone(&state);
        tasks.spawn(supervise("ham-training", move || {
            let state = Arc::clone(&shared);
            meter("ham-training", async move { state.kept_mail.run().await })
        }));
        let tasks = Arc::new(Mutex::new(tasks));
        JunkTrainer { state, tasks }
    }

    /// Changes the time for which mail must be kept. Mail that is already waiting keeps its time.
    pub fn set_ham_delay(&self, delay: Option<Duration>) {
        *self.state.kept_mail.delay.lock() = delay;
    }

    /// Queues a user's action on the messages `uids`, which are in `mailbox` now. Does not block.
    pub fn record_action(
        &self,
        account: AccountId,
        mailbox: MailboxId,
        uids: &UidSet,
        action: UserMailAction<'_>,
    ) {
        let kind = match action {
            UserMailAction::Appended => {
                self.skip_scan_of_uploads(account, mailbox, uids);
                ActionKind::Appended
            }
            UserMailAction::Read => ActionKind::Marked(Intent::Keep),
            UserMailAction::Flagged { update, flags } => match Intent::of_flags(update, flags) {
                Some(intent) => ActionKind::Marked(intent),
                None if update != FlagUpdate::Remove
                    && flags.system.contains(SystemFlags::DELETED) =>
                {
                    let kinds = std::iter::repeat_n(ActionKind::Deleted, DELETIONS_PER_ACTION_MAX);
                    return self.enqueue(account, mailbox, uids, kinds);
                }
                None => return,
            },
            UserMailAction::Copied { from, uids: old } => {
                let kinds = old.iter().enumerate().map(|(at, uid)| ActionKind::Copied {
                    from: (from, uid),
                    is_bulk: at >= GUESSES_PER_ACTION_MAX,
                });
                return self.enqueue(account, mailbox, uids, kinds);
            }
        };
        self.enqueue(account, mailbox, uids, std::iter::repeat(kind));
    }

    /// Lets queued verdicts read their messages in `mailbox`, or in any mailbox, before they are
    /// deleted. Waits for a limited time, and not at all if there are none.
    pub async fn before_expunge(&self, account: AccountId, mailbox: Option<MailboxId>) {
        let applied = async {
            loop {
                let ended = self.state.turn_ended.notified();
                let is_needed = self.state.queue.lock().needs_messages(account, mailbox);
                if !is_needed {
                    return;
                }
                ended.await;
            }
        };
        // Boxed, to keep the futures of sessions small.
        let _ = Box::pin(timeout(EXPUNGE_WAIT_MAX, applied)).await;
    }

    /// Waits until no action is queued or being applied.
    pub async fn flush(&self) {
        while !self.is_idle() {
            self.state.queue.lock().end_lingering();
            self.state.waiting.notify_one();
            sleep(FLUSH_POLL).await;
        }
        self.state.kept_mail.admit().await;
    }

    /// Applies the queued actions, for a limited time, and ends the tasks.
    pub async fn stop(&self) {
        if timeout(STOP_TIMEOUT, self.flush()).await.is_err() {
            tracing::warn!("stopping before the spam filter has learnt from all user actions");
        }
        self.tasks.lock().abort_all();
    }

    fn is_idle(&self) -> bool {
        self.state.queue.lock().is_idle()
    }

    /// Spares a client that uploads and expunges the wait for a scan.
    fn skip_scan_of_uploads(&self, account: AccountId, mailbox: MailboxId, uids: &UidSet) {
        if let Some(ScanProgress::Before((inbox, next))) = self.state.scans.get(&account)
            && let Some(after) = uids.last().and_then(Uid::next)
            && (inbox, Some(next)) == (mailbox, uids.first())
        {
            self.state.scans.insert(account, ScanProgress::Before((inbox, after)));
        }
    }

    fn enqueue(
        &self,
        account: AccountId,
        mailbox: MailboxId,
        uids: &UidSet,
        kinds: impl Iterator<Item = ActionKind>,
    ) {
        let roles = self.state.roles.get(&account);
        let scans =
            self.state.model.sender_identifier.get().map(|_| self.state.scans.get(&account));
        let may_be_junk =
            self.state.junk_folders.get(&account).is_none_or(|ids| ids.contains(&mailbox));
        let mut queue = self.state.queue.lock();
        let deadline = queue.next_deadline();
        for (uid, kind) in uids.iter().zip(kinds).take(MESSAGES_PER_ACTION_MAX) {
            let mut action = QueuedAction {
                location: (mailbox, uid),
                kind,
                urgency: kind.urgency(mailbox, roles.as_deref()),
            };
            let needs_scan =
                scans.is_some_and(|known| known.is_none_or(|at| at.lags_behind(&action)));
            if (needs_scan && kind != ActionKind::Appended)
                || (may_be_junk && kind == ActionKind::Deleted)
            {
                action.urgency = Urgency::Urgent;
            } else if kind == ActionKind::Deleted {
                continue;
            }
            if !queue.push(account, action) {
                tracing::debug!(%account, "the training queue is full; skipping a user action");
                break;
            }
        }
        let needs_worker = queue.has_waiting() || queue.next_deadline() != deadline;
        drop(queue);
        if needs_worker {
            self.state.waiting.notify_one();
        }
    }
}

impl fmt::Debug for JunkTrainer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JunkTrainer").finish_non_exhaustive()
    }
}

impl TrainerState {
    async fn next_turn(&self) -> AccountId {
        loop {
            let (turn, has_more, deadline) = {
                let mut queue = self.queue.lock();
                (queue.begin_turn(), queue.has_waiting(), queue.next_deadline())
            };
            match (turn, deadline) {
                (Some(account), _) => {
                    // This worker may have had the only timer.
                    if has_more || deadline.is_some() {
                        self.waiting.notify_one();
                    }
                    return account;
                }
                (None, Some(deadline)) => {
                    let _ = timeout_at(deadline, self.waiting.notified()).await;
                }
                (None, None) => self.waiting.notified().await,
            }
        }
    }

    async fn work(self: Arc<TrainerState>) {
        loop {
            let account = self.next_turn().await;
            let actions = self.queue.lock().take_batch(account);
            let batch = ActionBatch { state: &self, account, actions };
            // After a panic only this batch is lost.
            if let Some(result) = catch_panic("junk-training", batch.apply().boxed()).await {
                record_result("junk-training", result);
            }
            self.queue.lock().end_turn(account);
            self.turn_ended.notify_waiters();
            // A batch that means nothing never waits.
            tokio::task::yield_now().await;
        }
    }
}
