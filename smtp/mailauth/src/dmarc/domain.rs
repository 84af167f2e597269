//! Finds organisational domains using the Public Suffix List.
//!
//! DMARC itself uses the DNS tree walk (`tree_walk`). The list needs no lookups and covers domains
//! that publish no record, so it is used for reputation and for checking the names that a message
//! displays.

use mailrook_dns::DnsName;

/// Registered domain below a public suffix such as `org` or `co.uk`. A public suffix is its own organisational domain.
pub fn organisational_domain(name: &DnsName) -> DnsName {
    let registered = psl::domain_str(name.as_str());
    registered
        .and_then(|registered| DnsName::parse(registered).ok())
        .unwrap_or_else(|| name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn below_the_public_suffix() {
        for (name, organisation) in [
            ("example.org", "example.org"),
            ("a.b.example.org", "example.org"),
            ("a.b.example.co.uk", "example.co.uk"),
            ("co.uk", "co.uk"),
            ("a.b.xn--55qx5d.cn", "b.xn--55qx5d.cn"),
            ("a.b.unknown-suffix", "b.unknown-suffix"),
            ("org", "org"),
        ] {
            let name = DnsName::parse(name).unwrap();
            assert_eq!(organisational_domain(&name).as_str(), organisation);
        }
    }
}
