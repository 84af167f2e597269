//! SPF record grammar (RFC 7208 §12). One error makes the whole record invalid (§4.6).

use std::net::{Ipv4Addr, Ipv6Addr};

use super::{SpfResult, macro_string::MacroString};

/// SPF record.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SpfRecord {
    pub(super) directives: Vec<Directive>,
    pub(super) redirect: Option<MacroString>,
    /// The record has an explanation (`exp=`), which is never fetched.
    pub(super) has_explanation: bool,
}

/// SPF directive: a mechanism, and the result if it matches.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Directive {
    pub(super) result: SpfResult,
    pub(super) mechanism: Mechanism,
}

/// SPF mechanism. Without an argument it refers to the record's own domain.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Mechanism {
    All,
    Include(MacroString),
    A(Option<MacroString>, PrefixLengths),
    Mx(Option<MacroString>, PrefixLengths),
    Ptr(Option<MacroString>),
    Ip4(Ipv4Addr, u8),
    Ip6(Ipv6Addr, u8),
    Exists(MacroString),
}

/// Prefix lengths for IPv4 and IPv6 addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PrefixLengths {
    pub(super) v4: u8,
    pub(super) v6: u8,
}

/// Term that makes a record invalid.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InvalidTerm(pub(super) Box<str>);

impl SpfRecord {
    /// True if a text is an SPF record, valid or not (RFC 7208 §4.5).
    pub(super) fn is_spf_record(text: &[u8]) -> bool {
        const VERSION: &[u8] = b"v=spf1";
        let (version, rest) = text.split_at(text.len().min(VERSION.len()));
        version.eq_ignore_ascii_case(VERSION) && matches!(rest, [] | [b' ', ..])
    }

    /// Parses a record.
    pub(super) fn parse(text: &[u8]) -> Result<SpfRecord, InvalidTerm> {
        let text =
            std::str::from_utf8(text).map_err(|_| InvalidTerm("a non-ASCII octet".into()))?;
        let mut record =
            SpfRecord { directives: Vec::new(), redirect: None, has_explanation: false };
        let terms = text.split(' ').filter(|term| !term.is_empty()).skip(1);
        for term in terms {
            record.parse_term(term).ok_or_else(|| InvalidTerm(term.chars().take(80).collect()))?;
        }
        Ok(record)
    }

    fn parse_term(&mut self, term: &str) -> Option<()> {
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        let (name, rest) = term.split_at(term.find(|c| !is_name(c)).unwrap_or(term.len()));
        let Some(value) = rest.strip_prefix('=') else {
            self.directives.push(Directive::parse(term)?);
            return Some(());
        };
        name.starts_with(|c: char| c.is_ascii_alphabetic()).then_some(())?;
        // RFC 7208 §6: `redirect` and `exp` may occur once, and well-formed unknown modifiers are ignored.
        let is_first = match name.to_ascii_lowercase().as_str() {
            "redirect" => {
                let target = MacroString::parse_domain_spec(value)?;
                self.redirect.replace(target).is_none()
            }
            "exp" => {
                MacroString::parse_domain_spec(value)?;
                !std::mem::replace(&mut self.has_explanation, true)
            }
            _ => MacroString::parse(value).is_some(),
        };
        is_first.then_some(())
    }
}

impl Directive {
    fn parse(term: &str) -> Option<Directive> {
        let (result, term) = match term.as_bytes().first()? {
            b'+' => (SpfResult::Pass, &term[1..]),
            b'-' => (SpfResult::Fail, &term[1..]),
            b'~' => (SpfResult::SoftFail, &term[1..]),
            b'?' => (SpfResult::Neutral, &term[1..]),
            _ => (SpfResult::Pass, term),
        };
        let mechanism = Mechanism::parse(term)?;
        Some(Directive { result, mechanism })
    }
}

