//! The process's search index: a cache of [`IndexSegment`]s, filled by the searches that use it.
//!
//! Nothing invalidates a segment. A mailbox ID and a UID always identify the same message text, on
//! any shard, and the caller supplies the set of existing messages.

mod dump;

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::future::try_join_all;
use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::{Cache, EvictionPolicy};
use mailrook_search::{IndexSegment, SearchSignature, SegmentUids, SignatureSource, TextQuery};
use mailrook_types::{AccountId, MailboxId, Uid, UidSet};
use tokio::{sync::Semaphore, task};

pub use self::dump::SearchIndexDump;
use crate::{Mailstore, StoreError};

/// Idle time after which a segment is evicted. It is long enough for a segment to survive the
/// night.
const IDLE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Factor by which a single segment may exceed the capacity. A full one outweighs the smallest index,
/// and every search would otherwise build and discard it.
const OVERSIZE_FACTOR: u64 = 8;

/// Minimum number of messages added to a segment at once, because each addition copies the segment.
/// A smaller number is scanned instead, which takes about 0.1 ms.
const ADDED_MIN: u32 = 32;

/// Maximum number of segments under construction, each of which holds its signatures twice.
const BUILDS_MAX: usize = 4;

/// Number of signatures or details per read.
const READ_PAGE: u32 = 512;

/// Number of messages whose pages are read in sequence. A full segment has four such runs, which
/// the store reads on different threads.
const READ_RUN: usize = 1_024;

/// Number of text lookups in segments (about a millisecond) before the search yields to other
/// tasks.
const LOOKUPS_PER_TURN: usize = 256;

type SegmentKey = (AccountId, MailboxId, u32);

/// Cached value. It repeats its key, because the cache lists only values.
type KeyedSegment = (SegmentKey, Arc<IndexSegment>);

/// Search index of bounded size, shared by IMAP and JMAP.
#[derive(Debug)]
pub struct SearchIndex {
    segments: Cache<SegmentKey, KeyedSegment>,
    /// A search stops building segments once those that it has used reach this size. A search of a
    /// larger mailbox would otherwise evict its own segments, and rebuild all of them every time.
    search_bytes_max: usize,
    builds: Semaphore,
}

impl SearchIndex {
    /// Creates an empty index. With a capacity of zero, every search is a scan.
    pub fn new(capacity_bytes: usize) -> SearchIndex {
        let weight = |_: &_, (_, segment): &KeyedSegment| {
            u32::try_from(segment.memory_bytes()).unwrap_or(u32::MAX)
        };
        let segments = Cache::builder()
            .max_capacity(capacity_bytes as u64)
            .max_entry_weight(OVERSIZE_FACTOR.saturating_mul(capacity_bytes as u64))
            .weigher(weight)
            .eviction_policy(EvictionPolicy::Lru)
            .time_to_idle(IDLE_MAX);
        SearchIndex {
            segments: segments.build(),
            search_bytes_max: capacity_bytes / 8 * 7,
            builds: Semaphore::new(BUILDS_MAX),
        }
    }

    /// Memory used by the segments in bytes.
    pub fn memory_bytes(&self) -> u64 {
        self.segments.weighted_size()
    }
}

impl Default for SearchIndex {
    fn default() -> SearchIndex {
        SearchIndex::new(MemoryShare::SearchIndex.as_usize())
    }
}

/// Filter for one search, which drops the candidate messages that the index rules out.
pub struct CandidateFilter<'s> {
    store: &'s dyn Mailstore,
    account: AccountId,
    query: TextQuery<'s>,
    /// Sizes of the segments used so far.
    used: HashMap<SegmentKey, usize>,
    used_bytes: usize,
    /// Number of lookups since the task last yielded.
    lookups: usize,
}

impl<'s> CandidateFilter<'s> {
    /// Creates the filter for a search in an account.
    pub fn new(store: &'s dyn Mailstore, account: AccountId, query: TextQuery<'s>) -> Self {
        CandidateFilter { store, account, query, used: HashMap::new(), used_bytes: 0, lookups: 0 }
    }

    /// Removes messages that cannot match, after indexing those that the segment lacks.
    pub async fn narrow(
        &mut self,
        mailbox: MailboxId,
        uids: &mut SegmentUids,
    ) -> Result<(), StoreError> {
        let key = (self.account, mailbox, uids.segment());
        if let Some(segment) = self.load_segment(key, uids).await? {
            self.query.narrow(&segment, uids);
            let bytes = segment.memory_bytes();
            self.used_bytes += bytes;
            self.used_bytes -= self.used.insert(key, bytes).unwrap_or(0);
        }
        self.lookups += self.query.lookups(SignatureSource::Message);
        if self.lookups >= LOOKUPS_PER_TURN {
            self.lookups = 0;
            task::yield_now().await;
        }
        Ok(())
    }

