//! Scans a mailbox, running as few tests per message as possible.
//!
//! Each page is fully evaluated before the next is read. Regardless of mailbox size, a search
//! therefore holds only one page of index entries, one page of signatures or details, and the texts
//! for which it has acquired memory.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::try_join_all;
use mailrook_message_scan::{MessageScan, ScanCandidate, ScanLimits, ScanSource};
use mailrook_net::SessionEndSignal;
use mailrook_store_api::call_context::StaleReads;
use mailrook_store_api::{CandidateFilter, Mailstore, shard::MessageIndexEntry};
use mailrook_types::{AccountId, MailboxId, ModSeq, UidSet};

use super::{
    bounds::SearchBounds,
    phrases::{PhraseHits, PhraseTests, VERIFIED_PAGE},
    program::{SearchProgram, SearchTest, TestResult},
};
use crate::{
    MailAccessContext,
    command_result::{CommandError, MAILBOX_GONE},
    detail_pages::DetailPages,
    progress::Progress,
    sequence_map::SequenceMap,
    session::SelectedMailbox,
    uid_pages::uid_pages,
};

/// Number of index entries that are held at a time: about half a megabyte. Small in tests, so that
/// there are many pages.
pub(super) const INDEX_PAGE: u32 = if cfg!(test) { 64 } else { 4_096 };

const LIMITS: ScanLimits = ScanLimits {
    // 2 MiB if all have the maximum size.
    signature_page: if cfg!(test) { 16 } else { 256 },
    // Usually half a megabyte, and never more than the store returns at once.
    detail_page: if cfg!(test) { 5 } else { 512 },
    // Concurrent reads share a round trip to another node.
    in_flight: 64,
    reads_header_first: true,
};

/// Number of search tests to run before yielding to other tasks: about a millisecond.
const TESTS_PER_TURN: usize = 64 << 10;

/// Search of a mailbox in progress.
pub(super) struct MailboxScan {
    pub(super) context: Arc<MailAccessContext>,
    pub(super) end_signal: SessionEndSignal,
    pub(super) account: AccountId,
    pub(super) mailbox: MailboxId,
    pub(super) program: Arc<SearchProgram>,
    pub(super) phrase_hits: PhraseHits,
    /// True if the candidates were preselected by the flags in the search.
    pub(super) has_applied_flags: bool,
    /// True if the response contains the highest MODSEQ.
    pub(super) wants_mod_seq: bool,
    pub(super) wanted: ResultLimit,
    /// Progress that is reported to the client.
    pub(super) progress: Progress,
}

/// Number of matches that the client needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResultLimit {
    All,
    /// Only the first N matches; later pages are not searched.
    First(u64),
    /// Only the last N matches; earlier pages are not searched.
    Last(u64),
}

/// Result of a search.
#[derive(Debug, Default)]
pub(crate) struct SearchResult {
    pub(crate) uids: UidSet,
    /// Highest MODSEQ of the matches, if it was requested.
    pub(crate) mod_seq: Option<ModSeq>,
}

/// Matches found so far.
#[derive(Default)]
struct Matches {
    /// Matches of each page. They are merged at the end: only appending to a set is cheap, and the
    /// last page may be scanned first.
    pages: Vec<UidSet>,
    count: u64,
    mod_seq: Option<ModSeq>,
}

impl MailboxScan {
    pub(super) async fn run(
        &self,
        selected: &SelectedMailbox,
        bounds: &SearchBounds,
    ) -> Result<SearchResult, CommandError> {
        let mut found = SearchResult::default();
        match self.program.decide(&self.results()) {
            Some(false) => return Ok(found),
            Some(true) if !self.wants_mod_seq => {
                found.uids = bounds.candidates(selected);
                return Ok(found);
            }
            _ => {}
        }
        let query = self.program.text_query();
        let filter = query.map(|query| CandidateFilter::new(self.store(), self.account, query));
        let located = match filter.is_some() && !self.has_entry_tests() {
            true => {
                Box::pin(self.phrase_hits.locate(self.store(), self.account, self.mailbox)).await?
            }
            false => None,
        };
        let mut matches = match (filter, located) {
            (Some(filter), Some(located)) => {
                // Boxed, to keep its bitmaps out of every session's future.
                Box::pin(self.scan_segments(selected, bounds, filter, located)).await?
            }
            (filter, _) => self.scan_pages(selected, bounds, filter).await?,
        };
        matches.pages.sort_unstable_by_key(UidSet::first);
        let ranges = matches.pages.iter().flat_map(UidSet::ranges);
        ranges.for_each(|range| found.uids.insert_range(range));
        found.mod_seq = matches.mod_seq;
        Ok(found)
    }

