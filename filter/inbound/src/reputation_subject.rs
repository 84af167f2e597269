//! Identities that have a reputation: an authenticated domain, or else the client's network.

use std::net::IpAddr;

use mailrook_dns::DnsName;

use crate::rule::content::is_known_free_provider;

/// Domain or network whose reputation is tracked.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ReputationSubject {
    /// Domain that authenticates the message.
    Domain(DnsName),
    /// Network of the client.
    Network(IpAddr),
}

impl ReputationSubject {
    /// Returns the subjects of a message from its responsible domain and client. A free provider's
    /// mail has none, because its users have nothing in common.
    pub(crate) fn all_of(
        domain: Option<DnsName>,
        client: Option<IpAddr>,
    ) -> Vec<ReputationSubject> {
        if domain.as_ref().is_some_and(|domain| is_known_free_provider(domain.as_str())) {
            return Vec::new();
        }
        let network = client.map(ReputationSubject::network_of);
        domain.map(ReputationSubject::Domain).into_iter().chain(network).collect()
    }

    /// Returns the network of an address: the /24 for IPv4, the /64 for IPv6. Retries often come
    /// from another host of the same pool.
    pub fn network_of(address: IpAddr) -> ReputationSubject {
        ReputationSubject::Network(match address.to_canonical() {
            IpAddr::V4(v4) => {
                let [a, b, c, _] = v4.octets();
                IpAddr::from([a, b, c, 0])
            }
            IpAddr::V6(v6) => {
                let [a, b, c, d, ..] = v6.segments();
                IpAddr::from([a, b, c, d, 0, 0, 0, 0])
            }
        })
    }

    /// Returns the domain or network as text, for use in a table key.
    pub(crate) fn to_key_text(&self) -> String {
        match self {
            ReputationSubject::Domain(domain) => format!("domain {domain}"),
            ReputationSubject::Network(network) => format!("network {network}"),
        }
    }
}

/// Hashes a key for the cluster-wide tables. Hashing hides who wrote to whom, and 16 bytes make
/// collisions negligible.
pub(crate) fn table_key(context: &str, state: &[&str]) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new_derive_key(context);
    for part in state {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part.as_bytes());
    }
    let mut key = [0; 16];
    hasher.finalize_xof().fill(&mut key);
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_are_one() {
        let of = |text: &str| ReputationSubject::network_of(text.parse().unwrap());
        assert_eq!(of("192.0.2.7"), of("::ffff:192.0.2.200"));
        assert_ne!(of("192.0.2.7"), of("192.0.3.7"));
        assert_eq!(of("2001:db8:0:1::7"), of("2001:db8:0:1:ffff::"));
        assert_ne!(of("2001:db8:0:1::7"), of("2001:db8:0:2::7"));
    }

    #[test]
    fn parts_cannot_run_together() {
        assert_ne!(table_key("x", &["ab", "c"]), table_key("x", &["a", "bc"]));
        assert_ne!(table_key("x", &["a"]), table_key("y", &["a"]));
    }
}
