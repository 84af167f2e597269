//! Snapshots: the state of all Raft groups at approximately the same time.
//!
//! The snapshot file is written last, so it exists only if all its data is stored. Its name ends
//! with a digest of its contents, which include the previous snapshot's name. This hash chain lets
//! anyone who has recorded a name verify that no earlier snapshot was modified.

use std::{collections::BTreeMap, fmt, str::FromStr};

use chrono::DateTime;
use serde::{Deserialize, Serialize};

use crate::{BackupError, pack::PackId, records::RecordRoot};

/// Position in a group's Raft log. The default is the start of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPosition {
    /// Index of the last applied entry.
    pub index: u64,
    /// Raft term.
    pub term: u64,
    /// Timestamp of the last applied log entry, in Unix milliseconds.
    pub time_ms: i64,
}

impl GroupPosition {
    /// Timeline of the entry.
    pub fn timeline(self) -> u64 {
        crate::timeline_of(self.term)
    }

    /// True if this position is on a later timeline than `other`, or further along the same one.
    pub(crate) fn is_after(self, other: GroupPosition) -> bool {
        (self.timeline(), self.index) > (other.timeline(), other.index)
    }
}

/// One Raft group's part of a snapshot, sent from the node that wrote it to the node that commits
/// the snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupManifest {
    pub(crate) summary: GroupSummary,
    /// Packs that hold the group's objects, each with its used bytes in units of the pack's mean
    /// object size.
    pub(crate) packs: Vec<(PackId, u32)>,
}

mailrook_kv::wire_format!(GroupManifest, "group's part of a snapshot");

impl GroupManifest {
    /// Returns the Raft group's number and statistics.
    pub fn summary(&self) -> &GroupSummary {
        &self.summary
    }
}

/// Summary of one group in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSummary {
    /// Raft group number.
    pub group: u32,
    /// Position of the last log entry applied to the group's state in the snapshot.
    pub position: GroupPosition,
    /// Number of records.
    pub records: u64,
    /// Number of large values.
    pub large_values: u64,
    /// Bytes of records and new large values passed to the writer.
    pub bytes: u64,
    /// Bytes newly added to the repository, after deduplication.
    pub new_bytes: u64,
    /// Root of the record tree of each key space.
    pub(crate) roots: [Option<RecordRoot>; 3],
}

/// Metadata that the creator of a snapshot supplies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFacts {
    /// Time in the snapshot's name, in Unix milliseconds.
    pub time_ms: i64,
    /// Version of Mailrook that creates the snapshot.
    pub program: String,
    /// Metadata that only the holder of the secret key may read.
    pub private: Vec<u8>,
}

/// Name of a snapshot: its time and a prefix of its digest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SnapshotId(String);

/// Length of the digest in a snapshot's name, in hex.
const DIGEST_HEX: usize = 24;

impl SnapshotId {
    fn new(time_ms: i64, file: &[u8]) -> SnapshotId {
        let time = DateTime::from_timestamp_millis(time_ms).unwrap_or_default();
        let digest = hex::encode(&blake3::hash(file).as_bytes()[..DIGEST_HEX / 2]);
        SnapshotId(format!("{}-{digest}", time.format("%Y%m%dT%H%M%SZ")))
    }

    /// Name of the snapshot file.
    pub(crate) fn file(&self) -> String {
        format!("snapshots/{self}")
    }
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for SnapshotId {
    type Err = BackupError;

    fn from_str(text: &str) -> Result<SnapshotId, BackupError> {
        let parsed = text.split_once("Z-").filter(|(time, digest)| {
            time.len() == 15
                && time.chars().all(|char| char.is_ascii_digit() || char == 'T')
                && digest.len() == DIGEST_HEX
                && digest.chars().all(|char| char.is_ascii_hexdigit())
        });
        match parsed {
            Some(_) => Ok(SnapshotId(text.to_owned())),
            None => Err(BackupError::NoSnapshot(format!(
                "{text:?} is not the name of a backup: `mailrook backup list` shows them"
            ))),
        }
    }
}

/// Metadata of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// Name of the snapshot.
    pub id: SnapshotId,
    /// Time of the snapshot, in Unix milliseconds.
    pub time_ms: i64,
    /// Mailrook version that created the snapshot.
    pub program: String,
    /// Name of the previous snapshot, if there is one.
    pub previous: Option<SnapshotId>,
    /// Raft groups in the snapshot.
    pub groups: Vec<GroupSummary>,
    /// Digest of the snapshot's pack list.
    pub(crate) uses: [u8; 32],
    /// Metadata encrypted for the holder of the secret key.
    pub(crate) private: Vec<u8>,
}

