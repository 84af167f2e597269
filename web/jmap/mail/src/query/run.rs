//! `Email/query` (RFC 8621 §4.4).

use std::sync::{Arc, atomic::AtomicBool};

use mailrook_jmap::{
    Arguments, CallContext, Comparator, Filter, Invocation, MethodError, QueryArguments,
    QueryResponse,
};
use mailrook_store_api::{CandidateFilter, StoreError, WordMatches};
use mailrook_types::{MailboxId, MessageId, ModSeq, ThreadId};
use rustc_hash::FxHashSet;

use super::{
    EmailCondition, EmailFilter, first_page,
    scan::{Candidate, EmailScan},
    sort::EmailOrder,
};
use crate::{
    MailMethods,
    account::MailAccount,
    error::store_error,
    ids::email_id,
    index::{AccountIndex, EmailRow},
};

/// Maximum number of ids in a response, 10 MB of JSON. It must cover an entire mailbox, because
/// aerc sets no limit and never requests a second window.
const RESULTS_MAX: u64 = 1_000_000;

/// Size of the first batch of messages to evaluate. Small, because the newest messages often fill
/// the window.
const FIRST_BATCH: usize = 64;

/// Maximum number of messages that are looked up in the search index at once.
const BATCH_MAX: usize = 16_384;

/// Maximum number of messages that are read at once.
pub(super) const PAGE_MAX: usize = 1_024;

/// Runs `Email/query`.
pub(crate) async fn query(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let query = QueryArguments::<EmailCondition>::take(&mut arguments)?;
    let collapse_threads = arguments.take_or("collapseThreads", false)?;
    arguments.finish()?;
    let account = methods.open(context, &query.account_id).await?;
    let limit = query.limit.unwrap_or(u64::MAX).min(RESULTS_MAX);
    // Only a prefix of the result is needed, unless the query uses an anchor, a negative position
    // or the total.
    let is_window = query.anchor.is_none() && query.position >= 0 && !query.calculate_total;
    let end = u64::try_from(query.position).unwrap_or_default().saturating_add(limit);
    let search = EmailSearch {
        filter: query.filter.as_ref(),
        sort: &query.sort,
        collapse_threads,
        wanted: match is_window {
            true => usize::try_from(end).unwrap_or(usize::MAX),
            false => usize::MAX,
        },
    };
    let found = match first_page::find(&search, &account).await? {
        Some(found) => found,
        None => search.run(&account).await?,
    };
    let anchor = |id: &mailrook_jmap::Id| {
        let message = MessageId::parse(id.as_str())?;
        found.emails.iter().position(|email| *email == message)
    };
    let start = query.start(found.emails.len(), anchor)?;
    let window = found.emails[start..].iter();
    let ids =
        window.take(usize::try_from(limit).unwrap_or(usize::MAX)).map(|email| email_id(*email));
    let is_cut = ids.len() as u64 == limit;
    let response = QueryResponse {
        account_id: query.account_id.clone(),
        query_state: found.state,
        can_calculate_changes: found.can_calculate_changes,
        position: start as u64,
        ids: ids.collect(),
        total: query.calculate_total.then_some(found.emails.len() as u64),
        limit: (is_cut && query.limit != Some(limit)).then_some(limit),
    };
    let mut reply = Invocation::reply("Email/query", &response);
    if found.is_indexing {
        reply.arguments.insert("isIndexing".to_owned(), true.into());
    }
    Ok(vec![reply])
}

/// Search for emails.
pub(super) struct EmailSearch<'a> {
    pub(super) filter: Option<&'a Filter<EmailCondition>>,
    pub(super) sort: &'a [Comparator],
    pub(super) collapse_threads: bool,
    /// Number of results after which the search may stop.
    pub(super) wanted: usize,
}

/// Result of a search.
pub(super) struct FoundEmails {
    /// Emails in order.
    pub(super) emails: Vec<MessageId>,
    /// MODSEQ at which the result was computed.
    pub(super) modseq: ModSeq,
    /// State string of the result.
    pub(super) state: String,
    /// True if changes to the result can be derived from email changes.
    pub(super) can_calculate_changes: bool,
    /// True if some attachments, or a damaged email, could not be searched yet.
    pub(super) is_indexing: bool,
    /// False if a change of one email can add, remove or move another one.
    pub(super) is_by_email: bool,
}

