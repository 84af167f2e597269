//! Decoded size of a part, computed without reading all of a large part.

use std::ops::Range;

use mailrook_mime::{body_range, decoded_size};
use mailrook_types::{BodyPart, PartContent};

use super::body_ranges::{BodyRanges, RangePlan};

/// Largest encoded part that is read in full to get its size: one store chunk.
const WHOLE_MAX: usize = 256 << 10;

/// Bytes read from each end of a larger base64 part to determine its line length.
const EDGE: usize = 4 << 10;

/// True if the part has no transfer encoding to decode.
fn is_unencoded(part: &BodyPart) -> bool {
    let encoding = &part.fields.encoding;
    let has_encoding = matches!(part.content, PartContent::Text(_) | PartContent::Basic);
    !has_encoding
        || ["7bit", "8bit", "binary", ""]
            .iter()
            .any(|plain| encoding.eq_ignore_ascii_case(plain))
}

fn edges(range: &Range<usize>) -> (Range<usize>, Range<usize>) {
    (range.start..range.start + EDGE, range.end - EDGE..range.end)
}

/// Adds the ranges that [`part_size`] needs.
pub(crate) fn plan_part_size(part: &BodyPart, plan: &mut RangePlan) {
    let range = body_range(part);
    if is_unencoded(part) {
        return;
    }
    if range.len() <= WHOLE_MAX || !part.fields.encoding.eq_ignore_ascii_case("base64") {
        plan.add(range);
    } else {
        let (head, tail) = edges(&range);
        plan.add(head);
        plan.add(tail);
    }
}

/// Decoded size of a part. For a large base64 part it is computed from the line length, because
/// encoders use a uniform one.
pub(crate) fn part_size(part: &BodyPart, body: &BodyRanges) -> u64 {
    let range = body_range(part);
    if is_unencoded(part) {
        return range.len() as u64;
    }
    if let Some(bytes) = body.get(range.clone()) {
        return decoded_size(&part.fields.encoding, bytes).unwrap_or(range.len() as u64);
    }
    if range.len() <= WHOLE_MAX {
        return range.len() as u64;
    }
    let (head, tail) = edges(&range);
    match (body.get(head), body.get(tail)) {
        (Some(head), Some(tail)) => base64_size(range.len(), head, tail),
        _ => range.len() as u64,
    }
}

/// Decoded size of base64 data. The lines between `head` and `tail` are assumed to be as long as
/// the last complete line of `head`.
fn base64_size(len: usize, head: &[u8], tail: &[u8]) -> u64 {
    let count = |text: &[u8]| text.iter().filter(|byte| is_letter(**byte)).count() as u64;
    let mut starts = line_starts(head).rev();
    let (last, previous) = (starts.next().unwrap_or(0), starts.next().unwrap_or(0));
    let line = &head[previous..last];
    let letters = if head.len() - last > line.len() {
        // The data is not wrapped.
        count(head) + (len - head.len() - tail.len()) as u64 + count(tail)
    } else {
        let tail = &tail[line_starts(tail).next().unwrap_or(0)..];
        let between = (len - last - tail.len()) as u64;
        count(&head[..last]) + between * count(line) / line.len() as u64 + count(tail)
    };
    letters * 3 / 4
}

/// Offsets of the letters that follow a line ending.
fn line_starts(text: &[u8]) -> impl DoubleEndedIterator<Item = usize> {
    (1..text.len()).filter(move |at| is_letter(text[*at]) && !is_letter(text[*at - 1]))
}

fn is_letter(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/')
}

#[cfg(test)]
mod tests {
    use base64::prelude::*;
    use mailrook_mime::parse_structure;

    use super::*;

    #[test]
    fn irregular_first_and_last_lines_do_not_change_the_size() {
        for first in ["", "\r\n", "AAAA\r\n", "\r\n\r\nAAAAAAAA\n"] {
            for last in ["", "AA==\r\n\r\n", "AAAA\r\n\r\nAAA="] {
                for (letters, ending) in [(76, "\r\n"), (64, "\n"), (76, "\r\n\r\n"), (76, "")] {
                    let lines = ("A".repeat(letters) + ending).repeat(500);
                    let text = format!("{first}{lines}{last}");
                    let expected = text.matches('A').count() as u64 * 3 / 4;
                    let ((head, tail), bytes) = (edges(&(0..text.len())), text.as_bytes());
                    let size = base64_size(bytes.len(), &bytes[head], &bytes[tail]);
                    assert_eq!(size, expected, "{first:?} {ending:?} {last:?}");
                }
            }
        }
    }

    #[test]
    fn sizes_of_files_are_exact() {
        for file_len in [
            0, 1, 100, 100_000, 300_000, 300_001, 300_002, 300_027, 300_047,
        ] {
            for (line_len, line_end) in [(76, "\r\n"), (72, "\n"), (60, "\r\n"), (1 << 20, "\r\n")]
            {
                let file = vec![7; file_len];
                let encoded = BASE64_STANDARD.encode(&file);
                let lines = encoded.as_bytes().chunks(line_len);
                let mut raw = b"Content-Transfer-Encoding: base64\r\n\r\n".to_vec();
                lines.for_each(|line| raw.extend([line, line_end.as_bytes()].concat()));
                let (_, part) = parse_structure(&raw);
                let mut plan = RangePlan::default();
                plan_part_size(&part, &mut plan);
                let mut body = BodyRanges::default();
                let len = u32::try_from(raw.len()).unwrap();
                let mut read = 0;
                for range in plan.merge(len) {
                    read += range.len();
                    body.push(
                        range.start,
                        raw[range.start as usize..range.end as usize].to_vec(),
                    );
                }
                assert_eq!(
                    part_size(&part, &body),
                    file_len as u64,
                    "{file_len} {line_len}"
                );
                assert!(read <= WHOLE_MAX);
            }
        }
    }
}
