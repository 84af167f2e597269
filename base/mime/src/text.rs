//! Searchable text of a message (RFC 9051 §6.4.4), decoded from transfer encoding and charset to UTF-8.
//!
//! `TEXT` searches headers and bodies; `BODY` searches only bodies:
//! - *headers*: `Name: value` for every field of the message, its parts and embedded messages, with
//!   encoded words and RFC 2231 parameters decoded;
//! - *bodies*: `text` parts, including markup, and `message/…` parts that are not messages
//!   (delivery reports). HTML is searched both raw and rendered, so that tags do not break up
//!   phrases. A part with an unknown transfer encoding or charset is searched undecoded.
//!
//! A match may span lines, but not fields or parts. Preambles, epilogues and other media types are
//! not searched, which RFC 9051 allows and matches other servers.

use std::ops::ControlFlow;

use mailrook_types::{BodyPart, PartContent};

use crate::{
    charset::BodyDecoder,
    encoded_word::decode_header_into,
    header::parse_header_fields,
    html::rendered_text_across_markup,
    limits::{CHUNK_BYTES, RENDERED_HTML_BYTES_MAX, SEARCHED_HEADER_BYTES_MAX},
    part_header::{find_parameter, truncate_to_lines},
    section::{body_range, header_range, slice_range},
    split::find_split,
    transfer::TransferDecoder,
};

/// Text that a search key applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchScope {
    /// `HEADER`, `SUBJECT`, `FROM` and other header keys
    Header,
    /// `BODY`
    Body,
    /// `TEXT`: headers and bodies
    Text,
}

/// Consumer of decoded text, fed in pieces.
pub trait TextSink {
    /// Appends a piece to the current text. Pieces are split only where they can be folded
    /// separately.
    fn push_text(&mut self, scope: SearchScope, text: &str) -> ControlFlow<()>;

    /// Ends the text; the next piece belongs to another field or part.
    fn end_text(&mut self, scope: SearchScope);

    /// Number of case-folded bytes of context that the sink needs to find a match.
    fn context_bytes(&self) -> usize {
        usize::MAX
    }

    /// Adds the rendered text of an HTML part whose markup has already been pushed. Only the text
    /// around removed markup is added; the rest is found in the markup itself.
    fn push_rendered_html(&mut self, markup: &str) -> ControlFlow<()> {
        let (text, ends) = rendered_text_across_markup(markup, self.context_bytes());
        let mut start = 0;
        for end in ends {
            self.push_text(SearchScope::Body, &text[start..end])?;
            self.end_text(SearchScope::Body);
            start = end;
        }
        ControlFlow::Continue(())
    }
}

/// Decodes the headers of the message and of all its parts.
pub fn read_headers(raw: &[u8], root: &BodyPart, sink: &mut impl TextSink) -> ControlFlow<()> {
    read_part_headers(raw, root, sink, &mut SEARCHED_HEADER_BYTES_MAX.clone())
}

fn read_part_headers(
    raw: &[u8],
    part: &BodyPart,
    sink: &mut impl TextSink,
    bytes_left: &mut usize,
) -> ControlFlow<()> {
    let header = truncate_to_lines(slice_range(raw, header_range(part)), *bytes_left);
    *bytes_left -= header.len();
    let mut line = String::with_capacity(header.len().min(SHORT_BYTES));
    for field in parse_header_fields(header) {
        // Push the line as one piece, because the value may begin with white space.
        line.clear();
        if let Ok(name) = std::str::from_utf8(field.name) {
            line.push_str(name);
            line.push_str(": ");
        }
        decode_header_into(field.value, &mut line);
        sink.push_text(SearchScope::Header, &line)?;
        sink.end_text(SearchScope::Header);
    }
    let disposition = part.fields.disposition.iter().flat_map(|(_, parameters)| parameters);
    for (name, value) in part.fields.parameters.iter().chain(disposition) {
        if name.ends_with('*') {
            sink.push_text(SearchScope::Header, &String::from_utf8_lossy(value))?;
            sink.end_text(SearchScope::Header);
        }
    }
    children(part).iter().try_for_each(|child| read_part_headers(raw, child, sink, bytes_left))
}

/// Length of all headers of the message and of its parts.
pub fn total_header_bytes(part: &BodyPart) -> usize {
    let own = header_range(part).len();
    children(part).iter().map(total_header_bytes).sum::<usize>() + own
}

/// Decodes the bodies of the part and its descendants.
pub fn read_bodies(raw: &[u8], part: &BodyPart, sink: &mut impl TextSink) -> ControlFlow<()> {
    let is_text = match part.content {
        PartContent::Text(_) => true,
        PartContent::Basic => part.fields.media_type.eq_ignore_ascii_case("message"),
        PartContent::Message { .. } | PartContent::Multipart(_) => false,
    };
    if is_text && part.fields.media_subtype.eq_ignore_ascii_case("html") {
        let mut markup = String::new();
        read_body(raw, part, sink, |text| {
            if markup.len() < RENDERED_HTML_BYTES_MAX {
                markup.push_str(text);
            }
        })?;
        sink.push_rendered_html(&markup)?;
    } else if is_text {
        read_body(raw, part, sink, |_| {})?;
    }
    children(part).iter().try_for_each(|child| read_bodies(raw, child, sink))
}

