//! Parts of attachments, stored once per shard under the BLAKE3 digest of their bytes.
//!
//! A part is referenced by chunks, of bodies and of unfinished uploads, and is deleted with the last
//! of them. Counting depends only on the index, so a damaged blob cannot stop a command.

use std::time::Duration;

use mailrook_kv::{KeySpace, KvError, KvWriteBatch, ReadView, RecordError};
use serde::{Deserialize, Serialize};

use crate::{
    ColdLocation, SplitChunk, cold, field_reader::Damage, key, limits::millis, record::versioned,
    transaction::WriteView,
};

/// Age at which a part is written again when it gains a reference. A younger one is likely in
/// memory, so it is compared instead.
const REWRITE_AFTER: Duration = Duration::from_secs(86_400);

/// Prefix of the keys of all parts, in [`KeySpace::Index`] and in [`KeySpace::Body`].
pub const PART_KEYS: &[u8] = &[key::PART];

/// Size of the attachments that are stored as parts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachmentUsage {
    /// Size in base64, counted once for each distinct message.
    pub base64_bytes: u64,
    /// Size of the stored parts.
    pub stored_bytes: u64,
}

#[derive(Default)]
pub(crate) struct PartRecord {
    /// Number of occurrences in all [`PartList`]s.
    pub refs: u64,
    pub len: u64,
    /// Log time of the last write of the bytes; `None` if a damaged backup lacked them.
    pub written_ms: Option<i64>,
    /// Set if the bytes are only in the [cold tier](crate::cold).
    pub location: Option<ColdLocation>,
}

/// Stored form of a [`PartRecord`]. The second version is written only for a cold part.
#[derive(Serialize, Deserialize)]
enum StoredRecord {
    V1(u64, u64, Option<i64>),
    V2(u64, u64, Option<i64>, ColdLocation),
}

impl PartRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let PartRecord { refs, len, written_ms, location } = *self;
        mailrook_kv::encode(&match location {
            None => StoredRecord::V1(refs, len, written_ms),
            Some(location) => StoredRecord::V2(refs, len, written_ms, location),
        })
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<PartRecord, RecordError> {
        let (refs, len, written_ms, location) = match mailrook_kv::decode(bytes)? {
            StoredRecord::V1(refs, len, written_ms) => (refs, len, written_ms, None),
            StoredRecord::V2(refs, len, written_ms, at) => (refs, len, written_ms, Some(at)),
        };
        Ok(PartRecord { refs, len, written_ms, location })
    }

    /// True if the part has a value in [`KeySpace::Body`].
    pub(crate) fn is_local(&self) -> bool {
        self.written_ms.is_some() && self.location.is_none()
    }
}

/// Parts of one chunk.
#[derive(Serialize, Deserialize)]
pub(crate) struct PartList {
    pub base64_len: u32,
    pub digests: Vec<[u8; 32]>,
}

/// Part of a new chunk.
pub(crate) struct NewPart<'a> {
    pub digest: [u8; 32],
    pub len: u64,
    /// `None` if the source of a move has lost them.
    pub bytes: Option<&'a [u8]>,
}

versioned!(AttachmentUsage, PartList);

/// Reads the size of a shard's attachments, in constant time.
///
/// # Errors
/// Reading fails, or the record is damaged.
pub fn attachment_usage(view: &dyn ReadView) -> Result<AttachmentUsage, KvError> {
    match view.get(KeySpace::Index, &[key::ATTACHMENT_USAGE])? {
        Some(bytes) => Ok(AttachmentUsage::decode(&bytes)?),
        None => Ok(AttachmentUsage::default()),
    }
}

/// Records that a restored shard lacks the value of `key` in [`KeySpace::Body`], so that the next
/// message with this part stores it again. Does nothing unless the key is a part's.
///
/// # Errors
/// Reading fails, or the record is damaged.
pub fn mark_part_lost(
    view: &dyn ReadView,
    key: &[u8],
    batch: &mut KvWriteBatch,
) -> Result<(), KvError> {
    if key.first() == Some(&key::PART)
        && let Some(mut record) = find(view, key)?
    {
        (record.written_ms, record.location) = (None, None);
        batch.put(KeySpace::Index, key.to_vec(), record.encode());
        batch.delete(KeySpace::Body, key.to_vec());
    }
    Ok(())
}

