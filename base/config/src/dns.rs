//! Table `[dns]`: name servers and DNSSEC validation.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use mailrook_dns::{
    DnsName,
    resolve::{NameServers, ResolverSettings, Validation},
};
use serde::{Serialize, Serializer};

use super::{
    declaration::settings,
    reader::TableReader,
    value::{choice, path, string_list},
};

/// Port of DNS servers (RFC 1035 §4.2).
const PORT: u16 = 53;

settings! {
    /// DNS resolver.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct DnsConfig for Plain("dns") {
        /// DNS servers, such as `["192.0.2.53", "[2001:db8::53]:5353"]`. A resolver on this host is
        /// recommended. If a server fails or does not respond, the next one is tried.
        servers: Vec<DnsServerAddress> = [], string_list(DnsServerAddress::parse),
            default_is("those in `/etc/resolv.conf`, reloaded when it changes");
        /// DNSSEC validation; `"auto"` validates if the servers return signatures. DANE requires
        /// validation.
        dnssec: DnssecMode = "auto", choice(DNSSEC_MODES);
        /// File of DNSKEY records that replace the root trust anchor, for a private DNS hierarchy.
        #[serde(skip_serializing_if = "Option::is_none")]
        trust_anchor: Option<PathBuf>, path, default_is("the root zone's keys"),
            example("/etc/mailrook/trust-anchor");
        /// Up to 64 zones that are [not validated](../guides/outbound/routing.md#internal-names),
        /// including their subdomains, such as `["corp.lan"]`. Use this for internal zones or a
        /// partner's broken zone.
        insecure_zones: Vec<DnsName> = [], string_list(zone);
    }
}

/// Address of a DNS server, used for both UDP and TCP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DnsServerAddress(pub SocketAddr);

/// DNSSEC validation mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DnssecMode {
    /// Validates if the servers return signatures.
    Auto,
    /// Always validates.
    On,
    /// Never validates.
    Off,
}

impl DnsConfig {
    /// Settings of the resolver.
    pub fn resolver_settings(&self) -> ResolverSettings {
        let servers = match self.servers.as_slice() {
            [] => NameServers::System,
            some => NameServers::Addresses(
                some.iter().map(|DnsServerAddress(address)| *address).collect(),
            ),
        };
        ResolverSettings {
            servers,
            trust_anchor: self.trust_anchor.clone(),
            insecure_zones: self.insecure_zones.clone(),
            ..ResolverSettings::default()
        }
    }

    /// Converts the DNSSEC mode to the resolver's type.
    pub fn validation(&self) -> Validation {
        match self.dnssec {
            DnssecMode::Auto => Validation::Auto,
            DnssecMode::On => Validation::On,
            DnssecMode::Off => Validation::Off,
        }
    }
}

impl DnsServerAddress {
    /// Parses an IP address with an optional port.
    pub fn parse(text: &str) -> Result<DnsServerAddress, String> {
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(DnsServerAddress(SocketAddr::new(address, PORT)));
        }
        text.parse().map(DnsServerAddress).map_err(|_| {
            format!(
                "{text:?} is not a DNS server address; use \"192.0.2.53\", \"2001:db8::53\" or, \
                 with a port, \"192.0.2.53:5353\""
            )
        })
    }
}

impl fmt::Display for DnsServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.port() {
            PORT => self.0.ip().fmt(f),
            _ => self.0.fmt(f),
        }
    }
}

impl Serialize for DnsServerAddress {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

const DNSSEC_MODES: &[(&str, DnssecMode)] =
    &[("auto", DnssecMode::Auto), ("on", DnssecMode::On), ("off", DnssecMode::Off)];

pub(super) fn read(section: &TableReader<'_, '_>) -> DnsConfig {
    let dns = DnsConfig::read(section);
    if dns.dnssec == DnssecMode::Off && dns.trust_anchor.is_some() {
        let text = "dns.trust_anchor has no effect with dnssec = \"off\"; remove one of them";
        section.reader.report(section.line_of("trust_anchor"), text);
    }
    dns
}

fn zone(text: &str) -> Result<DnsName, String> {
    DnsName::parse(text).map_err(|_| {
        format!("{text:?} is not a zone name; use a name such as \"corp.lan\", which includes its subdomains")
    })
}

#[cfg(test)]
mod tests {
    use crate::testing::{assert_shown_whole, parse};

    #[test]
    fn insecure_zones_reach_the_resolver() {
        let config = parse("[dns]\ninsecure_zones = [\"Corp.lan.\"]").unwrap();
        assert_shown_whole(&config);
        assert_eq!(config.dns.resolver_settings().insecure_zones[0].as_str(), "corp.lan");
        for wrong in [".", "*.corp.lan"] {
            let error = parse(&format!("[dns]\ninsecure_zones = [\"{wrong}\"]")).unwrap_err();
            assert!(error.contains("is not a zone name"), "{error}");
        }
    }
}
