//! Fairness between the senders of outbound mail, so that personal mail overtakes a newsletter.

use std::{
    collections::{HashMap, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use mailrook_store_api::shard::QueuedEnvelope;
use mailrook_types::ReversePath;
use tokio::time::Instant;

/// Number of jobs per [`WINDOW`] up to which a sender counts as occasional: more than a person writes.
const OCCASIONAL_JOBS_MAX: usize = 20;

const WINDOW: Duration = Duration::from_secs(60);

/// Maximum number of senders counted per window: about a megabyte.
const SENDERS_MAX: usize = 50_000;

/// Account and envelope sender of a message, without the part that VERP and SRS vary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SenderKey(u64);

impl SenderKey {
    pub(crate) fn of(envelope: &QueuedEnvelope) -> SenderKey {
        let mut hasher = DefaultHasher::new();
        envelope.account.hash(&mut hasher);
        if let ReversePath::Address(sender) = &envelope.reverse_path {
            let stem = sender.local.as_str().split(['+', '-', '=']).next();
            (stem, &sender.domain).hash(&mut hasher);
        }
        SenderKey(hasher.finish())
    }
}

/// Numbers of the jobs that senders have recently queued.
#[derive(Default)]
pub(crate) struct RecentSenders {
    since: Option<Instant>,
    jobs: HashMap<SenderKey, usize>,
}

impl RecentSenders {
    /// Counts new jobs, and returns true if their sender is still an occasional one.
    pub(crate) fn add(&mut self, sender: SenderKey, jobs: usize) -> bool {
        if self.jobs.len() >= SENDERS_MAX || self.since.is_none_or(|at| at.elapsed() >= WINDOW) {
            self.since = Some(Instant::now());
            self.jobs.clear();
        }
        let count = self.jobs.entry(sender).or_default();
        *count += jobs;
        *count <= OCCASIONAL_JOBS_MAX
    }
}

/// Queue that serves senders round-robin, and each sender in order.
pub(crate) struct SenderQueue<T> {
    order: VecDeque<SenderKey>,
    items: HashMap<SenderKey, VecDeque<T>>,
    len: usize,
}

impl<T> Default for SenderQueue<T> {
    fn default() -> Self {
        SenderQueue { order: VecDeque::new(), items: HashMap::new(), len: 0 }
    }
}

impl<T> SenderQueue<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn push(&mut self, sender: SenderKey, item: T) {
        let items = self.items.entry(sender).or_default();
        if items.is_empty() {
            self.order.push_back(sender);
        }
        items.push_back(item);
        self.len += 1;
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        let sender = self.order.pop_front()?;
        let items = self.items.get_mut(&sender)?;
        let item = items.pop_front();
        match items.is_empty() {
            true => _ = self.items.remove(&sender),
            false => self.order.push_back(sender),
        }
        self.len -= 1;
        item
    }

    pub(crate) fn senders(&self) -> Vec<SenderKey> {
        self.order.iter().copied().collect()
    }

    pub(crate) fn take_all(&mut self) -> Vec<T> {
        std::iter::from_fn(|| self.pop()).collect()
    }
}
