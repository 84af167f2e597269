//! Progress of a replica's erasure, in the file `groups/SHARD/erasure`.
//!
//! The record is local to the replica, and is not part of the replicated state. Older versions
//! ignore the file.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use mailrook_kv::{decode, encode};
use serde::{Deserialize, Serialize};

use crate::replace_file;

const FILE: &str = "erasure";

/// Last completed erasure, and the one in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ErasureRecord {
    /// Start of the last completed erasure, in Unix milliseconds.
    pub(super) erased_ms: i64,
    /// Log index up to which deleted data has been erased from the files.
    pub(super) erased_index: u64,
    pub(super) round: Option<ErasureRound>,
}

/// One erasure round, covering everything deleted up to a given log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ErasureRound {
    pub(super) started_ms: i64,
    pub(super) index: u64,
    /// Name of the state directory to which the round's sequence and file numbers refer.
    pub(super) folder: String,
    /// RocksDB's sequence number after the round's log entry was applied.
    pub(super) sequence: u64,
    /// Number of key spaces that have been compacted.
    pub(super) spaces_done: usize,
    /// Newest blob file that had garbage when all key spaces had been compacted.
    pub(super) last_blob_file: u64,
    /// Newest file of any kind when all key spaces had been compacted.
    pub(super) last_file: u64,
}

#[derive(Serialize, Deserialize)]
enum Versioned {
    V1(ErasureRecord),
}

impl ErasureRecord {
    /// Loads the record from a group's directory. If it is missing, the erasure deadline is
    /// measured from `now_ms`; if it is corrupt, an erasure is due.
    pub(super) fn load(group_dir: &Path, now_ms: i64) -> io::Result<ErasureRecord> {
        match fs::read(path(group_dir)) {
            Ok(bytes) => match decode(&bytes) {
                Ok(Versioned::V1(record)) => Ok(record),
                Err(_) => Ok(ErasureRecord::default()),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let record = ErasureRecord { erased_ms: now_ms, ..ErasureRecord::default() };
                // A full disk must not keep garbage collection from freeing space. The next pass tries again.
                match record.save(group_dir) {
                    Err(error) if !crate::disk_reserve::is_disk_full(error.kind()) => Err(error),
                    _ => Ok(record),
                }
            }
            Err(error) => Err(error),
        }
    }

    pub(super) fn save(&self, group_dir: &Path) -> io::Result<()> {
        replace_file(&path(group_dir), &encode(&Versioned::V1(self.clone())))
    }
}

fn path(group_dir: &Path) -> PathBuf {
    group_dir.join(FILE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read_and_damage_makes_an_erasure_due() {
        let dir = tempfile::tempdir().unwrap();
        let load = |now_ms| ErasureRecord::load(dir.path(), now_ms).unwrap();
        assert_eq!((load(5).erased_ms, load(9).erased_ms), (5, 5));
        fs::write(path(dir.path()), b"\x00\x02\x03\x01\x08\x05\x07state-1\x06\x02\x07\x08")
            .unwrap();
        let round = ErasureRound {
            started_ms: 4,
            index: 5,
            folder: "state-1".into(),
            sequence: 6,
            spaces_done: 2,
            last_blob_file: 7,
            last_file: 8,
        };
        let record = ErasureRecord { erased_ms: 1, erased_index: 3, round: Some(round) };
        assert_eq!(load(9), record);
        fs::write(path(dir.path()), b"\x7f").unwrap();
        assert_eq!(load(9).erased_ms, 0);
    }
}
