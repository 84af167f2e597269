//! Address patterns for configuration rules.

use std::fmt;

use crate::{Address, Domain};

/// Set of addresses that a rule applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddressPattern {
    /// `user@example.org`, matched case-insensitively.
    Address(Address),
    /// `@example.org`: all addresses in a domain.
    Domain(Domain),
    /// `@*.example.org`: all addresses in its subdomains.
    Subdomains(Domain),
}

/// Replacement for an address that a rewrite rule matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RewriteTarget {
    /// `user@example.org`
    Address(Address),
    /// `@example.org`: replaces the domain and keeps the local part.
    Domain(Domain),
}

impl AddressPattern {
    /// Parses the syntax of the configuration file.
    ///
    /// # Errors
    /// Returns a message that shows the valid forms.
    pub fn parse(text: &str) -> Result<AddressPattern, String> {
        let wrong = || {
            format!(
                "{text:?} is not an address pattern; use \"user@example.org\", \"@example.org\" \
                 for a whole domain, or \"@*.example.org\" for its subdomains"
            )
        };
        let domain = |name: &str| Domain::parse(name).map_err(|_| wrong());
        match text.strip_prefix('@') {
            Some(name) => match name.strip_prefix("*.") {
                Some(name) => Ok(AddressPattern::Subdomains(domain(name)?)),
                None => Ok(AddressPattern::Domain(domain(name)?)),
            },
            // `*` is a valid local part, but was almost certainly meant as a wildcard.
            None if text.starts_with("*@") => Err(wrong()),
            None => Address::parse(text).map(AddressPattern::Address).map_err(|_| wrong()),
        }
    }

    /// True if the address belongs to the set.
    pub fn matches(&self, address: &Address) -> bool {
        match self {
            AddressPattern::Address(written) => written.to_lowercase() == address.to_lowercase(),
            AddressPattern::Domain(domain) => *domain == address.domain,
            AddressPattern::Subdomains(domain) => {
                let above = address.domain.as_str().strip_suffix(domain.as_str());
                above.is_some_and(|labels| labels.ends_with('.'))
            }
        }
    }
}

impl RewriteTarget {
    /// Parses the syntax of the configuration file.
    ///
    /// # Errors
    /// Returns a message that shows the valid forms.
    pub fn parse(text: &str) -> Result<RewriteTarget, String> {
        let parsed = match text.strip_prefix('@') {
            Some(name) => Domain::parse(name).map(RewriteTarget::Domain),
            None => Address::parse(text).map(RewriteTarget::Address),
        };
        parsed.map_err(|_| {
            format!("{text:?} is not a rewrite target; use \"user@example.org\", or \"@example.org\" to \
             keep the local part")
        })
    }

    /// Rewritten form of `address`.
    #[must_use]
    pub fn apply_to(&self, address: &Address) -> Address {
        match self {
            RewriteTarget::Address(rewritten) => rewritten.clone(),
            RewriteTarget::Domain(domain) => {
                Address { local: address.local.clone(), domain: domain.clone() }
            }
        }
    }
}

impl fmt::Display for AddressPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AddressPattern::Address(address) => write!(f, "{address}"),
            AddressPattern::Domain(domain) => write!(f, "@{domain}"),
            AddressPattern::Subdomains(domain) => write!(f, "@*.{domain}"),
        }
    }
}

impl fmt::Display for RewriteTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RewriteTarget::Address(address) => write!(f, "{address}"),
            RewriteTarget::Domain(domain) => write!(f, "@{domain}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_names_nothing_is_refused() {
        for text in ["", "@", "example.org", "@*", "*@example.org", "a@b@", "@a b"] {
            assert!(AddressPattern::parse(text).is_err(), "{text:?}");
        }
        assert!(RewriteTarget::parse("@*.example.org").is_err());
        for text in ["a@b.test", "@b.test", "@*.b.test"] {
            assert_eq!(AddressPattern::parse(text).unwrap().to_string(), text);
        }
    }
}
