//! Reads back the `Authentication-Results` field (RFC 8601) that this site wrote.

use mailrook_dns::DnsName;
use mailrook_hooks::smtp_filter::STATUS_FIELD;
use mailrook_mailauth::organisational_domain;
use mailrook_mime::parse_header_fields;
use serde::{Deserialize, Serialize};

use super::author::Author;
use crate::rule::content::is_known_free_provider;

/// Returns the organisational domain of an authenticated `From`, or at a free provider the address.
/// This is the classifier's [`SenderIdentifier`](mailrook_bayes::SenderIdentifier).
pub fn authenticated_sender(prefix: &[u8], content: &[u8]) -> Option<String> {
    let results = match prefix.is_empty() {
        true => RecordedResults::of_upload(content),
        false => RecordedResults::parse(prefix),
    };
    let author = Author::of(content);
    let is_proven = results.proof_of(&author) == AuthorProof::Passed;
    let address = author.address.filter(|_| is_proven)?;
    let domain = organisational_domain(&DnsName::parse(address.domain.as_str()).ok()?);
    Some(match is_known_free_provider(domain.as_str()) {
        true => address.to_string(),
        false => domain.as_str().to_owned(),
    })
}

/// Evidence that a message is from its author's domain, weakest first. The order is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum AuthorProof {
    Failed,
    /// DNS did not answer, or this site never checked the message.
    Unknown,
    Passed,
}

/// Results such as `dkim=pass`, each with the organisational domain that it is about.
pub struct RecordedResults(Vec<(String, DnsName)>);

impl RecordedResults {
    /// Parses the fields that this site added. It must never be given a sender's own header.
    pub fn parse(own_fields: &[u8]) -> RecordedResults {
        let mut fields = parse_header_fields(own_fields);
        let field = fields.find(|field| field.has_name("Authentication-Results"));
        RecordedResults::from_value(field.map_or(&b""[..], |field| field.value))
    }

    /// Parses the results in a delivered message that a client has uploaded again. Delivery puts
    /// them between the first `Received` and the status. The uploader may have changed them.
    pub(super) fn of_upload(message: &[u8]) -> RecordedResults {
        let mut fields =
            parse_header_fields(message).skip_while(|field| !field.has_name("Received"));
        let results = fields.nth(1).filter(|field| field.has_name("Authentication-Results"));
        let has_status = fields.next().is_some_and(|field| field.has_name(STATUS_FIELD));
        let results = results.filter(|_| has_status);
        RecordedResults::from_value(results.map_or(&b""[..], |field| field.value))
    }

    fn from_value(value: &[u8]) -> RecordedResults {
        let text = String::from_utf8_lossy(value);
        // Reasons may quote a sender. The writer leaves no quotes or backslashes inside them.
        let unquoted: String = text.split('"').step_by(2).collect();
        RecordedResults(unquoted.split(';').filter_map(parse_result).collect())
    }

    /// Applies DMARC's result, or relaxed alignment if there is none.
    pub(super) fn proof_of(&self, author: &Author) -> AuthorProof {
        let address = author.address.as_ref();
        let Some(domain) = address.and_then(|of| DnsName::parse(of.domain.as_str()).ok()) else {
            return AuthorProof::Failed;
        };
        let domain = organisational_domain(&domain);
        let has =
            |end: &str| (self.0.iter()).any(|(result, of)| *of == domain && result.ends_with(end));
        if has("dmarc=fail") {
            AuthorProof::Failed
        } else if has("=pass") {
            AuthorProof::Passed
        } else if has("=temperror") || self.0.is_empty() {
            AuthorProof::Unknown
        } else {
            AuthorProof::Failed
        }
    }

    /// Returns the domain for whose reputation the message was counted.
    pub fn responsible_domain(&self) -> Option<DnsName> {
        let find = |wanted: &str| self.0.iter().find(|(result, _)| result == wanted);
        let found = ["dmarc=pass", "dkim=pass", "spf=pass"].into_iter().find_map(find);
        found.map(|(_, domain)| domain.clone())
    }
}

fn parse_result(text: &str) -> Option<(String, DnsName)> {
    let mut words = text.split_ascii_whitespace();
    let result = words.next()?;
    let domain = words.find_map(|word| match word.split_once('=')? {
        ("smtp.mailfrom" | "smtp.helo" | "header.d" | "header.from", domain) => Some(domain),
        _ => None,
    })?;
    let domain = organisational_domain(&DnsName::parse(domain).ok()?);
    Some((result.to_owned(), domain))
}

#[cfg(test)]
mod tests {
    use super::{AuthorProof::*, *};

    #[test]
    fn sender_is_a_proven_organisation_or_an_address_at_a_free_provider() {
        for (from, signer, sender) in [
            ("a@news.bank.test", "bank.test", Some("bank.test")),
            ("a@bank.test", "other.test", None),
            ("A@gmail.com", "gmail.com", Some("a@gmail.com")),
            ("a@t-online.de", "t-online.de", Some("a@t-online.de")),
            ("a@yahoo.com.mx", "yahoo.com.mx", Some("a@yahoo.com.mx")),
            ("a@live.com.au", "live.com.au", Some("a@live.com.au")),
            ("a@live.tv", "live.tv", Some("live.tv")),
            ("a@yahoo.xyz", "yahoo.xyz", Some("yahoo.xyz")),
        ] {
            let prefix =
                format!("Authentication-Results: mx.test; dkim=pass header.d={signer}\r\n");
            let found =
                authenticated_sender(prefix.as_bytes(), format!("From: {from}\r\n\r\n").as_bytes());
            assert_eq!(found.as_deref(), sender, "{from}");
        }
    }

    #[test]
    fn only_an_aligned_pass_proves_the_author() {
        let author = Author::of(b"From: a@bank.test\r\n\r\n");
        for (results, proof) in [
            ("spf=pass smtp.mailfrom=mail.bank.test", Passed),
            ("dkim=pass\r\n\theader.d=bank.test", Passed),
            ("dkim=pass header.d=other.test", Failed),
            ("dkim=temperror header.d=other.test", Failed),
            ("dkim=temperror header.d=bank.test", Unknown),
            ("dkim=pass header.d=x.bank.test; dmarc=fail header.from=bank.test", Failed),
            ("spf=fail reason=\"; dkim=pass header.d=bank.test \" smtp.helo=x.test", Failed),
        ] {
            let field = format!("Authentication-Results: mx.test; {results}\r\n");
            let found = RecordedResults::parse(field.as_bytes()).proof_of(&author);
            assert_eq!(found, proof, "{results}");
        }
    }
}
