//! Turns a node's buffered events into segments and postings.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    sync::Arc,
    time::Duration,
};

use mailrook_shared_state::policies::PolicyCache;
use mailrook_shared_state::{Change, Table};
use mailrook_store_api::{AccountDirectory, SharedTables, StoreError};
use mailrook_types::{RecipientDelimiters, Timestamp};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::{
    TraceEvent, TraceSettings, Tracer,
    event::address_term,
    layout::{
        DROP_COUNTS, INDEX_ROWS, NodeHash, PENDING_ROWS, POSTINGS_ROWS, Pending, Postings,
        RECENT_ENTRIES_MAX, SEGMENT_ROWS, SEGMENT_SPAN_MAX, Segment, SegmentId, TermHash,
        drops_key,
    },
    subject::index_terms,
    tracer::Backlog,
};

/// Minimum time between two writes.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum memory size of a segment's events. Encoded and with its terms, it fits in a Raft log entry.
const SEGMENT_BYTES_MAX: usize = 256 << 10;

/// Maximum size of the changes in one request; half of a Raft log entry.
const UPDATE_BYTES_MAX: usize = 256 << 10;

/// Number of pending segments that triggers indexing. Every search reads the terms of all pending
/// segments.
pub(crate) const PENDING_SEGMENTS_MAX: usize = 128;

/// Number of pending terms that triggers indexing: the terms of about 10,000 messages.
const PENDING_TERMS_MAX: usize = 32_768;

/// Maximum number of postings in one table entry, which keeps it below 3 KB.
const POSTINGS_PER_ENTRY_MAX: usize = 256;

/// Change of the row with this key, kept until the store confirms it. Values are encoded already,
/// because their size decides where a request ends.
type QueuedChange = (Vec<u8>, Operation);

enum Operation {
    /// Stores a value in a table until a time.
    Put(Table<Vec<u8>>, Vec<u8>, Timestamp),
    DeletePending,
    /// Adds to a count of dropped events, which is kept until a time.
    AddDrops(i64, Timestamp),
}

/// Writer of one node's trace. Its methods may be cancelled, and called again after an error.
pub(crate) struct TraceWriter {
    tracer: Tracer,
    node: String,
    tables: Arc<dyn SharedTables>,
    directory: Arc<dyn AccountDirectory>,
    settings: PolicyCache<TraceSettings, TraceSettings>,
    delimiters: RecipientDelimiters,
    /// True once the pending segments of the node's previous process are known.
    has_adopted: bool,
    /// Time of the node's latest segment.
    latest: Timestamp,
    /// Segments that are not indexed yet.
    pending: Vec<Pending>,
    /// Requests that the store has yet to confirm, in order.
    unwritten: VecDeque<Vec<QueuedChange>>,
}

impl TraceWriter {
    pub(crate) fn new(
        tracer: Tracer,
        node: String,
        tables: Arc<dyn SharedTables>,
        directory: Arc<dyn AccountDirectory>,
    ) -> TraceWriter {
        TraceWriter {
            tracer,
            node,
            tables,
            directory,
            settings: PolicyCache::new(|records| {
                let record = records.first();
                record.map_or_else(TraceSettings::default, |record| record.value)
            }),
            delimiters: RecipientDelimiters::default(),
            has_adopted: false,
            latest: Timestamp(0),
            pending: Vec::new(),
            unwritten: VecDeque::new(),
        }
    }

    /// Writes events as they arrive, until the future is cancelled.
    pub(crate) async fn run(&mut self) {
        let mut is_failing = false;
        loop {
            // While tracing is off, no event comes to make the writer read the setting again.
            if self.tracer.is_enabled() && !is_failing {
                self.tracer.wait_for_events().await;
            }
            let result = self.flush().await;
            match (&result, is_failing) {
                (Err(error), false) => warn!(%error, "cannot store trace events, will retry"),
                (Ok(()), true) => info!("resumed storing trace events"),
                _ => {}
            }
            is_failing = result.is_err();
            sleep(FLUSH_INTERVAL).await;
        }
    }

    /// Stores all buffered events, or discards them if tracing is off.
    pub(crate) async fn flush(&mut self) -> Result<(), StoreError> {
        // Until this succeeds, new events stay in the tracer, whose buffer is bounded.
        self.write().await?;
        let settings = *self.settings.get(&*self.directory).await?;
        self.tracer.set_enabled(settings.retention_days > 0);
        if settings.retention_days == 0 {
            self.tracer.take_backlog();
            return Ok(());
        }
        self.delimiters = self.directory.recipient_delimiters().await?;
        self.adopt_pending().await?;
        self.add_backlog(self.tracer.take_backlog(), settings.retention());
        self.write().await
    }

    /// Stores the remaining events at shutdown. Sends no request if there are none.
    pub(crate) async fn finish(&mut self) -> Result<(), StoreError> {
        match self.unwritten.is_empty() && self.tracer.is_empty() {
            true => Ok(()),
            false => self.flush().await,
        }
    }

    /// Takes over the segments that the node left unindexed when it last stopped.
    async fn adopt_pending(&mut self) -> Result<(), StoreError> {
        if self.has_adopted {
            return Ok(());
        }
        let prefix = NodeHash::of(&self.node).pending_prefix();
        let found = PENDING_ROWS.scan(&*self.tables, &prefix, RECENT_ENTRIES_MAX);
        let rows = found.await?.rows;
        self.pending = rows.into_iter().map(|(_, pending)| pending).collect();
        for Pending::V1 { segment, .. } in &self.pending {
            self.latest = self.latest.max(segment.at);
        }
        self.has_adopted = true;
        Ok(())
    }

