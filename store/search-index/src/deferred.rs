//! Extraction of messages with cold parts. It has its own job, so that neither new mail nor a search
//! waits for another node or the tier.
//!
//! The text comes from another replica's index. If every voter that extracts lacks it, the one with
//! the lowest node ID downloads the parts, and the others copy its result.

use std::{collections::BTreeMap, io, time::Duration};

use futures::future::BoxFuture;
use mailrook_types::{BlobHash, MessageId};
use parking_lot::Mutex;
use roaring::RoaringTreemap;
use tokio::time::Instant;

use crate::{
    Content, WordIndex,
    extraction::{BATCH_BYTES, BATCH_MESSAGES_MAX, Extracted, Source, store, text_bytes},
    host::blocking,
    indexer::{ActivityMonitor, PAUSE_MAX, URGENT_PAUSE_PER_WORK},
    word_index::AccountKey,
    work_queue::WorkQueue,
};

/// Limits of the delay between attempts, which grows with the time that an account has waited.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(5);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(600);

/// Time after which a replica stops waiting for others, and downloads. It outlasts a weekend's outage.
const REPLICA_WAIT_MAX: Duration = Duration::from_secs(3 * 86_400);

/// Time after which a batch starts no further download.
const DOWNLOAD_TIME: Duration = Duration::from_secs(5);

type Results = Vec<(u64, io::Result<Extracted>)>;

/// Messages whose extraction has met a cold part. After a restart, it meets them again.
#[derive(Default)]
pub(crate) struct DeferredMessages {
    accounts: Mutex<BTreeMap<AccountKey, DeferredAccount>>,
    pub(crate) queue: WorkQueue,
}

struct DeferredAccount {
    ids: RoaringTreemap,
    /// First ID that the current pass has not tried.
    cursor: u64,
    since: Instant,
}

impl DeferredMessages {
    pub(crate) fn add(&self, key: AccountKey, id: u64) {
        let new =
            || DeferredAccount { ids: RoaringTreemap::new(), cursor: 0, since: Instant::now() };
        self.accounts.lock().entry(key).or_insert_with(new).ids.insert(id);
        self.queue.add(key);
    }

    pub(crate) fn ids(&self, key: AccountKey) -> RoaringTreemap {
        self.accounts.lock().get(&key).map(|account| account.ids.clone()).unwrap_or_default()
    }

    /// Forgets the messages in `done`. Returns the next batch, which is empty at the end of a pass,
    /// and the time that the account has waited; `None` if no message is left.
    fn next_batch(&self, key: AccountKey, done: &RoaringTreemap) -> Option<(Vec<u64>, Duration)> {
        let mut accounts = self.accounts.lock();
        let account = accounts.get_mut(&key)?;
        account.ids -= done;
        if account.ids.is_empty() {
            accounts.remove(&key);
            return None;
        }
        let untried = account.ids.iter().filter(|id| *id >= account.cursor);
        Some((untried.take(BATCH_MESSAGES_MAX).collect(), account.since.elapsed()))
    }

    fn set_cursor(&self, key: AccountKey, cursor: u64) {
        self.accounts.lock().entry(key).and_modify(|account| account.cursor = cursor);
    }
}

impl WordIndex {
    /// Indexes the documents of messages with cold parts. Never returns.
    pub fn run_deferred(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let queue = &self.0.deferred.queue;
            let mut activity = ActivityMonitor::new(&*self.0.host);
            loop {
                let key = queue.next(&[], || false).await;
                let started = Instant::now();
                match self.deferred_step(key).await {
                    Ok(Some(delay)) => queue.schedule(key, delay),
                    Ok(None) => {}
                    // The other jobs and the replica report such failures.
                    Err(_) => queue.schedule(key, PAUSE_MAX),
                }
                activity.pause((started.elapsed() * URGENT_PAUSE_PER_WORK).min(PAUSE_MAX)).await;
            }
        })
    }

    /// Tries one batch. Returns the delay before the account's next step, if it needs one.
    async fn deferred_step(&self, key: AccountKey) -> io::Result<Option<Duration>> {
        let deferred = &self.0.deferred;
        if !self.0.epochs.lock().contains_key(&key.0) {
            deferred.accounts.lock().remove(&key);
            return Ok(None);
        }
        let done = self.with_account(key, |account| {
            account.check_space()?;
            Ok(&account.deferred - &account.unindexed(Content::Attachments))
        });
        let done = done.await?;
        let Some((ids, waited)) = deferred.next_batch(key, &done) else {
            return Ok(None);
        };
        let Some(&last) = ids.last() else {
            deferred.set_cursor(key, 0);
            return Ok(Some((waited / 4).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX)));
        };
        let (mut results, is_downloader) = self.copy_texts(key, ids.clone()).await?;
        let mut delay = Duration::ZERO;
        if results.is_empty() && (is_downloader || waited >= REPLICA_WAIT_MAX) {
            let (started, mut bytes) = (Instant::now(), 0);
            for id in ids {
                deferred.set_cursor(key, id + 1);
                // The tier's reader reports its own failures.
                let Ok(extracted) = self.extract_message(key, id, Source::ReplicaAndTier).await
                else {
                    delay = RETRY_DELAY_MIN;
                    break;
                };
                bytes += extracted.as_ref().map_or(0, |(_, texts)| text_bytes(texts));
                results.push((id, Ok(extracted)));
                if bytes >= BATCH_BYTES || started.elapsed() >= DOWNLOAD_TIME {
                    break;
                }
            }
        } else if results.is_empty() {
            deferred.set_cursor(key, last + 1);
        }
        if !results.is_empty() {
            self.write(key, move |account| store(account, &results)).await?;
            // That job merges the segments.
            self.0.queues[Content::Attachments as usize].add(key);
        }
        Ok(Some(delay))
    }

    /// Returns the results that need no download, and true if it is for this node to download.
    async fn copy_texts(&self, key: AccountKey, ids: Vec<u64>) -> io::Result<(Results, bool)> {
        let replica = self.replica(key.0);
        let read = blocking(move || {
            let (mut wanted, mut results) = (Vec::<(MessageId, BlobHash)>::new(), Vec::new());
            for id in ids {
                match replica.message(key.1, id) {
                    Ok(Some((hash, ..))) => wanted.push((MessageId(id), hash)),
                    purged_or_failed => results.push((id, purged_or_failed.map(|_| None))),
                }
            }
            Ok((wanted, results))
        });
        let (wanted, mut results) = read.await?;
        let (own, voters) = (self.0.host.node_id(), self.0.host.voters(key.0));
        let mut is_downloader = voters.contains(&own);
        for node in voters {
            if node != own
                && results.is_empty()
                && let Some(reply) = self.0.host.extracted_texts(node, key, wanted.clone()).await
            {
                is_downloader &= own < node && !reply.is_empty();
                for (&(id, hash), texts) in wanted.iter().zip(reply) {
                    results.extend(texts.map(|texts| (id.0, Ok(Some((hash, texts))))));
                }
            }
        }
        Ok((results, is_downloader))
    }
}
