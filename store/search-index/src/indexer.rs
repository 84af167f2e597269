//! Background jobs, and the steps that they share with searches.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::BoxFuture;
use mailrook_store_api::budget::{MemoryUse, Reservation, ResourceOwner};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    Content, IndexHost, WordIndex, account_index::AccountIndex, host::REPLICA_ERROR,
    word_index::AccountKey, work_queue::BUSY_BATCH_DELAY,
};

/// Memory for a batch or a merge.
const WRITER_BYTES: u64 = 12 << 20;

/// Ratio of pause to work on a busy node, and the ratio for a searched account or an overdue job.
const PAUSE_PER_WORK: u32 = 50;
pub(crate) const URGENT_PAUSE_PER_WORK: u32 = 4;
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Age at which a backlog is overdue. A node that is never idle must complete its index too.
const OVERDUE_AGE: Duration = Duration::from_secs(3_600);

/// Turns of searched accounts for each turn of another, so that both kinds last about as long.
const SEARCHED_TURNS: u32 = PAUSE_PER_WORK / URGENT_PAUSE_PER_WORK;

/// Time without activity after which a node is idle. It outlasts the gaps in a light load.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// Interval at which a waiting job checks for activity or memory.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Delays before an account is retried, after an error of the index and of its replica.
const RETRY_DELAY: Duration = Duration::from_secs(10);
const REPLICA_RETRY_DELAY: Duration = Duration::from_secs(60);

/// Outcome of a step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// There was nothing to do.
    Idle,
    /// A batch took all pending messages. A merge may be due.
    CaughtUp,
    Unfinished,
}

impl WordIndex {
    /// Indexes one kind of content, one step for each account in turn. Never returns.
    pub fn run(&self, content: Content) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let queue = &self.0.queues[content as usize];
            let mut activity = ActivityMonitor::new(&*self.0.host);
            for turn in (0..=SEARCHED_TURNS).cycle() {
                let searched: Vec<AccountKey> = self.0.searched.lock().keys().copied().collect();
                let preferred: &[AccountKey] = if turn < SEARCHED_TURNS { &searched } else { &[] };
                let key = queue.next(preferred, || activity.is_busy()).await;
                let is_urgent =
                    self.0.searched.lock().contains_key(&key) || queue.backlog_age() >= OVERDUE_AGE;
                let started = Instant::now();
                let result = self.background_step(key, content).await;
                self.record_outcome(key, content, &result);
                let ratio = if is_urgent { URGENT_PAUSE_PER_WORK } else { PAUSE_PER_WORK };
                activity.pause((started.elapsed() * ratio).min(PAUSE_MAX)).await;
                if result.is_err() {
                    sleep(POLL_INTERVAL).await;
                }
            }
        })
    }

    /// Merges some segments, or else indexes one batch.
    pub(crate) async fn background_step(
        &self,
        key: AccountKey,
        content: Content,
    ) -> io::Result<Step> {
        if !self.0.epochs.lock().contains_key(&key.0) {
            return Ok(Step::Idle);
        }
        let has_merged = self
            .write(key, move |account| {
                let has_merged = account.compact(content)?;
                if !has_merged && account.pending(content).is_empty() {
                    account.save_checkpoint();
                }
                Ok(has_merged)
            })
            .await?;
        if has_merged { Ok(Step::Unfinished) } else { self.index_step(key, content).await }
    }

    /// Indexes one batch.
    pub(crate) async fn index_step(&self, key: AccountKey, content: Content) -> io::Result<Step> {
        if content == Content::Attachments {
            return self.extract_batch(key).await;
        }
        let step = self.write(key, |account| match account.pending(Content::Words).is_empty() {
            true => Ok((0, Step::Idle)),
            false => Ok((account.index_words()?, account.batch_outcome(Content::Words))),
        });
        let (count, step) = step.await?;
        self.0.indexed_messages.fetch_add(count, Ordering::Relaxed);
        Ok(step)
    }

    /// Like [`WordIndex::with_account`], with the memory to write a segment.
    pub(crate) async fn write<T: Send + 'static>(
        &self,
        key: AccountKey,
        run: impl Fn(&mut AccountIndex) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let permit = Arc::clone(&self.0.writers).acquire_owned().await;
        let held = (
            permit.map_err(io::Error::other)?,
            self.reserve(MemoryUse::Search, WRITER_BYTES).await?,
        );
        self.with_account(key, move |account| {
            let _held = &held;
            run(account)
        })
        .await
    }

    /// Polls for memory. A waiting request would delay deliveries, and could evict an upload.
    pub(crate) async fn reserve(
        &self,
        memory_use: MemoryUse,
        bytes: u64,
    ) -> io::Result<Reservation> {
        let pool = self.0.host.memory_pool();
        let started = Instant::now();
        while started.elapsed() < PAUSE_MAX {
            if let Some(memory) = pool.try_reserve(memory_use, ResourceOwner::Server, bytes) {
                return Ok(memory);
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(io::ErrorKind::OutOfMemory.into())
    }

    fn record_outcome(&self, key: AccountKey, content: Content, result: &io::Result<Step>) {
        let queue = &self.0.queues[content as usize];
        let mut failures = self.0.failures[content as usize].lock();
        let is_first = failures.is_empty();
        let since = failures.remove(&key).map_or_else(Instant::now, |(since, _)| since);
        match result {
            Ok(Step::Idle) => {}
            // An immediate step would give each message that arrives meanwhile its own segment.
            Ok(Step::CaughtUp) => queue.schedule_by_load(key, Duration::ZERO, BUSY_BATCH_DELAY),
            Ok(Step::Unfinished) => queue.schedule(key, Duration::ZERO),
            // A replica reports its own problems.
            Err(error) if error.kind() == REPLICA_ERROR => queue.schedule(key, REPLICA_RETRY_DELAY),
            Err(error) => {
                if is_first {
                    tracing::warn!(%error, "cannot update the word index; will retry");
                }
                failures.insert(key, (since, error.to_string()));
                queue.schedule(key, RETRY_DELAY);
            }
        }
    }
}

/// Tells a busy node from an idle one, by sampling the host's activity counter.
pub(crate) struct ActivityMonitor<'a> {
    host: &'a dyn IndexHost,
    seen: u64,
    busy_until: Instant,
}

impl<'a> ActivityMonitor<'a> {
    pub(crate) fn new(host: &'a dyn IndexHost) -> Self {
        ActivityMonitor { host, seen: host.activity(), busy_until: Instant::now() }
    }

    /// Waits until the node is idle, for at most `limit`.
    pub(crate) async fn pause(&mut self, limit: Duration) {
        let end = Instant::now() + limit;
        while self.is_busy() && Instant::now() < end {
            sleep_until(end.min(Instant::now() + POLL_INTERVAL)).await;
        }
    }

    fn is_busy(&mut self) -> bool {
        let (activity, now) = (self.host.activity(), Instant::now());
        if activity != self.seen {
            (self.seen, self.busy_until) = (activity, now + QUIET_TIME);
        }
        now < self.busy_until
    }
}
