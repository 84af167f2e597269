//! Accounts that await a background job, in the order in which they are due.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

use crate::word_index::AccountKey;

/// Time for which an account's changes are collected into one batch. It grows with the number of
/// waiting accounts, so that a busy node writes fewer files.
const BATCH_DELAY_MIN: Duration = Duration::from_secs(5);
const BATCH_DELAY_MAX: Duration = Duration::from_secs(60);
const BATCH_DELAY_PER_ACCOUNT: Duration = Duration::from_millis(20);

/// Queue with one consumer. It holds each account at most once.
#[derive(Default)]
pub(crate) struct WorkQueue {
    state: Mutex<State>,
    added: Notify,
}

#[derive(Default)]
struct State {
    due: BTreeMap<AccountKey, Instant>,
    order: BTreeSet<(Instant, AccountKey)>,
    /// Time since which the consumer has always found an account due.
    working_since: Option<Instant>,
}

impl WorkQueue {
    /// Queues an account after the batching delay, unless it is queued.
    pub(crate) fn add(&self, key: AccountKey) {
        let state = self.state.lock();
        if !state.due.contains_key(&key) {
            let delay = BATCH_DELAY_MIN + BATCH_DELAY_PER_ACCOUNT * state.due.len() as u32;
            drop(state);
            self.schedule(key, delay.min(BATCH_DELAY_MAX));
        }
    }

    /// Sets the time at which an account is due.
    pub(crate) fn schedule(&self, key: AccountKey, delay: Duration) {
        let (mut state, due) = (self.state.lock(), Instant::now() + delay);
        state.remove(key);
        state.due.insert(key, due);
        state.order.insert((due, key));
        self.added.notify_one();
    }

    /// Waits for the next account. Those in `preferred` go first, if they are due.
    pub(crate) async fn next(&self, preferred: &[AccountKey]) -> AccountKey {
        loop {
            let taken = self.state.lock().take(preferred);
            match taken {
                Ok(key) => return key,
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
    fn take(&mut self, preferred: &[AccountKey]) -> Result<AccountKey, Option<Instant>> {
        let now = Instant::now();
        let preferred = preferred.iter().filter_map(|key| Some((*self.due.get(key)?, *key)));
        let preferred = preferred.min().filter(|(due, _)| *due <= now);
        let next = preferred.or(self.order.first().copied());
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
        if let Some(due) = self.due.remove(&key) {
            self.order.remove(&(due, key));
        }
    }
}
