//! Fair queueing for a resource with a fixed number of slots, such as threads.
//!
//! Each key has a virtual time, which advances while it holds a slot. A free slot goes to the request
//! that would finish first in virtual time. A new key starts at the queue's own virtual time, so
//! idleness earns no credit, and a stream of new keys cannot starve a large request.

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hash,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::oneshot, time::Instant};

/// Minimum charge for a turn, so that virtual time advances even if the clock does not.
const CHARGE_MIN: Duration = Duration::from_micros(10);

/// Slots whose time is shared equally among the keys that wait for them. Clones share the slots.
#[derive(Clone, Debug)]
pub struct FairQueue<K>(Arc<Mutex<QueueState<K>>>);

/// Slot of a [`FairQueue`], held until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Turn<K: Clone + Eq + Hash> {
    queue: FairQueue<K>,
    key: K,
    position: Position,
    estimate: Duration,
    started_at: Option<Instant>,
}

/// Order of a key's requests: virtual finish time as of their arrival, then arrival.
type Position = (Duration, u64);

#[derive(Debug)]
struct QueueState<K> {
    /// Zero whenever a request waits.
    free_slots: usize,
    waiting: usize,
    arrivals: u64,
    virtual_time: Duration,
    /// Keys that hold a slot or wait for one.
    flows: HashMap<K, Flow>,
}

#[derive(Debug, Default)]
struct Flow {
    /// Includes the estimates of running requests.
    virtual_time: Duration,
    running: usize,
    waiters: BTreeMap<Position, Waiter>,
}

#[derive(Debug)]
struct Waiter {
    estimate: Duration,
    wake: oneshot::Sender<()>,
}

impl<K: Clone + Eq + Hash> FairQueue<K> {
    /// Creates a queue with `slots` slots, and at least one.
    pub fn new(slots: usize) -> FairQueue<K> {
        FairQueue(Arc::new(Mutex::new(QueueState {
            free_slots: slots.max(1),
            waiting: 0,
            arrivals: 0,
            virtual_time: Duration::ZERO,
            flows: HashMap::new(),
        })))
    }

    /// Waits for a slot. The `estimate` orders the requests, but `key` is charged the time for which
    /// it holds the slot. Cancel safe.
    pub async fn turn(&self, key: K, estimate: Duration) -> Turn<K> {
        let (position, granted) = self.0.lock().enqueue(key.clone(), estimate);
        let mut turn = Turn { queue: self.clone(), key, position, estimate, started_at: None };
        if let Some(granted) = granted {
            // Only dropping `turn` removes the sender without a grant.
            let _ = granted.await;
        }
        turn.started_at = Some(Instant::now());
        turn
    }

    /// True if a new request would have to wait.
    pub fn is_busy(&self) -> bool {
        self.0.lock().free_slots == 0
    }

    /// Number of waiting requests.
    pub fn waiting(&self) -> usize {
        self.0.lock().waiting
    }

    /// Number of waiting requests of one key.
    pub fn waiting_of(&self, key: &K) -> usize {
        let state = self.0.lock();
        state.flows.get(key).map_or(0, |flow| flow.waiters.len())
    }
}

impl<K: Clone + Eq + Hash> QueueState<K> {
    /// Takes a free slot, or returns a receiver that completes when one is granted.
    fn enqueue(&mut self, key: K, estimate: Duration) -> (Position, Option<oneshot::Receiver<()>>) {
        self.arrivals += 1;
        let flow = self.flows.entry(key).or_default();
        if self.free_slots > 0 {
            // Earlier use has cost nobody anything, and is forgotten.
            flow.virtual_time = self.virtual_time + estimate;
            flow.running += 1;
            self.free_slots -= 1;
            return ((flow.virtual_time, self.arrivals), None);
        }
        if flow.waiters.is_empty() {
            flow.virtual_time = flow.virtual_time.max(self.virtual_time);
        }
        // A running request may prove cheaper than its estimate. Equal requests still keep their order.
        let last = flow.waiters.last_key_value();
        let earliest = last.filter(|(_, waiter)| waiter.estimate <= estimate);
        let earliest = earliest.map_or(Duration::ZERO, |((finish, _), _)| *finish);
        let position = (earliest.max(flow.virtual_time + estimate), self.arrivals);
        let (wake, granted) = oneshot::channel();
        flow.waiters.insert(position, Waiter { estimate, wake });
        self.waiting += 1;
        (position, Some(granted))
    }