    async fn write(&mut self) -> Result<(), StoreError> {
        while let Some(changes) = self.unwritten.front() {
            let changes = changes.iter().map(to_change).collect();
            Change::apply_all(&*self.tables, changes).await?;
            self.unwritten.pop_front();
        }
        Ok(())
    }

    fn add_backlog(&mut self, backlog: Backlog, retention: Duration) {
        let (mut events, mut total) = (Vec::<TraceEvent>::new(), 0);
        for (event, bytes) in backlog.events {
            let is_full = events.first().is_some_and(|first| {
                total + bytes > SEGMENT_BYTES_MAX || first.at.distance(event.at) > SEGMENT_SPAN_MAX
            });
            if is_full {
                self.add_segment(mem::take(&mut events), retention);
                total = 0;
            }
            events.push(event);
            total += bytes;
        }
        self.add_segment(events, retention);
        let now = Timestamp::now();
        let classes = (0..).zip(backlog.dropped);
        let counters = classes.filter(|(_, count)| *count > 0);
        self.add_changes(counters.map(|(class, count)| {
            let count = i64::try_from(count).unwrap_or(i64::MAX);
            let add = Operation::AddDrops(count, now.saturating_add(retention));
            (drops_key(class, now), add)
        }));
    }

    fn add_segment(&mut self, events: Vec<TraceEvent>, retention: Duration) {
        let Some(at) = events.iter().map(|event| event.at).max() else {
            return;
        };
        self.latest = at.max(Timestamp(self.latest.0 + 1));
        let segment = self.latest_segment();
        let mut terms = Vec::new();
        for event in &events {
            event.visit_terms(|term| terms.push(TermHash::of(term)));
            // Every reading is indexed. A search asks the directory which one is right.
            for address in event.possible_subaddresses(self.delimiters) {
                let users = self.delimiters.users(&address);
                terms.extend(users.iter().map(|user| TermHash::of(&address_term(user))));
            }
            let words = event.subject.iter().flat_map(|text| index_terms(text));
            terms.extend(words.map(|term| TermHash::of(&term)));
        }
        terms.sort_unstable();
        terms.dedup();
        let expires = at.saturating_add(retention);
        let pending = Pending::V1 { segment, expires, terms };
        let node = self.node.clone();
        let compressed = Segment::V1 { node, events }.compress();
        let encoded = PENDING_ROWS.encode(&pending);
        self.add_changes([
            (segment.key(), Operation::Put(SEGMENT_ROWS, compressed, expires)),
            (segment.pending_key(), Operation::Put(INDEX_ROWS, encoded, expires)),
        ]);
        self.pending.push(pending);
        let counts = self.pending.iter().map(|Pending::V1 { terms, .. }| terms.len());
        if self.pending.len() >= PENDING_SEGMENTS_MAX || counts.sum::<usize>() >= PENDING_TERMS_MAX
        {
            self.index_pending();
        }
    }

    /// Replaces the pending entries with postings.
    fn index_pending(&mut self) {
        let mut buckets: BTreeMap<u16, Vec<(TermHash, Timestamp)>> = BTreeMap::new();
        let (mut deletions, mut last_expiry) = (Vec::new(), Timestamp(0));
        for pending in mem::take(&mut self.pending) {
            let Pending::V1 { segment, expires, terms } = pending;
            for term in terms {
                let bucket = buckets.entry(term.bucket()).or_default();
                bucket.push((term, segment.at));
            }
            last_expiry = last_expiry.max(expires);
            deletions.push((segment.pending_key(), Operation::DeletePending));
        }
        let last = self.latest_segment();
        let mut entries = Vec::with_capacity(buckets.len());
        for (bucket, postings) in buckets {
            for (part, postings) in postings.chunks(POSTINGS_PER_ENTRY_MAX).enumerate() {
                let value = POSTINGS_ROWS
                    .encode(&Postings::V1 { node: last.node, postings: postings.to_vec() });
                let key = last.postings_key(bucket, part);
                entries.push((key, Operation::Put(INDEX_ROWS, value, last_expiry)));
            }
        }
        self.add_changes(entries);
        // In a later request, because one request is not atomic across shards.
        self.add_changes(deletions);
    }

    fn latest_segment(&self) -> SegmentId {
        SegmentId { at: self.latest, node: NodeHash::of(&self.node) }
    }

    /// Queues changes in new requests.
    fn add_changes(&mut self, changes: impl IntoIterator<Item = QueuedChange>) {
        let (mut request, mut total) = (Vec::new(), 0);
        for change in changes {
            let bytes = match &change {
                (key, Operation::Put(_, value, _)) => key.len() + value.len(),
                (key, _) => key.len(),
            };
            if total + bytes > UPDATE_BYTES_MAX && !request.is_empty() {
                self.unwritten.push_back(mem::take(&mut request));
                total = 0;
            }
            request.push(change);
            total += bytes;
        }
        if !request.is_empty() {
            self.unwritten.push_back(request);
        }
    }
}

fn to_change((key, operation): &QueuedChange) -> Change<()> {
    match operation {
        Operation::Put(table, value, expires) => table.put(key, value, Some(*expires)),
        Operation::DeletePending => PENDING_ROWS.delete(key),
        Operation::AddDrops(count, expires) => {
            DROP_COUNTS.add(key, *count, Some(*expires)).ignore_result()
        }
    }
}
