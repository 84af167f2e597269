//! Data directories for tests, in the state after a crash or a clean stop.

use std::{
    collections::BTreeMap,
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    time::SystemTime,
};

use mailrook_types::ShardId;

use super::{
    machine::{command, count},
    start, try_start,
};
use crate::{
    NodeOpenError,
    data_dir::{HardStateGuard, replace_file},
};

pub(super) const ONE: ShardId = ShardId(1);

/// Creates a directory as kill -9 leaves it: `commands` of 4 KiB, none flushed, the log not closed.
pub(super) async fn crashed(commands: u64) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let group = node.group(ONE).unwrap();
    for key in 0..commands {
        group.propose(command(key, &[key as u8 | 1; 4096])).await.unwrap();
    }
    image_of(dir.path())
}

/// Copies a directory as it is now, including preallocated space.
pub(super) fn image_of(dir: &Path) -> tempfile::TempDir {
    // Maintenance may write meanwhile, and a crash never leaves a mixture of two moments: then the copy is
    // repeated.
    loop {
        let before = stamps(dir);
        let image = tempfile::tempdir().unwrap();
        copy_dir(dir, image.path());
        if stamps(dir) == before {
            return image;
        }
    }
}

/// Collects each file's modification time and length.
fn stamps(dir: &Path) -> BTreeMap<PathBuf, (SystemTime, u64)> {
    let mut stamps = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        // A file that disappears meanwhile changes the result.
        match fs::metadata(&path) {
            Ok(data) if data.is_dir() => stamps.extend(self::stamps(&path)),
            Ok(data) => drop(stamps.insert(path, (data.modified().unwrap(), data.len()))),
            Err(_) => {}
        }
    }
    stamps
}

pub(super) fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &to);
        } else if let Err(error) = fs::copy(entry.path(), to) {
            // A file that disappears meanwhile makes the copy invalid.
            assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
        }
    }
}

pub(super) fn log_files(dir: &Path) -> Vec<PathBuf> {
    files_of(dir, "raftlog")
}

pub(super) fn files_of(dir: &Path, queue: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("log")).unwrap();
    let mut files: Vec<_> = files
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|name| name == queue))
        .collect();
    files.sort();
    files
}

/// Finds the log's last file: its path, its content, and the end of its data.
pub(super) fn last_file(dir: &Path) -> (PathBuf, Vec<u8>, usize) {
    let path = log_files(dir).pop().unwrap();
    let bytes = fs::read(&path).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    (path, bytes, end)
}

pub(super) async fn applied(dir: &Path) -> u64 {
    let node = start(dir).await;
    let group = node.group(ONE).unwrap();
    group.read_barrier().await.unwrap();
    let applied = group.read(|state| count(state).unwrap()).unwrap();
    node.shutdown().await;
    applied
}

/// Checks that the directory is refused as damaged, with one of `words` in the error, and left unchanged.
pub(super) async fn refused(dir: &Path, words: &[&str]) {
    let before = content(dir);
    let error = try_start(dir).await.err().expect("damage is refused");
    assert!(matches!(&error, NodeOpenError::Damaged { .. }), "{error}");
    assert!(words.iter().any(|words| error.to_string().contains(words)), "{error}");
    assert!(error.to_string().contains("backup"), "it says what to do: {error}");
    assert!(content(dir) == before, "the log was changed");
}

/// Reads the log's files without the preallocated space, which every opening releases.
fn content(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = Vec::new();
    for path in [log_files(dir), files_of(dir, "rewrite")].concat() {
        let mut bytes = fs::read(&path).unwrap();
        bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
        files.push((path, bytes));
    }
    files
}

/// Removes a torn write from the hard state, as it was never known to be durable: on a slow machine,
/// maintenance ran before the tear was made.
pub(super) fn forget_last(dir: &Path) {
    let path = dir.join("witness");
    let mut hard_state = HardStateGuard::open(path.clone()).unwrap().content();
    hard_state.groups.values_mut().for_each(|group| group.last_durable = None);
    replace_file(&path, &hard_state.encode()).unwrap();
}

/// Creates a directory like [`stopped`], with commands as long as in [`crashed`].
pub(super) async fn stopped_with_bodies(commands: u64) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let group = node.group(ONE).unwrap();
    for key in 0..commands {
        group.propose(command(key, &[key as u8 | 1; 4096])).await.unwrap();
    }
    drop(group);
    node.shutdown().await;
    dir
}

pub(super) async fn stopped(commands: u64) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    for key in 0..commands {
        node.group(ONE).unwrap().propose(command(key, b"x")).await.unwrap();
    }
    node.shutdown().await;
    dir
}
