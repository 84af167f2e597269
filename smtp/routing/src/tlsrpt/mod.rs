//! TLSRPT (RFC 8460): parses the records that request TLS reports, and builds the reports. Another
//! crate sends them.

mod record;
mod report;
mod results;
pub mod storage;

pub use record::{RUA_MAX, ReportUri, TEXT_BYTES_MAX, TlsrptRecord};
pub use report::{
    REPORT_BYTES_MAX, ReportDateRange, ReportedTlsPolicy, TlsAggregateReport, TlsFailureDetails,
    TlsPolicyResults, TlsPolicyType, TlsReportError, TlsReportFile, TlsReportMetadata,
    TlsResultType, TlsSessionCounts,
};
pub use results::{
    DETAILS_MAX, DomainTlsResults, POLICIES_MAX, TlsSessionResult, dane_strings, mta_sts_strings,
};
