//! Data directory of a node.
//!
//! ```text
//! LOCK            locked by the process that has the directory open
//! FORMAT          text: the format's version, the cluster's and the node's identity, a checksum. Written last
//!                 during initialization: if it is missing, initialization did not complete
//! LEVEL           text: the highest feature level that a standalone server has reached; see `mailrook-recovery`
//! witness         hard state file: the minimum that the log and state stores must contain; see `hard_state`
//! clean-stop      exists only after a clean stop, when the hard state covers the whole log; see `clean_stop`
//! disk-growth     disposable hourly samples of the used space; see `node::disk_growth`
//! disk-reserve    size of the automatic disk reserve, once it has grown; see `saved_reserve`
//! unfreed-mail    disposable counts of recently expunged mail; see `unfreed_ledger`
//! pair            exists while the node is a primary or a standby; see `node::pair`
//! log/            the log shared by all groups: raft-engine's files
//! groups/SHARD/   one group's state: `current` names its RocksDB directory, `state-1/` is the first one;
//!                 see also `recovery_files`
//! unmerged/       with `merged/`: tables from before a takeover; see `node::former_tables`
//! words/          disposable word index, which `mailrook-search-index` manages
//! quarantine/     data that was taken out of use, kept for an administrator; `removed-*` is being deleted
//! ```
//!
//! All files that this module writes are replaced atomically: write a temporary file, fsync it,
//! rename it, and fsync its directory. An unrecognized data directory is refused and left
//! unchanged. Data is deleted only when a healthy replica is no longer needed by its group.

mod clean_stop;
mod durable_file;
mod format_file;
mod hard_state;
mod recovery_files;
mod saved_reserve;

