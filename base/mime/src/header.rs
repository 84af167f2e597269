//! Splits a header section into fields, leaving the values unparsed.
//!
//! Lines end with LF or CRLF. Lines that start with a space or tab continue the previous field. A
//! line without a colon is a nameless field, which is kept in raw output and skipped otherwise.

use std::cmp::Ordering;

use memchr::memchr;

/// Field of a header section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeaderField<'a> {
    /// Name without the colon; empty if the line has no colon.
    pub name: &'a [u8],
    /// Value after the colon, still folded, without the final line ending.
    pub value: &'a [u8],
    /// Complete field, including its line ending.
    pub raw: &'a [u8],
}

impl HeaderField<'_> {
    /// True if the field has this name, ignoring case.
    pub fn has_name(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name.as_bytes())
    }
}

/// Iterator over the fields of a header section, up to its empty line or end.
#[derive(Clone, Debug)]
pub struct HeaderFieldIter<'a> {
    rest: &'a [u8],
}

/// Iterates over the fields of `header`. The terminating empty line is optional.
pub fn parse_header_fields(header: &[u8]) -> HeaderFieldIter<'_> {
    HeaderFieldIter { rest: header }
}

impl<'a> Iterator for HeaderFieldIter<'a> {
    type Item = HeaderField<'a>;

    fn next(&mut self) -> Option<HeaderField<'a>> {
        if self.rest.is_empty() || is_line_end(self.rest) {
            self.rest = &[];
            return None;
        }
        let first_line_len = line_length(self.rest);
        let mut end = first_line_len;
        while matches!(self.rest.get(end), Some(b' ' | b'\t')) {
            end += line_length(&self.rest[end..]);
        }
        let (raw, rest) = self.rest.split_at(end);
        self.rest = rest;
        let content = without_line_end(raw);
        // Look for the colon only on the first line, not on continuation lines.
        let first_line = &content[..first_line_len.min(content.len())];
        Some(match memchr(b':', first_line) {
            Some(colon) => HeaderField {
                name: content[..colon].trim_ascii(),
                value: &content[colon + 1..],
                raw,
            },
            None => HeaderField { name: &[], value: content, raw },
        })
    }
}

/// Length of the first line of `bytes`, with its line end.
pub(crate) fn line_length(bytes: &[u8]) -> usize {
    memchr(b'\n', bytes).map_or(bytes.len(), |at| at + 1)
}

/// True if `bytes` start with an empty line.
pub(crate) fn is_line_end(bytes: &[u8]) -> bool {
    bytes.starts_with(b"\n") || bytes.starts_with(b"\r\n")
}

/// Removes CRLF or LF at the end.
pub(crate) fn without_line_end(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// Unfolds a value (RFC 5322 §2.2.3) and trims surrounding white space.
///
/// NUL, which is not allowed in IMAP strings (RFC 9051 §4.3), becomes U+FFFD. All other bytes are
/// unchanged.
pub fn unfold(value: &[u8]) -> Vec<u8> {
    let value = value.trim_ascii();
    let mut out = Vec::with_capacity(value.len());
    let mut rest = value;
    while let Some(at) = memchr::memchr2(b'\n', 0, rest) {
        if rest[at] == 0 {
            out.extend_from_slice(&rest[..at]);
            out.extend_from_slice("\u{fffd}".as_bytes());
        } else {
            out.extend_from_slice(without_line_end(&rest[..=at]));
        }
        rest = &rest[at + 1..];
    }
    out.extend_from_slice(rest);
    out
}

/// Implements `HEADER.FIELDS` and `HEADER.FIELDS.NOT` (RFC 9051 §6.4.5). Returns the raw fields
/// whose name is in `names` (or, with `not`, is not), followed by an empty line.
pub fn select_header_fields<N: AsRef<[u8]>>(header: &[u8], names: &[N], not: bool) -> Vec<u8> {
    let mut wanted: Vec<&[u8]> = names.iter().map(AsRef::as_ref).collect();
    wanted.sort_unstable_by(|a, b| compare_names(a, b));
    let mut out = Vec::new();
    for field in parse_header_fields(header) {
        let listed = wanted.binary_search_by(|name| compare_names(name, field.name)).is_ok();
        if listed != not {
            out.extend_from_slice(field.raw);
        }
    }
    if !out.is_empty() && !out.ends_with(b"\n") {
        out.extend_from_slice(b"\r\n");
    }
    out.extend_from_slice(b"\r\n");
    out
}

/// Orders names by length, and then without regard to case.
fn compare_names(a: &[u8], b: &[u8]) -> Ordering {
    let lower = u8::to_ascii_lowercase;
    let by_text = || a.iter().map(lower).cmp(b.iter().map(lower));
    a.len().cmp(&b.len()).then_with(by_text)
}

/// Leading fields of a header or message that fit into `len_max` bytes.
pub fn truncate_to_fields(header: &[u8], len_max: usize) -> &[u8] {
    let mut len = 0;
    for field in parse_header_fields(header) {
        if len + field.raw.len() > len_max {
            break;
        }
        len += field.raw.len();
    }
    &header[..len]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_cut_at_unfolded_line_ends() {
        let header = b"A: 1\r\nB : two\r\n\tlines: here\r\nno colon\nC:\n\nbody: x";
        let cut: Vec<_> = parse_header_fields(header).map(|f| (f.name, f.value)).collect();
        assert_eq!(
            cut,
            [
                (&b"A"[..], &b" 1"[..]),
                (b"B", b" two\r\n\tlines: here"),
                (b"", b"no colon"),
                (b"C", b"")
            ]
        );
    }

    #[test]
    fn unfolding_removes_line_ends_alone() {
        assert_eq!(unfold(b" a\r\n b\n\tc \r\n"), b"a b\tc");
        assert_eq!(unfold(b"x\0y"), "x\u{fffd}y".as_bytes());
        assert_eq!(unfold(b" \r\n "), b"");
    }

    #[test]
    fn header_fields_keep_order_and_folding_and_end_with_an_empty_line() {
        let header = b"To: a\r\nsubject: x\r\n y\r\nCc: b\r\nTO: c";
        assert_eq!(
            select_header_fields(header, &["Subject", "to"], false),
            b"To: a\r\nsubject: x\r\n y\r\nTO: c\r\n\r\n"
        );
        assert_eq!(select_header_fields(header, &["Subject", "to"], true), b"Cc: b\r\n\r\n");
        assert_eq!(select_header_fields(header, &["X"], false), b"\r\n");
    }
}
