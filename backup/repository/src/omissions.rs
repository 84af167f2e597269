//! Large values that a snapshot omits because the servers could not read them.
//!
//! They are listed in the signed file `removed/omitted.SNAPSHOT`, which is written before its
//! snapshot. Earlier releases ignore it; to their restores, as to ours, the values are missing.

use std::collections::{BTreeSet, HashMap, HashSet};

use serde::{Deserialize, Serialize};

use crate::{
    BackupError, BackupWriter, SnapshotId, SnapshotSummary, removal::REMOVAL_AFTER_MS,
    repository::Repository, storage::StoredFile, writer::WriterState,
};

const PREFIX: &str = "omitted.";

/// Stands for the contents of a damaged list, and for the rest of a truncated one.
const UNKNOWN: OmittedValue = OmittedValue(0);

/// Fingerprint of a large value that a snapshot omits. It reveals nothing about the value's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OmittedValue(u64);

impl OmittedValue {
    /// Stands for any number of further values. Pruning then keeps the earlier snapshots.
    pub const MORE: OmittedValue = UNKNOWN;
}

#[derive(Serialize, Deserialize)]
struct OmissionList(BTreeSet<OmittedValue>);

mailrook_kv::wire_format!(OmissionList, "list of omitted values");

impl BackupWriter {
    /// Identifies a large value for [`BackupWriter::commit`].
    pub fn omitted_value(&self, group: u32, key: &[u8]) -> OmittedValue {
        // Ed25519 is deterministic (RFC 8032 §8.2). Object ids would change with the backup key.
        let signed = self.shared.sign(&format!("{PREFIX}{group}"), key.to_vec());
        let digest = *blake3::hash(&signed).as_bytes();
        OmittedValue(u64::from_be_bytes(std::array::from_fn(|at| digest[at])))
    }
}

impl WriterState {
    pub(crate) fn write_omissions(
        &self,
        id: &SnapshotId,
        omitted: &[OmittedValue],
    ) -> Result<(), BackupError> {
        if omitted.is_empty() {
            return Ok(());
        }
        let list = OmissionList(omitted.iter().copied().collect());
        self.write_signed(&file_name(id), list.encode())
    }
}

impl Repository {
    /// Snapshots that omit values, which may have been pruned since.
    pub(crate) fn incomplete_snapshots(&self) -> Result<HashSet<SnapshotId>, BackupError> {
        let files = self.storage.list("removed")?;
        Ok(files.iter().filter_map(snapshot_of).collect())
    }

    /// For each value that a `kept` snapshot omits, the last earlier snapshot that does not.
    ///
    /// The omissions of those snapshots count too: a move gives a lost value a new fingerprint, so
    /// they may omit the same content under its previous one.
    pub(crate) fn snapshots_before_omissions<'a>(
        &self,
        snapshots: &'a [SnapshotSummary],
        kept: &[SnapshotSummary],
    ) -> Result<HashSet<&'a SnapshotId>, BackupError> {
        let mut lists = HashMap::new();
        for id in self.incomplete_snapshots()? {
            let values = self.omitted_values(&id)?;
            lists.insert(id, values);
        }
        let (mut wanted, mut found) = (BTreeSet::<OmittedValue>::new(), HashSet::new());
        for snapshot in snapshots.iter().rev() {
            let mut omitted = lists.remove(&snapshot.id).unwrap_or_default();
            // A snapshot whose list is damaged may have, or omit, any value.
            let wants_any = wanted.contains(&UNKNOWN);
            if wants_any || !wanted.is_subset(&omitted) {
                found.insert(&snapshot.id);
            }
            if wants_any {
                wanted.clone_from(&omitted);
            } else if !omitted.contains(&UNKNOWN) {
                wanted = &wanted & &omitted;
            }
            if found.contains(&snapshot.id) || kept.iter().any(|one| one.id == snapshot.id) {
                wanted.append(&mut omitted);
            }
        }
        Ok(found)
    }

    /// Removes the lists that have no snapshot. A recent one may precede a commit.
    pub(crate) fn prune_omissions(&self, now_ms: i64) -> Result<(), BackupError> {
        let stored = self.stored_snapshots()?;
        for file in self.storage.list("removed")? {
            if now_ms - file.modified_ms > REMOVAL_AFTER_MS
                && let Some(id) = snapshot_of(&file).filter(|id| !stored.contains(id))
            {
                self.storage.remove(&file_name(&id))?;
            }
        }
        Ok(())
    }

    fn omitted_values(&self, id: &SnapshotId) -> Result<BTreeSet<OmittedValue>, BackupError> {
        let list = match self.read_signed(&file_name(id)) {
            Err(error) if error.is_damage() => None,
            file => OmissionList::decode(&file?).ok(),
        };
        Ok(list.map_or_else(|| [UNKNOWN].into(), |list| list.0))
    }
}

