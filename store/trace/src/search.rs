//! Finds messages by a term, and gathers all their events.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt, TryStreamExt, future::try_join_all, stream};
use mailrook_store_api::{SharedTables, StoreError, StoreFuture};
use mailrook_types::{Address, RecipientDelimiters, Timestamp, millis};

use crate::{
    RETENTION_DAYS_MAX, TraceEvent,
    event::{address_term, original_id},
    layout::{
        INDEX_ROWS, POSTINGS_ROWS, Pending, Postings, RECENT_ENTRIES_MAX, RECENT_PREFIX,
        SEGMENT_ROWS, SEGMENT_SPAN_MAX, Segment, SegmentId, TermHash, decode, parse_drops,
        postings_prefix,
    },
    subject::SubjectQuery,
    time_scan::{PAGE_ENTRIES_MAX, TimeScan},
};

/// Number of concurrent requests to the store.
const READ_AHEAD: usize = 8;

/// Maximum number of table scans for one term. Each covers up to 20 million messages.
const SCANS_PER_TERM_MAX: u32 = 200;

/// Maximum number of segments that each of the two passes reads.
const SEGMENTS_MAX: usize = 10_000;

/// Maximum number of steps in a result.
const STEPS_MAX: usize = 100_000;

/// Allowance for the clocks of other nodes, and for the length of an SMTP transaction.
const TIME_MARGIN: Duration = Duration::from_secs(2 * 3_600);

/// Request for the traces of messages.
#[derive(Clone, Debug, Default)]
pub struct TraceQuery {
    /// Addresses, domains, IP addresses or ids, in any letter case. A message matches if it has any
    /// of these terms.
    pub terms: Vec<String>,
    /// Words that the subject must contain too, in any order and letter case. Without `terms`, they
    /// select the messages.
    pub subject: String,
    /// Earliest time of the event that has the term.
    pub since: Option<Timestamp>,
    /// Latest time of the event that has the term.
    pub until: Option<Timestamp>,
    /// Maximum number of messages; the latest ones are chosen.
    pub limit: usize,
}

/// Result of a search.
#[derive(Debug, Default)]
pub struct SearchResult {
    /// Messages, the oldest first.
    pub messages: Vec<TracedMessage>,
    /// True if more messages match than the limit allows.
    pub has_more: bool,
    /// True if the search reached one of its own limits, or omitted a shard or an unreadable segment.
    pub is_incomplete: bool,
    /// Numbers of events that were dropped in the hours searched, indexed by
    /// [`EventClass`](crate::EventClass).
    pub dropped: [u64; 2],
}

/// Events of one message, with those of the bounces and automatic replies that it caused.
#[derive(Debug)]
pub struct TracedMessage {
    /// Log id.
    pub id: String,
    /// Events in chronological order, each with the name of its node.
    pub events: Vec<(String, TraceEvent)>,
}

/// Maps those of the addresses that are subaddresses to the accounts or aliases that they belong to.
pub type SubaddressOwners<'a> =
    dyn Fn(Vec<Address>) -> StoreFuture<'a, BTreeMap<Address, Address>> + Sync + 'a;

struct Search<'a, 'o> {
    owners: &'a SubaddressOwners<'o>,
    tables: &'a dyn SharedTables,
    visible: &'a (dyn Fn(TraceEvent) -> Option<TraceEvent> + Sync),
    pending: Vec<Pending>,
    oldest: Timestamp,
    newest: Timestamp,
    result: SearchResult,
}

/// Finds the latest messages that match, each with its whole trace.
///
/// # Errors
/// Fails if the directory is unavailable, or a shard fails during the search.
pub async fn search(
    tables: &dyn SharedTables,
    query: &TraceQuery,
) -> Result<SearchResult, StoreError> {
    search_visible(tables, query, &Some, &|_| Box::pin(async { Ok(BTreeMap::new()) })).await
}

