//! Rules for links to fake login pages.

use std::net::Ipv4Addr;

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use mailrook_filter_tokens::{MessageContent, limits::LINKS_MAX};
use mailrook_types::Address;
use percent_encoding::percent_decode_str;

use super::{
    CORROBORATION, ContentFacts, EXPLAINED, Matches, is_within, names_domain, organisation,
};
use crate::SpamScore;

/// Score for the recipient's address in a fragment. Servers never see one (RFC 3986 §3.5), so it
/// is of no use for tracking, but lets a static page fill in a login form.
const LINK_HAS_RECIPIENT: SpamScore = SpamScore(45);

/// Score for a label that shows the recipient's domain, on a link to another.
const LINK_SHOWS_OUR_DOMAIN: SpamScore = SpamScore(30);

/// Maximum length read of a URL in plain text. Senders keep below it for the sake of old browsers.
const URL_BYTES_MAX: usize = 2_048;

/// Parts of the URLs of subscription pages.
const SUBSCRIPTION_WORDS: &[&str] = &["subscri", "unsub", "preferences", "optout", "opt-out"];

/// Parts of the URLs of click trackers.
const TRACKER_WORDS: &[&str] = &["click", "track", "trk", "redirect", "//link", "//url"];

/// Web link, in lower case.
struct Link<'a> {
    /// URL from the `://` on.
    url: &'a str,
    /// Visible text of an HTML link.
    label: &'a str,
}

/// Scores the links of a message.
pub(super) fn score(facts: &ContentFacts<'_>, matches: &mut Matches) {
    let links = links(facts.content);
    if links.is_empty() {
        return;
    }
    for recipient in &facts.recipients {
        score_fragments(facts, &links, recipient, matches);
        score_labels(facts, &links, recipient.domain.as_str(), matches);
    }
    // Forwarded phishing was made for the address in `To`.
    if links.iter().any(|link| !link.fragment().is_empty())
        && let Some(addressee) = sole_addressee(facts)
        && facts.recipients.iter().all(|known| **known != addressee)
        && !facts.is_bulk()
    {
        score_fragments(facts, &links, &addressee, matches);
    }
}

/// Corroborates a match by the hosts of all links.
pub(super) fn score_hosts(facts: &ContentFacts<'_>, matches: &mut Matches) {
    for link in links(facts.content) {
        link.score_host(matches);
    }
}

/// True if a link leads to `domain`.
pub(super) fn leads_to(content: &MessageContent, domain: &str) -> bool {
    let links = links(content);
    links.iter().any(|link| is_within(link.host(), domain))
}

/// True if the message has links, and none is the author's own or a click tracker.
pub(super) fn are_all_foreign(facts: &ContentFacts<'_>) -> bool {
    let links = links(facts.content);
    !links.is_empty() && links.iter().all(|link| link.is_foreign(facts))
}

fn sole_addressee(facts: &ContentFacts<'_>) -> Option<Address> {
    let [to] = &facts.content.envelope.to[..] else {
        return None;
    };
    let local = String::from_utf8_lossy(to.mailbox.as_deref()?);
    let host = String::from_utf8_lossy(to.host.as_deref()?);
    Address::parse_lenient(&format!("{local}@{host}")).ok()
}

fn score_fragments(
    facts: &ContentFacts<'_>,
    links: &[Link<'_>],
    recipient: &Address,
    matches: &mut Matches,
) {
    let domain = recipient.domain.as_str();
    let (mut forms, mut is_suspect) = (None, false);
    for link in links {
        let fragment = link.fragment();
        if fragment.len() <= domain.len() {
            continue;
        }
        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        let forms = forms.get_or_insert_with(|| address_forms(recipient));
        if !forms.iter().any(|form| fragment.contains(form.as_str()))
            || is_within(link.host(), organisation(domain))
        {
            continue;
        }
        matches.add("LINK_HAS_RECIPIENT", EXPLAINED);
        // Single-page applications keep their routes and parameters in the fragment.
        let bare = fragment.trim_start_matches(['/', '!', '?']);
        let is_bare = forms.iter().any(|form| bare.starts_with(form.as_str()));
        let is_route =
            (fragment.starts_with(['/', '!']) || fragment.contains(['?', '&'])) && !is_bare;
        if is_route || link.has_any(SUBSCRIPTION_WORDS) {
            continue;
        }
        matches.add("LINK_HAS_RECIPIENT", LINK_HAS_RECIPIENT);
        // A service may pass `#email=…` to its own page, and would quote the address too.
        if is_bare || !is_within(link.host(), facts.author_organisation) {
            is_suspect = true;
            link.score_host(matches);
        }
    }
    if is_suspect && facts.quotes(domain) {
        matches.add("RECIPIENT_QUOTED", CORROBORATION);
    }
}

fn score_labels(facts: &ContentFacts<'_>, links: &[Link<'_>], domain: &str, matches: &mut Matches) {
    let mut is_bulk = None;
    for link in links {
        if !link.label.contains(domain)
            || !shows_site(link.label, domain)
            || is_within(link.host(), organisation(domain))
        {
            continue;
        }
        // Newsletters track all their links, and replies quote ours as a gateway rewrote them.
        if facts.is_known_list() || facts.is_reply() {
            return;
        }
        // Registrars and monitors label their own links with our site, but not with a page of it.
        let path = link.label.split_once(domain).map_or("", |(_, rest)| rest);
        let shows_page = path.starts_with('/') && path.trim_end().len() > 1;
        let is_deceptive = link.is_foreign(facts) || (shows_page && !link.has_any(TRACKER_WORDS));
        if is_deceptive && !*is_bulk.get_or_insert_with(|| facts.is_bulk()) {
            matches.add("LINK_SHOWS_OUR_DOMAIN", LINK_SHOWS_OUR_DOMAIN);
            link.score_host(matches);
        } else {
            matches.add("LINK_SHOWS_OUR_DOMAIN", EXPLAINED);
        }
    }
}

