//! Last stage of a scan: searches the raw data of a message.
//!
//! Only the headers and the searchable parts are read, so a message with a video attachment costs a
//! few kilobytes.

use std::{ops::Range, sync::Arc};

use futures::stream::{FuturesOrdered, StreamExt};
use mailrook_budget::{MemoryUse, Reservation, ResourceOwner};
use mailrook_mime::{header_range, limits::SEARCHED_HEADER_BYTES_MAX};
use mailrook_search::{MatchResult, MessageMatcher, SearchedParts};
use mailrook_shard::EmailDetail;
use mailrook_store_api::{BODY_READ_MAX, Mailstore, ParsedMessageDetail, StoreError};
use mailrook_types::{AccountId, BlobHash, BodyPart, UidSet};
use tokio::task::yield_now;

use super::{MessageScan, ScanCandidate, ScanError, ScanQuery, ScanSource, Verdict};

/// Maximum search cost (message bytes times search strings) that runs inline on an I/O thread: less
/// than a millisecond.
const INLINE_COST_MAX: usize = 16 << 10;

/// Number of concurrent reads of one long text, which share a round trip to another node.
const READS_AT_ONCE: usize = 4;

/// Waits for `len` bytes for searching, sorting or threading an account's mail. The caller must not
/// hold memory while it waits for more.
///
/// # Errors
/// [`ScanError::Overloaded`] if no memory becomes free.
pub async fn reserve_search_memory(
    store: &dyn Mailstore,
    account: AccountId,
    len: usize,
) -> Result<Reservation, ScanError> {
    let (pool, owner) = (store.memory_pool(), ResourceOwner::Account(account.0));
    let reserved = pool.reserve(MemoryUse::Search, owner, len as u64).await;
    reserved.map_err(|_| ScanError::Overloaded)
}

/// Search of the bytes that were read of one message.
struct SearchJob {
    query: Arc<dyn ScanQuery>,
    at: usize,
    results: Box<[MatchResult]>,
    raw: Vec<u8>,
    /// Structure of the bytes in `raw`; `None` if they are only the header.
    structure: Option<BodyPart>,
    _memory: Reservation,
}

/// Result of a [`SearchJob`].
enum SearchJobResult {
    /// True if the message matches.
    Decided(bool),
    /// Test results after a header that did not decide the message.
    Undecided(Box<[MatchResult]>),
}

impl SearchJob {
    /// Runs the tests. This call blocks.
    fn run(&self) -> SearchJobResult {
        let query = &*self.query;
        if let Some(structure) = &self.structure {
            let mut run = |test| {
                (query.text_test(test)).is_some_and(|matcher| matcher.matches(&self.raw, structure))
            };
            return SearchJobResult::Decided(query.evaluate(self.at, &self.results, &mut run));
        }
        let mut results = self.results.clone();
        for (test, matcher) in open_header_tests(query, &self.results) {
            if let Some(holds) = matcher.test_header(&self.raw) {
                results[test] = holds.into();
            }
        }
        match query.decide(self.at, &results) {
            Some(is_match) => SearchJobResult::Decided(is_match),
            None => SearchJobResult::Undecided(results),
        }
    }

    /// Bytes to search, counted once for each search string.
    fn cost(&self) -> usize {
        let tests = match self.structure {
            Some(_) => {
                self.results.iter().filter(|result| **result == MatchResult::Unknown).count()
            }
            None => open_header_tests(&*self.query, &self.results).count(),
        };
        self.raw.len() * tests
    }
}

/// Returns the undecided tests that depend only on a header field.
fn open_header_tests<'a>(
    query: &'a dyn ScanQuery,
    results: &'a [MatchResult],
) -> impl Iterator<Item = (usize, &'a MessageMatcher)> {
    let open = (0..results.len()).filter(|test| results[*test] == MatchResult::Unknown);
    open.filter_map(|test| Some((test, query.text_test(test)?)))
        .filter(|(_, matcher)| matcher.is_for_header())
}

