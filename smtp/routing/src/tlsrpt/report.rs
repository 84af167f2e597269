//! TLS report as gzipped JSON (RFC 8460 §4.4), with the file name and subject for its message.

use std::{io::Write as _, net::IpAddr};

use flate2::{Compression, write::GzEncoder};
use mailrook_dns::DnsName;
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Maximum report size before compression. The limits on a report's contents keep it below this.
pub const REPORT_BYTES_MAX: usize = 8 << 20;

/// Type of a failure (RFC 8460 §4.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TlsResultType {
    /// The host does not offer STARTTLS.
    StarttlsNotSupported,
    /// The certificate has none of the required names.
    CertificateHostMismatch,
    /// The certificate has expired or is not yet valid.
    CertificateExpired,
    /// No trusted CA issued the certificate.
    CertificateNotTrusted,
    /// Any other failure.
    ValidationFailure,
    /// No usable TLSA record.
    TlsaInvalid,
    /// DNSSEC validation of the records failed.
    DnssecInvalid,
    /// DANE is required, but the domain has no TLSA records.
    DaneRequired,
    /// The MTA-STS policy could not be fetched.
    StsPolicyFetchError,
    /// The MTA-STS policy is malformed.
    StsPolicyInvalid,
    /// The certificate of the policy's web server is not valid.
    StsWebpkiInvalid,
}

/// Type of the policy that applied to a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TlsPolicyType {
    /// DANE.
    Tlsa,
    /// MTA-STS.
    Sts,
    /// No policy.
    NoPolicyFound,
}

/// Policy in a report.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ReportedTlsPolicy {
    /// Type of the policy.
    pub policy_type: TlsPolicyType,
    /// TLSA records, or lines of the MTA-STS policy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub policy_string: Vec<String>,
    /// Domain that published the policy.
    pub policy_domain: DnsName,
    /// Mail host (DANE), or host patterns (MTA-STS).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mx_host: Vec<String>,
}

/// Results of the sessions under one policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct TlsPolicyResults {
    /// TLS policy that applied to the sessions.
    pub policy: ReportedTlsPolicy,
    /// Numbers of sessions.
    pub summary: TlsSessionCounts,
    /// Failed sessions, grouped by the details of the failure.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failure_details: Vec<TlsFailureDetails>,
}

/// Numbers of successful and failed sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct TlsSessionCounts {
    /// Successful sessions.
    pub total_successful_session_count: u64,
    /// Failed sessions.
    pub total_failure_session_count: u64,
}

/// Sessions with the same failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct TlsFailureDetails {
    /// Type of the failure.
    pub result_type: TlsResultType,
    /// IP address of the sending MTA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sending_mta_ip: Option<IpAddr>,
    /// Name of the receiving MX host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receiving_mx_hostname: Option<DnsName>,
    /// IP address of the receiving MX host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receiving_ip: Option<IpAddr>,
    /// Number of sessions with this failure.
    pub failed_session_count: u64,
    /// Description of the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_reason_code: Option<String>,
}

/// Period of a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ReportDateRange {
    /// Start of the reporting period, as an RFC 3339 timestamp.
    pub start_datetime: String,
    /// End of the reporting period, as an RFC 3339 timestamp.
    pub end_datetime: String,
}

/// TLS report of one domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct TlsAggregateReport {
    /// Sender of the report.
    pub organization_name: String,
    /// Reporting period.
    pub date_range: ReportDateRange,
    /// Contact address of the reporting organisation.
    pub contact_info: String,
    /// Unique ID of the report.
    pub report_id: String,
    /// Results by policy.
    pub policies: Vec<TlsPolicyResults>,
}

/// Sender and period of a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsReportMetadata {
    /// Name of the reporting organisation.
    pub organization: String,
    /// Contact mail address or URL of the reporting organisation.
    pub contact: String,
    /// Domain of the sender; part of the report's ID.
    pub submitter: DnsName,
    /// Part of the report ID that is unique among this sender's reports.
    pub unique_id: String,
    /// Start of the period, in seconds since 1970.
    pub start: u64,
    /// End of the period, in seconds since 1970.
    pub end: u64,
}

/// Report file, with the file name and subject for its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsReportFile {
    /// File name of the attachment (RFC 8460 §5.1).
    pub name: String,
    /// Subject of the mail (RFC 8460 §5.3).
    pub subject: String,
    /// Gzipped JSON, for a mail or an HTTPS request.
    pub bytes: Vec<u8>,
}

impl TlsReportFile {
    /// Media type (RFC 8460 §6.4).
    pub const CONTENT_TYPE: &str = "application/tlsrpt+gzip";
}

/// Failure to write a report.
#[derive(Debug, Error)]
pub enum TlsReportError {
    /// The uncompressed report exceeds [`REPORT_BYTES_MAX`].
    #[error("the report is too large ({0} bytes)")]
    TooLarge(usize),
    /// Encoding or compression failed.
    #[error("cannot serialize the report: {0}")]
    Write(#[from] std::io::Error),
}

impl TlsAggregateReport {
    /// Creates a report with these results.
    pub fn new(
        metadata: &TlsReportMetadata,
        policies: Vec<TlsPolicyResults>,
    ) -> TlsAggregateReport {
        let date = |unix| Timestamp::from_secs(i64::try_from(unix).unwrap_or(i64::MAX)).rfc3339();
        TlsAggregateReport {
            organization_name: metadata.organization.clone(),
            date_range: ReportDateRange {
                start_datetime: date(metadata.start),
                end_datetime: date(metadata.end),
            },
            contact_info: metadata.contact.clone(),
            report_id: format!("{}@{}", metadata.unique_id, metadata.submitter),
            policies,
        }
    }

    /// Encodes the report for `domain` as a gzipped JSON file.
    pub fn to_file(
        &self,
        metadata: &TlsReportMetadata,
        domain: &DnsName,
    ) -> Result<TlsReportFile, TlsReportError> {
        let json = serde_json::to_vec(self).map_err(std::io::Error::other)?;
        if json.len() > REPORT_BYTES_MAX {
            return Err(TlsReportError::TooLarge(json.len()));
        }
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&json)?;
        let (submitter, unique) = (&metadata.submitter, &metadata.unique_id);
        Ok(TlsReportFile {
            name: format!(
                "{submitter}!{domain}!{}!{}!{unique}.json.gz",
                metadata.start, metadata.end
            ),
            subject: format!(
                "Report Domain: {domain} Submitter: {submitter} Report-ID: <{unique}@{submitter}>"
            ),
            bytes: encoder.finish()?,
        })
    }
}
