//! SPF macros (RFC 7208 §7).

use std::{borrow::Cow, net::IpAddr};

use mailrook_types::percent_encode;

use crate::limits::SPF_NAME_BYTES_MAX;

/// Text with macros (`macro-string`).
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MacroString(Vec<MacroStringPart>);

#[derive(Debug, PartialEq, Eq)]
enum MacroStringPart {
    Text(Box<str>),
    Macro {
        letter: MacroLetter,
        /// Number of parts to keep from the right; `None` for all.
        parts: Option<usize>,
        reversed: bool,
        delimiters: Box<str>,
        /// True if the value is percent-encoded, which an uppercase macro letter requests.
        escaped: bool,
    },
}

/// Macro letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MacroLetter {
    Sender,
    LocalPart,
    SenderDomain,
    Domain,
    Ip,
    ValidatedName,
    ReverseZone,
    Helo,
}

/// Values of the macros.
pub(super) struct MacroValues<'a> {
    pub(super) client: IpAddr,
    pub(super) local_part: &'a str,
    pub(super) sender_domain: &'a str,
    /// Domain of the current record.
    pub(super) domain: &'a str,
    pub(super) helo: &'a str,
    /// Validated PTR name of the client, if a macro needs it.
    pub(super) name: &'a str,
}

/// Maximum length of an expanded name. Longer names are truncated by removing labels from the left
/// (RFC 7208 §7.3).
const NAME_BYTES_MAX: usize = 253;

impl MacroString {
    /// Parses any text with macros.
    pub(super) fn parse(text: &str) -> Option<MacroString> {
        parse_parts(text).map(MacroString)
    }

    /// Parses a domain (`domain-spec`), which ends with a macro or a top-level label.
    pub(super) fn parse_domain_spec(text: &str) -> Option<MacroString> {
        if text.len() > SPF_NAME_BYTES_MAX {
            return None;
        }
        let macro_string = MacroString::parse(text)?;
        match macro_string.0.last()? {
            MacroStringPart::Macro { .. } => Some(macro_string),
            MacroStringPart::Text(_) => {
                let text = text.strip_suffix('.').unwrap_or(text);
                // The part before the top label may be a macro.
                let (_, top) = text.rsplit_once('.')?;
                is_top_label(top).then_some(macro_string)
            }
        }
    }

    /// True if a macro needs the client's validated name.
    pub(super) fn uses_client_name(&self) -> bool {
        let is_name = |piece: &MacroStringPart| {
            matches!(piece, MacroStringPart::Macro { letter: MacroLetter::ValidatedName, .. })
        };
        self.0.iter().any(is_name)
    }

    /// Expands all macros.
    pub(super) fn expand(&self, values: &MacroValues<'_>) -> String {
        let mut out = String::new();
        for piece in &self.0 {
            match piece {
                MacroStringPart::Text(text) => out.push_str(text),
                MacroStringPart::Macro { letter, parts, reversed, delimiters, escaped } => {
                    let value = values.get(*letter);
                    let is_delimiter = |c: char| delimiters.contains(c);
                    let mut split: Vec<_> = value.split(is_delimiter).collect();
                    if *reversed {
                        split.reverse();
                    }
                    let kept = parts.unwrap_or(split.len()).min(split.len());
                    let joined = split[split.len() - kept..].join(".");
                    match escaped {
                        true => out.push_str(&percent_encode(&joined)),
                        false => out.push_str(&joined),
                    }
                }
            }
        }
        out
    }

    /// Expands to a domain name.
    pub(super) fn expand_domain(&self, values: &MacroValues<'_>) -> String {
        let name = self.expand(values);
        let mut name = name.strip_suffix('.').unwrap_or(&name);
        while name.len() > NAME_BYTES_MAX
            && let Some((_, rest)) = name.split_once('.')
        {
            name = rest;
        }
        name.to_owned()
    }
}

fn parse_parts(text: &str) -> Option<Vec<MacroStringPart>> {
    let is_plain = |c: char| matches!(c, '!'..='~');
    let mut pieces = Vec::new();
    let mut plain = String::new();
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        if !is_plain(c) {
            return None;
        }
        rest = &rest[1..];
        if c != '%' {
            plain.push(c);
            continue;
        }
        let kind = rest.chars().next()?;
        match kind {
            '%' => plain.push('%'),
            '_' => plain.push(' '),
            '-' => plain.push_str("%20"),
            '{' => {
                if !plain.is_empty() {
                    pieces.push(MacroStringPart::Text(std::mem::take(&mut plain).into()));
                }
                let (inside, after) = rest[1..].split_once('}')?;
                pieces.push(parse_macro(inside)?);
                rest = after;
                continue;
            }
            _ => return None,
        }
        rest = &rest[1..];
    }
    if !plain.is_empty() {
        pieces.push(MacroStringPart::Text(plain.into()));
    }
    Some(pieces)
}

