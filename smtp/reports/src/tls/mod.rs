//! TLS reports (RFC 8460): recipients, and the report as a mail or HTTPS request. `mailrook_routing::tlsrpt` counts the
//! results and writes the file.

mod post;

use std::sync::Arc;

use mailrook_dns::{
    DnsName, Resolve,
    resolve::{LookupError, QueryType},
};
use mailrook_routing::tlsrpt::{
    DomainTlsResults, ReportUri, TlsAggregateReport, TlsReportFile, TlsReportMetadata, TlsrptRecord,
};
use mailrook_types::Address;
use tokio::time::timeout;

use crate::{
    layout::DueReport,
    mail::{ReportAttachment, ReportMail},
    settings::{DNS_TIMEOUT, ReportSettings},
};

pub(crate) use post::{HttpsReportPoster, ReportPoster};

/// TLS report for one domain, together with its recipients.
pub(crate) struct TlsReportMail {
    pub(crate) mail: ReportMail,
    pub(crate) mail_to: Vec<Address>,
    /// HTTPS URLs to which the report is posted.
    pub(crate) post_to: Vec<String>,
}

/// Looks up the TLS report recipients of a domain. Most domains have none.
///
/// # Errors
/// Fails if the lookup fails.
pub(crate) async fn find_report_uris(
    dns: &Arc<dyn Resolve>,
    domain: &DnsName,
) -> Result<Vec<ReportUri>, LookupError> {
    let Ok(name) = domain.with_prefix("_smtp._tls") else {
        return Ok(Vec::new());
    };
    let asked = timeout(DNS_TIMEOUT, dns.lookup(&name, QueryType::Txt)).await;
    match asked.unwrap_or(Err(LookupError::Timeout)) {
        Ok(answer) => {
            let record = TlsrptRecord::from_txt_records(answer.txt_records());
            Ok(record.map(|record| record.rua).unwrap_or_default())
        }
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Generates the TLS report for a domain.
pub(crate) fn write_report(
    settings: &ReportSettings,
    due_report: &DueReport,
    results: DomainTlsResults,
    wanted: &[ReportUri],
) -> Result<TlsReportMail, String> {
    let submitter = settings.hostname.as_str();
    let (domain, day) = (&due_report.domain, due_report.day);
    let meta = TlsReportMetadata {
        organization: settings.organization().to_owned(),
        contact: settings.sender.to_string(),
        submitter: DnsName::parse(submitter).map_err(|error| error.to_string())?,
        unique_id: due_report.public_id(),
        start: day.start(),
        end: day.last_second(),
    };
    let file = TlsAggregateReport::new(&meta, results.into_policies()).to_file(&meta, domain);
    let file = file.map_err(|error| error.to_string())?;
    let mail = |uri: &ReportUri| match uri {
        // An address literal could point to an internal host, and no legitimate report recipient
        // uses one.
        ReportUri::Mail(address) => {
            Address::parse(address).ok().filter(|address| !address.domain.is_literal())
        }
        ReportUri::Https(_) => None,
    };
    let poster = |uri: &ReportUri| match uri {
        ReportUri::Https(url) => Some(url.clone()),
        ReportUri::Mail(_) => None,
    };
    Ok(TlsReportMail {
        mail_to: wanted.iter().filter_map(mail).collect(),
        post_to: wanted.iter().filter_map(poster).collect(),
        mail: ReportMail {
            id: due_report.id(),
            subject: file.subject,
            // RFC 8460 §5.3. `TLS-Required: No` (RFC 8689 §5) lets the report be delivered even
            // when TLS is broken.
            header_fields: format!(
                "TLS-Report-Domain: {domain}\r\nTLS-Report-Submitter: {submitter}\r\nTLS-Required: No\r\n"
            ),
            multipart_type: "multipart/report; report-type=\"tlsrpt\"",
            text: format!(
                "This is an aggregate TLS report from {submitter}\r\nfor the domain {domain}.\r\n"
            ),
            file: ReportAttachment {
                name: file.name,
                content_type: TlsReportFile::CONTENT_TYPE,
                octets: file.bytes,
            },
        },
    })
}
