//! Writers and prunes that are killed at any step, and other servers that go on. Each snapshot that
//! was committed comes back as it was. A failure prints the seed that repeats it.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

use bytes::Bytes;

use crate::{
    BackupError, BackupWriter, Retention, SnapshotId, VerifyDepth,
    storage::{self, Storage, StoredFile},
    support::{DAY_MS, Numbers, Site, State},
};

const HOUR_MS: i64 = 3600 * 1000;

/// Storage whose user is killed after so many changes: all that comes later fails.
struct MortalStorage {
    storage: Arc<dyn Storage>,
    changes_left: AtomicI64,
    /// True if only empty files fit, until a pack is removed.
    is_full: AtomicBool,
}

impl MortalStorage {
    fn change(&self) -> Result<(), BackupError> {
        match self.changes_left.fetch_sub(1, Ordering::SeqCst) {
            1.. => Ok(()),
            _ => Err(killed()),
        }
    }

    fn look(&self) -> Result<(), BackupError> {
        match self.changes_left.load(Ordering::SeqCst) {
            1.. => Ok(()),
            _ => Err(killed()),
        }
    }
}

fn killed() -> BackupError {
    BackupError::Unreachable { target: "test".to_owned(), reason: "killed".to_owned() }
}

impl Storage for MortalStorage {
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, BackupError> {
        self.look()?;
        self.storage.read(name)
    }

    fn read_range(&self, name: &str, range: Range<u64>) -> Result<Vec<u8>, BackupError> {
        self.look()?;
        self.storage.read_range(name, range)
    }

    fn write(&self, name: &str, content: Bytes) -> Result<(), BackupError> {
        self.change()?;
        if !content.is_empty() && self.is_full.load(Ordering::SeqCst) {
            let target = "test".to_owned();
            return Err(BackupError::Full { target });
        }
        self.storage.write(name, content)
    }

    fn list(&self, folder: &str) -> Result<Vec<StoredFile>, BackupError> {
        self.look()?;
        self.storage.list(folder)
    }

    fn list_folders(&self, folder: &str) -> Result<Vec<String>, BackupError> {
        self.look()?;
        self.storage.list_folders(folder)
    }

    fn remove(&self, name: &str) -> Result<(), BackupError> {
        self.change()?;
        if name.starts_with("packs/") {
            self.is_full.store(false, Ordering::SeqCst);
        }
        self.storage.remove(name)
    }

    fn prepare(&self, folders: &[&str]) -> Result<(), BackupError> {
        self.change()?;
        self.storage.prepare(folders)
    }

    fn remove_unfinished(&self) -> Result<(), BackupError> {
        self.look()?;
        self.storage.remove_unfinished()
    }
}

fn mortal_storage(site: &Site, changes: u64) -> Result<Arc<MortalStorage>, BackupError> {
    Ok(Arc::new(MortalStorage {
        storage: storage::open(&site.target)?,
        changes_left: AtomicI64::new(changes as i64 + 1),
        is_full: AtomicBool::new(false),
    }))
}

fn mortal_writer(site: &Site, changes: u64) -> Result<BackupWriter, BackupError> {
    writer_on(site, mortal_storage(site, changes)?)
}

fn writer_on(site: &Site, storage: Arc<MortalStorage>) -> Result<BackupWriter, BackupError> {
    BackupWriter::create_in(storage, &site.target, &[site.identity.recipient()], &site.secrets)
}

#[test]
fn reported_loss_of_a_snapshot_does_not_keep_a_disk_full() {
    let keep = Retention { all_days: 0, daily: 0, weekly: 0, monthly: 0 };
    for has_intact_snapshot in [true, false] {
        let site = Site::new();
        let storage = mortal_storage(&site, 1_000_000).unwrap();
        let writer = writer_on(&site, Arc::clone(&storage)).unwrap();
        let lost = site.back_up(&writer, &[(1, &State::random(1, 5))], DAY_MS);
        let state = State::random(2, 5);
        let intact = has_intact_snapshot.then(|| site.back_up(&writer, &[(1, &state)], 2 * DAY_MS));
        storage.remove(&lost.file()).unwrap();
        storage.is_full.store(true, Ordering::SeqCst);
        let prune = || writer.prune(&keep, 2 * DAY_MS);
        assert!(matches!(prune(), Err(BackupError::PruneBlocked { .. })));

        writer.verify(VerifyDepth::Lists, &|_, _| ()).unwrap();
        if let Some(intact) = intact {
            assert!(prune().unwrap().bytes > 0);
            assert!(State::read(&site.reader(), &intact, 1) == state);
        } else {
            assert!(matches!(prune(), Err(BackupError::PruneBlocked { .. })));
        }
    }
}

