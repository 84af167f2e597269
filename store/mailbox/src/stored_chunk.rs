//! Chunks in the body space. A chunk is written whole, but its [parts](crate::part) are stored
//! separately.
//!
//! The last byte of a value names its format, so that it can be stripped without copying.

use std::ops::Range;

use mailrook_kv::{KeySpace, KvError, LOST_BODY, ReadView};

use crate::{
    BodyChunk, BodyChunkCodec, ChunkRemains, LoadedChunk, SplitChunk, field_reader::Damage, key,
    part, transaction::WriteView,
};

const RAW: u8 = 1;
const LZ4: u8 = 2;
const ZSTD: u8 = 3;
/// A [`SplitChunk`] that is stored as it was sent.
const SPLIT: u8 = 4;
/// A [`SplitChunk`] with digests in place of its parts.
const SPLIT_BY_DIGEST: u8 = 5;

/// Keys in [`KeySpace::Body`] of the parts that a chunk needs, given the chunk's stored value.
pub fn chunk_part_keys(stored: &[u8]) -> Vec<Vec<u8>> {
    let split = stored.strip_suffix(&[SPLIT_BY_DIGEST]).and_then(SplitChunk::decode);
    split.map_or_else(Vec::new, |split| split.parts.into_iter().map(key::part).collect())
}

/// Chunk that a move sends in place of an unreadable one. It is stored as [`LOST_BODY`].
pub(crate) fn lost_chunk() -> BodyChunk {
    BodyChunk { codec: BodyChunkCodec::Lz4, bytes: LOST_BODY[..LOST_BODY.len() - 1].to_vec() }
}

/// Stores a chunk under a key that is not in use.
pub(crate) fn put(
    view: &mut dyn WriteView,
    now: i64,
    key: Vec<u8>,
    chunk: &BodyChunk,
) -> Result<(), KvError> {
    if let Some(remains) = ChunkRemains::from_chunk(chunk) {
        return remains.put(view, now, key);
    }
    let stored = match split(chunk) {
        Some(split) => by_digest(&split, &part::add_references(view, now, &key, &split)?),
        // Whatever the codec, malformed bytes fail their reader, not the shard.
        None => self_contained(chunk),
    };
    view.put(KeySpace::Body, key, stored);
    Ok(())
}

/// Takes a chunk apart, if it has parts.
pub(crate) fn split(chunk: &BodyChunk) -> Option<SplitChunk<'_>> {
    match chunk.codec {
        BodyChunkCodec::Split => SplitChunk::decode(&chunk.bytes),
        _ => None,
    }
}

/// Stored value of a chunk whose parts are stored under these digests.
pub(crate) fn by_digest(split: &SplitChunk<'_>, digests: &[[u8; 32]]) -> Vec<u8> {
    let parts = digests.iter().map(|digest| &digest[..]).collect();
    let bytes = SplitChunk { parts, ..*split }.encode();
    [&bytes[..], &[SPLIT_BY_DIGEST]].concat()
}

/// Stored value of a chunk that depends on no other value.
pub(crate) fn self_contained(chunk: &BodyChunk) -> Vec<u8> {
    let format = match chunk.codec {
        BodyChunkCodec::Raw => RAW,
        BodyChunkCodec::Lz4 => LZ4,
        BodyChunkCodec::Zstd => ZSTD,
        BodyChunkCodec::Split => SPLIT,
    };
    [&chunk.bytes[..], &[format]].concat()
}

/// Returns a chunk exactly as it was put.
///
/// # Errors
/// Reading fails, or the chunk or one of its parts is damaged.
pub fn get(view: &dyn ReadView, key: &[u8]) -> Result<Option<BodyChunk>, KvError> {
    Ok(load(view, key, None)?.map(LoadedChunk::join))
}

/// Reads a chunk with the parts that overlap `range` of its raw bytes, or with all parts.
pub(crate) fn load(
    view: &dyn ReadView,
    key: &[u8],
    range: Option<Range<usize>>,
) -> Result<Option<LoadedChunk>, KvError> {
    let Some(mut bytes) = view.get(KeySpace::Body, key)? else {
        return Ok(None);
    };
    if bytes == LOST_BODY {
        return Err(Damage("a chunk of a body is lost").into());
    }
    let mut parts = None;
    let codec = match bytes.pop() {
        Some(RAW) => BodyChunkCodec::Raw,
        Some(LZ4) => BodyChunkCodec::Lz4,
        Some(ZSTD) => BodyChunkCodec::Zstd,
        Some(SPLIT) => BodyChunkCodec::Split,
        Some(SPLIT_BY_DIGEST) => {
            parts = Some(load_parts(view, &bytes, range)?);
            BodyChunkCodec::Split
        }
        _ => return Err(Damage("a chunk of a body has an unknown codec").into()),
    };
    let chunk = BodyChunk { codec, bytes };
    Ok(Some(LoadedChunk { chunk, parts }))
}

/// Deletes a chunk, and the parts that only it references.
pub(crate) fn delete(view: &mut dyn WriteView, key: Vec<u8>) -> Result<(), KvError> {
    part::release_references(view, &key)?;
    view.delete(KeySpace::Body, key);
    Ok(())
}

fn load_parts(
    view: &dyn ReadView,
    stored: &[u8],
    range: Option<Range<usize>>,
) -> Result<Vec<Vec<u8>>, KvError> {
    let split = SplitChunk::decode(stored).ok_or(Damage("a chunk of a body is truncated"))?;
    // The decoder reports a malformed layout.
    let needed = range.and_then(|range| split.parts_in(&range));
    let mut values = vec![Vec::new(); split.parts.len()];
    for (at, digest) in split.parts.iter().enumerate() {
        if needed.as_ref().is_none_or(|needed| needed[at]) {
            let value = view.get(KeySpace::Body, &key::part(digest))?;
            values[at] = value.ok_or(Damage("a part of an attachment is missing"))?;
        }
    }
    Ok(values)
}
