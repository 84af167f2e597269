//! IP networks in CIDR notation: `192.0.2.0/24`, `2001:db8::/32`, `::1`.

use std::{fmt, net::IpAddr, str::FromStr};

use ipnet::IpNet;
use thiserror::Error;

/// Range of IP addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct IpNetwork(IpNet);

/// Error for an invalid network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("expected a network such as 192.0.2.0/24 or 2001:db8::/32, with no host bits set")]
pub struct IpNetworkError;

/// True if the address is publicly routable: neither local to this host nor in a private network.
pub fn is_public_address(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => {
            // RFC 6598: carrier-grade NAT.
            let is_shared = v4.octets()[0] == 100 && v4.octets()[1] & 0xc0 == 64;
            !(v4.is_private()
                || v4.is_loopback()
                || v4.is_link_local()
                || v4.is_unspecified()
                || is_shared)
        }
        IpAddr::V6(v6) => {
            !(v6.is_loopback()
                || v6.is_unspecified()
                || v6.is_unique_local()
                || v6.is_unicast_link_local())
        }
    }
}

/// True if it is safe to connect to this address at an untrusted party's request: it is
/// [public](is_public_address) and not reserved for a special purpose (RFC 6890).
pub fn is_internet_address(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => {
            let is_reserved =
                matches!(v4.octets(), [0 | 224.., ..] | [192, 0, 0 | 2, _] | [198, 18 | 19, ..]);
            is_public_address(address) && !is_reserved
        }
        // All allocated addresses are in 2000::/3. Teredo and 6to4 addresses can embed any IPv4
        // address.
        IpAddr::V6(v6) => match v6.segments() {
            [0x2001, 0, ..] | [0x2002, ..] => false,
            [first, ..] => first >> 13 == 1,
        },
    }
}

impl IpNetwork {
    /// Loopback networks: 127.0.0.0/8 and ::1.
    pub fn loopback() -> [IpNetwork; 2] {
        let v4 = IpNet::new_assert(IpAddr::from([127, 0, 0, 0]), 8);
        [v4, IpAddr::V6(std::net::Ipv6Addr::LOCALHOST).into()].map(IpNetwork)
    }

    /// First address.
    pub fn base(&self) -> IpAddr {
        self.0.addr()
    }

    /// Prefix length in bits.
    pub fn prefix_len(&self) -> u8 {
        self.0.prefix_len()
    }

    /// True if the address is in the range. An IPv4 address mapped into IPv6 counts as the IPv4 address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

/// Clears the host bits of an address; `None` if the prefix is longer than the address.
pub(crate) fn mask(address: IpAddr, prefix_len: u8) -> Option<IpAddr> {
    IpNet::new(address, prefix_len).ok().map(|network| network.network())
}

impl FromStr for IpNetwork {
    type Err = IpNetworkError;

    fn from_str(text: &str) -> Result<IpNetwork, IpNetworkError> {
        let network = match text.split_once('/') {
            // The parser of ipnet reads 010.0.0.0 as decimal, and other programs as octal.
            Some((address, len)) => (address.parse::<IpAddr>().ok().zip(len.parse::<u8>().ok()))
                .and_then(|(address, len)| IpNet::new(address, len).ok()),
            None => text.parse::<IpAddr>().ok().map(IpNet::from),
        };
        // Set host bits probably indicate a typo.
        network.filter(|network| network.trunc() == *network).map(IpNetwork).ok_or(IpNetworkError)
    }
}

impl fmt::Display for IpNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contains_what_it_says() {
        let contains = |network: &str, address: &str| {
            network.parse::<IpNetwork>().unwrap().contains(address.parse().unwrap())
        };
        assert!(contains("192.0.2.0/24", "192.0.2.255"));
        assert!(!contains("192.0.2.0/24", "192.0.3.0"));
        assert!(contains("192.0.2.0/24", "::ffff:192.0.2.1"));
        assert!(contains("192.0.2.7", "192.0.2.7"));
        assert!(contains("0.0.0.0/0", "203.0.113.1"));
        assert!(!contains("0.0.0.0/0", "2001:db8::1"));
        assert!(contains("2001:db8::/32", "2001:db8:ffff::1"));
        assert!(!contains("::/0", "192.0.2.1"));
        assert!(IpNetwork::loopback()[0].contains("127.1.2.3".parse().unwrap()));
    }

    #[test]
    fn a_stranger_leads_nowhere_inside() {
        for ip in [
            "127.0.0.1",
            "10.1.2.3",
            "192.168.0.1",
            "172.16.0.1",
            "169.254.169.254",
            "100.64.0.1",
            "0.0.0.0",
            "192.0.0.170",
            "198.18.0.1",
            "224.0.0.1",
            "255.255.255.255",
            "::1",
            "fe80::1",
            "fc00::1",
            "::ffff:127.0.0.1",
            "64:ff9b::a00:1",
            "2002:a00:1::1",
        ] {
            assert!(!is_internet_address(ip.parse().unwrap()), "{ip}");
        }
        for ip in ["9.9.9.9", "2a00:1450::1", "172.32.0.1", "100.128.0.1", "192.0.77.2"] {
            assert!(is_internet_address(ip.parse().unwrap()), "{ip}");
        }
    }

    #[test]
    fn refuses_the_rest() {
        for bad in [
            "",
            "192.0.2.0/33",
            "192.0.2.1/24",
            "192.0.2/24",
            "010.0.0.0/8",
            "2001:db8::/129",
            "x/8",
            "192.0.2.0/",
            "::1/-1",
        ] {
            assert_eq!(bad.parse::<IpNetwork>(), Err(IpNetworkError), "{bad}");
        }
    }
}
