//! Source addresses of `[[outgoing.route]]`, and the mail that uses them.

use std::{
    collections::BTreeSet,
    io::ErrorKind,
    net::{IpAddr, UdpSocket},
};

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_config::{MailRouteDomain, MailRouteSender, OutgoingConfig};
use mailrook_net::is_public_address;
use mailrook_types::Domain;

use super::SiteFacts;

/// Public source address of a route that delivers to MX hosts.
pub struct RouteSource {
    pub(super) address: IpAddr,
    /// HELO name, if it is not the host name.
    pub(super) helo: Option<Domain>,
    /// Domain of the route's sender; `None` for all domains.
    domain: Option<Domain>,
    /// True if the route applies to all mail of `domain`.
    is_default: bool,
}

pub(super) fn find(outgoing: &OutgoingConfig) -> Vec<RouteSource> {
    let site_helo = (outgoing.route.iter())
        .find(|route| route.domain == MailRouteDomain::All && route.sender.is_none())
        .and_then(|route| route.shaping.helo.as_ref());
    let mut sources = Vec::new();
    for route in &outgoing.route {
        if route.to.is_some() || (outgoing.smart_host().is_some() && !route.sets_next_hop()) {
            continue;
        }
        let (domain, is_whole_domain) = match &route.sender {
            Some(MailRouteSender::Address(address)) => (Some(&address.domain), false),
            Some(MailRouteSender::Domain(domain)) => (Some(domain), true),
            None => (None, true),
        };
        let addresses = route.shaping.source_addresses.iter().copied();
        for address in addresses.filter(|address| is_public_address(*address)) {
            sources.push(RouteSource {
                address,
                helo: route.shaping.helo.as_ref().or(site_helo).cloned(),
                domain: domain.cloned(),
                is_default: is_whole_domain && route.domain == MailRouteDomain::All,
            });
        }
    }
    sources
}

/// Reports the configured source addresses that this machine does not have.
pub fn missing_source_addresses(host: &Domain, outgoing: &OutgoingConfig) -> Vec<Finding> {
    let of_routes = outgoing.route.iter().flat_map(|route| &route.shaping.source_addresses);
    let mut addresses: BTreeSet<IpAddr> =
        of_routes.chain(&outgoing.source_addresses).copied().collect();
    addresses.retain(|address| {
        UdpSocket::bind((*address, 0_u16))
            .is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    });
    let describe = |address: IpAddr| {
        let found = format!(
            "{host} does not have the source address {address}, so mail that needs it is deferred."
        );
        let advice = "Add the address to a network interface, or correct source_addresses in \
                      [outgoing] or [[outgoing.route]]. Behind NAT, use the private address.";
        let finding = Finding::new(Severity::Warning, "node", host, found);
        finding.with_advice(advice).in_subsystem(Subsystem::Queue)
    };
    addresses.into_iter().map(describe).collect()
}

impl SiteFacts {
    /// Lists the addresses that MX hosts see on the mail of a domain, or on any mail.
    pub(super) fn outbound_addresses(&self, domain: Option<&Domain>) -> BTreeSet<IpAddr> {
        let mut addresses = BTreeSet::<IpAddr>::new();
        if self.smart_host.is_none() {
            addresses.extend(&self.sources.addresses);
        }
        for scope in [None, domain] {
            for source in &self.route_sources {
                if source.is_default && source.domain.as_ref() == scope {
                    addresses.retain(|known| known.is_ipv4() != source.address.is_ipv4());
                    addresses.insert(source.address);
                }
            }
        }
        for source in &self.route_sources {
            let applies = source.domain.is_none() || source.domain.as_ref() == domain;
            if domain.is_none() || (applies && !source.is_default) {
                addresses.insert(source.address);
            }
        }
        addresses
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use mailrook_config::Config;

    use super::*;
    use crate::{
        host_names, spf,
        testing::{Test, txt},
    };

    #[test]
    fn source_address_that_the_machine_lacks_is_reported() {
        let text = "hostname = 'm.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n\
            [outgoing]\nsource_addresses = ['127.0.0.1']\n\
            [[outgoing.route]]\nsender = 'a.test'\nsource_addresses = ['203.0.113.9']";
        let config = Config::parse(text, Path::new("/etc/m.toml")).unwrap();
        let found = missing_source_addresses(&config.hostname, &config.outgoing);
        assert!(found.len() == 1 && found[0].found.contains("203.0.113.9"), "{found:?}");
    }

    #[tokio::test]
    async fn source_address_of_a_route_needs_ptr_and_its_senders_spf() {
        let text = "hostname = 'm.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n\
            [[outgoing.route]]\nsender = 'a.test'\nsource_addresses = ['203.0.113.9']\nhelo = 'out.a.test'";
        let config = Config::parse(text, Path::new("/etc/m.toml")).unwrap();
        let mut test = Test::new();
        test.site.route_sources = find(&config.outgoing);
        let ptr = host_names::examine(&test.site).await.pop().unwrap();
        assert!(ptr.found.contains("203.0.113.9 has no PTR"), "{ptr:?}");
        assert!(ptr.advice.unwrap().contains("out.a.test"));
        for (domain, expected) in [
            ("a.test", "not authorise the outbound address 203.0.113.9"),
            ("b.test", "authorises 198.51.100.7"),
        ] {
            test.dns.add(domain, txt("v=spf1 ip4:198.51.100.7 -all"));
            let found = spf::examine(&test.site, &Domain::parse(domain).unwrap()).await;
            assert!(found.len() == 1 && found[0].found.contains(expected), "{found:?}");
        }
    }
}