impl Mechanism {
    fn parse(term: &str) -> Option<Mechanism> {
        let end = term.find([':', '/']).unwrap_or(term.len());
        let (name, rest) = term.split_at(end);
        let argument = rest.strip_prefix(':');
        match name.to_ascii_lowercase().as_str() {
            "all" => rest.is_empty().then_some(Mechanism::All),
            "include" => MacroString::parse_domain_spec(argument?).map(Mechanism::Include),
            "exists" => MacroString::parse_domain_spec(argument?).map(Mechanism::Exists),
            "ptr" if rest.is_empty() => Some(Mechanism::Ptr(None)),
            "ptr" => {
                MacroString::parse_domain_spec(argument?).map(|domain| Mechanism::Ptr(Some(domain)))
            }
            "a" => parse_host_argument(rest).map(|(domain, bits)| Mechanism::A(domain, bits)),
            "mx" => parse_host_argument(rest).map(|(domain, bits)| Mechanism::Mx(domain, bits)),
            "ip4" => {
                let (address, bits) = parse_network(argument?, 32)?;
                Some(Mechanism::Ip4(address.parse().ok()?, bits))
            }
            "ip6" => {
                let (address, bits) = parse_network(argument?, 128)?;
                Some(Mechanism::Ip6(address.parse().ok()?, bits))
            }
            _ => None,
        }
    }
}

fn parse_network(text: &str, bits_max: u8) -> Option<(&str, u8)> {
    match text.split_once('/') {
        Some((address, bits)) => Some((address, parse_prefix_length(bits, bits_max)?)),
        None => Some((text, bits_max)),
    }
}

/// Parses `[":" domain-spec] ["/" bits] ["//" bits]`. The domain may contain slashes, but not in its last label.
fn parse_host_argument(text: &str) -> Option<(Option<MacroString>, PrefixLengths)> {
    let mut bits = PrefixLengths { v4: 32, v6: 128 };
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let mut text = text;
    if let Some((before, v6)) = text.rsplit_once("//").filter(|(_, v6)| is_number(v6)) {
        bits.v6 = parse_prefix_length(v6, 128)?;
        text = before;
    }
    if let Some((before, v4)) = text.rsplit_once('/').filter(|(_, v4)| is_number(v4)) {
        bits.v4 = parse_prefix_length(v4, 32)?;
        text = before;
    }
    match text.strip_prefix(':') {
        Some(domain) => Some((Some(MacroString::parse_domain_spec(domain)?), bits)),
        None => text.is_empty().then_some((None, bits)),
    }
}

/// Parses a number without leading zeros.
fn parse_prefix_length(text: &str, bits_max: u8) -> Option<u8> {
    let is_plain =
        text.bytes().all(|byte| byte.is_ascii_digit()) && (text == "0" || !text.starts_with('0'));
    let bits = text.parse().ok().filter(|bits| *bits <= bits_max);
    bits.filter(|_| is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_wrong_anywhere_makes_all_invalid() {
        for (text, is_valid) in [
            ("v=spf1", true),
            ("v=spf1 a mx -all", true),
            ("v=spf1  A:example.org/24//64 ?ALL ", true),
            ("v=spf1 a//64 a/0 mx:%{d1/}/8", true),
            ("v=spf1 a/33", false),
            ("v=spf1 a/08", false),
            ("v=spf1 a//129", false),
            ("v=spf1 a/", false),
            ("v=spf1 a:", false),
            ("v=spf1 a:example.org//", false),
            ("v=spf1 include", false),
            ("v=spf1 all:x.org", false),
            ("v=spf1 ip4:192.0.2.0/24 ip6:2001:db8::/32", true),
            ("v=spf1 ip4:192.0.2/24", false),
            ("v=spf1 ip4:192.0.2.0/", false),
            ("v=spf1 ip6:::ffff:192.0.2.1/129", false),
            ("v=spf1 -all moo", false),
            ("v=spf1 -all moo.cow=any%{d}/thing", true),
            ("v=spf1 -all moo=%x", false),
            ("v=spf1 redirect=a.org redirect=b.org", false),
            ("v=spf1 exp=a.org exp=b.org", false),
            ("v=spf1 a:org-1", false),
            ("v=spf1 a:x.123", false),
        ] {
            assert_eq!(SpfRecord::parse(text.as_bytes()).is_ok(), is_valid, "{text}");
        }
    }
}
