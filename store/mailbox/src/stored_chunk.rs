//! Chunks in the body space. A chunk is written whole, but its [parts](crate::part) are stored
//! separately.
//!
//! The last byte of a value names its format, so that it can be stripped without copying.

use std::ops::Range;

use mailrook_kv::{KeySpace, KvError, LOST_BODY, ReadView};

use crate::{
    BodyChunk, BodyChunkCodec, ChunkRemains, LoadedChunk, SplitChunk, cold, field_reader::Damage,
    key, part, transaction::WriteView,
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
/// Reading fails, the chunk or one of its parts is damaged, or a part is in the cold tier.
pub fn get(view: &dyn ReadView, key: &[u8]) -> Result<Option<BodyChunk>, KvError> {
    match load(view, key, None)? {
        Some(loaded) if !loaded.cold.is_empty() => Err(cold::part_is_cold()),
        loaded => Ok(loaded.map(LoadedChunk::join)),
    }
}

/// Reads a chunk with the parts that overlap `range` of its raw bytes, or with all parts. Of cold
/// parts, it reads the locations.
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
    let mut has_digests = false;
    let codec = match bytes.pop() {
        Some(RAW) => BodyChunkCodec::Raw,
        Some(LZ4) => BodyChunkCodec::Lz4,
        Some(ZSTD) => BodyChunkCodec::Zstd,
        Some(SPLIT) => BodyChunkCodec::Split,
        Some(SPLIT_BY_DIGEST) => {
            has_digests = true;
            BodyChunkCodec::Split
        }
        _ => return Err(Damage("a chunk of a body has an unknown codec").into()),
    };
    let chunk = BodyChunk { codec, bytes };
    match has_digests {
        true => load_parts(view, chunk, range).map(Some),
        false => Ok(Some(chunk.into())),
    }
}

/// Returns the digests of the parts that overlap `range` of a chunk's raw bytes.
pub(crate) fn parts_in(
    view: &dyn ReadView,
    key: &[u8],
    range: &Range<usize>,
) -> Result<Vec<[u8; 32]>, KvError> {
    let stored = view.get(KeySpace::Body, key)?.unwrap_or_default();
    let split = stored.strip_suffix(&[SPLIT_BY_DIGEST]).and_then(SplitChunk::decode);
    // Without a layout, any listed part may be needed: other replicas may have another encoding.
    let needed = split.and_then(|split| split.parts_in(range)).unwrap_or_default();
    let listed = part::find_list(view, key)?.into_iter().flat_map(|list| list.digests);
    let parts = listed.enumerate().filter(|(at, _)| needed.get(*at) != Some(&false));
    Ok(parts.map(|(_, digest)| digest).collect())
}

/// Deletes a chunk, and the parts that only it references.
pub(crate) fn delete(view: &mut dyn WriteView, key: Vec<u8>) -> Result<(), KvError> {
    part::release_references(view, &key)?;
    view.delete(KeySpace::Body, key);
    Ok(())
}

fn load_parts(
    view: &dyn ReadView,
    chunk: BodyChunk,
    range: Option<Range<usize>>,
) -> Result<LoadedChunk, KvError> {
    let split = SplitChunk::decode(&chunk.bytes).ok_or(Damage("a chunk of a body is truncated"))?;
    // The decoder reports a malformed layout.
    let needed = range.and_then(|range| split.parts_in(&range));
    let (mut values, mut cold) = (vec![Vec::new(); split.parts.len()], Vec::new());
    for (at, digest) in split.parts.iter().enumerate() {
        if needed.as_ref().is_none_or(|needed| needed[at]) {
            let key = key::part(digest);
            if let Some(value) = view.get(KeySpace::Body, &key)? {
                values[at] = value;
            } else {
                let part = cold::find_cold_part(view, &key)?;
                cold.push((at, part.ok_or(Damage("a part of an attachment is missing"))?));
            }
        }
    }
    Ok(LoadedChunk { chunk, parts: Some(values), cold })
}
