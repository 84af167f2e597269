//! Mail addresses (RFC 5321 §4.1.2, RFC 6531 for UTF-8).
//!
//! There are two grammars. `parse` follows the RFCs strictly, and is for local addresses and
//! addresses that Mailrook generates. `parse_lenient` also accepts what remote systems use in
//! practice: `a..b@phone.example`, `a@mail_out.example.org`, or a 90-octet VERP sender. Values from
//! either round-trip through their printed form, and [`Address::is_strictly_valid`] distinguishes
//! them.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Prefix of the temporary address under which a removed account is restored.
pub const RESTORE_STAGING_PREFIX: &str = "restoring-";

/// Domain name in lower case, internationalised labels as A-labels (`xn--…`), so that equal domains are equal values.
/// Address literals (`[192.0.2.1]`) are kept with their brackets.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String", into = "String")]
pub struct Domain(Box<str>);

/// Part of an address before the `@`, unquoted, in its original case. Only the domain's owner may
/// interpret it (RFC 5321 §2.4).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct LocalPart(Box<str>);

/// Mail address: `local-part@domain`.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String", into = "String")]
pub struct Address {
    /// Part before the `@`.
    pub local: LocalPart,
    /// Part after the `@`.
    pub domain: Domain,
}

/// Envelope sender, to which bounces are sent, or the null sender `<>` (RFC 5321 §3.6.3).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReversePath {
    /// `<>`
    Null,
    /// `<local-part@domain>`
    Address(Address),
}

/// Error for an invalid address.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AddressError {
    /// There is no `@` outside quotes.
    #[error("an address must have the form local-part@domain")]
    NoAt,
    /// The local part is empty or too long.
    #[error("the local part must be 1 to {0} bytes long")]
    LocalPartLength(usize),
    /// The local part is neither a dot-string nor a quoted string.
    #[error("the local part is neither a dot-atom nor a well-formed quoted string")]
    BadLocalPart,
    /// The domain is neither a host name nor an address literal.
    #[error("{0:?} is not a valid domain name")]
    BadDomain(String),
}

impl Domain {
    /// Maximum length of a domain name (RFC 1035 §2.3.4).
    const LEN_MAX: usize = 253;

    /// Parses a domain name or address literal with the strict grammar.
    pub fn parse(text: &str) -> Result<Domain, AddressError> {
        Domain::read(text, |text| idna::domain_to_ascii_strict(text).ok())
    }

    /// Parses a remote domain, allowing underscores, and hyphens where RFC 5891 §4.2.3.1 forbids
    /// them.
    pub fn parse_lenient(text: &str) -> Result<Domain, AddressError> {
        Domain::read(text, |text| idna::domain_to_ascii(text).ok())
    }

    fn read(text: &str, to_ascii: impl Fn(&str) -> Option<String>) -> Result<Domain, AddressError> {
        let bad = || AddressError::BadDomain(text.chars().take(80).collect());
        // An A-label is never shorter than a quarter of its U-label in UTF-8: longer input cannot become valid.
        if text.len() > 4 * Domain::LEN_MAX {
            return Err(bad());
        }
        if let Some(literal) = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            return Domain::parse_literal(literal).ok_or_else(bad);
        }
        let ascii = to_ascii(text).ok_or_else(bad)?;
        let label_ok = |label: &str| {
            let hyphen_outside = label.starts_with('-') || label.ends_with('-');
            (1..=63).contains(&label.len())
                && !hyphen_outside
                && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
        };
        if ascii.len() > Domain::LEN_MAX || !ascii.split('.').all(label_ok) {
            return Err(bad());
        }
        Ok(Domain(ascii.into()))
    }

    /// Parses an address literal (RFC 5321 §4.1.3).
    fn parse_literal(literal: &str) -> Option<Domain> {
        let lower = literal.to_ascii_lowercase();
        match lower.strip_prefix("ipv6:") {
            Some(v6) => v6
                .parse::<std::net::Ipv6Addr>()
                .ok()
                .map(|ip| Domain(format!("[ipv6:{ip}]").into())),
            None => {
                lower.parse::<std::net::Ipv4Addr>().ok().map(|ip| Domain(format!("[{ip}]").into()))
            }
        }
    }

    /// ASCII form.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// True for an address literal, false for a name.
    pub fn is_literal(&self) -> bool {
        self.0.starts_with('[')
    }

    /// True if [`Domain::parse`] accepts this domain.
    pub fn is_strictly_valid(&self) -> bool {
        Domain::parse(&self.0).is_ok()
    }
}

impl LocalPart {
    /// Maximum length that every MTA must accept (RFC 5321 §4.5.3.1.1), and therefore the limit for
    /// local parts that Mailrook generates.
    const LEN_MAX: usize = 64;

    /// Maximum length of a remote local part. Mailing lists and forwarders embed whole addresses in
    /// it. A local part of this length and a domain still fit in a command line.
    const LENIENT_LEN_MAX: usize = 255;

    /// Parses a local part in wire form (dot-string or quoted string) with the strict grammar.
    pub fn parse(text: &str) -> Result<LocalPart, AddressError> {
        LocalPart::read(text, LocalPart::LEN_MAX, is_dot_string)
    }

