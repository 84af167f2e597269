//! Exact substring search (RFC 9051 §6.4.4) over the decoded text of a message, folded by `folding`.

use std::ops::{ControlFlow, Range};

use mailrook_mime::{
    SearchScope, TextSink, decode_header, limits::SEARCHED_HEADER_BYTES_MAX, parse_header_fields,
    read_bodies, read_headers, truncate_to_lines,
};
use mailrook_types::BodyPart;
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
        named
            .map(|field| decode_header(field.value))
            .any(|text| self.matches_str(&text))
    }

    /// Search key `BODY`.
    pub fn matches_body(&self, raw: &[u8], root: &BodyPart) -> bool {
        let mut search = self.search();
        self.needle_is_empty() || read_bodies(raw, root, &mut search).is_break()
    }

    /// Search key `TEXT`.
    pub fn matches_text(&self, raw: &[u8], root: &BodyPart) -> bool {
        let mut search = self.search();
        self.needle_is_empty()
            || read_headers(raw, root, &mut search).is_break()
            || read_bodies(raw, root, &mut search).is_break()
    }

    /// True if `text` contains the search text.
    pub fn matches_str(&self, text: &str) -> bool {
        self.matches_folded(&fold_for_search(text))
    }

    /// Searches a text that [`fold_for_search`] has folded already, for callers with many search texts.
    pub fn matches_folded(&self, folded: &[u8]) -> bool {
        self.finder.find(folded).is_some()
    }

    /// Returns up to `count_max` non-overlapping matches in `text`, in order. Each starts and ends
    /// on a character boundary.
    pub fn find_all(&self, text: &str, count_max: usize) -> Vec<Range<usize>> {
        if self.needle_is_empty() {
            return Vec::new();
        }
        let folded = FoldedText::new(text);
        let found = self.finder.find_iter(&folded.bytes).take(count_max);
        let place = |start: usize| {
            let end = start + self.finder.needle().len();
            folded.boundaries(start).0..folded.boundaries(end).1
        };
        let mut places: Vec<Range<usize>> = Vec::new();
        for place in found.map(place) {
            // Two matches may share a character that is several when folded.
            match places.last_mut() {
                Some(last) if place.start < last.end => last.end = place.end,
                _ => places.push(place),
            }
        }
        places
    }

    fn needle_is_empty(&self) -> bool {
        self.finder.needle().is_empty()
    }

    fn search(&self) -> StreamingSearch<'_> {
        StreamingSearch {
            finder: &self.finder,
            window: Vec::new(),
        }
    }
}

/// Folded text with a mapping back to offsets in the original.
struct FoldedText<'t> {
    text: &'t str,
    bytes: Vec<u8>,
    /// End offset of each piece, in the folded text and in the original.
    ends: Vec<(usize, usize)>,
}

impl<'t> FoldedText<'t> {
    /// Length of a piece, which is folded again to map an offset back.
    const PIECE_BYTES: usize = 256;

    /// Number of preceding bytes on which the folding at an offset may depend.
    const CONTEXT_BYTES: usize = 16;

    fn new(text: &'t str) -> FoldedText<'t> {
        let mut folded = FoldedText {
            text,
            bytes: Vec::with_capacity(text.len()),
            ends: vec![(0, 0)],
        };
        let mut at = 0;
        while at < text.len() {
            let end = text.ceil_char_boundary(at + Self::PIECE_BYTES);
            fold_into(&text[at..end], &mut folded.bytes);
            folded.ends.push((folded.bytes.len(), end));
            at = end;
        }
        folded
    }

    /// Maps an offset in the folded text to the nearest character boundaries in the original: the
    /// last at or before it, and the first at or after it.
    fn boundaries(&self, place: usize) -> (usize, usize) {
        let later = self.ends.partition_point(|(folded, _)| *folded <= place);
        let (folded, start) = self.ends[later.saturating_sub(1)];
        let context = &self.bytes[folded.saturating_sub(Self::CONTEXT_BYTES)..folded];
        let mut piece = context.to_vec();
        let mut before = start;
        for (at, character) in self.text[start..].char_indices() {
            let reached = folded + piece.len() - context.len();
            if reached == place {
                return (start + at, start + at);
            }
            if reached > place {
                return (before, start + at);
            }
            before = start + at;
            fold_into(character.encode_utf8(&mut [0; 4]), &mut piece);
        }
        (before, self.text.len())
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
        let keep = self
            .finder
            .needle()
            .len()
            .saturating_sub(1)
            .min(self.window.len());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_are_found_in_the_text_itself() {
        let find = |needle: &str, text: &str| -> Vec<String> {
            let places = TextMatcher::new(needle).find_all(text, 10);
            places
                .into_iter()
                .map(|place| text[place].to_owned())
                .collect()
        };
        assert_eq!(find("foo", "The Foosball, FOO"), ["Foo", "FOO"]);
        assert_eq!(find("two words", "x two \r\n\tWords!"), ["two \r\n\tWords"]);
        assert_eq!(find("grun", "Grün GRUN"), ["GRUN"]);
        assert_eq!(find("gru", "Grün"), ["Grü"]);
        assert_eq!(find("fi", "ﬁne"), ["ﬁ"]);
        assert_eq!(find("", "abc"), [""; 0]);
        assert_eq!(find("x", "abc"), [""; 0]);
        let long = "ä€ x ".repeat(1000) + "needle" + &"y ".repeat(1000);
        assert_eq!(find("NEEDLE", &long), ["needle"]);
    }
}