/// Like [`search()`], but matches only the part of each event that `visible` returns, so that
/// hidden events neither select a message nor count toward the limit. The traces in the result are
/// complete, not filtered. An address also finds the subaddresses that `owners` maps to it.
///
/// # Errors
/// Fails if the directory is unavailable, or a shard fails during the search.
pub async fn search_visible(
    tables: &dyn SharedTables,
    query: &TraceQuery,
    visible: &(dyn Fn(TraceEvent) -> Option<TraceEvent> + Sync),
    owners: &SubaddressOwners<'_>,
) -> Result<SearchResult, StoreError> {
    let now = Timestamp::now();
    let part = tables.available_part().await?;
    let mut search = Search {
        tables: part.as_deref().unwrap_or(tables),
        visible,
        owners,
        pending: Vec::new(),
        oldest: before(now, Duration::from_secs(86_400) * RETENTION_DAYS_MAX + TIME_MARGIN),
        newest: now.saturating_add(TIME_MARGIN),
        result: SearchResult { is_incomplete: part.is_some(), ..SearchResult::default() },
    };
    let since = query.since.unwrap_or(search.oldest).max(search.oldest);
    let until = query.until.unwrap_or(search.newest);
    search.read_recent(since, until).await?;
    // A Message-ID or a domain may look like the log id of a bounce, so the term itself stays.
    let spellings = |term: String| [original_id(&term).to_owned(), term];
    let terms = query.terms.iter().map(|term| term.to_lowercase());
    let terms = terms.flat_map(spellings).collect();
    let subject = SubjectQuery::new(&query.subject);
    let ids = search.find_ids(terms, &subject, since, until, query.limit);
    let ids = ids.await?;
    search.gather(&ids).await?;
    Ok(search.result)
}

impl Search<'_, '_> {
    async fn read_recent(&mut self, since: Timestamp, until: Timestamp) -> Result<(), StoreError> {
        let found = INDEX_ROWS.scan(self.tables, &RECENT_PREFIX, RECENT_ENTRIES_MAX);
        let found = found.await?.rows;
        self.result.is_incomplete |= found.len() >= RECENT_ENTRIES_MAX as usize;
        for (key, value) in found {
            match parse_drops(&key, &value) {
                Some((class, [start, end], count)) => {
                    let total = self.result.dropped.get_mut(usize::from(class));
                    if let Some(total) = total.filter(|_| start <= until && end >= since) {
                        *total += count;
                    }
                }
                None => self.pending.extend(decode::<Pending>(&value)),
            }
        }
        Ok(())
    }

    /// Returns the ids of the latest matching messages, each with the time at which its trace may
    /// begin.
    async fn find_ids(
        &mut self,
        terms: BTreeSet<String>,
        subject: &SubjectQuery,
        since: Timestamp,
        until: Timestamp,
        limit: usize,
    ) -> Result<BTreeMap<String, Timestamp>, StoreError> {
        let last = until.saturating_add(2 * SEGMENT_SPAN_MAX);
        let keys: Vec<String> = match terms.is_empty() {
            true => subject.terms().collect(),
            false => terms.iter().cloned().collect(),
        };
        let lookups: Vec<_> = (keys.iter()).map(|term| self.look_up(term, since, last)).collect();
        let mut lookups = try_join_all(lookups).await?;
        if terms.is_empty() {
            // The rarest word is enough. One that is not found may be beyond a subject's indexed words.
            lookups.sort_by_key(|(found, _)| (found.is_empty(), found.len()));
            lookups.truncate(1);
        }
        let (segments, is_cut) = merge(lookups);
        let mut ids = BTreeMap::new();
        for chunk in segments.chunks(READ_AHEAD) {
            let oldest_first: Vec<SegmentId> = chunk.iter().rev().copied().collect();
            let mut events = self.read_segments(&oldest_first).await?;
            events.retain(|(_, event)| (since..=until).contains(&event.at));
            events.sort_by_key(|(_, event)| event.at);
            let events: Vec<TraceEvent> =
                events.into_iter().filter_map(|(_, event)| (self.visible)(event)).collect();
            let owned = self.owned_subaddresses(&events, &terms).await?;
            for event in events.into_iter().rev() {
                let mut matches = terms.is_empty();
                event.visit_terms(|term| matches |= terms.contains(term) || owned.contains(term));
                if !matches || !subject.matches(event.subject.as_deref()) {
                    continue;
                }
                if ids.len() >= limit && !ids.contains_key(event.original_id()) {
                    self.result.has_more = true;
                    return Ok(ids);
                }
                let begin = match event.client {
                    Some(_) => before(event.at, TIME_MARGIN),
                    None => self.oldest,
                };
                ids.insert(event.original_id().to_owned(), begin);
            }
        }
        self.result.is_incomplete |= is_cut;
        Ok(ids)
    }

