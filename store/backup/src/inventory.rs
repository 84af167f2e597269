//! The file `latest`: a list of the files whose loss would leave no other trace.
//!
//! A commit lists the snapshots. A prune does not take any off the list, as the two would overwrite each other's changes. It
//! writes a tombstone, `removed/pruned.ID`, before it removes a snapshot, and the next commit drops that one.
//!
//! Older releases prune without tombstones. They write `removed/clock` first, which this one never does: while that file
//! exists, the list of snapshots does not count.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    BackupError, SnapshotId,
    archive::{LOG_BEGIN_FILE, LOG_END_FILE},
    format::FORMAT_COPY_FILE,
    latest::{LatestSnapshot, unless_damaged},
    removal::{self, REMOVAL_AFTER_MS},
    repository::Repository,
    storage::StoredFile,
    writer::WriterState,
};

/// File with the [`Inventory`]. It is written before `format-copy`, which therefore shows that it should exist.
pub(crate) const LATEST_FILE: &str = "latest";
const TOMBSTONE_PREFIX: &str = "pruned.";
const OLD_CLOCK: &str = "clock";
/// A prune of an older release removes snapshots within minutes of writing its clock.
const OLD_PRUNE_MS_MAX: i64 = 3600 * 1000;

/// Files that should exist.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Inventory {
    pub(crate) newest: Option<LatestSnapshot>,
    pub(crate) snapshots: BTreeSet<SnapshotId>,
    /// Those of `format-copy`, `log-begin` and `log-end` that have been written.
    pub(crate) files: BTreeSet<String>,
}

mailrook_kv::wire_format!(Inventory, "inventory");

impl Inventory {
    /// Listed snapshots that are neither `stored` nor pruned. `removed` is that folder, listed last.
    fn lost(&self, stored: &BTreeSet<SnapshotId>, removed: &[StoredFile]) -> BTreeSet<SnapshotId> {
        if removed.iter().any(|file| file.name == OLD_CLOCK) {
            return BTreeSet::new();
        }
        let pruned: BTreeSet<SnapshotId> = removed.iter().filter_map(pruned_snapshot).collect();
        &(&self.snapshots - stored) - &pruned
    }
}

fn pruned_snapshot(file: &StoredFile) -> Option<SnapshotId> {
    file.name.strip_prefix(TOMBSTONE_PREFIX)?.parse().ok()
}

fn tombstone(id: &SnapshotId) -> String {
    format!("removed/{TOMBSTONE_PREFIX}{id}")
}

impl Repository {
    pub(crate) fn inventory(&self) -> Result<Option<Inventory>, BackupError> {
        self.read_optional(LATEST_FILE, |file| Inventory::decode(file).ok())
    }

    /// Snapshots that are gone although no prune has removed them.
    pub(crate) fn lost_snapshots(&self) -> Result<BTreeSet<SnapshotId>, BackupError> {
        let read = || unless_damaged(self.inventory()).map(Option::unwrap_or_default);
        let (inventory, stored) = (read()?, self.stored_snapshots()?);
        let lost = inventory.lost(&stored, &self.storage.list("removed", "")?);
        // A commit may have replaced a list that did not count, and removed the old clock.
        Ok(&lost & &read()?.snapshots)
    }

    /// Snapshots that have a file, readable or not.
    pub(crate) fn stored_snapshots(&self) -> Result<BTreeSet<SnapshotId>, BackupError> {
        let files = self.storage.list("snapshots", "")?;
        let ids = files.iter().filter_map(|file| file.name.parse().ok());
        Ok(ids.collect())
    }

    /// Removes a snapshot on purpose. On a full disk, the tombstone needs the space that this frees.
    pub(crate) fn remove_snapshot(&self, id: &SnapshotId) -> Result<(), BackupError> {
        let write_tombstone = || removal::is_full(self.storage.write(&tombstone(id), Bytes::new()));
        let is_full = write_tombstone()?;
        self.storage.remove(&id.file())?;
        if is_full {
            write_tombstone()?;
        }
        Ok(())
    }

    /// Removes tombstones that no list needs. A younger one may be needed by a list that is being written.
    pub(crate) fn prune_tombstones(&self, now_ms: i64) -> Result<(), BackupError> {
        let Some(inventory) = unless_damaged(self.inventory())? else {
            return Ok(());
        };
        let needed = &inventory.snapshots - &self.stored_snapshots()?;
        for file in self.storage.list("removed", "")? {
            if now_ms - file.modified_ms > REMOVAL_AFTER_MS
                && let Some(id) = pruned_snapshot(&file).filter(|id| !needed.contains(id))
            {
                self.storage.remove(&tombstone(&id))?;
            }
        }
        Ok(())
    }
}

impl WriterState {
    /// Lists all that is stored now, and keeps listing what is lost.
    pub(crate) fn write_inventory(
        &self,
        newest: Option<LatestSnapshot>,
    ) -> Result<(), BackupError> {
        let (repository, storage) = (&self.repository, &self.repository.storage);
        let mut inventory = unless_damaged(repository.inventory())?.unwrap_or_default();
        let stored = repository.stored_snapshots()?;
        let removed = storage.list("removed", "")?;
        inventory.snapshots = &inventory.lost(&stored, &removed) | &stored;
        inventory.newest = newest.or(inventory.newest);
        for name in [FORMAT_COPY_FILE, LOG_BEGIN_FILE, LOG_END_FILE] {
            if matches!(storage.read(name), Ok(Some(_))) {
                inventory.files.insert(name.to_owned());
            }
        }
        self.write_signed(LATEST_FILE, inventory.encode())?;
        let now_ms = removed.iter().map(|file| file.modified_ms).max();
        let is_done = |file: &StoredFile| {
            file.name == OLD_CLOCK && Some(file.modified_ms + OLD_PRUNE_MS_MAX) < now_ms
        };
        if removed.iter().any(is_done) {
            storage.remove(&format!("removed/{OLD_CLOCK}"))?;
        }
        Ok(())
    }

    /// Lists a file that was just written. This writes only the first time, so it rarely undoes a concurrent commit's list,
    /// which the next commit makes up for.
    pub(crate) fn add_to_inventory(&self, name: &str) -> Result<(), BackupError> {
        if let Some(mut inventory) = unless_damaged(self.repository.inventory())?
            && inventory.files.insert(name.to_owned())
        {
            self.write_signed(LATEST_FILE, inventory.encode())?;
        }
        Ok(())
    }
}
