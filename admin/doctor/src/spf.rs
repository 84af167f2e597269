//! Checks that a domain's SPF record authorises the outbound addresses (RFC 7208).

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use mailrook_admin_api::{Finding, Severity};
use mailrook_dns::DnsName;
use mailrook_mailauth::{MessageAuthenticator, SpfOutcome, SpfResult};
use mailrook_types::{Address, Domain, ReversePath};

use super::{SiteFacts, findings_builder::FindingsBuilder};

/// Documentation address (RFC 5737), used to test whether an SPF record exists at all.
const NOBODYS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

pub(super) async fn examine(site: &SiteFacts, domain: &Domain) -> Vec<Finding> {
    let Ok(sender) = Address::parse(&format!("postmaster@{domain}")) else {
        return Vec::new();
    };
    let host = DnsName::parse(site.hostname.as_str()).unwrap_or(DnsName::root());
    let authenticator = MessageAuthenticator::new(Arc::clone(&site.dns), host);
    let sender = ReversePath::Address(sender);
    let addresses = site.outbound_addresses(Some(domain));
    if let Some(smart_host) = &site.smart_host
        && addresses.is_empty()
    {
        let spf = authenticator.check_spf(NOBODYS, site.hostname.as_str(), &sender);
        return judge_relayed(domain, smart_host, &spf.await);
    }
    let mut findings = Vec::new();
    for address in &addresses {
        let spf = authenticator.check_spf(*address, site.hostname.as_str(), &sender).await;
        findings.extend(judge(domain, *address, &spf));
        // The result would be the same for the remaining addresses.
        if matches!(spf.result, SpfResult::None | SpfResult::PermError | SpfResult::TempError) {
            break;
        }
    }
    findings
}

fn judge(domain: &Domain, address: IpAddr, spf: &SpfOutcome) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("spf", domain);
    let kind = if address.is_ipv4() { "ip4" } else { "ip6" };
    let problem = spf.problem.as_deref().unwrap_or("the record cannot be parsed");
    match spf.result {
        SpfResult::Pass => notes.good(format!("The SPF record of {domain} authorises {address}.")),
        SpfResult::None => notes.add(
            Severity::Warning,
            format!(
                "{domain} has no SPF record: large providers reject its mail, or treat it as spam."
            ),
            format!("Publish: {domain}. TXT \"v=spf1 mx {kind}:{address} ~all\""),
        ),
        SpfResult::Fail | SpfResult::SoftFail | SpfResult::Neutral => notes.add(
            if spf.result == SpfResult::Neutral { Severity::Warning } else { Severity::Broken },
            format!(
                "The SPF record of {domain} does not authorise the outbound address {address}."
            ),
            format!("Add {kind}:{address} to the record, before \"all\"."),
        ),
        SpfResult::PermError => notes.add(
            Severity::Broken,
            format!(
                "The SPF record of {domain} is invalid (permerror), so receivers ignore it or fail \
             the check: {problem}."
            ),
            "SPF allows at most ten DNS lookups (include, a, mx, redirect …): use ip4: and ip6: \
             instead. A domain must have exactly one SPF record.",
        ),
        SpfResult::TempError => notes.add(
            Severity::Unknown,
            format!("The SPF check of {domain} for {address} failed temporarily: {problem}."),
            "Try again.",
        ),
    }
    notes.into_findings()
}

/// Checks only that a valid record exists, because the relay host's source addresses are unknown.
fn judge_relayed(domain: &Domain, smart_host: &str, spf: &SpfOutcome) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("spf", domain);
    match spf.result {
        SpfResult::None => notes.add(
            Severity::Warning,
            format!(
                "{domain} has no SPF record: large providers reject its mail, or treat it as spam."
            ),
            format!(
                "Publish the record that the operator of your relay host {smart_host} specifies: \
             \"v=spf1 mx include:… ~all\"."
            ),
        ),
        SpfResult::PermError | SpfResult::TempError => return judge(domain, NOBODYS, spf),
        _ => notes.good(format!("{domain} has an SPF record.")),
    }
    notes.into_findings()
}

#[cfg(test)]
mod tests {
    use mailrook_dns::resolve::{LookupError, QueryType};

    use super::{super::testing::*, *};

    #[tokio::test]
    async fn our_addresses_must_be_permitted() {
        let domain = Domain::parse("example.test").unwrap();
        for (record, severity) in [
            (None, Severity::Warning),
            (Some("v=spf1 ip4:198.51.100.0/24 -all"), Severity::Good),
            (Some("v=spf1 ip4:203.0.113.1 -all"), Severity::Broken),
            (Some("v=spf1 ip4:203.0.113.1 ?all"), Severity::Warning),
            (Some("v=spf1 ip4:nonsense -all"), Severity::Broken),
            (Some("v=spf1 a:a.x.test a:b.x.test a:c.x.test a:d.x.test -all"), Severity::Broken),
        ] {
            let test = Test::new();
            if let Some(record) = record {
                test.dns.add("example.test", txt(record));
            }
            let found = examine(&test.site, &domain).await;
            assert_eq!((found.len(), found[0].severity), (1, severity), "{record:?}: {found:?}");
        }
        let mut test = Test::new();
        test.site.smart_host = Some("smtp.provider.test".to_owned());
        let found = examine(&test.site, &domain).await;
        assert_eq!(found[0].severity, Severity::Warning);
        assert!(found[0].advice.as_deref().unwrap().contains("smtp.provider.test"));
        test.dns.add("example.test", txt("v=spf1 ip4:203.0.113.1 -all"));
        let found = examine(&test.site, &domain).await;
        assert_eq!(found[0].severity, Severity::Good);
        let test = Test::new();
        test.dns.fail("example.test", QueryType::Txt, LookupError::Timeout);
        assert_eq!(examine(&test.site, &domain).await[0].severity, Severity::Unknown);
    }
}
