//! Content rules, which catch phishing and advance-fee fraud before the classifier is trained.
//!
//! No rule but GTUBE reaches the spam threshold alone. A match that has a common innocent
//! explanation scores only [`EXPLAINED`]. Any other may be corroborated by traits that are too
//! frequent in ham to score by themselves.

mod attachment;
mod link;
mod reply_to;
mod sender;

use std::sync::LazyLock;

use mailrook_dns::DnsName;
use mailrook_filter_tokens::{MessageContent, limits::MESSAGE_BYTES_MAX};
use mailrook_hooks::smtp_filter::ReceivedMessage;
use mailrook_mailauth::{AuthenticationResults, DomainAuthentication};
use mailrook_mime::{decode_header, parse_header_fields};
use mailrook_types::Address;
use memchr::memmem::Finder;

pub(crate) use self::{
    reply_to::{is_free_provider, is_known_free_provider},
    sender::{is_authenticated_service, is_via_name, speaks_for},
};
use crate::{SpamScore, colleagues::ColleagueIndex, spam_report::SpamReport};

/// Score for SpamAssassin's test string, as there.
const GTUBE: SpamScore = SpamScore(10_000);

/// Score for a match with an innocent explanation. It does not cause greylisting.
const EXPLAINED: SpamScore = SpamScore(10);

/// Score for a trait that corroborates another rule.
const CORROBORATION: SpamScore = SpamScore(20);

/// Maximum number of recipients examined. Personalised fraud has one.
const RECIPIENTS_MAX: usize = 10;

static GTUBE_FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| {
    Finder::new("xjs*c4jdbqadn1.nsbn3*2idnen*gtube-standard-anti-ube-test-email*c.34x")
});

/// Looks for GTUBE in a message that is exempt from the other rules.
pub(crate) fn score_unparsed(octets: &[u8], report: &mut SpamReport) {
    let start = &octets[..octets.len().min(MESSAGE_BYTES_MAX)];
    score_gtube([start.to_ascii_lowercase().as_slice()], report);
}

fn score_gtube<'a>(texts: impl IntoIterator<Item = &'a [u8]>, report: &mut SpamReport) {
    let mut texts = texts.into_iter();
    if texts.any(|text| GTUBE_FINDER.find(text).is_some()) {
        report.add_match("GTUBE", GTUBE);
    }
}

/// Scores the content of a message.
pub(crate) fn score_content(
    content: &MessageContent,
    message: &ReceivedMessage<'_>,
    authentication: &AuthenticationResults,
    colleagues: &ColleagueIndex,
    is_by_good_list: bool,
    report: &mut SpamReport,
) {
    let author = authentication.dmarc.author_domain.as_ref();
    let author_domain = author.map_or("", DnsName::as_str);
    let recipients = message.recipients.iter().take(RECIPIENTS_MAX);
    let facts = ContentFacts {
        content,
        octets: &message.octets,
        author_domain,
        is_by_good_list,
        author_organisation: organisation(author_domain),
        recipients: recipients.map(|recipient| recipient.address).collect(),
    };
    score_gtube(facts.texts().map(str::as_bytes), report);
    let mut matches = Matches::default();
    attachment::score(&content.root, &mut matches);
    reply_to::score(&facts, &mut matches);
    link::score(&facts, &mut matches);
    sender::score(&facts, authentication, colleagues, &mut matches);
    // The site's own services, such as its web shop, may use its names as they like.
    let is_from_own_domain = |recipient: &&Address| {
        DnsName::parse(recipient.domain.as_str()).is_ok_and(|domain| {
            authentication.domain_authentication(&domain) == DomainAuthentication::Authenticated
        })
    };
    if matches.0.is_empty() || facts.recipients.iter().all(is_from_own_domain) {
        return;
    }
    if matches.0.iter().any(|(_, points)| *points > CORROBORATION) {
        // Fraud is often sent from a stolen account at a reputable domain.
        report.remove_match("GOOD_REPUTATION");
        if facts.is_urgent() {
            matches.add("URGENT", CORROBORATION);
        }
    }
    for (rule, points) in matches.0 {
        report.add_match(rule, points);
    }
}

/// Rules that matched, each once and with its highest score.
#[derive(Default)]
struct Matches(Vec<(&'static str, SpamScore)>);

impl Matches {
    fn add(&mut self, rule: &'static str, points: SpamScore) {
        match self.0.iter_mut().find(|(known, _)| *known == rule) {
            Some((_, highest)) => *highest = points.max(*highest),
            None => self.0.push((rule, points)),
        }
    }
}

/// Message under examination. The methods scan it, so rules call them only after a match.
struct ContentFacts<'a> {
    content: &'a MessageContent,
    octets: &'a [u8],
    /// Domain of `From`; empty if there is none.
    author_domain: &'a str,
    author_organisation: &'a str,
    recipients: Vec<&'a Address>,
    /// True if the message has a `List-Id`, and an authenticated domain with a good reputation.
    is_by_good_list: bool,
}

impl ContentFacts<'_> {
    fn texts(&self) -> impl Iterator<Item = &str> {
        self.content.texts.iter().map(|part| part.text.as_str())
    }

    fn subject(&self) -> String {
        decode_header(self.content.envelope.subject.as_deref().unwrap_or_default())
    }

    fn has_field(&self, name: &str) -> bool {
        parse_header_fields(self.octets).any(|field| field.has_name(name))
    }

    /// True for a list that has earned its reputation. A free provider's users share theirs.
    fn is_known_list(&self) -> bool {
        self.is_by_good_list && !is_free_provider(self.author_domain)
    }

    /// True if the message claims to be a list post or newsletter (RFC 2919, RFC 2369 §3.2).
    fn is_bulk(&self) -> bool {
        self.has_field("List-Id") || self.has_field("List-Unsubscribe")
    }

    fn is_reply(&self) -> bool {
        self.content.envelope.in_reply_to.is_some()
    }

    /// True if the subject or the text has the lower-case `name` outside a URL.
    fn quotes(&self, name: &str) -> bool {
        let has_name = |text: &str| {
            let mut words = text.split_whitespace();
            words.any(|word| word.contains(name) && !word.contains('/'))
        };
        has_name(&self.subject().to_lowercase()) || self.texts().any(has_name)
    }

    /// True if the message claims a high priority, or its subject is in capitals.
    fn is_urgent(&self) -> bool {
        /// Fewer capitals may be an abbreviation.
        const CAPITALS_MIN: usize = 10;
        let subject = self.subject();
        let is_shouted = !subject.contains(char::is_lowercase)
            && subject.matches(char::is_uppercase).count() >= CAPITALS_MIN;
        is_shouted
            || parse_header_fields(self.octets).any(|field| {
                let value = field.value.trim_ascii();
                (field.has_name("X-Priority") && matches!(value.first(), Some(b'1' | b'2')))
                    || (field.has_name("Importance") && value.eq_ignore_ascii_case(b"high"))
            })
    }
}

/// Registered domain of a host.
fn organisation(host: &str) -> &str {
    psl::domain_str(host).unwrap_or(host)
}

/// True if `host` is `domain` or one of its subdomains.
fn is_within(host: &str, domain: &str) -> bool {
    let prefix = host.strip_suffix(domain);
    prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('.'))
}

/// True if a lower-case text names `domain` or one of its subdomains.
fn names_domain(text: &str, domain: &str) -> bool {
    let mut hosts = text.split(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '.' | '-'));
    text.contains(domain) && hosts.any(|host| is_within(host.trim_matches(['.', '-']), domain))
}