/// Parses a macro: `macro-letter transformers *delimiter`. The three letters that are valid only in
/// explanations are not supported, because explanations are never fetched.
fn parse_macro(text: &str) -> Option<MacroStringPart> {
    let first = text.chars().next()?;
    let letter = match first.to_ascii_lowercase() {
        's' => MacroLetter::Sender,
        'l' => MacroLetter::LocalPart,
        'o' => MacroLetter::SenderDomain,
        'd' => MacroLetter::Domain,
        'i' => MacroLetter::Ip,
        'p' => MacroLetter::ValidatedName,
        'v' => MacroLetter::ReverseZone,
        'h' => MacroLetter::Helo,
        _ => return None,
    };
    let rest = &text[1..];
    let digits = rest.find(|c: char| !c.is_ascii_digit());
    let (digits, rest) = rest.split_at(digits.unwrap_or(rest.len()));
    let parts = match digits {
        "" => None,
        // RFC 7208 §7.1: zero is an error, and a number larger than the number of parts keeps them
        // all.
        _ => Some(digits.parse().unwrap_or(usize::MAX)),
    };
    let (reversed, delimiters) = match rest.strip_prefix(['r', 'R']) {
        Some(rest) => (true, rest),
        None => (false, rest),
    };
    let is_known = delimiters.chars().all(|c| ".-+,/_=".contains(c));
    (is_known && parts != Some(0)).then(|| MacroStringPart::Macro {
        letter,
        parts,
        reversed,
        delimiters: if delimiters.is_empty() { "." } else { delimiters }.into(),
        escaped: first.is_ascii_uppercase(),
    })
}

impl MacroValues<'_> {
    fn get(&self, letter: MacroLetter) -> Cow<'_, str> {
        match letter {
            MacroLetter::Sender => format!("{}@{}", self.local_part, self.sender_domain).into(),
            MacroLetter::LocalPart => self.local_part.into(),
            MacroLetter::SenderDomain => self.sender_domain.into(),
            MacroLetter::Domain => self.domain.into(),
            MacroLetter::Ip => dotted(self.client).into(),
            MacroLetter::ValidatedName => self.name.into(),
            MacroLetter::ReverseZone => match self.client {
                IpAddr::V4(_) => "in-addr".into(),
                IpAddr::V6(_) => "ip6".into(),
            },
            MacroLetter::Helo => self.helo.into(),
        }
    }
}

/// IPv4 in dotted form, IPv6 as nibbles (RFC 7208 §7.3).
fn dotted(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(v4) => v4.to_string(),
        IpAddr::V6(v6) => {
            let nibbles = v6.octets().into_iter();
            let nibbles = nibbles.flat_map(|byte| [byte >> 4, byte & 15]);
            let nibbles: Vec<_> = nibbles.map(|nibble| format!("{nibble:X}")).collect();
            nibbles.join(".")
        }
    }
}

/// True for a `toplabel` (RFC 7208 §12): letters, digits and inner hyphens, not all digits.
fn is_top_label(label: &str) -> bool {
    let is_ldh = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    !label.is_empty()
        && label.bytes().all(is_ldh)
        && !label.bytes().all(|byte| byte.is_ascii_digit())
        && !label.starts_with('-')
        && !label.ends_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Examples of RFC 7208 §7.4.
    #[test]
    fn the_examples_of_the_rfc() {
        let mut values = MacroValues {
            client: "192.0.2.3".parse().unwrap(),
            local_part: "strong-bad",
            sender_domain: "email.example.com",
            domain: "email.example.com",
            helo: "mx.example.org",
            name: "mx.example.org",
        };
        let v4 = [
            ("%{s}", "strong-bad@email.example.com"),
            ("%{o}", "email.example.com"),
            ("%{d}", "email.example.com"),
            ("%{d4}", "email.example.com"),
            ("%{d3}", "email.example.com"),
            ("%{d2}", "example.com"),
            ("%{d1}", "com"),
            ("%{dr}", "com.example.email"),
            ("%{d2r}", "example.email"),
            ("%{l}", "strong-bad"),
            ("%{l-}", "strong.bad"),
            ("%{lr}", "strong-bad"),
            ("%{lr-}", "bad.strong"),
            ("%{l1r-}", "strong"),
            ("%{ir}.%{v}._spf.%{d2}", "3.2.0.192.in-addr._spf.example.com"),
            ("%{lr-}.lp._spf.%{d2}", "bad.strong.lp._spf.example.com"),
            ("%{lr-}.lp.%{ir}.%{v}._spf.%{d2}", "bad.strong.lp.3.2.0.192.in-addr._spf.example.com"),
            ("%{ir}.%{v}.%{l1r-}.lp._spf.%{d2}", "3.2.0.192.in-addr.strong.lp._spf.example.com"),
            ("%{d2}.trusted-domains.example.net", "example.com.trusted-domains.example.net"),
            ("a%%b%_c%-d", "a%b c%20d"),
            ("%{S}", "strong-bad%40email.example.com"),
        ];
        for (template, expanded) in v4 {
            assert_eq!(MacroString::parse(template).unwrap().expand(&values), expanded);
        }
        values.client = "2001:db8::cb01".parse().unwrap();
        let v6 = MacroString::parse("%{ir}.%{v}._spf.%{d2}").unwrap();
        let expanded =
            "1.0.B.C.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.B.D.0.1.0.0.2.ip6._spf.example.com";
        assert_eq!(v6.expand(&values), expanded);
    }

    #[test]
    fn what_is_no_template() {
        for text in ["%", "%x", "%{", "%{x}", "%{d0}", "%{c}", "%{d*}", "a b", "%{}", "é"] {
            assert!(MacroString::parse(text).is_none(), "{text}");
        }
        // Each macro may expand to hundreds of octets.
        let many = "%{s}".repeat(SPF_NAME_BYTES_MAX);
        assert!(MacroString::parse_domain_spec(&many).is_none());
    }
}
