//! Splits HTML into text and tags, for search, previews and the spam filter.
//!
//! Tags and comments end where a browser would end them (HTML §13.2.5), so that spam cannot hide
//! visible text from the filter. No tree is built. Runs in linear time.

use memchr::{memchr, memchr3, memmem};

/// Maximum number of bytes parsed per tag. A longer tag, such as one with an inline image, ends at
/// its first `>`.
const TAG_BYTES_MAX: usize = 8 << 10;

/// Piece of an HTML document. Comments are skipped.
#[derive(Debug, PartialEq, Eq)]
pub enum HtmlToken<'m> {
    /// Text, with its character references undecoded.
    Text(&'m str),
    /// Start tag, end tag or declaration.
    Tag(HtmlTag<'m>),
}

/// Start or end tag of an element.
#[derive(Debug, PartialEq, Eq)]
pub struct HtmlTag<'m> {
    /// Element name, in its original case.
    pub name: &'m str,
    /// Unparsed attributes, truncated in a very long tag.
    pub attributes: &'m str,
    /// True for `</name>`.
    pub is_end: bool,
}

/// Iterator over the tokens of a document. It accepts any input.
#[derive(Debug)]
pub struct HtmlTokenizer<'m> {
    rest: &'m str,
    /// Length of the remaining input above which quotes in tags are ignored, so that a failed scan
    /// for a tag's end is not repeated.
    quoted_len_max: usize,
}

impl<'m> HtmlTokenizer<'m> {
    /// Starts at the beginning of `markup`.
    pub fn new(markup: &'m str) -> Self {
        HtmlTokenizer { rest: markup, quoted_len_max: usize::MAX }
    }

    /// Takes everything up to the end tag of `name` as text. For use after a start tag such as `<script>`.
    pub fn take_raw_text(&mut self, name: &str) -> &'m str {
        let bytes = self.rest.as_bytes();
        let end = memmem::find_iter(bytes, b"</").find(|at| {
            let found = bytes.get(at + 2..at + 2 + name.len());
            found.is_some_and(|found| found.eq_ignore_ascii_case(name.as_bytes()))
        });
        self.take(end.unwrap_or(bytes.len()))
    }

    fn take(&mut self, len: usize) -> &'m str {
        let (taken, rest) = self.rest.split_at(len);
        self.rest = rest;
        taken
    }

    /// Finds the `>` that ends a tag. A quoted `>` does not end a tag, but does end a declaration.
    fn find_tag_end(&mut self, tag: &[u8]) -> Option<usize> {
        let special = memchr3(b'>', b'"', b'\'', tag)?;
        if tag[special] == b'>' {
            return Some(special);
        }
        if matches!(tag[0], b'!' | b'?') || tag.len() > self.quoted_len_max {
            return memchr(b'>', tag);
        }
        let scanned = &tag[..tag.len().min(TAG_BYTES_MAX)];
        let (mut state, mut at) = (TagState::TagName, 0);
        while let Some(&byte) = scanned.get(at) {
            if byte == b'>' {
                return Some(at);
            }
            (state, at) = (state.next(byte), at + 1);
            if let TagState::Quoted(quote) = state {
                let len = memchr(quote, &scanned[at..]).unwrap_or(scanned.len());
                (state, at) = (TagState::BeforeName, at + len + 1);
            }
        }
        self.quoted_len_max = tag.len() - scanned.len();
        memchr(b'>', tag)
    }
}

impl<'m> Iterator for HtmlTokenizer<'m> {
    type Item = HtmlToken<'m>;

