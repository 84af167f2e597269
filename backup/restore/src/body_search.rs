//! Search of all snapshots and shards for a body that a recovery point lacks.
//!
//! Chunk keys differ between shards, so the search starts from the body's hash. The result is
//! checked against that hash, which makes any snapshot a safe source, even across a rollback.

use std::{
    collections::{HashMap, HashSet},
    ops::ControlFlow,
};

use mailrook_backup::{BackupError, BackupReader, GroupReader};
use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, prefix_end};
use mailrook_mailbox::{BODY_RECORDS, chunk_keys, chunk_part_keys, read_stored_chunk};
use mailrook_store_api::{copy_body_range, shard::BodyChunk};
use mailrook_types::{BlobHash, ShardId};

use super::{error::RestoreError, source::RecordVisitor};

/// Number of lookups in failed searches after which only the groups that have supplied a body are
/// searched. A lost pack would otherwise delay a restore by hours.
const FAILED_LOOKUPS_MAX: usize = 50_000;

/// Body that matches its hash.
pub struct IntactBody {
    pub(super) chunks: Vec<BodyChunk>,
    pub(super) raw: Vec<u8>,
}

/// The shards of all snapshots.
pub(super) struct BodySearch {
    groups: Vec<GroupReader>,
    /// Number of groups that have supplied a body. They come first.
    donors: usize,
    failed_lookups: usize,
}

impl BodySearch {
    pub(super) fn open(reader: &BackupReader) -> Result<BodySearch, RestoreError> {
        let mut groups = reader.all_groups()?;
        groups.retain(|group| group.summary().group != ShardId::META.0);
        Ok(BodySearch { groups, donors: 0, failed_lookups: 0 })
    }

    pub(super) fn find_body(
        &mut self,
        hash: &BlobHash,
    ) -> Result<Option<IntactBody>, RestoreError> {
        let count = match self.failed_lookups < FAILED_LOOKUPS_MAX {
            true => self.groups.len(),
            false => self.donors,
        };
        // The snapshots of a shard share their values.
        let mut tried = HashSet::new();
        for position in 0..count {
            let group = &self.groups[position];
            let keys = skip_unreadable(find_chunk_keys(group, hash))?;
            if keys.is_empty() || !tried.insert((group.summary().group, keys.clone())) {
                continue;
            }
            let values = skip_unreadable(BodyValues::read(group, &keys))?;
            if let Some(body) = values.assemble(&keys, hash) {
                self.donors += usize::from(position >= self.donors);
                self.groups[..=position].rotate_right(1);
                return Ok(Some(body));
            }
        }
        self.failed_lookups += count;
        Ok(None)
    }

    /// Finds a part that `shard` lacks. Its key is its digest, and so is the same on all shards.
    pub(super) fn find_part(
        &self,
        shard: ShardId,
        key: &[u8],
    ) -> Result<Option<Vec<u8>>, RestoreError> {
        let mut tried = HashSet::from([shard.0]);
        for group in &self.groups {
            if tried.insert(group.summary().group)
                && let Some(part) = skip_unreadable(group.stored_values(&[key]))?.pop().flatten()
                && key.ends_with(blake3::hash(&part).as_bytes())
            {
                return Ok(Some(part));
            }
        }
        Ok(None)
    }
}

/// Treats data that is damaged, or encrypted for another key, as absent.
fn skip_unreadable<T: Default>(read: Result<T, BackupError>) -> Result<T, RestoreError> {
    match read {
        Err(
            BackupError::Damaged { .. }
            | BackupError::Missing { .. }
            | BackupError::OtherKey { .. },
        ) => Ok(T::default()),
        read => Ok(read?),
    }
}

fn find_chunk_keys(group: &GroupReader, hash: &BlobHash) -> Result<Vec<Vec<u8>>, BackupError> {
    let start = [BODY_RECORDS, hash.0.as_slice()].concat();
    let (end, mut keys) = (prefix_end(&start), Vec::new());
    let mut visit = |key: &[u8], record: &[u8]| {
        keys = chunk_keys(key, record).unwrap_or_default();
        ControlFlow::Break(())
    };
    group.records(KeySpace::Index, start.as_slice()..end.as_slice(), &mut visit)?;
    Ok(keys)
}

/// Stored chunks and parts of one body.
#[derive(Default)]
struct BodyValues(HashMap<Vec<u8>, Option<Vec<u8>>>);

impl BodyValues {
    fn read(group: &GroupReader, keys: &[Vec<u8>]) -> Result<BodyValues, BackupError> {
        let read = |keys: &[Vec<u8>]| {
            let keys: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
            group.stored_values(&keys)
        };
        let chunks = read(keys)?;
        let stored = chunks.iter().flatten();
        let mut part_keys: Vec<Vec<u8>> = stored.flat_map(|chunk| chunk_part_keys(chunk)).collect();
        part_keys.sort_unstable();
        part_keys.dedup();
        let parts = read(&part_keys)?;
        let keys = keys.iter().cloned().chain(part_keys);
        Ok(BodyValues(keys.zip(chunks.into_iter().chain(parts)).collect()))
    }

    fn assemble(&self, keys: &[Vec<u8>], hash: &BlobHash) -> Option<IntactBody> {
        let chunks = keys.iter().map(|key| read_stored_chunk(self, key).ok().flatten());
        let chunks = chunks.collect::<Option<Vec<BodyChunk>>>()?;
        let raw = copy_body_range(chunks.clone(), 0, 0, u32::MAX).ok()?;
        (*blake3::hash(&raw).as_bytes() == hash.0).then_some(IntactBody { chunks, raw })
    }
}

impl ReadView for BodyValues {
    fn get(&self, _: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        Ok(self.0.get(key).cloned().flatten())
    }

    fn scan(
        &self,
        _: KeySpace,
        _: &[u8],
        _: &[u8],
        _: ScanDirection,
        _: RecordVisitor<'_>,
    ) -> Result<(), KvError> {
        Err(KvError::Engine("bodies cannot be scanned".to_owned()))
    }
}