use std::{
    fs::{self, File, OpenOptions},
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use mailrook_types::ShardId;
use parking_lot::Mutex;
use rustix::{
    fs::{FlockOperation, flock},
    io::Errno,
};

pub(crate) use clean_stop::CleanStop;
pub use durable_file::replace_file;
pub(crate) use durable_file::sync_dir;
pub(crate) use format_file::NodeIdentity;
pub(crate) use hard_state::{GroupHardState, HardState, HardStateGuard, LogPosition, SavedVote};

use crate::NodeOpenError;

const FORMAT: &str = "FORMAT";
const LOCK: &str = "LOCK";
const HARD_STATE: &str = "witness";
const LOG: &str = "log";
const GROUPS: &str = "groups";
const QUARANTINE: &str = "quarantine";
/// Name prefix of directories that are being deleted.
const REMOVED: &str = "removed-";

/// Returns the quarantine directory under `root`, where repairs keep the data that they replace.
pub fn quarantine_path(root: &Path) -> PathBuf {
    root.join(QUARANTINE)
}

/// Files that an interrupted initialization may leave behind, in addition to empty subdirectories.
const UNFINISHED_FILES: [&str; 4] = [LOCK, HARD_STATE, "witness.new", "FORMAT.new"];

/// Exclusive lock on a data directory, held until its last clone is dropped. A node that is dropped
/// without a shutdown closes its files slightly later.
#[derive(Clone, Debug)]
pub(crate) struct DirLock(Arc<File>);

impl DirLock {
    /// Creates a weak handle, which does not keep the lock held.
    pub(crate) fn downgrade(&self) -> WeakDirLock {
        WeakDirLock(Arc::downgrade(&self.0))
    }
}

/// Weak reference to a [`DirLock`], which can be upgraded while the lock is still held.
#[derive(Clone, Debug)]
pub(crate) struct WeakDirLock(Weak<File>);

impl WeakDirLock {
    /// Returns the lock, or `None` if it has been released.
    pub(crate) fn upgrade(&self) -> Option<DirLock> {
        self.0.upgrade().map(DirLock)
    }
}

/// Data directory that is locked by this process.
#[derive(Debug)]
pub(crate) struct DataDir {
    root: PathBuf,
    identity: NodeIdentity,
    /// Lock on the data directory; `None` after it has been released.
    lock: Mutex<Option<DirLock>>,
}

impl DataDir {
    /// Opens the directory at `root`. A new directory is initialized with a replica of each of
    /// `first_groups`.
    pub(crate) fn open(root: &Path, first_groups: &[ShardId]) -> Result<DataDir, NodeOpenError> {
        make_dir(root)?;
        let is_new = is_uninitialized(root)?;
        let lock = acquire_lock(root)?;
        if is_new {
            let path = root.join(FORMAT);
            let identity = NodeIdentity::generate()
                .map_err(|source| io_error("generating a node identity for", &path, source))?;
            create_layout(root, first_groups, &identity)?;
        }
        let identity = read_identity(root)?;
        for dir in [LOG, GROUPS] {
            let path = root.join(dir);
            if !path.is_dir() {
                return Err(damage_error(&path, "the directory is missing"));
            }
        }
        let dir = DataDir { root: root.to_owned(), identity, lock: Mutex::new(Some(lock)) };
        dir.remove_leftovers()?;
        Ok(dir)
    }

    /// Initializes the directory at `root`, which must be empty or missing, with a replica of each of
    /// `first_groups`.
    pub(crate) fn initialize(
        root: &Path,
        first_groups: &[ShardId],
        identity: &NodeIdentity,
    ) -> Result<(), NodeOpenError> {
        make_dir(root)?;
        if !is_uninitialized(root)? {
            let known = read_identity(root)?;
            return Err(NodeOpenError::OwnedByNode {
                path: root.to_owned(),
                cluster: known.cluster_name(),
                node: known.node_id,
            });
        }
        let _lock = acquire_lock(root)?;
        create_layout(root, first_groups, identity)
    }

    /// Reads the node identity from the data directory at `root`; `None` if it is not initialized.
    pub(crate) fn read_identity_of(root: &Path) -> Result<Option<NodeIdentity>, NodeOpenError> {
        if !root.is_dir() || is_uninitialized(root)? {
            return Ok(None);
        }
        read_identity(root).map(Some)
    }

    /// Identity of this node.
    pub(crate) fn identity(&self) -> &NodeIdentity {
        &self.identity
    }

    /// Changes the cluster ID with which the directory is next opened.
    pub(crate) fn save_cluster_id(&self, cluster_id: u128) -> Result<(), NodeOpenError> {
        let mut identity = self.identity.clone();
        identity.cluster_id = cluster_id;
        let path = self.root.join(FORMAT);
        replace_file(&path, identity.to_text().as_bytes())
            .map_err(|source| io_error("writing", &path, source))
    }

    /// Returns a clone of the lock, to be held while files in the directory are open.
    pub(crate) fn lock(&self) -> DirLock {
        let lock = self.lock.lock().clone();
        lock.expect("the directory lock is released only after all files have been opened")
    }

    /// Releases the directory. Other processes can open it once all its files are closed.
    pub(crate) fn release(&self) {
        self.lock.lock().take();
    }

    /// Path of the data directory.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Path of the shared log.
    pub(crate) fn log_path(&self) -> PathBuf {
        self.root.join(LOG)
    }

    /// Path of a group's state.
    pub(crate) fn group_path(&self, shard: ShardId) -> PathBuf {
        DataDir::group_path_in(&self.root, shard)
    }

    /// Moves a group's state to the quarantine.
    pub(crate) fn quarantine_group(&self, shard: ShardId) -> Result<(), NodeOpenError> {
        let from = self.group_path(shard);
        if !from.exists() {
            return Ok(());
        }
        self.quarantine_tables(shard, &from)
    }

    /// Moves a directory with a group's data to the quarantine.
    pub(crate) fn quarantine_tables(
        &self,
        shard: ShardId,
        from: &Path,
    ) -> Result<(), NodeOpenError> {
        let to = self.free_quarantine_path(&format!("group-{shard}"))?;
        rename(from, &to)?;
        self.sync(&[GROUPS, QUARANTINE])
    }

    /// Returns the directories in the quarantine that hold a group's data.
    pub(crate) fn quarantined_tables(&self, shard: ShardId) -> Vec<PathBuf> {
        let prefix = format!("group-{shard}-");
        let entries = fs::read_dir(self.quarantine_path()).into_iter().flatten();
        (entries.flatten())
            .filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix))
            .map(|entry| entry.path())
            .collect()
    }

    /// Deletes a group's state. If a crash interrupts this, the deletion is finished when the
    /// directory is next opened.
    pub(crate) fn remove_group(&self, shard: ShardId) -> Result<(), NodeOpenError> {
        let from = self.group_path(shard);
        if !from.exists() {
            return Ok(());
        }
        let to = self.free_quarantine_path(&format!("{REMOVED}{shard}"))?;
        rename(&from, &to)?;
        self.sync(&[GROUPS, QUARANTINE])?;
        remove_all(&to)
    }

    /// Finishes any interrupted [`DataDir::remove_group`].
    fn remove_leftovers(&self) -> Result<(), NodeOpenError> {
        let quarantine = self.ensure_quarantine()?;
        let reading = |source| io_error("reading", &quarantine, source);
        for entry in fs::read_dir(&quarantine).map_err(reading)? {
            let entry = entry.map_err(reading)?;
            if entry.file_name().to_string_lossy().starts_with(REMOVED) {
                remove_all(&entry.path())?;
            }
        }
        Ok(())
    }

    /// Quarantines the log's files, leaving its directory in place. The log must be closed.
    pub(crate) fn quarantine_log(&self) -> Result<(), NodeOpenError> {
        let log = self.log_path();
        let files = fs::read_dir(&log).map_err(|source| io_error("reading", &log, source))?;
        let files = files.collect::<Result<Vec<_>, _>>();
        let files = files.map_err(|source| io_error("reading", &log, source))?;
        if files.is_empty() {
            return Ok(());
        }
        let folder = self.free_quarantine_path(LOG)?;
        make_dir(&folder)?;
        for file in files {
            rename(&file.path(), &folder.join(file.file_name()))?;
        }
        sync_dir(&folder).map_err(|source| io_error("syncing", &folder, source))?;
        self.sync(&[LOG, QUARANTINE])
    }

    /// Returns the quarantine directory, recreating it if an administrator has deleted it.
    fn ensure_quarantine(&self) -> Result<PathBuf, NodeOpenError> {
        let folder = self.quarantine_path();
        if !folder.is_dir() {
            make_dir(&folder)?;
            sync_dir(&self.root).map_err(|source| io_error("syncing", &self.root, source))?;
        }
        Ok(folder)
    }

    /// Returns an unused path in the quarantine directory.
    fn free_quarantine_path(&self, what: &str) -> Result<PathBuf, NodeOpenError> {
        let folder = self.ensure_quarantine()?;
        let mut names = (1u32..).map(|number| folder.join(format!("{what}-{number}")));
        let free = names.find(|path| !path.exists());
        free.ok_or_else(|| NodeOpenError::Options(format!("{} is full", folder.display())))
    }

    /// Makes the entries of these subdirectories durable.
    pub(crate) fn sync(&self, folders: &[&str]) -> Result<(), NodeOpenError> {
        for folder in folders {
            let folder = self.root.join(folder);
            sync_dir(&folder).map_err(|source| io_error("syncing", &folder, source))?;
        }
        Ok(())
    }

    /// Path of the quarantine directory.
    pub(crate) fn quarantine_path(&self) -> PathBuf {
        quarantine_path(&self.root)
    }

    /// Path of the hard state file.
    pub(crate) fn hard_state_path(&self) -> PathBuf {
        self.root.join(HARD_STATE)
    }
}

