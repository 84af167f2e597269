//! Virtual IP addresses, which fail over between nodes.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

/// A virtual IP with its prefix length, held by one node at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VirtualAddress {
    /// The address.
    pub ip: IpAddr,
    /// Network prefix length; /32 or /128 unless specified.
    pub prefix: u8,
}

impl VirtualAddress {
    /// Parses `192.0.2.10` or `192.0.2.10/24`.
    pub fn parse(text: &str) -> Result<VirtualAddress, String> {
        let (address, prefix) = match text.split_once('/') {
            Some((address, prefix)) => (address, Some(prefix)),
            None => (text, None),
        };
        let ip = IpAddr::from_str(address).map_err(|_| {
            format!("{address:?} is not an IP address; use a form such as 192.0.2.10, 192.0.2.10/24 or 2001:db8::10")
        })?;
        if let Some(kind) = unusable(ip) {
            return Err(format!(
                "{ip} is {kind}; specify an unused address in the network that the nodes and \
                 their clients share"
            ));
        }
        let longest = if ip.is_ipv4() { 32 } else { 128 };
        let prefix = match prefix.map(u8::from_str) {
            None => longest,
            Some(Ok(prefix)) if (1..=longest).contains(&prefix) => prefix,
            Some(_) => {
                return Err(format!(
                    "the prefix length of {text} must be a number from 1 to {longest}"
                ));
            }
        };
        Ok(VirtualAddress { ip, prefix })
    }
}

/// Describes the kind of address if it is unusable as a virtual IP.
fn unusable(ip: IpAddr) -> Option<&'static str> {
    match ip {
        _ if ip.is_unspecified() => Some("the unspecified address"),
        _ if ip.is_loopback() => Some("a loopback address"),
        _ if ip.is_multicast() => Some("a multicast address"),
        IpAddr::V4(Ipv4Addr::BROADCAST) => Some("the broadcast address"),
        IpAddr::V4(ip) if ip.is_link_local() => Some("a link-local address"),
        IpAddr::V6(ip) if is_link_local(ip) => Some("a link-local address"),
        IpAddr::V6(ip) if ip.to_ipv4_mapped().is_some() => Some("an IPv4-mapped IPv6 address"),
        _ => None,
    }
}

/// True for a link-local address, `fe80::/10` (RFC 4291 §2.5.6).
fn is_link_local(ip: Ipv6Addr) -> bool {
    ip.segments()[0] & 0xffc0 == 0xfe80
}

impl fmt::Display for VirtualAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.ip, self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_an_address_with_or_without_its_network() {
        let read = |text| VirtualAddress::parse(text).unwrap().to_string();
        assert_eq!(read("192.0.2.10"), "192.0.2.10/32");
        assert_eq!(read("192.0.2.10/24"), "192.0.2.10/24");
        assert_eq!(read("2001:DB8::10"), "2001:db8::10/128");
    }

    #[test]
    fn says_what_is_wrong_with_an_address() {
        for (text, complaint) in [
            ("mail.example.org", "is not an IP address"),
            ("192.0.2", "is not an IP address"),
            ("192.0.2.10/33", "from 1 to 32"),
            ("192.0.2.10/", "from 1 to 32"),
            ("2001:db8::10/0", "from 1 to 128"),
            ("127.0.0.1", "loopback"),
            ("0.0.0.0", "unspecified"),
            ("224.0.0.18", "multicast"),
            ("255.255.255.255", "broadcast"),
            ("169.254.1.1", "link-local"),
            ("fe80::1", "link-local"),
            ("::ffff:192.0.2.1", "IPv4"),
        ] {
            let error = VirtualAddress::parse(text).unwrap_err();
            assert!(error.contains(complaint), "{text}: {error}");
        }
    }
}
