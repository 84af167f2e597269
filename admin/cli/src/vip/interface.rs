//! Finds the network interface for an address from the kernel's routing table.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

/// proc(5) files with the routing tables of this process's network namespace.
const ROUTES_IPV4: &str = "/proc/net/route";
const ROUTES_IPV6: &str = "/proc/net/ipv6_route";

/// An entry of the kernel's routing table.
#[derive(Debug, PartialEq, Eq)]
struct Route {
    network: u128,
    prefix: u32,
    interface: String,
}

/// Maximum length of an interface name: IFNAMSIZ is 16, including the terminating NUL.
const NAME_BYTES_MAX: usize = 15;

/// Validates an interface name.
pub fn parse_name(name: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-:@".contains(c);
    match !name.is_empty() && name.len() <= NAME_BYTES_MAX && name.chars().all(plain) {
        true => Ok(name.to_owned()),
        false => Err("expected an interface name such as eth0; `ip link` lists them".to_owned()),
    }
}

/// Returns the interface through which a packet to this address would leave.
pub fn interface_for(ip: IpAddr) -> Option<String> {
    let (routes, bits, address) = match ip {
        IpAddr::V4(ip) => {
            let text = fs::read_to_string(ROUTES_IPV4).ok()?;
            (text.lines().filter_map(ipv4_route).collect(), 32, u32::from(ip).into())
        }
        IpAddr::V6(ip) => {
            let text = fs::read_to_string(ROUTES_IPV6).ok()?;
            (text.lines().filter_map(ipv6_route).collect(), 128, u128::from(ip))
        }
    };
    best(routes, bits, address)
}

/// Chooses the longest-prefix route that matches the address.
fn best(routes: Vec<Route>, bits: u32, address: u128) -> Option<String> {
    let head = |value: u128, prefix: u32| value.checked_shr(bits - prefix).unwrap_or(0);
    let fitting = routes.into_iter().filter(|route| {
        route.prefix <= bits && head(route.network, route.prefix) == head(address, route.prefix)
    });
    // Skip `lo`: it routes this machine's own addresses, which may include a virtual IP.
    let fitting = fitting.filter(|route| route.interface != "lo");
    let best = fitting.reduce(|best, route| if route.prefix > best.prefix { route } else { best });
    Some(best?.interface)
}

/// Parses `eth0 0000000A 00000000 0001 0 0 0 00FFFFFF …`, whose numbers are in host byte order.
fn ipv4_route(line: &str) -> Option<Route> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let number = |at: usize| u32::from_str_radix(fields.get(at)?, 16).ok();
    let address = |at| Some(Ipv4Addr::from(number(at)?.to_ne_bytes()));
    Some(Route {
        network: u32::from(address(1)?).into(),
        prefix: number(7)?.count_ones(),
        interface: (*fields.first()?).to_owned(),
    })
}

/// Parses `fd00…0000 40 0000…0000 00 … eth0`: destination, prefix length, and the interface in the
/// last field.
fn ipv6_route(line: &str) -> Option<Route> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let network = u128::from_str_radix(fields.first()?, 16).ok()?;
    let prefix = u32::from_str_radix(fields.get(1)?, 16).ok()?;
    // Skip host routes: they belong to a node's own address or to a virtual IP.
    (prefix < 128 && !Ipv6Addr::from(network).is_multicast()).then_some(Route {
        network,
        prefix,
        interface: (*fields.last()?).to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const IPV4: &str = "\
Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth1\t00000000\t0100000A\t0003\t0\t0\t0\t00000000\t0\t0\t0
eth0\t0002000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0
";

    const IPV6: &str = "\
fd000000000000000000000000000000 40 00000000000000000000000000000000 00 00000000000000000000000000000000 00000100 00000001 00000000 00000001     eth0
00000000000000000000000000000000 00 00000000000000000000000000000000 00 00000000000000000000000000000000 ffffffff 00000001 00000000 00200200       lo
fd000000000000000000000000000050 80 00000000000000000000000000000000 00 00000000000000000000000000000000 00000000 00000002 00000000 80200001     eth9
";

    fn ipv4(ip: &str) -> Option<String> {
        let ip: Ipv4Addr = ip.parse().unwrap();
        let routes = IPV4.lines().filter_map(ipv4_route).collect();
        best(routes, 32, u32::from(ip).into())
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn the_longest_prefix_wins() {
        assert_eq!(ipv4("10.0.2.50").as_deref(), Some("eth0"));
        assert_eq!(ipv4("192.0.2.50").as_deref(), Some("eth1"));
    }

    #[test]
    fn ipv6_has_routes_of_its_own() {
        let find = |ip: &str| {
            let ip: Ipv6Addr = ip.parse().unwrap();
            best(IPV6.lines().filter_map(ipv6_route).collect(), 128, ip.into())
        };
        assert_eq!(find("fd00::50").as_deref(), Some("eth0"));
        assert_eq!(find("2001:db8::1"), None);
    }
}