/// True if the directory needs to be initialized. Fails if it contains unrelated files.
fn is_uninitialized(root: &Path) -> Result<bool, NodeOpenError> {
    if root.join(FORMAT).exists() {
        return Ok(false);
    }
    let entries = fs::read_dir(root).map_err(|source| io_error("reading", root, source))?;
    for entry in entries {
        let entry = entry.map_err(|source| io_error("reading", root, source))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // Created by the file system in its root directory.
        let is_system_entry = name == "lost+found";
        let is_unfinished = UNFINISHED_FILES.contains(&name.as_str())
            || [LOG, GROUPS, QUARANTINE].contains(&name.as_str()) && is_empty(&entry.path())?;
        if !is_system_entry && !is_unfinished {
            return Err(NodeOpenError::NotADataDir { path: root.to_owned(), found: name });
        }
    }
    Ok(true)
}

fn acquire_lock(root: &Path) -> Result<DirLock, NodeOpenError> {
    let path = root.join(LOCK);
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(|source| io_error("opening", &path, source))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(DirLock(Arc::new(file))),
        Err(Errno::WOULDBLOCK) => Err(NodeOpenError::Locked { path: root.to_owned() }),
        Err(errno) => Err(io_error("locking", &path, errno.into())),
    }
}

fn read_identity(root: &Path) -> Result<NodeIdentity, NodeOpenError> {
    let path = root.join(FORMAT);
    let text = fs::read(&path).map_err(|source| read_error(&path, source))?;
    NodeIdentity::parse(&path, root, &text)
}