    fn next(&mut self) -> Option<HtmlToken<'m>> {
        while let Some(comment) = self.rest.strip_prefix("<!--") {
            self.rest = comment_end(comment);
        }
        let Some(inner) = self.rest.strip_prefix('<') else {
            let len = memchr(b'<', self.rest.as_bytes()).unwrap_or(self.rest.len());
            return (len > 0).then(|| HtmlToken::Text(self.take(len)));
        };
        let is_end = inner.starts_with('/');
        let inner = &inner[usize::from(is_end)..];
        if !inner.starts_with(|c: char| c.is_ascii_alphabetic() || (!is_end && "!?".contains(c))) {
            return Some(HtmlToken::Text(self.take(1)));
        }
        let end = self.find_tag_end(inner.as_bytes()).unwrap_or(inner.len());
        self.rest = inner.get(end + 1..).unwrap_or_default();
        let tag = &inner[..inner.floor_char_boundary(end.min(TAG_BYTES_MAX))];
        let name_end = tag.find(|c: char| c.is_whitespace() || c == '/');
        let (name, attributes) = tag.split_at(name_end.unwrap_or(tag.len()));
        Some(HtmlToken::Tag(HtmlTag { name, attributes, is_end }))
    }
}

/// Text after a comment. `comment` starts after `<!--`.
fn comment_end(comment: &str) -> &str {
    // `<!-->` and `<!--->` are complete comments.
    if let Some(rest) = ["->", ">"].iter().find_map(|end| comment.strip_prefix(end)) {
        return rest;
    }
    let is_end = |at: &usize| comment[..*at].ends_with("--") || comment[..*at].ends_with("--!");
    let end = memchr::memchr_iter(b'>', comment.as_bytes()).find(is_end);
    end.map_or("", |at| &comment[at + 1..])
}

/// Position within a tag.
#[derive(Clone, Copy)]
enum TagState {
    TagName,
    /// Before an attribute's name.
    BeforeName,
    Name,
    /// After a name, where `=` may follow.
    NameEnd,
    /// After `=`.
    Equals,
    Unquoted,
    /// After an opening quote. The caller skips to the closing one.
    Quoted(u8),
}

impl TagState {
    fn next(self, byte: u8) -> TagState {
        let is_space = byte.is_ascii_whitespace();
        match self {
            TagState::Equals if is_space => self,
            TagState::Equals if matches!(byte, b'"' | b'\'') => TagState::Quoted(byte),
            TagState::Equals => TagState::Unquoted,
            TagState::Unquoted | TagState::TagName | TagState::BeforeName if is_space => {
                TagState::BeforeName
            }
            TagState::Unquoted => self,
            TagState::Name | TagState::NameEnd if byte == b'=' => TagState::Equals,
            TagState::Name | TagState::NameEnd if is_space => TagState::NameEnd,
            _ if byte == b'/' => TagState::BeforeName,
            TagState::TagName => self,
            _ => TagState::Name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(markup: &str) -> String {
        let text = |token| match token {
            HtmlToken::Text(text) => text,
            HtmlToken::Tag(_) => "|",
        };
        HtmlTokenizer::new(markup).map(text).collect()
    }

    #[test]
    fn tags_and_comments_end_as_in_a_browser() {
        for (markup, expected) in [
            ("a<b title='x > y' alt=\">\">c</b>", "a|c|"),
            ("<a b=c\">d<a b=c\">", "|d|"),
            ("<!doctype \">a", "|a"),
            ("a<!-->b<!-- c --!>d<!-- e", "abd"),
            ("1 < 2 </ >", "1 < 2 </ >"),
            ("<a b=\">c<d", "|c|"),
        ] {
            assert_eq!(text(markup), expected, "{markup}");
        }
    }

    #[test]
    fn an_inline_image_is_not_text() {
        let markup = format!("a<img src=\"data:{}\">b", "ä".repeat(TAG_BYTES_MAX));
        assert_eq!(text(&markup), "a|b");
    }

    #[test]
    fn a_failed_scan_for_a_closing_quote_is_not_repeated() {
        // Scanning the second tag would find its end behind the quoted `>`.
        assert_eq!(text("<a b=\">c<d e='>f'>g"), "|c|f'>g");
    }
}
