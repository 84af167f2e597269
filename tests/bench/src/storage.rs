//! A server's files: their size on disk, and their eviction from the page cache.

use std::env;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, FsWord, fadvise, statfs};

/// File system type of tmpfs, from statfs(2).
const TMPFS_MAGIC: FsWord = 0x0102_1994;
/// Folders in Mailrook's data directory.
const RAFT_LOG: &str = "store/log";
const SEARCH_INDEX: &str = "store/words";

/// Allocated bytes below a directory, except for Mailrook's Raft log and search index.
pub(crate) fn bytes_of_mail(folder: &Path) -> io::Result<u64> {
    let excluded = [RAFT_LOG, SEARCH_INDEX].map(|name| folder.join(name));
    allocated_bytes(folder, |path| !excluded.iter().any(|it| path.starts_with(it)))
}

/// Allocated bytes of Mailrook's search index, if it has one.
pub(crate) fn bytes_of_search_index(folder: &Path) -> io::Result<u64> {
    let index = folder.join(SEARCH_INDEX);
    allocated_bytes(folder, |path| path.starts_with(&index))
}

/// Fails if the temporary directory is unfit for nodes with a memory limit.
pub(crate) fn require_temp_on_disk() -> io::Result<()> {
    if statfs(env::temp_dir())?.f_type == TMPFS_MAGIC {
        return Err(io::Error::other(
            "mail on tmpfs would count as the nodes' memory; set TMPDIR to a directory on a disk",
        ));
    }
    Ok(())
}

/// Allocated bytes of the selected files below a directory.
pub(crate) fn allocated_bytes(
    folder: &Path,
    is_counted: impl Fn(&Path) -> bool,
) -> io::Result<u64> {
    let counted = entries(folder)?.into_iter().filter(|(path, _)| is_counted(path));
    let bytes = counted.map(|(_, data)| {
        let links = if data.is_dir() { 1 } else { data.nlink().max(1) };
        // `st_blocks` counts units of 512 bytes (stat(2)).
        data.blocks() * 512 / links
    });
    Ok(bytes.sum())
}

/// Evicts the files below a directory from the page cache, except for pages that are mapped.
pub(crate) fn evict(folder: &Path) -> io::Result<()> {
    if statfs(folder)?.f_type == TMPFS_MAGIC {
        return Err(io::Error::other(format!(
            "{} is on tmpfs and cannot be evicted; name a directory on a disk with --dir",
            folder.display()
        )));
    }
    for (path, _) in entries(folder)?.iter().filter(|(_, data)| data.is_file()) {
        if let Some(file) = unless_deleted(File::open(path))? {
            // Dirty pages would stay (posix_fadvise(2)).
            file.sync_data()?;
            fadvise(&file, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}

/// Everything below a directory, without following symbolic links.
fn entries(folder: &Path) -> io::Result<Vec<(PathBuf, Metadata)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if let Some(data) = unless_deleted(path.symlink_metadata())? {
            if data.is_dir() {
                found.extend(unless_deleted(entries(&path))?.unwrap_or_default());
            }
            found.push((path, data));
        }
    }
    Ok(found)
}

/// A running server deletes files at any time.
fn unless_deleted<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
