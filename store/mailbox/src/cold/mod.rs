//! Records of the cold tier.
//!
//! The record of a cold part has its location, and owns no value in [`KeySpace::Body`]. Catch-up, the
//! scrub and garbage collection therefore pass over it. Readers look for the value first, so a view
//! that supplies it, such as a backup's, makes the part local.

mod apply;
mod restore;
#[cfg(test)]
mod tests;

use std::ops::{ControlFlow, Range};

use mailrook_kv::{KeySpace, KvError, ReadView, decode, encode};
use mailrook_types::BlobHash;
use serde::{Deserialize, Serialize};

pub(crate) use self::apply::{apply, leave_pack};
pub use self::restore::{RestoredShardStateMachine, restored_record};
use crate::{
    ColdLocation, ColdPart, PackId, body,
    field_reader::Damage,
    key,
    part::{self, PartRecord},
    record::versioned,
    scan::{scan, scan_prefix},
    stored_chunk,
};

/// State of a pack. Variants are append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PackState {
    /// The file may exist, but no part is in it yet.
    Uploading,
    /// The file was verified, and parts may be in it.
    Stored {
        /// Length of the file.
        len: u64,
        /// Plaintext size of the parts that are still in it.
        live_bytes: u64,
        /// True if the scrub last found the file missing or wrong.
        is_lost: bool,
    },
    /// No part is in the pack, and none will be. The file may be deleted.
    Retired {
        /// Length of the file; 0 for an abandoned upload.
        len: u64,
        /// Log time of the retirement.
        since_ms: i64,
    },
}

versioned!(PackState);

/// Record of a part, as the cold tier sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredPart {
    /// BLAKE3 digest of its bytes.
    pub digest: [u8; 32],
    /// Number of its bytes.
    pub len: u32,
    /// Log time of the last local write; `None` if the part is lost.
    pub written_ms: Option<i64>,
    /// `None` for a local part.
    pub location: Option<ColdLocation>,
}

impl StoredPart {
    /// Decodes a record of [`KeySpace::Index`]; `None` unless it is a part's.
    ///
    /// # Errors
    /// The record is damaged.
    pub fn from_record(key: &[u8], value: &[u8]) -> Result<Option<StoredPart>, KvError> {
        match key.first() {
            Some(&key::PART) => StoredPart::new(key, &PartRecord::decode(value)?).map(Some),
            _ => Ok(None),
        }
    }

    /// Key of the part's record in [`KeySpace::Index`], and of its bytes in [`KeySpace::Body`].
    pub fn key(&self) -> Vec<u8> {
        key::part(&self.digest)
    }

    /// Returns everything that a read from the tier needs; `None` for a local part.
    pub fn cold(&self) -> Option<ColdPart> {
        self.location.map(|location| ColdPart { digest: self.digest, len: self.len, location })
    }

    fn new(key: &[u8], record: &PartRecord) -> Result<StoredPart, KvError> {
        let digest =
            key[1..].try_into().map_err(|_| Damage("a part's key has the wrong length"))?;
        let len = u32::try_from(record.len).map_err(|_| Damage("a part is too long"))?;
        Ok(StoredPart { digest, len, written_ms: record.written_ms, location: record.location })
    }
}

/// Reads the record of the part with this key; `None` for other keys.
///
/// # Errors
/// Reading fails, or the record is damaged.
pub fn find_part(view: &dyn ReadView, key: &[u8]) -> Result<Option<StoredPart>, KvError> {
    if key.first() != Some(&key::PART) {
        return Ok(None);
    }
    part::find(view, key)?.map(|record| StoredPart::new(key, &record)).transpose()
}

/// Like [`find_part`], but returns `None` for a local part too.
///
/// # Errors
/// Reading fails, or the record is damaged.
pub fn find_cold_part(view: &dyn ReadView, key: &[u8]) -> Result<Option<ColdPart>, KvError> {
    Ok(find_part(view, key)?.and_then(|part| part.cold()))
}

