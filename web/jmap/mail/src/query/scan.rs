//! Message tests that the index cannot evaluate: attachments and text.
//!
//! Each batch of messages is evaluated before the next is read, using the cheapest data first:
//! search signatures, stored details, and then the message parts that could contain the text.

use std::{collections::HashMap, sync::Arc};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_search::{EnvelopeMatcher, MatchResult, SearchedParts};
use mailrook_store_api::{
    Mailstore, ParsedMessageDetail, StoreError,
    shard::{EmailDetail, EmailRecord},
};
use mailrook_types::{AccountId, BodyPart, MailboxId, MessageId, Uid, UidSet};
use tokio::sync::Semaphore;

use super::filter::{EmailFilter, MessageResults, MessageTest};
use crate::{
    email::{decode_detail, file_names, has_attachment},
    index::EmailRow,
    stored_body::read_range,
};

/// Number of messages whose details are read in one batch.
const DETAIL_PAGE: usize = 256;

/// Number of messages read concurrently. In a cluster, concurrent reads share one quorum round.
const IN_FLIGHT_MAX: usize = 64;

/// Process-wide memory limit for messages being searched, in KiB. A larger message is searched
/// alone.
pub(crate) const SEARCH_MEMORY_KIB: u32 = 128 << 10;

/// Maximum search cost (message bytes times tests) that runs inline on an I/O thread, which takes
/// under a millisecond.
const INLINE_MAX: usize = 16 << 10;

/// Email that may match, with one of its mailboxes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) row: EmailRow,
    pub(crate) mailbox: MailboxId,
}

/// Search in progress.
pub(crate) struct MessageScan<'s> {
    pub(crate) store: &'s dyn Mailstore,
    pub(crate) account: AccountId,
    pub(crate) filter: &'s EmailFilter,
    pub(crate) memory: &'s Arc<Semaphore>,
}

/// An email whose match result is still unknown.
struct Undecided {
    /// Position of the email in the list of candidates.
    at: usize,
    candidate: Candidate,
    results: MessageResults,
}