    /// Parses a remote local part. It may exceed 64 octets (RFC 5321 §4.5.3.1 states only what must
    /// be accepted) and have leading, trailing or consecutive dots, as used by Japanese mobile
    /// carriers.
    pub fn parse_lenient(text: &str) -> Result<LocalPart, AddressError> {
        LocalPart::read(text, LocalPart::LENIENT_LEN_MAX, |text| {
            text.chars().all(|c| c == '.' || is_atext(c))
        })
    }

    fn read(
        text: &str,
        len_max: usize,
        is_bare: impl Fn(&str) -> bool,
    ) -> Result<LocalPart, AddressError> {
        let value = match text.strip_prefix('"') {
            Some(rest) => unquote(rest).ok_or(AddressError::BadLocalPart)?,
            None if is_bare(text) || text.is_empty() => text.to_owned(),
            None => return Err(AddressError::BadLocalPart),
        };
        if value.is_empty() || value.len() > len_max {
            return Err(AddressError::LocalPartLength(len_max));
        }
        Ok(LocalPart(value.into()))
    }

    /// True if [`LocalPart::parse`] accepts the printed form.
    pub fn is_strictly_valid(&self) -> bool {
        self.0.len() <= LocalPart::LEN_MAX
    }

    /// True if a character is unassigned or for private use. A later version of Unicode may give an
    /// unassigned one a lower case, which would change the address's key in the directory.
    pub fn has_unassigned_character(&self) -> bool {
        !self.0.chars().all(unicode_normalization::char::is_public_assigned)
    }

    /// Value without quotes.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Splits around the ASCII character at this offset. Neither half may be empty.
    pub(crate) fn split_around(&self, at: usize) -> Option<(LocalPart, &str)> {
        let (user, detail) = (self.0.get(..at)?, self.0.get(at + 1..)?);
        (!user.is_empty() && !detail.is_empty()).then(|| (LocalPart(user.into()), detail))
    }

    /// Returns the character before `detail`, if this local part ends with it.
    pub fn delimiter_before(&self, detail: &str) -> Option<char> {
        self.0.strip_suffix(detail)?.chars().next_back()
    }

    /// Returns the lower-case form, by which local parts are compared in hosted domains.
    #[must_use]
    pub fn to_lowercase(&self) -> LocalPart {
        LocalPart(self.0.to_lowercase().into())
    }
}

/// Reads the inside of a quoted string and its closing quote (RFC 5321 §4.1.2, `Quoted-string`).
fn unquote(rest: &str) -> Option<String> {
    let mut value = String::with_capacity(rest.len());
    let mut chars = rest.chars();
    loop {
        match chars.next()? {
            '"' => return chars.as_str().is_empty().then_some(value),
            '\\' => match chars.next()? {
                c @ ' '..='~' => value.push(c),
                _ => return None,
            },
            c if c.is_control() => return None,
            c => value.push(c),
        }
    }
}

/// True for a `Dot-string` (RFC 5321 §4.1.2), allowing UTF-8 (RFC 6531 §3.3).
fn is_dot_string(text: &str) -> bool {
    let mut in_atom = false;
    for c in text.chars() {
        in_atom = match c {
            '.' if in_atom => false,
            c if is_atext(c) => true,
            _ => return false,
        };
    }
    in_atom
}

fn is_atext(c: char) -> bool {
    c.is_ascii_alphanumeric()
        || "!#$%&'*+-/=?^_`{|}~".contains(c)
        || (!c.is_ascii() && !c.is_control())
}

impl Address {
    /// Parses `local-part@domain`, without angle brackets, with the strict grammar.
    pub fn parse(text: &str) -> Result<Address, AddressError> {
        let (local, domain) = split_at_sign(text)?;
        Ok(Address { local: LocalPart::parse(local)?, domain: Domain::parse(domain)? })
    }

    /// Parses a remote address; see [`LocalPart::parse_lenient`] and [`Domain::parse_lenient`].
    pub fn parse_lenient(text: &str) -> Result<Address, AddressError> {
        let (local, domain) = split_at_sign(text)?;
        Ok(Address {
            local: LocalPart::parse_lenient(local)?,
            domain: Domain::parse_lenient(domain)?,
        })
    }

    /// True if [`Address::parse`] accepts the printed form. Older versions without the lenient
    /// grammar can read only such addresses.
    pub fn is_strictly_valid(&self) -> bool {
        self.local.is_strictly_valid() && self.domain.is_strictly_valid()
    }

    /// Lowercases the local part, giving the address's key in the directory.
    #[must_use]
    pub fn to_lowercase(&self) -> Address {
        Address { local: self.local.to_lowercase(), domain: self.domain.clone() }
    }
}

