//! The `latest` file, which lists the files whose loss would otherwise go undetected.
//!
//! Only a commit updates the list of snapshots, because a concurrent prune and commit would
//! overwrite each other's changes. Instead, a prune writes a tombstone, `removed/pruned.ID`, before
//! it removes a snapshot, and the next commit drops that snapshot from the list.
//!
//! Older releases prune without tombstones. They write `removed/clock` first, which this release
//! never does: while that file exists, the list of snapshots is ignored.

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

/// Name of the file that stores the [`Inventory`]. It is written before `format-copy`, so it must
/// exist if `format-copy` does.
pub(crate) const LATEST_FILE: &str = "latest";
const TOMBSTONE_PREFIX: &str = "pruned.";
const OLD_CLOCK: &str = "clock";
/// Maximum duration of a prune by an older release, which removes snapshots within minutes of
/// writing `removed/clock`.
const OLD_PRUNE_MS_MAX: i64 = 3600 * 1000;

/// List of the repository files that should exist, used to detect their loss.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Inventory {
    pub(crate) newest: Option<LatestSnapshot>,
    pub(crate) snapshots: BTreeSet<SnapshotId>,
    /// Names of the metadata files (`format-copy`, `log-begin`, `log-end`) that have been written.
    pub(crate) files: BTreeSet<String>,
}

mailrook_kv::wire_format!(Inventory, "inventory");

impl Inventory {
    /// Returns the snapshots in the inventory that are neither `stored` nor pruned. `removed` is
    /// the listing of the `removed` directory, taken last.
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

    /// Snapshots that are missing without having been pruned.
    pub(crate) fn lost_snapshots(&self) -> Result<BTreeSet<SnapshotId>, BackupError> {
        let read = || unless_damaged(self.inventory()).map(Option::unwrap_or_default);
        let (inventory, stored) = (read()?, self.stored_snapshots()?);
        let lost = inventory.lost(&stored, &self.storage.list("removed")?);
        // Read the list again: a commit may have replaced an ignored list and removed the old clock
        // file.
        Ok(&lost & &read()?.snapshots)
    }

    /// Snapshots that have a file, readable or not.
    pub(crate) fn stored_snapshots(&self) -> Result<BTreeSet<SnapshotId>, BackupError> {
        let files = self.storage.list("snapshots")?;
        let ids = files.iter().filter_map(|file| file.name.parse().ok());
        Ok(ids.collect())
    }

    /// Removes a snapshot and leaves a tombstone. On a full disk, the tombstone needs the space
    /// that the removal frees.
    pub(crate) fn remove_snapshot(&self, id: &SnapshotId) -> Result<(), BackupError> {
        let write_tombstone = || removal::is_full(self.storage.write(&tombstone(id), Bytes::new()));
        let is_full = write_tombstone()?;
        self.storage.remove(&id.file())?;
        if is_full {
            write_tombstone()?;
        }
        Ok(())
    }

    /// Removes tombstones that the inventory no longer needs. Recent ones are kept, because an
    /// inventory being written may need them.
    pub(crate) fn prune_tombstones(&self, now_ms: i64) -> Result<(), BackupError> {
        let Some(inventory) = unless_damaged(self.inventory())? else {
            return Ok(());
        };
        let needed = &inventory.snapshots - &self.stored_snapshots()?;
        for file in self.storage.list("removed")? {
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
    /// Writes an inventory of the stored files, and keeps lost files listed.
    pub(crate) fn write_inventory(
        &self,
        newest: Option<LatestSnapshot>,
    ) -> Result<(), BackupError> {
        let (repository, storage) = (&self.repository, &self.repository.storage);
        let mut inventory = unless_damaged(repository.inventory())?.unwrap_or_default();
        let stored = repository.stored_snapshots()?;
        let removed = storage.list("removed")?;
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

    /// Adds a newly written file to the inventory. Only the first call for a file rewrites the
    /// inventory, so it rarely overwrites a concurrent commit's list; if it does, the next commit
    /// corrects the list.
    pub(crate) fn add_to_inventory(&self, name: &str) -> Result<(), BackupError> {
        if let Some(mut inventory) = unless_damaged(self.repository.inventory())?
            && inventory.files.insert(name.to_owned())
        {
            self.write_signed(LATEST_FILE, inventory.encode())?;
        }
        Ok(())
    }
}
