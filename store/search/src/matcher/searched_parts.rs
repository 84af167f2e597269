//! Selection of the parts of a message that a text search has to read.
//!
//! Only headers and searchable parts are read: a few kilobytes of a message with a video. They are
//! concatenated into a smaller message, whose structure is adjusted to match.

use std::ops::Range;

use mailrook_mime::body_range;
use mailrook_types::{BodyPart, PartContent};

/// Maximum gap between two ranges that are merged into one read, which is cheaper than two. An
/// attachment of 4 KiB may be in the cold tier.
const GAP_MAX: u32 = (4 << 10) - 1;

/// Range of a message that is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SearchedRange {
    /// Offset of the range's first byte in the message.
    pub start: u32,
    /// Offset just past the range's last byte in the message.
    pub end: u32,
    /// Offset of the range's first byte in the concatenated ranges.
    pub at: u32,
}

/// Byte ranges of a message that may contain searchable text, in ascending order and not adjacent.
#[derive(Clone, Debug)]
pub struct SearchedParts(Vec<SearchedRange>);

impl SearchedParts {
    /// Ranges of a message of `size` bytes.
    pub fn new(structure: &BodyPart, size: u32) -> SearchedParts {
        let mut ranges = Vec::new();
        collect(structure, &mut ranges);
        // Sorted and merged, they never exceed the message, even if its structure is damaged.
        ranges.sort_unstable_by_key(|range| (range.start, range.end));
        let mut segments: Vec<SearchedRange> = Vec::new();
        for Range { start, end } in ranges {
            let (start, end) = (start.min(size), end.min(size));
            if start >= end {
                continue;
            }
            match segments.last_mut() {
                Some(last) if start <= last.end.saturating_add(GAP_MAX) => {
                    last.end = last.end.max(end);
                }
                last => {
                    let at = last.map_or(0, |last| last.at + (last.end - last.start));
                    segments.push(SearchedRange { start, end, at });
                }
            }
        }
        SearchedParts(segments)
    }

    /// Ranges to read.
    pub fn ranges(&self) -> &[SearchedRange] {
        &self.0
    }

    /// Total length of all ranges. Every message has at least a header, although it may be empty.
    #[allow(clippy::len_without_is_empty, reason = "a length in bytes, not of a collection")]
    pub fn len(&self) -> usize {
        self.0.last().map_or(0, |last| (last.at + (last.end - last.start)) as usize)
    }

    /// Maps an offset in the message to one in the bytes read; the end of a range can be mapped as
    /// well.
    fn place(&self, offset: u32) -> Option<u32> {
        let after = self.0.partition_point(|segment| segment.start <= offset);
        let segment = self.0[..after].last()?;
        (offset <= segment.end).then(|| segment.at + (offset - segment.start))
    }

    /// Rebases a body structure's offsets onto the concatenated ranges.
    pub fn rebase(&self, part: &mut BodyPart) {
        let range = |start: u32, end: u32| match (self.place(start), self.place(end)) {
            (Some(start), Some(end)) if start <= end => (start, end),
            _ => (0, 0),
        };
        let body = if is_searched(part) { range(part.body_start, part.body_end) } else { (0, 0) };
        let header = range(part.header_start, part.body_start);
        // A part without a header or a searched body has an empty range for it, adjacent to the
        // other.
        (part.header_start, part.body_start) = header;
        part.body_end = part.body_start;
        if body.0 < body.1 {
            if header.0 == header.1 {
                (part.header_start, part.body_start) = (body.0, body.0);
            }
            part.body_end = body.1;
        }
        children(part).iter_mut().for_each(|part| self.rebase(part));
    }
}

fn collect(part: &BodyPart, ranges: &mut Vec<Range<u32>>) {
    ranges.push(part.header_start..part.body_start);
    if is_searched(part) {
        debug_assert!(body_range(part).end <= u32::MAX as usize, "offsets have 32 bits");
        ranges.push(part.body_start..part.body_end);
    }
    match &part.content {
        PartContent::Multipart(multipart) => {
            multipart.parts.iter().for_each(|part| collect(part, ranges));
        }
        PartContent::Message { body, .. } => collect(body, ranges),
        PartContent::Text(_) | PartContent::Basic => {}
    }
}

fn children(part: &mut BodyPart) -> &mut [BodyPart] {
    match &mut part.content {
        PartContent::Multipart(multipart) => &mut multipart.parts,
        PartContent::Message { body, .. } => std::slice::from_mut(body),
        PartContent::Text(_) | PartContent::Basic => &mut [],
    }
}

