use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use mailrook_backup::{
    BackupReader, BackupTarget, BackupWriter, GroupPosition, Identity, RepositorySecrets,
    SnapshotFacts,
};
use mailrook_cold::{PackBuilder, PackStore};
use mailrook_kv::{KeySpace, KvStore, MemoryStore, StateMachine, WriteOverlay};
use mailrook_mailbox::{
    ColdCommand, PackedPart, ShardCommand, ShardStateMachine, UploadChunkCommand,
};
use mailrook_store_api::PreparedMessage;
use mailrook_types::{ShardId, Timestamp, UploadId};
use parking_lot::Mutex;
use tempfile::TempDir;

use super::*;
use crate::group_reader::write_group;

const SHARD: ShardId = ShardId(1);
const PACK: PackId = PackId { cluster: 1, shard: SHARD, number: 1 };
const NOW_MS: i64 = 1_800_000_000_000;

/// Tier with one pack, which records the ranges that are read.
#[derive(Default)]
struct Tier {
    content: Mutex<Bytes>,
    failure: Mutex<Option<TierError>>,
    reads: Mutex<Vec<Range<u64>>>,
}

impl PackStore for Tier {
    fn read(&self, _: PackId, range: Range<u64>) -> Result<Vec<u8>, TierError> {
        self.reads.lock().push(range.clone());
        match self.failure.lock().clone() {
            Some(error) => Err(error),
            None => Ok(self.content.lock()[range.start as usize..range.end as usize].to_vec()),
        }
    }

    fn write(&self, _: PackId, _: Bytes) -> Result<(), TierError> {
        unreachable!("a backup only reads")
    }

    fn remove(&self, _: PackId) -> Result<(), TierError> {
        unreachable!("a backup only reads")
    }

    fn list(&self, _: &str) -> Result<Vec<(String, u64)>, TierError> {
        unreachable!("a backup only reads")
    }

    fn directories(&self) -> Result<Vec<String>, TierError> {
        unreachable!("a backup only reads")
    }
}

struct Shard {
    store: MemoryStore,
    tier: Arc<Tier>,
    /// Keys and values of its parts.
    parts: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Shard {
    /// Creates a shard with this many local parts. Each has the same bytes in all shards.
    fn new(count: u8) -> Shard {
        let mut shard =
            Shard { store: MemoryStore::new(), tier: Arc::default(), parts: Vec::new() };
        for number in 0..count {
            let lines = format!("{number:020}\r\n").repeat(300);
            let raw = format!("Subject: a\r\nContent-Transfer-Encoding: base64\r\n\r\n{lines}");
            shard.apply(&ShardCommand::Upload(UploadChunkCommand {
                upload: UploadId(u128::from(number) + 1),
                index: 0,
                expires: Timestamp(NOW_MS + 60_000),
                chunk: PreparedMessage::new(raw.as_bytes()).unwrap().chunks()[0].clone(),
            }));
        }
        for (space, key, value) in shard.store.snapshot().pairs() {
            if space == KeySpace::Body && key.starts_with(PART_KEYS) {
                shard.parts.push((key.to_vec(), value.to_vec()));
            }
        }
        assert_eq!(shard.parts.len(), usize::from(count));
        shard
    }

    fn apply(&self, command: &ShardCommand) {
        let base = self.store.snapshot();
        let mut view = WriteOverlay::new(&base as &dyn ReadView);
        ShardStateMachine.apply(&mut view, NOW_MS, &command.encode()).unwrap();
        self.store.write(view.into_batch()).unwrap();
    }

    /// Moves all parts to the tier, in the opposite order of their records.
    fn into_cold(self) -> Shard {
        let (mut builder, mut parts) = (PackBuilder::new(PACK), Vec::new());
        for (_, value) in self.parts.iter().rev() {
            let ColdPart { digest, location, .. } = builder.add(value).unwrap();
            let (offset, key) = (location.offset, location.key);
            parts.push(PackedPart { digest, written_ms: NOW_MS, from: None, offset, key });
        }
        let content = builder.finish();
        let len = content.len() as u64;
        *self.tier.content.lock() = content;
        self.apply(&ShardCommand::Cold(ColdCommand::Begin(PACK)));
        self.apply(&ShardCommand::Cold(ColdCommand::Commit { pack: PACK, len, parts }));
        self
    }

    fn take_reads(&self) -> Vec<Range<u64>> {
        std::mem::take(&mut *self.tier.reads.lock())
    }
}

struct Repository {
    folder: TempDir,
    identity: Identity,
    secrets: RepositorySecrets,
    snapshots: u32,
}

impl Repository {
    fn new() -> Repository {
        Repository {
            folder: tempfile::tempdir().unwrap(),
            identity: Identity::generate().unwrap(),
            secrets: RepositorySecrets::generate().unwrap(),
            snapshots: 0,
        }
    }

