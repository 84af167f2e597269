//! Two-phase removal of packs that a concurrent backup may still need.
//!
//! Pruning first marks a pack with a file in `removed`, and removes the pack a day later if no
//! snapshot references it by then. A backup never references a pack that was marked when it
//! started, and is aborted if one of its packs has been marked for half a day when it ends. This
//! leaves at least half a day between the last snapshot that can reference a pack and the pack's
//! removal. All times come from the storage's clock.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;

use crate::{
    BackupError, damage::DamageMarks, pack::PackId, repository::Repository, snapshot::PackUses,
    verification_mark,
};

/// Grace period between marking a pack and removing it.
pub(crate) const REMOVAL_AFTER_MS: i64 = 24 * 3600 * 1000;
/// File whose modification time after a write gives the storage's current time. Older releases use
/// another name, which is how [`crate::inventory`] detects them.
const CLOCK: &str = "removed/now";
/// Size of the write that tests for free space: more than a file system stores in an inode.
const PROBE_BYTES: usize = 4096;

/// Marks on the packs that are due for removal, and the storage's current time.
pub(crate) struct Marks {
    /// Age of each pack's removal mark.
    pub(crate) age_ms: HashMap<PackId, i64>,
    /// The storage's current time, in Unix milliseconds.
    pub(crate) now_ms: i64,
    /// True if the storage had no space even for an empty file.
    pub(crate) is_full: bool,
}

/// Reads the removal marks.
pub(crate) fn marks(repository: &Repository) -> Result<Marks, BackupError> {
    let is_full = is_full(repository.storage.write(CLOCK, Bytes::new()))?;
    let mut files = repository.storage.list("removed")?;
    // A disk may have been verified on another machine, whose clock is ahead.
    files.retain(|file| !file.name.starts_with(verification_mark::PREFIX));
    // On a full disk this is the time of an earlier run, so ages are never overestimated.
    let now_ms = files.iter().map(|file| file.modified_ms).max();
    let now_ms = now_ms.or(is_full.then_some(0));
    let now_ms = now_ms.ok_or_else(|| repository.missing(CLOCK))?;
    let age_ms = files
        .iter()
        .filter_map(|file| Some((PackId::parse(&file.name)?, now_ms - file.modified_ms)))
        .collect();
    Ok(Marks { age_ms, now_ms, is_full })
}

/// True if the storage has no space for a small file. An empty one often fits on a full disk.
pub(crate) fn lacks_space(repository: &Repository) -> Result<bool, BackupError> {
    is_full(repository.storage.write(CLOCK, vec![1; PROBE_BYTES].into()))
}

/// True if a write failed for lack of space. Other errors are propagated.
pub(crate) fn is_full(written: Result<(), BackupError>) -> Result<bool, BackupError> {
    match written {
        Err(BackupError::Full { .. }) => Ok(true),
        written => written.map(|()| false),
    }
}

/// Packs that have a pack file, an index file and no damage mark.
pub(crate) fn usable_packs(repository: &Repository) -> Result<HashSet<PackId>, BackupError> {
    // A prune removes a mark after its pack.
    let damaged = DamageMarks::read(repository)?.packs();
    Ok(&repository.stored_packs()? - &damaged)
}

/// Packs that a new backup must not reference.
pub(crate) fn marked_packs(repository: &Repository) -> Result<HashSet<PackId>, BackupError> {
    let files = repository.storage.list("removed")?;
    Ok(files.iter().filter_map(|file| PackId::parse(&file.name)).collect())
}

/// Checks that none of a snapshot's packs can be removed before the snapshot is committed. Returns
/// the usable packs.
pub(crate) fn check_lasting(
    repository: &Repository,
    uses: &PackUses,
) -> Result<HashSet<PackId>, BackupError> {
    let marks = marks(repository)?;
    let stored = usable_packs(repository)?;
    let lasts = |pack| {
        let marked_for = marks.age_ms.get(pack);
        stored.contains(pack) && marked_for.is_none_or(|age| *age < REMOVAL_AFTER_MS / 2)
    };
    if uses.packs.iter().all(|(pack, _)| lasts(pack)) {
        Ok(stored)
    } else {
        Err(BackupError::TooSlow)
    }
}