impl MessageScan<'_> {
    /// Decides a message by its text.
    pub(super) async fn test_text(
        &self,
        candidate: ScanCandidate,
        stored: EmailDetail,
        detail: ParsedMessageDetail,
    ) -> Verdict {
        let is_match = match self.search(&candidate, &stored, detail.structure).await {
            // In a slow search, the message may have been removed so long ago that its body is gone.
            Err(error @ ScanError::Store(StoreError::Internal(_))) => {
                match self.has_vanished(&candidate).await {
                    Ok(true) => Ok(false),
                    Ok(false) => Err(error),
                    Err(error) => Err(error.into()),
                }
            }
            other => other,
        };
        Verdict { at: candidate.at, is_match, envelope: Some(detail.envelope) }
    }

    async fn search(
        &self,
        candidate: &ScanCandidate,
        stored: &EmailDetail,
        mut structure: BodyPart,
    ) -> Result<bool, ScanError> {
        let mut results = candidate.results.clone();
        if self.limits.reads_header_first
            && open_header_tests(&*self.query, &results).next().is_some()
        {
            let end = header_range(&structure).end.min(SEARCHED_HEADER_BYTES_MAX);
            let end = u32::try_from(end).unwrap_or(u32::MAX).min(stored.body_size);
            let mut job = self.new_job(candidate.at, results, end as usize).await?;
            self.read(stored.hash, 0..end, &mut job.raw).await?;
            match self.run_job(job).await? {
                SearchJobResult::Decided(is_match) => return Ok(is_match),
                SearchJobResult::Undecided(known) => results = known,
            }
        }
        let parts = SearchedParts::new(&structure, stored.body_size);
        let mut job = self.new_job(candidate.at, results, parts.len()).await?;
        for range in parts.ranges() {
            self.read(stored.hash, range.start..range.end, &mut job.raw).await?;
        }
        parts.rebase(&mut structure);
        job.structure = Some(structure);
        Ok(matches!(self.run_job(job).await?, SearchJobResult::Decided(true)))
    }

    /// Creates a job once there is memory for `len` bytes.
    async fn new_job(
        &self,
        at: usize,
        results: Box<[MatchResult]>,
        len: usize,
    ) -> Result<SearchJob, ScanError> {
        let memory = reserve_search_memory(self.store, self.account, len).await?;
        Ok(SearchJob {
            query: Arc::clone(&self.query),
            at,
            results,
            raw: Vec::with_capacity(len),
            structure: None,
            _memory: memory,
        })
    }

    async fn run_job(&self, job: SearchJob) -> Result<SearchJobResult, ScanError> {
        if job.cost() > INLINE_COST_MAX {
            let (pool, cost) = (self.store.bulk_pool(), job.cost());
            return Ok(pool.run(self.account, cost, move || job.run()).await?);
        }
        let result = job.run();
        // Free the memory before other tasks run.
        drop(job);
        yield_now().await;
        Ok(result)
    }

    /// Appends a range of a body to `raw`.
    async fn read(
        &self,
        hash: BlobHash,
        range: Range<u32>,
        raw: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let expected = raw.len() + range.len();
        let read_from = |start: u32| {
            let end = range.end.min(start.saturating_add(BODY_READ_MAX));
            self.store.read_body(self.account, hash, start, end)
        };
        if range.len() > BODY_READ_MAX as usize {
            let mut starts = range.clone().step_by(BODY_READ_MAX as usize);
            let mut reads: FuturesOrdered<_> =
                starts.by_ref().take(READS_AT_ONCE).map(read_from).collect();
            while let Some(bytes) = reads.next().await {
                raw.extend_from_slice(&bytes?);
                reads.extend(starts.next().map(read_from));
            }
        } else if !range.is_empty() {
            raw.extend_from_slice(&read_from(range.start).await?);
        }
        match raw.len() == expected {
            true => Ok(()),
            false => {
                Err(StoreError::Internal(format!("body {hash} is shorter than its recorded size")))
            }
        }
    }

    async fn has_vanished(&self, candidate: &ScanCandidate) -> Result<bool, StoreError> {
        Ok(match self.source {
            ScanSource::Mailbox(mailbox) => {
                let uids = UidSet::from_range(candidate.uid..=candidate.uid);
                let found = self.store.index(self.account, mailbox, uids, 1).await?;
                found.is_some_and(|entries| entries.is_empty())
            }
            ScanSource::Emails(ids) => {
                let found = self.store.emails(self.account, vec![ids[candidate.at]], false).await?;
                found.is_none_or(|emails| emails.is_empty())
            }
        })
    }
}
