//! HELO, EHLO (RFC 5321 §4.1.1.1) and LHLO (RFC 2033 §4.1).

use std::{fmt, net::IpAddr};

use mailrook_types::Domain;

use crate::{limits, reply::SmtpReply};

/// Command that the client introduced itself with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HelloVerb {
    /// SMTP without extensions.
    Helo,
    /// SMTP with extensions.
    Ehlo,
    /// LMTP.
    Lhlo,
}

/// The client's HELO name, restricted to printable ASCII that is safe in a header comment. Any
/// other character is replaced by `?`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelloName(String);

/// Parses HELO or EHLO without the name that RFC 5321 §4.1.1.1 requires.
pub(crate) fn parse_nameless_hello(line: &str) -> Option<(HelloVerb, HelloName)> {
    let verbs = [("HELO", HelloVerb::Helo), ("EHLO", HelloVerb::Ehlo)];
    let (_, verb) = verbs.iter().find(|(word, _)| word.eq_ignore_ascii_case(line))?;
    Some((*verb, HelloName("unknown".to_owned())))
}

impl HelloName {
    /// Accepts any non-empty name. Desktop machines send names such as `MÜLLER-PC`, and
    /// RFC 5321 §4.1.4 forbids rejecting mail because the HELO name cannot be verified.
    pub(crate) fn parse(text: &str) -> Result<HelloName, SmtpReply> {
        let is_harmless = |c: char| {
            c.is_ascii_graphic() && !matches!(c, '(' | ')' | '<' | '>' | '\\' | '"' | ';' | ',')
        };
        if text.is_empty() || text.len() > limits::HELLO_NAME_LEN_MAX {
            return Err(super::syntax_error("a domain name or an address literal"));
        }
        let shown = text.chars().map(|c| if is_harmless(c) { c } else { '?' });
        Ok(HelloName(shown.collect()))
    }

    /// The name, with unprintable characters replaced.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// True for a domain name with at least one dot, or an address literal, as RFC 5321 §4.1.1.1 requires.
    pub fn is_well_formed(&self) -> bool {
        match Domain::parse(&self.0) {
            Ok(domain) => {
                domain.is_literal()
                    || (domain.as_str().contains('.') && self.0.parse::<IpAddr>().is_err())
            }
            Err(_) => false,
        }
    }
}

impl fmt::Display for HelloName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn judges_names() {
        for (name, well_formed) in [
            ("mx.example.test", true),
            ("[192.0.2.1]", true),
            ("[IPv6:2001:db8::1]", true),
            ("localhost", false),
            ("192.0.2.1", false),
            ("[300.0.2.1]", false),
            ("a_b.example.test", false),
            ("-", false),
        ] {
            assert_eq!(HelloName::parse(name).unwrap().is_well_formed(), well_formed, "{name}");
        }
    }

    #[test]
    fn nothing_that_breaks_a_header_gets_in() {
        for (name, shown) in [
            ("a b", "a?b"),
            ("a(b)", "a?b?"),
            ("a\"b", "a?b"),
            ("x\r\ny", "x??y"),
            ("M\u{dc}LLER-PC", "M?LLER-PC"),
        ] {
            let name = HelloName::parse(name).unwrap();
            assert_eq!((name.as_str(), name.is_well_formed()), (shown, false));
        }
        for name in ["", &"x".repeat(256)] {
            assert!(HelloName::parse(name).is_err(), "{name:?}");
        }
    }
}
