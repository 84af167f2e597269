//! `Authentication-Results` header field (RFC 8601).
//!
//! Mail clients and filters trust fields that carry this server's name. In incoming mail, such
//! fields are either forged or left from an earlier pass through this server, so
//! [`MessageAuthenticator::without_forged_results`] removes them first (RFC 8601 §5).

use std::fmt::Write;

use mailrook_dns::DnsName;
use mailrook_mime::{HeaderField, parse_header_fields};

use crate::{
    ArcResult, AuthenticationResults, MessageAuthenticator, SpfIdentity, field_writer::FieldWriter,
};

const NAME: &str = "Authentication-Results";

impl MessageAuthenticator {
    /// Formats the header field for these results, including the trailing CRLF.
    pub fn results_header(&self, results: &AuthenticationResults) -> Vec<u8> {
        let mut field = FieldWriter::new(NAME);
        results.write_results(&mut field, self.host().as_str());
        (field.finish() + "\r\n").into_bytes()
    }

    /// Returns the message with all fields removed that claim to be from this server, or `None` if
    /// it has no such field (the usual case).
    pub fn without_forged_results(&self, octets: &[u8]) -> Option<Vec<u8>> {
        remove_fields(octets, |field| self.is_forged(field))
    }

    /// True if a field of an incoming message claims to be from this server.
    pub fn is_forged(&self, field: &HeaderField<'_>) -> bool {
        is_forged(field, self.host())
    }
}

impl AuthenticationResults {
    /// Writes the server's name and all results.
    pub(crate) fn write_results(&self, field: &mut FieldWriter, host: &str) {
        field.write_word(host);
        for result in self.result_texts() {
            field.append(";");
            for word in result.split(' ') {
                field.write_word(word);
            }
        }
    }

    /// Result of each mechanism in the format of `Authentication-Results`.
    pub fn result_texts(&self) -> Vec<String> {
        let mut results = vec![self.spf_result()];
        results.extend(self.dkim_results());
        results.push(self.dmarc_result());
        if self.arc.result != ArcResult::None {
            results.push(format!("arc={}", self.arc.result.name()));
        }
        results
    }

    fn spf_result(&self) -> String {
        let spf = &self.spf;
        let mut text = format!("spf={}", spf.result.name());
        if let Some(problem) = &spf.problem {
            push_reason(&mut text, problem);
        }
        if let Some(domain) = &spf.domain {
            let property = match spf.identity {
                SpfIdentity::MailFrom => "smtp.mailfrom",
                SpfIdentity::Helo => "smtp.helo",
            };
            push_property(&mut text, property, domain.as_str());
        }
        text
    }

    fn dkim_results(&self) -> Vec<String> {
        let of_one = self.dkim.iter().map(|signature| {
            let mut text = format!("dkim={}", signature.result().name());
            if let Some(problem) = &signature.error {
                push_reason(&mut text, &problem.to_string());
            }
            if let Some(by) = &signature.signer {
                push_property(&mut text, "header.d", by.domain.as_str());
                push_property(&mut text, "header.s", &by.selector);
                push_property(&mut text, "header.a", by.algorithm.signature_name());
            }
            if !signature.signature_prefix.is_empty() {
                push_property(&mut text, "header.b", &signature.signature_prefix);
            }
            text
        });
        match self.dkim.is_empty() {
            true => vec!["dkim=none".to_owned()],
            false => of_one.collect(),
        }
    }

    fn dmarc_result(&self) -> String {
        let mut text = format!("dmarc={}", self.dmarc.result.name());
        if let Some(policy) = self.dmarc.published_policy() {
            let _ = write!(text, " (p={})", policy.name());
        }
        if let Some(from) = &self.dmarc.author_domain {
            push_property(&mut text, "header.from", from.as_str());
        }
        // RFC 9989 §9: the policy for messages that fail, with `sp=`, `np=` and `t=` applied.
        if let Some(policy) = self.dmarc.failure_policy() {
            push_property(&mut text, "policy.dmarc", policy.name());
        }
        text
    }
}

/// Appends a reason. It may quote remote text, so only characters that are safe in a quoted string are kept.
fn push_reason(text: &mut String, reason: &str) {
    let safe = reason.chars().filter(|c| matches!(c, ' '..='~') && !matches!(c, '"' | '\\'));
    text.push_str(" reason=\"");
    text.extend(safe.take(160));
    text.push('"');
}

/// Appends a property: a token as it is, other values quoted (RFC 8601 §2.2, `pvalue`).
fn push_property(text: &mut String, name: &str, value: &str) {
    let is_token =
        value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._+".contains(&byte));
    let _ = match is_token {
        true => write!(text, " {name}={value}"),
        // A sender must not be able to end the quoted string.
        false => write!(text, " {name}=\"{}\"", value.replace(['"', '\\'], "")),
    };
}

fn is_forged(field: &HeaderField<'_>, host: &DnsName) -> bool {
    field.has_name(NAME) && names_host(field.value, host)
}

/// Removes the header fields for which `is_out` is true; `None` if there are none.
pub fn remove_fields(octets: &[u8], is_out: impl Fn(&HeaderField<'_>) -> bool) -> Option<Vec<u8>> {
    parse_header_fields(octets).find(&is_out)?;
    let mut kept = Vec::with_capacity(octets.len());
    let mut end = 0;
    for field in parse_header_fields(octets) {
        end += field.raw.len();
        if !is_out(&field) {
            kept.extend_from_slice(field.raw);
        }
    }
    kept.extend_from_slice(&octets[end..]);
    Some(kept)
}

/// True if the server's name appears before the first result. Comments, quotes and folding are
/// ignored because other parsers may skip them: removing one field too many is the safer error.
fn names_host(value: &[u8], host: &DnsName) -> bool {
    let mut depth = 0_usize;
    let mut name = String::new();
    let mut octets = value.iter();
    while let Some(octet) = octets.next() {
        match octet {
            b'\\' if depth > 0 => drop(octets.next()),
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            b';' if depth == 0 => break,
            b'"' | b'\\' => {}
            _ if depth > 0 || octet.is_ascii_whitespace() => {}
            _ => name.push(char::from(octet.to_ascii_lowercase())),
        }
    }
    name.contains(host.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_claims_to_be_us_is_not_believed() {
        let host = DnsName::parse("mx.example.org").unwrap();
        for (value, is_ours) in [
            (" mx.example.org; spf=pass", true),
            (" MX.Example.ORG 1; spf=pass", true),
            ("\r\n\t(a; (b\\) c)) \"mx.example\\.org\";none", true),
            (" mx.example.org", true),
            (" mx.example.net; dkim=pass (by mx.example.org)", false),
            (" other.example; x=mx.example.org", false),
        ] {
            assert_eq!(names_host(value.as_bytes(), &host), is_ours, "{value}");
        }
    }

    #[test]
    fn only_those_fields_are_taken_out() {
        let host = DnsName::parse("mx.example.org").unwrap();
        let message = "A: 1\r\nauthentication-results: mx.example.org;\r\n\tspf=pass\r\nB: 2\r\n\r\nAuthentication-Results: mx.example.org\r\n";
        let cleaned = |octets: &[u8]| remove_fields(octets, |field| is_forged(field, &host));
        let without = cleaned(message.as_bytes()).unwrap();
        assert_eq!(
            String::from_utf8(without).unwrap(),
            "A: 1\r\nB: 2\r\n\r\nAuthentication-Results: mx.example.org\r\n"
        );
        let clean = b"Authentication-Results: other.example; spf=pass\r\n\r\n";
        assert_eq!(cleaned(clean), None);
    }
}
