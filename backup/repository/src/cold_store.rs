//! Packs of the cold tier, on the storage code of backups.
//!
//! ```text
//! format                one line that marks the location as a cold tier
//! packs/DIRECTORY/NAME  a pack
//! claims/CLUSTER/NAME   one for each copy of the cluster, which keeps replacing it under a new name
//! ```
//!
//! Without the marker, the location is an unmounted disk or a wrong bucket. Nothing is then
//! written, removed, listed or reported as missing.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use mailrook_cold::{PackStore, TierError};
use mailrook_mailbox::PackId;
use parking_lot::RwLock;

use crate::{
    BackupError, BackupTarget,
    format::FORMAT_FILE,
    storage::{self, Storage},
};

const MARKER: &str = "mailrook cold tier 1";
const PACKS: &str = "packs";

/// Time for which a read is retried, while a client waits.
const READ_RETRY_FOR: Duration = Duration::from_secs(3);

/// Cold tier in a directory or a bucket. Calls block.
pub struct ColdStore(RwLock<Result<Arc<Location>, TierError>>);

struct Location {
    name: String,
    reads: Arc<dyn Storage>,
    writes: Arc<dyn Storage>,
}

impl Default for ColdStore {
    fn default() -> ColdStore {
        ColdStore(RwLock::new(Err(TierError::NotConfigured)))
    }
}

impl ColdStore {
    /// Directs later calls to `target`, without accessing it. If it is invalid, they fail.
    pub fn set_target(&self, target: Result<BackupTarget, String>) {
        let open = |target: BackupTarget| {
            let mut for_reads = target.clone();
            if let BackupTarget::Bucket(bucket) = &mut for_reads {
                bucket.retry_for = READ_RETRY_FOR;
            }
            let (reads, writes) = (storage::open(&for_reads)?, storage::open(&target)?);
            Ok(Arc::new(Location { name: target.to_string(), reads, writes }))
        };
        let target = target.map_err(TierError::Unavailable);
        let location = target.and_then(|target| open(target).map_err(unavailable));
        *self.0.write() = location;
    }

    /// True if the location has the marker.
    ///
    /// # Errors
    /// The storage fails, or holds something else, such as a backup repository.
    pub fn has_marker(&self) -> Result<bool, TierError> {
        let location = self.location()?;
        match location.reads.read(FORMAT_FILE).map_err(unavailable)? {
            Some(text) if text.trim_ascii() != MARKER.as_bytes() => {
                Err(TierError::Unavailable(format!(
                    "{} holds other data, such as backups: set cold.to to an empty directory or \
                     a dedicated prefix",
                    location.name
                )))
            }
            text => Ok(text.is_some()),
        }
    }

    /// Like [`ColdStore::has_marker`], for a tier that has been initialised.
    ///
    /// # Errors
    /// Also fails if the marker is missing.
    pub fn check_marker(&self) -> Result<(), TierError> {
        let name = self.location()?.name.clone();
        self.has_marker()?.then_some(()).ok_or_else(|| no_marker(&name))
    }

    /// Makes an empty location a tier. One that is a tier stays as it is.
    ///
    /// # Errors
    /// The storage fails, or holds other data.
    pub fn initialise(&self) -> Result<(), TierError> {
        if self.has_marker()? {
            return Ok(());
        }
        let storage = &self.location()?.writes;
        storage.prepare(&[PACKS]).map_err(unavailable)?;
        storage.write(FORMAT_FILE, format!("{MARKER}\n").into()).map_err(unavailable)
    }

    /// Records that a copy of `cluster` uses the tier now: writes the last of its `own` claims, and
    /// removes the others.
    ///
    /// # Errors
    /// The storage fails.
    pub fn claim(&self, cluster: u128, own: &[String]) -> Result<(), TierError> {
        let Some((new, former)) = own.split_last() else { return Ok(()) };
        let (writes, folder) = (&self.checked()?.writes, format!("claims/{cluster:032x}"));
        writes.write(&format!("{folder}/{new}"), Bytes::from_static(b"\n")).map_err(unavailable)?;
        let mut former = former.iter();
        former.try_for_each(|name| writes.remove(&format!("{folder}/{name}"))).map_err(unavailable)
    }

    /// True if another copy of `cluster` has claimed the tier `within` this time before the last of
    /// the `own` claims, or since. Only the storage's clock counts.
    ///
    /// # Errors
    /// The storage fails.
    pub fn has_other_claim(
        &self,
        cluster: u128,
        own: &[String],
        within: Duration,
    ) -> Result<bool, TierError> {
        let claims = self.checked()?.reads.list(&format!("claims/{cluster:032x}"));
        let claims = claims.map_err(unavailable)?;
        let newest_ms = |is_own: bool| {
            let claims = claims.iter().filter(|claim| own.contains(&claim.name) == is_own);
            claims.map(|claim| claim.modified_ms).max()
        };
        let within_ms = i64::try_from(within.as_millis()).unwrap_or(i64::MAX);
        let since_ms = newest_ms(true).map_or(i64::MIN, |own| own.saturating_sub(within_ms));
        Ok(newest_ms(false).is_some_and(|other| other >= since_ms))
    }

    /// Removes the temporary files that killed writers left more than a day ago.
    ///
    /// # Errors
    /// The storage fails.
    pub fn remove_unfinished(&self) -> Result<(), TierError> {
        self.checked()?.writes.remove_unfinished().map_err(unavailable)
    }

    fn location(&self) -> Result<Arc<Location>, TierError> {
        self.0.read().clone()
    }

    fn checked(&self) -> Result<Arc<Location>, TierError> {
        self.check_marker().and_then(|()| self.location())
    }
}

