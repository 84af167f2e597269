//! Operations on a repository with the indexes of a large site, but objects of one byte.

use std::ops::{ControlFlow, Range};

use mailrook_backup::{
    BackupError, BackupReader, BackupWriter, GroupPosition, GroupWriter, Retention, SnapshotFacts,
    VerifyDepth,
};
use mailrook_kv::KeySpace;

use super::DAY_MS;

/// Number of objects that a restore reads from each pack.
const SAMPLE: usize = 50;

/// Size of a synthetic repository.
pub struct Synthetic {
    pub packs: u64,
    pub objects_per_pack: u64,
}

impl Synthetic {
    /// Stores the packs, like a first backup that is interrupted before its commit.
    pub fn fill(&self, writer: &BackupWriter) -> Result<(), BackupError> {
        for pack in 0..self.packs {
            let mut group = writer.begin_group(1, GroupPosition::default())?;
            self.write_objects(&mut group, pack)?;
            group.finish()?;
        }
        Ok(())
    }

    /// Commits two snapshots of all stored objects and one new pack, with a record for each pack.
    pub fn back_up(&self, writer: &BackupWriter) {
        let mut group = writer.begin_group(1, GroupPosition::default()).unwrap();
        for pack in 0..=self.packs {
            group.record(KeySpace::Index, &pack.to_be_bytes(), &[]).unwrap();
            self.write_objects(&mut group, pack).unwrap();
        }
        let manifest = group.finish().unwrap();
        let read_objects = manifest.summary().bytes - 8 * manifest.summary().records;
        assert_eq!(read_objects, self.objects_per_pack);
        for time_ms in [DAY_MS, 2 * DAY_MS] {
            let facts = SnapshotFacts { time_ms, ..SnapshotFacts::default() };
            writer.commit(vec![manifest.clone()], facts, &[]).unwrap();
        }
    }

    /// Removes the older snapshot.
    pub fn prune(&self, writer: &BackupWriter) {
        let keep = Retention { all_days: 0, daily: 0, weekly: 0, monthly: 0 };
        let pruned = writer.prune(&keep, 3 * DAY_MS).unwrap();
        assert_eq!((pruned.snapshots, pruned.bytes_to_come), (1, 0));
    }

    /// Verifies the contents of every pack.
    pub fn verify(&self, writer: &BackupWriter) {
        let verified = writer.verify(VerifyDepth::Contents, &|_, _| {}).unwrap();
        assert_eq!(verified.problems, [""; 0]);
        assert_eq!(verified.packs, self.packs + 1);
    }

    /// Reads the records, and a sample of every pack.
    pub fn restore(&self, reader: &BackupReader) {
        let snapshot = reader.snapshot_before(i64::MAX).unwrap();
        let group = reader.group(&snapshot.id, 1).unwrap();
        let mut packs = 0;
        let mut visit = |key: &[u8], _: &[u8]| {
            let objects = self.objects(u64::from_be_bytes(key.try_into().unwrap()));
            let keys: Vec<[u8; 8]> = objects.take(SAMPLE).map(u64::to_be_bytes).collect();
            let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
            let expected: Vec<u8> = keys.iter().map(|key| key[7]).collect();
            let values = group.stored_values(&keys).unwrap().into_iter();
            assert_eq!(Vec::from_iter(values.flat_map(Option::unwrap)), expected);
            packs += 1;
            ControlFlow::Continue(())
        };
        let (start, end): (&[u8], &[u8]) = (&[], &[0xff]);
        group.records(KeySpace::Index, start..end, &mut visit).unwrap();
        assert_eq!(packs, self.packs + 1);
    }

    fn objects(&self, pack: u64) -> Range<u64> {
        pack * self.objects_per_pack..(pack + 1) * self.objects_per_pack
    }

    fn write_objects(&self, group: &mut GroupWriter, pack: u64) -> Result<(), BackupError> {
        for key in self.objects(pack).map(u64::to_be_bytes) {
            group.large_value(&key, &mut || Ok(vec![key[7]]))?;
        }
        Ok(())
    }
}
