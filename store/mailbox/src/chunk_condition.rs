//! Condition of one replica's copy of a chunk, from which a move decides whether it is lost.

use mailrook_kv::{KvError, ReadView};
use mailrook_types::BlobHash;
use serde::{Deserialize, Serialize};

use crate::{BodyChunk, ChunkRemains, body, stored_chunk};

/// Result of reading a chunk on one replica. Variants are append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChunkCondition {
    /// The chunk and all its parts are readable.
    Intact(BodyChunk),
    /// The chunk or one of its parts is unreadable.
    Damaged(ChunkRemains),
    /// The replica does not have the body yet, or has freed it.
    NoBody,
}

/// Reads chunk `number` of a body, or what remains of it.
///
/// # Errors
/// Reading fails, the body's record is damaged, or `view` does not supply a cold part.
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
        Ok(Some(chunk)) => Ok(ChunkCondition::Intact(chunk)),
        Ok(None) | Err(KvError::Damaged(_)) => {
            ChunkRemains::read(view, &key).map(ChunkCondition::Damaged)
        }
        Err(error) => Err(error),
    }
}
