//! Search scan: decides which candidates match a query, reading the cheapest data first.
//!
//! The stages are search signatures, the header fields added at delivery, the stored details, and
//! the parts of the message that can contain a text. A message leaves the scan as soon as its
//! [`ScanQuery`] can decide it. A message that was removed during the scan does not match.
//!
//! The caller chooses the candidates, with a [`CandidateFilter`](mailrook_store_api::CandidateFilter) if the
//! account is searched often. The scan holds one page of signatures or details, and the texts for
//! which it has acquired memory. Searches for words read a message with [`with_searched_text`].
//!
//! *Architecture Invariant:* this crate knows no query language. Each caller implements
//! [`ScanQuery`].

mod searched_text;
mod text;

use std::{collections::HashMap, ops::ControlFlow, sync::Arc};

use futures::{
    future::BoxFuture,
    stream::{FuturesUnordered, StreamExt},
};
use mailrook_search::{EnvelopeMatcher, MatchResult, MessageMatcher};
use mailrook_shard::EmailDetail;
use mailrook_store_api::{DetailSummary, Mailstore, ParsedMessageDetail, StoreError};
use mailrook_types::{AccountId, Envelope, MailboxId, MessageId, Uid};
use thiserror::Error;
use tokio::task::yield_now;

pub use self::{searched_text::with_searched_text, text::reserve_search_memory};

/// Number of bytes of details to search before yielding to other tasks: under a millisecond.
const BYTES_PER_TURN: usize = 256 << 10;

/// Compiled query: numbered tests, and the rule that combines their results.
pub trait ScanQuery: Send + Sync + 'static {
    /// Returns the matcher of a test that looks for a text.
    fn text_test(&self, test: usize) -> Option<&MessageMatcher>;

    /// Runs a test that is not for a text, and whose result the candidate did not include.
    fn test_detail(&self, test: usize, detail: &ParsedMessageDetail) -> bool;

    /// Returns whether the candidate at `at` matches; `None` if the results are inconclusive.
    fn decide(&self, at: usize, results: &[MatchResult]) -> Option<bool>;

    /// Decides a candidate, calling `run` for as few of the unknown tests as possible.
    fn evaluate(
        &self,
        at: usize,
        results: &[MatchResult],
        run: &mut dyn FnMut(usize) -> bool,
    ) -> bool;
}

/// Message that the query cannot decide yet.
pub struct ScanCandidate {
    /// Caller's number for the message.
    pub at: usize,
    /// Mailbox that contains the message.
    pub mailbox: MailboxId,
    /// UID in that mailbox.
    pub uid: Uid,
    /// Result of each test so far.
    pub results: Box<[MatchResult]>,
}

/// Identity by which the candidates' details are read.
#[derive(Clone, Copy)]
pub enum ScanSource<'a> {
    /// UIDs of this mailbox, in ascending order.
    Mailbox(MailboxId),
    /// Email IDs, indexed by [`ScanCandidate::at`]. An email is found even if it has moved.
    Emails(&'a [MessageId]),
}

/// Bounds on the reads of a scan. All numbers are positive.
#[derive(Clone, Copy)]
pub struct ScanLimits {
    /// Number of signatures per read.
    pub signature_page: u32,
    /// Number of details per read.
    pub detail_page: u32,
    /// Number of messages whose text is read concurrently. With 1, the verdicts that need details
    /// are in the order of the candidates.
    pub in_flight: usize,
    /// True to read the header separately if it may decide a message.
    pub reads_header_first: bool,
}

/// Result for one candidate. One that has vanished, or that its signature excludes, may get none.
pub struct Verdict {
    /// [`ScanCandidate::at`] of the message.
    pub at: usize,
    /// True if the message matches; an error if it cannot be searched.
    pub is_match: Result<bool, ScanError>,
    /// Envelope, if the scan has decoded it.
    pub envelope: Option<Envelope>,
}

/// Failure of a scan, or of one of its messages.
#[derive(Debug, Error)]
pub enum ScanError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The mailbox of a [`ScanSource::Mailbox`] was deleted.
    #[error("the mailbox no longer exists")]
    MailboxGone,
    /// No memory has become free; the search can be retried.
    #[error("too many concurrent searches")]
    Overloaded,
}

impl From<ScanError> for StoreError {
    fn from(error: ScanError) -> StoreError {
        match error {
            ScanError::Store(error) => error,
            other => StoreError::Unavailable(other.to_string()),
        }
    }
}

