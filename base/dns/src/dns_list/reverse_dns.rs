//! Forward-confirmed reverse DNS (RFC 8601 §2.7.3, "iprev").

use std::net::IpAddr;

use crate::{
    DnsName,
    resolve::{LookupError, QueryType, Resolve},
};

/// Maximum number of PTR names checked per address.
pub const NAMES_MAX: usize = 5;

/// Reverse DNS result of an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReverseDnsStatus {
    /// The PTR name resolves back to the address.
    Confirmed(DnsName),
    /// The PTR name does not resolve back to the address.
    Unconfirmed(DnsName),
    /// The address has no PTR record.
    NoName,
    /// A lookup failed.
    LookupFailed(LookupError),
}

/// Reversed form of `address` below `zone`: IPv4 by bytes, IPv6 by nibbles (RFC 5782 §2.1, §2.4).
pub fn reverse_query_name(address: IpAddr, zone: &str) -> String {
    match address.to_canonical() {
        IpAddr::V4(v4) => {
            let [a, b, c, d] = v4.octets();
            format!("{d}.{c}.{b}.{a}.{zone}")
        }
        IpAddr::V6(v6) => {
            let nibbles = v6.octets().into_iter().rev();
            let nibbles = nibbles.map(|byte| format!("{:x}.{:x}.", byte & 15, byte >> 4));
            nibbles.collect::<String>() + zone
        }
    }
}

/// Looks up the PTR name of an address and checks that it resolves back to the address.
pub async fn check_reverse_dns(resolver: &dyn Resolve, address: IpAddr) -> ReverseDnsStatus {
    let address = address.to_canonical();
    let (zone, kind) = match address {
        IpAddr::V4(_) => ("in-addr.arpa", QueryType::A),
        IpAddr::V6(_) => ("ip6.arpa", QueryType::Aaaa),
    };
    let Ok(query) = DnsName::parse(&reverse_query_name(address, zone)) else {
        return ReverseDnsStatus::NoName;
    };
    let answer = match resolver.lookup(&query, QueryType::Ptr).await {
        Ok(answer) => answer,
        Err(error) if error.is_not_found() => return ReverseDnsStatus::NoName,
        Err(error) => return ReverseDnsStatus::LookupFailed(error),
    };
    let mut unknown = None;
    for name in answer.names().take(NAMES_MAX).filter(|name| !name.is_root()) {
        match resolver.lookup(name, kind).await {
            Ok(found) if found.addresses().any(|ip| ip == address) => {
                return ReverseDnsStatus::Confirmed(name.clone());
            }
            Err(error) if !error.is_not_found() => unknown = Some(error),
            _ => {}
        }
    }
    match (unknown, answer.names().find(|name| !name.is_root())) {
        (Some(error), _) => ReverseDnsStatus::LookupFailed(error),
        (None, Some(name)) => ReverseDnsStatus::Unconfirmed(name.clone()),
        (None, None) => ReverseDnsStatus::NoName,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_reversed() {
        // RFC 5782 §2.4
        let query =
            reverse_query_name("2001:db8:1:2:3:4:567:89ab".parse().unwrap(), "ugly.example.com");
        let nibbles = "b.a.9.8.7.6.5.0.4.0.0.0.3.0.0.0.2.0.0.0.1.0.0.0.8.b.d.0.1.0.0.2";
        assert_eq!(query, format!("{nibbles}.ugly.example.com"));
    }
}
