//! Domain names in lookup form: ASCII, lower case, without the trailing dot.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Domain name. Labels may have underscores (`_25._tcp`); internationalised ones are A-labels. Only
/// [`DnsName::parse_printable`] accepts characters that host names cannot have.
/// The empty name is the root, which a null MX points to (RFC 7505).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct DnsName(Box<str>);

/// Error for an invalid domain name.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0:?} is not a valid domain name")]
pub struct DnsNameError(String);

impl DnsName {
    /// Maximum length of a name in text form (RFC 1035 §2.3.4).
    const LEN_MAX: usize = 253;
    /// Maximum label length (RFC 1035 §2.3.4).
    const LABEL_LEN_MAX: usize = 63;

    /// The root, `.`.
    pub fn root() -> DnsName {
        DnsName("".into())
    }

    /// Parses a name, with or without the final dot.
    pub fn parse(text: &str) -> Result<DnsName, DnsNameError> {
        DnsName::parse_with(text, |octet| {
            octet.is_ascii_alphanumeric() || matches!(octet, b'-' | b'_' | b'/')
        })
    }

    /// Parses a name that need not be a host name: labels may contain any printable character
    /// (RFC 2181 §11), as in `*` or the local part of an address.
    pub fn parse_printable(text: &str) -> Result<DnsName, DnsNameError> {
        DnsName::parse_with(text, |octet| matches!(octet, b' '..=b'~'))
    }

    fn parse_with(text: &str, is_allowed: impl Fn(u8) -> bool) -> Result<DnsName, DnsNameError> {
        let bad = || DnsNameError(text.chars().take(80).collect());
        // An A-label is never shorter than a quarter of its U-label in UTF-8.
        if text.len() > 4 * DnsName::LEN_MAX {
            return Err(bad());
        }
        let lower = match text.is_ascii() {
            true => text.to_ascii_lowercase(),
            false => idna::domain_to_ascii(text).map_err(|_| bad())?,
        };
        // Strip the dot after IDNA mapping, because other scripts have their own dot characters.
        let lower = lower.strip_suffix('.').unwrap_or(&lower);
        let is_label = |label: &str| {
            (1..=DnsName::LABEL_LEN_MAX).contains(&label.len()) && label.bytes().all(&is_allowed)
        };
        if lower.len() > DnsName::LEN_MAX || !lower.split('.').all(is_label) {
            return Err(bad());
        }
        Ok(DnsName(lower.into()))
    }

    /// Prepends labels, such as `_mta-sts`.
    pub fn with_prefix(&self, prefix: &str) -> Result<DnsName, DnsNameError> {
        DnsName::parse(&format!("{prefix}.{}", self.0))
    }

    /// ASCII form, without the final dot.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// True for the root.
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// True if this is `domain` or one of its subdomains.
    pub fn is_within(&self, domain: &DnsName) -> bool {
        let before = self.0.strip_suffix(&*domain.0);
        before.is_some_and(|before| before.is_empty() || before.ends_with('.'))
    }

    /// Name without its first label; `None` if that would be the root.
    pub fn parent(&self) -> Option<DnsName> {
        let (_, rest) = self.0.split_once('.')?;
        Some(DnsName(rest.into()))
    }
}

impl fmt::Display for DnsName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_root() { "." } else { &self.0 })
    }
}

impl TryFrom<String> for DnsName {
    type Error = DnsNameError;

    fn try_from(text: String) -> Result<DnsName, DnsNameError> {
        DnsName::parse(&text)
    }
}

impl From<DnsName> for String {
    fn from(name: DnsName) -> String {
        name.0.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_names_are_equal_values() {
        let name = |text: &str| DnsName::parse(text).unwrap();
        assert_eq!(name("MX.Example.ORG."), name("mx.example.org"));
        assert_eq!(name("bücher.example").as_str(), "xn--bcher-kva.example");
        assert_eq!(name("example\u{3002}org\u{3002}"), name("example.org"));
        let tlsa = name("mx.example.org").with_prefix("_25._tcp").unwrap();
        assert_eq!(tlsa.as_str(), "_25._tcp.mx.example.org");
        assert_eq!(tlsa.parent(), Some(name("_tcp.mx.example.org")));
    }

    /// RFC 2181 §11: labels may have any octet.
    #[test]
    fn names_that_are_asked_for_need_not_be_hosts() {
        for text in ["[192.0.2.9]._ehlo.test", "a+b=c._spf.test", "*.test", "a b.test"] {
            assert_eq!(DnsName::parse_printable(text).unwrap().as_str(), text);
            assert!(DnsName::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn what_cannot_be_asked_is_no_name() {
        let long = "a".repeat(64);
        let total = "a.".repeat(130);
        for text in ["", ".", "a..b", ".a", "a b", "[192.0.2.1]", "a\0", &long, &total] {
            assert!(DnsName::parse(text).is_err(), "{text:?}");
        }
        for text in ["", ".", "a..b", ".a", "a\0", &long, &total] {
            assert!(DnsName::parse_printable(text).is_err(), "{text:?}");
        }
    }
}