/// Scan of one account's messages.
pub struct MessageScan<'a> {
    /// Store to read from.
    pub store: &'a dyn Mailstore,
    /// Account that owns the messages.
    pub account: AccountId,
    /// Identity of the messages.
    pub source: ScanSource<'a>,
    /// Query to evaluate.
    pub query: Arc<dyn ScanQuery>,
    /// Bounds on the reads.
    pub limits: ScanLimits,
}

/// Receiver of verdicts. It ends the scan by returning a break or an error.
type Report<'a> = dyn FnMut(Verdict) -> Result<ControlFlow<()>, ScanError> + Send + 'a;

/// Outcome of the tests that need only the stored details.
#[expect(
    clippy::large_enum_variant,
    reason = "never stored; a box would cost an allocation per message"
)]
enum DetailOutcome {
    Decided(Verdict),
    NeedsText(ScanCandidate, EmailDetail, ParsedMessageDetail),
}

impl MessageScan<'_> {
    /// Sets `hits[at]` for each candidate that matches. Fails if any cannot be searched.
    pub async fn mark_matches(
        &self,
        candidates: Vec<ScanCandidate>,
        hits: &mut [bool],
    ) -> Result<(), ScanError> {
        let mut mark = |verdict: Verdict| {
            hits[verdict.at] = verdict.is_match?;
            Ok(ControlFlow::Continue(()))
        };
        self.run(candidates, &mut mark).await
    }

    /// Passes each verdict to `report`, until that returns a break or an error.
    pub fn run<'a>(
        &'a self,
        mut candidates: Vec<ScanCandidate>,
        report: &'a mut Report<'_>,
    ) -> BoxFuture<'a, Result<(), ScanError>> {
        Box::pin(async move {
            let tests = candidates.first().map_or(0, |first| first.results.len());
            if (0..tests).any(|test| self.query.text_test(test).is_some()) {
                let mut undecided = Vec::with_capacity(candidates.len());
                let mut rest = candidates.into_iter();
                while rest.len() > 0 {
                    let mut page: Vec<_> =
                        rest.by_ref().take(self.limits.signature_page as usize).collect();
                    self.test_signatures(&mut page).await?;
                    for candidate in page {
                        match self.query.decide(candidate.at, &candidate.results) {
                            None => undecided.push(candidate),
                            Some(false) => {}
                            Some(true) => {
                                if report(candidate.verdict(Ok(true)))?.is_break() {
                                    return Ok(());
                                }
                            }
                        }
                    }
                    yield_now().await;
                }
                candidates = undecided;
            }
            self.test_messages(candidates, report).await
        })
    }

    /// Runs the text tests on the signatures of a page, with one read per mailbox.
    ///
    /// A candidate without a signature stays undecided: it may have moved to another mailbox. The
    /// read of its details shows whether it has vanished.
    async fn test_signatures(&self, page: &mut [ScanCandidate]) -> Result<(), StoreError> {
        let mut order: Vec<usize> = (0..page.len()).collect();
        order.sort_unstable_by_key(|index| (page[*index].mailbox, page[*index].uid));
        let mut rest = &order[..];
        while let Some(first) = rest.first() {
            let mailbox = page[*first].mailbox;
            let group;
            (group, rest) =
                rest.split_at(rest.partition_point(|index| page[*index].mailbox == mailbox));
            let uids = group.iter().map(|index| page[*index].uid).collect();
            let found = (self.store).signatures(self.account, mailbox, uids, group.len() as u32);
            let mut signatures = found.await?.unwrap_or_default().into_iter().peekable();
            for index in group {
                let candidate = &mut page[*index];
                let Some((_, signature)) = signatures.next_if(|(uid, _)| *uid == candidate.uid)
                else {
                    continue;
                };
                for (test, result) in candidate.results.iter_mut().enumerate() {
                    if let Some(matcher) = self.query.text_test(test) {
                        *result = matcher.test_signature(&signature);
                    }
                }
            }
        }
        Ok(())
    }

    /// Decides candidates by their details, and by their text if necessary.
    async fn test_messages(
        &self,
        candidates: Vec<ScanCandidate>,
        report: &mut Report<'_>,
    ) -> Result<(), ScanError> {
        let mut reading = FuturesUnordered::new();
        let mut rest = candidates.into_iter();
        while rest.len() > 0 {
            let mut cost = 0;
            for stored in self.read_details(rest.as_slice()).await? {
                let (Some(candidate), Some(stored)) = (rest.next(), stored) else {
                    continue;
                };
                cost += stored.detail.len() * candidate.results.len();
                let verdict = match self.test_details(candidate, stored).await {
                    DetailOutcome::Decided(verdict) => Some(verdict),
                    DetailOutcome::NeedsText(candidate, stored, detail) => {
                        reading.push(self.test_text(candidate, stored, detail));
                        match reading.len() < self.limits.in_flight {
                            true => None,
                            false => reading.next().await,
                        }
                    }
                };
                if let Some(verdict) = verdict
                    && report(verdict)?.is_break()
                {
                    return Ok(());
                }
                if cost >= BYTES_PER_TURN {
                    cost = 0;
                    yield_now().await;
                }
            }
            yield_now().await;
        }
        while let Some(verdict) = reading.next().await {
            if report(verdict)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Reads the details of the first candidates, at least one; `None` for each that has vanished.
    async fn read_details(
        &self,
        candidates: &[ScanCandidate],
    ) -> Result<Vec<Option<EmailDetail>>, ScanError> {
        let limit = self.limits.detail_page;
        let page = &candidates[..candidates.len().min(limit as usize)];
        match self.source {
            ScanSource::Mailbox(mailbox) => {
                let uids = page.iter().map(|candidate| candidate.uid).collect();
                let found = self.store.details(self.account, mailbox, uids, limit).await?;
                let found = found.ok_or(ScanError::MailboxGone)?;
                // The store cuts a page short if the details are large.
                let covered = found.last().map_or(page.len(), |last| {
                    page.partition_point(|candidate| candidate.uid <= last.uid)
                });
                let mut found = found.into_iter().peekable();
                let details = page[..covered.max(1)].iter().map(|candidate| {
                    let stored = found.next_if(|stored| stored.uid == candidate.uid)?;
                    Some(EmailDetail {
                        hash: stored.hash,
                        body_size: stored.body_size,
                        prefix: stored.prefix,
                        detail: stored.detail,
                    })
                });
                Ok(details.collect())
            }
            ScanSource::Emails(ids) => {
                let wanted = page.iter().map(|candidate| ids[candidate.at]).collect();
                let found = self.store.emails(self.account, wanted, true).await?;
                let found = found.unwrap_or_default().into_iter();
                let mut found: HashMap<_, _> =
                    found.map(|email| (email.message, email.detail)).collect();
                let details = page.iter().map(|candidate| found.remove(&ids[candidate.at])?);
                Ok(details.collect())
            }
        }
    }

    /// Runs the tests on the header fields added at delivery, and then on the decoded details.
    async fn test_details(
        &self,
        mut candidate: ScanCandidate,
        stored: EmailDetail,
    ) -> DetailOutcome {
        let query = &*self.query;
        for (test, result) in candidate.results.iter_mut().enumerate() {
            if let Some(matcher) = query.text_test(test) {
                *result = matcher.test_prefix(*result, &stored.prefix);
            }
        }
        if let Some(is_match) = query.decide(candidate.at, &candidate.results) {
            return DetailOutcome::Decided(candidate.verdict(Ok(is_match)));
        }
        let detail = match ParsedMessageDetail::decode_copy(&stored.prefix, &stored.detail) {
            Ok(detail) => detail,
            Err(error) => {
                let text = format!("cannot read the details of message {}: {error}", candidate.uid);
                return DetailOutcome::Decided(
                    candidate.verdict(Err(StoreError::Internal(text).into())),
                );
            }
        };
        // A costly search is left to the pool.
        let summary = match stored.detail.len() * candidate.results.len() <= BYTES_PER_TURN {
            true => DetailSummary::of(&stored.detail),
            false => DetailSummary::default(),
        };
        let mut fields = EnvelopeMatcher::new(&detail.envelope);
        for (test, result) in candidate.results.iter_mut().enumerate() {
            if *result != MatchResult::Unknown {
                continue;
            }
            let holds = match query.text_test(test) {
                Some(matcher) => matcher.test_envelope(&mut fields).or_else(|| {
                    matcher.test_header(summary.header_with(&[matcher.field_name()?])?)
                }),
                None => Some(query.test_detail(test, &detail)),
            };
            *result = holds.map_or(MatchResult::Unknown, MatchResult::from);
            if fields.should_yield(BYTES_PER_TURN) {
                yield_now().await;
            }
        }
        match query.decide(candidate.at, &candidate.results) {
            Some(is_match) => DetailOutcome::Decided(Verdict {
                at: candidate.at,
                is_match: Ok(is_match),
                envelope: Some(detail.envelope),
            }),
            None => DetailOutcome::NeedsText(candidate, stored, detail),
        }
    }
}

impl ScanCandidate {
    fn verdict(&self, is_match: Result<bool, ScanError>) -> Verdict {
        Verdict { at: self.at, is_match, envelope: None }
    }
}
