//! Snapshots: the state of all groups at about one time.
//!
//! A snapshot's file is written last, so it exists only if all that it needs is stored. Its name
//! ends with a digest of its contents, and it names the snapshot before it: who has once noted a
//! name can tell that nothing up to it was changed since.

use std::{collections::BTreeMap, fmt, str::FromStr};

use chrono::{DateTime, Datelike, Timelike};
use serde::{Deserialize, Serialize};

use crate::{BackupError, pack::PackId, records::RecordRoot};

/// Position in the log of a group; by default its very beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPosition {
    /// Number of the last entry that was applied.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// The log's time at that entry, in milliseconds since 1970.
    pub time_ms: i64,
}

/// One group's part of a snapshot, as the node that has written it hands it to the one that commits
/// the snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupManifest {
    pub(crate) summary: GroupSummary,
    /// Packs that hold its objects, each with the used bytes in objects of the pack's mean size.
    pub(crate) packs: Vec<(PackId, u32)>,
}

mailrook_kv::wire_format!(GroupManifest, "group's part of a snapshot");

impl GroupManifest {
    /// The group and its numbers.
    pub fn summary(&self) -> &GroupSummary {
        &self.summary
    }
}

/// Part of a snapshot that is one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSummary {
    /// The group.
    pub group: u32,
    /// The state is that after this entry.
    pub position: GroupPosition,
    /// Number of records.
    pub records: u64,
    /// Number of large values.
    pub large_values: u64,
    /// Bytes of records and new large values that were handed over.
    pub bytes: u64,
    /// Bytes that were not stored before.
    pub new_bytes: u64,
    /// For each key space, where its records begin.
    pub(crate) roots: [Option<RecordRoot>; 3],
}

/// Facts about a snapshot that its maker adds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFacts {
    /// Time that the snapshot is named after, in milliseconds since 1970.
    pub time_ms: i64,
    /// Version of the program.
    pub program: String,
    /// Anything that only the holder of the secret key shall read.
    pub private: Vec<u8>,
}

/// Name of a snapshot: its time and the beginning of its digest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SnapshotId(String);

/// Length of the digest in a snapshot's name, in hex.
const DIGEST_HEX: usize = 24;

impl SnapshotId {
    fn new(time_ms: i64, file: &[u8]) -> SnapshotId {
        let time = DateTime::from_timestamp_millis(time_ms).unwrap_or_default();
        let digest = hex::encode(&blake3::hash(file).as_bytes()[..DIGEST_HEX / 2]);
        SnapshotId(format!(
            "{:04}{:02}{:02}T{:02}{:02}{:02}Z-{digest}",
            time.year(),
            time.month(),
            time.day(),
            time.hour(),
            time.minute(),
            time.second()
        ))
    }

    /// File of the snapshot.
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
                && time
                    .chars()
                    .all(|char| char.is_ascii_digit() || char == 'T')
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

/// A snapshot, without what is in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// Its name.
    pub id: SnapshotId,
    /// Its time, in milliseconds since 1970.
    pub time_ms: i64,
    /// Version of the program that made it.
    pub program: String,
    /// The snapshot before it.
    pub previous: Option<SnapshotId>,
    /// Its groups.
    pub groups: Vec<GroupSummary>,
    /// Digest of the file that lists its packs.
    pub(crate) uses: [u8; 32],
    /// Facts that are encrypted for the holder of the secret key.
    pub(crate) private: Vec<u8>,
}

impl SnapshotSummary {
    /// First moment that it can be restored to, in milliseconds since 1970: each of its groups was read at another one.
    pub fn first_moment_ms(&self) -> i64 {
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
    /// Name and contents of the file.
    pub(crate) fn to_file(&self) -> (SnapshotId, Vec<u8>) {
        let file = self.encode();
        (SnapshotId::new(self.time_ms, &file), file)
    }

    /// Reads the file of snapshot `id`. Returns none if it is another's or damaged.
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

/// Packs that a snapshot needs. A file of its own, as it may be long.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct PackUses {
    /// Time of the snapshot. No other has the same file, so that none is removed with another's.
    time_ms: i64,
    /// Each pack, with the used bytes in objects of the pack's mean size.
    pub(crate) packs: Vec<(PackId, u32)>,
}

mailrook_kv::wire_format!(PackUses, "list of packs");

impl PackUses {
    /// Packs of several groups.
    pub(crate) fn merge(time_ms: i64, groups: &[GroupManifest]) -> PackUses {
        let mut uses = BTreeMap::new();
        for (pack, objects) in groups.iter().flat_map(|group| &group.packs) {
            let sum: &mut u32 = uses.entry(*pack).or_default();
            *sum = sum.saturating_add(*objects);
        }
        PackUses {
            time_ms,
            packs: uses.into_iter().collect(),
        }
    }

    /// Name of the file with the contents of this digest.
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
        for text in [
            "",
            "yesterday",
            "20261224T123456Z",
            "20261224T123456Z-../../etc",
        ] {
            let error = text.parse::<SnapshotId>().unwrap_err().to_string();
            assert!(error.contains("backup list"), "{error}");
        }
    }
}
