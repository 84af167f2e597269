//! Checks the HELO name, and the reverse DNS of the outbound addresses.

use std::net::IpAddr;

use mailrook_admin_api::{Finding, Severity};
use mailrook_dns::{
    DnsName,
    dns_list::{ReverseDnsStatus, check_reverse_dns},
};

use super::{SiteFacts, findings_builder::FindingsBuilder, site::ResolvedAddresses};

pub(super) async fn examine(site: &SiteFacts) -> Vec<Finding> {
    let name = DnsName::parse(site.hostname.as_str()).ok().filter(|name| name.parent().is_some());
    let Some(name) = name else {
        let mut notes = FindingsBuilder::new("hostname", &site.hostname);
        notes.add(
            Severity::Broken,
            format!(
                "The HELO name {} is not fully qualified: remote hosts reject mail from this server.",
                site.hostname
            ),
            "Set `hostname` in the configuration to a fully qualified name that resolves, such as \
             mail.example.org.",
        );
        return notes.into_findings();
    };
    let mut findings = judge_hostname(site, &name, &ResolvedAddresses::of(&*site.dns, &name).await);
    for address in site.outbound_addresses(None) {
        let helo = (site.route_sources.iter())
            .find(|source| source.address == address)
            .and_then(|source| DnsName::parse(source.helo.as_ref()?.as_str()).ok());
        let called = check_reverse_dns(&*site.dns, address).await;
        findings.extend(judge_reverse(helo.as_ref().unwrap_or(&name), address, &called));
    }
    findings
}

fn judge_hostname(site: &SiteFacts, name: &DnsName, addresses: &ResolvedAddresses) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("hostname", name);
    match (addresses.found.as_slice(), &addresses.trouble) {
        ([], Some(error)) => notes.unknown(name, error),
        ([], None) => notes.add(
            Severity::Broken,
            format!("The HELO name {name} has no address in the DNS: many receivers reject mail from such hosts."),
            format!("Publish an A or AAAA record for {name}, or set `hostname` to a name that has one."),
        ),
        (found, _) => {
            let list: Vec<String> = found.iter().map(ToString::to_string).collect();
            notes.good(format!("{name} resolves to {}.", list.join(", ")));
        }
    }
    let is_seen = site.smart_host.is_none();
    if is_seen && site.sources.addresses.is_empty() && !addresses.found.is_empty() {
        notes.add(
            Severity::Unknown,
            "Neither this machine nor its hostname has a public address, so the source address of \
             outbound mail is unknown.",
            "Behind NAT, publish the public address for the hostname. Or send through a relay \
             host ([[outgoing.route]]).",
        );
    }
    notes.into_findings()
}

fn judge_reverse(hostname: &DnsName, address: IpAddr, called: &ReverseDnsStatus) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("ptr", &address);
    let whose = "The provider of the IP address sets this record: look for reverse DNS, rDNS or PTR in its control panel.";
    match called {
        ReverseDnsStatus::Confirmed(name) if name == hostname => notes.good(format!("The PTR record of {address} is {name}, which resolves back to that address.")),
        ReverseDnsStatus::Confirmed(name) => notes.add(
            Severity::Advice,
            format!("The PTR record of {address} is {name}, but the HELO name is {hostname}. Few \
             receivers object to that."),
            format!("Set the PTR record to {hostname}. {whose}"),
        ),
        ReverseDnsStatus::Unconfirmed(name) => notes.add(
            Severity::Broken,
            format!("The PTR record of the outbound address {address} is {name}, which does not resolve \
             back to that address: many receivers reject such mail."),
            format!("Set the PTR record to {hostname}, and make {hostname} resolve to the address. {whose}"),
        ),
        ReverseDnsStatus::NoName => notes.add(
            Severity::Broken,
            format!("The outbound address {address} has no PTR record: many receivers reject mail from such addresses."),
            format!("Set the PTR record to {hostname}. {whose}"),
        ),
        ReverseDnsStatus::LookupFailed(error) => notes.unknown(&format!("The PTR record of {address}"), error),
    }
    notes.into_findings()
}

#[cfg(test)]
mod tests {
    use mailrook_dns::resolve::{LookupError, QueryType, RecordData};

    use super::{super::testing::*, *};

    async fn found(test: &Test) -> Vec<(Severity, String)> {
        short(&examine(&test.site).await)
    }

    #[tokio::test]
    async fn a_name_and_its_addresses_belong_together() {
        let test = Test::new();
        assert_eq!(
            found(&test).await,
            told(&[
                (Severity::Broken, "hostname mail.example.test"),
                (Severity::Broken, "ptr 198.51.100.7")
            ])
        );

        let ptr = |name: &str| RecordData::Ptr(DnsName::parse(name).unwrap());
        let reverse = "7.100.51.198.in-addr.arpa";
        test.dns
            .add("mail.example.test", RecordData::A([198, 51, 100, 7].into()))
            .add(reverse, ptr("static-7.provider.test"));
        assert_eq!(
            found(&test).await,
            told(&[
                (Severity::Good, "hostname mail.example.test"),
                (Severity::Broken, "ptr 198.51.100.7")
            ])
        );
        test.dns.add("static-7.provider.test", RecordData::A([198, 51, 100, 7].into()));
        assert_eq!(found(&test).await[1].0, Severity::Advice);
        test.dns.clear(reverse, QueryType::Ptr).add(reverse, ptr("mail.example.test"));
        assert_eq!(found(&test).await[1].0, Severity::Good);

        test.dns.fail(reverse, QueryType::Ptr, LookupError::Timeout);
        assert_eq!(found(&test).await[1].0, Severity::Unknown);
        test.dns.fail("mail.example.test", QueryType::A, LookupError::Bogus);
        assert_eq!(found(&test).await[0].0, Severity::Broken);
    }

    #[tokio::test]
    async fn behind_a_smart_host_nobody_sees_the_address() {
        let mut test = Test::new();
        test.site.smart_host = Some("smtp.provider.test".to_owned());
        test.dns.add("mail.example.test", RecordData::A([198, 51, 100, 7].into()));
        let hostname = [(Severity::Good, "hostname mail.example.test")];
        assert_eq!(found(&test).await, told(&hostname));
        test.site.sources.addresses.clear();
        assert_eq!(found(&test).await, told(&hostname));
    }

    #[tokio::test]
    async fn a_server_needs_a_full_name() {
        let mut test = Test::new();
        for name in ["localhost", "[192.0.2.1]"] {
            test.site.hostname = mailrook_types::Domain::parse(name).unwrap();
            let found = examine(&test.site).await;
            assert!(
                found[0].found.contains("not fully qualified") && found.len() == 1,
                "{found:?}"
            );
        }
    }
}