/// Visits the parts in the order of their digests, from `first` on, until `visit` breaks.
///
/// # Errors
/// Reading fails, or a record is damaged.
pub fn visit_parts(
    view: &dyn ReadView,
    first: &[u8],
    visit: &mut dyn FnMut(StoredPart) -> ControlFlow<()>,
) -> Result<(), KvError> {
    scan(view, KeySpace::Index, &key::part(first), &[key::PART + 1], |key, value| {
        Ok(visit(StoredPart::new(key, &PartRecord::decode(value)?)?))
    })
}

/// Lists the parts of a chunk in order, from the index alone.
///
/// # Errors
/// Reading fails, or a record is damaged.
pub fn chunk_parts(view: &dyn ReadView, chunk_key: &[u8]) -> Result<Vec<StoredPart>, KvError> {
    let keys = part::listed_keys(view, chunk_key)?.into_iter();
    keys.map(|key| find_part(view, &key)?.ok_or_else(|| Damage("a part has no record").into()))
        .collect()
}

/// Lists the parts of a body in order, from the index alone. A part that crosses a chunk boundary is
/// listed twice.
///
/// # Errors
/// Reading fails, or a record is damaged.
pub fn body_parts(view: &dyn ReadView, hash: &BlobHash) -> Result<Vec<StoredPart>, KvError> {
    let mut parts = Vec::new();
    for chunk_key in crate::body_chunk_keys(view, hash)? {
        parts.extend(chunk_parts(view, &chunk_key)?);
    }
    Ok(parts)
}

/// Returns the digests of the parts that a read of this range of a body needs. Reads the text of its
/// chunks, but no part.
///
/// # Errors
/// Reading fails, or a chunk is damaged.
pub fn parts_in_range(
    view: &dyn ReadView,
    hash: &BlobHash,
    range: &Range<u32>,
) -> Result<Vec<[u8; 32]>, KvError> {
    let Some(record) = body::find(view, hash)? else {
        return Ok(Vec::new());
    };
    let mut digests = Vec::new();
    for (number, within) in body::chunk_ranges(&record, range) {
        digests.extend(stored_chunk::parts_in(view, &record.chunk_key(hash, number), &within)?);
    }
    Ok(digests)
}

/// True if a part of the body is in a pack that the scrub has found lost.
///
/// # Errors
/// Reading fails, or a record is damaged.
pub fn needs_lost_pack(view: &dyn ReadView, hash: &BlobHash) -> Result<bool, KvError> {
    for location in body_parts(view, hash)?.into_iter().filter_map(|part| part.location) {
        if let Some(PackState::Stored { is_lost: true, .. }) = find_pack(view, location.pack)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads the record of a pack.
///
/// # Errors
/// Reading fails, or the record is damaged.
pub fn find_pack(view: &dyn ReadView, pack: PackId) -> Result<Option<PackState>, KvError> {
    let stored = view.get(KeySpace::Index, &pack_key(pack))?;
    Ok(stored.as_deref().map(PackState::decode).transpose()?)
}

/// Lists the shard's packs: about 32 for each GiB in the tier.
///
/// # Errors
/// Reading fails, or a record is damaged.
pub fn packs(view: &dyn ReadView) -> Result<Vec<(PackId, PackState)>, KvError> {
    let mut packs = Vec::new();
    scan_prefix(view, KeySpace::Index, &[key::PACK], |key, value| {
        packs.push((decode(&key[1..])?, PackState::decode(value)?));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(packs)
}

/// Error of a read that needs the bytes of a cold part, but cannot wait for them. It is no damage.
pub(crate) fn part_is_cold() -> KvError {
    KvError::Engine("a part of an attachment is in the cold tier".to_owned())
}

fn pack_key(pack: PackId) -> Vec<u8> {
    [&[key::PACK], encode(&pack).as_slice()].concat()
}
