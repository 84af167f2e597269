//! Exact substring search (RFC 9051 §6.4.4) over the decoded text of a message, folded by `folding`.

use std::ops::ControlFlow;

use mailrook_mime::{
    SearchScope, TextSink, decode_header, limits::SEARCHED_HEADER_BYTES_MAX, parse_header_fields,
    read_bodies, read_headers, truncate_to_lines,
};
use mailrook_search_text::text_without_markup;
use mailrook_types::{BodyPart, PartContent};
use memchr::memmem::Finder;

use crate::{
    folding::{fold_for_search, fold_into, fold_search_text},
    signature::SearchNgrams,
};

/// Search text, prepared for a comparison with many messages.
#[derive(Clone, Debug)]
pub struct TextMatcher {
    finder: Finder<'static>,
    ngrams: SearchNgrams,
}

impl TextMatcher {
    /// Creates a matcher for this search string. An empty string matches everything.
    pub fn new(needle: &str) -> Self {
        let folded = fold_search_text(needle);
        TextMatcher {
            finder: Finder::new(&folded).into_owned(),
            ngrams: SearchNgrams::new(needle, &folded),
        }
    }

    /// N-grams to compare with a message's [`SearchSignature`](crate::SearchSignature) before the message is read.
    pub fn ngrams(&self) -> &SearchNgrams {
        &self.ngrams
    }

    /// Search keys `HEADER`, `SUBJECT`, `FROM` and the like: true if a field of this name has the text in its decoded
    /// value.
    pub fn matches_header_field(&self, raw_header: &[u8], name: &str) -> bool {
        let searched = truncate_to_lines(raw_header, SEARCHED_HEADER_BYTES_MAX);
        let named = parse_header_fields(searched).filter(|field| field.has_name(name));
        named.map(|field| decode_header(field.value)).any(|text| self.matches_str(&text))
    }

    /// Search key `BODY`.
    pub fn matches_body(&self, raw: &[u8], root: &BodyPart) -> bool {
        let mut search = self.search();
        self.needle_is_empty() || read_bodies(raw, root, &mut search).is_break()
    }

    /// Search key `TEXT`.
    pub fn matches_text(&self, raw: &[u8], root: &BodyPart) -> bool {
        self.matches_headers(raw, root) || self.matches_body(raw, root)
    }

    /// True if any header field of the message or of its parts has the text.
    pub(crate) fn matches_headers(&self, raw: &[u8], root: &BodyPart) -> bool {
        self.needle_is_empty() || read_headers(raw, root, &mut self.search()).is_break()
    }

    /// Like [`matches_body`](Self::matches_body), except for matches in markup. It finds a subset,
    /// so that the signatures hold for it too.
    pub(crate) fn matches_outside_markup(&self, raw: &[u8], part: &BodyPart) -> bool {
        match &part.content {
            _ if self.needle_is_empty() => true,
            PartContent::Multipart(multipart) => {
                multipart.parts.iter().any(|part| self.matches_outside_markup(raw, part))
            }
            PartContent::Message { body, .. } => self.matches_outside_markup(raw, body),
            PartContent::Text(_) | PartContent::Basic => {
                self.matches_body(raw, part)
                    && text_without_markup(raw, part).is_none_or(|text| self.matches_str(&text))
            }
        }
    }

    /// True if `text` contains the search text.
    pub fn matches_str(&self, text: &str) -> bool {
        self.matches_folded(&fold_for_search(text))
    }

    /// Searches a text that [`fold_for_search`] has folded already, for callers with many search texts.
    pub fn matches_folded(&self, folded: &[u8]) -> bool {
        self.finder.find(folded).is_some()
    }

    fn needle_is_empty(&self) -> bool {
        self.finder.needle().is_empty()
    }

    fn search(&self) -> StreamingSearch<'_> {
        StreamingSearch { finder: &self.finder, window: Vec::new() }
    }
}

/// Incremental search over a text that arrives in pieces.
struct StreamingSearch<'m> {
    finder: &'m Finder<'static>,
    /// Current folded piece, preceded by the tail of the previous one, in which a match may have
    /// started.
    window: Vec<u8>,
}

impl TextSink for StreamingSearch<'_> {
    fn push_text(&mut self, _scope: SearchScope, text: &str) -> ControlFlow<()> {
        fold_into(text, &mut self.window);
        if self.finder.find(&self.window).is_some() {
            return ControlFlow::Break(());
        }
        let keep = self.finder.needle().len().saturating_sub(1).min(self.window.len());
        self.window.drain(..self.window.len() - keep);
        ControlFlow::Continue(())
    }

    fn end_text(&mut self, _scope: SearchScope) {
        self.window.clear();
    }

    fn context_bytes(&self) -> usize {
        self.finder.needle().len().saturating_sub(1)
    }
}
