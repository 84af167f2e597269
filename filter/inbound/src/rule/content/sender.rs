//! Rules for outside senders who pose as the recipient's organisation.

use mailrook_filter_tokens::MessageContent;
use mailrook_mailauth::{AuthenticationResults, DomainAuthentication};
use mailrook_mime::decode_header;
use mailrook_types::Address;

use super::{
    CORROBORATION, ContentFacts, EXPLAINED, Matches, link, names_domain, organisation, reply_to,
};
use crate::{
    SpamScore,
    colleagues::{ColleagueIndex, name_key},
    confusable::{fold_confusables, skeleton},
};

/// Score for the recipient's domain in the display name.
const FROM_NAME_OUR_DOMAIN: SpamScore = SpamScore(35);

/// Score for a colleague's name. Namesakes and private addresses match too.
const FROM_NAME_COLLEAGUE: SpamScore = SpamScore(15);

/// Score for a domain that resembles the recipient's, as some do by chance.
const FROM_LOOKALIKE_DOMAIN: SpamScore = SpamScore(15);

/// Score for a domain that reads the same as the recipient's, beside a colleague's name.
const FROM_HOMOGRAPH_DOMAIN: SpamScore = SpamScore(35);

/// Parts of the addresses from which services send notifications.
const NOTIFIER_WORDS: &[&str] = &["notif", "reply", "gitlab", "jira"];

/// Minimum length of an organisation's name. A shorter one occurs in any text.
const NAME_BYTES_MIN: usize = 3;

/// Minimum length of a label for one typing error to count. Shorter ones have many honest neighbours.
const TYPO_LABEL_BYTES_MIN: usize = 6;

/// Scores the display name and the domain of `From`.
pub(super) fn score(
    facts: &ContentFacts<'_>,
    authentication: &AuthenticationResults,
    colleagues: &ColleagueIndex,
    matches: &mut Matches,
) {
    let name = display_name(facts);
    let folded = fold_confusables(&name);
    let key = if colleagues.is_empty() { None } else { name_key(&name) };
    for recipient in &facts.recipients {
        let ours = organisation(recipient.domain.as_str());
        // Forgery of the domain itself has a rule of its own.
        if ours == facts.author_organisation {
            continue;
        }
        if is_lookalike(facts, ours) {
            matches.add("FROM_LOOKALIKE_DOMAIN", FROM_LOOKALIKE_DOMAIN);
        }
        if key.is_some_and(|key| colleagues.contains(&recipient.domain, key))
            && !is_relayed(facts)
            && (is_lookalike(facts, ours) || !is_notification(facts, authentication))
        {
            matches.add("FROM_NAME_COLLEAGUE", FROM_NAME_COLLEAGUE);
            if is_homograph(facts.author_organisation, ours) {
                matches.add("FROM_LOOKALIKE_DOMAIN", FROM_HOMOGRAPH_DOMAIN);
            }
        }
        if names_domain(&folded, ours) && !is_relayed(facts) {
            score_domain_as_name(facts, recipient, ours, matches);
        }
    }
}

/// True if a list or service openly writes in somebody's name.
pub(super) fn is_relayed(facts: &ContentFacts<'_>) -> bool {
    is_via_name(&display_name(facts).to_lowercase()) || facts.is_known_list()
}

/// True if a lower-case display name has the form "Name via Service".
pub(crate) fn is_via_name(name: &str) -> bool {
    name.contains(" via ") || name.contains("(via ")
}

/// True if the domain in `From` is authenticated, and not a free provider.
pub(crate) fn is_authenticated_service(results: &AuthenticationResults) -> bool {
    results.dmarc.author_domain.as_ref().is_some_and(|domain| {
        results.domain_authentication(domain) == DomainAuthentication::Authenticated
            && !reply_to::is_free_provider(domain.as_str())
    })
}

/// True if a forum or issue tracker passes on what one of its users wrote.
fn is_notification(facts: &ContentFacts<'_>, authentication: &AuthenticationResults) -> bool {
    let author = facts.content.envelope.from.first();
    let local = author.and_then(|author| author.mailbox.as_deref());
    let local = String::from_utf8_lossy(local.unwrap_or_default()).to_lowercase();
    NOTIFIER_WORDS.iter().any(|word| local.contains(*word))
        && facts.is_bulk()
        && is_authenticated_service(authentication)
        && reply_to::free_address(facts).is_none()
}

/// True if a message links to the organisation of `domain`, and names it in its prose. A
/// throwaway domain is not named.
pub(crate) fn speaks_for(content: &MessageContent, domain: &str) -> bool {
    let owner = organisation(domain);
    if reply_to::is_free_provider(domain) || !link::leads_to(content, owner) {
        return false;
    }
    let words = content.texts.iter().flat_map(|part| part.text.split_whitespace());
    let prose = words.filter(|word| !word.contains(owner));
    // A domain joins the words of a name.
    let mut letters: String = prose.collect();
    letters.retain(char::is_alphanumeric);
    let name = first_label(owner).replace('-', "");
    name.len() >= NAME_BYTES_MIN && letters.contains(&name)
}

pub(super) fn display_name(facts: &ContentFacts<'_>) -> String {
    let author = facts.content.envelope.from.first();
    let name = author.and_then(|author| author.name.as_deref());
    name.map(decode_header).unwrap_or_default()
}

fn score_domain_as_name(
    facts: &ContentFacts<'_>,
    recipient: &Address,
    ours: &str,
    matches: &mut Matches,
) {
    // The site's own blog, contact form or newsletter, sent by a provider.
    if link::leads_to(facts.content, ours)
        || reply_to::free_address(facts).is_some()
        || facts.is_bulk()
    {
        return matches.add("FROM_NAME_OUR_DOMAIN", EXPLAINED);
    }
    matches.add("FROM_NAME_OUR_DOMAIN", FROM_NAME_OUR_DOMAIN);
    if !link::are_all_foreign(facts) {
        return;
    }
    link::score_hosts(facts, matches);
    if facts.quotes(&recipient.to_string().to_lowercase()) {
        matches.add("RECIPIENT_QUOTED", CORROBORATION);
    }
}

/// True for `examp1e.org`, `exampel.org` and `example.org.evil.test`. The same label under another
/// suffix often has the same owner.
fn is_lookalike(facts: &ContentFacts<'_>, ours: &str) -> bool {
    let (our_label, their_label) = (first_label(ours), first_label(facts.author_organisation));
    if our_label == their_label {
        return false;
    }
    let rest = facts.author_domain.strip_prefix(ours);
    rest.is_some_and(|rest| rest.starts_with(['.', '-']))
        || label_skeleton(our_label) == label_skeleton(their_label)
        || (our_label.len() >= TYPO_LABEL_BYTES_MIN
            && our_label.len().abs_diff(their_label.len()) <= 1
            && strsim::osa_distance(our_label, their_label) == 1)
}

/// True for `examp1e.org`. A spelling with hyphens or accents often has the same owner.
fn is_homograph(theirs: &str, ours: &str) -> bool {
    let (theirs, ours) = (first_label(theirs), first_label(ours));
    theirs != ours
        && theirs.matches('-').count() == ours.matches('-').count()
        && label_skeleton(theirs) == label_skeleton(ours)
}

fn first_label(domain: &str) -> &str {
    domain.split('.').next().unwrap_or_default()
}

fn label_skeleton(label: &str) -> String {
    let decoded = label.strip_prefix("xn--").and_then(idna::punycode::decode_to_string);
    skeleton(decoded.as_deref().unwrap_or(label))
}
