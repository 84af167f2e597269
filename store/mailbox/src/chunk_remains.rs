//! The readable pieces of a damaged chunk, which a move carries to the target shard.
//!
//! They travel in the command, so all replicas of the target write the same records, whatever their
//! own damage. Since feature level 15.

use mailrook_kv::{KeySpace, KvError, LOST_BODY, ReadView, decode, encode};
use serde::{Deserialize, Serialize};

use crate::{
    BodyChunk, BodyChunkCodec,
    field_reader::Damage,
    key,
    part::{self, NewPart},
    stored_chunk::{chunk_part_keys, lost_chunk},
    transaction::WriteView,
};

/// Start of encoded remains. No split chunk starts like this: its layout would exceed a gigabyte.
const PREFIX: &[u8] = b"\xff\xff\xff\xfflost";

/// Readable pieces of a damaged chunk. A chunk without parts has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkRemains {
    base64_len: u32,
    /// Stored value of the chunk: its text, and the digests of its parts.
    value: Option<Vec<u8>>,
    parts: Vec<PartRemains>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PartRemains {
    digest: [u8; 32],
    len: u64,
    bytes: Option<Vec<u8>>,
}

impl ChunkRemains {
    /// Adds the pieces that another replica has. Returns `None` if its chunk has other parts.
    pub fn merge(mut self, other: ChunkRemains) -> Option<ChunkRemains> {
        if self.part_keys() != other.part_keys() {
            return None;
        }
        self.value = self.value.or(other.value);
        for (own, theirs) in self.parts.iter_mut().zip(other.parts) {
            own.bytes = own.bytes.take().or(theirs.bytes);
        }
        Some(self)
    }

    /// Returns the chunk that carries these pieces in a command.
    pub fn to_chunk(&self) -> BodyChunk {
        if self.parts.is_empty() {
            return lost_chunk();
        }
        BodyChunk {
            codec: BodyChunkCodec::Split,
            bytes: [PREFIX, encode(self).as_slice()].concat(),
        }
    }

    /// Reverses [`ChunkRemains::to_chunk`]; `None` for an ordinary chunk.
    pub fn from_chunk(chunk: &BodyChunk) -> Option<ChunkRemains> {
        let encoded = chunk.bytes.strip_prefix(PREFIX)?;
        match chunk.codec {
            BodyChunkCodec::Split => decode::<ChunkRemains>(encoded).ok(),
            _ => (*chunk == lost_chunk()).then(ChunkRemains::default),
        }
    }

    pub(crate) fn read(view: &dyn ReadView, chunk_key: &[u8]) -> Result<ChunkRemains, KvError> {
        let Some(list) = part::find_list(view, chunk_key)? else {
            return Ok(ChunkRemains::default());
        };
        let mut parts = Vec::new();
        for digest in list.digests {
            let key = key::part(&digest);
            let record = part::find(view, &key)?.ok_or(Damage("a part has no record"))?;
            let (len, bytes) = (record.len, intact_value(view, &key)?);
            if bytes.is_none() && record.location.is_some() {
                return Err(crate::cold::part_is_cold());
            }
            parts.push(PartRemains { digest, len, bytes });
        }
        let value = intact_value(view, chunk_key)?;
        Ok(ChunkRemains {
            base64_len: list.base64_len,
            value: value.filter(|value| !chunk_part_keys(value).is_empty()),
            parts,
        })
    }

    /// Stores the pieces under a key that is not in use.
    pub(crate) fn put(
        self,
        view: &mut dyn WriteView,
        now: i64,
        chunk_key: Vec<u8>,
    ) -> Result<(), KvError> {
        if !self.parts.is_empty() {
            let parts = self.parts.iter().map(|part| NewPart {
                digest: part.digest,
                len: part.len,
                bytes: part.bytes.as_deref(),
            });
            part::add_list(view, now, &chunk_key, self.base64_len, parts)?;
        }
        let value = self.value.unwrap_or_else(|| LOST_BODY.to_vec());
        view.put(KeySpace::Body, chunk_key, value);
        Ok(())
    }

    /// Rewrites the damaged pieces of a stored chunk. Changes no record.
    pub(crate) fn repair(
        self,
        view: &mut dyn WriteView,
        chunk_key: Vec<u8>,
    ) -> Result<(), KvError> {
        for piece in &self.parts {
            if let Some(bytes) = &piece.bytes {
                part::repair(view, &key::part(&piece.digest), bytes)?;
            }
        }
        if self.part_keys() == part::listed_keys(view.as_read_view(), &chunk_key)?
            && matches!(intact_value(view.as_read_view(), &chunk_key), Ok(None))
            && let Some(value) = self.value
        {
            view.put(KeySpace::Body, chunk_key, value);
        }
        Ok(())
    }

    fn part_keys(&self) -> Vec<Vec<u8>> {
        Vec::from_iter(self.parts.iter().map(|part| key::part(&part.digest)))
    }
}

/// Returns `None` for damage. A transient error must not count as a loss.
fn intact_value(view: &dyn ReadView, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
    match view.get(KeySpace::Body, key) {
        Err(KvError::Damaged(_)) => Ok(None),
        value => Ok(value?.filter(|value| value.as_slice() != LOST_BODY)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remains_keep_their_encoding_which_mail_cannot_imitate() {
        let remains = ChunkRemains {
            base64_len: 4,
            value: Some(vec![9]),
            parts: vec![PartRemains { digest: [7; 32], len: 3, bytes: None }],
        };
        let mut chunk = remains.to_chunk();
        let expected: [&[u8]; 4] = [b"\xff\xff\xff\xfflost", &[4, 1, 1, 9, 1], &[7; 32], &[3, 0]];
        assert_eq!(chunk.bytes, expected.concat());
        assert_eq!(ChunkRemains::from_chunk(&chunk), Some(remains));
        chunk.codec = BodyChunkCodec::Raw;
        assert_eq!(ChunkRemains::from_chunk(&chunk), None);
    }
}
