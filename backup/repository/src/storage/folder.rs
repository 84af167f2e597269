//! Storage backend for a directory.
//!
//! A missing subdirectory counts as empty, because some tools do not copy empty directories, but
//! only if the `format` file exists. If the disk is unmounted, that file is missing too, and writes
//! fail instead of filling the disk under the mount point.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read, Seek, SeekFrom, Write},
    ops::Range,
    os::unix::fs::{MetadataExt, lchown},
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;

use super::{FOLDERS, Storage, StoredFile, is_hidden};
use crate::{
    BackupError,
    format::{FORMAT_COPY_FILE, FORMAT_FILE},
};

/// Name prefix of temporary files.
const UNFINISHED: &str = ".unfinished-";
/// Age after which a temporary file is considered abandoned.
const UNFINISHED_FOR: Duration = Duration::from_secs(24 * 3600);

/// Maximum size of a read that spans several objects. The allocator reuses buffers of this size,
/// and they are decrypted while still in the CPU's cache.
const RANGE_BYTES_MAX: u64 = 1024 * 1024;

/// `EIO`, the error of an unreadable sector.
const IO_ERROR: i32 = 5;

/// Backup storage in a local directory; files are kept in subdirectories of `root`.
pub(super) struct FolderStorage {
    root: PathBuf,
}

impl FolderStorage {
    pub(super) fn new(root: PathBuf) -> FolderStorage {
        FolderStorage { root }
    }

    fn has_repository(&self) -> bool {
        [FORMAT_FILE, FORMAT_COPY_FILE].iter().any(|name| self.root.join(name).exists())
    }

    /// Lists a subdirectory. A missing subdirectory is empty.
    fn entries(
        &self,
        folder: &Path,
    ) -> io::Result<impl Iterator<Item = io::Result<fs::DirEntry>> + use<>> {
        let entries = match fs::read_dir(folder) {
            Err(error) if error.kind() == ErrorKind::NotFound && self.has_repository() => None,
            entries => Some(entries?),
        };
        Ok(entries.into_iter().flatten())
    }

    /// Converts a read error. An unreadable file counts as damaged, so that the other files are
    /// still read.
    fn explain_read(&self, name: &str, error: io::Error) -> BackupError {
        if error.raw_os_error() != Some(IO_ERROR) {
            return self.explain(name, error);
        }
        BackupError::Damaged {
            target: self.root.display().to_string(),
            name: name.to_owned(),
            reason: error.to_string(),
        }
    }

    /// Converts `error` into an actionable error.
    fn explain(&self, name: &str, error: io::Error) -> BackupError {
        let target = self.root.display().to_string();
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => BackupError::Full { target },
            ErrorKind::PermissionDenied => BackupError::Refused {
                target,
                reason: format!("{error}. The user that the server runs as must own the directory"),
            },
            ErrorKind::ReadOnlyFilesystem => BackupError::Refused {
                reason: format!(
                    "{error}. If other processes can write there, systemd's sandbox is blocking \
                     the server: create the directory, run `systemctl edit mailrook`, add \
                     [Service] and ReadWritePaths=-{target}, and restart the server"
                ),
                target,
            },
            ErrorKind::NotFound if !self.has_repository() => BackupError::NoRepository { target },
            ErrorKind::NotFound => BackupError::Missing { target, name: name.to_owned() },
            ErrorKind::UnexpectedEof => BackupError::Damaged {
                target,
                name: name.to_owned(),
                reason: "the object is truncated".to_owned(),
            },
            _ => BackupError::Unreachable { target, reason: format!("{name}: {error}") },
        }
    }

    /// Changes a new top-level subdirectory's owner to the repository's owner, so that the server
    /// can write to it even if root created it. Deeper paths are skipped, because they could
    /// traverse a symbolic link.
    fn inherit_owner(&self, folder: &Path) {
        if folder.parent() == Some(self.root.as_path())
            && let Ok(root) = fs::metadata(&self.root)
        {
            // Only root may change the owner, and some file systems have none.
            let _ = lchown(folder, Some(root.uid()), Some(root.gid()));
        }
    }

    fn write_whole(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let path = self.root.join(name);
        let folder = path.parent().unwrap_or(&self.root);
        if !folder.exists() && self.has_repository() {
            fs::create_dir_all(folder)?;
            self.inherit_owner(folder);
            File::open(folder.parent().unwrap_or(&self.root))?.sync_all()?;
            File::open(&self.root)?.sync_all()?;
        }
        // A top-level file has no parent subdirectory whose absence would reveal an unmounted disk.
        if name != FORMAT_FILE && !name.contains('/') && !self.has_repository() {
            return Err(ErrorKind::NotFound.into());
        }
        // Use a random name: several nodes may write here, and in containers their process ids can
        // be equal.
        let mut number = [0; 16];
        getrandom::fill(&mut number).map_err(|error| io::Error::other(error.to_string()))?;
        let unfinished = folder.join(format!("{UNFINISHED}{}", hex::encode(number)));
        let mut file = File::create_new(&unfinished)?;
        let written = file
            .write_all(content)
            .and_then(|()| file.sync_all())
            .and_then(|()| fs::rename(&unfinished, &path));
        if written.is_err() {
            // Remove the temporary file, which may be using the last free space.
            let _ = fs::remove_file(&unfinished);
        }
        written?;
        File::open(folder)?.sync_all()
    }
}

