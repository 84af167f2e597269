//! Encoding of bodies as chunks. Each chunk decodes by itself, whatever the codecs of the others.

mod base64_lines;
mod lz4;
mod split;
#[cfg(test)]
mod tests;
mod zstd;

use std::{borrow::Cow, fmt::Display, ops::Range};

use mailrook_shard::{BodyChunk, BodyChunkCodec, LoadedChunk, SplitChunk};
use mailrook_types::BodyPart;

pub use self::split::ATTACHMENT_LEN_MIN;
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
        Some(bytes) if bytes.len() < raw.len() => BodyChunk { codec: BodyChunkCodec::Zstd, bytes },
        // Not simply `Raw`: a body of legacy chunks has the keys of earlier releases, so it must
        // have their bytes too.
        _ => lz4::compress_chunk(raw),
    }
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
    decode_chunks(chunks.into_iter().map(LoadedChunk::from), first, start..end)
}

/// Decodes a range of a body from the chunks that were loaded for it.
///
/// # Errors
/// [`StoreError::Internal`] if a chunk is damaged.
pub fn decode_body_range(
    chunks: Vec<LoadedChunk>,
    range: Range<u32>,
) -> Result<Vec<u8>, StoreError> {
    let first = range.start / BodyChunk::RAW_LEN as u32;
    decode_chunks(chunks.into_iter(), first, range)
}

fn decode_chunks(
    chunks: impl Iterator<Item = LoadedChunk>,
    first: u32,
    range: Range<u32>,
) -> Result<Vec<u8>, StoreError> {
    let range = range.start as usize..range.end as usize;
    let mut bytes = Vec::new();
    for (index, chunk) in chunks.enumerate() {
        let chunk_start = (first as usize + index) * BodyChunk::RAW_LEN;
        let raw = decode_within(chunk, overlap(&range, chunk_start, usize::MAX))?;
        match bytes.is_empty() {
            // Most bodies are one chunk.
            true => bytes = raw,
            false => bytes.extend_from_slice(&raw),
        }
    }
    Ok(bytes)
}

/// Decodes `range` of one chunk's raw bytes, or less at its end.
fn decode_within(loaded: LoadedChunk, range: Range<usize>) -> Result<Vec<u8>, StoreError> {
    if loaded.chunk.codec == BodyChunkCodec::Split {
        return split::decode(loaded.split(), &range);
    }
    let raw = decompress_at_least(loaded.chunk, range.end)?;
    let wanted = overlap(&range, 0, raw.len());
    Ok(match wanted.len() == raw.len() {
        true => raw,
        false => raw[wanted].to_vec(),
    })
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
        BodyChunkCodec::Split => {
            split::decode(SplitChunk::decode(&chunk.bytes), &(0..wanted)).map(Cow::Owned)
        }
    }
}

/// Allocates an output buffer. `vec![0; len]` would call `calloc`, and jemalloc zeroes a large
/// allocation by returning its pages to the kernel, so that each of them faults again.
fn zeroed(len: usize) -> Vec<u8> {
    [0_u8].repeat(len)
}

/// Returns the first `len` bytes of a buffer for overwriting. They are zeroed only if it must grow.
fn reuse(buffer: &mut Vec<u8>, len: usize) -> &mut [u8] {
    if buffer.len() < len {
        *buffer = zeroed(len);
    }
    &mut buffer[..len]
}

/// Returns the part of `range` that lies in the `len` bytes at `offset`, relative to `offset`.
fn overlap(range: &Range<usize>, offset: usize, len: usize) -> Range<usize> {
    let end = range.end.saturating_sub(offset).min(len);
    range.start.saturating_sub(offset).min(end)..end
}

fn damaged(cause: &dyn Display) -> StoreError {
    StoreError::Internal(format!("cannot decompress a chunk of a body: {cause}"))
}
