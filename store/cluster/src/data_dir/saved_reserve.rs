//! The automatic disk reserve, and the file that keeps it across restarts: a decimal number of bytes.
//!
//! At each start, and when the disk is enlarged, the reserve grows towards the target for the disk's
//! size, but only to a quarter of the free space, so growing never makes a disk full. Without the
//! file, it would shrink again as the disk fills.

use std::{fs, path::Path};

use super::{DataDir, replace_file};
use crate::FreeSpaceSource;

const FILE: &str = "disk-reserve";

/// Working space of the largest compaction.
const COMPACTION_BYTES: u64 = 2 << 30;

impl DataDir {
    /// Returns the automatic disk reserve, which is at least `min_bytes`.
    pub(crate) fn grow_reserve(&self, min_bytes: u64, space: &dyn FreeSpaceSource) -> u64 {
        // The next sample of the free space reports a failure.
        space.used_bytes().zip(space.free_bytes().ok()).map_or(min_bytes, |(used, free)| {
            grow(&self.root().join(FILE), min_bytes, used.saturating_add(free), free)
        })
    }

    /// Forgets the automatic reserve, because a fixed one may let the disk fill beyond it.
    pub(crate) fn forget_reserve(&self) {
        // The file is usually absent.
        let _ = fs::remove_file(self.root().join(FILE));
    }
}

fn grow(path: &Path, min_bytes: u64, disk_bytes: u64, free_bytes: u64) -> u64 {
    // Rewriting an index of bodies takes 0.5 % of its shard. Small disks have small compactions.
    let target = disk_bytes / 200 + COMPACTION_BYTES.min(disk_bytes / 50);
    let text = fs::read_to_string(path).unwrap_or_default();
    let saved = text.trim().parse::<u64>().unwrap_or(0).max(min_bytes);
    let reserve = saved.max(free_bytes / 4).min(target).max(min_bytes);
    if reserve != saved
        && let Err(error) = replace_file(path, format!("{reserve}\n").as_bytes())
    {
        tracing::warn!(%error, "cannot save the size of the disk reserve");
        return reserve.min(saved);
    }
    reserve
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1_000_000_000;
    const MIN: u64 = 512 << 20;

    #[test]
    fn reserve_follows_the_disk_size() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        fs::write(&path, "damaged").unwrap();
        let empty = |disk| grow(&path, MIN, disk, disk);
        assert_eq!(empty(10 * GB), MIN);
        assert_eq!(empty(40 * GB), GB);
        assert_eq!(empty(16_000 * GB), 80 * GB + COMPACTION_BYTES);
        assert_eq!(empty(40 * GB), GB);
    }

    #[test]
    fn restart_neither_fills_the_disk_nor_shrinks_the_reserve() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        let (mut before, mut disk) = (MIN, 4_000 * GB);
        for free in [1, 0, 8, 3, 1, 40, 11, 2_000, 100, 0, 30].map(|free| free * GB) {
            let reserve = grow(&path, MIN, disk, free);
            assert!(reserve >= before, "{free}");
            assert!(reserve == before || reserve * 2 <= free, "{free}");
            (before, disk) = (reserve, disk + 100 * GB);
        }
        assert!(before > 20 * GB);
    }
}