/// True if BODY and TEXT search the part, by the rules of [`mailrook_mime::read_bodies`].
fn is_searched(part: &BodyPart) -> bool {
    match part.content {
        PartContent::Text(_) => true,
        PartContent::Basic => part.fields.media_type.eq_ignore_ascii_case("message"),
        PartContent::Message { .. } | PartContent::Multipart(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::TextMatcher;
    use mailrook_mime::parse_message;

    /// Reads the ranges as a search does, from bytes in memory.
    fn gathered(raw: &[u8], structure: &BodyPart, size: u32) -> (Vec<u8>, BodyPart) {
        let segments = SearchedParts::new(structure, size);
        let mut read = Vec::new();
        for segment in &segments.0 {
            read.resize(segment.at as usize, 0);
            read.extend_from_slice(&raw[segment.start as usize..segment.end as usize]);
        }
        assert_eq!(read.len(), segments.len());
        let mut structure = structure.clone();
        segments.rebase(&mut structure);
        (read, structure)
    }

    fn message(film_len: usize) -> Vec<u8> {
        let film = "QUJD\r\n".repeat(film_len / 6);
        format!(
            "Subject: outer\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\npreamble\r\n\
             --b\r\nContent-Type: video/mp4; name=film.mp4\r\nContent-Transfer-Encoding: base64\r\n\r\n{film}\r\n\
             --b\r\n\r\nfirst text\r\n\
             --b\r\nContent-Type: message/rfc822\r\n\r\nSubject: inner\r\n\r\nsecond text\r\n\
             --b\r\nContent-Type: application/pdf\r\n\r\n{film}\r\n\
             --b\r\nContent-Type: message/delivery-status\r\n\r\nStatus: 5.1.1\r\n--b--\r\nepilogue"
        )
        .into_bytes()
    }

    #[test]
    fn a_film_is_not_read() {
        let raw = message(1 << 20);
        let structure = parse_message(&raw).structure;
        let (read, fitted) = gathered(&raw, &structure, raw.len() as u32);
        assert!(read.len() < 2_000, "{}", read.len());
        for (needle, in_body, in_text) in [
            ("first text", true, true),
            ("second text", true, true),
            ("5.1.1", true, true),
            ("subject: inner", false, true),
            ("film.mp4", false, true),
            ("application/pdf", false, true),
            ("preamble", false, false),
            ("QUJD", false, false),
        ] {
            let matcher = TextMatcher::new(needle);
            assert_eq!(matcher.matches_body(&read, &fitted), in_body, "{needle}");
            assert_eq!(matcher.matches_text(&read, &fitted), in_text, "{needle}");
        }
    }

    #[test]
    fn smallest_cold_attachment_is_not_read() {
        let raw = message(4_098);
        let (read, _) = gathered(&raw, &parse_message(&raw).structure, raw.len() as u32);
        assert!(read.len() < 2_000, "{}", read.len());
    }

    #[test]
    fn a_damaged_structure_reads_no_more_than_there_is() {
        let mut structure = parse_message(&message(600)).structure;
        structure.header_start = u32::MAX;
        structure.body_start = 7;
        let (read, fitted) = gathered(&[b'x'; 100], &structure, 100);
        assert!(read.len() <= 100);
        TextMatcher::new("x").matches_text(&read, &fitted);
    }

    proptest! {
        #[test]
        fn finds_what_the_whole_message_has(
            lines in prop::collection::vec(prop::sample::select(vec![
                "--b", "--b--", "--c", "", "", "abc", "a b c",
                "Content-Type: multipart/mixed; boundary=c",
                "Content-Type: message/rfc822", "Content-Type: text/html", "Content-Type: image/png",
                "Content-Transfer-Encoding: base64", "YWJj", "Subject: abc",
            ]), 0..40),
            film_len in prop::sample::select(vec![0, 100_000]),
        ) {
            let film = "x".repeat(film_len);
            let text = lines.join("\r\n").replace("a b c", &format!("a b c{film}"));
            let raw = format!("Content-Type: multipart/mixed; boundary=b\r\n{text}").into_bytes();
            let structure = parse_message(&raw).structure;
            let (read, fitted) = gathered(&raw, &structure, raw.len() as u32);
            for needle in ["abc", "a b", "YWJj", "content-type: text", "image", "x"] {
                let matcher = TextMatcher::new(needle);
                prop_assert_eq!(matcher.matches_body(&read, &fitted), matcher.matches_body(&raw, &structure));
                prop_assert_eq!(matcher.matches_text(&read, &fitted), matcher.matches_text(&raw, &structure));
            }
        }
    }
}