/// References the parts of a new chunk, and stores those that are new. Returns their digests.
pub(crate) fn add_references(
    view: &mut dyn WriteView,
    now: i64,
    chunk_key: &[u8],
    chunk: &SplitChunk<'_>,
) -> Result<Vec<[u8; 32]>, KvError> {
    let parts = chunk.parts.iter().map(|&bytes| NewPart {
        digest: *blake3::hash(bytes).as_bytes(),
        len: bytes.len() as u64,
        bytes: Some(bytes),
    });
    add_list(view, now, chunk_key, chunk.base64_len, parts)
}

/// Like [`add_references`]. A new part without bytes gets only a record, so it reads as damaged.
pub(crate) fn add_list<'a>(
    view: &mut dyn WriteView,
    now: i64,
    chunk_key: &[u8],
    base64_len: u32,
    parts: impl ExactSizeIterator<Item = NewPart<'a>>,
) -> Result<Vec<[u8; 32]>, KvError> {
    let mut usage = attachment_usage(view.as_read_view())?;
    usage.base64_bytes += u64::from(base64_len);
    let recent = now.saturating_sub(millis(REWRITE_AFTER))..=now;
    let mut digests = Vec::with_capacity(parts.len());
    for NewPart { digest, len, bytes } in parts {
        let key = key::part(&digest);
        let mut record = find(view.as_read_view(), &key)?.unwrap_or_default();
        if record.refs == 0 {
            record.len = len;
            usage.stored_bytes += record.len;
        }
        record.refs += 1;
        let is_recent = record.written_ms.is_some_and(|time| recent.contains(&time));
        match bytes {
            Some(bytes) if !is_recent || !record.is_local() => {
                cold::leave_pack(view, &mut record)?;
                record.written_ms = Some(now);
                view.put(KeySpace::Body, key.clone(), bytes.to_vec());
            }
            Some(bytes) => rewrite_if_damaged(view, &key, bytes),
            None => record.written_ms = record.written_ms.or(Some(now)),
        }
        view.put(KeySpace::Index, key, record.encode());
        digests.push(digest);
    }
    let list = PartList { base64_len, digests };
    view.put(KeySpace::Index, chunk_key.to_vec(), list.encode());
    write_usage(view, usage);
    Ok(list.digests)
}

/// Stores a part locally again if it is cold.
pub(crate) fn recall(view: &mut dyn WriteView, now: i64, bytes: &[u8]) -> Result<(), KvError> {
    let key = key::part(blake3::hash(bytes).as_bytes());
    if let Some(mut record) = find(view.as_read_view(), &key)?
        && record.location.is_some()
    {
        cold::leave_pack(view, &mut record)?;
        record.written_ms = Some(now);
        view.put(KeySpace::Body, key.clone(), bytes.to_vec());
        view.put(KeySpace::Index, key, record.encode());
    }
    Ok(())
}

/// Rewrites a part if it is damaged. Returns false if the index says that it has no value.
pub(crate) fn repair(view: &mut dyn WriteView, key: &[u8], intact: &[u8]) -> Result<bool, KvError> {
    let has_value = find(view.as_read_view(), key)?.is_some_and(|part| part.is_local());
    if has_value {
        rewrite_if_damaged(view, key, intact);
    }
    Ok(has_value)
}

/// Leaves the record alone, because the damage is this replica's only.
fn rewrite_if_damaged(view: &mut dyn WriteView, key: &[u8], intact: &[u8]) {
    if !matches!(view.get(KeySpace::Body, key), Ok(Some(stored)) if stored == intact) {
        view.put(KeySpace::Body, key.to_vec(), intact.to_vec());
    }
}