impl Storage for FolderStorage {
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, BackupError> {
        match fs::read(self.root.join(name)) {
            Ok(content) => Ok(Some(content)),
            Err(error) => match self.explain_read(name, error) {
                BackupError::Missing { .. } => Ok(None),
                BackupError::NoRepository { .. } if name == FORMAT_FILE => Ok(None),
                error => Err(error),
            },
        }
    }

    fn read_range(&self, name: &str, range: Range<u64>) -> Result<Vec<u8>, BackupError> {
        let read = || {
            let mut file = File::open(self.root.join(name))?;
            file.seek(SeekFrom::Start(range.start))?;
            let len = range.end - range.start;
            let mut content = Vec::with_capacity(len as usize);
            file.take(len).read_to_end(&mut content)?;
            if content.len() as u64 == len {
                Ok(content)
            } else {
                Err(ErrorKind::UnexpectedEof.into())
            }
        };
        read().map_err(|error| self.explain_read(name, error))
    }

    fn range_bytes_max(&self) -> u64 {
        RANGE_BYTES_MAX
    }

    fn write(&self, name: &str, content: Bytes) -> Result<(), BackupError> {
        self.write_whole(name, &content).map_err(|error| self.explain(name, error))
    }

    fn list(&self, folder: &str) -> Result<Vec<StoredFile>, BackupError> {
        let list = || {
            let mut files = Vec::new();
            for entry in self.entries(&self.root.join(folder))? {
                let entry = entry?;
                let Ok(name) = entry.file_name().into_string() else {
                    continue;
                };
                if name.starts_with('.') {
                    continue;
                }
                match entry.metadata() {
                    Ok(about) => files.push(StoredFile {
                        name,
                        bytes: about.len(),
                        modified_ms: modified_ms(&about),
                    }),
                    // Removed by another server in the meantime.
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
            files.sort_unstable_by(|a, b| a.name.cmp(&b.name));
            Ok(files)
        };
        list().map_err(|error: io::Error| self.explain(folder, error))
    }

    fn list_folders(&self, folder: &str) -> Result<Vec<String>, BackupError> {
        let list = || -> io::Result<Vec<String>> {
            let mut names = Vec::new();
            for entry in self.entries(&self.root.join(folder))? {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    names.extend(entry.file_name().into_string());
                }
            }
            names.sort_unstable();
            Ok(names)
        };
        list().map_err(|error| self.explain(folder, error))
    }

    fn remove(&self, name: &str) -> Result<(), BackupError> {
        match fs::remove_file(self.root.join(name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(self.explain(name, error)),
            _ => Ok(()),
        }
    }

    fn prepare(&self, folders: &[&str]) -> Result<(), BackupError> {
        let foreign = |reason: String| BackupError::Foreign {
            target: self.root.display().to_string(),
            reason,
        };
        match fs::create_dir(&self.root) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(foreign(
                    "its parent directory does not exist. Mount the disk, or create the directory"
                        .to_owned(),
                ));
            }
            Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                return Err(self.explain("", error));
            }
            _ => {}
        }
        let prepare = || {
            for entry in fs::read_dir(&self.root)? {
                let name = entry?.file_name();
                // Ignore the file system's own directories, and ours from an interrupted attempt.
                let known =
                    name.to_str().is_some_and(|name| is_hidden(name) || folders.contains(&name));
                if !known {
                    return Ok(Some(name));
                }
            }
            for folder in folders {
                match fs::create_dir(self.root.join(folder)) {
                    Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                    _ => {}
                }
            }
            File::open(&self.root)?.sync_all()?;
            Ok(None)
        };
        match prepare().map_err(|error| self.explain("", error))? {
            None => Ok(()),
            Some(other) => Err(foreign(format!(
                "it contains other files, such as {}. Specify an empty or new directory",
                Path::new(&other).display()
            ))),
        }
    }

    fn remove_unfinished(&self) -> Result<(), BackupError> {
        let mut folders: Vec<PathBuf> = FOLDERS.iter().map(|name| self.root.join(name)).collect();
        let clean = |folders: &mut Vec<PathBuf>| -> io::Result<()> {
            while let Some(folder) = folders.pop() {
                for entry in self.entries(&folder)? {
                    let entry = entry?;
                    let about = match entry.metadata() {
                        Err(error) if error.kind() == ErrorKind::NotFound => continue,
                        about => about?,
                    };
                    if about.is_dir() {
                        if !entry.file_name().to_str().is_some_and(is_hidden) {
                            folders.push(entry.path());
                        }
                    } else if entry
                        .file_name()
                        .as_encoded_bytes()
                        .starts_with(UNFINISHED.as_bytes())
                        && about.modified()?.elapsed().is_ok_and(|age| age > UNFINISHED_FOR)
                    {
                        fs::remove_file(entry.path())?;
                    }
                }
            }
            Ok(())
        };
        clean(&mut folders).map_err(|error| self.explain("", error))
    }
}