impl SnapshotSummary {
    /// Earliest point in time that can be restored from this snapshot, in Unix milliseconds. The
    /// snapshot's Raft groups were read at different times.
    pub fn recovery_point_ms(&self) -> i64 {
        let groups = self.groups.iter().map(|group| group.position.time_ms);
        groups.fold(self.time_ms, i64::max)
    }
}

/// Contents of a snapshot's file.
#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotFile {
    pub(crate) time_ms: i64,
    pub(crate) program: String,
    pub(crate) previous: Option<SnapshotId>,
    pub(crate) groups: Vec<GroupSummary>,
    pub(crate) uses: [u8; 32],
    #[serde(with = "serde_bytes")]
    pub(crate) private: Vec<u8>,
}

mailrook_kv::wire_format!(SnapshotFile, "snapshot");

impl SnapshotFile {
    /// Returns the name and contents of the snapshot's file.
    pub(crate) fn to_file(&self) -> (SnapshotId, Vec<u8>) {
        let file = self.encode();
        (SnapshotId::new(self.time_ms, &file), file)
    }

    /// Parses the file of snapshot `id`. Returns `None` if the file is corrupt or belongs to
    /// another snapshot.
    pub(crate) fn read(id: &SnapshotId, file: &[u8]) -> Option<SnapshotSummary> {
        let snapshot = SnapshotFile::decode(file).ok()?;
        (SnapshotId::new(snapshot.time_ms, file) == *id).then(|| SnapshotSummary {
            id: id.clone(),
            time_ms: snapshot.time_ms,
            program: snapshot.program,
            previous: snapshot.previous,
            groups: snapshot.groups,
            uses: snapshot.uses,
            private: snapshot.private,
        })
    }
}

/// List of the packs that a snapshot needs. Stored in a separate file because it can be long.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct PackUses {
    /// Time of the snapshot. Makes the file unique, so that pruning one snapshot never removes
    /// another's list.
    time_ms: i64,
    /// Each pack, with its used bytes in units of the pack's mean object size.
    pub(crate) packs: Vec<(PackId, u32)>,
}

mailrook_kv::wire_format!(PackUses, "list of packs");

impl PackUses {
    /// Merges the pack lists of several groups.
    pub(crate) fn merge(time_ms: i64, groups: &[GroupManifest]) -> PackUses {
        let mut uses = BTreeMap::new();
        for (pack, objects) in groups.iter().flat_map(|group| &group.packs) {
            let sum: &mut u32 = uses.entry(*pack).or_default();
            *sum = sum.saturating_add(*objects);
        }
        PackUses { time_ms, packs: uses.into_iter().collect() }
    }

    /// Name of the pack list file with this digest.
    pub(crate) fn file(digest: &[u8; 32]) -> String {
        format!("uses/{}", hex::encode(&digest[..16]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_tell_the_time_and_are_read_again() {
        let id = SnapshotId::new(1_798_115_696_123, b"contents");
        assert!(id.to_string().starts_with("20261224T"), "{id}");
        assert_eq!(id.to_string().parse::<SnapshotId>().unwrap(), id);
        for text in ["", "yesterday", "20261224T123456Z", "20261224T123456Z-../../etc"] {
            let error = text.parse::<SnapshotId>().unwrap_err().to_string();
            assert!(error.contains("backup list"), "{error}");
        }
    }
}
