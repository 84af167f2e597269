//! In-memory copy of a Bayes model, kept current by following the model's journal.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, TryStreamExt, future::try_join, stream};
use mailrook_shared_state::{Change, Swap};
use mailrook_store_api::{SharedTables, StoreError};
use parking_lot::{Mutex, RwLock};
use rand::random;
use tokio::time::{Instant, timeout_at};

use crate::{
    counts::{CountsDelta, ModelCounts},
    fitting::Fitting,
    rows::{JOURNAL, JournalEntry, ModelRoot, PAGES, ROOTS, SAMPLE_PAGES, decode_entry, load_page},
    samples::{Sample, SampleSet},
    scope::ModelScope,
};

/// Age at which the site model is refreshed before its next use, and personal models while the site
/// is being trained. Training reaches other front ends within this time. An idle site causes no reads.
pub(crate) const PROMPT_REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Age at which every cached model is refreshed before its next use.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum time that a message waits for a refresh. Loading a large model continues in the
/// background.
pub const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

/// Backoff after a failed refresh, so that not every message waits for an unreachable store.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Maximum number of journal entries read concurrently.
const READ_AHEAD: usize = 16;

/// Maximum attempts to write a change whose response was lost. Each can take the store's full
/// timeout.
const UPDATE_ATTEMPTS_MAX: usize = 3;

/// Maximum number of entries waiting to be written; at most 16 MB.
const UNWRITTEN_MAX: usize = 64;

/// Maximum number of reads without progress, as when the snapshot is replaced during the read.
const FRUITLESS_READS_MAX: usize = 5;

/// In-memory copy of one model.
pub(crate) struct ModelCopy {
    pub(crate) scope: ModelScope,
    pub(crate) shared: Arc<dyn SharedTables>,
    pub(crate) counts: RwLock<ModelCounts>,
    /// Changed only by [`ModelCopy::edit_samples`].
    pub(crate) samples: RwLock<SampleSet>,
    pub(crate) fitting: Fitting,
    /// Locked while reading the journal or writing to it.
    pub(crate) position: tokio::sync::Mutex<JournalPosition>,
    refresh_times: Mutex<RefreshTimes>,
}

/// Position of a cached model in the model's journal.
#[derive(Default)]
pub(crate) struct JournalPosition {
    pub(crate) root: ModelRoot,
    /// Encoded [`ModelRoot`], as stored in the table.
    pub(crate) root_row: Option<Vec<u8>>,
    /// Number of the next journal entry; all earlier entries have been applied to the cached model.
    pub(crate) next: u64,
    /// Approximate number of counts changed by journal entries since the snapshot.
    pub(crate) changed_counts: usize,
    /// Entries not written yet, because the store did not reply.
    unwritten: Vec<UnwrittenEntry>,
}

/// Journal entry that must be written exactly once.
struct UnwrittenEntry {
    entry: JournalEntry,
    /// True if an earlier attempt may have written the entry at the current journal position.
    may_be_written: bool,
}

/// Times of the last refreshes.
#[derive(Clone, Copy, Default)]
struct RefreshTimes {
    /// Start of the last successful refresh.
    succeeded: Option<Instant>,
    failed: Option<Instant>,
    /// Start of the refresh in progress.
    started: Option<Instant>,
}

impl RefreshTimes {
    fn is_refresh_due(&self, interval: Duration) -> bool {
        let within = |at: Option<Instant>, span| at.is_some_and(|at| at.elapsed() < span);
        !within(self.succeeded, interval) && !within(self.failed, RETRY_DELAY)
    }
}

impl ModelCopy {
    pub(crate) fn new(scope: ModelScope, shared: Arc<dyn SharedTables>) -> Arc<ModelCopy> {
        Arc::new(ModelCopy {
            scope,
            shared,
            counts: RwLock::default(),
            samples: RwLock::default(),
            fitting: Fitting::default(),
            position: tokio::sync::Mutex::default(),
            refresh_times: Mutex::default(),
        })
    }

    /// Memory used, in bytes.
    pub(crate) fn memory(&self) -> usize {
        let counts = self.counts.read().memory();
        let samples = self.samples.read().memory();
        counts + samples + self.fitting.regression().memory()
    }

    /// True if much of the training exists only as counts.
    pub(crate) fn needs_counts(&self) -> bool {
        let messages = self.counts.read().messages();
        self.samples.read().lacks_much_of(messages)
    }

