//! Settings of the SMTP transport, and its limits.

use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
    path::PathBuf,
    time::Duration,
};

use mailrook_config::OutgoingConfig;
use mailrook_routing::route::{MailRoute, MailRouteSettings, MailRouteTable};
use mailrook_smtp_proto::client::SmtpCredentials;
use mailrook_types::Domain;

use crate::{DeliveryDiagnostic, NextHop, OutboundRoute, UnreachableDestination};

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
    /// Next hops of the routes that name a sender, by index in `outgoing.route`.
    pub sender_routes: HashMap<usize, SmtpRoute>,
    /// This cluster's own names, and the usable address families.
    pub finding: MailRouteSettings,
    /// Table `[outgoing]`.
    pub outgoing: OutgoingConfig,
}

/// Configured route, with its implicit TLS and SMTP AUTH settings.
#[derive(Clone, Debug)]
pub struct SmtpRoute {
    /// Next hop and TLS policy of the route.
    pub route: MailRoute,
    /// Uses implicit TLS (RFC 8314 §3.3).
    pub implicit_tls: bool,
    /// Credentials for SMTP AUTH.
    pub login: Option<RouteLogin>,
}

/// Credentials of a route.
#[derive(Clone, Debug)]
pub struct RouteLogin {
    /// User, and the password at the time when the route was set up.
    pub credentials: SmtpCredentials,
    /// File from which the password came, and in which it may be replaced.
    pub password_file: Option<PathBuf>,
}

impl RouteLogin {
    /// Returns the credentials for a new connection.
    pub fn current(&self) -> SmtpCredentials {
        let mut credentials = self.credentials.clone();
        if let Some(Ok(password)) = self.password_file.as_deref().map(mailrook_net::read_secret) {
            credentials.password = password.into();
        }
        credentials
    }
}

impl From<SmtpCredentials> for RouteLogin {
    fn from(credentials: SmtpCredentials) -> RouteLogin {
        RouteLogin { credentials, password_file: None }
    }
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
            sender_routes: HashMap::new(),
            outgoing: OutgoingConfig::default(),
        }
    }

    /// Returns the next hop of a route; `None` for the destination's MX hosts.
    pub(super) fn next_hop(
        &self,
        destination: &Domain,
        route: &OutboundRoute,
    ) -> Result<Option<SmtpRoute>, UnreachableDestination> {
        match &route.next_hop {
            NextHop::ByDestination => {
                Ok(match mailrook_dns::DnsName::parse(destination.as_str()) {
                    Ok(name) => self.routes.find(&name).cloned(),
                    // An address literal does not bypass the relay host.
                    Err(_) => self.routes.default.clone(),
                })
            }
            NextHop::BySender(index) => Ok(self.sender_routes.get(index).cloned()),
            NextHop::Relay(relay) => relay.to_route().map(Some).ok_or_else(|| {
                let reason = format!("{} is not a valid relay host", relay.host);
                UnreachableDestination::Temporary(DeliveryDiagnostic::local("4.3.5", reason))
            }),
        }
    }

    /// Source address for a connection to `address`; `None` if the system chooses.
    pub fn source(&self, address: &IpAddr) -> Option<IpAddr> {
        let mut sources = self.outgoing.source_addresses.iter().copied();
        sources.find(|source| source.is_ipv4() == address.is_ipv4())
    }
}
