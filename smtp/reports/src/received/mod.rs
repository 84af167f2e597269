//! DMARC and TLS reports that remote domains send about local domains.
//!
//! [`read_reports`] finds the reports in a file or a message, [`ReportArchive`] keeps their totals,
//! and [`ReportMailboxReader`] feeds it from an account's mail. Anyone can send a report, so every
//! step has a limit.

mod archive;
mod dmarc;
mod mailbox;
mod message;
mod report;
#[cfg(test)]
mod tests;
mod tls;
mod unpack;

pub use archive::{
    ArchiveOutcome, ArchivedReport, RETENTION_DAYS, ReportArchive, UnreadableMail, UnreadableReport,
};
pub use mailbox::{AddedReportMailbox, REPORT_COLLECTION_TICK, ReportMailboxReader};
pub use report::{
    ReceivedReport, ReportError, ReportKind, ReportRows, ReportedDisposition, ReportedResult,
    ReportedTlsPolicy,
};
pub use unpack::read_reports;