    /// Returns the addresses in `events` that are subaddresses of one of the terms.
    async fn owned_subaddresses(
        &self,
        events: &[TraceEvent],
        terms: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>, StoreError> {
        let is_wanted = |user: &Address| terms.contains(&address_term(user));
        let (all, mut candidates) = (RecipientDelimiters::ALL, Vec::new());
        for event in events {
            candidates.extend(event.possible_subaddresses(all));
        }
        candidates.retain(|address| all.users(address).iter().any(is_wanted));
        let owners = (self.owners)(candidates).await?;
        let owned = owners.iter().filter(|(_, owner)| is_wanted(owner));
        Ok(owned.map(|(address, _)| address_term(address)).collect())
    }

    /// Reads all events of these messages into the result.
    async fn gather(&mut self, ids: &BTreeMap<String, Timestamp>) -> Result<(), StoreError> {
        let lookups: Vec<_> =
            (ids.iter()).map(|(id, begin)| self.look_up(id, *begin, self.newest)).collect();
        let found = stream::iter(lookups).buffered(READ_AHEAD).try_collect();
        let (segments, is_cut) = merge(found.await?);
        self.result.is_incomplete |= is_cut;
        let mut messages: BTreeMap<String, Vec<(String, TraceEvent)>> = BTreeMap::new();
        let mut steps = 0;
        let oldest_first: Vec<SegmentId> = segments.into_iter().rev().collect();
        for chunk in oldest_first.chunks(READ_AHEAD) {
            if steps > STEPS_MAX {
                self.result.is_incomplete = true;
                break;
            }
            for (node, event) in self.read_segments(chunk).await? {
                if ids.contains_key(event.original_id()) {
                    steps += event.steps.len();
                    let events = messages.entry(event.original_id().to_owned());
                    events.or_default().push((node, event));
                }
            }
        }
        for (id, mut events) in messages {
            // The queue may deliver a message before its session has replied.
            events.sort_by_key(|(_, event)| (event.client.is_none(), event.at));
            self.result.messages.push(TracedMessage { id, events });
        }
        let begin = |message: &TracedMessage| message.events.first().map(|(_, event)| event.at);
        self.result.messages.sort_by_key(begin);
        Ok(())
    }

    /// Returns the segments between these times that may have the term, and a flag that is true if
    /// older segments were omitted.
    async fn look_up(
        &self,
        term: &str,
        since: Timestamp,
        until: Timestamp,
    ) -> Result<(Vec<SegmentId>, bool), StoreError> {
        let hash = TermHash::of(&term.to_lowercase());
        let mut found = Vec::new();
        let mut add = |segment: SegmentId| {
            if (since..=until).contains(&segment.at) {
                found.push(segment);
            }
            found.len()
        };
        for Pending::V1 { segment, terms, .. } in &self.pending {
            if terms.binary_search(&hash).is_ok() {
                add(*segment);
            }
        }
        // Postings are stored under the time of their last segment, which may be much later.
        let prefix = postings_prefix(hash.bucket());
        let mut scan = TimeScan::new(self.tables, POSTINGS_ROWS, &prefix, since, self.newest);
        let mut count = 0;
        while count < SEGMENTS_MAX
            && scan.scans() < SCANS_PER_TERM_MAX
            && let Some(page) = scan.next_page(PAGE_ENTRIES_MAX).await?
        {
            for (_, Postings::V1 { node, postings }) in page.rows {
                for (_, at) in postings.into_iter().filter(|(term, _)| *term == hash) {
                    count = add(SegmentId { at, node });
                }
            }
        }
        Ok((found, scan.unread_until().is_some()))
    }

    /// Returns the events of those segments that have not expired, each with its node.
    async fn read_segments(
        &mut self,
        segments: &[SegmentId],
    ) -> Result<Vec<(String, TraceEvent)>, StoreError> {
        let tables = self.tables;
        let reads: Vec<_> = (segments.iter().map(|segment| segment.key()))
            .map(|key| async move { SEGMENT_ROWS.get(tables, &key).await })
            .collect();
        let mut all = Vec::new();
        for stored in try_join_all(reads).await?.into_iter().flatten() {
            match Segment::decompress(&stored) {
                Some(Segment::V1 { node, events }) => {
                    all.extend(events.into_iter().map(|event| (node.clone(), event)));
                }
                None => self.result.is_incomplete = true,
            }
        }
        Ok(all)
    }
}

/// Merges the results of lookups into a list of distinct segments, the newest first.
fn merge(lookups: Vec<(Vec<SegmentId>, bool)>) -> (Vec<SegmentId>, bool) {
    let is_cut = lookups.iter().any(|(_, is_cut)| *is_cut);
    let all: BTreeSet<SegmentId> = lookups.into_iter().flat_map(|(found, _)| found).collect();
    let is_cut = is_cut || all.len() > SEGMENTS_MAX;
    (all.into_iter().rev().take(SEGMENTS_MAX).collect(), is_cut)
}

pub(crate) fn before(time: Timestamp, span: Duration) -> Timestamp {
    Timestamp(time.0.saturating_sub(millis(span)))
}