/// Splits at the last `@`, because a quoted local part may contain one but a domain cannot.
fn split_at_sign(text: &str) -> Result<(&str, &str), AddressError> {
    text.rsplit_once('@').ok_or(AddressError::NoAt)
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for LocalPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if is_dot_string(&self.0) {
            return f.write_str(&self.0);
        }
        f.write_str("\"")?;
        for c in self.0.chars() {
            if matches!(c, '"' | '\\') {
                f.write_str("\\")?;
            }
            write!(f, "{c}")?;
        }
        f.write_str("\"")
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.local, self.domain)
    }
}

/// Adds angle brackets, as in `Return-Path` and `MAIL FROM`.
impl fmt::Display for ReversePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReversePath::Null => f.write_str("<>"),
            ReversePath::Address(address) => write!(f, "<{address}>"),
        }
    }
}

macro_rules! as_string {
    ($name:ident) => {
        impl TryFrom<String> for $name {
            type Error = AddressError;
            /// Parses stored and transmitted values leniently, because they may be remote
            /// addresses.
            fn try_from(text: String) -> Result<$name, AddressError> {
                $name::parse_lenient(&text)
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> String {
                value.to_string()
            }
        }
    };
}

as_string!(Domain);
as_string!(LocalPart);
as_string!(Address);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Stored keys of addresses, threads and search terms depend on case mapping. Before raising this
    /// version, check that the mapping changes only for characters that were unassigned.
    #[test]
    fn unicode_version_is_pinned() {
        assert_eq!(char::UNICODE_VERSION, (18, 0, 0));
        assert_eq!(unicode_normalization::UNICODE_VERSION, char::UNICODE_VERSION);
    }

    #[test]
    fn reads_what_the_rfc_permits() {
        for (text, printed) in [
            ("user@example.test", "user@example.test"),
            ("User+Tag@EXAMPLE.Test", "User+Tag@example.test"),
            ("\"a b\"@example.test", "\"a b\"@example.test"),
            ("\"plain\"@example.test", "plain@example.test"),
            ("\"a@b\"@example.test", "\"a@b\"@example.test"),
            ("jürgen@bücher.example", "jürgen@xn--bcher-kva.example"),
            ("user@[192.0.2.1]", "user@[192.0.2.1]"),
            ("user@[IPv6:2001:db8::1]", "user@[ipv6:2001:db8::1]"),
        ] {
            assert_eq!(
                Address::parse(text).map(|a| a.to_string()).as_deref(),
                Ok(printed),
                "{text}"
            );
        }
    }

    #[test]
    fn refuses_the_rest() {
        for text in [
            "",
            "@",
            "user",
            "user@",
            "@example.test",
            "a..b@example.test",
            ".a@example.test",
            "a b@example.test",
            "user@exa mple.test",
            "user@-example.test",
            "user@example..test",
            "user@[300.0.0.1]",
            "\"open@example.test",
            "\"a\"b@example.test",
            "a\r\nb@example.test",
            "\"a\r\"@example.test",
        ] {
            assert!(Address::parse(text).is_err(), "{text:?} was accepted");
        }
        assert!(Address::parse(&format!("{}@example.test", "x".repeat(65))).is_err());
        assert!(Address::parse(&format!("x@{}", "a.".repeat(200))).is_err());
    }

    #[test]
    fn takes_what_others_use() {
        let long = format!("{}@example.test", "x".repeat(200));
        for (text, printed) in [
            ("a..b@phone.test", "\"a..b\"@phone.test"),
            ("a.@phone.test", "\"a.\"@phone.test"),
            ("a@mail_out.example.test", "a@mail_out.example.test"),
            ("a@My--Shop.example.test", "a@my--shop.example.test"),
            ("a@xn--bcher-kva.example", "a@xn--bcher-kva.example"),
            (long.as_str(), long.as_str()),
        ] {
            let address = Address::parse_lenient(text).unwrap();
            assert_eq!(address.to_string(), printed);
            assert_eq!(Address::parse_lenient(printed).as_ref(), Ok(&address));
            assert_eq!(Address::try_from(printed.to_owned()).as_ref(), Ok(&address));
            assert_eq!(address.is_strictly_valid(), Address::parse(printed).is_ok(), "{text}");
        }
        for text in [
            "",
            "a",
            "@example.test",
            "a b@example.test",
            "a<b@example.test",
            "a@exa mple.test",
            "a@example..test",
            "a@-example.test",
            "a@example.test>",
            "a@[300.0.0.1]",
            "a\r\nb@example.test",
        ] {
            assert!(Address::parse_lenient(text).is_err(), "{text:?} was taken");
        }
        assert!(Address::parse_lenient(&format!("{}@example.test", "x".repeat(256))).is_err());
    }

    proptest! {
        #[test]
        fn prints_what_it_reads_back(text in "\\PC{0,40}@[a-z\\[\\]0-9._:-]{0,20}") {
            if let Ok(address) = Address::parse(&text) {
                prop_assert!(address.is_strictly_valid());
                prop_assert_eq!(Address::parse(&address.to_string()), Ok(address));
            }
            if let Ok(address) = Address::parse_lenient(&text) {
                prop_assert_eq!(address.is_strictly_valid(), Address::parse(&address.to_string()).is_ok());
                prop_assert_eq!(Address::parse_lenient(&address.to_string()), Ok(address));
            }
        }
    }
}
