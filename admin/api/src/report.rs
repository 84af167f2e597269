//! DMARC and TLS reports that other domains send about the local domains.

use std::{collections::BTreeSet, net::IpAddr};

use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

use crate::{ReportMailbox, Target, operation::operations};

/// Maximum size of an imported file, chosen so that its Base64 encoding fits in a request.
pub const REPORT_FILE_BYTES_MAX: usize = 1_500_000;
/// Maximum number of rows in each list of a report summary.
pub const REPORT_ROWS_MAX: u32 = 10_000;

operations! {
    command: "report" => Report;
    replies: ReportReply in Report { report_reply } => *report_reply;

    /// Request about received DMARC and TLS reports.
    pub enum ReportRequest {
        /// Processes new mail in the report mailboxes, for a few seconds at most.
        CatchUp {
            /// Cursor: `next` from the previous reply.
            #[serde(default)]
            from: Option<u64>,
        } => {
            operation: write "catch-up" in Reports;
            call: catch_up -> (Option<u64>, Vec<String>);
            reply: CatchUp { next, errors } => (next, errors);
            audit: false;
            next_page: CatchUp { next, .. } => *from = Some(next?);
        }

        /// Summarises DMARC reports.
        Dmarc { selection: ReportSelection } => {
            operation: read "dmarc" in Reports;
            call: dmarc -> DmarcSummary;
            reply: Dmarc(dmarc) => dmarc;
            permission: Lookup;
            targets: [selection
                .domain
                .as_ref()
                .map_or(Target::Site, Target::Domain)];
            subject: selection.domain.as_ref().map(ToString::to_string);
        }

        /// Summarises TLS reports.
        Tls { selection: ReportSelection } => {
            operation: read "tls" in Reports;
            call: tls -> TlsSummary;
            reply: Tls(tls) => tls;
            permission: Lookup;
            targets: [selection
                .domain
                .as_ref()
                .map_or(Target::Site, Target::Domain)];
            subject: selection.domain.as_ref().map(ToString::to_string);
        }

        /// Imports the reports that a file or message contains.
        Import {
            /// Name of the file, for the log.
            name: String,
            /// Content in base64.
            content: String,
        } => {
            operation: write "import" in Reports;
            call: import -> Vec<ImportedReport>;
            reply: Imported(imported) => imported;
            subject: Some(format!("{:?}", name.chars().take(200).collect::<String>()));
        }

        /// Starts reading reports from the accounts that receive mail for an address.
        MailboxAdd { address: Address } => {
            operation: write "mailbox-add" in Reports;
            call: mailbox_add -> Vec<Address>;
            reply: MailboxesChanged(changed) => changed;
            subject: Some(address.to_string());
        }

        /// Undoes `MailboxAdd`.
        MailboxRemove { address: Address } => {
            operation: write "mailbox-remove" in Reports;
            call: mailbox_remove -> Vec<Address>;
            reply: MailboxesChanged(changed) => changed;
            subject: Some(address.to_string());
        }

        /// Lists the accounts whose mail is searched for DMARC and TLS reports.
        MailboxList => {
            operation: read "mailbox-list" in Reports;
            call: mailbox_list -> Vec<ReportMailbox>;
            reply: Mailboxes(mailboxes) => mailboxes;
            permission: SiteLookup;
        }
    }
}

/// Reports to summarise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReportSelection {
    /// Local domain; `None` for all.
    #[serde(default)]
    pub domain: Option<Domain>,
    /// Unix timestamp within the first UTC day to include.
    pub since: i64,
    /// Maximum number of rows in each list.
    pub limit: u32,
}

/// Reply to a [`ReportRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ReportReply {
    CatchUp {
        /// Position to continue from; `None` at the end.
        next: Option<u64>,
        /// Accounts that could not be read, each with the cause.
        errors: Vec<String>,
    },
    Dmarc(DmarcSummary),
    Tls(TlsSummary),
    Imported(Vec<ImportedReport>),
    Mailboxes(Vec<ReportMailbox>),
    /// Accounts that were added or removed.
    MailboxesChanged(Vec<Address>),
}

/// Period and reports that a summary covers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReportCoverage {
    /// Start of the first day (RFC 3339).
    pub since: String,
    /// Number of reports that were counted.
    pub reports: u64,
    /// Number of rows that were omitted because they exceed the row limit.
    pub omitted_rows: u64,
    /// Number of messages with an unusable report, regardless of report kind or domain.
    pub unreadable_count: u64,
    /// The most recent messages with an unusable report.
    pub unreadable: Vec<UnreadableReportInfo>,
}

/// Message with an unusable report, which is not counted in the statistics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UnreadableReportInfo {
    /// Time of receipt (RFC 3339).
    pub received: String,
    pub from: String,
    pub subject: String,
    pub cause: String,
}

/// DMARC results by source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DmarcSummary {
    #[serde(flatten)]
    pub coverage: ReportCoverage,
    pub messages: u64,
    /// Number of messages that passed neither aligned SPF nor aligned DKIM.
    pub failed: u64,
    /// Sending hosts, sorted by number of failed messages in descending order.
    pub sources: Vec<DmarcSource>,
}

/// DMARC results of one host's mail for one domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DmarcSource {
    pub domain: Domain,
    /// IP address of the sending host; `None` in the row that sums up the hosts whose addresses are
    /// unknown or were not stored.
    pub source: Option<IpAddr>,
    pub messages: u64,
    pub failed: u64,
    pub spf_aligned: u64,
    pub dkim_aligned: u64,
    pub quarantined: u64,
    pub rejected: u64,
    pub reporters: BTreeSet<String>,
}

/// TLS results by reporter and MX host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TlsSummary {
    #[serde(flatten)]
    pub coverage: ReportCoverage,
    pub successful: u64,
    pub failed: u64,
    /// Session counts, sorted by number of failed sessions in descending order.
    pub sessions: Vec<TlsSessions>,
    /// TLS failures, most frequent first.
    pub failures: Vec<TlsFailure>,
}

/// TLS session counts for a given reporter and policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TlsSessions {
    pub domain: Domain,
    pub reporter: String,
    /// Policy type: `sts`, `tlsa` or `none`.
    pub policy: String,
    /// MX hosts that the policy names, separated by spaces.
    pub mx: Option<String>,
    pub successful: u64,
    pub failed: u64,
}

/// Failed TLS sessions that have the same reporter, MX host and cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TlsFailure {
    pub domain: Domain,
    pub reporter: String,
    pub mx: Option<String>,
    /// Result type, such as `certificate-expired`.
    pub result: Option<String>,
    pub sessions: u64,
}

/// Outcome for one report of an imported file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "outcome", rename_all = "kebab-case")]
pub enum ImportedReport {
    /// The report was added to the statistics.
    Added(ReportDescription),
    /// The report had already been added.
    Duplicate(ReportDescription),
    /// The report is unreadable, or was rejected.
    Rejected { cause: String },
}

/// Identity and totals of a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReportDescription {
    /// `DMARC` or `TLS`.
    pub kind: String,
    pub domain: Domain,
    pub reporter: String,
    /// Start of the reporting period (RFC 3339).
    pub begin: String,
    /// Number of messages (DMARC) or sessions (TLS) that the report covers.
    pub total: u64,
    pub failed: u64,
}
