//! Checks that the CA can reach this server at each host name in its ACME certificate orders.

use std::net::{IpAddr, SocketAddr};

use futures::future::join_all;
use mailrook_admin_api::{Finding, Severity};
use mailrook_dns::DnsName;
use mailrook_types::Domain;

use super::{
    SiteFacts, findings_builder::FindingsBuilder, ports::try_port, site::ResolvedAddresses,
};

/// A host name for which the server orders an ACME certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderedName {
    /// The host name.
    pub name: Domain,
    /// True if a current certificate covers the name.
    pub is_covered: bool,
    /// Port that the CA validates on: 80, or 443 for TLS-ALPN challenges.
    pub port: u16,
}

pub(super) async fn examine(site: &SiteFacts) -> Vec<Finding> {
    let names = site.ordered_names.iter();
    let found = names.map(|ordered| examine_name(site, ordered));
    join_all(found).await.concat()
}

async fn examine_name(site: &SiteFacts, ordered: &OrderedName) -> Vec<Finding> {
    let OrderedName { name, port, .. } = ordered;
    let mut notes = FindingsBuilder::new("acme", name);
    let Ok(dns_name) = DnsName::parse(name.as_str()) else {
        return Vec::new();
    };
    let addresses = ResolvedAddresses::of(&*site.dns, &dns_name).await;
    match (addresses.found.as_slice(), &addresses.trouble) {
        ([], Some(error)) => notes.unknown(&dns_name, error),
        ([], None) => notes.add(
            Severity::Broken,
            format!("{name} has no address in the DNS, so no CA can validate it."),
            format!("Publish an A or AAAA record for {name}, or remove it from acme.names."),
        ),
        (found, _) => {
            let closed = closed_addresses(found, *port).await;
            if !closed.is_empty() {
                notes.add(
                    // Routers without hairpin NAT make the public address unreachable from inside.
                    if ordered.is_covered { Severity::Advice } else { Severity::Warning },
                    format!(
                        "Port {port} of {name} is unreachable from this machine: {}. The CA \
                         connects to that port for validation.",
                        closed.join("; ")
                    ),
                    "Open the port in the firewall, and forward it on the router; see listen.acme \
                     and listen.https.",
                );
            } else if ordered.is_covered {
                notes.good(format!(
                    "{name} has a certificate, and its ACME validation port is reachable."
                ));
            }
        }
    }
    notes.into_findings()
}

/// Returns the addresses that do not accept connections on `port`, each with its error.
async fn closed_addresses(addresses: &[IpAddr], port: u16) -> Vec<String> {
    let tried = addresses.iter().map(|address| async move {
        let error = try_port(SocketAddr::new(*address, port)).await.err()?;
        Some(format!("{address}: {error}"))
    });
    join_all(tried).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use mailrook_dns::resolve::RecordData;

    use super::{super::testing::*, *};

    #[tokio::test]
    async fn authorities_must_find_the_way() {
        let mut test = Test::new();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let ordered = |is_covered| OrderedName {
            name: Domain::parse("mail.example.test").unwrap(),
            is_covered,
            port,
        };
        assert_eq!(examine(&test.site).await, []);

        test.site.ordered_names = vec![ordered(true)];
        let severity = async |test: &Test| {
            let found = examine(&test.site).await;
            found.iter().map(|one| one.severity).collect::<Vec<_>>()
        };
        assert_eq!(severity(&test).await, [Severity::Broken]);
        let own = RecordData::A([127, 0, 0, 1].into());
        test.dns.add("mail.example.test", own);
        assert_eq!(severity(&test).await, [Severity::Good]);
        drop(listener);
        assert_eq!(severity(&test).await, [Severity::Advice]);
        test.site.ordered_names = vec![ordered(false)];
        assert_eq!(severity(&test).await, [Severity::Warning]);
    }
}
