//! Finds the hosts that accept a domain's mail, and their addresses, in the order in which to try
//! them (RFC 5321 §5.1).

use std::{
    collections::HashSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use futures::future::join_all;
use mailrook_dns::{
    DnsName,
    resolve::{
        AddressLookups, DnssecStatus, LookupError, MxRecord, QueryType, Resolve, lookup_addresses,
    },
};
use rand::seq::SliceRandom;
use thiserror::Error;

use super::{MailRoute, MailRouteTarget, table::SMTP_PORT};

/// Maximum number of hosts tried per destination. Large sites have a handful.
pub const HOSTS_MAX: usize = 20;

/// Maximum number of addresses tried per host.
pub const ADDRESSES_MAX: usize = 16;

/// Settings for resolving a destination's mail hosts.
#[derive(Clone, Debug)]
pub struct MailRouteSettings {
    /// Names of this cluster's MX hosts. Mail for a remote domain whose MX points to one of them
    /// would loop (RFC 5321 §5.1). The sender detects this machine under any other name when it
    /// connects.
    pub own_names: HashSet<DnsName>,
    /// True if this machine can send over IPv4.
    pub ipv4: bool,
    /// True if this machine can send over IPv6.
    pub ipv6: bool,
}

/// Hosts that accept a domain's mail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MailDestination {
    /// Hosts in the order in which to try them. Never empty.
    pub hosts: Vec<MailHost>,
    /// Next-hop domain: the owner of the MX records, or the name queried instead. MTA-STS applies
    /// to this domain, and DANE accepts it as a second certificate name (RFC 7672 §3.2.2). `None`
    /// for an IP address.
    pub next_hop: Option<DnsName>,
    /// DNSSEC status of the MX records. A host from the operator's route counts as secure.
    pub security: DnssecStatus,
    /// True if the hosts come from the DNS. MTA-STS does not apply to a host from the operator's route.
    pub is_from_dns: bool,
}

/// Host that accepts mail for a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MailHost {
    /// Name from the MX record or the route; `None` for an address literal.
    pub name: Option<DnsName>,
    /// Preference of its MX record.
    pub preference: u16,
    /// TCP port.
    pub port: u16,
    /// Addresses, or the lookup error. Hosts known to have no address are omitted.
    pub addresses: Result<HostAddresses, LookupError>,
}

/// Addresses of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostAddresses {
    /// Addresses in the order in which to try them. Never empty.
    pub addresses: Vec<IpAddr>,
    /// Canonical name of the host, after following CNAMEs.
    pub canonical_name: DnsName,
    /// DNSSEC status of the addresses, including any CNAMEs.
    pub security: DnssecStatus,
}

/// Failure to find a destination.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum MailRouteError {
    /// The destination is neither a valid domain nor an address literal.
    #[error("{0:?} is not a valid mail domain")]
    BadDomain(String),
    /// The domain does not exist.
    #[error("the domain does not exist")]
    NoDomain,
    /// The domain has a null MX and accepts no mail (RFC 7505).
    #[error("the domain does not accept mail (null MX)")]
    NullMx,
    /// No host of the domain has a usable address.
    #[error("none of the domain's MX hosts has an IP address")]
    NoHost,
    /// The preferred host is this cluster, which does not serve the domain.
    #[error("mail for the domain loops back to this server")]
    Loop,
    /// A lookup failed.
    #[error("MX or address lookup failed: {0}")]
    LookupFailed(LookupError),
}

impl MailRouteError {
    /// True if a later attempt cannot succeed.
    pub fn is_permanent(&self) -> bool {
        !matches!(self, MailRouteError::LookupFailed(_))
    }

    /// Enhanced status code for a DSN (RFC 3463, RFC 7505 §4.2).
    pub fn enhanced_status(&self) -> &'static str {
        match self {
            MailRouteError::BadDomain(_) => "5.1.3",
            MailRouteError::NoDomain => "5.1.2",
            MailRouteError::NullMx => "5.1.10",
            MailRouteError::NoHost => "5.4.4",
            MailRouteError::Loop => "5.4.6",
            MailRouteError::LookupFailed(_) => "4.4.3",
        }
    }
}

impl Default for MailRouteSettings {
    fn default() -> MailRouteSettings {
        MailRouteSettings { own_names: HashSet::new(), ipv4: true, ipv6: true }
    }
}

impl MailRouteSettings {
    fn is_own(&self, host: &MailHost) -> bool {
        let name = host.name.as_ref();
        name.is_some_and(|name| self.own_names.contains(name))
    }

    fn can_reach(&self, address: &IpAddr) -> bool {
        match address {
            IpAddr::V4(_) => self.ipv4,
            IpAddr::V6(_) => self.ipv6,
        }
    }
}

