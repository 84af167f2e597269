//! Reads one group's state, and writes it into the repository.
//!
//! A damaged body is fetched from a donor, or else omitted and reported. A damaged record fails the
//! read.

use std::ops::ControlFlow;

use mailrook_backup::{BackupError, BackupWriter, GroupManifest, GroupPosition, GroupWriter};
use mailrook_cluster::{ExportPosition, GroupError, Node};
use mailrook_cold::ColdReader;
use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection};
use mailrook_mailbox::{
    BODY_RECORDS, chunk_keys, chunk_part_keys, message_body_key, visit_chunk_keys,
};
use mailrook_types::ShardId;
use tokio::runtime::Handle;

use super::{
    body_filter::BodyFilter,
    cold_parts::write_cold_parts,
    error::TaskError,
    omissions::{OMITTED_MAX, Omissions},
    pacer::Pacer,
    progress::{Cancelled, ReadProgress},
};

/// Upper bound of all keys, which start with a table tag.
const KEYS_END: [u8; 1] = [0xff];

/// Number of new message keys collected before their bodies are read, so that the records in
/// between stay contiguous in the packs.
const TEXTS_AT_A_TIME: usize = 20_000;

/// A group's part of a snapshot.
pub struct StoredGroup {
    pub manifest: GroupManifest,
    pub omissions: Omissions,
}

/// Callback that counts the bytes read. It may sleep, and fails if the read was cancelled.
pub(super) type ByteCounter<'a> = &'a dyn Fn(usize) -> Result<(), Cancelled>;

/// Callback that fetches the value of a damaged key from another replica.
pub(super) type Donor<'a> = &'a mut dyn FnMut(&[u8]) -> Option<Vec<u8>>;

/// Backs up this node's replica of a group, blocking until it is read. `begins` receives the log
/// index after which this backup needs the log.
///
/// # Errors
/// Fails if the replica, the cold tier or the repository fails, or the read is cancelled.
pub fn back_up_group(
    (node, cold): (&Node, &ColdReader),
    writer: &BackupWriter,
    pacer: &Pacer,
    shard: ShardId,
    progress: &ReadProgress,
    begins: &dyn Fn(u64),
    runtime: &Handle,
) -> Result<StoredGroup, TaskError> {
    let pace = pacer.for_reader(node);
    let count = |bytes: usize| {
        pace();
        progress.count(bytes)
    };
    let mut written = None;
    let exported = node.export_state(shard, &mut |state, position| {
        begins(position.index);
        let group = writer.begin_group(shard.0, group_position(position));
        let write = |mut group: GroupWriter| -> Result<StoredGroup, TaskError> {
            let mut donors = node.chunk_donors(shard);
            let mut fetch =
                |key: &[u8]| -> Option<Vec<u8>> { runtime.block_on(donors.as_mut()?.fetch(key)) };
            let omitted = write_group(state, &mut group, shard, cold, &count, &mut fetch)?;
            Ok(StoredGroup {
                manifest: group.finish()?,
                omissions: Omissions::find(state, writer, shard, &omitted)?,
            })
        };
        written = Some(group.map_err(TaskError::from).and_then(write));
    });
    match (exported, written) {
        // The replica also reports the damage that was passed over.
        (
            Ok(()) | Err(GroupError::Damaged { .. } | GroupError::AwaitsRepair { .. }),
            Some(written),
        ) => written,
        (Ok(()), None) => Err(TaskError::StateUnavailable),
        (Err(error), _) => Err(error.into()),
    }
}

fn group_position(position: ExportPosition) -> GroupPosition {
    GroupPosition { index: position.index, term: position.term, time_ms: position.time_ms }
}