    /// Like [`CandidateFilter::narrow`], for messages of any mailboxes. Keeps their order.
    pub async fn retain<T>(
        &mut self,
        messages: &mut Vec<T>,
        location: impl Fn(&T) -> (MailboxId, Uid),
    ) -> Result<(), StoreError> {
        let mut sorted: Vec<_> = messages.iter().map(location).zip(0_usize..).collect();
        sorted.sort_unstable();
        let mut may_match = vec![true; messages.len()];
        let mut rest = &sorted[..];
        while let Some(&((mailbox, first), _)) = rest.first() {
            let end = (mailbox, *SegmentUids::span_of(first).end());
            let len = rest.partition_point(|((mailbox, uid), _)| (*mailbox, uid.get()) <= end);
            let (of_segment, later) = rest.split_at(len);
            let mut uids = SegmentUids::empty_at(first);
            of_segment.iter().for_each(|((_, uid), _)| uids.insert(*uid));
            self.narrow(mailbox, &mut uids).await?;
            for ((_, uid), at) in of_segment {
                may_match[*at] = uids.contains(*uid);
            }
            rest = later;
        }
        let mut may_match = may_match.into_iter();
        messages.retain(|_| may_match.next() == Some(true));
        Ok(())
    }

    /// Returns the cached segment, extended to `uids` if the limits allow it.
    async fn load_segment(
        &self,
        key: SegmentKey,
        uids: &SegmentUids,
    ) -> Result<Option<Arc<IndexSegment>>, StoreError> {
        let index = self.store.search_index();
        let mut cached = index.segments.get(&key).map(|(_, segment)| segment);
        for source in SignatureSource::ALL {
            if self.query.lookups(source) == 0 || self.used_bytes >= index.search_bytes_max {
                continue;
            }
            let missing = match &cached {
                Some(segment) => segment.missing(source, uids),
                None => uids.clone(),
            };
            if missing.count() < ADDED_MIN {
                continue;
            }
            // Scan rather than wait: the other builds may be reading from an unavailable shard.
            let Ok(_permit) = index.builds.try_acquire() else {
                break;
            };
            let missing: Vec<Uid> = missing.iter().collect();
            let mut reads = Vec::new();
            for run in missing.chunks(READ_RUN) {
                reads.push(self.read_signatures(key.1, source, run));
            }
            let runs = try_join_all(reads).await?;
            let signatures: Vec<_> = runs.into_iter().flatten().collect();
            let mut segment = cached.unwrap_or_else(|| Arc::new(IndexSegment::new(uids)));
            let len = signatures.iter().map(|(_, signature)| signature.len()).sum();
            let pool = self.store.bulk_pool();
            let build = pool.run(self.account, len, move || {
                Arc::make_mut(&mut segment).add(source, &signatures);
                segment
            });
            let segment = build.await?;
            // This may overwrite a concurrent search's additions, which the next search repeats.
            index.segments.insert(key, (key, Arc::clone(&segment)));
            index.segments.run_pending_tasks();
            cached = Some(segment);
        }
        Ok(cached)
    }

    /// Reads the signatures of the messages in `uids` that still exist. `uids` must be in ascending
    /// order.
    async fn read_signatures(
        &self,
        mailbox: MailboxId,
        source: SignatureSource,
        mut uids: &[Uid],
    ) -> Result<Vec<(Uid, Vec<u8>)>, StoreError> {
        let (store, account) = (self.store, self.account);
        let mut signatures = Vec::with_capacity(uids.len());
        while !uids.is_empty() {
            let page: UidSet = uids.iter().copied().take(READ_PAGE as usize).collect();
            let mut last = page.last();
            match source {
                SignatureSource::Message => {
                    let found = store.signatures(account, mailbox, page, READ_PAGE).await?;
                    signatures.extend(found.unwrap_or_default());
                }
                SignatureSource::Prefix => {
                    let found = store.details(account, mailbox, page, READ_PAGE).await?;
                    for detail in found.unwrap_or_default() {
                        // Large details shorten the page.
                        last = Some(detail.uid);
                        let signature = SearchSignature::of_prefix(&detail.prefix);
                        signatures.push((detail.uid, signature.as_bytes().to_vec()));
                    }
                }
            }
            uids = &uids[uids.partition_point(|uid| Some(*uid) <= last)..];
            task::yield_now().await;
        }
        Ok(signatures)
    }
}
