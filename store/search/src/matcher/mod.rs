//! Matching of stored messages against a search text, cheapest data first.
//!
//! A search checks each message's [signature](MessageMatcher::test_signature), then [its
//! envelope](EnvelopeMatcher), and only then [the parts](SearchedParts) that can contain the text.

mod address;
mod envelope;
mod searched_parts;

use mailrook_mime::SearchScope;
use mailrook_search_text::SearchedText;
use mailrook_types::BodyPart;

pub use self::{
    address::AddressMatcher,
    envelope::{EnvelopeField, EnvelopeMatcher},
    searched_parts::{SearchedParts, SearchedRange},
};
use crate::{SearchNgrams, SearchSignature, TextMatcher, signature::prefix_structure};

/// Result of a test for one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MatchResult {
    /// Undecided: more of the message has to be read.
    Unknown,
    /// The message as received does not match, but the header fields added to this copy are not tested yet.
    UnlessInPrefix,
    /// The message does not match.
    No,
    /// The message matches.
    Yes,
}

impl From<bool> for MatchResult {
    fn from(holds: bool) -> MatchResult {
        match holds {
            true => MatchResult::Yes,
            false => MatchResult::No,
        }
    }
}

/// Matcher for one search key, which looks for a string in a given part of each message.
#[derive(Clone, Debug)]
pub struct MessageMatcher {
    scope: TextScope,
    matcher: TextMatcher,
}

/// Treatment of the markup in HTML and calendar parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Markup {
    Searched,
    Skipped,
}

/// Part of a message in which a text is searched.
#[derive(Clone, Debug)]
enum TextScope {
    /// Header fields of one name.
    Field {
        name: String,
        envelope: Option<EnvelopeField>,
        /// True if the field may be among the header fields prepended to a recipient's copy.
        in_prefix: bool,
    },
    /// Addresses in the header fields of one name. The search text is empty and unused.
    Addresses(EnvelopeField, Box<AddressMatcher>),
    Body(Markup),
    /// Headers and bodies.
    Text(Markup),
    /// Headers and bodies, as far as a reader sees them, with the unfolded search text.
    VisibleText(String),
}

impl MessageMatcher {
    /// Search key `FROM`, `SUBJECT` and the like.
    pub fn for_envelope(field: EnvelopeField, needle: &str) -> MessageMatcher {
        // The envelope lacks quotes, comments and the like, so that only the header can match them.
        let is_in_envelope = !needle.contains(['"', '(', ')', '\\', ',', ';', ':', '<', '>']);
        let by_envelope = field == EnvelopeField::Subject || is_in_envelope;
        MessageMatcher {
            scope: TextScope::Field {
                name: field.name().to_owned(),
                envelope: by_envelope.then_some(field),
                in_prefix: !is_author_field(field.name()),
            },
            matcher: TextMatcher::new(needle),
        }
    }

    /// Exact match of an address in `From`, `To`, `Cc` or `Bcc`.
    pub fn for_address(field: EnvelopeField, address: AddressMatcher) -> MessageMatcher {
        MessageMatcher {
            scope: TextScope::Addresses(field, Box::new(address)),
            matcher: TextMatcher::new(""),
        }
    }

    /// Search key `HEADER`. An empty text matches any message that has the field.
    pub fn for_header(name: &str, needle: &str) -> MessageMatcher {
        MessageMatcher {
            scope: TextScope::Field {
                name: name.to_owned(),
                envelope: None,
                in_prefix: !is_author_field(name),
            },
            matcher: TextMatcher::new(needle),
        }
    }

    /// Search key `BODY`.
    pub fn for_body(needle: &str) -> MessageMatcher {
        MessageMatcher {
            scope: TextScope::Body(Markup::Searched),
            matcher: TextMatcher::new(needle),
        }
    }

    /// Search key `TEXT`.
    pub fn for_text(needle: &str) -> MessageMatcher {
        MessageMatcher {
            scope: TextScope::Text(Markup::Searched),
            matcher: TextMatcher::new(needle),
        }
    }

    /// Makes a matcher for `BODY` or `TEXT` skip the markup of bodies.
    pub fn without_markup(mut self) -> MessageMatcher {
        if let TextScope::Body(markup) | TextScope::Text(markup) = &mut self.scope {
            *markup = Markup::Skipped;
        }
        self
    }

    /// Like `TEXT`, but the match must also be in the [`SearchedText`], not in markup or hidden fields.
    pub fn for_visible_text(needle: &str) -> MessageMatcher {
        MessageMatcher {
            scope: TextScope::VisibleText(needle.to_owned()),
            matcher: TextMatcher::new(needle),
        }
    }

    /// True if the result depends only on a header field.
    pub fn is_for_header(&self) -> bool {
        matches!(self.scope, TextScope::Field { .. } | TextScope::Addresses(..))
    }

    /// Returns the name of the header field, if the result depends only on that.
    pub fn field_name(&self) -> Option<&str> {
        match &self.scope {
            TextScope::Field { name, .. } => Some(name.as_str()),
            TextScope::Addresses(field, _) => Some(field.name()),
            _ => None,
        }
    }

