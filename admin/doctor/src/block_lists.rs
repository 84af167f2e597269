//! Checks that the outbound addresses are not on widely used DNS block lists.

use std::{collections::BTreeMap, net::IpAddr};

use mailrook_admin_api::{Finding, Severity};
use mailrook_dns::{
    DnsName,
    dns_list::{DnsList, DnsListError, DnsListStatus, check_address},
};

use super::{SiteFacts, findings_builder::FindingsBuilder};

/// The most widely used block lists, with their delisting URLs. Both are free for small sites.
const LISTS: [(&str, &str); 2] = [
    ("zen.spamhaus.org", "https://check.spamhaus.org/"),
    ("bl.spamcop.net", "https://www.spamcop.net/bl.shtml"),
];

pub(super) async fn examine(site: &SiteFacts) -> Vec<Finding> {
    let mut findings = Vec::new();
    let addresses = site.outbound_addresses(None);
    for (zone, place) in LISTS {
        let zone = DnsName::parse(zone).expect("the zones in LISTS are valid DNS names");
        let list = DnsList { zone, weights: BTreeMap::new(), default_weight: Some(1) };
        for address in &addresses {
            let said = check_address(&*site.dns, &list, *address).await;
            findings.extend(judge(&list.zone, place, *address, said));
        }
    }
    findings
}

fn judge(
    zone: &DnsName,
    place: &str,
    address: IpAddr,
    said: Result<DnsListStatus, DnsListError>,
) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("lists", &address);
    match said {
        Ok(DnsListStatus::NotListed) => notes.good(format!("{zone} does not list {address}.")),
        Ok(DnsListStatus::Listed { codes, .. }) => {
            let codes: Vec<String> = codes.iter().map(ToString::to_string).collect();
            notes.add(
                Severity::Broken,
                format!("{zone} lists {address} ({}): many receivers reject mail from this address.", codes.join(", ")),
                format!("See {place} for the reason and for delisting. First make sure that no account is \
                 sending spam: `mailrook queue summary`."),
            );
        }
        Err(error) => notes.add(
            Severity::Unknown,
            format!("The lookup of {address} in {zone} failed: {error}."),
            "Block lists refuse queries from large public resolvers: use your own resolver, such \
             as unbound on this machine.",
        ),
    }
    notes.into_findings()
}

#[cfg(test)]
mod tests {
    use mailrook_dns::resolve::{LookupError, QueryType, RecordData};

    use super::{super::testing::*, *};

    #[tokio::test]
    async fn behind_a_smart_host_no_list_matters() {
        let mut test = Test::new();
        test.site.smart_host = Some("smtp.provider.test".to_owned());
        assert!(examine(&test.site).await.is_empty());
    }

    #[tokio::test]
    async fn a_listing_is_told_apart_from_a_refusal() {
        let test = Test::new();
        let severities = async || {
            let found = examine(&test.site).await;
            found.iter().map(|finding| finding.severity).collect::<Vec<_>>()
        };
        assert_eq!(severities().await, [Severity::Good, Severity::Good]);
        test.dns.add("7.100.51.198.zen.spamhaus.org", RecordData::A([127, 0, 0, 4].into()));
        assert_eq!(severities().await, [Severity::Broken, Severity::Good]);
        let spamhaus = "7.100.51.198.zen.spamhaus.org";
        test.dns
            .clear(spamhaus, QueryType::A)
            .add(spamhaus, RecordData::A([127, 255, 255, 254].into()));
        test.dns.fail("7.100.51.198.bl.spamcop.net", QueryType::A, LookupError::Timeout);
        assert_eq!(severities().await, [Severity::Unknown, Severity::Unknown]);
    }
}
