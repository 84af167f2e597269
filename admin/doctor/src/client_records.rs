//! Checks the DNS records for mail client autoconfiguration: SRV records (RFC 6186), and the host
//! names that serve a domain's configuration documents.

use futures::future::join_all;
use mailrook_admin_api::{DnsRecord, Finding, Severity};
use mailrook_dns::{
    DnsName,
    resolve::{LookupError, QueryType},
};
use mailrook_types::Domain;

use super::{SiteFacts, findings_builder::FindingsBuilder, site::ResolvedAddresses};

/// Checks that the expected SRV and CNAME records are published; other checks cover the remaining
/// types.
pub(super) async fn examine(
    site: &SiteFacts,
    domain: &Domain,
    expected: &[DnsRecord],
) -> Vec<Finding> {
    let looked_up = expected.iter().map(|record| async move {
        let found = match record.kind.as_str() {
            "SRV" => has_service(site, record).await,
            "CNAME" => has_address(site, record).await,
            _ => return None,
        };
        Some((record, found))
    });
    let mut notes = FindingsBuilder::new("programs", domain);
    let (mut missing, mut count) = (Vec::new(), 0);
    for (record, found) in join_all(looked_up).await.into_iter().flatten() {
        count += 1;
        match found {
            Ok(true) => {}
            Ok(false) => missing.push(record.name.as_str()),
            Err(error) => notes.unknown(&record.name, &error),
        }
    }
    missing.dedup();
    if !missing.is_empty() {
        notes.add(
            Severity::Advice,
            format!(
                "Mail clients cannot discover the servers automatically. Missing or incorrect: {}.",
                missing.join(", ")
            ),
            format!("Publish the records that `mailrook domain dns {domain}` prints."),
        );
    } else if count > 0 && notes.is_empty() {
        notes.good(format!("Mail clients can discover the servers of {domain} automatically."));
    }
    notes.into_findings()
}

/// True if an SRV record names the same host and port.
async fn has_service(site: &SiteFacts, record: &DnsRecord) -> Result<bool, LookupError> {
    // Service names begin with underscores.
    let Ok(name) = DnsName::parse_printable(&record.name) else {
        return Ok(false);
    };
    // PRIORITY WEIGHT PORT TARGET
    let mut words = record.value.split(' ').skip(2);
    let port = words.next().and_then(|port| port.parse::<u16>().ok());
    let host = words.next().unwrap_or_default().trim_end_matches('.');
    match site.dns.lookup(&name, QueryType::Srv).await {
        Ok(answer) => {
            let mut found = answer.srv_records();
            Ok(found.any(|srv| Some(srv.port) == port && srv.target.as_str() == host))
        }
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error),
    }
}

async fn has_address(site: &SiteFacts, record: &DnsRecord) -> Result<bool, LookupError> {
    let Ok(name) = DnsName::parse(&record.name) else {
        return Ok(false);
    };
    let addresses = ResolvedAddresses::of(&*site.dns, &name).await;
    match addresses.trouble {
        Some(error) if addresses.found.is_empty() => Err(error),
        _ => Ok(!addresses.found.is_empty()),
    }
}

#[cfg(test)]
mod tests {
    use mailrook_dns::resolve::{RecordData, SrvRecord};

    use super::{super::testing::*, *};

    #[tokio::test]
    async fn programs_find_the_servers_or_not() {
        let test = Test::new();
        let domain = Domain::parse("example.test").unwrap();
        let record = |name: &str, kind: &str, value: &str| DnsRecord {
            name: name.to_owned(),
            kind: kind.to_owned(),
            value: value.to_owned(),
            purpose: String::new(),
        };
        let expected = [
            record("example.test", "MX", "10 mail.example.test."),
            record("_imaps._tcp.example.test", "SRV", "0 1 993 mail.example.test."),
            record("autoconfig.example.test", "CNAME", "mail.example.test."),
        ];
        let found = async || examine(&test.site, &domain, &expected).await;
        let missing = found().await;
        assert_eq!(missing[0].severity, Severity::Advice);
        let names = "_imaps._tcp.example.test, autoconfig.example.test";
        assert!(missing[0].found.contains(names), "{missing:?}");

        let srv = |port| {
            let target = DnsName::parse("mail.example.test").unwrap();
            RecordData::Srv(SrvRecord { port, target })
        };
        let address = RecordData::A([198, 51, 100, 7].into());
        test.dns.add("_imaps._tcp.example.test", srv(143)).add("autoconfig.example.test", address);
        assert!(found().await[0].found.contains("incorrect: _imaps._tcp.example.test."));
        test.dns.add("_imaps._tcp.example.test", srv(993));
        assert_eq!(found().await[0].severity, Severity::Good);
        assert_eq!(examine(&test.site, &domain, &[]).await, []);
    }
}
