//! Chunks whose base64 attachments are cut out, decoded and compressed as separate parts.
//!
//! An attachment is divided into parts from its own start, so the same file gives the same parts at
//! any offset and with any line length. A part that crosses a chunk boundary is in both chunks.
//!
//! The layout of a [`SplitChunk`] is a postcard list with one [`Placement`] per part, followed by
//! the remaining text as a zstd frame. Each part is a zstd frame too.

use std::{cell::RefCell, ops::Range};

use mailrook_shard::{BodyChunk, BodyChunkCodec, SplitChunk};
use mailrook_types::{BodyPart, PartContent};
use serde::{Deserialize, Serialize};

use super::{base64_lines::LineFormat, damaged, overlap, zstd};
use crate::StoreError;

/// Base64 characters per part, which decode to 48 KiB. A chunk overlaps at most five parts of one
/// attachment, and those are still smaller than its raw bytes.
const PART_CHARS: usize = 64 << 10;

/// Minimum encoded size of an attachment to cut out. A part's keys and records take about 300 bytes.
pub const ATTACHMENT_LEN_MIN: usize = 4 << 10;

thread_local! {
    // Reused, because new buffers must be zeroed.
    static SCRATCH: RefCell<Scratch> = RefCell::default();
}

/// Intermediate buffers of the decoder.
#[derive(Default)]
struct Scratch {
    text: Vec<u8>,
    part: Vec<u8>,
    base64: Vec<u8>,
}

/// Piece of an attachment.
pub(super) struct Part {
    /// Position of its base64 in the message.
    pub(super) span: Range<usize>,
    format: LineFormat,
    frame: Vec<u8>,
}

/// Position of a part in a chunk. [`SplitChunk::parts_in`] also reads this format.
#[derive(Serialize, Deserialize)]
struct Placement {
    /// Bytes of text since the previous part.
    text_len: usize,
    format: LineFormat,
    /// Range of the part's base64 that lies within the chunk.
    visible: Range<usize>,
}

/// Returns the parts of a message in order. Irregular base64 is left out, and so remains text.
pub(super) fn parts(message: &[u8], structure: &BodyPart) -> impl Iterator<Item = Part> {
    let mut spans = Vec::new();
    find_spans(message, structure, &mut spans);
    spans.into_iter().filter_map(move |(span, format)| {
        let frame = zstd::compress(&format.decode(&message[span.clone()])?)?;
        Some(Part { span, format, frame })
    })
}

/// The parser limits the depth of this recursion.
fn find_spans(message: &[u8], entity: &BodyPart, spans: &mut Vec<(Range<usize>, LineFormat)>) {
    match &entity.content {
        PartContent::Multipart(multipart) => {
            for child in &multipart.parts {
                find_spans(message, child, spans);
            }
        }
        _ if entity.fields.encoding.eq_ignore_ascii_case("base64") => {
            let range = entity.body_start as usize..entity.body_end as usize;
            let text = message.get(range).unwrap_or_default().trim_ascii_end();
            let end = entity.body_start as usize + text.len();
            let text = text.trim_ascii_start();
            if text.len() >= ATTACHMENT_LEN_MIN
                && let Some(mut format) = LineFormat::detect(text)
            {
                let mut start = end - text.len();
                while start < end {
                    let (len, next) = format.advance(PART_CHARS);
                    spans.push((start..end.min(start + len), format));
                    start += len;
                    format = next;
                }
            }
        }
        PartContent::Message { body, .. } => find_spans(message, body, spans),
        PartContent::Text(_) | PartContent::Basic => {}
    }
}

/// Encodes the chunk at offset `start` of its message, given the parts that overlap it. Returns
/// `None` if there are none.
pub(super) fn encode(raw: &[u8], start: usize, parts: &[Part]) -> Option<BodyChunk> {
    if parts.is_empty() {
        return None;
    }
    let (mut text, mut placements, mut done) = (Vec::new(), Vec::new(), 0);
    for part in parts {
        let from = part.span.start.saturating_sub(start);
        let to = part.span.end.checked_sub(start)?.min(raw.len());
        let skipped = start.saturating_sub(part.span.start);
        text.extend_from_slice(raw.get(done..from)?);
        placements.push(Placement {
            text_len: from - done,
            format: part.format,
            visible: skipped..skipped + to - from,
        });
        done = to;
    }
    text.extend_from_slice(&raw[done..]);
    let mut layout = mailrook_kv::encode(&placements);
    layout.extend(zstd::compress(&text)?);
    let chunk = SplitChunk {
        base64_len: (raw.len() - text.len()) as u32,
        layout: &layout,
        parts: parts.iter().map(|part| part.frame.as_slice()).collect(),
    };
    Some(BodyChunk { codec: BodyChunkCodec::Split, bytes: chunk.encode() })
}

/// Decodes `range` of a chunk's raw bytes, or less at its end. Parts outside it may be empty.
pub(super) fn decode(
    chunk: Option<SplitChunk<'_>>,
    range: &Range<usize>,
) -> Result<Vec<u8>, StoreError> {
    let chunk = chunk.ok_or_else(invalid)?;
    SCRATCH.with_borrow_mut(|scratch| decode_with(chunk, range, scratch))
}

fn decode_with(
    chunk: SplitChunk<'_>,
    range: &Range<usize>,
    scratch: &mut Scratch,
) -> Result<Vec<u8>, StoreError> {
    let (placements, frame) = mailrook_kv::decode_prefix::<Vec<Placement>>(chunk.layout)
        .map_err(|error| damaged(&error))?;
    let mut text = zstd::decompress_into(frame, &mut scratch.text)?;
    let len = text.len() + chunk.base64_len as usize;
    if len > BodyChunk::RAW_LEN || placements.len() != chunk.parts.len() {
        return Err(invalid());
    }
    let (mut raw, mut at) = (Vec::with_capacity(overlap(range, 0, len).len()), 0_usize);
    for (placement, part) in placements.into_iter().zip(chunk.parts) {
        let before = text.split_off(..placement.text_len).ok_or_else(invalid)?;
        raw.extend_from_slice(&before[overlap(range, at, before.len())]);
        at += before.len();
        let (format, visible) = (placement.format, placement.visible);
        if at.saturating_add(visible.len()) > len {
            return Err(invalid());
        }
        let wanted = overlap(range, at, visible.len());
        if !wanted.is_empty() {
            let bytes = zstd::decompress_into(part, &mut scratch.part)?;
            let wanted = visible.start + wanted.start..visible.start + wanted.end;
            if format.encode(bytes, &wanted, &mut scratch.base64, &mut raw) < visible.end {
                return Err(invalid());
            }
        }
        at += visible.len();
    }
    raw.extend_from_slice(&text[overlap(range, at, text.len())]);
    (at + text.len() == len).then_some(raw).ok_or_else(invalid)
}

fn invalid() -> StoreError {
    damaged(&"the layout does not match the parts")
}