    /// Withdraws a waiting request, or charges a running one and passes its slot on.
    fn remove(&mut self, turn: &Turn<K>) {
        let flow_count = u32::try_from(self.flows.len()).unwrap_or(u32::MAX);
        let Some(flow) = self.flows.get_mut(&turn.key) else {
            return;
        };
        let was_running = flow.waiters.remove(&turn.position).is_none();
        if was_running {
            let held = turn.started_at.map(|started_at| started_at.elapsed());
            let charge = held.unwrap_or_default().max(CHARGE_MIN);
            flow.virtual_time = (flow.virtual_time + charge).saturating_sub(turn.estimate);
            flow.running -= 1;
            self.virtual_time += charge / flow_count;
        } else {
            self.waiting -= 1;
        }
        if flow.running == 0 && flow.waiters.is_empty() {
            self.flows.remove(&turn.key);
        }
        if was_running && self.grant_next().is_none() {
            self.free_slots += 1;
        }
    }

    /// Wakes the request that would finish first. Returns `None` if none waits.
    fn grant_next(&mut self) -> Option<()> {
        let backlogged = self.flows.values().filter(|flow| !flow.waiters.is_empty());
        let least_served = backlogged.map(|flow| flow.virtual_time).min()?;
        self.virtual_time = self.virtual_time.max(least_served);
        let candidates = self.flows.values_mut().filter_map(|flow| {
            let ((_, arrival), waiter) = flow.waiters.first_key_value()?;
            Some(((flow.virtual_time + waiter.estimate, *arrival), flow))
        });
        let (_, flow) = candidates.min_by_key(|(finish, _)| *finish)?;
        let (_, waiter) = flow.waiters.pop_first()?;
        flow.virtual_time += waiter.estimate;
        flow.running += 1;
        self.waiting -= 1;
        // If the request is being cancelled, its `Turn` passes the slot on.
        let _ = waiter.wake.send(());
        Some(())
    }
}

impl<K: Clone + Eq + Hash> Drop for Turn<K> {
    fn drop(&mut self) {
        self.queue.0.lock().remove(self);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use tokio::{
        task::{JoinHandle, JoinSet},
        time::{sleep, timeout},
    };

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Starts a request, which returns how long it waited.
    fn request(queue: &FairQueue<u32>, key: u32, estimate: u32, cost: u32) -> JoinHandle<Duration> {
        let (queue, arrived_at) = (queue.clone(), Instant::now());
        tokio::spawn(async move {
            let _turn = queue.turn(key, MS * estimate).await;
            let waited = arrived_at.elapsed();
            sleep(MS * cost).await;
            waited
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_key_passes_a_backlog() {
        let queue = FairQueue::new(1);
        for _ in 0..100 {
            request(&queue, 1, 100, 100);
        }
        sleep(MS * 1_030).await;
        assert_eq!((queue.waiting(), queue.waiting_of(&2)), (89, 0));
        assert!(request(&queue, 2, 100, 100).await.unwrap() <= MS * 100);
        assert!(request(&queue, 1, 100, 100).await.unwrap() > MS * 8_000);
    }

    #[tokio::test(start_paused = true)]
    async fn time_is_shared_equally_whatever_the_estimates() {
        let queue = FairQueue::new(1);
        for _ in 0..200 {
            request(&queue, 1, 0, 100);
            request(&queue, 2, 10, 10);
        }
        sleep(MS * 2_000).await;
        let served = |key| 200 - queue.waiting_of(&key);
        assert!((9..=11).contains(&served(1)), "{}", served(1));
        assert!((90..=110).contains(&served(2)), "{}", served(2));
    }

    #[tokio::test(start_paused = true)]
    async fn small_requests_pass_a_large_one_without_starving_it() {
        // The small requests come from the same key, or each from a new one.
        for key_step in [0, 1] {
            let queue = FairQueue::new(1);
            request(&queue, 0, 30, 30);
            let large = request(&queue, 0, 200, 200);
            for number in 1..300 {
                request(&queue, number * key_step, 10, 10);
                sleep(MS * 10).await;
            }
            let waited = large.await.unwrap();
            assert!((MS * 100..MS * 1_500).contains(&waited), "{waited:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn cancellations_neither_lose_nor_add_slots() {
        let (queue, running) = (FairQueue::new(3), Arc::new(AtomicUsize::new(0)));
        let mut requests = JoinSet::new();
        for number in 0..2_000_u32 {
            let (queue, running) = (queue.clone(), Arc::clone(&running));
            requests.spawn(async move {
                sleep(MS * (number * 37 % 1_009)).await;
                let turn = queue.turn(number % 7, MS * (number % 5));
                let _turn = timeout(MS * (number % 13), turn).await.ok()?;
                assert!(running.fetch_add(1, Relaxed) < 3);
                sleep(MS * (number % 11)).await;
                Some(running.fetch_sub(1, Relaxed))
            });
        }
        let outcomes = requests.join_all().await;
        assert!(outcomes.contains(&None) && outcomes.contains(&Some(3)));
        let state = queue.0.lock();
        assert_eq!((state.free_slots, state.waiting), (3, 0));
        assert!(state.flows.is_empty());
    }
}
