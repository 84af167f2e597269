//! Single-pass parser for the MIME structure of a message.
//!
//! RFC 2046 leaves some cases open, and real mail often violates it. In these cases the parser
//! follows Dovecot:
//! - A line that starts with `--` and the boundary of an open multipart is a delimiter, whatever
//!   follows (RFC 2046 §5.1.1). If several boundaries match, the longest wins, then the innermost.
//!   The preceding line ending is part of the delimiter.
//! - A delimiter of an outer multipart ends all parts open inside it, and the end of the message
//!   ends all parts. A delimiter also ends a header that lacks its empty line.
//! - Text after a closing delimiter, up to a delimiter of an outer multipart, belongs to the
//!   multipart's body.
//! - A multipart without a boundary, or without any delimiter, has its entire body as one
//!   `text/plain` part, so that no content is hidden.
//! - Embedded messages are parsed without decoding, because RFC 2046 §5.2.1 allows them no transfer
//!   encoding.
//!
//! Each byte is examined a constant number of times. Only lines that start with `--` are compared
//! with the open boundaries, of which there are at most [`DEPTH_MAX`].

use mailrook_types::{BodyPart, Envelope, MultipartBody, PartContent, PartFields, TextPart};

use crate::{
    header::{is_line_end, line_length},
    limits::{BOUNDARY_BYTES_MAX, DEPTH_MAX, PARTS_MAX},
    part_header::{self, DefaultType, HeaderParseBudget, find_parameter},
};

/// Parses a message of less than 4 GiB into its envelope and its root part.
pub(crate) fn parse_message_structure(raw: &[u8]) -> (Envelope, BodyPart) {
    let mut walker = StructureParser {
        raw,
        open: OpenBoundaries::default(),
        parts_left: PARTS_MAX,
        header_budget: HeaderParseBudget::new(),
    };
    let mut envelope = Envelope::default();
    let (root, _) = walker.parse_part(0, DefaultType::TextPlain, Some(&mut envelope), 0);
    (envelope, root)
}

struct StructureParser<'a> {
    raw: &'a [u8],
    open: OpenBoundaries,
    parts_left: usize,
    header_budget: HeaderParseBudget,
}

/// Boundaries of the open multiparts, the outermost first.
#[derive(Default)]
struct OpenBoundaries {
    texts: Vec<Vec<u8>>,
    /// Boundaries with their nesting levels, sorted for binary search. Among equal boundaries the
    /// innermost is last.
    sorted: Vec<(Vec<u8>, usize)>,
}

impl OpenBoundaries {
    fn push(&mut self, text: &[u8]) {
        self.texts.push(text.to_vec());
        self.sort();
    }

    fn truncate(&mut self, level: usize) {
        if self.texts.len() > level {
            self.texts.truncate(level);
            self.sort();
        }
    }

    fn sort(&mut self) {
        self.sorted = self.texts.iter().cloned().zip(0..).collect();
        self.sorted.sort_unstable();
    }

    /// Returns the level and length of the longest boundary that `line` starts with, preferring the
    /// innermost on a tie.
    fn find(&self, line: &[u8]) -> Option<(usize, usize)> {
        let mut start = line;
        loop {
            // Take the greatest boundary that sorts at or before `start`. If it is not a prefix of
            // `start`, any boundary that is must also be a prefix of their common prefix, so search
            // again with that.
            let below = self.sorted.partition_point(|(text, _)| text[..] <= *start);
            let (text, level) = self.sorted[..below].last()?;
            let common = text.iter().zip(start).take_while(|(one, other)| one == other).count();
            if common == text.len() {
                return Some((*level, common));
            }
            start = &start[..common];
        }
    }
}

/// End of a part.
#[derive(Clone, Copy, Debug)]
struct PartEnd {
    /// Offset just past the part.
    at: usize,
    /// Boundary delimiter that ends the part; `None` at the end of the message.
    delimiter: Option<Delimiter>,
}

#[derive(Clone, Copy, Debug)]
struct Delimiter {
    /// Index of the delimiter's boundary in `open`.
    level: usize,
    /// True for the closing delimiter of a multipart.
    closing: bool,
    /// Offset just past the delimiter line.
    after: usize,
}