impl PackStore for ColdStore {
    fn read(&self, pack: PackId, range: Range<u64>) -> Result<Vec<u8>, TierError> {
        let verdict = match self.location()?.reads.read_range(&format!("{PACKS}/{pack}"), range) {
            Err(BackupError::Missing { .. }) => TierError::Missing(pack),
            Err(BackupError::Damaged { .. }) => TierError::Wrong(pack),
            read => return read.map_err(unavailable),
        };
        self.check_marker().and(Err(verdict))
    }

    fn write(&self, pack: PackId, content: Bytes) -> Result<(), TierError> {
        self.checked()?.writes.write(&format!("{PACKS}/{pack}"), content).map_err(unavailable)
    }

    fn remove(&self, pack: PackId) -> Result<(), TierError> {
        self.checked()?.writes.remove(&format!("{PACKS}/{pack}")).map_err(unavailable)
    }

    fn list(&self, directory: &str) -> Result<Vec<(String, u64)>, TierError> {
        let files = self.checked()?.reads.list(&format!("{PACKS}/{directory}"));
        Ok(files.map_err(unavailable)?.into_iter().map(|file| (file.name, file.bytes)).collect())
    }

    fn directories(&self) -> Result<Vec<String>, TierError> {
        let mut names = self.checked()?.reads.list_folders(PACKS).map_err(unavailable)?;
        names.retain(|name| !storage::is_hidden(name));
        Ok(names)
    }
}

/// Replaces the messages that speak of backups.
fn unavailable(error: BackupError) -> TierError {
    TierError::Unavailable(match error {
        BackupError::NoRepository { target } => return no_marker(&target),
        BackupError::Full { target } => format!("there is no space left in {target}"),
        error => error.to_string(),
    })
}

fn no_marker(target: &str) -> TierError {
    TierError::Unavailable(format!(
        "{target} holds no cold tier: mount it, or correct cold.to. If its content is lost, create \
         the file \"{FORMAT_FILE}\" there with the line \"{MARKER}\""
    ))
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    fn open(path: &Path) -> ColdStore {
        let store = ColdStore::default();
        store.set_target(Ok(BackupTarget::Folder(path.to_owned())));
        store
    }

    fn pack(number: u64) -> PackId {
        PackId { cluster: 7, shard: mailrook_types::ShardId(1), number }
    }

    #[test]
    fn only_a_mounted_tier_has_missing_or_short_packs() {
        let folder = tempfile::tempdir().unwrap();
        let (path, directory) = (folder.path().join("cold"), "00000007-1");
        let store = open(&path);
        store.initialise().unwrap();
        assert_eq!(store.list(directory), Ok(Vec::new()));
        store.write(pack(1), Bytes::from_static(b"abcd")).unwrap();
        // A restored cluster finds the tier of its predecessor.
        open(&path).initialise().unwrap();
        assert_eq!(store.read(pack(1), 1..3).unwrap(), b"bc");
        assert_eq!(store.list(directory).unwrap(), [(pack(1).file_name(), 4)]);
        assert_eq!(store.directories().unwrap(), [directory]);
        for range in [3..5, 9..10] {
            assert_eq!(store.read(pack(1), range), Err(TierError::Wrong(pack(1))));
        }
        assert_eq!(store.read(pack(2), 0..1), Err(TierError::Missing(pack(2))));

        fs::rename(&path, folder.path().join("unmounted")).unwrap();
        fs::create_dir(&path).unwrap();
        for result in [
            store.read(pack(1), 0..1).map(drop),
            store.write(pack(2), Bytes::new()),
            store.remove(pack(1)),
            store.list(directory).map(drop),
            store.directories().map(drop),
        ] {
            assert_eq!(result, Err(no_marker(path.to_str().unwrap())));
        }
        assert_eq!(fs::read_dir(&path).unwrap().count(), 0);
    }

    #[test]
    fn claim_of_a_clone_counts_until_it_is_stale() {
        let (folder, hour) = (tempfile::tempdir().unwrap(), Duration::from_secs(3_600));
        let store = open(folder.path());
        store.initialise().unwrap();
        let is_shared = |own: &[String], within| store.has_other_claim(7, own, within).unwrap();
        // Both copies have the claim from before the cloning.
        let [original, clone] = [["a", "b"], ["a", "c"]].map(|names| names.map(String::from));
        store.claim(8, &["restored".to_owned()]).unwrap();
        store.claim(7, &original[..1]).unwrap();
        assert!(!is_shared(&original, hour));
        store.claim(7, &original).unwrap();
        assert!(!is_shared(&original, hour) && is_shared(&clone[..1], hour));
        store.claim(7, &clone).unwrap();
        assert!(is_shared(&original, hour) && is_shared(&clone, hour));

        let claims = folder.path().join(format!("claims/{:032x}", 7));
        assert_eq!(fs::read_dir(&claims).unwrap().count(), 2);
        let stopped = fs::File::open(claims.join("b")).unwrap();
        stopped.set_modified(std::time::SystemTime::now() - 2 * hour).unwrap();
        assert!(!is_shared(&clone, hour) && is_shared(&clone, 3 * hour));
        assert!(is_shared(&original, hour));
    }

    #[test]
    fn location_with_other_data_is_no_cold_tier() {
        for name in [FORMAT_FILE, "snapshots", "notes.txt"] {
            let folder = tempfile::tempdir().unwrap();
            fs::write(folder.path().join(name), "other").unwrap();
            let store = open(folder.path());
            assert!(store.initialise().is_err(), "{name}");
            assert!(store.write(pack(1), Bytes::new()).is_err(), "{name}");
            assert_eq!(store.read(pack(1), 0..1).unwrap_err().pack(), None, "{name}");
            assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "{name}");
        }
    }
}