    /// Refreshes the cached model if it is older than `interval`, and returns its age. `None` if it
    /// has never been loaded. The refresh continues after `deadline`.
    pub(crate) async fn refresh_if_due(
        self: &Arc<ModelCopy>,
        interval: Duration,
        deadline: Instant,
    ) -> Option<Duration> {
        let looked = *self.refresh_times.lock();
        let somebody_does = looked.succeeded.is_some() && self.position.try_lock().is_err();
        // After a quiet time the copy may be far behind, so all messages wait for its refresh.
        let joins = || {
            looked.is_refresh_due(2 * interval)
                && looked.started.is_some_and(|at| at.elapsed() < REFRESH_TIMEOUT)
        };
        if looked.is_refresh_due(interval) && (!somebody_does || joins()) {
            self.refresh_times.lock().started.get_or_insert_with(Instant::now);
            let copy = Arc::clone(self);
            // Spawn a task, so that the refresh continues after the caller stops waiting.
            let refreshed = tokio::spawn(async move { copy.refresh(interval).await });
            if timeout_at(deadline, refreshed).await.is_err() {
                tracing::debug!(scope = ?self.scope, "loading the Bayes model is slow; classifying without the latest changes");
            }
        }
        let current = self.refresh_times.lock().succeeded;
        current.map(|current| current.elapsed())
    }

    async fn refresh(self: Arc<ModelCopy>, interval: Duration) {
        let mut position = self.position.lock().await;
        if !self.refresh_times.lock().is_refresh_due(interval) {
            return;
        }
        if let Err(error) = self.write_pending(&mut position).await {
            tracing::warn!(%error, scope = ?self.scope, "cannot refresh the Bayes model; using the cached version");
            self.refresh_times.lock().failed = Some(Instant::now());
            return;
        }
        if self.is_compaction_due(&position) {
            drop(position);
            tokio::spawn(async move { self.compact_if_due().await });
        }
    }

    /// Reads the model's root row and all new journal entries.
    pub(crate) async fn catch_up(&self, position: &mut JournalPosition) -> Result<(), StoreError> {
        let mut ahead = 1;
        let mut fruitless = 0;
        while fruitless < FRUITLESS_READS_MAX {
            let begun = Instant::now();
            let root_key = self.scope.root_key();
            let root = ROOTS.read(&*self.shared, &root_key);
            let (root, rows) = try_join(root, self.read_journal(position.next, ahead)).await?;
            let (root, root_row) = (root.value.unwrap_or_default(), root.stored);
            ahead = READ_AHEAD.min(ahead * 4); // Most copies are only an entry or two behind.
            let has_expired = root_row.is_none() && position.root_row.is_some();
            let is_other = root.rewrite_count != position.root.rewrite_count || has_expired;
            // An older release has compacted the journal. All nodes must lose the same samples.
            let lost_samples = root.snapshot != position.root.snapshot && root.samples.pages == 0;
            if is_other || lost_samples || root.compacted_until > position.next {
                match self.read_snapshot(&root).await? {
                    Some((counts, samples)) => {
                        self.edit_samples(|set| *set = samples);
                        *self.counts.write() = counts;
                        (position.next, position.changed_counts) = (root.compacted_until, 0);
                        (position.root, position.root_row) = (root, root_row);
                        // The snapshot may already include an in-doubt entry. Losing it is better
                        // than counting it twice.
                        position.unwritten.retain(|unwritten| !unwritten.may_be_written);
                    }
                    None => fruitless += 1,
                }
                continue;
            }
            if root.snapshot != position.root.snapshot {
                position.changed_counts = 0;
            }
            (position.root, position.root_row) = (root, root_row);
            fruitless += 1;
            for row in rows {
                let Some(row) = row else {
                    *self.refresh_times.lock() =
                        RefreshTimes { succeeded: Some(begun), ..RefreshTimes::default() };
                    return Ok(());
                };
                if row.is_empty() {
                    // The entry was compacted after the root was read.
                    break;
                }
                self.apply_entry(position, &decode_entry(&row)?);
                fruitless = 0;
            }
        }
        let text = "the Bayes model is changing faster than it can be read";
        Err(StoreError::Unavailable(text.to_owned()))
    }