impl StructureParser<'_> {
    /// Parses the part whose header starts at `start`. Returns it with its end.
    fn parse_part(
        &mut self,
        start: usize,
        default: DefaultType,
        envelope: Option<&mut Envelope>,
        depth: usize,
    ) -> (BodyPart, PartEnd) {
        self.parts_left = self.parts_left.saturating_sub(1);
        if self.parts_left == 0 {
            self.open.truncate(0);
            let stop = PartEnd { at: self.raw.len(), delimiter: None };
            return (body_part(start, start, stop.at, opaque_fields(), PartContent::Basic), stop);
        }
        let (body_start, header_stop) = self.header_end(start);
        let mut fields = part_header::parse_part_header(
            &self.raw[start..body_start],
            default,
            envelope,
            &mut self.header_budget,
        );
        let is = |media_type: &str| fields.media_type.eq_ignore_ascii_case(media_type);
        let is_message = is("message")
            && (fields.media_subtype.eq_ignore_ascii_case("rfc822")
                || fields.media_subtype.eq_ignore_ascii_case("global"));
        let is_text = is("text");
        let (content, stop) = if is("multipart") {
            self.parse_multipart(&mut fields, body_start, header_stop, depth)
        } else if is_message {
            self.parse_message_part(&mut fields, body_start, header_stop, depth)
        } else {
            let stop = header_stop.unwrap_or_else(|| self.next_delimiter(body_start, body_start));
            let lines = || self.count_lines(body_start, stop.at);
            (
                if is_text {
                    PartContent::Text(TextPart { lines: lines() })
                } else {
                    PartContent::Basic
                },
                stop,
            )
        };
        (body_part(start, body_start, stop.at, fields, content), stop)
    }

    /// Parses a `multipart/*` body. If it cannot be split, `fields` is changed to describe an
    /// opaque part.
    fn parse_multipart(
        &mut self,
        fields: &mut PartFields,
        body_start: usize,
        header_stop: Option<PartEnd>,
        depth: usize,
    ) -> (PartContent, PartEnd) {
        if depth >= DEPTH_MAX {
            return self.opaque_part(fields, body_start, header_stop);
        }
        let boundary = find_parameter(&fields.parameters, "boundary").map(<[u8]>::trim_ascii_end);
        let boundary = boundary.filter(|text| !text.is_empty() && text.len() <= BOUNDARY_BYTES_MAX);
        let child_default = match &*fields.media_subtype {
            subtype if subtype.eq_ignore_ascii_case("digest") => DefaultType::MessageRfc822,
            _ => DefaultType::TextPlain,
        };
        let level = self.open.texts.len();
        let mut parts = Vec::new();
        let mut stop = match (header_stop, boundary) {
            (Some(stop), _) => stop,
            (None, None) => self.next_delimiter(body_start, body_start),
            (None, Some(boundary)) => {
                self.open.push(boundary);
                self.next_delimiter(body_start, body_start)
            }
        };
        while let Some(delimiter) = stop.delimiter.filter(|delimiter| delimiter.level == level) {
            if delimiter.closing {
                self.open.truncate(level);
                stop = self.next_delimiter(delimiter.after, body_start);
                break;
            }
            // A delimiter at the end of a truncated message does not start a part.
            if delimiter.after >= self.raw.len() && !parts.is_empty() {
                stop = PartEnd { at: self.raw.len(), delimiter: None };
                break;
            }
            let (part, part_stop) =
                self.parse_part(delimiter.after, child_default, None, depth + 1);
            parts.push(part);
            stop = part_stop;
        }
        self.open.truncate(level);
        if parts.is_empty() {
            if self.parts_left <= 1 {
                *fields = opaque_fields();
                return (PartContent::Basic, stop);
            }
            self.parts_left -= 1;
            parts.push(self.whole_body_as_text(body_start, stop.at));
        }
        (PartContent::Multipart(MultipartBody { parts }), stop)
    }

    /// Parses `message/rfc822` or `message/global`.
    fn parse_message_part(
        &mut self,
        fields: &mut PartFields,
        body_start: usize,
        header_stop: Option<PartEnd>,
        depth: usize,
    ) -> (PartContent, PartEnd) {
        if depth >= DEPTH_MAX || self.parts_left <= 1 {
            return self.opaque_part(fields, body_start, header_stop);
        }
        let mut envelope = Box::new(Envelope::default());
        let (body, stop) = match header_stop {
            // The part's own header was truncated, so the embedded message is empty.
            Some(stop) => {
                self.parts_left -= 1;
                (self.whole_body_as_text(body_start, body_start), stop)
            }
            None => {
                self.parse_part(body_start, DefaultType::TextPlain, Some(&mut envelope), depth + 1)
            }
        };
        let lines = self.count_lines(body_start, stop.at);
        (PartContent::Message { envelope, body: Box::new(body), lines }, stop)
    }

    /// Describes a part beyond a limit as opaque data, as Dovecot does, because clients expect
    /// composite types to have children.
    fn opaque_part(
        &mut self,
        fields: &mut PartFields,
        body_start: usize,
        header_stop: Option<PartEnd>,
    ) -> (PartContent, PartEnd) {
        *fields = opaque_fields();
        (
            PartContent::Basic,
            header_stop.unwrap_or_else(|| self.next_delimiter(body_start, body_start)),
        )
    }

    fn whole_body_as_text(&mut self, start: usize, end: usize) -> BodyPart {
        let fields = part_header::parse_part_header(
            &[],
            DefaultType::TextPlain,
            None,
            &mut self.header_budget,
        );
        let lines = self.count_lines(start, end);
        body_part(start, start, end, fields, PartContent::Text(TextPart { lines }))
    }

    /// Returns the offset just past the header at `start` and its empty line, and the delimiter
    /// that truncated the header, if any.
    fn header_end(&self, start: usize) -> (usize, Option<PartEnd>) {
        let mut at = start;
        while at < self.raw.len() {
            let rest = &self.raw[at..];
            if is_line_end(rest) {
                return (at + line_length(rest), None);
            }
            if let Some(delimiter) = self.delimiter_at(at) {
                return (at, Some(PartEnd { at, delimiter: Some(delimiter) }));
            }
            at += line_length(rest);
        }
        (at, None)
    }

    /// Finds the next delimiter from the line that starts at `from`, for a part whose body starts at `body_start`.
    fn next_delimiter(&self, from: usize, body_start: usize) -> PartEnd {
        let end = PartEnd { at: self.raw.len(), delimiter: None };
        if self.open.texts.is_empty() {
            return end;
        }
        let stop_at = |line: usize, delimiter| PartEnd {
            at: self.end_of_previous_line(line).max(body_start),
            delimiter: Some(delimiter),
        };
        if let Some(delimiter) = self.delimiter_at(from) {
            return stop_at(from, delimiter);
        }
        let rest = &self.raw[from.min(self.raw.len())..];
        for newline in memchr::memmem::find_iter(rest, b"\n--") {
            let line = from + newline + 1;
            if let Some(delimiter) = self.delimiter_at(line) {
                return stop_at(line, delimiter);
            }
        }
        end
    }

    /// End of the line before the one at `line`, without its CRLF or LF.
    fn end_of_previous_line(&self, line: usize) -> usize {
        let before = &self.raw[..line];
        crate::header::without_line_end(before).len()
    }

    /// Parses the line that starts at `line` as a delimiter.
    fn delimiter_at(&self, line: usize) -> Option<Delimiter> {
        let text = self.raw.get(line..)?.strip_prefix(b"--")?;
        let (level, length) = self.open.find(text)?;
        let closing = text[length..].starts_with(b"--");
        let after = line + 2 + length;
        Some(Delimiter { level, closing, after: after + line_length(&self.raw[after..]) })
    }

    /// Counts the line endings from `start` to `end`, which is how Dovecot and Cyrus count lines.
    fn count_lines(&self, start: usize, end: usize) -> u32 {
        memchr::memchr_iter(b'\n', &self.raw[start.min(end)..end]).count() as u32
    }
}

fn body_part(
    header_start: usize,
    body_start: usize,
    body_end: usize,
    fields: PartFields,
    content: PartContent,
) -> BodyPart {
    // The caller has truncated the message to less than 4 GiB.
    let offset = |at: usize| u32::try_from(at).unwrap_or(u32::MAX);
    BodyPart {
        header_start: offset(header_start),
        body_start: offset(body_start),
        body_end: offset(body_end),
        fields,
        content,
    }
}

/// Returns the MIME fields for a part that is treated as opaque data.
pub(crate) fn opaque_fields() -> PartFields {
    PartFields {
        media_type: "application".into(),
        media_subtype: "octet-stream".into(),
        encoding: "7BIT".into(),
        ..PartFields::default()
    }
}
