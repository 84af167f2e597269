//! Decides whether a new node should leave outbound mail to nodes that SPF already lists.

use std::{net::IpAddr, sync::Arc};

use futures::{StreamExt, stream};
use mailrook_config::Config;
use mailrook_dns::{DnsName, Resolve};
use mailrook_mailauth::{MessageAuthenticator, SpfResult};
use mailrook_types::{Address, Domain, ReversePath};
use serde::{Deserialize, Serialize};

use super::site::SourceAddresses;

/// Number of domains that are checked at once.
const CONCURRENT_CHECKS: usize = 16;

/// Name and addresses by which remote hosts know a sending node. Nodes exchange it as JSON, so
/// fields may only be added.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OutboundIdentity {
    /// HELO name.
    pub hostname: String,
    /// Public source addresses; empty if they are unknown or behind a relay host.
    pub addresses: Vec<IpAddr>,
}

/// Standing of a node in the SPF records of the site's domains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpfListing {
    /// No domain's mail would be better sent by another node.
    Accepted,
    /// The domain's record fails this address (RFC 7208 §2.6.4), but not another sending node.
    Missing(Domain, IpAddr),
    /// DNS failed, or there is no other sending node to compare with.
    Undecided,
}

impl OutboundIdentity {
    /// Finds the identity of this node's mail on the default route.
    pub async fn find(config: &Config, dns: &dyn Resolve) -> OutboundIdentity {
        let outgoing = &config.outgoing;
        let mut addresses = Vec::new();
        if outgoing.smart_host().is_none() {
            let mut configured = outgoing.source_addresses.clone();
            let route = outgoing.route.iter().find(|route| route.name() == "*");
            for address in route.iter().flat_map(|route| &route.shaping.source_addresses) {
                configured.retain(|other| other.is_ipv4() != address.is_ipv4());
                configured.push(*address);
            }
            addresses = SourceAddresses::find(&configured, &config.hostname, dns).await.addresses;
        }
        addresses.retain(|address| if address.is_ipv4() { outgoing.ipv4 } else { outgoing.ipv6 });
        OutboundIdentity { hostname: config.hostname.to_string(), addresses }
    }

    async fn results(&self, dns: &Arc<dyn Resolve>, domain: &Domain) -> Vec<(IpAddr, SpfResult)> {
        let Ok(sender) = Address::parse(&format!("postmaster@{domain}")) else {
            return Vec::new();
        };
        let sender = ReversePath::Address(sender);
        let authenticator = MessageAuthenticator::new(Arc::clone(dns), DnsName::root());
        let mut results = Vec::new();
        for address in &self.addresses {
            let spf = authenticator.check_spf(*address, &self.hostname, &sender).await;
            results.push((*address, spf.result));
        }
        results
    }
}

/// Compares this node with the other sending nodes, up to the first domain that omits only it.
/// A domain that fails all of them, such as one that sends no mail, is no reason to wait.
pub async fn check_spf_listing(
    dns: &Arc<dyn Resolve>,
    domains: &[Domain],
    own: &OutboundIdentity,
    others: &[OutboundIdentity],
) -> SpfListing {
    let checks =
        Vec::from_iter(domains.iter().map(|domain| check_domain(dns, domain, own, others)));
    let mut checks = stream::iter(checks).buffer_unordered(CONCURRENT_CHECKS);
    let mut verdict = SpfListing::Accepted;
    while let Some(listing) = checks.next().await {
        match listing {
            SpfListing::Accepted => {}
            SpfListing::Undecided => verdict = listing,
            SpfListing::Missing(..) => return listing,
        }
    }
    verdict
}

async fn check_domain(
    dns: &Arc<dyn Resolve>,
    domain: &Domain,
    own: &OutboundIdentity,
    others: &[OutboundIdentity],
) -> SpfListing {
    let results = own.results(dns, domain).await;
    let Some(address) = address_with(&results, SpfResult::Fail) else {
        return match address_with(&results, SpfResult::TempError) {
            Some(_) => SpfListing::Undecided,
            None => SpfListing::Accepted,
        };
    };
    for other in others {
        let results = other.results(dns, domain).await;
        if address_with(&results, SpfResult::Fail).is_none() {
            return SpfListing::Missing(domain.clone(), address);
        }
    }
    match others.is_empty() {
        true => SpfListing::Undecided,
        false => SpfListing::Accepted,
    }
}

fn address_with(results: &[(IpAddr, SpfResult)], wanted: SpfResult) -> Option<IpAddr> {
    results.iter().find_map(|(address, result)| (*result == wanted).then_some(*address))
}

#[cfg(test)]
mod tests {
    use mailrook_dns::resolve::{LookupError, QueryType};

    use super::*;
    use crate::testing::{Test, txt};

    #[tokio::test]
    async fn node_waits_only_on_an_spf_fail_that_another_node_avoids() {
        let node = |host: u8| OutboundIdentity {
            hostname: format!("mail{host}.example.test"),
            addresses: vec![IpAddr::from([198, 51, 100, host])],
        };
        let (own, others) = (node(2), [node(1)]);
        let domains = ["none.test", "example.test"].map(|name| Domain::parse(name).unwrap());
        let missing = SpfListing::Missing(domains[1].clone(), own.addresses[0]);
        for (terms, senders, expected) in [
            ("ip4:198.51.100.1 -all", 1, missing),
            ("ip4:198.51.100.1 -all", 0, SpfListing::Undecided),
            ("a:down.test -all", 1, SpfListing::Undecided),
            ("ip4:198.51.100.0/24 -all", 1, SpfListing::Accepted),
            ("ip4:198.51.100.1 ~all", 1, SpfListing::Accepted),
            ("ip4:nonsense -all", 1, SpfListing::Accepted),
            ("-all", 1, SpfListing::Accepted),
        ] {
            let test = Test::new();
            test.dns.add("example.test", txt(&format!("v=spf1 {terms}")));
            test.dns.fail("down.test", QueryType::A, LookupError::Timeout);
            let listing =
                check_spf_listing(&test.site.dns, &domains, &own, &others[..senders]).await;
            assert_eq!(listing, expected, "{terms}");
        }
    }
}
