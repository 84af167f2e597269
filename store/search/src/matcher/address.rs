//! Exact matching of the addresses in a header field. Display names, comments and group names never
//! match, whatever they contain.

use mailrook_mime::{
    SearchScope, limits::SEARCHED_HEADER_BYTES_MAX, parse_address_list, parse_header_fields,
    truncate_to_lines,
};
use mailrook_types::{Address, Domain, HeaderAddress};

use crate::{SearchSignature, TextMatcher};

/// Separator of a subaddress (RFC 5233 §1).
const SUBADDRESS_SEPARATOR: char = '+';

/// Matcher of one address with its subaddresses, or of one domain without its subdomains. It ignores
/// letter case, the encoding of an internationalised domain, and a final dot.
#[derive(Clone, Debug)]
pub struct AddressMatcher {
    /// Local part in lower case; `None` for the whole domain.
    local: Option<String>,
    domain: Domain,
    /// Words that a header with a matching address contains. Quotes and comments may separate them
    /// (RFC 5322 §4.4).
    words: Vec<TextMatcher>,
}

impl AddressMatcher {
    /// Parses `ann@example.org` or `@example.org`; `None` for any other text.
    pub fn parse(text: &str) -> Option<AddressMatcher> {
        let text = text.trim_end_matches('.');
        let (local, domain) = match text.strip_prefix('@') {
            Some(domain) => (None, Domain::parse_lenient(domain).ok()?),
            None => {
                let address = Address::parse_lenient(text).ok()?;
                (Some(address.local.as_str().to_lowercase()), address.domain)
            }
        };
        // Internationalised labels and address literals have several spellings.
        let labels = domain.as_str().split('.');
        let words = labels
            .filter(|label| !label.starts_with("xn--") && !domain.is_literal())
            .chain(local.as_deref().filter(|local| local.is_ascii()))
            .flat_map(|part| part.split(|c: char| !c.is_ascii_alphanumeric()))
            .map(TextMatcher::new)
            .collect();
        Some(AddressMatcher { local, domain, words })
    }

    /// False if the search signature excludes a match.
    pub(super) fn may_match(&self, signature: &[u8]) -> bool {
        self.words.iter().all(|word| {
            SearchSignature::bytes_may_contain(signature, SearchScope::Header, word.ngrams())
        })
    }

    pub(super) fn matches(&self, address: &HeaderAddress) -> bool {
        let (Some(mailbox), Some(host)) = (&address.mailbox, &address.host) else {
            return false;
        };
        let is_local_part = |wanted: &str| {
            let local = String::from_utf8_lossy(mailbox).to_lowercase();
            let split = local.split_once(SUBADDRESS_SEPARATOR);
            local == wanted || split.is_some_and(|(user, tag)| user == wanted && !tag.is_empty())
        };
        self.local.as_deref().is_none_or(is_local_part)
            && Domain::parse_lenient(String::from_utf8_lossy(host).trim_end_matches('.'))
                .is_ok_and(|domain| domain == self.domain)
    }

    /// True if any field of this name has a matching address.
    pub(super) fn matches_header_field(&self, raw_header: &[u8], name: &str) -> bool {
        parse_header_fields(truncate_to_lines(raw_header, SEARCHED_HEADER_BYTES_MAX))
            .filter(|field| field.has_name(name))
            .flat_map(|field| parse_address_list(field.value))
            .any(|address| self.matches(&address))
    }
}