    /// Takes a snapshot, and checks that it has every part.
    fn back_up(&mut self, shard: &Shard) -> Result<(), TaskError> {
        self.snapshots += 1;
        let (index, time_ms) =
            (u64::from(self.snapshots), NOW_MS + i64::from(self.snapshots) * 5_000);
        let target = BackupTarget::Folder(self.folder.path().join("backup"));
        let writer = BackupWriter::create(&target, &[self.identity.recipient()], &self.secrets)?;
        let mut group = writer.begin_group(SHARD.0, GroupPosition { index, term: 1, time_ms })?;
        let (state, cold) = (shard.store.snapshot(), ColdReader::default());
        cold.set_store(Some(Arc::<Tier>::clone(&shard.tier)));
        let omitted = write_group(&state, &mut group, SHARD, &cold, &|_| Ok(()), &mut |_| None)?;
        assert_eq!(omitted.len(), 0);
        let facts = SnapshotFacts { time_ms, ..SnapshotFacts::default() };
        let id = writer.commit(vec![group.finish()?], facts, &[])?;
        let reader = BackupReader::open(&target, &self.identity)?;
        let stored = reader.group(&id, SHARD.0)?;
        // Each part has one chunk.
        assert_eq!(stored.summary().large_values, 2 * shard.parts.len() as u64);
        for (key, value) in &shard.parts {
            assert_eq!(stored.stored_values(&[key])?, [Some(value.clone())]);
        }
        Ok(())
    }
}

fn failures() -> [TierError; 3] {
    [TierError::Unavailable("timeout".to_owned()), TierError::Missing(PACK), TierError::Wrong(PACK)]
}

#[test]
fn snapshot_downloads_only_the_cold_parts_that_its_repository_lacks() {
    let (mut old, mut new) = (Repository::new(), Repository::new());
    old.back_up(&Shard::new(8)).unwrap();
    let shard = Shard::new(8).into_cold();
    old.back_up(&shard).unwrap();
    assert_eq!(shard.take_reads().len(), 0);

    new.back_up(&shard).unwrap();
    let reads = shard.take_reads();
    assert_eq!(reads.len(), 8_usize.div_ceil(PARTS_PER_SCAN));
    assert!(reads.windows(2).all(|pair| pair[0].end == pair[1].start), "{reads:?}");
    new.back_up(&shard).unwrap();
    assert_eq!(shard.take_reads().len(), 0);
}

#[test]
fn failing_tier_fails_the_snapshot_instead_of_omitting_a_part() {
    let (mut repository, shard) = (Repository::new(), Shard::new(4).into_cold());
    for failure in failures() {
        *shard.tier.failure.lock() = Some(failure.clone());
        let error = repository.back_up(&shard).unwrap_err();
        assert!(matches!(&error, TaskError::ColdTier(cause) if *cause == failure), "{error}");
    }
    *shard.tier.failure.lock() = None;
    repository.back_up(&shard).unwrap();
}

#[test]
fn sparse_pack_saves_a_download_as_far_as_the_spare_space_allows() {
    let (mut repository, shard) = (Repository::new(), Shard::new(1).into_cold());
    repository.back_up(&Shard::new(10)).unwrap();
    for _ in 0..3 {
        repository.back_up(&shard).unwrap();
    }
    assert_eq!(shard.take_reads().len(), 0);

    let target = BackupTarget::Folder(repository.folder.path().join("backup"));
    let recipients = [repository.identity.recipient()];
    let writer = BackupWriter::open(&target, &recipients, &repository.secrets).unwrap();
    let position = GroupPosition { index: 9, term: 1, time_ms: NOW_MS + 60_000 };
    let key = &shard.parts[0].0;
    for (spare, is_held) in [(0, false), (SPARSE_BYTES_MIN, true)] {
        let (mut group, mut left) = (writer.begin_group(SHARD.0, position).unwrap(), spare);
        assert_eq!(group.hold_large_value(key, &mut left).unwrap(), is_held);
        assert_eq!(left < spare, is_held);
        // The copy is still good if the download fails.
        assert!(group.keep_large_value(key).unwrap());
    }
}
