//! A cluster's state for tests, and a place for its backups.

#![allow(dead_code, reason = "each test file uses a part")]
#![allow(clippy::unwrap_used, reason = "a failure here fails the test")]

pub mod seaweedfs;
pub mod synthetic;

use std::{
    collections::BTreeMap,
    fs::{self, File},
    ops::ControlFlow,
    path::{Path, PathBuf},
    time::Duration,
};

use mailrook_backup::{
    BackupError, BackupReader, BackupTarget, BackupWriter, GroupPosition, GroupWriter, Identity,
    RepositorySecrets, SnapshotFacts, SnapshotId,
};
use mailrook_kv::KeySpace;

pub const DAY_MS: i64 = 24 * 3600 * 1000;

/// Target of backups with its keys.
pub struct Site {
    folder: tempfile::TempDir,
    pub target: BackupTarget,
    pub identity: Identity,
    pub secrets: RepositorySecrets,
}

impl Site {
    /// A folder that does not exist yet.
    pub fn new() -> Site {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::Folder(folder.path().join("backup"));
        Site::at(folder, target)
    }

    pub fn at(folder: tempfile::TempDir, target: BackupTarget) -> Site {
        Site {
            folder,
            target,
            identity: Identity::generate().unwrap(),
            secrets: RepositorySecrets::generate().unwrap(),
        }
    }

    pub fn folder(&self) -> PathBuf {
        self.folder.path().join("backup")
    }

    pub fn try_create(&self) -> Result<BackupWriter, BackupError> {
        BackupWriter::create(&self.target, &[self.identity.recipient()], &self.secrets)
    }

    pub fn create(&self) -> BackupWriter {
        self.try_create().unwrap()
    }

    pub fn open(&self) -> Result<BackupWriter, BackupError> {
        BackupWriter::open(&self.target, &[self.identity.recipient()], &self.secrets)
    }

    pub fn reader(&self) -> BackupReader {
        BackupReader::open(&self.target, &self.identity).unwrap()
    }

    pub fn back_up(
        &self,
        writer: &BackupWriter,
        groups: &[(u32, &State)],
        time_ms: i64,
    ) -> SnapshotId {
        self.try_back_up(writer, groups, time_ms).unwrap()
    }

    pub fn try_back_up(
        &self,
        writer: &BackupWriter,
        groups: &[(u32, &State)],
        time_ms: i64,
    ) -> Result<SnapshotId, BackupError> {
        let mut manifests = Vec::new();
        for (group, state) in groups {
            let position = GroupPosition { index: time_ms as u64, term: 1, time_ms };
            let mut writer = writer.begin_group(*group, position)?;
            state.write(&mut writer)?;
            manifests.push(writer.finish()?);
        }
        let facts =
            SnapshotFacts { time_ms, program: "1.2.3".to_owned(), private: b"private".to_vec() };
        writer.commit(manifests, facts, &[])
    }

    /// Bytes of all packs.
    pub fn stored_bytes(&self) -> u64 {
        let packs = fs::read_dir(self.folder().join("packs")).unwrap();
        packs.map(|file| file.unwrap().metadata().unwrap().len()).sum()
    }

    /// Makes all files older, as if time had passed.
    pub fn age_files(&self, by_ms: i64) {
        fn age(folder: &Path, by: Duration) {
            for entry in fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    age(&path, by);
                } else {
                    let modified = path.metadata().unwrap().modified().unwrap();
                    let file = File::options().append(true).open(&path).unwrap();
                    file.set_modified(modified - by).unwrap();
                }
            }
        }
        age(&self.folder(), Duration::from_millis(by_ms as u64));
    }
}

/// State of one group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    records: [BTreeMap<Vec<u8>, Vec<u8>>; 2],
    values: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Numbers that follow from a seed (splitmix64).
pub struct Numbers(pub u64);

impl Numbers {
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    fn bytes(&mut self, len: u64) -> Vec<u8> {
        (0..len.div_ceil(8)).flat_map(|_| self.next().to_le_bytes()).take(len as usize).collect()
    }
}

impl State {
    /// `messages` messages: two records and a body each.
    pub fn random(seed: u64, messages: u64) -> State {
        let mut state = State::default();
        state.change(seed, messages);
        state
    }

    pub fn without_values(mut self) -> State {
        self.values.clear();
        self
    }

    /// Adds messages, and removes and changes some.
    pub fn change(&mut self, seed: u64, messages: u64) {
        let mut numbers = Numbers(seed);
        for _ in 0..messages {
            let key = numbers.next().to_be_bytes();
            let hash = blake3::hash(&key);
            let len = 30 + numbers.below(60);
            self.records[0].insert(key.to_vec(), numbers.bytes(len));
            let len = 100 + numbers.below(900);
            self.records[1].insert(key.to_vec(), numbers.bytes(len));
            let len = match numbers.below(1000) {
                0 => 200_000,
                1 => 0,
                _ => 100 + numbers.below(2000),
            };
            self.values.insert(hash.as_bytes().to_vec(), numbers.bytes(len));
            if numbers.below(4) == 0 {
                let at = numbers.next().to_be_bytes().to_vec();
                let old = self.records[0].range(at..).next().map(|(key, _)| key.clone());
                if let Some(old) = old {
                    self.records[0].remove(&old);
                    self.records[1].insert(old.clone(), b"changed".to_vec());
                    self.values.remove(&blake3::hash(&old).as_bytes()[..]);
                }
            }
        }
    }

    pub fn write(&self, writer: &mut GroupWriter) -> Result<(), BackupError> {
        for (space, records) in [KeySpace::Index, KeySpace::Detail].iter().zip(&self.records) {
            for (key, value) in records {
                writer.record(*space, key, value)?;
            }
        }
        // The keys of large values are records too, as bodies are of the messages that have them.
        for key in self.values.keys() {
            writer.record(KeySpace::Body, key, &[])?;
        }
        for (key, value) in &self.values {
            writer.large_value(key, &mut || Ok(value.clone()))?;
        }
        Ok(())
    }

    pub fn read(reader: &BackupReader, snapshot: &SnapshotId, group: u32) -> State {
        State::try_read(reader, snapshot, group).unwrap()
    }

    pub fn try_read(
        reader: &BackupReader,
        snapshot: &SnapshotId,
        group: u32,
    ) -> Result<State, BackupError> {
        let group = reader.group(snapshot, group)?;
        let mut state = State::default();
        let end = [0xff; 40];
        let all = &[][..]..&end[..];
        for (space, records) in [KeySpace::Index, KeySpace::Detail].iter().zip(&mut state.records) {
            let mut visit = |key: &[u8], value: &[u8]| {
                records.insert(key.to_vec(), value.to_vec());
                ControlFlow::Continue(())
            };
            group.records(*space, all.clone(), &mut visit)?;
        }
        let mut keys = Vec::new();
        let mut visit = |key: &[u8], _: &[u8]| {
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        };
        group.records(KeySpace::Body, all, &mut visit)?;
        for some in keys.chunks(500) {
            let some: Vec<&[u8]> = some.iter().map(Vec::as_slice).collect();
            for (key, value) in some.iter().zip(group.stored_values(&some)?) {
                let missing =
                    || BackupError::Missing { target: "test".to_owned(), name: format!("{key:?}") };
                state.values.insert(key.to_vec(), value.ok_or_else(missing)?);
            }
        }
        Ok(state)
    }
}
