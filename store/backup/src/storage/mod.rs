//! Places that hold named files: as little as a folder and an S3 bucket have in common.

mod bucket;
mod folder;
mod http;

use std::{ops::Range, sync::Arc};

use bytes::Bytes;

use crate::{BackupError, BackupTarget};

/// File in a storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredFile {
    /// Name after the folder's and a slash.
    pub(crate) name: String,
    /// Length.
    pub(crate) bytes: u64,
    /// Time of the last change by the storage's clock, in milliseconds since 1970.
    pub(crate) modified_ms: i64,
}

/// Named files, each in a folder. Calls block, and may come from many threads.
pub(crate) trait Storage: Send + Sync {
    /// Contents of a file; none if it does not exist.
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, BackupError>;

    /// Part of a file.
    fn read_range(&self, name: &str, range: Range<u64>) -> Result<Vec<u8>, BackupError>;

    /// Makes a file, or replaces it. It is whole and durable once this returns, and not seen before.
    fn write(&self, name: &str, content: Bytes) -> Result<(), BackupError>;

    /// Files of `folder` whose names come after `after`, in the order of their names.
    fn list(&self, folder: &str, after: &str) -> Result<Vec<StoredFile>, BackupError>;

    /// Names of the folders in `folder`.
    fn list_folders(&self, folder: &str) -> Result<Vec<String>, BackupError>;

    /// Removes a file, if it is there.
    fn remove(&self, name: &str) -> Result<(), BackupError>;

    /// Makes the folders of a new repository, and fails if something else is in its place.
    fn prepare(&self) -> Result<(), BackupError>;

    /// Removes what writers that were killed left unfinished, if it is older than a day.
    fn remove_unfinished(&self) -> Result<(), BackupError>;
}

/// Folders of a repository. Each log is in a folder of its own below `logs`.
pub(crate) const FOLDERS: [&str; 6] = ["packs", "indexes", "snapshots", "uses", "removed", "logs"];

/// True for names that file systems and file servers keep for themselves, as `.snapshot`, `@eaDir` and `#recycle`.
fn is_hidden(name: &str) -> bool {
    name.starts_with(['.', '@', '#']) || name == "lost+found"
}

/// Opens the storage at `target`.
pub(crate) fn open(target: &BackupTarget) -> Result<Arc<dyn Storage>, BackupError> {
    match target {
        BackupTarget::Folder(path) => Ok(Arc::new(folder::FolderStorage::new(path.clone()))),
        BackupTarget::Bucket(target) => Ok(Arc::new(bucket::BucketStorage::new(target)?)),
    }
}
