//! Message tests that the account's index cannot evaluate. Full-text tests use the word index, and
//! read the text of unindexed emails and of the candidates for a phrase. The store's `message_scan`
//! runs the others.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_message_scan::{
    MessageScan, ScanCandidate, ScanLimits, ScanQuery, ScanSource, with_searched_text,
};
use mailrook_search::{MatchResult, MessageMatcher};
use mailrook_search_text::SearchedText;
use mailrook_store_api::{
    Mailstore, ParsedMessageDetail, StoreError, WordMatches, shard::EmailRecord,
};
use mailrook_types::{AccountId, BodyPart, MailboxId, MessageId};

use super::{
    filter::{EmailFilter, MessageResults, MessageTest},
    run::PAGE_MAX,
};
use crate::{email::has_attachment, index::EmailRow};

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
    /// Reply of the word index. It also covers emails that the user cannot read.
    pub(crate) words: WordMatches,
    /// True once some text that a test needed was unavailable.
    pub(crate) is_incomplete: AtomicBool,
}

/// Filter with the rows of one page of candidates.
struct PageQuery {
    filter: Arc<EmailFilter>,
    rows: Vec<EmailRow>,
}

impl EmailScan<'_> {
    /// Returns the candidates that the word index does not exclude.
    pub(crate) fn preselect(&self, candidates: &[Candidate]) -> Vec<Candidate> {
        let mut results = self.filter.unknown_results();
        let may_match = |candidate: &Candidate| {
            self.filter.look_up(&self.words, &candidate.row, &mut results);
            self.filter.decide(&candidate.row, &results) != Some(false)
        };
        candidates.iter().copied().filter(may_match).collect()
    }

    /// True if the filter searches attachments, and those of a candidate cannot be searched yet.
    pub(crate) fn awaits_extraction(&self, candidates: &[Candidate]) -> bool {
        let awaits = |candidate: &Candidate| self.words.awaits_extraction(candidate.row.message);
        self.filter.searches_body() && candidates.iter().any(awaits)
    }

    /// Returns for each candidate whether it matches. A concurrently destroyed email does not.
    pub(crate) async fn decide(&self, candidates: &[Candidate]) -> Result<Vec<bool>, StoreError> {
        let mut hits = vec![false; candidates.len()];
        let mut undecided = Vec::new();
        for (at, results) in self.test_full_text(candidates).await? {
            let Candidate { row, mailbox } = &candidates[at];
            match self.filter.decide(row, &results) {
                Some(holds) => hits[at] = holds,
                None => {
                    undecided.push(ScanCandidate { at, mailbox: *mailbox, uid: row.uid, results })
                }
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

    /// Runs the full-text tests. Returns the position and results of each candidate that still exists.
    async fn test_full_text(
        &self,
        candidates: &[Candidate],
    ) -> Result<Vec<(usize, MessageResults)>, StoreError> {
        let (mut tested, mut unread) = (Vec::new(), HashMap::new());
        for (at, Candidate { row, .. }) in candidates.iter().enumerate() {
            let mut results = self.filter.unknown_results();
            if self.filter.look_up(&self.words, row, &mut results)
                || self.filter.decide(row, &results).is_some()
            {
                tested.push((at, results));
            } else {
                unread.insert(row.message, (at, results));
            }
        }
        let mut ids: Vec<MessageId> = unread.keys().copied().collect();
        ids.sort_unstable();
        for page in ids.chunks(LIMITS.detail_page as usize) {
            let emails = self.store.emails(self.account, page.to_vec(), true).await?;
            let mut reads = Vec::new();
            for email in emails.unwrap_or_default() {
                if let Some((at, results)) = unread.remove(&email.message) {
                    reads.push(self.read_text(email, at, candidates[at].row, results));
                }
            }
            let reads = stream::iter(reads).buffer_unordered(LIMITS.in_flight);
            let read: Vec<Option<(usize, MessageResults)>> = reads.try_collect().await?;
            tested.extend(read.into_iter().flatten());
        }
        Ok(tested)
    }

    async fn read_text(
        &self,
        email: EmailRecord,
        at: usize,
        row: EmailRow,
        mut results: MessageResults,
    ) -> Result<Option<(usize, MessageResults)>, StoreError> {
        let (filter, needs_body) = (Arc::clone(&self.filter), self.filter.searches_body());
        let test = move |text: &SearchedText, _: &BodyPart| {
            filter.test_text(text, &row, &mut results);
            (at, results)
        };
        let email = (email.message, email.detail);
        self.accept(with_searched_text(self.store, self.account, email, needs_body, test).await)
    }

    /// Notes any text that a read lacks. A damaged email is never indexed, so its error would fail
    /// every search of the account.
    fn accept<T>(
        &self,
        read: Result<Option<(T, bool)>, StoreError>,
    ) -> Result<Option<T>, StoreError> {
        let (tested, lacks_text) = match read {
            Ok(Some((tested, lacks_documents))) => (Some(tested), lacks_documents),
            Ok(None) => (None, false),
            Err(StoreError::Damaged(_)) => (None, true),
            Err(error) => return Err(error),
        };
        self.is_incomplete.fetch_or(lacks_text, Ordering::Relaxed);
        Ok(tested)
    }
}

impl ScanQuery for PageQuery {
    fn text_test(&self, test: usize) -> Option<&MessageMatcher> {
        match &self.filter.message_tests[test] {
            MessageTest::Header(matcher) => Some(matcher),
            MessageTest::HasAttachment(_) | MessageTest::FullText(..) => None,
        }
    }

    fn test_detail(&self, test: usize, detail: &ParsedMessageDetail) -> bool {
        match &self.filter.message_tests[test] {
            MessageTest::HasAttachment(wanted) => has_attachment(&detail.structure) == *wanted,
            // The scan runs the header tests, and full-text tests are decided before it.
            MessageTest::Header(_) | MessageTest::FullText(..) => false,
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

#[cfg(test)]
mod tests {
    use mailrook_jmap::Filter;
    use mailrook_store_api::{KeywordMatches, MessageSet};
    use mailrook_types::SystemFlags;

    use super::*;
    use crate::{query::EmailCondition, tests::Rig};

    #[tokio::test]
    async fn only_emails_that_the_word_index_leaves_open_are_read() {
        let rig = Rig::new().await;
        for (second, text) in (1..).zip(["e-mail", "letter", "mail e", "e mail"]) {
            let raw = format!("Subject: x\r\n\r\n{text}\r\n");
            rig.append("INBOX", &raw, second, SystemFlags::NONE).await;
        }
        let index = rig.methods.open_own(AccountId(1)).index().await.unwrap();
        let filter = Filter::Condition(EmailCondition {
            text: Some("e-mail".to_owned()),
            ..EmailCondition::default()
        });
        let filter = EmailFilter::compile(Some(&filter), &index.get()).unwrap();
        let candidate = |row: &EmailRow| Candidate { row: *row, mailbox: MailboxId(1) };
        let all: Vec<Candidate> = index.get().by_received().map(candidate).collect();
        let set = |some: &[Candidate]| {
            MessageSet::from_ascending(some.iter().map(|one| one.row.message.0))
        };
        let scan = EmailScan {
            store: &rig.cluster,
            account: AccountId(1),
            filter: Arc::new(filter),
            is_incomplete: AtomicBool::new(false),
            words: WordMatches {
                indexed: set(&all[..3]),
                extracts: true,
                keywords: vec![KeywordMatches {
                    certain: set(&all[..1]),
                    possible: set(&all[2..3]),
                }],
                ..WordMatches::default()
            },
        };
        let reads = || (rig.cluster.mail_queries(), rig.cluster.body_reads());
        let before = reads();
        assert_eq!(scan.decide(&all[..2]).await.unwrap(), [true, false]);
        assert_eq!(reads(), before);
        assert_eq!(scan.decide(&all).await.unwrap(), [true, false, false, true]);
        assert_eq!(scan.preselect(&all).len(), 3);
        assert!(scan.awaits_extraction(&all) && !scan.awaits_extraction(&all[..3]));

        assert!(!scan.is_incomplete.load(Ordering::Relaxed));
        for read in [Ok(Some(((), true))), Err(StoreError::Damaged(String::new()))] {
            scan.accept(read).unwrap();
            assert!(scan.is_incomplete.swap(false, Ordering::Relaxed));
        }
    }
}
