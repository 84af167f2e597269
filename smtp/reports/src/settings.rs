//! Report settings and limits, with their rationale.

use std::time::Duration;

use mailrook_budget::sizing::MemoryShare;
use mailrook_config::ReportsConfig;
use mailrook_routing::tlsrpt::storage::COMPLETE_AFTER;
use mailrook_types::{Address, Domain};

/// Settings for sending DMARC and TLS aggregate reports.
#[derive(Clone, Debug)]
pub struct ReportSettings {
    /// Table `[reports]`.
    pub reports: ReportsConfig,
    /// Host name of the site, which identifies it as the sender of the reports.
    pub hostname: Domain,
    /// Sender address. Reports are DKIM-signed for its domain.
    pub sender: Address,
    /// Queue lifetime of a report message.
    pub lifetime: Duration,
    /// True to send TLS reports.
    pub tls: bool,
}

impl ReportSettings {
    /// Creates settings that send both kinds of report from `postmaster` at this host name.
    pub fn new(hostname: Domain) -> ReportSettings {
        let sender = format!("postmaster@{hostname}");
        ReportSettings {
            reports: ReportsConfig::default(),
            // `postmaster` is a valid local part at any domain.
            sender: Address::parse(&sender)
                .expect("postmaster at a valid domain is a valid address"),
            hostname,
            // RFC 8460 §4.3: delivery is tried for 24 hours.
            lifetime: Duration::from_secs(86_400),
            tls: true,
        }
    }

    /// Returns the human-readable name of the reporting organisation.
    pub fn organization(&self) -> &str {
        let configured = self.reports.organization.as_deref();
        configured.unwrap_or(self.hostname.as_str())
    }
}

/// Interval between flushes of the DMARC counts to the cluster-wide table. A crash loses at most one
/// interval.
pub(crate) const FLUSH_INTERVAL: Duration = Duration::from_secs(600);

/// Interval between checks for due reports.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// Grace period after the end of a day for front ends to flush their last counts.
pub(crate) const COUNTS_GRACE_PERIOD: Duration = COMPLETE_AFTER;

/// Number of time slots across which domains are spread, so that recipients do not get all reports
/// at midnight (RFC 8460 §4.1: a delay of up to four hours).
pub(crate) const SLOT_COUNT: u8 = 12;

/// Length of each time slot in which reports are sent.
pub(crate) const SLOT_DURATION: Duration = Duration::from_secs(900);

/// Time after the end of a day at which a report is dropped if DNS lookups still fail: one hour
/// after the last slot.
pub(crate) const DNS_GIVE_UP_AFTER: Duration = Duration::from_secs(5 * 3600);

/// Timeout for looking up a report's recipients.
pub(crate) const DNS_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of reports processed concurrently, so that a domain with broken DNS does not delay the
/// rest.
pub(crate) const REPORTS_AT_ONCE: usize = 4;

/// Duration of the lease on a report. Merging its counts takes a second, and an HTTPS request up to
/// a minute.
pub(crate) const LEASE_DURATION: Duration = Duration::from_secs(600);

/// Time after which unreported counts are deleted.
pub(crate) const RETENTION: Duration = Duration::from_secs(4 * 86_400);

/// Maximum number of domains counted between two flushes. Each produces one table entry of counts.
pub(crate) const DOMAINS_MAX: usize = 50_000;

/// Total row size that triggers an early flush: up to 50,000 rows of ordinary mail. Rows for
/// forged mail may take 5 KiB each. It is well below [`unwritten_bytes_max`], so a flush drops nothing.
pub(crate) fn counted_bytes_max() -> usize {
    MemoryShare::Reports.as_usize() / 4
}

/// Maximum number of distinct rows per domain between two flushes. A forger who uses more addresses
/// still appears in the report.
pub(crate) const ROWS_PER_PAGE_MAX: usize = 150;

/// Maximum compressed size of a page (one domain's DMARC counts from one flush): twice that of a
/// full page of ordinary mail. Forged mail may have signatures with names of maximum length. The
/// pages of a report total at most 32 MiB across eight or more shards, so no response exceeds the 8
/// MiB limit between nodes.
pub(crate) const PAGE_BYTES_MAX: usize = 16 << 10;

/// Maximum number of rows merged for a report. At maximum length they take about 100 MB.
pub(crate) const ROWS_GATHERED_MAX: usize = 20_000;

/// Maximum number of rows per report; the most frequent are kept. This is a few megabytes of XML,
/// or 200 KiB compressed.
pub(crate) const ROWS_PER_REPORT_MAX: usize = 10_000;

/// Maximum number of pages of DMARC counts merged for a report. Ten front ends that each write a
/// page every ten minutes produce 1,440 a day, which only the largest domains reach.
pub(crate) const PAGES_PER_REPORT_MAX: u32 = 2_000;

/// Maximum number of due reports read per request.
pub(crate) const DUE_REPORTS_MAX: u32 = 500;

/// Maximum size of a table command, well below the limit for a Raft log entry.
pub(crate) const BATCH_BYTES_MAX: usize = 256 << 10;

/// Maximum number of table changes per store command.
pub(crate) const BATCH_MAX: usize = 256;

/// Maximum total size of the DMARC counts buffered while the store is unreachable: up to 100,000
/// pages. The oldest are dropped first.
pub(crate) fn unwritten_bytes_max() -> usize {
    MemoryShare::Reports.as_usize() / 2
}
