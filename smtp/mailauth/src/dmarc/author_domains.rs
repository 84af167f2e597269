//! Extracts the author domains from the `From` field.

use mailrook_dns::DnsName;
use mailrook_mime::{HeaderField, parse_address_list};

use crate::{
    limits::{AUTHORS_BYTES_MAX, AUTHORS_MAX},
    message::Message,
    possible_addresses::find_possible_addresses,
    structured_text::strip_comments_and_quotes,
};

/// Returns the distinct author domains, and whether there were too many to read. Authors without a
/// domain are skipped, so that the remaining authors are still checked.
pub(super) fn author_domains(message: &Message<'_>) -> (Vec<DnsName>, bool) {
    let mut fields = message.author_fields();
    let mut is_cut = false;
    let authors = fields.by_ref().take(AUTHORS_MAX);
    let mut hosts = authors.flat_map(|mut field| {
        if let Some(beginning) = field.value.get(..AUTHORS_BYTES_MAX) {
            (field.value, is_cut) = (beginning, true);
        }
        address_domains(&field).chain(malformed_address_domains(field.value))
    });
    let mut domains = Vec::new();
    // Both iterators yield each domain.
    for host in hosts.by_ref().take(2 * AUTHORS_MAX) {
        if !domains.contains(&host) {
            domains.push(host);
        }
    }
    let has_more = hosts.next().is_some();
    drop(hosts);
    (domains, is_cut || has_more || fields.next().is_some())
}

/// Domains of the addresses in a field.
pub(super) fn address_domains(field: &HeaderField<'_>) -> impl Iterator<Item = DnsName> + use<> {
    let addresses = parse_address_list(field.value).into_iter();
    addresses.filter_map(|address| parse_domain(std::str::from_utf8(&address.host?).ok()?))
}

/// Domains of anything that looks like an address, even where the syntax allows none, because some
/// mail clients display it. Text before `<` is a display name, which some software leaves unquoted.
fn malformed_address_domains(value: &[u8]) -> Vec<DnsName> {
    let text = strip_comments_and_quotes(&String::from_utf8_lossy(value));
    let mut parts: Vec<&str> = text.split('<').collect();
    let last = parts.pop();
    let before = parts.into_iter().map(|part| {
        let end = part.rfind([',', ';', '>']);
        &part[..end.unwrap_or(0)]
    });
    let found = before.chain(last);
    let found = found.flat_map(|part| find_possible_addresses(part.as_bytes()));
    let hosts = found.filter_map(|mention| parse_domain(mention.host));
    hosts.take(2 * AUTHORS_MAX + 1).collect()
}

/// Parses a domain with at least two labels. Surrounding whitespace is invisible to readers, so it
/// is trimmed.
fn parse_domain(text: &str) -> Option<DnsName> {
    let host = DnsName::parse(text.trim()).ok()?;
    host.parent().is_some().then_some(host)
}