/// True if a label has a URL or host name in `domain`. A mail address is neither.
fn shows_site(label: &str, domain: &str) -> bool {
    label.split_whitespace().any(|word| {
        let authority = authority(word.split_once("://").map_or(word, |(_, rest)| rest));
        !authority.contains('@') && names_domain(authority, domain)
    })
}

/// Returns an address as text, and in base64 at each of its three alignments; all in lower case.
fn address_forms(recipient: &Address) -> Vec<String> {
    let address = recipient.to_string();
    let encode = |skipped: usize| {
        let octets = address.as_bytes().get(skipped..)?;
        let whole_groups = &octets[..octets.len() / 3 * 3];
        // A single group would match by chance.
        (whole_groups.len() > 3).then(|| STANDARD_NO_PAD.encode(whole_groups).to_lowercase())
    };
    let encoded = (0..3).filter_map(encode);
    encoded.chain([address.to_lowercase()]).collect()
}

/// Collects the links of the HTML parts, or else the URLs in the text.
fn links(content: &MessageContent) -> Vec<Link<'_>> {
    let parts = &content.texts;
    let anchors = parts.iter().flat_map(|part| {
        part.anchors.iter().filter_map(move |(target, label)| {
            let url = target.strip_prefix("http")?.trim_start_matches('s');
            let label = part.text.get(label.clone())?;
            url.starts_with("://").then_some(Link { url, label })
        })
    });
    let links: Vec<Link<'_>> = anchors.take(LINKS_MAX).collect();
    if !links.is_empty() {
        return links;
    }
    let urls = parts.iter().flat_map(|part| {
        memchr::memchr_iter(b':', part.text.as_bytes()).filter_map(move |start| {
            let rest = part.text.get(start..).filter(|rest| rest.starts_with("://"))?;
            let rest = &rest[..rest.floor_char_boundary(URL_BYTES_MAX)];
            let end = memchr::memchr3(b' ', b'\n', b'>', rest.as_bytes());
            let url = rest[..end.unwrap_or(rest.len())].trim_end();
            Some(Link { url, label: "" })
        })
    });
    urls.take(LINKS_MAX).collect()
}

fn authority(text: &str) -> &str {
    text.split(['/', '\\', '?', '#']).next().unwrap_or_default()
}

impl Link<'_> {
    fn host(&self) -> &str {
        let authority = authority(self.url.trim_start_matches([':', '/']));
        let host = authority.rsplit('@').next().unwrap_or_default();
        let host = host.split(':').next().unwrap_or_default();
        host.trim_end_matches(['.', ',', ')'])
    }

    fn fragment(&self) -> &str {
        memchr::memchr(b'#', self.url.as_bytes()).map_or("", |at| &self.url[at + 1..])
    }

    fn has_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.url.contains(*word))
    }

    fn is_foreign(&self, facts: &ContentFacts<'_>) -> bool {
        !is_within(self.host(), facts.author_organisation) && !self.has_any(TRACKER_WORDS)
    }

    /// Corroborates a match if anybody can publish at the link's host without owning a domain.
    fn score_host(&self, matches: &mut Matches) {
        let host = self.host();
        let suffix = psl::suffix(host.as_bytes());
        if suffix.is_some_and(|suffix| suffix.typ() == Some(psl::Type::Private))
            || host.parse::<Ipv4Addr>().is_ok()
            || self.has_any(&["/ipfs/", ".ipfs."])
        {
            matches.add("LINK_SHARED_HOSTING", CORROBORATION);
        }
    }
}
