//! Counts DMARC results on one front end and writes them to the cluster-wide table. TLS results are
//! counted by the outbound SMTP transport.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use mailrook_mailauth::AuthenticationResults;
use mailrook_shared_state::Change;
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::{debug, warn};

use crate::{
    day::UtcDay,
    dmarc::{self, DmarcCounts, DmarcDisposition, PolicyOverride},
    layout::{DueReport, ROWS, ReportLease, ReportTopic},
    settings::{
        BATCH_BYTES_MAX, BATCH_MAX, DOMAINS_MAX, FLUSH_INTERVAL, RETENTION, ROWS_PER_PAGE_MAX,
        counted_bytes_max, unwritten_bytes_max,
    },
};

/// Row to be written to the cluster-wide table.
struct UnwrittenRow {
    key: Vec<u8>,
    value: Vec<u8>,
    expires: Option<Timestamp>,
    /// True if an existing row is left unchanged.
    only_if_absent: bool,
}

/// Collects DMARC results for the reports. Clones share their counts, which [`DmarcResultCollector::run`] writes to the
/// table.
#[derive(Clone)]
pub struct DmarcResultCollector(Arc<CollectorState>);

struct CollectorState {
    shared: Arc<dyn SharedTables>,
    /// Random ID that identifies this process in the keys of the DMARC counts that it writes.
    writer: u64,
    pending: Mutex<PendingCounts>,
    /// Notified when the counts are large enough for an early flush.
    flush_needed: Notify,
    /// Rows that have not been written yet, oldest first.
    unwritten: tokio::sync::Mutex<VecDeque<UnwrittenRow>>,
}

#[derive(Default)]
struct PendingCounts {
    pages: HashMap<DueReport, DmarcCounts>,
    /// Approximate size in bytes of all buffered report rows.
    bytes: usize,
    next_number: u32,
    /// Number of messages skipped since the last flush because the collector was full.
    left_out: u64,
}

impl DmarcResultCollector {
    /// Creates an empty collector.
    pub fn new(shared: Arc<dyn SharedTables>) -> DmarcResultCollector {
        DmarcResultCollector(Arc::new(CollectorState {
            shared,
            writer: rand::random(),
            pending: Mutex::default(),
            flush_needed: Notify::new(),
            unwritten: tokio::sync::Mutex::default(),
        }))
    }

    /// Counts a message with its DMARC result and disposition. `reason` explains why the
    /// disposition differs from the domain's policy.
    pub fn add_message(
        &self,
        verdict: &AuthenticationResults,
        disposition: DmarcDisposition,
        reason: Option<PolicyOverride>,
        now: Timestamp,
    ) {
        let Some((domain, published, row)) = dmarc::row_for_message(verdict, disposition, reason)
        else {
            return;
        };
        let due_report =
            DueReport { topic: ReportTopic::Dmarc, day: UtcDay::from_timestamp(now), domain };
        let mut counted = self.0.pending.lock();
        let counted = &mut *counted;
        let has_room = counted.pages.len() < DOMAINS_MAX || counted.pages.contains_key(&due_report);
        let added = has_room && {
            let page = counted.pages.entry(due_report).or_default();
            if page.row_position(&row).is_err() {
                counted.bytes += row.memory_size();
            }
            page.add(published, row, ROWS_PER_PAGE_MAX)
        };
        counted.left_out += u64::from(!added);
        if counted.bytes >= counted_bytes_max() {
            self.0.flush_needed.notify_one();
        }
    }

    /// Flushes the counts every few minutes, or sooner if they grow large. Flushes once more when
    /// `stopped` completes.
    pub async fn run(&self, stopped: impl Future<Output = ()>) {
        tokio::pin!(stopped);
        loop {
            let stop = tokio::select! {
                () = &mut stopped => true,
                () = tokio::time::sleep(FLUSH_INTERVAL) => false,
                () = self.0.flush_needed.notified() => false,
            };
            if let Err(error) = self.flush(Timestamp::now()).await {
                debug!(%error, "cannot store report counters, will retry");
            }
            if stop {
                return;
            }
        }
    }

    /// Flushes the collected DMARC counts to the cluster-wide table.
    ///
    /// # Errors
    /// Fails if the store cannot be reached. The next call tries again.
    pub async fn flush(&self, now: Timestamp) -> Result<(), StoreError> {
        let mut waiting = self.0.unwritten.lock().await;
        waiting.extend(self.take_pages(now));
        let mut bytes: usize = waiting.iter().map(UnwrittenRow::size).sum();
        let mut excess = 0;
        while bytes > unwritten_bytes_max()
            && let Some(oldest) = waiting.pop_front()
        {
            bytes -= oldest.size();
            excess += 1;
        }
        if excess > 0 {
            warn!(
                excess,
                "dropping old report counters: the store has been unreachable for too long"
            );
        }
        while !waiting.is_empty() {
            let batch = next_batch(&waiting);
            let written = Change::apply_all(&*self.0.shared, batch).await?;
            waiting.drain(..written.len());
        }
        Ok(())
    }

    /// Drains the DMARC counts into table updates: for each domain, a page (one batch of counts)
    /// and an entry that marks its report as due.
    fn take_pages(&self, now: Timestamp) -> Vec<UnwrittenRow> {
        let counted = {
            let mut counted = self.0.pending.lock();
            let next_number = counted.next_number.wrapping_add(1);
            let next = PendingCounts { next_number, ..PendingCounts::default() };
            std::mem::replace(&mut *counted, next)
        };
        if counted.left_out > 0 {
            let left_out = counted.left_out;
            warn!(left_out, "too many messages to count: DMARC reports will be incomplete");
        }
        let expires = Some(now.saturating_add(RETENTION));
        let mut changes = Vec::with_capacity(2 * counted.pages.len());
        for (subject, counts) in counted.pages {
            changes.push(UnwrittenRow {
                key: subject.page_key(self.0.writer, counted.next_number),
                value: counts.encode(),
                expires,
                only_if_absent: false,
            });
            // Written after the page, so that a reader who sees the entry also sees the page.
            changes.push(UnwrittenRow {
                key: subject.key(),
                value: ReportLease::Free.encode(),
                expires,
                only_if_absent: true,
            });
        }
        changes
    }
}

impl UnwrittenRow {
    /// Combined size of the key and the value, in bytes.
    fn size(&self) -> usize {
        self.key.len() + self.value.len()
    }

    fn to_change(&self) -> Change<()> {
        let (key, value, expires) = (&self.key, &self.value, self.expires);
        match self.only_if_absent {
            true => ROWS.compare_and_put(key, None, value, expires).ignore_result(),
            false => ROWS.put(key, value, expires),
        }
    }
}

/// Returns the leading changes that fit in one command, and always at least one.
fn next_batch(waiting: &VecDeque<UnwrittenRow>) -> Vec<Change<()>> {
    let mut bytes = 0;
    let fits = |row: &&UnwrittenRow| {
        let first = bytes == 0;
        bytes += row.size();
        first || bytes <= BATCH_BYTES_MAX
    };
    let batch = waiting.iter().take(BATCH_MAX).take_while(fits);
    batch.map(UnwrittenRow::to_change).collect()
}
