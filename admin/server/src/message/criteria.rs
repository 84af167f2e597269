//! Criteria of a message search. Texts match as in IMAP SEARCH: as substrings, in any letter case.

use mailrook_admin_api::MessageSearch;
use mailrook_mime::{fold_case, parse_header_fields, parse_message_ids};
use mailrook_search::{EnvelopeField, EnvelopeMatcher, MatchResult, MessageMatcher};
use mailrook_types::{Address, BodyPart, Domain, Envelope, MailboxName, Timestamp};

/// Maximum length of a search text: a line of a message (RFC 5322 §2.1.1).
const TEXT_BYTES_MAX: usize = 998;

/// Conditions that a message must all meet.
pub(super) struct Criteria {
    /// Text conditions, each of which holds if any of its matchers does.
    texts: Vec<Vec<MessageMatcher>>,
    /// `Message-ID` to match. It bypasses the search signature, which does not cover an ID that
    /// this server added.
    message_id: Option<String>,
    since: Option<Timestamp>,
    before: Option<Timestamp>,
    /// Case-folded name of the mailbox to search.
    mailbox: Option<Vec<u8>>,
}

impl Criteria {
    pub(super) fn new(search: &MessageSearch) -> Result<Criteria, String> {
        for (name, text) in search.texts() {
            // An empty text matches all mail, and usually comes from an unset shell variable.
            if mailrook_search::fold_for_search(unbracketed(text)).is_empty() {
                return Err(format!("--{name} is empty"));
            }
            if text.len() > TEXT_BYTES_MAX {
                return Err(format!("--{name} is longer than {TEXT_BYTES_MAX} bytes"));
            }
        }
        if (search.since.zip(search.before)).is_some_and(|(since, before)| since >= before) {
            return Err("--since must be earlier than --before".to_owned());
        }
        let recipients = [EnvelopeField::To, EnvelopeField::Cc, EnvelopeField::Bcc];
        let subject = |text: &str| MessageMatcher::for_envelope(EnvelopeField::Subject, text);
        let texts = [
            (search.from.as_deref()).map(|text| address_matchers(&[EnvelopeField::From], text)),
            (search.to.as_deref()).map(|text| address_matchers(&recipients, text)),
            (search.subject.as_deref()).map(|text| vec![subject(text.trim())]),
            (search.text.as_deref()).map(|text| vec![MessageMatcher::for_text(text.trim())]),
        ];
        Ok(Criteria {
            texts: texts.into_iter().flatten().collect(),
            message_id: (search.message_id.as_ref()).map(|id| bare_id(id.as_bytes())),
            since: search.since,
            before: search.before,
            mailbox: search.mailbox.as_ref().map(|name| fold_case(name.trim())),
        })
    }

    pub(super) fn covers_mailbox(&self, name: &MailboxName) -> bool {
        (self.mailbox.as_ref()).is_none_or(|wanted| *wanted == fold_case(name.as_str()))
    }

    pub(super) fn covers_date(&self, date: Timestamp) -> bool {
        self.since.is_none_or(|since| date >= since) && self.before.is_none_or(|end| date < end)
    }

    pub(super) fn has_texts(&self) -> bool {
        !self.texts.is_empty()
    }

    /// True if a message with this search signature cannot match.
    pub(super) fn excludes(&self, signature: &[u8]) -> bool {
        let fails = |matcher: &MessageMatcher| matcher.test_signature(signature) == MatchResult::No;
        self.texts.iter().any(|any| any.iter().all(fails))
    }

    /// Tests a message without its body. Returns `None` if it does not match, and otherwise the
    /// conditions that are left to [`Criteria::matches_content`].
    pub(super) fn test_metadata(
        &self,
        signature: Option<&[u8]>,
        prefix: &[u8],
        envelope: &Envelope,
    ) -> Option<Vec<usize>> {
        if self.message_id.is_some() && self.message_id != message_id(prefix, envelope) {
            return None;
        }
        let mut fields = EnvelopeMatcher::new(envelope);
        let mut test = |matcher: &MessageMatcher| {
            let result = signature.map_or(MatchResult::Unknown, |of| matcher.test_signature(of));
            match matcher.test_prefix(result, prefix) {
                MatchResult::Unknown => matcher.test_envelope(&mut fields),
                decided => Some(decided == MatchResult::Yes),
            }
        };
        let mut open = Vec::new();
        for (at, any) in self.texts.iter().enumerate() {
            let results: Vec<Option<bool>> = any.iter().map(&mut test).collect();
            match (results.contains(&Some(true)), results.contains(&None)) {
                (true, _) => {}
                (false, true) => open.push(at),
                (false, false) => return None,
            }
        }
        Some(open)
    }

    pub(super) fn matches_content(&self, open: &[usize], raw: &[u8], structure: &BodyPart) -> bool {
        let holds = |matcher: &MessageMatcher| matcher.matches(raw, structure);
        open.iter().all(|at| self.texts[*at].iter().any(holds))
    }
}

/// Returns the `Message-ID` that a message arrived with, or else the one that this server added.
pub(super) fn message_id(prefix: &[u8], envelope: &Envelope) -> Option<String> {
    let added = || {
        let field = parse_header_fields(prefix).find(|field| field.has_name("Message-ID"));
        field.map(|field| bare_id(field.value))
    };
    envelope.message_id.as_deref().map(bare_id).or_else(added)
}

fn bare_id(value: &[u8]) -> String {
    let parsed = parse_message_ids(value).next();
    unbracketed(&String::from_utf8_lossy(parsed.as_deref().unwrap_or(value))).to_owned()
}

/// Strips blanks, a byte-order mark, and angle brackets around the whole text.
fn unbracketed(text: &str) -> &str {
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    let inner = text
        .strip_prefix('<')
        .and_then(|rest| rest.strip_suffix('>'));
    inner.map_or(text, str::trim)
}

/// Matches a text in any of `fields`. An address or a domain also matches in the form that is
/// transmitted, with A-labels and without a final dot.
fn address_matchers(fields: &[EnvelopeField], text: &str) -> Vec<MessageMatcher> {
    let text = unbracketed(text);
    let bare = text.trim_end_matches('.');
    let normal = match bare.strip_prefix('@') {
        Some(domain) => Domain::parse(domain).map(|domain| format!("@{domain}")),
        None if !bare.is_ascii() && bare.contains('.') && !bare.contains('@') => {
            Domain::parse(bare).map(|domain| domain.to_string())
        }
        None => Address::parse(bare).map(|address| address.to_string()),
    };
    let normal = normal.ok().filter(|form| !form.eq_ignore_ascii_case(text));
    let mut matchers = Vec::new();
    for form in [text].into_iter().chain(normal.as_deref()) {
        matchers.extend((fields.iter()).map(|field| MessageMatcher::for_envelope(*field, form)));
    }
    matchers
}