/// Returns the keys of the omitted values.
pub(super) fn write_group(
    state: &dyn ReadView,
    group: &mut GroupWriter,
    shard: ShardId,
    cold: &ColdReader,
    count: ByteCounter<'_>,
    donor: Donor<'_>,
) -> Result<Vec<Vec<u8>>, TaskError> {
    if shard == ShardId::META {
        // Without the directory no mail can be matched to an address.
        group.store_records_twice();
    } else {
        // First, so that the local values in the packs that they hold are not stored again.
        write_cold_parts(state, group, cold, count)?;
    }
    // Bodies that the repository lacks. A false positive only costs a lookup in `write_texts`.
    let mut new_bodies = BodyFilter::new();
    for space in [KeySpace::Index, KeySpace::Detail] {
        let mut new_texts = Vec::new();
        let mut write = |key: &[u8], value: &[u8]| -> Result<(), TaskError> {
            group.record(space, key, value)?;
            count(key.len() + value.len())?;
            if shard != ShardId::META && space == KeySpace::Index && key.starts_with(BODY_RECORDS) {
                for chunk in chunk_keys(key, value)? {
                    if !group.has_large_value(&chunk)? {
                        new_bodies.insert(key);
                        break;
                    }
                }
            }
            if space == KeySpace::Detail
                && let Some(body) = message_body_key(key, value)
                && new_bodies.may_contain(&body)
            {
                new_texts.push(body);
            }
            if new_texts.len() >= TEXTS_AT_A_TIME {
                write_texts(state, group, &mut new_texts, count)?;
            }
            Ok(())
        };
        let mut result = Ok(());
        let mut visit = |key: &[u8], value: &[u8]| {
            result = write(key, value);
            continue_if(result.is_ok())
        };
        state.scan(space, &[], &KEYS_END, ScanDirection::Forward, &mut visit)?;
        result?;
        write_texts(state, group, &mut new_texts, count)?;
    }
    // The directory has no bodies, and its records have a different layout.
    if shard == ShardId::META {
        return Ok(Vec::new());
    }
    write_chunks(state, group, count, donor)
}

/// Writes new messages in record order, so that each account's mail is contiguous and can be
/// restored without reading other accounts' mail.
fn write_texts(
    state: &dyn ReadView,
    group: &mut GroupWriter,
    body_keys: &mut Vec<Vec<u8>>,
    count: ByteCounter<'_>,
) -> Result<(), TaskError> {
    // Returns the value if it was new. `write_chunks` reports a missing or damaged one.
    let mut write = |key: &[u8]| -> Result<Option<Vec<u8>>, TaskError> {
        if group.has_large_value(key)? {
            return Ok(None);
        }
        let value = match state.get(KeySpace::Body, key) {
            Err(KvError::Damaged(_)) => None,
            value => value?,
        };
        if let Some(value) = &value {
            group.store_ahead(key, value)?;
            count(value.len())?;
        }
        Ok(value)
    };
    for body_key in body_keys.drain(..) {
        let Some(record) = state.get(KeySpace::Index, &body_key)? else {
            continue;
        };
        for chunk_key in chunk_keys(&body_key, &record)? {
            for part_key in chunk_part_keys(&write(&chunk_key)?.unwrap_or_default()) {
                write(&part_key)?;
            }
        }
    }
    Ok(())
}

/// Writes body chunks, and returns the keys of the omitted ones, up to one more than
/// [`OMITTED_MAX`]. Chunks already in the repository are not read.
fn write_chunks(
    state: &dyn ReadView,
    group: &mut GroupWriter,
    count: ByteCounter<'_>,
    donor: Donor<'_>,
) -> Result<Vec<Vec<u8>>, TaskError> {
    let (mut result, mut omitted) = (Ok(()), Vec::new());
    let mut write = |key: &[u8]| -> Result<(), TaskError> {
        let mut bytes = 0;
        let stored = group.large_value(key, &mut || {
            let chunk = match state.get(KeySpace::Body, key) {
                Ok(None) | Err(KvError::Damaged(_)) => donor(key),
                chunk => chunk?,
            };
            let chunk =
                chunk.ok_or_else(|| KvError::Damaged("no replica has a chunk".to_owned()))?;
            bytes = chunk.len();
            Ok(chunk)
        });
        omit_if_damaged(stored, key, &mut omitted)?;
        count(bytes)?;
        Ok(())
    };
    visit_chunk_keys(state, &mut |key| {
        result = write(key);
        continue_if(result.is_ok())
    })?;
    result.map(|()| omitted)
}

fn omit_if_damaged(
    stored: Result<(), BackupError>,
    key: &[u8],
    omitted: &mut Vec<Vec<u8>>,
) -> Result<(), BackupError> {
    if !matches!(stored, Err(BackupError::Store(KvError::Damaged(_)))) {
        return stored;
    }
    if omitted.len() <= OMITTED_MAX {
        omitted.push(key.to_vec());
    }
    Ok(())
}

fn continue_if(goes_on: bool) -> ControlFlow<()> {
    match goes_on {
        true => ControlFlow::Continue(()),
        false => ControlFlow::Break(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_damaged_chunks_is_omitted_in_bounded_memory() {
        let mut omitted = Vec::new();
        let mut omit = |error| omit_if_damaged(Err(BackupError::Store(error)), &[], &mut omitted);
        for _ in 0..OMITTED_MAX + 9 {
            omit(KvError::Damaged(String::new())).unwrap();
        }
        omit(KvError::Engine(String::new())).unwrap_err();
        assert_eq!(omitted.len(), OMITTED_MAX + 1);
    }
}
