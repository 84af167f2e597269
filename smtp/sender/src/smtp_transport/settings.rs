//! Settings of the SMTP transport, and its limits.

use std::{
    collections::HashSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use mailrook_routing::route::{MailRoute, MailRouteSettings, MailRouteTable};
use mailrook_smtp_proto::client::SmtpCredentials;
use mailrook_types::Domain;

/// TCP connect timeout. A reachable host responds within seconds, even over a satellite link;
/// Postfix waits 30 seconds.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Shorter connect timeout, used while the host has more addresses to try. It allows four SYNs;
/// most addresses that have not responded by then never will, for example if IPv6 is not routed.
pub(super) const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for finding a host that accepts the connection: twice the five minutes that RFC 5321 §4.5.3.2.1 allows for a
/// greeting. A destination with twenty silent hosts would otherwise hold a connection for hours.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(600);

/// Maximum number of addresses tried before a destination is deferred. Postfix tries five.
pub(super) const ADDRESSES_TRIED_MAX: usize = 8;

/// Maximum number of addresses tried per host, so that a host with many dead addresses does not
/// keep the next host from being tried.
pub(super) const ADDRESSES_TRIED_PER_HOST_MAX: usize = 4;

/// Settings for outbound SMTP connections.
#[derive(Clone, Debug)]
pub struct SmtpTransportSettings {
    /// HELO name.
    pub hostname: Domain,
    /// Routes that override DNS.
    pub routes: MailRouteTable<SmtpRoute>,
    /// This cluster's own names, and the usable address families.
    pub finding: MailRouteSettings,
    /// Source address for IPv4. `None`: chosen by the system.
    pub source_ipv4: Option<Ipv4Addr>,
    /// Source address for IPv6.
    pub source_ipv6: Option<Ipv6Addr>,
    /// Enables DANE.
    pub dane: bool,
}

/// Configured route, with its implicit TLS and SMTP AUTH settings.
#[derive(Clone, Debug)]
pub struct SmtpRoute {
    /// Next hop and TLS policy of the route.
    pub route: MailRoute,
    /// Uses implicit TLS (RFC 8314 §3.3).
    pub implicit_tls: bool,
    /// Credentials for SMTP AUTH.
    pub login: Option<SmtpCredentials>,
}

impl SmtpTransportSettings {
    /// Creates settings without configured routes, so that all mail is routed by DNS.
    pub fn new(hostname: Domain) -> SmtpTransportSettings {
        let own = mailrook_dns::DnsName::parse(hostname.as_str()).ok();
        SmtpTransportSettings {
            finding: MailRouteSettings {
                own_names: HashSet::from_iter(own),
                ..MailRouteSettings::default()
            },
            hostname,
            routes: MailRouteTable::default(),
            source_ipv4: None,
            source_ipv6: None,
            dane: true,
        }
    }

    /// Source address for a connection to `address`.
    pub(super) fn source(&self, address: &IpAddr) -> Option<IpAddr> {
        match address {
            IpAddr::V4(_) => self.source_ipv4.map(IpAddr::V4),
            IpAddr::V6(_) => self.source_ipv6.map(IpAddr::V6),
        }
    }
}
