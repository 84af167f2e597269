//! Storage abstraction: the file operations that a directory and an S3 bucket have in common.

mod bucket;
mod folder;
mod http;

use std::{ops::Range, sync::Arc};

use bytes::Bytes;

use crate::{BackupError, BackupTarget};

/// Maximum size of a read that spans several objects, for remote storage where each request is slow
/// and billed.
const REMOTE_RANGE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Entry in a storage listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredFile {
    /// File name relative to the listed directory.
    pub(crate) name: String,
    /// File length.
    pub(crate) bytes: u64,
    /// Modification time by the storage's clock, in Unix milliseconds.
    pub(crate) modified_ms: i64,
}

/// Storage of named files in directories. Calls block, and may come from many threads.
pub(crate) trait Storage: Send + Sync {
    /// Reads a file. Returns `None` if it does not exist.
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, BackupError>;

    /// Reads a byte range of a file.
    fn read_range(&self, name: &str, range: Range<u64>) -> Result<Vec<u8>, BackupError>;

    /// Size up to which adjacent ranges should be merged into one read.
    fn range_bytes_max(&self) -> u64 {
        REMOTE_RANGE_BYTES_MAX
    }

    /// Atomically creates or replaces a file. The file is durable when this returns.
    fn write(&self, name: &str, content: Bytes) -> Result<(), BackupError>;

    /// Lists the files in `folder`, in name order.
    fn list(&self, folder: &str) -> Result<Vec<StoredFile>, BackupError>;

    /// Lists the subdirectories of `folder`.
    fn list_folders(&self, folder: &str) -> Result<Vec<String>, BackupError>;

    /// Removes a file if it exists.
    fn remove(&self, name: &str) -> Result<(), BackupError>;

    /// Creates the directories of a new location. Fails if it contains other data.
    fn prepare(&self, folders: &[&str]) -> Result<(), BackupError>;

    /// Removes temporary files older than a day, left by killed writers.
    fn remove_unfinished(&self) -> Result<(), BackupError>;
}

/// Directories of a repository. Each group's log has its own subdirectory of `logs`.
pub(crate) const FOLDERS: [&str; 7] =
    ["packs", "indexes", "index-copies", "snapshots", "uses", "removed", "logs"];

/// True for names reserved by file systems and file servers, such as `.snapshot`, `@eaDir` and
/// `#recycle`.
pub(crate) fn is_hidden(name: &str) -> bool {
    name.starts_with(['.', '@', '#']) || name == "lost+found"
}

/// Opens the storage at `target`.
pub(crate) fn open(target: &BackupTarget) -> Result<Arc<dyn Storage>, BackupError> {
    match target {
        BackupTarget::Folder(path) => Ok(Arc::new(folder::FolderStorage::new(path.clone()))),
        BackupTarget::Bucket(target) => Ok(Arc::new(bucket::BucketStorage::new(target)?)),
    }
}