impl EmailSearch<'_> {
    pub(super) async fn run(&self, account: &MailAccount<'_>) -> Result<FoundEmails, MethodError> {
        let methods = account.methods;
        let store = &*methods.store;
        let index = account.index().await?;
        let newest = index.get().newest();
        let words = self.find_words(account, newest).await?;
        let (filter, order, mut found, mut candidates) = {
            let index = index.get();
            let filter = EmailFilter::compile(self.filter, &index)?;
            let order = EmailOrder::compile(self.sort, &index)?;
            let mut found = FoundEmails {
                emails: Vec::new(),
                modseq: index.modseq,
                state: match account.partial_view() {
                    Some(view) => view.email_state(),
                    None => index.modseq.to_string(),
                },
                can_calculate_changes: filter.message_tests.is_empty(),
                is_indexing: false,
                is_by_email: filter.is_by_email && order.is_by_email && !self.collapse_threads,
            };
            if order.by_received_alone().is_some() && filter.message_tests.is_empty() {
                let rows = possible_rows(index.by_received(), &filter, &order);
                found.emails = self.results(rows).take(self.wanted).collect();
                return Ok(found);
            }
            let candidate = |row: &EmailRow| Candidate {
                row: *row,
                mailbox: *index.mailboxes(row).first().unwrap_or(&MailboxId(0)),
            };
            let candidates: Vec<Candidate> = if filter.requires_word() {
                let rows = index.select_by_received(&words.candidates()).into_iter();
                possible_rows(rows, &filter, &order).map(candidate).collect()
            } else {
                let rows = index.by_received();
                possible_rows(rows, &filter, &order).map(candidate).collect()
            };
            (filter, order, found, candidates)
        };
        let is_in_order = order.by_received_alone().is_some();
        if !filter.message_tests.is_empty() {
            let scan = EmailScan {
                store,
                account: account.id,
                filter: Arc::new(filter),
                words,
                is_incomplete: AtomicBool::new(false),
            };
            found.is_indexing = scan.awaits_extraction(&candidates);
            // If the messages still have to be sorted, the search cannot stop early.
            let wanted = if is_in_order { self.wanted } else { usize::MAX };
            candidates = self.keep_matches(&scan, candidates, wanted).await.map_err(store_error)?;
            found.is_indexing |= scan.is_incomplete.into_inner();
        }
        if !is_in_order {
            let sorted = order.sort(store, account.id, &methods.sort_keys, candidates).await;
            candidates = sorted.map_err(store_error)?;
        }
        let rows = candidates.iter().map(|candidate| &candidate.row);
        found.emails = self.results(rows).collect();
        Ok(found)
    }

    /// Looks up the filter's words and phrases in the word index.
    async fn find_words(
        &self,
        account: &MailAccount<'_>,
        newest: Option<MessageId>,
    ) -> Result<WordMatches, MethodError> {
        // The account's index may change during the lookup, so the row tests are compiled after it.
        let searched = EmailFilter::compile(self.filter, &AccountIndex::default())?.searched;
        let store = &*account.methods.store;
        Ok(match newest {
            Some(newest) if !searched.is_empty() => {
                store.find_words(account.id, newest, searched).await
            }
            _ => WordMatches::default(),
        })
    }

    /// Emails of the matching rows; only the first of each thread if threads are collapsed.
    fn results<'r>(
        &self,
        rows: impl Iterator<Item = &'r EmailRow>,
    ) -> impl Iterator<Item = MessageId> {
        let mut threads = ThreadFilter::new(self.collapse_threads);
        rows.filter(move |row| threads.admits(row)).map(|row| row.message)
    }

    /// Evaluates emails in batches until enough match.
    async fn keep_matches(
        &self,
        scan: &EmailScan<'_>,
        candidates: Vec<Candidate>,
        wanted: usize,
    ) -> Result<Vec<Candidate>, StoreError> {
        let mut threads = ThreadFilter::new(self.collapse_threads);
        let (mut matches, mut count) = (Vec::new(), 0);
        let query = scan.filter.text_query();
        let mut filter = query.map(|query| CandidateFilter::new(scan.store, scan.account, query));
        let (mut rest, mut batch_len) = (&candidates[..], FIRST_BATCH);
        while !rest.is_empty() && count < wanted {
            let (batch, later) = rest.split_at(rest.len().min(batch_len));
            let mut batch = scan.preselect(batch);
            if let Some(filter) = &mut filter {
                let location = |candidate: &Candidate| (candidate.mailbox, candidate.row.uid);
                filter.retain(&mut batch, location).await?;
            }
            for page in batch.chunks(PAGE_MAX) {
                let hits = scan.decide(page).await?;
                for (candidate, _) in page.iter().zip(hits).filter(|(_, hit)| *hit) {
                    count += usize::from(threads.admits(&candidate.row));
                    matches.push(*candidate);
                }
                if count >= wanted {
                    break;
                }
            }
            rest = later;
            batch_len = (batch_len * 2).min(BATCH_MAX);
        }
        Ok(matches)
    }
}

/// Emails that may match according to the index, sorted if the index provides the sort order.
fn possible_rows<'i>(
    mut rows: impl DoubleEndedIterator<Item = &'i EmailRow>,
    filter: &EmailFilter,
    order: &EmailOrder,
) -> impl Iterator<Item = &'i EmailRow> {
    let is_descending = order.by_received_alone() == Some(false);
    let ordered = std::iter::from_fn(move || match is_descending {
        true => rows.next_back(),
        false => rows.next(),
    });
    let results = filter.unknown_results();
    ordered.filter(move |row| filter.decide(row, &results) != Some(false))
}

/// Filter that lets the first email of each thread pass, if threads are collapsed.
struct ThreadFilter(Option<FxHashSet<ThreadId>>);

impl ThreadFilter {
    fn new(collapses: bool) -> ThreadFilter {
        ThreadFilter(collapses.then(FxHashSet::default))
    }

    fn admits(&mut self, row: &EmailRow) -> bool {
        let threads = self.0.as_mut();
        threads.is_none_or(|threads| threads.insert(row.thread))
    }
}