/// Finds the hosts for `domain` (a name, or an address literal in brackets): by its route, if it has one, or by the
/// DNS.
pub async fn find_destination(
    resolver: &dyn Resolve,
    domain: &str,
    route: Option<&MailRoute>,
    settings: &MailRouteSettings,
) -> Result<MailDestination, MailRouteError> {
    let port = route.map_or(SMTP_PORT, |route| route.port);
    let finder = DestinationFinder {
        resolver,
        port,
        settings,
        is_backup_mx: route
            .is_some_and(|route| matches!(route.target, MailRouteTarget::PrimaryMx(_))),
    };
    match route.map(|route| &route.target) {
        Some(MailRouteTarget::Address(address)) => {
            Ok(finder.address_destination(*address, DnssecStatus::Secure))
        }
        // A host from a configured route is trusted as much as a DNSSEC-signed MX record.
        Some(MailRouteTarget::Host(name)) => finder.host_destination(name).await,
        Some(MailRouteTarget::Domain(name) | MailRouteTarget::PrimaryMx(name)) => {
            finder.domain_destination(name).await
        }
        Some(MailRouteTarget::Dns) | None => match domain.strip_prefix('[') {
            Some(rest) => {
                let literal = rest.strip_suffix(']').and_then(parse_literal);
                let literal = literal.ok_or_else(|| bad_domain(domain))?;
                Ok(finder.address_destination(literal, DnssecStatus::Indeterminate))
            }
            None => {
                let name = DnsName::parse(domain).map_err(|_| bad_domain(domain))?;
                finder.domain_destination(&name).await
            }
        },
    }
}

fn bad_domain(domain: &str) -> MailRouteError {
    MailRouteError::BadDomain(domain.chars().take(80).collect())
}

/// Parses an address literal (RFC 5321 §4.1.3).
fn parse_literal(literal: &str) -> Option<IpAddr> {
    match literal.get(..5).filter(|tag| tag.eq_ignore_ascii_case("ipv6:")) {
        Some(_) => Some(IpAddr::V6(literal[5..].parse::<Ipv6Addr>().ok()?)),
        None => Some(IpAddr::V4(literal.parse::<Ipv4Addr>().ok()?)),
    }
}

struct DestinationFinder<'a> {
    resolver: &'a dyn Resolve,
    port: u16,
    settings: &'a MailRouteSettings,
    is_backup_mx: bool,
}

