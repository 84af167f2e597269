//! Compares the records that a domain should publish with those in the DNS.
//!
//! A site may publish other values than the suggested ones, such as a stricter DMARC policy. The
//! domain's checks therefore decide whether a record is wrong.

use futures::future::join_all;
use mailrook_admin_api::{CheckedDnsRecord, DnsCheck, DnsRecord, DnsVerdict, Finding, Severity};
use mailrook_dns::{
    DnsName,
    resolve::{QueryType, RecordData},
};
use mailrook_types::Domain;

use super::{
    ServerDomainFacts, SiteFacts,
    dkim::{is_same_key, record_fault},
    examine_domain,
    site::ResolvedAddresses,
};

const SPF_VERSION: &str = "v=spf1";
const DKIM_VERSION: &str = "v=DKIM1";

/// Version tag of each kind of TXT record, with the check that covers it.
const TXT_CHECKS: [(&str, &str); 4] =
    [(SPF_VERSION, "spf"), ("v=DMARC1", "dmarc"), ("v=TLSRPTv1", "tlsrpt"), ("v=STSv1", "mta-sts")];

/// Looks up each expected record of a domain, and runs the domain's checks.
pub async fn check_records(
    site: &SiteFacts,
    domain: &Domain,
    facts: &ServerDomainFacts,
) -> DnsCheck {
    let lookups = join_all(facts.records.iter().map(|record| look_up(site, record)));
    let (findings, lookups) = futures::join!(examine_domain(site, domain, Some(facts)), lookups);
    let records = facts.records.iter().zip(lookups).map(|(expected, lookup)| {
        let check = check_of(expected, domain);
        let worst = findings.iter().find(|finding| Some(finding.check.as_str()) == check);
        let (verdict, note) = match &lookup {
            Ok(published) => judge(expected, published, worst),
            Err(error) => (
                DnsVerdict::Unknown,
                Some(format!("{} could not be looked up: {error}.", expected.name)),
            ),
        };
        CheckedDnsRecord {
            expected: expected.clone(),
            published: lookup.unwrap_or_default(),
            verdict,
            note,
        }
    });
    DnsCheck { records: records.collect(), findings }
}

/// Looks up the values that DNS currently has for an expected record's name and type.
async fn look_up(site: &SiteFacts, record: &DnsRecord) -> Result<Vec<String>, String> {
    let name = DnsName::parse_printable(&record.name).map_err(|error| error.to_string())?;
    let kind = match record.kind.as_str() {
        "MX" => QueryType::Mx,
        "SRV" => QueryType::Srv,
        "CNAME" => QueryType::Cname,
        "TXT" => QueryType::Txt,
        other => return Err(format!("unsupported record type {other}")),
    };
    let mut values: Vec<String> = match site.dns.lookup(&name, kind).await {
        Ok(answer) => answer.records.iter().filter_map(format_value).collect(),
        Err(error) if !error.is_not_found() => return Err(error.to_string()),
        // Address records can take the place of an alias.
        Err(_) if kind == QueryType::Cname => {
            let ResolvedAddresses { found, trouble } =
                ResolvedAddresses::of(&*site.dns, &name).await;
            if let Some(error) = trouble.filter(|_| found.is_empty()) {
                return Err(error.to_string());
            }
            found.iter().map(ToString::to_string).collect()
        }
        Err(_) => Vec::new(),
    };
    if record.value.starts_with(SPF_VERSION) {
        // SPF shares its name with unrelated TXT records (RFC 7208 §4.5).
        values.retain(|value| value.to_ascii_lowercase().starts_with(SPF_VERSION));
    }
    values.sort();
    Ok(values)
}

fn format_value(data: &RecordData) -> Option<String> {
    Some(match data {
        RecordData::Mx(mx) => format!("{} {}.", mx.preference, mx.exchange.as_str()),
        RecordData::Srv(srv) => format!("{} {}.", srv.port, srv.target.as_str()),
        RecordData::Cname(target) => format!("{target}."),
        RecordData::Txt(text) => String::from_utf8_lossy(text).into_owned(),
        _ => return None,
    })
}

/// Name of the check whose findings apply to a record.
fn check_of(record: &DnsRecord, domain: &Domain) -> Option<&'static str> {
    if record.kind == "MX" {
        return Some("mx");
    }
    let (version, check) =
        TXT_CHECKS.into_iter().find(|(version, _)| record.value.starts_with(version))?;
    // The SPF check does not cover the records of hosts.
    (version != SPF_VERSION || record.name == domain.as_str()).then_some(check)
}

/// Compares DNS record values, ignoring priorities, weights, and harmless DKIM tags.
fn is_same(expected: &DnsRecord, published: &str) -> bool {
    let value = &expected.value;
    let ends_alike = |words| value.rsplit(' ').take(words).eq(published.rsplit(' ').take(words));
    match expected.kind.as_str() {
        "MX" => ends_alike(1),
        "SRV" => ends_alike(2),
        _ if value.starts_with(DKIM_VERSION) => is_same_key(value.as_bytes(), published.as_bytes()),
        _ => value == published,
    }
}