    /// Tests a message by its stored search signature, which can only exclude it.
    pub fn test_signature(&self, signature: &[u8]) -> MatchResult {
        let may_match = match &self.scope {
            TextScope::Addresses(_, address) => address.may_match(signature),
            // An empty text has no n-grams; the exact search handles it at no cost.
            _ => SearchSignature::bytes_may_contain(signature, self.search_scope(), self.ngrams()),
        };
        if may_match {
            MatchResult::Unknown
        } else if self.may_be_in_prefix() {
            MatchResult::UnlessInPrefix
        } else {
            MatchResult::No
        }
    }

    pub(crate) fn ngrams(&self) -> &SearchNgrams {
        self.matcher.ngrams()
    }

    pub(crate) fn search_scope(&self) -> SearchScope {
        match self.scope {
            TextScope::Field { .. } | TextScope::Addresses(..) => SearchScope::Header,
            TextScope::Body(_) => SearchScope::Body,
            TextScope::Text(_) | TextScope::VisibleText(_) => SearchScope::Text,
        }
    }

    pub(crate) fn may_be_in_prefix(&self) -> bool {
        match self.scope {
            TextScope::Field { in_prefix, .. } => in_prefix,
            TextScope::Addresses(field, _) => field == EnvelopeField::From,
            TextScope::Body(_) | TextScope::VisibleText(_) => false,
            TextScope::Text(_) => true,
        }
    }

    /// Continues a test with the header fields that were prepended to this recipient's copy at
    /// delivery.
    pub fn test_prefix(&self, result: MatchResult, prefix: &[u8]) -> MatchResult {
        if result == MatchResult::No || !self.may_be_in_prefix() {
            return result;
        }
        match result {
            _ if self.matches_prefix(prefix) => MatchResult::Yes,
            MatchResult::UnlessInPrefix => MatchResult::No,
            result => result,
        }
    }

    fn matches_prefix(&self, prefix: &[u8]) -> bool {
        match &self.scope {
            _ if prefix.is_empty() => false,
            TextScope::Field { name, .. } => self.matcher.matches_header_field(prefix, name),
            TextScope::Addresses(field, address) => {
                address.matches_header_field(prefix, field.name())
            }
            TextScope::Body(_) | TextScope::VisibleText(_) => false,
            TextScope::Text(_) => self.matcher.matches_text(prefix, &prefix_structure(prefix)),
        }
    }

    /// Tests a message against its envelope; `None` if that is inconclusive.
    pub fn test_envelope(&self, texts: &mut EnvelopeMatcher<'_>) -> Option<bool> {
        match self.scope {
            TextScope::Field { envelope: Some(field), .. } => {
                texts.matches_field(field, &self.matcher)
            }
            TextScope::Addresses(field, ref address) => texts.has_address(field, address),
            _ => None,
        }
    }

    /// Tests a message against its raw header; `None` if that is inconclusive.
    pub fn test_header(&self, raw_header: &[u8]) -> Option<bool> {
        match &self.scope {
            TextScope::Field { name, .. } => {
                Some(self.matcher.matches_header_field(raw_header, name))
            }
            TextScope::Addresses(field, address) => {
                Some(address.matches_header_field(raw_header, field.name()))
            }
            TextScope::Body(_) | TextScope::Text(_) | TextScope::VisibleText(_) => None,
        }
    }

    /// Tests a message by its bytes, or by those of its [`SearchedParts`].
    pub fn matches(&self, raw: &[u8], structure: &BodyPart) -> bool {
        match &self.scope {
            TextScope::Field { name, .. } => self.matcher.matches_header_field(raw, name),
            TextScope::Addresses(field, address) => address.matches_header_field(raw, field.name()),
            TextScope::Body(Markup::Searched) => self.matcher.matches_body(raw, structure),
            TextScope::Text(Markup::Searched) => self.matcher.matches_text(raw, structure),
            TextScope::Body(Markup::Skipped) => self.matcher.matches_outside_markup(raw, structure),
            TextScope::Text(Markup::Skipped) => {
                self.matcher.matches_headers(raw, structure)
                    || self.matcher.matches_outside_markup(raw, structure)
            }
            TextScope::VisibleText(needle) => {
                self.matcher.matches_text(raw, structure)
                    && SearchedText::from_message(raw, structure).contains_literal(needle)
            }
        }
    }
}

/// True if the field is one of RFC 5322 §3.6 that no server adds to a copy, so that a negative search signature is
/// sufficient.
fn is_author_field(name: &str) -> bool {
    const NAMES: [&str; 10] = [
        "Sender",
        "Reply-To",
        "To",
        "Cc",
        "Bcc",
        "In-Reply-To",
        "References",
        "Subject",
        "Comments",
        "Keywords",
    ];
    NAMES.iter().any(|known| known.eq_ignore_ascii_case(name.trim()))
}
