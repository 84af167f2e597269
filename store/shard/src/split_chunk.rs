//! Framing of a chunk whose attachments are separate from its text.
//!
//! The format is `base64_len`, followed by the layout and the parts, each preceded by its length.
//! Numbers are four bytes, little-endian. A value has exactly one encoding, so a shard that takes a
//! chunk apart returns the same bytes.

/// Content of a chunk with the codec [`Split`](crate::BodyChunkCodec::Split). The state machine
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
        Some(SplitChunk {
            base64_len: u32::from_le_bytes(*base64_len),
            layout,
            parts,
        })
    }
}

fn split_field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk::<4>()?;
    rest.split_at_checked(u32::from_le_bytes(*len) as usize)
}
