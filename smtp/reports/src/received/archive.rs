//! Aggregated counts from received reports, stored in a cluster-wide table.
//!
//! ```text
//! key                              value (postcard; the variant's number is the format's version)
//! 'd' or 't', day (u32), domain    StoredDay: the DMARC or TLS reports about a local domain
//! 'u', day (u32)                   StoredUnreadable: mail with reports that were not counted
//! ```
//!
//! A report's fingerprint and its counts are in one entry, which is updated by compare-and-set. A
//! report therefore counts once, whichever nodes add it and however often. A sender controls no
//! part of a key except a local domain and a recent day, and an entry has a maximum size, so the
//! table is bounded.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_shared_state::{Codec, Edit, Table, table_ids::RECEIVED_REPORTS};
use mailrook_store_api::{AccountDirectory, SharedTables, StoreError};
use mailrook_types::{Domain, Timestamp};
use serde::{Deserialize, Serialize};

use super::report::{ReceivedReport, ReportKind, ReportRows};
use crate::day::UtcDay;

/// Number of days for which reports are kept.
pub const RETENTION_DAYS: u32 = 180;
/// [`RETENTION_DAYS`] as a duration.
pub(super) const RETENTION: Duration = Duration::from_secs(RETENTION_DAYS as u64 * 86_400);
/// Maximum number of reports of one kind for a domain and a day.
const REPORTS_PER_DAY_MAX: usize = 500;
/// Maximum size of an entry. It holds the maximum number of reports without their details, at up to
/// 270 bytes each, or about 10,000 rows.
pub(super) const ENTRY_BYTES_MAX: usize = 160 << 10;
/// Maximum number of detailed rows kept per report.
const ROWS_PER_REPORT_MAX: usize = 4_000;
/// Maximum number of unreadable reports that are listed individually per day. The rest are only
/// counted.
const NAMED_PER_DAY_MAX: usize = 50;
/// Number of daily entries of a domain that are read concurrently.
const DAYS_AT_ONCE: usize = 32;
/// Maximum number of entries per scan of all domains.
const PAGE_ENTRIES_MAX: u32 = 2_000;
/// Maximum label count of a local domain to which a subdomain's reports can be attributed.
const LABELS_MAX: usize = 8;

const DAYS: Table<StoredDay> = Table::new(RECEIVED_REPORTS, Codec::POSTCARD);
const UNREADABLE: Table<StoredUnreadable> = Table::new(RECEIVED_REPORTS, Codec::POSTCARD);

/// Store of received reports.
#[derive(Clone)]
pub struct ReportArchive {
    /// Directory for checking which domains are local.
    pub directory: Arc<dyn AccountDirectory>,
    /// Tables that hold the totals.
    pub tables: Arc<dyn SharedTables>,
}

/// Result of adding a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveOutcome {
    /// The report was added to the totals.
    Added,
    /// The report was counted before.
    Duplicate,
    /// The report was not added, for this reason.
    Refused(String),
}

/// Stored form of a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedReport {
    fingerprint: [u8; 16],
    /// Name of the organisation that sent the report.
    pub reporter: String,
    /// Counts of messages or sessions.
    pub rows: ReportRows,
}

/// Received message containing a report that could not be added to the totals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreadableReport {
    /// Hash of the message, used to recognise duplicates.
    pub(super) hash: [u8; 32],
    /// Time of receipt.
    pub received: Timestamp,
    /// Address in the `From` field.
    pub from: String,
    /// Subject of the message.
    pub subject: String,
    /// Reason why the report was not counted.
    pub cause: String,
}

/// One day's received messages whose reports could not be added to the totals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreadableMail {
    /// The day's first messages with uncounted reports, listed individually.
    pub named: Vec<UnreadableReport>,
    /// Number of messages not listed in `named`. A message that is read twice is counted twice.
    pub more: u64,
}

#[derive(Serialize, Deserialize)]
enum StoredDay {
    V1(Vec<ArchivedReport>),
}

