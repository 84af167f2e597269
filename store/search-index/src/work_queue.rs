//! Accounts that await a background job, in the order in which they are due.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout_at},
};

use crate::{indexer::POLL_INTERVAL, word_index::AccountKey};

/// Time for which an account's new mail is collected into one batch, on an idle and on a busy node.
const IDLE_BATCH_DELAY: Duration = Duration::from_secs(4);
pub(crate) const BUSY_BATCH_DELAY: Duration = Duration::from_secs(60);

/// Queue with one consumer. It holds each account at most once.
#[derive(Default)]
pub(crate) struct WorkQueue {
    state: Mutex<State>,
    added: Notify,
}

/// Values that apply to an idle and to a busy node.
#[derive(Default)]
struct ByLoad<T> {
    idle: T,
    busy: T,
}

impl<T> ByLoad<T> {
    fn get(&self, is_busy: bool) -> &T {
        if is_busy { &self.busy } else { &self.idle }
    }
}

#[derive(Default)]
struct State {
    due: BTreeMap<AccountKey, ByLoad<Instant>>,
    order: ByLoad<BTreeSet<(Instant, AccountKey)>>,
    /// Time since which the consumer has always found an account due.
    working_since: Option<Instant>,
}

impl WorkQueue {
    /// Queues an account after the batching delay, unless it is queued.
    pub(crate) fn add(&self, key: AccountKey) {
        if !self.state.lock().due.contains_key(&key) {
            self.schedule_by_load(key, IDLE_BATCH_DELAY, BUSY_BATCH_DELAY);
        }
    }

    /// Sets the time at which an account is due.
    pub(crate) fn schedule(&self, key: AccountKey, delay: Duration) {
        self.schedule_by_load(key, delay, delay);
    }

    /// Sets the times at which an account is due on an idle and on a busy node.
    pub(crate) fn schedule_by_load(&self, key: AccountKey, idle: Duration, busy: Duration) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.remove(key);
        state.due.insert(key, ByLoad { idle: now + idle, busy: now + busy });
        state.order.idle.insert((now + idle, key));
        state.order.busy.insert((now + busy, key));
        self.added.notify_one();
    }

    /// Waits for the next account. Those in `preferred` go first, if they are due.
    pub(crate) async fn next(
        &self,
        preferred: &[AccountKey],
        mut is_busy: impl FnMut() -> bool,
    ) -> AccountKey {
        loop {
            let is_busy = is_busy();
            let taken = self.state.lock().take(preferred, is_busy);
            match taken {
                Ok(key) => return key,
                Err(Some(_)) if is_busy => sleep(POLL_INTERVAL).await,
                Err(Some(due)) => timeout_at(due, self.added.notified()).await.unwrap_or(()),
                Err(None) => self.added.notified().await,
            }
        }
    }

    /// Number of accounts, including the one in progress.
    pub(crate) fn backlog(&self) -> usize {
        let state = self.state.lock();
        state.due.len() + usize::from(state.working_since.is_some())
    }

    /// Time since the consumer last had nothing to do.
    pub(crate) fn backlog_age(&self) -> Duration {
        self.state.lock().working_since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl State {
    /// Takes an account, or returns the time at which one is due.
    fn take(&mut self, first: &[AccountKey], is_busy: bool) -> Result<AccountKey, Option<Instant>> {
        let now = Instant::now();
        let preferred =
            first.iter().filter_map(|key| Some((*self.due.get(key)?.get(is_busy), *key)));
        let preferred = preferred.min().filter(|(due, _)| *due <= now);
        let next = preferred.or(self.order.get(is_busy).first().copied());
        let is_due = next.is_some_and(|(due, _)| due <= now);
        self.working_since = is_due.then_some(self.working_since.unwrap_or(now));
        match next {
            Some((_, key)) if is_due => {
                self.remove(key);
                Ok(key)
            }
            _ => Err(next.map(|(due, _)| due)),
        }
    }

    fn remove(&mut self, key: AccountKey) {
        if let Some(ByLoad { idle, busy }) = self.due.remove(&key) {
            self.order.idle.remove(&(idle, key));
            self.order.busy.remove(&(busy, key));
        }
    }
}
