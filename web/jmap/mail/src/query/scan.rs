//! Message tests that the index cannot evaluate: attachments and text. The store's `message_scan`
//! reads the messages.

use std::sync::Arc;

use mailrook_search::{MatchResult, MessageMatcher};
use mailrook_store_api::{
    Mailstore, ParsedMessageDetail, StoreError,
    message_scan::{MessageScan, ScanCandidate, ScanLimits, ScanQuery, ScanSource},
};
use mailrook_types::{AccountId, MailboxId, MessageId};

use super::{
    filter::{EmailFilter, MessageTest},
    run::PAGE_MAX,
};
use crate::{
    email::{file_names, has_attachment},
    index::EmailRow,
};

const LIMITS: ScanLimits = ScanLimits {
    signature_page: PAGE_MAX as u32,
    detail_page: 256,
    // In a cluster, concurrent reads share one quorum round.
    in_flight: 64,
    reads_header_first: false,
};

/// Email that may match, with one of its mailboxes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) row: EmailRow,
    pub(crate) mailbox: MailboxId,
}

/// Search in progress.
pub(crate) struct EmailScan<'s> {
    pub(crate) store: &'s dyn Mailstore,
    pub(crate) account: AccountId,
    pub(crate) filter: Arc<EmailFilter>,
}

/// Filter with the rows of one page of candidates.
struct PageQuery {
    filter: Arc<EmailFilter>,
    rows: Vec<EmailRow>,
}

impl EmailScan<'_> {
    /// Returns for each candidate whether it matches. A concurrently destroyed email does not.
    pub(crate) async fn decide(&self, candidates: &[Candidate]) -> Result<Vec<bool>, StoreError> {
        let mut hits = vec![false; candidates.len()];
        let mut undecided = Vec::new();
        for (at, Candidate { row, mailbox }) in candidates.iter().enumerate() {
            let results = self.filter.unknown_results();
            match self.filter.decide(row, &results) {
                Some(holds) => hits[at] = holds,
                None => undecided.push(ScanCandidate {
                    at,
                    mailbox: *mailbox,
                    uid: row.uid,
                    results,
                }),
            }
        }
        let rows: Vec<EmailRow> = candidates.iter().map(|candidate| candidate.row).collect();
        let ids: Vec<MessageId> = rows.iter().map(|row| row.message).collect();
        let filter = Arc::clone(&self.filter);
        let scan = MessageScan {
            store: self.store,
            account: self.account,
            source: ScanSource::Emails(&ids),
            query: Arc::new(PageQuery { filter, rows }),
            limits: LIMITS,
        };
        scan.mark_matches(undecided, &mut hits).await?;
        Ok(hits)
    }
}

impl ScanQuery for PageQuery {
    fn text_test(&self, test: usize) -> Option<&MessageMatcher> {
        match &self.filter.message_tests[test] {
            MessageTest::Text(matcher) => Some(matcher),
            MessageTest::HasAttachment(_) | MessageTest::FileName(_) => None,
        }
    }

    fn test_detail(&self, test: usize, _: &[u8], detail: &ParsedMessageDetail) -> bool {
        match &self.filter.message_tests[test] {
            MessageTest::HasAttachment(wanted) => has_attachment(&detail.structure) == *wanted,
            MessageTest::FileName(word) => {
                file_names(&detail.structure).any(|name| word.matches_str(&name))
            }
            // The scan runs the text tests.
            MessageTest::Text(_) => false,
        }
    }

    fn decide(&self, at: usize, results: &[MatchResult]) -> Option<bool> {
        self.filter.decide(&self.rows[at], results)
    }

    fn evaluate(
        &self,
        at: usize,
        results: &[MatchResult],
        run: &mut dyn FnMut(usize) -> bool,
    ) -> bool {
        let mut results = results.to_vec();
        for test in 0..results.len() {
            if results[test] == MatchResult::Unknown {
                results[test] = run(test).into();
                if let Some(holds) = self.decide(at, &results) {
                    return holds;
                }
            }
        }
        false
    }
}
