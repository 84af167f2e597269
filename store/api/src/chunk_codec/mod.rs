//! Encoding of bodies as chunks. Each chunk decodes by itself, whatever the codecs of the others.

mod base64_lines;
mod lz4;
mod split;
#[cfg(test)]
mod tests;
mod zstd;

use std::{borrow::Cow, fmt::Display};

use mailrook_shard::{BodyChunk, BodyChunkCodec};
use mailrook_types::BodyPart;

use crate::StoreError;

/// Encodes a message. Attachments are stored decoded only in chunks that are verified to read back
/// exactly.
pub(crate) fn encode_body(message: &[u8], structure: &BodyPart) -> Vec<BodyChunk> {
    let mut upcoming = split::parts(message, structure).peekable();
    let mut parts: Vec<split::Part> = Vec::new();
    let mut chunks = Vec::new();
    for raw in message.chunks(BodyChunk::RAW_LEN) {
        let start = chunks.len() * BodyChunk::RAW_LEN;
        parts.retain(|part| part.span.end > start);
        while let Some(part) = upcoming.next_if(|part| part.span.start < start + raw.len()) {
            parts.push(part);
        }
        let verified = split::encode(raw, start, &parts).filter(|chunk| {
            // The limits of log entries and replies assume that no chunk is larger.
            chunk.bytes.len() <= BodyChunk::RAW_LEN
                && raw_chunk(chunk).is_ok_and(|read| *read == *raw)
        });
        chunks.push(verified.unwrap_or_else(|| compress_chunk(raw)));
    }
    chunks
}

/// Compresses a chunk, or leaves it uncompressed if compression saves no space.
pub(crate) fn compress_chunk(raw: &[u8]) -> BodyChunk {
    match zstd::compress(raw) {
        Some(bytes) if bytes.len() < raw.len() => BodyChunk {
            codec: BodyChunkCodec::Zstd,
            bytes,
        },
        // Not simply `Raw`: a body of legacy chunks has the keys of earlier releases, so it must
        // have their bytes too.
        _ => lz4::compress_chunk(raw),
    }
}

/// Encodes a chunk as releases before [`Feature::BodyParts`](mailrook_types::Feature::BodyParts)
/// do.
///
/// # Errors
/// [`StoreError::Internal`] if the chunk is damaged.
pub fn to_legacy_chunk(chunk: &BodyChunk) -> Result<BodyChunk, StoreError> {
    Ok(lz4::compress_chunk(&raw_chunk(chunk)?))
}

/// Decompresses a chunk.
///
/// # Errors
/// [`StoreError::Internal`] if the chunk is damaged.
pub fn decompress_chunk(chunk: BodyChunk) -> Result<Vec<u8>, StoreError> {
    decompress_at_least(chunk, BodyChunk::RAW_LEN)
}

/// Decompresses a chunk, or borrows one that is not compressed.
pub(crate) fn raw_chunk(chunk: &BodyChunk) -> Result<Cow<'_, [u8]>, StoreError> {
    decode(chunk, BodyChunk::RAW_LEN)
}

/// Copies the bytes `start..end` of a body out of `chunks`, the first of which has number `first`.
///
/// # Errors
/// [`StoreError::Internal`] if a chunk is damaged.
pub fn copy_body_range(
    chunks: Vec<BodyChunk>,
    first: u32,
    start: u32,
    end: u32,
) -> Result<Vec<u8>, StoreError> {
    let (start, end) = (start as usize, end as usize);
    let mut bytes = Vec::new();
    for (index, chunk) in chunks.into_iter().enumerate() {
        let chunk_start = (first as usize + index) * BodyChunk::RAW_LEN;
        let raw = decompress_at_least(chunk, end.saturating_sub(chunk_start))?;
        let from = start.saturating_sub(chunk_start).min(raw.len());
        let to = end.saturating_sub(chunk_start).min(raw.len());
        if bytes.is_empty() && from == 0 && to == raw.len() {
            // Most bodies are one chunk.
            bytes = raw;
        } else if from < to {
            bytes.extend_from_slice(&raw[from..to]);
        }
    }
    Ok(bytes)
}

fn decompress_at_least(chunk: BodyChunk, wanted: usize) -> Result<Vec<u8>, StoreError> {
    match chunk.codec {
        BodyChunkCodec::Raw => Ok(chunk.bytes),
        _ => decode(&chunk, wanted).map(Cow::into_owned),
    }
}

/// Decodes a chunk, but may stop after `wanted` bytes.
fn decode(chunk: &BodyChunk, wanted: usize) -> Result<Cow<'_, [u8]>, StoreError> {
    match chunk.codec {
        BodyChunkCodec::Raw => Ok(Cow::Borrowed(&chunk.bytes)),
        BodyChunkCodec::Lz4 => lz4::decompress(&chunk.bytes, wanted).map(Cow::Owned),
        BodyChunkCodec::Zstd => zstd::decompress(&chunk.bytes).map(Cow::Owned),
        BodyChunkCodec::Split => split::decode(&chunk.bytes, wanted).map(Cow::Owned),
    }
}

/// Allocates an output buffer. `vec![0; len]` would call `calloc`, and jemalloc zeroes a large
/// allocation by returning its pages to the kernel, so that each of them faults again.
fn zeroed(len: usize) -> Vec<u8> {
    [0_u8].repeat(len)
}

fn damaged(cause: &dyn Display) -> StoreError {
    StoreError::Internal(format!("cannot decompress a chunk of a body: {cause}"))
}