#[derive(Serialize, Deserialize)]
enum StoredUnreadable {
    V1(UnreadableMail),
}

impl ReportArchive {
    /// Lists the start of each day from `since` to `now` that can have reports.
    pub fn days(since: Timestamp, now: Timestamp) -> Vec<Timestamp> {
        let today = UtcDay::from_timestamp(now).0;
        let first = UtcDay::from_timestamp(since).0;
        let days = first.max(today.saturating_sub(RETENTION_DAYS))..=today + 1;
        let start = |day| Timestamp::from_secs(UtcDay(day).start().cast_signed());
        days.map(start).collect()
    }

    /// Adds a report to the totals of its local domain, on the day on which its period begins.
    pub async fn add(
        &self,
        report: &ReceivedReport,
        now: Timestamp,
    ) -> Result<ArchiveOutcome, StoreError> {
        let (day, today) = (UtcDay::from_timestamp(report.begin), UtcDay::from_timestamp(now));
        let refused = |cause: String| Ok(ArchiveOutcome::Refused(cause));
        let begin = report.begin.rfc3339();
        if day.0 > today.0 + 1 {
            return refused(format!("the period begins in the future, at {begin}"));
        }
        if day.0 + RETENTION_DAYS < today.0 {
            return refused(format!(
                "the period begins at {begin}, and reports are kept for {RETENTION_DAYS} days"
            ));
        }
        let Some(domain) = self.local_domain(&report.domain).await? else {
            return refused(format!("{} is not a local domain", report.domain));
        };
        let identity = (&report.domain, &report.reporter, &report.id, report.begin);
        // With the rows in the fingerprint, a forgery with a guessed ID cannot suppress a report.
        let hash = blake3::hash(&encode(&(identity, &report.rows)));
        let mut new = ArchivedReport {
            fingerprint: std::array::from_fn(|at| hash.as_bytes()[at]),
            reporter: report.reporter.clone(),
            rows: report.rows.clone(),
        };
        new.rows.keep_details(ROWS_PER_REPORT_MAX);
        let expires = Some(day.end_plus(RETENTION));
        let change = |stored: Option<StoredDay>| {
            let mut reports = stored.map_or(Vec::new(), |StoredDay::V1(reports)| reports);
            if reports.iter().any(|old| old.fingerprint == new.fingerprint) {
                return (Edit::Keep, ArchiveOutcome::Duplicate);
            }
            if reports.len() >= REPORTS_PER_DAY_MAX {
                let cause =
                    format!("{domain} already has {REPORTS_PER_DAY_MAX} reports for that day");
                return (Edit::Keep, ArchiveOutcome::Refused(cause));
            }
            reports.push(new.clone());
            shrink_to_fit(&mut reports);
            (Edit::Put(StoredDay::V1(reports), expires), ArchiveOutcome::Added)
        };
        let key = day_key(report.kind, day, Some(&domain));
        DAYS.update(&*self.tables, &key, change).await
    }

