//! Sums received DMARC reports by source, and TLS reports by reporter and MX host.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_admin_api::{
    DmarcSource, DmarcSummary, REPORT_ROWS_MAX, ReportCoverage, ReportSelection, TlsFailure,
    TlsSessions, TlsSummary, UnreadableReportInfo,
};
use mailrook_reports::received::{
    ArchivedReport, ReportArchive, ReportKind, ReportedDisposition, ReportedResult,
    ReportedTlsPolicy,
};
use mailrook_store_api::StoreError;
use mailrook_types::{Domain, Timestamp};

/// Maximum number of distinct rows in memory. Additional rows are summed without their details.
const SUMMED_ROWS_MAX: usize = 100_000;
/// Maximum number of reporting organizations that are listed per source address.
const REPORTERS_MAX: usize = 20;
/// Name of the reporter in rows beyond [`SUMMED_ROWS_MAX`].
const OTHER_REPORTERS: &str = "other";
/// Number of days whose lists of unreadable reports are fetched concurrently.
const DAYS_AT_ONCE: usize = 32;

pub(super) async fn summarize_dmarc(
    archive: &ReportArchive,
    selection: &ReportSelection,
) -> Result<DmarcSummary, StoreError> {
    let mut sources = BTreeMap::new();
    let add = |domain: &Domain, reporter: &str, result: &ReportedResult, count: u64| {
        let &ReportedResult::Dmarc { source, spf, dkim, disposition } = result else {
            return;
        };
        let mut key = (domain.clone(), source);
        if sources.len() >= SUMMED_ROWS_MAX && !sources.contains_key(&key) {
            key.1 = None;
        }
        let source = key.1;
        let row = sources.entry(key).or_insert_with(|| DmarcSource {
            domain: domain.clone(),
            source,
            messages: 0,
            failed: 0,
            spf_aligned: 0,
            dkim_aligned: 0,
            quarantined: 0,
            rejected: 0,
            reporters: BTreeSet::new(),
        });
        for (total, applies) in [
            (&mut row.messages, true),
            (&mut row.failed, !result.is_success()),
            (&mut row.spf_aligned, spf),
            (&mut row.dkim_aligned, dkim),
            (&mut row.quarantined, disposition == ReportedDisposition::Quarantine),
            (&mut row.rejected, disposition == ReportedDisposition::Reject),
        ] {
            *total = total.saturating_add(if applies { count } else { 0 });
        }
        if row.reporters.len() < REPORTERS_MAX {
            row.reporters.insert(reporter.to_owned());
        }
    };
    let mut coverage = visit_rows(archive, ReportKind::Dmarc, selection, add).await?;
    let mut sources: Vec<DmarcSource> = sources.into_values().collect();
    sources.sort_by_key(|row| Reverse((row.failed, row.messages)));
    let messages = sum(&sources, |row| row.messages);
    let failed = sum(&sources, |row| row.failed);
    coverage.omitted_rows = truncate(&mut sources, selection);
    Ok(DmarcSummary { coverage, messages, failed, sources })
}

pub(super) async fn summarize_tls(
    archive: &ReportArchive,
    selection: &ReportSelection,
) -> Result<TlsSummary, StoreError> {
    let mut counts: BTreeMap<(Domain, String, ReportedResult), u64> = BTreeMap::new();
    let add = |domain: &Domain, reporter: &str, result: &ReportedResult, count: u64| {
        let mut key = (domain.clone(), reporter.to_owned(), result.clone());
        if counts.len() >= SUMMED_ROWS_MAX && !counts.contains_key(&key) {
            key = (key.0, OTHER_REPORTERS.to_owned(), key.2.without_details());
        }
        let total = counts.entry(key).or_default();
        *total = total.saturating_add(count);
    };
    let mut coverage = visit_rows(archive, ReportKind::Tls, selection, add).await?;
    let (mut sessions, mut failures) = (BTreeMap::new(), Vec::new());
    for ((domain, reporter, result), count) in counts {
        match result {
            ReportedResult::TlsSessions { policy, mx, succeeded } => {
                let key = (domain.clone(), reporter.clone(), policy, mx.clone());
                let row = sessions.entry(key).or_insert(TlsSessions {
                    domain,
                    reporter,
                    policy: policy_name(policy).to_owned(),
                    mx,
                    successful: 0,
                    failed: 0,
                });
                match succeeded {
                    true => row.successful = count,
                    false => row.failed = count,
                }
            }
            ReportedResult::TlsFailure { mx, result } => {
                failures.push(TlsFailure { domain, reporter, mx, result, sessions: count })
            }
            ReportedResult::Dmarc { .. } => {}
        }
    }
    let mut sessions: Vec<TlsSessions> = sessions.into_values().collect();
    sessions.sort_by_key(|row| Reverse((row.failed, row.successful)));
    failures.sort_by_key(|row| Reverse(row.sessions));
    let successful = sum(&sessions, |row| row.successful);
    let failed = sum(&sessions, |row| row.failed);
    coverage.omitted_rows = truncate(&mut sessions, selection) + truncate(&mut failures, selection);
    Ok(TlsSummary { coverage, successful, failed, sessions, failures })
}

/// Calls `visit` with the domain, reporter, result and count of each selected row, the latest day
/// first.
async fn visit_rows(
    archive: &ReportArchive,
    kind: ReportKind,
    selection: &ReportSelection,
    mut visit: impl FnMut(&Domain, &str, &ReportedResult, u64),
) -> Result<ReportCoverage, StoreError> {
    let now = Timestamp::now();
    let days =
        ReportArchive::days(Timestamp::from_secs(selection.since.clamp(0, now.as_secs())), now);
    let mut coverage = ReportCoverage {
        since: days.first().unwrap_or(&now).rfc3339(),
        ..ReportCoverage::default()
    };
    let add = |domain: &Domain, reports: Vec<ArchivedReport>| {
        coverage.reports += reports.len() as u64;
        for report in reports {
            for (result, count) in report.rows.iter() {
                visit(domain, &report.reporter, result, count);
            }
        }
    };
    let only = selection.domain.as_ref();
    archive.visit_reports(kind, &days, only, add).await?;
    let reads = Vec::from_iter(days.iter().rev().map(|day| archive.unreadable(*day)));
    let mut reads = stream::iter(reads).buffered(DAYS_AT_ONCE);
    while let Some(unreadable) = reads.try_next().await? {
        coverage.unreadable_count += unreadable.named.len() as u64 + unreadable.more;
        let named = unreadable.named.into_iter().rev();
        coverage.unreadable.extend(named.map(|mail| UnreadableReportInfo {
            received: mail.received.rfc3339(),
            from: mail.from,
            subject: mail.subject,
            cause: mail.cause,
        }));
    }
    truncate(&mut coverage.unreadable, selection);
    Ok(coverage)
}

fn policy_name(policy: ReportedTlsPolicy) -> &'static str {
    match policy {
        ReportedTlsPolicy::None => "none",
        ReportedTlsPolicy::Sts => "sts",
        ReportedTlsPolicy::Tlsa => "tlsa",
    }
}

fn sum<T>(rows: &[T], count: impl Fn(&T) -> u64) -> u64 {
    rows.iter().map(count).fold(0, u64::saturating_add)
}

/// Applies the selection's limit, and returns the number of rows that were cut off.
fn truncate<T>(rows: &mut Vec<T>, selection: &ReportSelection) -> u64 {
    let before = rows.len();
    rows.truncate(selection.limit.min(REPORT_ROWS_MAX) as usize);
    (before - rows.len()) as u64
}