#[test]
#[ignore = "needs --system"]
fn snapshots_survive_killed_writers_and_prunes() {
    let seeds = match std::env::var("MAILROOK_SEED") {
        Ok(seed) => vec![seed.parse().expect("a number")],
        Err(_) if std::env::var_os("MAILROOK_LONG").is_some() => (1..=100).collect(),
        Err(_) => (1..=4).collect(),
    };
    for seed in seeds {
        println!("MAILROOK_SEED={seed}");
        run(seed);
    }
}

/// Some weeks of backups of three groups, by several servers.
fn run(seed: u64) {
    let mut numbers = Numbers(seed);
    let site = Site::new();
    while mortal_writer(&site, numbers.below(4)).is_err() {}
    let mut writers = [site.open().unwrap(), site.open().unwrap()];
    let mut states: BTreeMap<u32, State> =
        (0..3).map(|group| (group, State::random(numbers.next(), 100))).collect();
    let mut committed: BTreeMap<SnapshotId, BTreeMap<u32, State>> = BTreeMap::new();
    let keep = Retention { all_days: 2, daily: 3, weekly: 2, monthly: 0 };
    let mut now_ms = 400 * DAY_MS;
    for _ in 0..40 {
        let passed = (1 + numbers.below(40) as i64) * HOUR_MS;
        now_ms += passed;
        site.age_files(passed);
        for state in states.values_mut() {
            let messages = numbers.below(40);
            state.change(numbers.next(), messages);
        }
        if numbers.below(8) == 0 {
            // All mail is replaced, so that whole packs are needed no more.
            states.insert(1, State::random(numbers.next(), 100));
        }
        let groups: Vec<(u32, &State)> = states.iter().map(|(of, state)| (*of, state)).collect();
        let at = numbers.below(2) as usize;
        match numbers.below(10) {
            0..3 => {
                let killed = mortal_writer(&site, numbers.below(17));
                let done = killed.and_then(|writer| site.try_back_up(&writer, &groups, now_ms));
                if let Ok(id) = done {
                    committed.insert(id, states.clone());
                }
            }
            3 => {
                let killed = mortal_writer(&site, numbers.below(8));
                let _ = killed.and_then(|writer| writer.prune(&keep, now_ms));
            }
            4..6 => {
                writers[at].prune(&keep, now_ms).unwrap();
            }
            6 => {
                // One server prunes while another writes.
                let (id, _) = std::thread::scope(|scope| {
                    let prune = scope.spawn(|| writers[1 - at].prune(&keep, now_ms).unwrap());
                    let id = site.back_up(&writers[at], &groups, now_ms);
                    (id, prune.join())
                });
                committed.insert(id, states.clone());
            }
            _ => {
                let id = site.back_up(&writers[at], &groups, now_ms);
                committed.insert(id, states.clone());
            }
        }
        if numbers.below(5) == 0 {
            writers[at] = site.open().unwrap();
        }
        let verified = writers[at].verify(VerifyDepth::Lists, &|_, _| ()).unwrap();
        assert_eq!(verified.problems, [""; 0], "seed {seed}");
    }
    let reader = site.reader();
    let left = reader.snapshots().unwrap();
    assert!(left.iter().any(|snapshot| committed.contains_key(&snapshot.id)));
    for snapshot in left {
        // One whose writer was killed right behind its last step has no entry.
        let Some(states) = committed.get(&snapshot.id) else {
            continue;
        };
        for (group, state) in states {
            let read = State::read(&reader, &snapshot.id, *group);
            assert!(read == *state, "seed {seed}: group {group} of {}", snapshot.id);
        }
    }
}
