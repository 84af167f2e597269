//! Packs that are to be removed, while others may be writing a backup that needs them.
//!
//! Pruning removes no pack at once: it marks it, by a file in `removed`, and removes it a day later
//! if no snapshot has come to need it. A backup relies on no pack that was marked when it began, and
//! is given up if one of its packs was marked half a day before it ends. So there is always half a
//! day between the last snapshot that may name a pack and the pack's removal. All times are the
//! storage's own.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;

use crate::{
    BackupError, damage::DamageMarks, pack::PackId, repository::Repository, snapshot::PackUses,
};

/// Time from mark to removal.
pub(crate) const REMOVAL_AFTER_MS: i64 = 24 * 3600 * 1000;
/// File that is written to learn the storage's time. Older releases use another, by which [`crate::inventory`] knows them.
const CLOCK: &str = "removed/now";

/// Marks, and the storage's time.
pub(crate) struct Marks {
    /// For each marked pack, the time since.
    pub(crate) age_ms: HashMap<PackId, i64>,
    /// The storage's time, in milliseconds since 1970.
    pub(crate) now_ms: i64,
    /// True if the storage had no space even for an empty file.
    pub(crate) is_full: bool,
}

/// Reads the marks.
pub(crate) fn marks(repository: &Repository) -> Result<Marks, BackupError> {
    let is_full = is_full(repository.storage.write(CLOCK, Bytes::new()))?;
    let files = repository.storage.list("removed", "")?;
    // On a full disk this is the time of an earlier run, so that nothing looks older than it is.
    let now_ms = files.iter().map(|file| file.modified_ms).max();
    let now_ms = now_ms.or(is_full.then_some(0));
    let now_ms = now_ms.ok_or_else(|| repository.missing(CLOCK))?;
    let age_ms = files
        .iter()
        .filter_map(|file| Some((PackId::parse(&file.name)?, now_ms - file.modified_ms)))
        .collect();
    Ok(Marks {
        age_ms,
        now_ms,
        is_full,
    })
}

/// True if a write failed for lack of space. Other failures are passed on.
pub(crate) fn is_full(written: Result<(), BackupError>) -> Result<bool, BackupError> {
    match written {
        Err(BackupError::Full { .. }) => Ok(true),
        written => written.map(|()| false),
    }
}

/// Packs that have both their files and no damage mark.
pub(crate) fn usable_packs(repository: &Repository) -> Result<HashSet<PackId>, BackupError> {
    // A prune removes a mark after its pack.
    let damaged = DamageMarks::read(repository)?.packs();
    Ok(&repository.stored_packs()? - &damaged)
}

/// Packs that a new backup shall not rely on.
pub(crate) fn marked_packs(repository: &Repository) -> Result<HashSet<PackId>, BackupError> {
    let files = repository.storage.list("removed", "")?;
    Ok(files
        .iter()
        .filter_map(|file| PackId::parse(&file.name))
        .collect())
}

/// Fails unless all packs that a snapshot needs will be there for long enough to commit it.
pub(crate) fn check_lasting(repository: &Repository, uses: &PackUses) -> Result<(), BackupError> {
    let marks = marks(repository)?;
    let stored = usable_packs(repository)?;
    let lasts = |pack| {
        let marked_for = marks.age_ms.get(pack);
        stored.contains(pack) && marked_for.is_none_or(|age| *age < REMOVAL_AFTER_MS / 2)
    };
    if uses.packs.iter().all(|(pack, _)| lasts(pack)) {
        Ok(())
    } else {
        Err(BackupError::TooSlow)
    }
}
