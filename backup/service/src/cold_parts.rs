//! Adds the cold parts of a shard to its snapshot, so that no restore needs the cold tier.
//!
//! Only the parts that the repository lacks are downloaded. A failure of the tier is never an
//! omission: the snapshot fails, unless the repository still has a copy that it can keep.

use std::{collections::BTreeMap, ops::ControlFlow};

use mailrook_backup::GroupWriter;
use mailrook_cold::{ColdReader, TierError, read_parts};
use mailrook_kv::ReadView;
use mailrook_mailbox::{
    ColdPart, PART_KEYS, PackId,
    cold::{PackState, packs, visit_parts},
};

use crate::{error::TaskError, group_reader::ByteCounter};

/// Number of missing parts that one scan of the records selects: about 10 MB.
const PARTS_PER_SCAN: usize = if cfg!(test) { 3 } else { 50_000 };

/// Size of the ranges of a pack whose parts are downloaded together.
const WINDOW_BYTES: u32 = 4 << 20;

/// Size of the sparse packs that a shard may keep in the repository to avoid downloads, in addition
/// to the size of its cold parts.
const SPARSE_BYTES_MIN: u64 = 64 << 20;

/// Pack and offset of a part.
type Place = (PackId, u32);

/// Adds each cold part as a large value, under the key that it has while it is local.
pub(super) fn write_cold_parts(
    state: &dyn ReadView,
    group: &mut GroupWriter,
    cold: &ColdReader,
    count: ByteCounter<'_>,
) -> Result<(), TaskError> {
    let packs = packs(state)?;
    if packs.is_empty() {
        return Ok(());
    }
    let cold_bytes = packs.iter().map(|(_, pack)| match *pack {
        PackState::Stored { live_bytes, .. } => live_bytes,
        _ => 0,
    });
    let spare_bytes = SPARSE_BYTES_MIN + cold_bytes.sum::<u64>();
    let mut failure = download_missing(state, group, cold, spare_bytes, count)?;
    visit_cold_parts(state, count, &mut |part| match group.keep_large_value(&key(&part))? {
        true => Ok(()),
        false => Err(failure.take().map_or(TaskError::RepositoryChanged, TaskError::ColdTier)),
    })
}

/// Stores the parts that the repository lacks, and returns the tier's last failure.
fn download_missing(
    state: &dyn ReadView,
    group: &mut GroupWriter,
    cold: &ColdReader,
    mut spare_bytes: u64,
    count: ByteCounter<'_>,
) -> Result<Option<TierError>, TaskError> {
    let window = |part: &ColdPart| (part.location.pack, part.location.offset / WINDOW_BYTES);
    let (mut after, mut failure) = (None, None);
    loop {
        let missing = find_missing(state, group, after, &mut spare_bytes, count)?;
        for parts in missing.chunk_by(|one, next| window(one) == window(next)) {
            count(0)?;
            // The last part may end beyond the window.
            let bytes_max = 2 * u64::from(WINDOW_BYTES);
            match cold.store().and_then(|store| read_parts(&*store, parts, bytes_max)) {
                Ok(values) => {
                    for (part, value) in parts.iter().zip(values) {
                        group.store_ahead(&key(part), &value)?;
                        count(value.len())?;
                    }
                }
                Err(error) if error.pack().is_some() => failure = Some(error),
                Err(error) => return Ok(Some(error)),
            }
        }
        if missing.len() < PARTS_PER_SCAN {
            return Ok(failure);
        }
        after = missing.last().map(place);
    }
}

/// Lists the first missing parts after a place, in the order of their places. The records are
/// ordered by digest, so a range of them would need a request for each part.
fn find_missing(
    state: &dyn ReadView,
    group: &mut GroupWriter,
    after: Option<Place>,
    spare_bytes: &mut u64,
    count: ByteCounter<'_>,
) -> Result<Vec<ColdPart>, TaskError> {
    let mut missing = BTreeMap::<Place, ColdPart>::new();
    visit_cold_parts(state, count, &mut |part| {
        let at = place(&part);
        let fits = missing.len() < PARTS_PER_SCAN || missing.keys().next_back() > Some(&at);
        if fits && Some(at) > after && !group.hold_large_value(&key(&part), spare_bytes)? {
            missing.insert(at, part);
            if missing.len() > PARTS_PER_SCAN {
                missing.pop_last();
            }
        }
        Ok(())
    })?;
    Ok(missing.into_values().collect())
}

fn visit_cold_parts(
    state: &dyn ReadView,
    count: ByteCounter<'_>,
    visit: &mut dyn FnMut(ColdPart) -> Result<(), TaskError>,
) -> Result<(), TaskError> {
    let mut result = Ok(());
    visit_parts(state, &[], &mut |part| {
        result = count(0)
            .map_err(TaskError::from)
            .and_then(|()| part.cold().map_or(Ok(()), &mut *visit));
        if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    result
}

fn place(part: &ColdPart) -> Place {
    (part.location.pack, part.location.offset)
}

fn key(part: &ColdPart) -> Vec<u8> {
    [PART_KEYS, part.digest.as_slice()].concat()
}

#[cfg(test)]
mod tests;
