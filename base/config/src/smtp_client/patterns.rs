//! Patterns for the addresses and domains in a client's rights.

use std::fmt;

use mailrook_types::{Address, AddressPattern, Domain};
use serde::{Serialize, Serializer};

/// Address pattern, or the wildcard `*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientPattern {
    /// All addresses.
    Any,
    /// An address, a domain or its subdomains.
    Named(AddressPattern),
}

/// Domain that may sign a client's mail, or all subdomains of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SigningDomain(AddressPattern);

impl ClientPattern {
    /// Parses a pattern as the configuration writes it.
    pub fn parse(text: &str) -> Result<ClientPattern, String> {
        match text {
            "*" => Ok(ClientPattern::Any),
            _ => AddressPattern::parse(text).map(ClientPattern::Named),
        }
    }

    /// True if this is the wildcard, equals `other`, or matches its only address.
    pub fn includes(&self, other: &ClientPattern) -> bool {
        match (self.named(), other.named()) {
            (None, _) => true,
            (Some(wide), Some(AddressPattern::Address(address))) => wide.matches(address),
            _ => self == other,
        }
    }

    /// Returns the pattern, unless it is the wildcard.
    pub fn named(&self) -> Option<&AddressPattern> {
        match self {
            ClientPattern::Any => None,
            ClientPattern::Named(pattern) => Some(pattern),
        }
    }
}

impl SigningDomain {
    pub(super) fn parse(text: &str) -> Result<SigningDomain, String> {
        let name = text.strip_prefix('@').unwrap_or(text);
        let pattern = AddressPattern::parse(&format!("@{name}"));
        pattern.map(SigningDomain).map_err(|_| {
            format!("{text:?} is not a domain; use \"example.org\" or \"*.example.org\"")
        })
    }

    /// Returns the domain, or the subdomains, of an address pattern.
    pub fn of(pattern: &AddressPattern) -> SigningDomain {
        SigningDomain(match pattern {
            AddressPattern::Address(address) => AddressPattern::Domain(address.domain.clone()),
            AddressPattern::Domain(_) | AddressPattern::Subdomains(_) => pattern.clone(),
        })
    }

    /// Returns the domain, without a leading `*.`.
    pub fn domain(&self) -> &Domain {
        match &self.0 {
            AddressPattern::Address(address) => &address.domain,
            AddressPattern::Domain(domain) | AddressPattern::Subdomains(domain) => domain,
        }
    }

    /// True if the address is in the domain.
    pub fn contains(&self, address: &Address) -> bool {
        self.0.matches(address)
    }
}

impl fmt::Display for ClientPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientPattern::Any => f.write_str("*"),
            ClientPattern::Named(pattern) => write!(f, "{pattern}"),
        }
    }
}

impl Serialize for ClientPattern {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Serialize for SigningDomain {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0.to_string().trim_start_matches('@'))
    }
}
