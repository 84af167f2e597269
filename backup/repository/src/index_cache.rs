//! Local disk cache of pack indexes. A 1 TB repository has 30,000 indexes, and without the cache
//! each backup would request all of them.
//!
//! Cached files keep their signatures, so a modified or torn file is detected and fetched again.
//! The repository listing decides which packs exist.

use std::{
    collections::HashSet,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{RepositoryId, pack::PackId, scratch::ScratchSpace};

/// A repository's index cache is removed if no pack index was added to it for this long.
const UNUSED_FOR: Duration = Duration::from_secs(60 * 24 * 3600);

/// Lifetime of a cached index. If the refetched index turns out to be damaged, the next backup
/// stores the objects it needs from that pack again.
const TRUSTED_FOR: Duration = Duration::from_secs(30 * 24 * 3600);

/// Index cache for one repository. A cache failure only causes extra requests.
pub(crate) struct IndexCache(PathBuf);

impl IndexCache {
    /// Opens the repository's cache in its own subdirectory of `folder`.
    pub(crate) fn open(folder: &Path, repository: RepositoryId) -> io::Result<IndexCache> {
        let own = folder.join(repository.to_string());
        fs::create_dir_all(&own)?;
        for other in fs::read_dir(folder)? {
            let other = other?;
            let is_unused = || {
                let modified = other.metadata()?.modified()?;
                Ok::<_, io::Error>(modified.elapsed().is_ok_and(|age| age > UNUSED_FOR))
            };
            if other.path() != own && is_unused()? {
                fs::remove_dir_all(other.path())?;
            }
        }
        Ok(IndexCache(own))
    }

    /// Opens a cache that another process maintains, if it exists.
    pub(crate) fn find(folder: &Path, repository: RepositoryId) -> Option<IndexCache> {
        let own = folder.join(repository.to_string());
        own.is_dir().then_some(IndexCache(own))
    }

    /// Space for temporary files on the cache's disk.
    pub(crate) fn scratch(&self) -> ScratchSpace {
        ScratchSpace::preferring(&self.0)
    }

    fn path(&self, pack: PackId) -> PathBuf {
        self.0.join(pack.to_string())
    }

    /// Returns a pack's cached index, unless it is absent or expired.
    pub(crate) fn read(&self, pack: PackId) -> Option<Vec<u8>> {
        let path = self.path(pack);
        is_trusted(&path).then(|| fs::read(&path).ok()).flatten()
    }

    /// Caches the index of a pack.
    pub(crate) fn write(&self, pack: PackId, file: &[u8]) {
        if let Err(error) = fs::write(self.path(pack), file) {
            tracing::debug!(%error, "cannot cache a pack index; the next backup will read it again");
        }
    }

    /// Evicts the indexes of packs that no longer exist, and expired ones, whose group another
    /// node may back up by now.
    pub(crate) fn retain(&self, stored: &HashSet<PackId>) {
        let Ok(files) = fs::read_dir(&self.0) else {
            return;
        };
        for file in files.flatten() {
            let pack = file.file_name().to_str().and_then(PackId::parse);
            if pack.is_none_or(|pack| !stored.contains(&pack)) || !is_trusted(&file.path()) {
                // The next run tries again.
                let _ = fs::remove_file(file.path());
            }
        }
    }
}

fn is_trusted(path: &Path) -> bool {
    let modified = fs::metadata(path).and_then(|file| file.modified());
    // A modification time in the future means that the clock was wrong.
    modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age < TRUSTED_FOR))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use crate::support::{DAY_MS, Site, State};

    #[test]
    fn indexes_are_read_from_the_copies_that_are_whole() {
        let site = Site::new();
        let mut state = State::random(1, 200);
        let cache = tempfile::tempdir().unwrap();
        let back_up = |state: &State, day: i64| {
            let writer = site.open().unwrap();
            writer.cache_indexes(cache.path());
            site.back_up(&writer, &[(1, state)], day * DAY_MS)
        };
        drop(site.create());
        back_up(&state, 1);
        let copies = || {
            let own = fs::read_dir(cache.path()).unwrap().next().unwrap();
            let files = fs::read_dir(own.unwrap().path()).unwrap();
            files.map(|file| file.unwrap().path()).collect::<Vec<_>>()
        };
        assert_eq!(copies().len(), 1);

        // The repository's own file is not asked for.
        let index = fs::read_dir(site.folder().join("indexes")).unwrap();
        let index = index.map(|file| file.unwrap().path()).next().unwrap();
        let content = fs::read(&index).unwrap();
        fs::write(&index, vec![0; content.len()]).unwrap();
        let before = site.stored_bytes();
        back_up(&state, 2);
        assert_eq!(site.stored_bytes(), before, "nothing is stored again");

        // A torn copy is no copy.
        fs::write(&index, content).unwrap();
        fs::write(&copies()[0], "torn").unwrap();
        state.change(2, 5);
        let id = back_up(&state, 3);
        assert!(site.stored_bytes() < before * 2);
        assert_eq!(State::read(&site.reader(), &id, 1), state);
        assert!(fs::read(&copies()[0]).unwrap().len() > 100);
    }
}
