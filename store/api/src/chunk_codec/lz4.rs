//! Chunks below feature level 14: the raw length (four bytes, little-endian), then one LZ4 block.

use mailrook_shard::{BodyChunk, BodyChunkCodec};

use super::damaged;
use crate::StoreError;

/// Partial decompression is used only if the wanted prefix is at most 1/N of its chunk, because
/// [`decompress_prefix`] is slower per byte than the LZ4 library.
const PREFIX_SHARE_MAX: usize = 4;

/// Minimum LZ4 match length, which a token encodes as zero.
const MATCH_BYTES_MIN: usize = 4;

/// Compresses a chunk, or leaves it uncompressed if compression saves no space.
///
/// The output must never change: these chunks are keyed by the hash of the raw body alone.
pub(super) fn compress_chunk(raw: &[u8]) -> BodyChunk {
    let bytes = lz4_flex::block::compress_prepend_size(raw);
    if bytes.len() < raw.len() {
        return BodyChunk { codec: BodyChunkCodec::Lz4, bytes };
    }
    BodyChunk { codec: BodyChunkCodec::Raw, bytes: raw.to_vec() }
}

/// Decompresses a chunk, but may stop after `wanted` bytes.
pub(super) fn decompress(bytes: &[u8], wanted: usize) -> Result<Vec<u8>, StoreError> {
    let (len, block) =
        lz4_flex::block::uncompressed_size(bytes).map_err(|error| damaged(&error))?;
    if len > BodyChunk::RAW_LEN {
        return Err(damaged(&format!("invalid length of {len} bytes")));
    }
    if wanted <= len / PREFIX_SHARE_MAX
        && let Some(prefix) = decompress_prefix(block, wanted)
    {
        return Ok(prefix);
    }
    lz4_flex::block::decompress(block, len).map_err(|error| damaged(&error))
}

/// Decodes the first `len` bytes of an LZ4 block; the LZ4 library has no partial decoding. Returns
/// `None` if the block is corrupt or too short. The format is in LZ4's `doc/lz4_Block_format.md`.
fn decompress_prefix(mut block: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(len);
    while out.len() < len {
        let token = *block.split_off_first()?;
        let literals = read_length(token >> 4, &mut block)?.min(len - out.len());
        out.extend_from_slice(block.split_off(..literals)?);
        if out.len() == len {
            break;
        }
        let offset = u16::from_le_bytes(block.split_off(..2)?.try_into().ok()?);
        let from = out.len().checked_sub(usize::from(offset));
        let from = from.filter(|_| offset > 0)?;
        let matched = read_length(token & 0xf, &mut block)? + MATCH_BYTES_MIN;
        let end = len.min(out.len() + matched);
        // A match that overlaps its own output repeats.
        while out.len() < end {
            let step = (out.len() - from).min(end - out.len());
            out.extend_from_within(from..from + step);
        }
    }
    Some(out)
}

/// Reads an LZ4 length: four bits of the token and, if those equal 15, further bytes from `block`.
fn read_length(half: u8, block: &mut &[u8]) -> Option<usize> {
    let (mut length, mut continues) = (usize::from(half), half == 0xf);
    while continues {
        let byte = *block.split_off_first()?;
        length += usize::from(byte);
        continues = byte == u8::MAX;
    }
    Some(length)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::Index};

    use super::*;
    use crate::{copy_body_range, decompress_chunk};

    /// Bytes with literals and matches of all lengths, overlapping ones included.
    fn repetitive_bytes() -> impl Strategy<Value = Vec<u8>> {
        let run = prop_oneof![
            (vec(0..3_u8, 0..20), 1..3_usize),
            (vec(any::<u8>(), 0..4), 1..400_usize),
            (vec(any::<u8>(), 0..600), 1..3_usize),
        ];
        vec(run.prop_map(|(bytes, times)| bytes.repeat(times)), 0..12)
            .prop_map(|runs| runs.concat())
    }

    proptest! {
        #[test]
        fn any_range_is_read_back(raw in repetitive_bytes(), start: Index, end: Index) {
            let end = end.index(raw.len() + 1);
            let start = start.index(end + 1);
            let chunk = compress_chunk(&raw);
            let read = copy_body_range(vec![chunk], 0, start as u32, end as u32).unwrap();
            prop_assert_eq!(read, &raw[start..end]);
        }

        #[test]
        fn any_prefix_is_decoded(raw in repetitive_bytes(), len: Index) {
            let len = len.index(raw.len() + 1);
            let block = lz4_flex::block::compress(&raw);
            prop_assert_eq!(decompress_prefix(&block, len), Some(raw[..len].to_vec()));
        }

        #[test]
        fn prefix_of_a_damaged_block_agrees_with_the_library(
            raw in repetitive_bytes(),
            damage in vec(any::<(Index, u8)>(), 0..4),
            cut: Option<Index>,
            len: Index,
        ) {
            let mut block = lz4_flex::block::compress(&raw);
            for (at, byte) in damage {
                *at.get_mut(&mut block) = byte;
            }
            block.truncate(cut.map_or(usize::MAX, |cut| cut.index(block.len())));
            let len = len.index(raw.len() + 1);
            let prefix = decompress_prefix(&block, len);
            prop_assert!(prefix.as_ref().is_none_or(|prefix| prefix.len() == len));
            if let Ok(whole) = lz4_flex::block::decompress(&block, BodyChunk::RAW_LEN) {
                prop_assert_eq!(prefix.as_deref(), whole.get(..len));
            }
        }
    }

    #[test]
    fn a_short_read_stops_early() {
        let raw = b"some words\n".repeat(1_000);
        let mut chunk = compress_chunk(&raw);
        chunk.bytes.pop();
        assert_eq!(copy_body_range(vec![chunk.clone()], 0, 5, 99).unwrap(), raw[5..99]);
        assert!(copy_body_range(vec![chunk], 0, 0, 11_000).is_err());
    }

    #[test]
    fn a_match_outside_the_output_is_an_error() {
        for offset in [0, 2] {
            let chunk = BodyChunk {
                codec: BodyChunkCodec::Lz4,
                bytes: vec![99, 0, 0, 0, 0x10, b'a', offset, 0, 0],
            };
            assert!(copy_body_range(vec![chunk], 0, 0, 3).is_err());
        }
    }

    #[test]
    fn a_damaged_chunk_is_an_error() {
        let chunk = BodyChunk { codec: BodyChunkCodec::Lz4, bytes: b"no frame".to_vec() };
        assert!(matches!(decompress_chunk(chunk), Err(StoreError::Internal(_))));
    }
}