    /// True if tests on index entries may exclude messages, which then need not be added to the
    /// search index.
    fn has_entry_tests(&self) -> bool {
        let results = self.results();
        self.program.tests().any(|(index, test)| {
            matches!(test, SearchTest::Index(_)) && results[index] == TestResult::Unknown
        })
    }

    /// Reads only the messages that the search index does not exclude, and the hits of the word index.
    async fn scan_segments(
        &self,
        selected: &SelectedMailbox,
        bounds: &SearchBounds,
        mut filter: CandidateFilter<'_>,
        phrase_hits: UidSet,
    ) -> Result<Matches, CommandError> {
        let restricted = bounds.uids.as_ref().map(SequenceMap::new);
        let map = restricted.as_ref().unwrap_or(&selected.sequence_map);
        let phrase_hits = map.intersection(&phrase_hits);
        let (mut matches, mut scanned) = (Matches::default(), 0);
        let mut batch = Vec::new();
        let mut starts = self.in_scan_order(map.segment_starts()).peekable();
        while let Some(start) = starts.next() {
            self.report_progress(scanned, map.len().into())?;
            let mut uids = map.segment_at(start);
            scanned += u64::from(uids.count());
            filter.narrow(self.mailbox, &mut uids).await?;
            for hits in phrase_hits.ranges() {
                uids.insert_range(hits.start().get()..=hits.end().get());
            }
            batch.extend(uids.iter());
            // Candidates of several segments share their round trips, unless they may be enough.
            let is_due = batch.len() >= INDEX_PAGE as usize
                || self.is_enough(matches.count + batch.len() as u64);
            if !is_due && starts.peek().is_some() {
                continue;
            }
            batch.sort_unstable();
            let uids = UidSet::from_iter(batch.drain(..)).difference(&selected.unreported_expunges);
            for page in self.in_scan_order(uid_pages(&uids, INDEX_PAGE).collect()) {
                self.scan_page(selected, bounds, page, None, &mut matches).await?;
                if self.is_enough(matches.count) {
                    return Ok(matches);
                }
            }
        }
        Ok(matches)
    }

    /// Reads the index entries of all messages within the bounds.
    async fn scan_pages(
        &self,
        selected: &SelectedMailbox,
        bounds: &SearchBounds,
        mut filter: Option<CandidateFilter<'_>>,
    ) -> Result<Matches, CommandError> {
        let pages = bounds.pages(selected, &self.context.received_dates);
        let total = pages.iter().map(UidSet::len).sum();
        let (mut matches, mut scanned) = (Matches::default(), 0);
        for page in self.in_scan_order(pages) {
            self.report_progress(scanned, total)?;
            scanned += page.len();
            self.scan_page(selected, bounds, page, filter.as_mut(), &mut matches).await?;
            if self.is_enough(matches.count) {
                break;
            }
        }
        Ok(matches)
    }

    async fn scan_page(
        &self,
        selected: &SelectedMailbox,
        bounds: &SearchBounds,
        page: UidSet,
        filter: Option<&mut CandidateFilter<'_>>,
        matches: &mut Matches,
    ) -> Result<(), CommandError> {
        let entries = self
            .store()
            .index(self.account, self.mailbox, page, INDEX_PAGE)
            .await?
            .ok_or(MAILBOX_GONE)?;
        bounds.note_dates(selected, &self.context.received_dates, &entries);
        let (mut hits, mut pending) = self.run_index_tests(&selected.sequence_map, &entries).await;
        if let Some(filter) = filter {
            let location = |message: &ScanCandidate| (self.mailbox, message.uid);
            let is_hit =
                |message: &ScanCandidate| self.phrase_hits.contains(entries[message.at].message);
            let phrase_hits: Vec<_> = pending.extract_if(.., |message| is_hit(message)).collect();
            Box::pin(filter.retain(&mut pending, location)).await?;
            pending.extend(phrase_hits);
            pending.sort_by_key(|message| message.at);
        }
        Box::pin(self.verify_phrases(&entries, &mut pending)).await?;
        if !pending.is_empty() {
            let scan = MessageScan {
                store: self.store(),
                account: self.account,
                source: ScanSource::Mailbox(self.mailbox),
                query: self.program.clone(),
                limits: LIMITS,
            };
            let matching = Box::pin(scan.mark_matches(pending, &mut hits));
            StaleReads::Details.scope(matching).await?;
        }
        let mut uids = UidSet::new();
        for (entry, _) in entries.iter().zip(hits).filter(|(_, hit)| *hit) {
            uids.insert(entry.uid);
            if self.wants_mod_seq {
                matches.mod_seq = matches.mod_seq.max(Some(entry.modseq));
            }
        }
        matches.count += uids.len();
        matches.pages.push(uids);
        Ok(())
    }

