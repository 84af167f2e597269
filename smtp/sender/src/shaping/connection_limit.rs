//! Limit on the connections that several domains share: those of a route to a provider, or all to a
//! relay host. The latter falls when the host refuses a connection, and recovers with time.

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mailrook_types::Timestamp;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};

use crate::fairness::{SenderKey, SenderQueue};

/// Time after a refusal until one more connection is tried.
const LOWERED_FOR: Duration = Duration::from_secs(60);

/// Time in which the limit then rises by one.
const RAISE_INTERVAL: Duration = Duration::from_secs(5);

/// Interval at which a waiting connection looks for jobs of further senders.
const SENDER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Connection slots. A connection serves one domain, so it must yield its slot when another waits.
pub(crate) struct ConnectionLimit {
    state: Mutex<State>,
    waiting: watch::Sender<usize>,
}

struct State {
    max: usize,
    limit: usize,
    held: usize,
    /// Time at which a lowered limit rises.
    raise_at: Instant,
    /// Each waiting connection, once for every sender that it has jobs of.
    waiters: SenderQueue<Arc<Waiter>>,
    /// Number of times in a row that the only connection was refused.
    sole_refusals: u32,
    /// Time at which the host last answered a transaction.
    accepted_at: Option<Instant>,
    /// Latest request for a connection that this node has made or followed.
    last_request: Timestamp,
}

#[derive(Default)]
struct Waiter {
    is_served: AtomicBool,
    served: Notify,
}

/// Permission for one connection.
pub(crate) struct Slot {
    limit: Arc<ConnectionLimit>,
    is_held: bool,
}

impl ConnectionLimit {
    /// Creates a limit without slots; see [`Self::allow`].
    pub(super) fn new() -> ConnectionLimit {
        let state = State {
            max: 0,
            limit: 0,
            held: 0,
            raise_at: Instant::now(),
            waiters: SenderQueue::default(),
            sole_refusals: 0,
            accepted_at: None,
            last_request: Timestamp::default(),
        };
        ConnectionLimit { state: Mutex::new(state), waiting: watch::Sender::new(0) }
    }

    /// Raises the maximum to that of a route which shares the limit.
    pub(super) fn allow(&self, max: usize) {
        self.update(|state| {
            if state.limit == state.max {
                state.limit = state.limit.max(max);
            }
            state.max = state.max.max(max);
        });
    }

    pub(crate) fn try_acquire(self: &Arc<Self>) -> Option<Slot> {
        let mut state = self.state.lock();
        state.grant();
        (state.held < state.limit).then(|| {
            state.held += 1;
            Slot { limit: Arc::clone(self), is_held: true }
        })
    }

    /// Waits for a slot, which goes to the senders in turn. Returns `None` once no sender has a job
    /// for the connection. Not cancellation safe.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        senders: impl Fn() -> Vec<SenderKey>,
    ) -> Option<Slot> {
        let (waiter, mut known) = (Arc::new(Waiter::default()), HashSet::new());
        self.waiting.send_modify(|waiting| *waiting += 1);
        let slot = loop {
            let mut senders = senders();
            if senders.is_empty() && !waiter.is_served.swap(true, Ordering::Relaxed) {
                break None;
            }
            senders.retain(|sender| known.insert(*sender));
            self.update(|state| {
                senders.iter().for_each(|sender| state.waiters.push(*sender, Arc::clone(&waiter)));
            });
            if timeout(SENDER_CHECK_INTERVAL, waiter.served.notified()).await.is_ok() {
                break Some(Slot { limit: Arc::clone(self), is_held: true });
            }
        };
        self.waiting.send_modify(|waiting| *waiting -= 1);
        slot
    }

    /// Counts a refusal of the only connection, and returns how many there were in a row.
    pub(crate) fn count_sole_refusal(&self) -> u32 {
        self.update(|state| {
            state.sole_refusals = state.sole_refusals.saturating_add(1);
            state.sole_refusals
        })
    }

    pub(crate) fn record_acceptance(&self) {
        self.update(|state| (state.sole_refusals, state.accepted_at) = (0, Some(Instant::now())));
    }

    pub(crate) fn has_accepted_since(&self, time: Instant) -> bool {
        self.state.lock().accepted_at >= Some(time)
    }

    /// Notes a node's request for a connection. Returns true if it is new.
    pub(super) fn note_request(&self, at: Timestamp) -> bool {
        self.update(|state| std::mem::replace(&mut state.last_request, at) != at)
    }

    fn update<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = self.state.lock();
        let result = change(&mut state);
        state.grant();
        result
    }
}

impl State {
    /// Lets the limit recover, and hands out the free slots.
    fn grant(&mut self) {
        while self.limit < self.max && self.raise_at <= Instant::now() {
            self.limit += 1;
            self.raise_at += RAISE_INTERVAL;
        }
        while self.held < self.limit
            && let Some(waiter) = self.waiters.pop()
        {
            if !waiter.is_served.swap(true, Ordering::Relaxed) {
                self.held += 1;
                waiter.served.notify_one();
            }
        }
    }
}

impl Slot {
    /// Lowers the limit to the number of other connections, and returns true. If there are none, it
    /// falls to one, and this slot stays held. A dropped connection may be an accident, so it lowers
    /// the limit only briefly unless it `is_deliberate`.
    pub(crate) fn give_up(&mut self, is_deliberate: bool) -> bool {
        let lowered_for = if is_deliberate { LOWERED_FOR } else { RAISE_INTERVAL };
        self.limit.update(|state| {
            self.is_held = state.held == 1;
            state.held -= usize::from(!self.is_held);
            state.limit = state.limit.min(state.held);
            state.raise_at = state.raise_at.max(Instant::now() + lowered_for);
        });
        !self.is_held
    }

    pub(crate) fn is_sole(&self) -> bool {
        self.limit.state.lock().held == 1
    }

    pub(crate) fn is_contended(&self) -> bool {
        *self.limit.waiting.borrow() > 0
    }

    pub(crate) async fn wait_until_contended(&self) {
        let mut waiting = self.limit.waiting.subscribe();
        // The sender lives as long as `self`.
        let _ = waiting.wait_for(|waiting| *waiting > 0).await;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.limit.update(|state| state.held -= usize::from(self.is_held));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn limit_falls_to_the_accepted_connections_and_recovers() {
        let limit = Arc::new(ConnectionLimit::new());
        limit.allow(8);
        let take_all = || Vec::from_iter(std::iter::from_fn(|| limit.try_acquire()));
        let mut slots = take_all();
        assert_eq!(slots.len(), 8);
        assert!(slots[3..].iter_mut().all(|slot| slot.give_up(true)));
        drop(slots);
        assert_eq!(take_all().len(), 3);
        tokio::time::sleep(LOWERED_FOR).await;
        assert_eq!(take_all().len(), 4);
        tokio::time::sleep(LOWERED_FOR).await;
        assert_eq!(take_all().len(), 8);
        assert!(!limit.try_acquire().unwrap().give_up(false));
        assert_eq!(take_all().len(), 1);
        tokio::time::sleep(RAISE_INTERVAL).await;
        assert_eq!(take_all().len(), 2);
    }
}
