//! Framing of a chunk whose attachments are separate from its text.
//!
//! The format is `base64_len`, followed by the layout and the parts, each preceded by its length.
//! Numbers are four bytes, little-endian. A value has exactly one encoding, so a shard that takes a
//! chunk apart returns the same bytes.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{BodyChunk, ColdPart};

/// Entry of the list that starts a layout: the length of the text before a part, the part's line
/// format, and the range of its base64 that lies within the chunk.
type Placement = (usize, (usize, usize, bool), Range<usize>);

/// Content of a chunk with the codec [`Split`](crate::BodyChunkCodec::Split). Applying a command
/// interprets neither the layout nor the parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitChunk<'a> {
    /// Number of the chunk's raw bytes that the parts stand for.
    pub base64_len: u32,
    /// The remaining text, and the positions of the parts in it.
    pub layout: &'a [u8],
    /// Pieces of decoded attachments.
    pub parts: Vec<&'a [u8]>,
}

impl<'a> SplitChunk<'a> {
    /// Encodes the chunk.
    pub fn encode(&self) -> Vec<u8> {
        let fields = || std::iter::once(&self.layout).chain(&self.parts);
        let len: usize = fields().map(|field| size_of::<u32>() + field.len()).sum();
        let mut bytes = Vec::with_capacity(size_of::<u32>() + len);
        bytes.extend_from_slice(&self.base64_len.to_le_bytes());
        for field in fields() {
            bytes.extend_from_slice(&(field.len() as u32).to_le_bytes());
            bytes.extend_from_slice(field);
        }
        bytes
    }

    /// Decodes a chunk; `None` if it is truncated.
    pub fn decode(bytes: &'a [u8]) -> Option<SplitChunk<'a>> {
        let (base64_len, rest) = bytes.split_first_chunk::<4>()?;
        let (layout, mut rest) = split_field(rest)?;
        let mut parts = Vec::new();
        while !rest.is_empty() {
            let (part, after) = split_field(rest)?;
            parts.push(part);
            rest = after;
        }
        Some(SplitChunk { base64_len: u32::from_le_bytes(*base64_len), layout, parts })
    }

    /// Returns for each part whether it overlaps `range` of the chunk's raw bytes; `None` if the
    /// layout is malformed.
    pub fn parts_in(&self, range: &Range<usize>) -> Option<Vec<bool>> {
        let (placements, _) = mailrook_kv::decode_prefix::<Vec<Placement>>(self.layout).ok()?;
        let (mut overlaps, mut end) = (Vec::new(), 0_usize);
        for (text_len, _, visible) in placements {
            let start = end.checked_add(text_len)?;
            end = start.checked_add(visible.len())?;
            overlaps.push(start.max(range.start) < end.min(range.end));
        }
        (overlaps.len() == self.parts.len()).then_some(overlaps)
    }
}

/// Chunk in the buffers that it was read into.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadedChunk {
    /// The chunk's own value.
    pub chunk: BodyChunk,
    /// Parts for which `chunk` has only digests. Those that the reader does not need are empty.
    pub parts: Option<Vec<Vec<u8>>>,
    /// Needed parts that must still be read from the cold tier, with their positions in `parts`.
    pub cold: Vec<(usize, ColdPart)>,
}

impl LoadedChunk {
    /// Number of bytes that were read, or are still to be read from the cold tier.
    pub fn stored_len(&self) -> usize {
        let local = self.parts.iter().flatten().map(Vec::len);
        let cold = self.cold.iter().map(|(_, part)| part.len as usize);
        self.chunk.bytes.len() + local.chain(cold).sum::<usize>()
    }

    /// Content of a split chunk, without a copy; `None` if it is truncated.
    pub fn split(&self) -> Option<SplitChunk<'_>> {
        let mut split = SplitChunk::decode(&self.chunk.bytes)?;
        if let Some(parts) = &self.parts {
            split.parts = parts.iter().map(Vec::as_slice).collect();
        }
        Some(split)
    }

    /// Copies the parts into the chunk. None of them may be [cold](LoadedChunk::cold).
    pub fn join(self) -> BodyChunk {
        let joined = self.parts.as_ref().and_then(|_| Some(self.split()?.encode()));
        BodyChunk { codec: self.chunk.codec, bytes: joined.unwrap_or(self.chunk.bytes) }
    }
}

impl From<BodyChunk> for LoadedChunk {
    fn from(chunk: BodyChunk) -> LoadedChunk {
        LoadedChunk { chunk, parts: None, cold: Vec::new() }
    }
}

fn split_field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk::<4>()?;
    rest.split_at_checked(u32::from_le_bytes(*len) as usize)
}

#[cfg(test)]
mod tests {
    use mailrook_types::BlobHash;

    use crate::ShardQuery;

    #[test]
    fn body_range_query_of_level_15_keeps_its_bytes() {
        let (hash, range) = (BlobHash([7; 32]), 1..300);
        let sample = [&[36_u8][..], &[7; 32], &[1, 0xac, 2]].concat();
        assert_eq!(mailrook_kv::encode(&ShardQuery::BodyRange { hash, range }), sample);
    }
}
