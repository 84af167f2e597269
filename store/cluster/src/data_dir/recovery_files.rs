//! Files that a recovery puts into a group's directory, and that move to the quarantine with it.
//!
//! ```text
//! set-aside   empty: the replica stays stopped
//! raft-log    the replica's log entries: each its body's length (u32, little-endian), header and body
//! ```

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
};

use mailrook_types::ShardId;

use super::{DataDir, GROUPS, io_error, rename, replace_file, sync_dir};
use crate::{
    NodeOpenError,
    log::{RaftLogStore, WRITE_BYTES_MAX},
    startup_check::log_group_id,
};

const SET_ASIDE: &str = "set-aside";
const SAVED_LOG: &str = "raft-log";

impl DataDir {
    /// Path of a group's state in the data directory at `root`.
    pub(crate) fn group_path_in(root: &Path, shard: ShardId) -> PathBuf {
        root.join(GROUPS).join(shard.to_string())
    }

    /// True if a recovery keeps the replica stopped.
    pub(crate) fn is_set_aside(&self, shard: ShardId) -> bool {
        self.group_path(shard).join(SET_ASIDE).exists()
    }

    /// Durably sets or removes that mark. Does nothing if the replica has no directory.
    pub(crate) fn set_aside(&self, shard: ShardId, is_set: bool) -> Result<(), NodeOpenError> {
        let folder = self.group_path(shard);
        if !folder.exists() || is_set == self.is_set_aside(shard) {
            return Ok(());
        }
        let path = folder.join(SET_ASIDE);
        let changed = match is_set {
            true => replace_file(&path, b""),
            false => fs::remove_file(&path).and_then(|()| sync_dir(&folder)),
        };
        changed.map_err(|source| io_error("writing", &path, source))
    }

    /// Copies the readable entries of a replica's log to its directory, before it is quarantined.
    pub(crate) fn save_log(
        &self,
        shard: ShardId,
        log: &dyn RaftLogStore,
    ) -> Result<(), NodeOpenError> {
        let (group, folder) = (log_group_id(shard), self.group_path(shard));
        let Some((mut next, last)) = log.entry_bounds(group) else {
            return Ok(());
        };
        let path = folder.join(SAVED_LOG);
        let mut save = || {
            fs::create_dir_all(&folder)?;
            let mut file = BufWriter::new(File::create(&path)?);
            while next <= last {
                let page = log.read_entries(group, next, last + 1, WRITE_BYTES_MAX);
                let page = page.unwrap_or_default();
                next += page.len().max(1) as u64;
                for entry in page {
                    let length = (entry.body.len() as u32).to_le_bytes();
                    file.write_all(&[&length[..], &entry.head, &entry.body].concat())?;
                }
            }
            file.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()?;
            sync_dir(&folder)
        };
        save().map_err(|source| {
            // A partial copy would only fill the disk.
            drop(fs::remove_file(&path));
            io_error("writing", &path, source)
        })
    }

    /// Quarantines a group's state, and moves the one at `from` into its place.
    pub(crate) fn replace_group(&self, shard: ShardId, from: &Path) -> Result<(), NodeOpenError> {
        self.quarantine_group(shard)?;
        rename(from, &self.group_path(shard))?;
        let parent = from.parent().unwrap_or(from);
        sync_dir(parent).map_err(|source| io_error("syncing", parent, source))?;
        self.sync(&[GROUPS])
    }
}