    /// Calls `visit` with each day's reports about the given domain, or about all domains, the
    /// latest day first. `days` are consecutive and ascending. Only a few MiB are in memory at a
    /// time.
    pub async fn visit_reports(
        &self,
        kind: ReportKind,
        days: &[Timestamp],
        domain: Option<&Domain>,
        mut visit: impl FnMut(&Domain, Vec<ArchivedReport>),
    ) -> Result<(), StoreError> {
        let key = |day: &Timestamp| day_key(kind, UtcDay::from_timestamp(*day), domain);
        if let Some(domain) = domain {
            let read = |day| {
                let key = key(day);
                async move { DAYS.get(&*self.tables, &key).await }
            };
            let reads = Vec::from_iter(days.iter().rev().map(read));
            let mut reads = stream::iter(reads).buffered(DAYS_AT_ONCE);
            while let Some(value) = reads.try_next().await? {
                if let Some(StoredDay::V1(reports)) = value {
                    visit(domain, reports);
                }
            }
            return Ok(());
        }
        let (Some(first), Some(last)) = (days.first(), days.last()) else {
            return Ok(());
        };
        // A domain is UTF-8, which has no such byte.
        let mut unread_end = Some([key(last), vec![0xff]].concat());
        while let Some(end) = unread_end {
            let page = DAYS.scan_descending(&*self.tables, key(first)..end, PAGE_ENTRIES_MAX);
            let (mut page, rest) = page.await?;
            unread_end = rest;
            if let Some((_, error)) = page.undecodable.pop() {
                return Err(error.into());
            }
            for (key, StoredDay::V1(reports)) in page.rows {
                let name = String::from_utf8_lossy(key.get(DAY_PREFIX_LEN..).unwrap_or_default());
                let domain = Domain::parse_lenient(&name)
                    .map_err(|error| StoreError::Internal(error.to_string()))?;
                visit(&domain, reports);
            }
        }
        Ok(())
    }

    /// Reads the unreadable reports that arrived on a day.
    pub async fn unreadable(&self, day: Timestamp) -> Result<UnreadableMail, StoreError> {
        let key = day_prefix(b'u', UtcDay::from_timestamp(day));
        let stored = UNREADABLE.get(&*self.tables, &key).await?;
        Ok(stored.map_or_else(Default::default, |StoredUnreadable::V1(mail)| mail))
    }

    pub(super) async fn add_unreadable(&self, new: UnreadableReport) -> Result<(), StoreError> {
        let day = UtcDay::from_timestamp(new.received);
        let expires = Some(day.end_plus(RETENTION));
        let change = |stored: Option<StoredUnreadable>| {
            let mut mail = stored.map_or_else(Default::default, |StoredUnreadable::V1(mail)| mail);
            if mail.named.iter().any(|old| old.hash == new.hash) {
                return (Edit::Keep, ());
            }
            match mail.named.len() < NAMED_PER_DAY_MAX {
                true => mail.named.push(new.clone()),
                false => mail.more += 1,
            }
            (Edit::Put(StoredUnreadable::V1(mail), expires), ())
        };
        let key = day_prefix(b'u', day);
        UNREADABLE.update(&*self.tables, &key, change).await
    }

    /// Returns `domain` or its closest parent that is local.
    async fn local_domain(&self, domain: &Domain) -> Result<Option<Domain>, StoreError> {
        let labels: Vec<&str> = domain.as_str().split('.').collect();
        for first in labels.len().saturating_sub(LABELS_MAX)..labels.len() {
            if let Ok(candidate) = Domain::parse_lenient(&labels[first..].join("."))
                && self.directory.has_domain(&candidate).await?
            {
                return Ok(Some(candidate));
            }
        }
        Ok(None)
    }
}

/// Drops details of the largest reports until the entry fits, so that a large report cannot displace
/// small ones.
fn shrink_to_fit(reports: &mut [ArchivedReport]) {
    let mut rows_max = ROWS_PER_REPORT_MAX;
    // One byte is the version.
    while rows_max > 0 && encode(&reports).len() >= ENTRY_BYTES_MAX {
        rows_max = rows_max * 3 / 4;
        for report in reports.iter_mut() {
            if report.rows.detailed_len() > rows_max {
                report.rows.keep_details(rows_max);
            }
        }
    }
}

const DAY_PREFIX_LEN: usize = 5;

fn day_prefix(tag: u8, day: UtcDay) -> Vec<u8> {
    [&[tag][..], &day.0.to_be_bytes()].concat()
}

fn day_key(kind: ReportKind, day: UtcDay, domain: Option<&Domain>) -> Vec<u8> {
    let tag = match kind {
        ReportKind::Dmarc => b'd',
        ReportKind::Tls => b't',
    };
    let mut key = day_prefix(tag, day);
    key.extend(domain.map_or("", Domain::as_str).as_bytes());
    key
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("reports are plain data")
}
