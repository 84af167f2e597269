//! Routes configured by the operator.

use std::{collections::BTreeMap, net::IpAddr};

use mailrook_dns::DnsName;

/// SMTP's port (RFC 5321 §4.5.4.2).
pub(super) const SMTP_PORT: u16 = 25;

/// Route that overrides or supplements DNS-based routing for a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MailRoute {
    /// Next hop to which the route sends mail.
    pub target: MailRouteTarget,
    /// TCP port.
    pub port: u16,
    /// TLS policy.
    pub tls: MailRouteTls,
}

/// Destination of a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MailRouteTarget {
    /// The domain's own MX records. Such a route only sets a TLS policy.
    Dns,
    /// Host whose addresses are looked up.
    Host(DnsName),
    /// Domain whose MX records are looked up.
    Domain(DnsName),
    /// Domain for which this cluster is a backup MX. Only more preferred MX hosts are used.
    PrimaryMx(DnsName),
    /// IP address.
    Address(IpAddr),
}

/// TLS policy of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum MailRouteTls {
    /// DANE and MTA-STS apply. Without either, TLS is opportunistic.
    #[default]
    ByPolicy,
    /// No TLS, for hosts with broken TLS.
    Never,
    /// TLS is required, but the certificate is not verified.
    Encrypted,
    /// TLS with a certificate verified by the system CAs or by DANE.
    Verified {
        /// Accepted certificate names, at least one of which must match. If empty, the host's own
        /// name is required.
        names: Vec<DnsName>,
    },
}

/// Routes by domain. `R` can carry more settings than [`MailRoute`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MailRouteTable<R = MailRoute> {
    /// Routes for exact domain matches.
    pub domains: BTreeMap<DnsName, R>,
    /// Routes for all subdomains of these domains. The longest match wins.
    pub subdomains: BTreeMap<DnsName, R>,
    /// Route for all other domains: the relay host.
    pub default: Option<R>,
}

impl MailRoute {
    /// Creates a route to a host on port 25, with TLS determined by DANE and MTA-STS.
    pub fn host(name: DnsName) -> MailRoute {
        MailRoute {
            target: MailRouteTarget::Host(name),
            port: SMTP_PORT,
            tls: MailRouteTls::ByPolicy,
        }
    }
}

impl<R> Default for MailRouteTable<R> {
    fn default() -> MailRouteTable<R> {
        MailRouteTable { domains: BTreeMap::new(), subdomains: BTreeMap::new(), default: None }
    }
}

impl<R> MailRouteTable<R> {
    /// Finds the route of a domain.
    pub fn find(&self, domain: &DnsName) -> Option<&R> {
        self.find_named(domain).or(self.default.as_ref())
    }

    /// Finds the route that names a domain or one of its parents, ignoring the default route.
    pub fn find_named(&self, domain: &DnsName) -> Option<&R> {
        if let Some(route) = self.domains.get(domain) {
            return Some(route);
        }
        let mut above = domain.parent();
        while let Some(name) = above {
            if let Some(route) = self.subdomains.get(&name) {
                return Some(route);
            }
            above = name.parent();
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_route_wins() {
        let name = |text: &str| DnsName::parse(text).unwrap();
        let to = |text: &str| MailRoute::host(name(text));
        let table = MailRouteTable {
            domains: [(name("example.org"), to("exact.test"))].into(),
            subdomains: [
                (name("example.org"), to("below.test")),
                (name("deep.example.org"), to("deeper.test")),
            ]
            .into(),
            default: Some(to("smart.test")),
        };
        for (domain, host) in [
            ("example.org", "exact.test"),
            ("a.example.org", "below.test"),
            ("a.b.example.org", "below.test"),
            ("deep.example.org", "below.test"),
            ("a.deep.example.org", "deeper.test"),
            ("notexample.org", "smart.test"),
        ] {
            assert_eq!(table.find(&name(domain)), Some(&to(host)), "{domain}");
        }
        assert_eq!(MailRouteTable::<MailRoute>::default().find(&name("example.org")), None);
    }
}