fn modified_ms(about: &fs::Metadata) -> i64 {
    let modified = about.modified().unwrap_or(SystemTime::now());
    let since = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs --system"]
    fn a_subdirectory_created_by_root_belongs_to_the_repository_owner() {
        const NOBODY: u32 = 65_534;
        let folder = tempfile::tempdir().unwrap();
        let owner = |path: &Path| fs::metadata(path).unwrap().uid();
        assert!(owner(folder.path()) == 0, "[skip: needs root]");
        fs::write(folder.path().join(FORMAT_FILE), "").unwrap();
        lchown(folder.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        let storage = FolderStorage::new(folder.path().to_owned());
        storage.write("removed/verified.1", Bytes::new()).unwrap();
        assert_eq!(owner(&folder.path().join("removed")), NOBODY);
    }

    #[test]
    fn several_nodes_write_into_one_folder() {
        let folder = tempfile::tempdir().unwrap();
        let nodes = [1, 2].map(|node| (node, FolderStorage::new(folder.path().to_owned())));
        nodes[0].1.prepare(&FOLDERS).unwrap();
        let content = |node: u8| vec![node; 1 << 20];
        std::thread::scope(|scope| {
            for (node, storage) in &nodes {
                scope.spawn(move || {
                    for file in 0..10 {
                        let name = format!("packs/{node}-{file}");
                        storage.write(&name, content(*node).into()).unwrap();
                        assert!(storage.read(&name).unwrap() == Some(content(*node)), "{name}");
                    }
                });
            }
        });
        assert_eq!(nodes[0].1.list("packs").unwrap().len(), 20);
    }
}