/// Creates the layout of a new data directory. `FORMAT` is written last.
fn create_layout(
    root: &Path,
    first_groups: &[ShardId],
    identity: &NodeIdentity,
) -> Result<(), NodeOpenError> {
    for dir in [LOG, GROUPS, QUARANTINE] {
        make_dir(&root.join(dir))?;
    }
    let path = root.join(HARD_STATE);
    let hard_state = HardState::for_new_groups(first_groups);
    replace_file(&path, &hard_state.encode())
        .map_err(|source| io_error("writing", &path, source))?;
    let path = root.join(FORMAT);
    replace_file(&path, identity.to_text().as_bytes())
        .map_err(|source| io_error("writing", &path, source))?;
    if let Some(parent) = root.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        sync_dir(parent).map_err(|source| io_error("syncing", parent, source))?;
    }
    Ok(())
}

pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), NodeOpenError> {
    fs::rename(from, to).map_err(|source| io_error("moving", from, source))
}

pub(crate) fn remove_all(path: &Path) -> Result<(), NodeOpenError> {
    fs::remove_dir_all(path).map_err(|source| io_error("removing", path, source))
}

pub(crate) fn make_dir(path: &Path) -> Result<(), NodeOpenError> {
    fs::create_dir_all(path).map_err(|source| io_error("making", path, source))
}

fn is_empty(path: &Path) -> Result<bool, NodeOpenError> {
    Ok(path.is_dir()
        && fs::read_dir(path).map_err(|source| io_error("reading", path, source))?.next().is_none())
}

pub(crate) fn io_error(doing: &'static str, path: &Path, source: std::io::Error) -> NodeOpenError {
    NodeOpenError::Io { doing, path: path.to_owned(), source }
}

/// Classifies a read failure as damage if data was lost, and otherwise as a possibly transient I/O
/// error.
pub(crate) fn read_error(path: &Path, source: std::io::Error) -> NodeOpenError {
    match is_data_loss(&source) {
        true => damage_error(path, format!("read error: {source}")),
        false => io_error("reading", path, source),
    }
}

/// True if the disk or the file system has lost the data.
pub(crate) fn is_data_loss(error: &std::io::Error) -> bool {
    const UNREADABLE: [Errno; 4] = [Errno::IO, Errno::UCLEAN, Errno::BADMSG, Errno::NODATA];
    // The file is not valid UTF-8 text.
    error.kind() == std::io::ErrorKind::InvalidData
        || Errno::from_io_error(error).is_some_and(|errno| UNREADABLE.contains(&errno))
}

/// Advice for the operator when data is damaged and there are no other replicas.
const RESTORE_ADVICE: &str = "Nothing was changed. Check the disk's health (dmesg, smartctl), and run `mailrook recover --key \
 backup.key`";

