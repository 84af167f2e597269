//! Stand-in for RocksDB: tables in memory, which a flush writes to one file on the simulated disk.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write},
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use mailrook_cluster::{SnapshotVisitor, StateStore, StateStoreEngine, simulation::TABLE_ENGINE};
use mailrook_kv::{
    KeySpace, KvError, KvStore, KvWriteBatch, MemorySnapshot, MemoryStore, ReadView, ScanDirection,
    decode, encode,
};
use mailrook_simulated_os::Process;
use parking_lot::Mutex;

/// Name of the file. The store takes RocksDB's file of this name as the sign of a database.
pub const FILE: &str = "CURRENT";

/// Content of the file after its checksum: the applied position, and the pairs by key space.
type Stored = (Option<Vec<u8>>, Vec<(u8, Vec<u8>, Vec<u8>)>);

static OPENED: Mutex<Vec<(Process, Weak<Tables>)>> = Mutex::new(Vec::new());

struct Engine;

struct Tables {
    folder: PathBuf,
    store: MemoryStore,
    record: Mutex<Option<Vec<u8>>>,
    /// Held during a flush.
    flushing: Mutex<()>,
    is_closed: AtomicBool,
}

/// Replaces RocksDB in all simulated processes.
pub fn install() {
    TABLE_ENGINE.get_or_init(|| Arc::new(Engine));
}

/// Returns the directory, the applied position and the content of each store that a running process
/// has open.
pub fn open_tables() -> Vec<(PathBuf, Option<Vec<u8>>, MemorySnapshot)> {
    let opened = OPENED.lock();
    let open = opened.iter().filter(|(process, _)| process.exit().is_none());
    let open = open.filter_map(|(_, tables)| tables.upgrade());
    let open = open.filter(|tables| !tables.is_closed.load(Ordering::Relaxed));
    open.map(|tables| {
        (tables.folder.clone(), tables.record.lock().clone(), tables.store.snapshot())
    })
    .collect()
}

impl StateStoreEngine for Engine {
    fn open(self: Arc<Self>, folder: &Path, create: bool) -> Result<Arc<dyn StateStore>, KvError> {
        let (record, pairs): Stored = match fs::read(folder.join(FILE)) {
            Ok(bytes) => match bytes.split_first_chunk() {
                Some((sum, rest)) if blake3::hash(rest) == *sum => decode(rest)?,
                _ => return Err(KvError::Damaged("block checksum mismatch".to_owned())),
            },
            Err(error) if error.kind() == ErrorKind::NotFound && create => {
                fs::create_dir_all(folder).map_err(kv_error)?;
                Stored::default()
            }
            Err(error) => return Err(kv_error(error)),
        };
        let (store, mut batch) = (MemoryStore::new(), KvWriteBatch::default());
        for (space, key, value) in pairs {
            batch.put(KeySpace::ALL[usize::from(space)], key, value);
        }
        store.write(batch)?;
        let tables = Arc::new(Tables {
            folder: folder.to_owned(),
            store,
            record: Mutex::new(record),
            flushing: Mutex::default(),
            is_closed: AtomicBool::new(false),
        });
        OPENED.lock().push((Process::current(), Arc::downgrade(&tables)));
        Ok(tables)
    }
}

fn kv_error(error: io::Error) -> KvError {
    match error.kind() {
        ErrorKind::StorageFull => KvError::Full(error.to_string()),
        ErrorKind::NotFound => KvError::Damaged(error.to_string()),
        _ => KvError::Engine(error.to_string()),
    }
}

impl Tables {
    fn save(&self, folder: &Path) -> io::Result<()> {
        let _flushing = self.flushing.lock();
        let snapshot = self.store.snapshot();
        let pairs = snapshot.pairs().map(|(space, key, value)| {
            let space = KeySpace::ALL.iter().take_while(|other| **other != space).count();
            (space as u8, key.to_vec(), value.to_vec())
        });
        let stored: Stored = (self.record.lock().clone(), pairs.collect());
        drop(snapshot);
        let (bytes, new) = (encode(&stored), folder.join("new"));
        let mut file = File::create(&new)?;
        file.write_all(&[blake3::hash(&bytes).as_bytes(), &bytes[..]].concat())?;
        file.sync_all()?;
        fs::rename(new, folder.join(FILE))
    }
}

impl StateStore for Tables {
    fn record(&self) -> Result<Option<Vec<u8>>, KvError> {
        Ok(self.record.lock().clone())
    }

    fn commit(&self, batch: KvWriteBatch, record: Vec<u8>) -> Result<(), KvError> {
        *self.record.lock() = Some(record);
        self.store.write(batch)
    }

    fn flush(&self) -> Result<(), KvError> {
        self.save(&self.folder).map_err(kv_error)
    }

    fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    fn visit(&self, visit: &mut dyn FnMut(&dyn ReadView)) {
        visit(&self.store.snapshot());
    }

    fn visit_with_record(&self, visit: SnapshotVisitor<'_>) -> Result<(), KvError> {
        visit(&self.store.snapshot(), self.record()?);
        Ok(())
    }

    fn checkpoint(&self, folder: &Path) -> Result<(), KvError> {
        self.flush()?;
        fs::create_dir_all(folder).and_then(|()| self.save(folder)).map_err(kv_error)
    }
}

impl ReadView for Tables {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.store.snapshot().get(space, key)
    }

    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        self.store.snapshot().scan(space, start, end, direction, visit)
    }
}
