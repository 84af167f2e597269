//! Content of a received report, reduced to what the summaries show.

use std::{cmp::Reverse, collections::BTreeMap, net::IpAddr};

use mailrook_types::{Domain, Timestamp};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Maximum number of distinct rows while a report is parsed. Further rows lose their details.
const PARSED_ROWS_MAX: usize = 50_000;
/// Maximum length of a reporter's name, and of other text from a report.
const TEXT_BYTES_MAX: usize = 64;

/// Type of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportKind {
    /// DMARC aggregate report (RFC 7489, RFC 9990).
    Dmarc,
    /// TLS report (RFC 8460).
    Tls,
}

/// Report about one domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedReport {
    /// Type of the report.
    pub kind: ReportKind,
    /// Domain that the report is about.
    pub domain: Domain,
    /// Self-declared name of the reporting organisation. It is not verified.
    pub reporter: String,
    /// ID that the reporter assigned; may be empty.
    pub id: String,
    /// Start of the reporting period.
    pub begin: Timestamp,
    /// Counts of messages or sessions.
    pub rows: ReportRows,
}

/// Reason why a report cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ReportError {
    /// The input has no report.
    #[error(
        "no report found: expected DMARC XML or TLS-RPT JSON, plain, in gzip or zip, or attached to a message"
    )]
    NoReport,
    /// A limit was exceeded.
    #[error("too large: more than {0} {1}")]
    TooLarge(usize, &'static str),
    /// The input is not well-formed in the named format.
    #[error("invalid {0}: {1}")]
    Malformed(&'static str, String),
    /// A required field is missing or empty.
    #[error("the report has no {0}")]
    Missing(&'static str),
    /// A field has an invalid value.
    #[error("invalid {0}: {1:?}")]
    Invalid(&'static str, String),
}

/// Action that a receiver took. The variant index is persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReportedDisposition {
    /// DMARC did not affect the delivery.
    None,
    /// The messages were treated as spam.
    Quarantine,
    /// The messages were rejected.
    Reject,
}

/// Policy that a sender applied to its sessions. The variant index is persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReportedTlsPolicy {
    /// Neither MTA-STS nor DANE.
    None,
    /// MTA-STS.
    Sts,
    /// DANE.
    Tlsa,
}

/// Result shared by a group of messages or sessions. A detail is `None` if the report lacks it, or
/// if it was dropped to save space. The variant index is persisted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReportedResult {
    /// Messages that DMARC was evaluated for.
    Dmarc {
        /// Address of the sending host.
        source: Option<IpAddr>,
        /// True if SPF passed for an aligned domain.
        spf: bool,
        /// True if DKIM passed for an aligned domain.
        dkim: bool,
        /// Action that the receiving server took on the messages.
        disposition: ReportedDisposition,
    },
    /// Total of the successful or the failed TLS sessions under a policy.
    TlsSessions {
        /// TLS policy that the sender applied to the sessions.
        policy: ReportedTlsPolicy,
        /// MX hosts that the policy names.
        mx: Option<String>,
        /// False for failed sessions.
        succeeded: bool,
    },
    /// Cause of failed TLS sessions. One session can have several causes.
    TlsFailure {
        /// Host that the sender connected to.
        mx: Option<String>,
        /// Result type, such as `certificate-expired`.
        result: Option<String>,
    },
}

impl ReportedResult {
    /// Returns the same result without addresses and names.
    pub fn without_details(mut self) -> ReportedResult {
        match &mut self {
            ReportedResult::Dmarc { source, .. } => *source = None,
            ReportedResult::TlsSessions { mx, .. } => *mx = None,
            ReportedResult::TlsFailure { mx, result } => (*mx, *result) = (None, None),
        }
        self
    }

    fn has_details(&self) -> bool {
        match self {
            ReportedResult::Dmarc { source, .. } => source.is_some(),
            ReportedResult::TlsSessions { mx, .. } => mx.is_some(),
            ReportedResult::TlsFailure { mx, result } => mx.is_some() || result.is_some(),
        }
    }

    /// True for messages that passed DMARC, and for successful sessions.
    pub fn is_success(&self) -> bool {
        match self {
            ReportedResult::Dmarc { spf, dkim, .. } => *spf || *dkim,
            ReportedResult::TlsSessions { succeeded, .. } => *succeeded,
            ReportedResult::TlsFailure { .. } => false,
        }
    }
}

/// Counts of a report by result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportRows(BTreeMap<ReportedResult, u64>);

impl ReportRows {
    /// Iterates over the results with their counts, which are never zero.
    pub fn iter(&self) -> impl Iterator<Item = (&ReportedResult, u64)> {
        self.0.iter().map(|(result, count)| (result, *count))
    }

    pub(super) fn add(&mut self, mut result: ReportedResult, count: u64) {
        if count == 0 {
            return;
        }
        if self.0.len() >= PARSED_ROWS_MAX && !self.0.contains_key(&result) {
            result = result.without_details();
        }
        let total = self.0.entry(result).or_default();
        *total = total.saturating_add(count);
    }

    /// Number of rows that [`ReportRows::keep_details`] can merge.
    pub(super) fn detailed_len(&self) -> usize {
        self.0.keys().filter(|result| result.has_details()).count()
    }

    /// Keeps the details of at most `rows` rows, preferring failures and then the largest counts,
    /// and merges the rest into rows without details. The totals do not change.
    pub(super) fn keep_details(&mut self, rows: usize) {
        let mut all: Vec<_> = std::mem::take(&mut self.0).into_iter().collect();
        all.sort_by_key(|(result, count)| {
            (!result.has_details(), result.is_success(), Reverse(*count))
        });
        for (rank, (result, count)) in all.into_iter().enumerate() {
            match rank < rows {
                true => self.add(result, count),
                false => self.add(result.without_details(), count),
            }
        }
    }
}

/// Reduces untrusted text to one short line.
pub(super) fn short_text(text: &str) -> String {
    bounded_line(text, TEXT_BYTES_MAX)
}

/// Reduces text to one line of at most `bytes_max` bytes.
pub(super) fn bounded_line(text: &str, bytes_max: usize) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let mut line = words.join(" ");
    line.truncate(line.floor_char_boundary(bytes_max));
    line
}

/// Names a reporter by its organisation, or else by the domain of its contact address.
pub(super) fn reporter_name(organization: &str, contact: &str) -> String {
    let domain = contact.rsplit('@').next().unwrap_or_default();
    let mut names = [organization, domain].into_iter().map(short_text);
    let name = names.find(|name| !name.is_empty());
    name.unwrap_or_else(|| "unknown".to_owned())
}

/// Parses the required field `field` as a domain.
pub(super) fn parse_domain(field: &'static str, text: &str) -> Result<Domain, ReportError> {
    match text.trim().trim_end_matches('.') {
        "" => Err(ReportError::Missing(field)),
        name => {
            Domain::parse_lenient(name).map_err(|_| ReportError::Invalid(field, short_text(name)))
        }
    }
}

/// Parses a count; `None` if the field is empty.
pub(super) fn parse_count(field: &'static str, text: &str) -> Result<Option<u64>, ReportError> {
    match text.trim() {
        "" => Ok(None),
        // With 32 bits, sums of counts stay exact in JSON.
        digits => match digits.strip_suffix(".0").unwrap_or(digits).parse::<u32>() {
            Ok(count) => Ok(Some(count.into())),
            Err(_) => Err(ReportError::Invalid(field, short_text(digits))),
        },
    }
}