/// Evaluates a record, given the worst finding of its check.
fn judge(
    expected: &DnsRecord,
    published: &[String],
    worst: Option<&Finding>,
) -> (DnsVerdict, Option<String>) {
    let is_published = published.iter().any(|value| is_same(expected, value));
    let is_spf = expected.value.starts_with(SPF_VERSION);
    let explained = |verdict, note: &str| (verdict, Some(note.to_owned()));
    let verdict = match worst.map(|finding| finding.severity) {
        _ if published.is_empty() => DnsVerdict::Missing,
        _ if is_spf && published.len() > 1 => {
            return explained(DnsVerdict::Wrong, "A name must have only one SPF record.");
        }
        Some(Severity::Broken | Severity::Warning) => DnsVerdict::Wrong,
        _ if is_published => DnsVerdict::Matches,
        Some(Severity::Unknown) => DnsVerdict::Unknown,
        Some(Severity::Advice | Severity::Good) => DnsVerdict::Differs,
        None if expected.value.starts_with(DKIM_VERSION) => {
            let fault = record_fault(expected.value.as_bytes(), published[0].as_bytes());
            return (DnsVerdict::Wrong, fault.map(|fault| format!("The record {fault}.")));
        }
        None => {
            return explained(
                DnsVerdict::Unknown,
                "Another value is published, and was not tested.",
            );
        }
    };
    let remark = worst.filter(|finding| finding.severity != Severity::Good || !is_published);
    (verdict, remark.map(|finding| finding.found.clone()))
}

#[cfg(test)]
mod tests {
    use DnsVerdict::*;
    use mailrook_dns::resolve::{LookupError, SrvRecord};

    use super::*;
    use crate::testing::{Test, mx, txt};

    const MX: [&str; 3] = ["example.test", "MX", "10 mail.example.test."];
    const SPF: [&str; 3] = ["example.test", "TXT", "v=spf1 ip4:198.51.100.7 -all"];
    const DMARC: [&str; 3] = ["_dmarc.example.test", "TXT", "v=DMARC1; p=none"];
    const DKIM: [&str; 3] = ["a._domainkey.example.test", "TXT", "v=DKIM1; k=rsa; p=QUJD"];
    const SRV: [&str; 3] = ["_imaps._tcp.example.test", "SRV", "0 1 993 mail.example.test."];
    const CNAME: [&str; 3] = ["autoconfig.example.test", "CNAME", "mail.example.test."];

    async fn check(test: &Test, record: [&str; 3]) -> CheckedDnsRecord {
        let [name, kind, value] = record.map(str::to_owned);
        let facts = ServerDomainFacts {
            is_ours: true,
            keys: Err(String::new()),
            records: vec![DnsRecord { name, kind, value, purpose: String::new() }],
        };
        let domain = Domain::parse("example.test").unwrap();
        check_records(&test.site, &domain, &facts).await.records.remove(0)
    }

    #[tokio::test]
    async fn records_are_judged_by_their_effect() {
        let host = || DnsName::parse("mail.example.test").unwrap();
        let srv = |port| RecordData::Srv(SrvRecord { port, target: host() });
        let address = || RecordData::A([198, 51, 100, 7].into());
        for (record, published, verdict) in [
            (MX, vec![mx(5, "MAIL.example.test")], Matches),
            (MX, vec![mx(10, "other.test")], Wrong),
            (SPF, vec![txt("verification=1")], Missing),
            (SPF, vec![txt("verification=1"), txt(SPF[2])], Matches),
            (SPF, vec![txt("v=spf1 ip4:198.51.100.0/24 ~all")], Differs),
            (SPF, vec![txt("v=spf1 -all")], Wrong),
            (SPF, vec![txt("v=spf1 -all"), txt(SPF[2])], Wrong),
            (DMARC, vec![txt("v=DMARC1; p=reject")], Differs),
            (DKIM, vec![txt("p=QU JD")], Matches),
            (DKIM, vec![txt("v=DKIM1; p=WFla")], Wrong),
            (SRV, vec![srv(993)], Matches),
            (SRV, vec![srv(143)], Unknown),
            (CNAME, vec![RecordData::Cname(host())], Matches),
            (CNAME, vec![address()], Unknown),
            (CNAME, vec![], Missing),
        ] {
            let test = Test::new();
            test.dns.add("mail.example.test", address());
            for data in published {
                test.dns.add(record[0], data);
            }
            let checked = check(&test, record).await;
            assert_eq!(checked.verdict, verdict, "{checked:?}");
        }
    }

    #[tokio::test]
    async fn failed_lookup_is_not_a_missing_record() {
        let test = Test::new();
        assert_eq!(check(&test, DMARC).await.verdict, Missing);
        test.dns.fail(DMARC[0], QueryType::Txt, LookupError::Timeout);
        let checked = check(&test, DMARC).await;
        assert_eq!(checked.verdict, Unknown);
        assert!(checked.note.unwrap().contains("timed out"));
    }
}