/// Error for damaged data in the directory.
pub(crate) fn damage_error(path: &Path, what: impl Into<String>) -> NodeOpenError {
    NodeOpenError::Damaged { path: path.to_owned(), what: what.into(), remedy: RESTORE_ADVICE }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use mailrook_types::ShardId;

    use super::DataDir;
    use crate::NodeOpenError;

    const GROUPS: [ShardId; 2] = [ShardId(0), ShardId(1)];

    #[test]
    fn identity_is_generated_once() {
        let dir = tempfile::tempdir().unwrap();
        let first = DataDir::open(dir.path(), &GROUPS).unwrap().identity().clone();
        let second = DataDir::open(dir.path(), &GROUPS).unwrap().identity().clone();
        assert_eq!(first, second);
        let other = tempfile::tempdir().unwrap();
        assert_ne!(&first, DataDir::open(other.path(), &GROUPS).unwrap().identity());
    }

    #[test]
    fn interrupted_removal_is_completed_at_the_next_start() {
        let root = tempfile::tempdir().unwrap();
        let dir = DataDir::open(root.path(), &GROUPS).unwrap();
        let kept = root.path().join("quarantine/group-0-1");
        let left = root.path().join("quarantine/removed-1-1");
        for folder in [&kept, &left] {
            fs::create_dir(folder).unwrap();
            fs::write(folder.join("CURRENT"), b"x").unwrap();
        }
        fs::create_dir_all(dir.group_path(GROUPS[1])).unwrap();
        dir.remove_group(GROUPS[1]).unwrap();
        assert!(!dir.group_path(GROUPS[1]).exists() && left.exists());
        dir.release();
        DataDir::open(root.path(), &GROUPS).unwrap();
        assert!(kept.join("CURRENT").exists() && !left.exists());
    }

    #[test]
    fn deleted_quarantine_is_created_again() {
        let root = tempfile::tempdir().unwrap();
        let dir = DataDir::open(root.path(), &GROUPS).unwrap();
        fs::remove_dir(dir.quarantine_path()).unwrap();
        fs::create_dir_all(dir.group_path(GROUPS[1])).unwrap();
        dir.quarantine_group(GROUPS[1]).unwrap();
        fs::remove_dir_all(dir.quarantine_path()).unwrap();
        dir.release();
        let dir = DataDir::open(root.path(), &GROUPS).unwrap();
        assert!(dir.quarantine_path().is_dir());
    }

    #[test]
    fn directory_is_locked_while_open() {
        let dir = tempfile::tempdir().unwrap();
        let _open = DataDir::open(dir.path(), &GROUPS).unwrap();
        assert!(matches!(DataDir::open(dir.path(), &GROUPS), Err(NodeOpenError::Locked { .. })));
    }

    #[test]
    fn foreign_directory_is_refused_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("thesis.tex"), "x").unwrap();
        assert!(matches!(
            DataDir::open(dir.path(), &GROUPS),
            Err(NodeOpenError::NotADataDir { .. })
        ));
        let left: Vec<_> = fs::read_dir(dir.path()).unwrap().collect();
        assert_eq!(left.len(), 1);
    }

    #[test]
    fn interrupted_initialization_is_completed() {
        let dir = tempfile::tempdir().unwrap();
        DataDir::open(dir.path(), &GROUPS).unwrap();
        fs::remove_file(dir.path().join("FORMAT")).unwrap();
        DataDir::open(dir.path(), &GROUPS).unwrap();
        // A directory with data is not new, even without `FORMAT`.
        fs::remove_file(dir.path().join("FORMAT")).unwrap();
        fs::write(dir.path().join("log/1.raftlog"), "x").unwrap();
        assert!(matches!(
            DataDir::open(dir.path(), &GROUPS),
            Err(NodeOpenError::NotADataDir { .. })
        ));
    }

    #[test]
    fn newer_format_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        DataDir::open(dir.path(), &GROUPS).unwrap();
        let path = dir.path().join("FORMAT");
        let text = fs::read_to_string(&path).unwrap();
        fs::write(&path, text.replace("format 1", "format 2")).unwrap();
        assert!(matches!(
            DataDir::open(dir.path(), &GROUPS),
            Err(NodeOpenError::NewerFormat { found: 2, known: 1, .. })
        ));
        fs::write(&path, text.replace("node ", "node 1")).unwrap();
        assert!(matches!(DataDir::open(dir.path(), &GROUPS), Err(NodeOpenError::Damaged { .. })));
    }
}
