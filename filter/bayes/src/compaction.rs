//! Compaction: writes a model's counts and samples as a snapshot that replaces the journal so far.
//!
//! A snapshot has a random ID and takes effect when the root points to it. Concurrent compactions
//! are safe: one root wins, and the other snapshot is deleted.

use std::sync::Arc;

use mailrook_filter_tokens::TokenHash;
use mailrook_store_api::StoreError;
use mailrook_supervisor::meter_blocking;
use mailrook_types::Timestamp;
use rand::random;

use crate::{
    counts::{ModelCounts, TokenCount},
    model_copy::{JournalPosition, ModelCopy},
    rows::{
        ModelRoot, PAGE_TOKENS, RETENTION, ROOTS, SAMPLE_PAGES, SNAPSHOT_AGE_MAX, SnapshotSamples,
        expiry,
    },
    samples::{Sample, SampleSet},
};

/// Minimum journal size worth compacting, in changed token counts. 20,000 of them (100 KB) are
/// quick to read.
const CHANGED_COUNTS_MIN: usize = 20_000;

/// Snapshot pages written per table update: about 200 KB, a reasonable size for a Raft log entry.
const PAGES_PER_UPDATE: usize = 4;

/// Rows deleted per table update. Each deletion takes 40 bytes.
const ROWS_PER_UPDATE: usize = 500;

/// Maximum attempts to replace a model's root row during a reset, in case of concurrent changes.
const FORGET_ATTEMPTS_MAX: usize = 5;

/// Token counts prepared for writing as a snapshot.
struct PreparedSnapshot {
    /// The halved counts, if the limits were exceeded.
    halved: Option<ModelCounts>,
    messages: (i32, i32),
    tokens: Vec<(TokenHash, TokenCount)>,
}

impl ModelCopy {
    /// True if the journal has grown to the size of the snapshot or has too many entries, or if the snapshot might soon
    /// expire.
    pub(crate) fn is_compaction_due(&self, position: &JournalPosition) -> bool {
        let root = &position.root;
        let rows = position.next.saturating_sub(root.compacted_until);
        // Write the first snapshot immediately, because its age is needed later.
        let is_old = Timestamp::now().distance(root.made) > SNAPSHOT_AGE_MAX;
        (is_old && position.next > 0)
            || rows >= self.scope.journal_entries_max()
            || position.changed_counts >= CHANGED_COUNTS_MIN.max(root.tokens as usize)
    }

    /// Compacts the journal if that is due and no other process is compacting it.
    pub(crate) async fn compact_if_due(self: &Arc<ModelCopy>) {
        if let Err(error) = self.try_compact().await {
            tracing::warn!(%error, scope = ?self.scope, "cannot compact the journal of the Bayes model; will retry later");
        }
    }

    async fn try_compact(&self) -> Result<(), StoreError> {
        let mut position = self.position.lock().await;
        self.catch_up(&mut position).await?;
        if !self.is_compaction_due(&position) {
            return Ok(());
        }
        let locked = self.scope.lock_compaction().apply(&*self.shared).await?;
        if !locked.is_written() {
            return Ok(());
        }
        let result = self.compact(&mut position).await;
        // If this fails, the lock expires on its own.
        self.scope.unlock_compaction().apply(&*self.shared).await?;
        result
    }

    async fn compact(&self, position: &mut JournalPosition) -> Result<(), StoreError> {
        let counts = self.counts.read().clone();
        let (tokens_max, round) = (self.scope.tokens_max(), position.root.rewrite_count);
        let prepare = move || prepare_snapshot(counts, tokens_max, round);
        let prepared = tokio::task::spawn_blocking(|| meter_blocking("spam-model", prepare)).await;
        let prepared = prepared.map_err(|error| StoreError::Internal(error.to_string()))?;
        let pages: Vec<_> = prepared.tokens.chunks(PAGE_TOKENS).collect();
        let snapshot = random();
        let samples = self.write_samples(snapshot).await?;
        let root = ModelRoot {
            snapshot,
            samples,
            pages: pages.len() as u32,
            tokens: prepared.tokens.len() as u32,
            messages: prepared.messages,
            compacted_until: position.next,
            rewrite_count: position.root.rewrite_count + u32::from(prepared.halved.is_some()),
            reset_count: position.root.reset_count,
            made: Timestamp::now(),
        };
        for (at, some) in pages.chunks(PAGES_PER_UPDATE).enumerate() {
            let first = at * PAGES_PER_UPDATE;
            let put = |(at, tokens): (usize, &&[(TokenHash, TokenCount)])| {
                self.scope.put_page(root.snapshot, (first + at) as u32, tokens)
            };
            self.update(|| some.iter().enumerate().map(put).collect()).await?;
        }
        let Some(old) = self.replace_root(position, root).await? else {
            return self.delete_pages(&root).await;
        };
        if let Some(halved) = prepared.halved {
            *self.counts.write() = halved;
        }
        self.delete_obsolete(&old, &root).await
    }

