//! MIME part, decoded on first use.

use std::ops::Range;
use std::sync::OnceLock;

use mailrook_mime::limits::RENDERED_HTML_BYTES_MAX;
use mailrook_mime::{
    body_range, decode_or_guess_charset, decode_transfer, header_range, parse_structure,
    render_html, slice_range,
};
use mailrook_types::{BodyPart, PartContent};

use crate::bytes::{lossy, truncated};

/// Entry of a depth-first list of parts. Methods take the raw message that it was parsed from.
#[derive(Debug)]
pub(crate) struct Part {
    /// Index after the last descendant.
    pub end: usize,
    /// True for a multipart or an embedded message.
    pub is_container: bool,
    header: Range<usize>,
    /// The body; a multipart's prologue and epilogue; an embedded message's header (RFC 5173 §5.2).
    ranges: Vec<Range<usize>>,
    /// `type/subtype` in lower case.
    content_type: String,
    encoding: Box<str>,
    charset: String,
    decoded: OnceLock<Vec<u8>>,
    rendered: OnceLock<Vec<u8>>,
}

impl Part {
    pub fn parse_all(raw: &[u8]) -> Vec<Self> {
        let mut parts = Vec::new();
        flatten(raw, &parse_structure(raw).1, &mut parts);
        parts
    }

    pub fn header<'a>(&self, raw: &'a [u8]) -> &'a [u8] {
        slice_range(raw, self.header.clone())
    }

    /// True if `wanted` is empty, the part's type, or its type and subtype (RFC 5173 §5.2).
    pub fn has_type(&self, wanted: &[u8]) -> bool {
        let full = self.content_type.as_bytes();
        let media_type = full.split(|&byte| byte == b'/').next().unwrap_or(full);
        wanted.is_empty()
            || wanted.eq_ignore_ascii_case(full)
            || wanted.eq_ignore_ascii_case(media_type)
    }

    pub fn is_text(&self) -> bool {
        self.has_type(b"text") || self.is_html()
    }

    /// Returns the strings that `body :content` tests.
    pub fn contents<'a>(&'a self, raw: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        self.ranges.iter().map(move |range| match self.is_container {
            true => slice_range(raw, range.clone()),
            false => self.decoded.get_or_init(|| self.decode(slice_range(raw, range.clone()))),
        })
    }

    /// Returns the decoded body without HTML markup; nothing for a container.
    pub fn text<'a>(&'a self, raw: &'a [u8]) -> &'a [u8] {
        let content = self.contents(raw).next().filter(|_| !self.is_container);
        let content = content.unwrap_or_default();
        if !self.is_html() {
            return content;
        }
        self.rendered.get_or_init(|| {
            let markup = truncated(content, RENDERED_HTML_BYTES_MAX);
            // Line breaks become spaces, so that a phrase is found across them.
            let mut text = render_html(&String::from_utf8_lossy(markup))
                .trim_start()
                .replace('\n', " ")
                .into_bytes();
            text.extend(&content[markup.len()..]);
            text
        })
    }

    fn is_html(&self) -> bool {
        matches!(self.content_type.as_str(), "text/html" | "application/xhtml+xml")
    }

    fn decode(&self, body: &[u8]) -> Vec<u8> {
        let bytes = decode_transfer(&self.encoding, body).unwrap_or_else(|_| body.to_vec());
        match self.is_text() {
            true => decode_or_guess_charset(&self.charset, &bytes).into_bytes(),
            false => bytes,
        }
    }
}

/// Appends a part and its descendants. The MIME parser bounds the depth.
fn flatten(raw: &[u8], part: &BodyPart, parts: &mut Vec<Part>) {
    let (children, ranges) = match &part.content {
        PartContent::Multipart(multipart) => {
            (&multipart.parts[..], prologue_and_epilogue(raw, part, &multipart.parts))
        }
        PartContent::Message { body, .. } => {
            (std::slice::from_ref(&**body), vec![header_range(body)])
        }
        PartContent::Text(_) | PartContent::Basic => (&[][..], vec![body_range(part)]),
    };
    let fields = &part.fields;
    let charset = fields.parameters.iter().find(|(name, _)| name.eq_ignore_ascii_case("charset"));
    let index = parts.len();
    parts.push(Part {
        end: 0,
        is_container: !children.is_empty(),
        header: header_range(part),
        ranges,
        content_type: format!("{}/{}", fields.media_type, fields.media_subtype)
            .to_ascii_lowercase(),
        encoding: fields.encoding.clone(),
        charset: charset.map(|(_, label)| lossy(label)).unwrap_or_default(),
        decoded: OnceLock::new(),
        rendered: OnceLock::new(),
    });
    for child in children {
        flatten(raw, child, parts);
    }
    parts[index].end = parts.len();
}

/// Returns the text before the first boundary line and after the last.
fn prologue_and_epilogue(raw: &[u8], part: &BodyPart, children: &[BodyPart]) -> Vec<Range<usize>> {
    let (Some(first), Some(last)) = (children.first(), children.last()) else {
        return Vec::new();
    };
    let body = body_range(part);
    let before = slice_range(raw, body.start..header_range(first).start).trim_ascii_end();
    let prologue = &before[..memchr::memrchr(b'\n', before).unwrap_or(0)];
    let prologue = prologue.strip_suffix(b"\r").unwrap_or(prologue);
    let after = slice_range(raw, body_range(last).end..body.end).trim_ascii_start();
    let epilogue_len = memchr::memchr(b'\n', after).map_or(0, |at| after.len() - at - 1);
    vec![body.start..body.start + prologue.len(), body.end - epilogue_len..body.end]
}