    /// Reads a snapshot. `None` if it is being deleted because there is a newer one.
    async fn read_snapshot(
        &self,
        root: &ModelRoot,
    ) -> Result<Option<(ModelCounts, SampleSet)>, StoreError> {
        let pages = (0..root.pages).map(|page| async move {
            let key = self.scope.page_key(root.snapshot, page);
            PAGES.get(&*self.shared, &key).await
        });
        let mut pages = stream::iter(pages).buffered(READ_AHEAD);
        let mut counts = ModelCounts::with_capacity(root.messages, root.tokens as usize);
        while let Some(page) = pages.try_next().await? {
            let Some(page) = page else {
                return Ok(None);
            };
            load_page(page, &mut counts)?;
        }
        let mut samples = SampleSet::default();
        (samples.spam.evicted, samples.ham.evicted) = root.samples.evicted;
        let pages = (0..root.samples.pages).map(|page| async move {
            let key = self.scope.sample_page_key(root.snapshot, page);
            SAMPLE_PAGES.get(&*self.shared, &key).await
        });
        let mut pages = stream::iter(pages).buffered(READ_AHEAD);
        while let Some(page) = pages.try_next().await? {
            let Some(page) = page else {
                return Ok(None);
            };
            page.into_iter().for_each(|sample| samples.push(sample));
        }
        Ok(Some((counts, samples)))
    }

    /// Reads `count` consecutive journal entries; missing ones are `None`.
    async fn read_journal(
        &self,
        next: u64,
        count: usize,
    ) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        let numbers = next..next.saturating_add(count as u64);
        let rows = numbers.map(|number| async move {
            let key = self.scope.journal_key(number);
            JOURNAL.get(&*self.shared, &key).await
        });
        stream::iter(rows).buffered(READ_AHEAD).try_collect().await
    }

    /// Applies the next journal entry.
    fn apply_entry(&self, position: &mut JournalPosition, entry: &JournalEntry) {
        self.edit_samples(|set| {
            for sample in &entry.samples {
                set.apply(sample, self.scope.sample_tokens_max());
            }
        });
        self.counts.write().add(&entry.change);
        position.next += 1;
        position.changed_counts += entry.change.len();
        position.unwritten.retain(|unwritten| unwritten.entry.id != entry.id);
    }

    /// Appends an entry to the journal. If the store does not respond, the entry is retried later
    /// by this process.
    pub(crate) async fn append(
        self: &Arc<ModelCopy>,
        change: CountsDelta,
        samples: Vec<Sample>,
    ) -> Result<(), StoreError> {
        let mut position = self.position.lock().await;
        if position.unwritten.len() >= UNWRITTEN_MAX {
            let text = "too many pending writes to the Bayes model";
            return Err(StoreError::Unavailable(text.to_owned()));
        }
        let id = random();
        position.unwritten.push(UnwrittenEntry {
            entry: JournalEntry { id, change, samples },
            may_be_written: false,
        });
        self.write_pending(&mut position).await?;
        let is_fold_due = self.is_compaction_due(&position);
        drop(position);
        if is_fold_due {
            self.compact_if_due().await;
        }
        Ok(())
    }

    /// Writes the pending entries, after reading those that other processes appended first.
    async fn write_pending(&self, position: &mut JournalPosition) -> Result<(), StoreError> {
        self.catch_up(position).await?;
        while let Some(unwritten) = position.unwritten.first_mut() {
            let was_in_doubt = std::mem::replace(&mut unwritten.may_be_written, true);
            let entry = unwritten.entry.clone();
            let number = position.next;
            let put = || vec![self.scope.put_entry(number, &entry)];
            let is_folded = match self.update(put).await?.swap_remove(0) {
                Swap::Written => {
                    self.apply_entry(position, &entry);
                    continue;
                }
                Swap::Conflict(Some(row)) if !row.is_empty() => {
                    self.apply_entry(position, &decode_entry(&row)?);
                    false
                }
                Swap::Conflict(Some(_)) => true,
                Swap::Conflict(None) => {
                    let text = "a free journal entry of the Bayes model cannot be written";
                    return Err(StoreError::Internal(text.to_owned()));
                }
            };
            if let Some(unwritten) = position.unwritten.first_mut()
                && unwritten.entry.id == entry.id
            {
                // Another process's entry is there, so this one was not written.
                unwritten.may_be_written = is_folded && was_in_doubt;
            }
            if is_folded {
                self.catch_up(position).await?;
            }
        }
        Ok(())
    }

    /// Updates rows of the table. Retries if the response is lost, so each change must be able to
    /// detect that it was already applied.
    pub(crate) async fn update<R>(
        &self,
        changes: impl Fn() -> Vec<Change<R>>,
    ) -> Result<Vec<R>, StoreError> {
        let mut tries = 1;
        loop {
            match Change::apply_all(&*self.shared, changes()).await {
                Err(StoreError::Unavailable(_)) if tries < UPDATE_ATTEMPTS_MAX => tries += 1,
                outcome => return outcome,
            }
        }
    }
}