    /// Writes the samples of a snapshot, one page per table update.
    async fn write_samples(&self, snapshot: u64) -> Result<SnapshotSamples, StoreError> {
        let set = self.samples.read().clone();
        let pages = sample_pages(&set);
        for (number, page) in pages.iter().enumerate() {
            let key = self.scope.sample_page_key(snapshot, number as u32);
            self.update(|| vec![SAMPLE_PAGES.put(&key, page, expiry(RETENTION))]).await?;
        }
        Ok(SnapshotSamples {
            pages: pages.len() as u32,
            evicted: (set.spam.evicted, set.ham.evicted),
        })
    }

    /// Replaces the model's root row and returns the old root. Returns `None` if the row changed
    /// concurrently.
    async fn replace_root(
        &self,
        position: &mut JournalPosition,
        root: ModelRoot,
    ) -> Result<Option<ModelRoot>, StoreError> {
        let put = self.scope.put_root(position.root_row.clone(), &root);
        if !put.apply(&*self.shared).await?.is_written() {
            return Ok(None);
        }
        position.root_row = Some(ROOTS.encode(&root));
        position.changed_counts = 0;
        Ok(Some(std::mem::replace(&mut position.root, root)))
    }

    /// Deletes the journal entries and snapshot pages that only the old model root referenced.
    async fn delete_obsolete(&self, old: &ModelRoot, root: &ModelRoot) -> Result<(), StoreError> {
        let numbers = Vec::from_iter(old.compacted_until..root.compacted_until);
        for some in numbers.chunks(ROWS_PER_UPDATE) {
            let clear = |number: &u64| self.scope.clear_entry(*number);
            self.update(|| some.iter().map(clear).collect()).await?;
        }
        self.delete_pages(old).await
    }

    /// Deletes a snapshot's pages.
    async fn delete_pages(&self, root: &ModelRoot) -> Result<(), StoreError> {
        let pages = Vec::from_iter(0..root.pages);
        for some in pages.chunks(ROWS_PER_UPDATE) {
            let delete = |page: &u32| self.scope.delete_page(root.snapshot, *page);
            self.update(|| some.iter().map(delete).collect()).await?;
        }
        if root.samples.pages > 0 {
            let delete =
                |page: u32| SAMPLE_PAGES.delete(&self.scope.sample_page_key(root.snapshot, page));
            self.update(|| (0..root.samples.pages).map(delete).collect()).await?;
        }
        Ok(())
    }

    /// Resets the model, including the records of trained messages.
    pub(crate) async fn forget(&self) -> Result<(), StoreError> {
        let mut position = self.position.lock().await;
        // Not `Table::update`: each attempt must first read the journal.
        for _ in 0..FORGET_ATTEMPTS_MAX {
            self.catch_up(&mut position).await?;
            let root = ModelRoot {
                compacted_until: position.next,
                rewrite_count: position.root.rewrite_count + 1,
                reset_count: position.root.reset_count + 1,
                made: Timestamp::now(),
                ..ModelRoot::default()
            };
            if let Some(old) = self.replace_root(&mut position, root).await? {
                *self.counts.write() = ModelCounts::default();
                self.edit_samples(|set| *set = SampleSet::default());
                return self.delete_obsolete(&old, &root).await;
            }
        }
        let text = "the Bayes model is being modified concurrently";
        Err(StoreError::Unavailable(text.to_owned()))
    }
}

fn sample_pages(set: &SampleSet) -> Vec<Vec<Sample>> {
    let mut pages: Vec<Vec<Sample>> = Vec::new();
    let mut tokens = 0;
    for sample in set.iter() {
        tokens += sample.tokens.len();
        match pages.last_mut() {
            Some(page) if tokens <= PAGES_PER_UPDATE * PAGE_TOKENS => page.push(sample.clone()),
            _ => {
                pages.push(vec![sample.clone()]);
                tokens = sample.tokens.len();
            }
        }
    }
    pages
}

/// Sorts the counts, after halving them if they exceed the limits.
fn prepare_snapshot(mut counts: ModelCounts, tokens_max: usize, round: u32) -> PreparedSnapshot {
    let mut was_halved = false;
    while counts.exceeds_limits(tokens_max) {
        counts.halve(round);
        was_halved = true;
    }
    PreparedSnapshot {
        messages: counts.messages(),
        tokens: counts.sorted(),
        halved: was_halved.then_some(counts),
    }
}
