//! Criteria of a message search. Texts match as in IMAP SEARCH: as substrings, in any letter case.
//! A sender or recipient that is an address or `@domain` matches exactly, as in access rules.

use std::ops::Range;

use mailrook_admin_api::MessageSearch;
use mailrook_message_scan::ScanQuery;
use mailrook_mime::{fold_case, parse_message_ids};
use mailrook_search::{AddressMatcher, EnvelopeField, MatchResult, MessageMatcher};
use mailrook_store_api::ParsedMessageDetail;
use mailrook_types::{Domain, Envelope, MailboxName, Timestamp};

/// Maximum length of a search text: a line of a message (RFC 5322 §2.1.1).
const TEXT_BYTES_MAX: usize = 998;

/// Conditions that a message must all meet.
pub(super) struct Criteria {
    /// Matchers of all text conditions. They are the scan's first tests; the last is `message_id`.
    matchers: Vec<MessageMatcher>,
    /// Matchers of each text condition, which holds if any of them does.
    texts: Vec<Range<usize>>,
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
            let name = match name {
                "from" => "sender",
                "to" => "recipient",
                other => other,
            };
            // An empty text matches all mail, and usually comes from an unset shell variable.
            if mailrook_search::fold_for_search(unbracketed(text)).is_empty() {
                return Err(format!("--{name} is empty"));
            }
            if text.len() > TEXT_BYTES_MAX {
                return Err(format!("--{name} is longer than {TEXT_BYTES_MAX} bytes"));
            }
        }
        if (search.since.zip(search.before)).is_some_and(|(since, before)| since >= before) {
            return Err("--since must be earlier than --until".to_owned());
        }
        let recipients = [EnvelopeField::To, EnvelopeField::Cc, EnvelopeField::Bcc];
        let subject = |text: &str| MessageMatcher::for_envelope(EnvelopeField::Subject, text);
        let texts = [
            (search.from.as_deref()).map(|text| address_matchers(&[EnvelopeField::From], text)),
            (search.to.as_deref()).map(|text| address_matchers(&recipients, text)),
            (search.subject.as_deref()).map(|text| vec![subject(text.trim())]),
            (search.text.as_deref()).map(|text| vec![MessageMatcher::for_text(text.trim())]),
            (search.visible_text.as_deref())
                .map(|text| vec![MessageMatcher::for_visible_text(text.trim())]),
        ];
        let (mut matchers, mut ranges) = (Vec::new(), Vec::new());
        for any in texts.into_iter().flatten() {
            ranges.push(matchers.len()..matchers.len() + any.len());
            matchers.extend(any);
        }
        Ok(Criteria {
            matchers,
            texts: ranges,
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

    /// Returns the test results of a message that has not been read.
    pub(super) fn unknown_results(&self) -> Box<[MatchResult]> {
        vec![MatchResult::Unknown; self.matchers.len() + 1].into()
    }
}

impl ScanQuery for Criteria {
    fn text_test(&self, test: usize) -> Option<&MessageMatcher> {
        self.matchers.get(test)
    }

    /// Tests the `Message-ID`. The test runs even without one, so that every match has an envelope.
    fn test_detail(&self, _: usize, detail: &ParsedMessageDetail) -> bool {
        self.message_id.is_none() || self.message_id == message_id(&detail.envelope)
    }

    fn decide(&self, _: usize, results: &[MatchResult]) -> Option<bool> {
        let id_test = self.matchers.len()..results.len();
        let mut decided = Some(true);
        for any in self.texts.iter().cloned().chain([id_test]) {
            let any = &results[any];
            if any.iter().all(|result| *result == MatchResult::No) {
                return Some(false);
            }
            if !any.contains(&MatchResult::Yes) {
                decided = None;
            }
        }
        decided
    }

    fn evaluate(
        &self,
        _: usize,
        results: &[MatchResult],
        run: &mut dyn FnMut(usize) -> bool,
    ) -> bool {
        self.texts.iter().all(|any| {
            results[any.clone()].contains(&MatchResult::Yes)
                || any.clone().any(|test| results[test] == MatchResult::Unknown && run(test))
        })
    }
}

/// Returns the `Message-ID` that a message arrived with, or else the one that this server added.
pub(super) fn message_id(envelope: &Envelope) -> Option<String> {
    envelope.message_id.as_deref().map(bare_id)
}

fn bare_id(value: &[u8]) -> String {
    let parsed = parse_message_ids(value).next();
    unbracketed(&String::from_utf8_lossy(parsed.as_deref().unwrap_or(value))).to_owned()
}

/// Strips blanks, a byte-order mark, and angle brackets around the whole text.
fn unbracketed(text: &str) -> &str {
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    let inner = text.strip_prefix('<').and_then(|rest| rest.strip_suffix('>'));
    inner.map_or(text, str::trim)
}

/// Matches a sender or recipient in any of `fields`. An internationalised domain without `@` is a
/// substring that also matches in the form that is transmitted, with A-labels.
fn address_matchers(fields: &[EnvelopeField], text: &str) -> Vec<MessageMatcher> {
    let text = unbracketed(text);
    if let Some(address) = AddressMatcher::parse(text) {
        let in_field = |field: &EnvelopeField| MessageMatcher::for_address(*field, address.clone());
        return fields.iter().map(in_field).collect();
    }
    let bare = text.trim_end_matches('.');
    let is_international = !bare.is_ascii() && bare.contains('.');
    let domain = Domain::parse(bare).ok().filter(|_| is_international);
    let mut matchers = Vec::new();
    for form in [text].into_iter().chain(domain.as_ref().map(Domain::as_str)) {
        matchers.extend((fields.iter()).map(|field| MessageMatcher::for_envelope(*field, form)));
    }
    matchers
}
