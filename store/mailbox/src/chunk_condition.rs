//! Condition of one replica's copy of a chunk, from which a move decides whether it is lost.

use mailrook_kv::{KeySpace, KvError, ReadView};
use mailrook_types::BlobHash;
use serde::{Deserialize, Serialize};

use crate::{BodyChunk, body, stored_chunk};

/// Result of reading a chunk on one replica. Variants are append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChunkCondition {
    /// The chunk and all its parts are readable.
    Intact(BodyChunk),
    /// Key of the first unreadable value: the chunk's own, or a part's.
    Damaged(Vec<u8>),
    /// The replica does not have the body yet, or has freed it.
    NoBody,
}

/// Reads chunk `number` of a body, and locates any damage.
///
/// # Errors
/// Reading fails, or the body's record is damaged.
pub fn inspect_chunk(
    view: &dyn ReadView,
    hash: &BlobHash,
    number: u32,
) -> Result<ChunkCondition, KvError> {
    let Some(record) = body::find(view, hash)? else {
        return Ok(ChunkCondition::NoBody);
    };
    let key = record.chunk_key(hash, number);
    match stored_chunk::get(view, &key) {
        Ok(Some(chunk)) => return Ok(ChunkCondition::Intact(chunk)),
        Ok(None) | Err(KvError::Damaged(_)) => {}
        Err(error) => return Err(error),
    }
    let read = |key: &[u8]| view.get(KeySpace::Body, key).ok().flatten();
    let parts = stored_chunk::chunk_part_keys(&read(&key).unwrap_or_default());
    let part = parts.into_iter().find(|part| read(part).is_none());
    Ok(ChunkCondition::Damaged(part.unwrap_or(key)))
}