/// Removes the references of a chunk, if it has any.
pub(crate) fn release_references(
    view: &mut dyn WriteView,
    chunk_key: &[u8],
) -> Result<(), KvError> {
    let Some(list) = find_list(view.as_read_view(), chunk_key)? else {
        return Ok(());
    };
    let mut usage = attachment_usage(view.as_read_view())?;
    usage.base64_bytes = usage.base64_bytes.saturating_sub(u64::from(list.base64_len));
    for digest in &list.digests {
        let key = key::part(digest);
        let mut record = find(view.as_read_view(), &key)?.ok_or(Damage("a part has no record"))?;
        if record.refs > 1 {
            record.refs -= 1;
            view.put(KeySpace::Index, key, record.encode());
        } else {
            usage.stored_bytes = usage.stored_bytes.saturating_sub(record.len);
            cold::leave_pack(view, &mut record)?;
            view.delete(KeySpace::Body, key.clone());
            view.delete(KeySpace::Index, key);
        }
    }
    view.delete(KeySpace::Index, chunk_key.to_vec());
    write_usage(view, usage);
    Ok(())
}

/// Keys of the parts that the index lists for a chunk.
pub(crate) fn listed_keys(view: &dyn ReadView, chunk_key: &[u8]) -> Result<Vec<Vec<u8>>, KvError> {
    let digests = find_list(view, chunk_key)?.into_iter().flat_map(|list| list.digests);
    Ok(digests.map(|digest| key::part(&digest)).collect())
}

pub(crate) fn find(view: &dyn ReadView, key: &[u8]) -> Result<Option<PartRecord>, KvError> {
    let stored = view.get(KeySpace::Index, key)?;
    Ok(stored.as_deref().map(PartRecord::decode).transpose()?)
}

pub(crate) fn find_list(
    view: &dyn ReadView,
    chunk_key: &[u8],
) -> Result<Option<PartList>, KvError> {
    let stored = view.get(KeySpace::Index, chunk_key)?;
    Ok(stored.as_deref().map(PartList::decode).transpose()?)
}

fn write_usage(view: &mut dyn WriteView, usage: AttachmentUsage) {
    let key = vec![key::ATTACHMENT_USAGE];
    if usage == AttachmentUsage::default() {
        view.delete(KeySpace::Index, key);
    } else {
        view.put(KeySpace::Index, key, usage.encode());
    }
}

#[cfg(test)]
mod tests {
    use mailrook_kv::KvStore;

    use super::*;
    use crate::{check_invariants, find_chunk_owners, record::BodyRecord, testing::*};

    #[test]
    fn new_message_replaces_an_old_copy_of_its_part() {
        let mut world = World::new();
        world.append_chunk(1, split_chunk(&["logo", "one"]));
        world.append_chunk(2, split_chunk(&["two"]));
        world.append_chunk(3, split_chunk(&["logo"]));
        let usage = attachment_usage(&world.store.snapshot()).unwrap();
        assert_eq!((usage.base64_bytes, usage.stored_bytes), (150, 10));

        let logo = key::part(blake3::hash(b"logo").as_bytes());
        let mut batch = KvWriteBatch::default();
        batch.delete(KeySpace::Body, logo.clone());
        world.store.write(batch).unwrap();
        assert_eq!(check_invariants(&world.store.snapshot()).unwrap().len(), 1);
        let owners = find_chunk_owners(&world.store.snapshot(), &[logo], 9).unwrap();
        assert_eq!(Vec::from_iter(owners.iter().map(|owner| owner.uid)), [1, 3]);

        world.now += millis(REWRITE_AFTER);
        // The invariants are checked after each command.
        world.append_chunk(4, split_chunk(&["logo"]));
    }

    #[test]
    fn samples_of_level_14_decode() {
        let part = PartRecord::decode(&[0, 2, 9, 1, 6]).unwrap();
        assert_eq!((part.refs, part.len, part.written_ms), (2, 9, Some(3)));
        let list = PartList::decode(&[vec![0, 50, 1], vec![7; 32]].concat()).unwrap();
        assert_eq!((list.base64_len, list.digests), (50, vec![[7; 32]]));
        let usage = AttachmentUsage::decode(&[0, 50, 9]).unwrap();
        assert_eq!((usage.base64_bytes, usage.stored_bytes), (50, 9));
        let record = BodyRecord::decode(b"\x01\x02\x64\x01\0\0encoding").unwrap();
        assert!(record.chunk_key(&body(1).hash, 0).ends_with(b"\x01\0\0\0\0encoding"));
    }
}
