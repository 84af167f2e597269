//! Checks that a domain publishes a TLSRPT record, which gives senders an address for reporting TLS
//! failures (RFC 8460).

use mailrook_admin_api::{Finding, Severity};
use mailrook_dns::{DnsName, resolve::QueryType};
use mailrook_routing::tlsrpt::TlsrptRecord;

use super::{SiteFacts, findings_builder::FindingsBuilder};

pub(super) async fn examine(site: &SiteFacts, domain: &DnsName) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("tlsrpt", domain);
    let Ok(name) = domain.with_prefix("_smtp._tls") else {
        return Vec::new();
    };
    let example = format!("{name}. TXT \"v=TLSRPTv1; rua=mailto:postmaster@{domain}\"");
    match site.dns.lookup(&name, QueryType::Txt).await {
        Ok(answer) => match TlsrptRecord::from_txt_records(answer.txt_records()) {
            Some(_) => notes.good(format!("{domain} requests TLS reports (TLSRPT).")),
            None => notes.add(
                Severity::Warning,
                format!(
                    "The record at {name} is invalid or duplicated, so senders send no TLS reports."
                ),
                format!("Example of a valid record: {example}"),
            ),
        },
        Err(error) if error.is_not_found() => notes.add(
            Severity::Advice,
            format!("{domain} has no TLSRPT record, so senders do not report TLS failures."),
            format!("Publish: {example}"),
        ),
        Err(error) => notes.unknown(&name, &error),
    }
    notes.into_findings()
}

#[cfg(test)]
mod tests {
    use super::{super::testing::*, *};

    #[tokio::test]
    async fn reports_need_a_place() {
        let (test, domain) = (Test::new(), DnsName::parse("example.test").unwrap());
        let severity = async || examine(&test.site, &domain).await[0].severity;
        assert_eq!(severity().await, Severity::Advice);
        test.dns.add("_smtp._tls.example.test", txt("v=TLSRPTv1; rua=mailto:a@example.test"));
        assert_eq!(severity().await, Severity::Good);
        test.dns.add("_smtp._tls.example.test", txt("v=TLSRPTv1; rua=mailto:b@example.test"));
        assert_eq!(severity().await, Severity::Warning);
    }
}