/// Describes an incomplete snapshot.
pub(crate) fn omission_text(id: &SnapshotId) -> String {
    format!("the backup {id} omits mail that was damaged on the servers")
}

fn file_name(id: &SnapshotId) -> String {
    format!("removed/{PREFIX}{id}")
}

fn snapshot_of(file: &StoredFile) -> Option<SnapshotId> {
    file.name.strip_prefix(PREFIX)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        BackupCatalog, GroupPosition, Retention, SnapshotFacts, VerifyDepth,
        support::{DAY_MS, Site, State},
    };

    const KEEP_NEWEST: Retention = Retention { all_days: 0, daily: 0, weekly: 0, monthly: 0 };

    /// Takes a snapshot that omits the values with these one-byte keys.
    fn back_up(writer: &BackupWriter, day: i64, omitted: &[u8]) -> SnapshotId {
        let mut group = writer.begin_group(1, GroupPosition::default()).unwrap();
        State::random(1, 3).write(&mut group).unwrap();
        let facts = SnapshotFacts { time_ms: day * DAY_MS, ..SnapshotFacts::default() };
        let omitted = Vec::from_iter(omitted.iter().map(|key| writer.omitted_value(1, &[*key])));
        writer.commit(vec![group.finish().unwrap()], facts, &omitted).unwrap()
    }

    #[test]
    fn prune_keeps_the_last_snapshot_before_each_omission() {
        let site = Site::new();
        let writer = site.create();
        for (day, omitted, expected) in [
            (1, "", vec![1]),
            (2, "a", vec![1, 2]),
            (3, "a", vec![1, 3]),
            (4, "ab", vec![1, 3, 4]),
            // "b" may be "a" on another shard.
            (5, "b", vec![1, 3, 5]),
            (6, "", vec![6]),
        ] {
            back_up(&writer, day, omitted.as_bytes());
            site.age_files(2 * DAY_MS);
            writer.prune(&KEEP_NEWEST, day * DAY_MS + 1).unwrap();
            let kept = writer.snapshots().unwrap().into_iter();
            assert_eq!(Vec::from_iter(kept.map(|one| one.time_ms / DAY_MS)), expected);
        }
        assert!(writer.shared.repository.incomplete_snapshots().unwrap().is_empty());
    }

    #[test]
    fn damaged_list_does_not_cost_the_last_copy() {
        let site = Site::new();
        let writer = site.create();
        let ids = [(1, ""), (2, ""), (3, "a"), (4, "a")]
            .map(|(day, omitted)| back_up(&writer, day, omitted.as_bytes()));
        let list = site.folder().join(file_name(&ids[3]));
        std::fs::remove_file(&list).unwrap();
        std::fs::write(&list, "damaged").unwrap();
        writer.prune(&KEEP_NEWEST, 4 * DAY_MS + 1).unwrap();
        let kept = writer.snapshots().unwrap().into_iter();
        assert_eq!(Vec::from_iter(kept.map(|one| one.id)), ids[1..]);
    }

    #[test]
    fn omission_is_reported_but_triggers_no_repair_snapshot() {
        let site = Site::new();
        let writer = site.create();
        let catalog = BackupCatalog::open(&site.target).unwrap();
        let verify = || catalog.verify(VerifyDepth::Contents, &|_, _| ()).unwrap();
        let first = back_up(&writer, 1, b"a");
        assert_eq!(verify().losses, [""; 0]);
        assert_eq!(catalog.omission(&first).unwrap(), Some(omission_text(&first)));
        assert_eq!(writer.health().unwrap().problems, [""; 0]);
        let second = back_up(&writer, 2, b"");
        assert_eq!(catalog.omission(&second).unwrap(), None);
        assert_eq!(verify().losses, [omission_text(&first)]);
    }

    #[test]
    fn stored_sample_is_read() {
        let list = OmissionList::decode(b"\x00\x02\x07\x09").unwrap();
        assert_eq!(list.0, BTreeSet::from([7, 9].map(OmittedValue)));
    }
}