    /// Decides the phrase tests of the messages that have all the words of a phrase.
    async fn verify_phrases(
        &self,
        entries: &[MessageIndexEntry],
        pending: &mut [ScanCandidate],
    ) -> Result<(), CommandError> {
        let id = |message: &ScanCandidate| entries[message.at].message;
        let mut hits: Vec<_> =
            pending.iter_mut().filter(|one| self.phrase_hits.contains(id(one))).collect();
        for page in hits.chunks_mut(VERIFIED_PAGE) {
            let (mut open, mut ids) = (PhraseTests::new(), BTreeMap::new());
            for one in page.iter_mut() {
                let message = id(one);
                for (phrase, _) in self.program.open_phrases(&mut one.results) {
                    open.insert((message, phrase));
                    ids.insert(one.uid, message);
                }
            }
            let (store, account, uids) =
                (self.store(), self.account, ids.keys().copied().collect());
            let mut details = DetailPages::new(account, self.mailbox, uids, VERIFIED_PAGE as u32);
            let mut reads = Vec::new();
            while let Some(details) = details.next(store).await? {
                for stored in details {
                    let Some(&message) = ids.get(&stored.uid) else { continue };
                    reads.push(self.program.phrases.verify(
                        store,
                        account,
                        (message, stored),
                        &open,
                    ));
                }
            }
            let found = PhraseTests::from_iter(try_join_all(reads).await?.into_iter().flatten());
            for one in page {
                let message = id(one);
                for (phrase, result) in self.program.open_phrases(&mut one.results) {
                    *result = found.contains(&(message, phrase)).into();
                }
            }
        }
        Ok(())
    }

    fn in_scan_order<T>(&self, mut ascending: Vec<T>) -> std::vec::IntoIter<T> {
        if matches!(self.wanted, ResultLimit::Last(_)) {
            ascending.reverse();
        }
        ascending.into_iter()
    }

    fn is_enough(&self, count: u64) -> bool {
        match self.wanted {
            ResultLimit::All => false,
            ResultLimit::First(enough) | ResultLimit::Last(enough) => count >= enough,
        }
    }

    /// Updates the progress, or fails if the session has been terminated.
    fn report_progress(&self, scanned: u64, total: u64) -> Result<(), CommandError> {
        if let Some(end_reason) = self.end_signal.reason() {
            return Err(CommandError::Terminated(end_reason));
        }
        self.progress.update(scanned, total);
        Ok(())
    }

    fn store(&self) -> &dyn Mailstore {
        &*self.context.store
    }

    /// Returns the initial search test results, before a message is read.
    fn results(&self) -> Box<[TestResult]> {
        self.program.results(self.has_applied_flags)
    }

    /// Runs the index tests on each entry. Returns the decided results, and the messages that are
    /// still undecided.
    async fn run_index_tests(
        &self,
        view: &SequenceMap,
        entries: &[MessageIndexEntry],
    ) -> (Vec<bool>, Vec<ScanCandidate>) {
        let mut results = self.results();
        let messages_per_turn = (TESTS_PER_TURN / results.len().max(1)).max(1);
        let mut hits = vec![false; entries.len()];
        let mut pending = Vec::new();
        for (at, entry) in entries.iter().enumerate() {
            if at % messages_per_turn == messages_per_turn - 1 {
                tokio::task::yield_now().await;
            }
            let number = view.sequence_number(entry.uid).unwrap_or_default();
            self.program.run_index_tests(entry, number, &self.phrase_hits, &mut results);
            match self.program.decide(&results) {
                Some(hit) => hits[at] = hit,
                None => pending.push(ScanCandidate {
                    at,
                    mailbox: self.mailbox,
                    uid: entry.uid,
                    results: results.clone(),
                }),
            }
        }
        (hits, pending)
    }
}