fn children(part: &BodyPart) -> &[BodyPart] {
    match &part.content {
        PartContent::Multipart(multipart) => &multipart.parts,
        PartContent::Message { body, .. } => std::slice::from_ref(body),
        PartContent::Text(_) | PartContent::Basic => &[],
    }
}

/// Decodes one part, calling `see` on each piece before passing it to the sink.
fn read_body(
    raw: &[u8],
    part: &BodyPart,
    sink: &mut impl TextSink,
    see: impl FnMut(&str),
) -> ControlFlow<()> {
    decode_body(slice_range(raw, body_range(part)), part, sink, see)
}

/// Decodes a body, or the beginning of one.
fn decode_body(
    body: &[u8],
    part: &BodyPart,
    sink: &mut impl TextSink,
    mut see: impl FnMut(&str),
) -> ControlFlow<()> {
    let label = find_parameter(&part.fields.parameters, "charset").unwrap_or_default();
    let mut charset = BodyDecoder::new(&String::from_utf8_lossy(label));
    let mut transfer =
        TransferDecoder::new(&part.fields.encoding).unwrap_or_else(|_| TransferDecoder::identity());
    // Most texts are short and ASCII, and need no copy.
    if transfer.is_identity()
        && charset.preserves_ascii()
        && body.len() <= CHUNK_BYTES
        && body.is_ascii()
        && let Ok(text) = std::str::from_utf8(body)
        && text.len() - text.trim_end().len() <= BLANKS_MAX
    {
        see(text);
        sink.push_text(SearchScope::Body, text)?;
        sink.end_text(SearchScope::Body);
        return ControlFlow::Continue(());
    }
    let mut bytes = Vec::with_capacity(body.len().min(CHUNK_BYTES));
    let mut text = String::with_capacity(body.len().min(CHUNK_BYTES));
    for chunk in body.chunks(CHUNK_BYTES) {
        if transfer.is_identity() {
            charset.push(chunk, false, &mut text);
        } else {
            transfer.push(chunk, &mut bytes);
            charset.push(&bytes, false, &mut text);
            bytes.clear();
        }
        collapse_trailing_blanks(&mut text);
        if text.len() < SHORT_BYTES {
            continue;
        }
        let end = find_split(&text);
        see(&text[..end]);
        sink.push_text(SearchScope::Body, &text[..end])?;
        text.drain(..end);
    }
    transfer.finish(&mut bytes);
    charset.push(&bytes, true, &mut text);
    see(&text);
    sink.push_text(SearchScope::Body, &text)?;
    sink.end_text(SearchScope::Body);
    ControlFlow::Continue(())
}

/// Minimum length of text to pass on. Shorter text is buffered, because it may contain no position
/// for [`find_split`].
const SHORT_BYTES: usize = 1 << 10;

/// Maximum length of trailing blanks that are passed on unchanged.
const BLANKS_MAX: usize = 128;

/// Collapses a run of trailing blanks too long for [`find_split`] into one blank, which is its
/// folded form.
fn collapse_trailing_blanks(text: &mut String) {
    let words = text.trim_end().len();
    let blanks = &text[words..];
    if blanks.len() > BLANKS_MAX {
        let blank = if blanks.contains('\n') { '\n' } else { ' ' };
        text.truncate(words);
        text.push(blank);
    }
}

/// Decodes a part's text as for searching. Stops after `bytes_max` bytes, but may return somewhat
/// more.
pub fn decode_part_text(raw: &[u8], part: &BodyPart, bytes_max: usize) -> String {
    decode_body_text(slice_range(raw, body_range(part)), part, bytes_max)
}

/// Decodes a part's text from its body or a prefix of it.
pub(crate) fn decode_body_text(body: &[u8], part: &BodyPart, bytes_max: usize) -> String {
    let mut beginning = TextPrefix { text: String::new(), bytes_max };
    // The sink stops the decoder once it has enough.
    let _ = decode_body(body, part, &mut beginning, |_| {});
    beginning.text
}

struct TextPrefix {
    text: String,
    bytes_max: usize,
}

impl TextSink for TextPrefix {
    fn push_text(&mut self, _scope: SearchScope, text: &str) -> ControlFlow<()> {
        let room = self.bytes_max.saturating_sub(self.text.len());
        self.text.push_str(&text[..text.ceil_char_boundary(room)]);
        match self.text.len() < self.bytes_max {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    }

    fn end_text(&mut self, _scope: SearchScope) {}
}

/// Returns the decoded text of a scope, one string per field or part. Holds everything in memory,
/// so it is meant for tests and tools.
pub fn collect_searchable_text(raw: &[u8], root: &BodyPart, scope: SearchScope) -> Vec<String> {
    let mut collected = TextCollector::default();
    // This sink never stops early.
    if scope != SearchScope::Body {
        let _ = read_headers(raw, root, &mut collected);
    }
    if scope != SearchScope::Header {
        let _ = read_bodies(raw, root, &mut collected);
    }
    collected.texts
}

#[derive(Default)]
struct TextCollector {
    texts: Vec<String>,
    current: String,
}

impl TextSink for TextCollector {
    fn push_text(&mut self, _scope: SearchScope, text: &str) -> ControlFlow<()> {
        self.current.push_str(text);
        ControlFlow::Continue(())
    }

    fn end_text(&mut self, _scope: SearchScope) {
        self.texts.push(std::mem::take(&mut self.current));
    }
}