impl DestinationFinder<'_> {
    fn address_destination(&self, address: IpAddr, security: DnssecStatus) -> MailDestination {
        let host = MailHost {
            name: None,
            preference: 0,
            port: self.port,
            addresses: Ok(HostAddresses {
                addresses: vec![address],
                canonical_name: DnsName::root(),
                security,
            }),
        };
        MailDestination { hosts: vec![host], next_hop: None, security, is_from_dns: false }
    }

    async fn host_destination(&self, name: &DnsName) -> Result<MailDestination, MailRouteError> {
        let mx = MxRecord { preference: 0, exchange: name.clone() };
        Ok(MailDestination {
            hosts: self.resolve_hosts(vec![mx], false).await?,
            next_hop: Some(name.clone()),
            security: DnssecStatus::Secure,
            is_from_dns: false,
        })
    }

    async fn domain_destination(&self, name: &DnsName) -> Result<MailDestination, MailRouteError> {
        let (list, security) = match self.resolver.lookup(name, QueryType::Mx).await {
            Ok(answer) => (answer.mx_records().cloned().collect(), answer.security),
            // Implicit MX: the domain's own address (RFC 5321 §5.1). CNAMEs have already been
            // followed.
            Err(LookupError::NoData { security }) => {
                let own = MxRecord { preference: 0, exchange: name.clone() };
                (vec![own], security)
            }
            Err(LookupError::NxDomain { .. }) => return Err(MailRouteError::NoDomain),
            Err(unknown) => return Err(MailRouteError::LookupFailed(unknown)),
        };
        // RFC 7505 §3: a null MX must be the only record. If there are others, it is ignored.
        if let [only] = list.as_slice()
            && only.exchange.is_root()
        {
            return Err(MailRouteError::NullMx);
        }
        let hosts = list.into_iter().filter(|mx| !mx.exchange.is_root());
        Ok(MailDestination {
            hosts: self.resolve_hosts(sort_by_preference(hosts.collect()), true).await?,
            next_hop: Some(name.clone()),
            security,
            is_from_dns: true,
        })
    }

    /// Resolves the hosts' addresses. Omits hosts known to have none, and all hosts whose
    /// preference value is at least this cluster's own.
    async fn resolve_hosts(
        &self,
        list: Vec<MxRecord>,
        is_from_dns: bool,
    ) -> Result<Vec<MailHost>, MailRouteError> {
        let found = join_all(list.into_iter().map(|mx| async move {
            let addresses = self.host_addresses(match is_from_dns {
                true => lookup_addresses(self.resolver, &mx.exchange).await,
                false => self.resolver.lookup_configured_host(&mx.exchange).await,
            });
            MailHost {
                name: Some(mx.exchange),
                preference: mx.preference,
                port: self.port,
                addresses,
            }
        }));
        let mut hosts = found.await;
        // RFC 5321 §5.1: drops this host and all with the same or a higher preference value.
        let is_own = |host: &&MailHost| {
            let is_smtp_port = self.port == SMTP_PORT;
            ((is_smtp_port || self.is_backup_mx) && self.settings.is_own(host))
                || (is_smtp_port && is_from_dns && points_to_this_machine(host))
        };
        if let Some(own) = hosts.iter().filter(is_own).map(|host| host.preference).min() {
            hosts.retain(|host| host.preference < own);
            if hosts.is_empty() {
                return Err(MailRouteError::Loop);
            }
        } else if self.is_backup_mx {
            // This cluster may be any of the backup hosts, under a name that it does not know.
            let best = hosts.first().map(|host| host.preference);
            hosts.retain(|host| Some(host.preference) == best);
        }
        let is_missing =
            |host: &MailHost| host.addresses.as_ref().is_err_and(LookupError::is_not_found);
        if hosts.iter().all(is_missing) {
            if is_from_dns {
                self.confirm_missing(&hosts).await?;
            }
            return Err(MailRouteError::NoHost);
        }
        hosts.retain(|host| !is_missing(host));
        // No host could be resolved: defer the mail and report the first lookup error.
        let is_unknown = hosts.iter().all(|host| host.addresses.is_err());
        match hosts.iter().find_map(|host| host.addresses.as_ref().err()) {
            Some(error) if is_unknown => Err(MailRouteError::LookupFailed(error.clone())),
            _ => Ok(hosts),
        }
    }

    /// Fails unless the first DNS server agrees that the hosts do not exist. Only the denial of an
    /// MX query is sure to come from that server.
    async fn confirm_missing(&self, hosts: &[MailHost]) -> Result<(), MailRouteError> {
        for name in hosts.iter().filter_map(|host| host.name.as_ref()) {
            if let Err(error) = self.resolver.lookup(name, QueryType::Mx).await
                && !error.is_not_found()
            {
                return Err(MailRouteError::LookupFailed(error));
            }
        }
        Ok(())
    }

    fn host_addresses(&self, [v4, v6]: AddressLookups) -> Result<HostAddresses, LookupError> {
        let mut found: Option<HostAddresses> = None;
        let mut families = [Vec::new(), Vec::new()];
        // One address family is enough. A lookup error is reported only if neither family yields an
        // address.
        let mut failed = None;
        for (lookup, family) in [v6, v4].into_iter().zip(&mut families) {
            match lookup {
                Ok(answer) => {
                    family.extend(answer.addresses().filter(|ip| self.settings.can_reach(ip)));
                    let security = found.as_ref().map_or(answer.security, |found| {
                        // RFC 7672 §2.2: both lookups must be signed.
                        found.security.min(answer.security)
                    });
                    found = Some(HostAddresses {
                        addresses: Vec::new(),
                        canonical_name: answer.canonical_name.clone(),
                        security,
                    });
                }
                Err(error) if error.is_not_found() => {}
                // A bogus DNSSEC response disqualifies the host (RFC 7672 §2.1).
                Err(LookupError::Bogus) => return Err(LookupError::Bogus),
                Err(error) => failed = Some(error),
            }
        }
        let addresses = interleave_families(families);
        match (found, failed) {
            (Some(found), _) if !addresses.is_empty() => Ok(HostAddresses { addresses, ..found }),
            (_, Some(error)) => Err(error),
            (found, None) => Err(LookupError::NoData {
                security: found.map_or(DnssecStatus::Indeterminate, |found| found.security),
            }),
        }
    }
}

/// True if a remote domain's DNS points to this machine. Local services may trust local
/// connections, so only configured routes may target them.
fn points_to_this_machine(host: &MailHost) -> bool {
    let found = host.addresses.iter();
    let mut addresses = found.flat_map(|found| &found.addresses);
    addresses.any(|ip| ip.to_canonical().is_loopback() || ip.is_unspecified())
}

/// Sorts by preference, shuffling equal preferences, and removes duplicate hosts.
fn sort_by_preference(mut list: Vec<MxRecord>) -> Vec<MxRecord> {
    list.shuffle(&mut rand::rng());
    list.sort_by_key(|mx| mx.preference);
    let mut seen = HashSet::new();
    list.retain(|mx| seen.insert(mx.exchange.clone()));
    list.truncate(HOSTS_MAX);
    list
}

/// Interleaves the address families, IPv6 first and each shuffled, so that a broken family costs
/// only one attempt (RFC 8305 §4).
fn interleave_families([mut v6, mut v4]: [Vec<IpAddr>; 2]) -> Vec<IpAddr> {
    v6.shuffle(&mut rand::rng());
    v4.shuffle(&mut rand::rng());
    let (mut v6, mut v4) = (v6.into_iter(), v4.into_iter());
    let mut all = Vec::new();
    while all.len() < ADDRESSES_MAX {
        let before = all.len();
        all.extend(v6.next());
        all.extend(v4.next());
        if all.len() == before {
            break;
        }
    }
    all
}

#[cfg(test)]
mod tests;