impl MessageScan<'_> {
    /// Returns for each candidate whether it matches. A concurrently destroyed email does not.
    pub(crate) async fn decide(&self, candidates: &[Candidate]) -> Result<Vec<bool>, StoreError> {
        let mut hits = vec![false; candidates.len()];
        let undecided = |(at, candidate): (usize, &Candidate)| Undecided {
            at,
            candidate: *candidate,
            results: self.filter.unknown_results(),
        };
        let undecided = candidates.iter().enumerate().map(undecided).collect();
        let undecided = self.keep_undecided(undecided, &mut hits);
        let undecided = self.test_signatures(undecided, &mut hits).await?;
        let mut pages = undecided.into_iter().peekable();
        while pages.peek().is_some() {
            let page: Vec<Undecided> = pages.by_ref().take(DETAIL_PAGE).collect();
            self.test_messages(page, &mut hits).await?;
        }
        Ok(hits)
    }

    /// Records the results that are known, and returns the remaining emails.
    fn keep_undecided(&self, mut emails: Vec<Undecided>, hits: &mut [bool]) -> Vec<Undecided> {
        emails.retain(
            |email| match self.filter.decide(&email.candidate.row, &email.results) {
                Some(holds) => {
                    hits[email.at] = holds;
                    false
                }
                None => true,
            },
        );
        emails
    }

    async fn test_signatures(
        &self,
        mut emails: Vec<Undecided>,
        hits: &mut [bool],
    ) -> Result<Vec<Undecided>, StoreError> {
        let tests = &self.filter.message_tests;
        if !tests
            .iter()
            .any(|test| matches!(test, MessageTest::Text(_)))
        {
            return Ok(emails);
        }
        let mut uids: HashMap<MailboxId, Vec<Uid>> = HashMap::new();
        for email in &emails {
            let uids = uids.entry(email.candidate.mailbox).or_default();
            uids.push(email.candidate.row.uid);
        }
        let mut signatures: HashMap<(MailboxId, Uid), Vec<u8>> = HashMap::new();
        for (mailbox, mut uids) in uids {
            uids.sort_unstable();
            let count = u32::try_from(uids.len()).unwrap_or(u32::MAX);
            let uids: UidSet = uids.into_iter().collect();
            let found = self
                .store
                .signatures(self.account, mailbox, uids, count)
                .await?;
            let found = found.unwrap_or_default().into_iter();
            signatures.extend(found.map(|(uid, signature)| ((mailbox, uid), signature)));
        }
        for email in &mut emails {
            let name = (email.candidate.mailbox, email.candidate.row.uid);
            // A concurrently moved message has no signature here, and is read in full.
            let Some(signature) = signatures.get(&name) else {
                continue;
            };
            for (test, result) in tests.iter().zip(&mut email.results) {
                if let MessageTest::Text(test) = test {
                    *result = test.test_signature(signature);
                }
            }
        }
        Ok(self.keep_undecided(emails, hits))
    }

    /// Evaluates emails by their details, and by their text if necessary.
    async fn test_messages(
        &self,
        emails: Vec<Undecided>,
        hits: &mut [bool],
    ) -> Result<(), StoreError> {
        let ids: Vec<MessageId> = emails
            .iter()
            .map(|email| email.candidate.row.message)
            .collect();
        let records = self.store.emails(self.account, ids, true).await?;
        let records = records.unwrap_or_default().into_iter();
        let mut records: HashMap<MessageId, EmailRecord> =
            records.map(|record| (record.message, record)).collect();
        let mut to_read = Vec::new();
        for mut email in emails {
            let record = records.remove(&email.candidate.row.message);
            let Some(stored) = record.and_then(|record| record.detail) else {
                continue;
            };
            let detail = decode_detail(&stored)?;
            self.test_detail(&mut email.results, &stored, &detail);
            match self.filter.decide(&email.candidate.row, &email.results) {
                Some(holds) => hits[email.at] = holds,
                None => to_read.push((email, stored, detail.structure)),
            }
            tokio::task::yield_now().await;
        }
        let read = to_read
            .into_iter()
            .map(|(email, stored, structure)| async move {
                let at = email.at;
                let holds = self.test_text(email, &stored, structure).await?;
                Ok::<_, StoreError>((at, holds))
            });
        let decided: Vec<(usize, bool)> = stream::iter(read)
            .buffer_unordered(IN_FLIGHT_MAX)
            .try_collect()
            .await?;
        for (at, holds) in decided {
            hits[at] = holds;
        }
        Ok(())
    }

    fn test_detail(
        &self,
        results: &mut MessageResults,
        stored: &EmailDetail,
        detail: &ParsedMessageDetail,
    ) {
        let mut texts = EnvelopeMatcher::new(&detail.envelope);
        for (test, result) in self.filter.message_tests.iter().zip(results) {
            match test {
                MessageTest::HasAttachment(wanted) => {
                    *result = (has_attachment(&detail.structure) == *wanted).into();
                }
                MessageTest::FileName(word) => {
                    let mut names = file_names(&detail.structure);
                    *result = names.any(|name| word.matches_str(&name)).into();
                }
                MessageTest::Text(test) => {
                    *result = test.test_prefix(*result, &stored.prefix);
                    if *result == MatchResult::Unknown
                        && let Some(holds) = test.test_envelope(&mut texts)
                    {
                        *result = holds.into();
                    }
                }
            }
        }
    }

    /// Searches the message parts that could contain a text.
    async fn test_text(
        &self,
        mut email: Undecided,
        stored: &EmailDetail,
        mut structure: BodyPart,
    ) -> Result<bool, StoreError> {
        let parts = SearchedParts::new(&structure, stored.body_size);
        let units = u32::try_from(parts.len().div_ceil(1 << 10)).unwrap_or(u32::MAX);
        // The semaphore lives as long as the process, and is never closed.
        let memory = Arc::clone(self.memory).acquire_many_owned(units.clamp(1, SEARCH_MEMORY_KIB));
        let _memory = memory.await;
        let mut raw = Vec::with_capacity(parts.len());
        for range in parts.ranges() {
            match read_range(
                self.store,
                self.account,
                stored.hash,
                range.start..range.end,
            )
            .await
            {
                Ok(bytes) => raw.extend_from_slice(&bytes),
                // The email may have been destroyed: its body is deleted some time later.
                Err(StoreError::Internal(error)) => {
                    let message = vec![email.candidate.row.message];
                    let found = self.store.emails(self.account, message, false).await?;
                    return match found.is_some_and(|found| !found.is_empty()) {
                        true => Err(StoreError::Internal(error)),
                        false => Ok(false),
                    };
                }
                Err(error) => return Err(error),
            }
        }
        parts.rebase(&mut structure);
        let tests: Vec<MessageTest> = self.filter.message_tests.clone();
        let mut results = email.results.clone();
        let cost = raw.len() * tests.len();
        let run = move || {
            for (test, result) in tests.iter().zip(&mut results) {
                if let MessageTest::Text(test) = test
                    && *result == MatchResult::Unknown
                {
                    *result = test.matches(&raw, &structure).into();
                }
            }
            results
        };
        email.results = match cost <= INLINE_MAX {
            true => run(),
            false => tokio::task::spawn_blocking(run)
                .await
                .map_err(|error| StoreError::Internal(format!("search failed: {error}")))?,
        };
        Ok(self.filter.decide(&email.candidate.row, &email.results) == Some(true))
    }
}
