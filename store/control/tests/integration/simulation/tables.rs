//! Tables in memory that are flushed to one file, which survives a crash.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use mailrook_cluster::{SnapshotVisitor, StateStore, StateStoreEngine};
use mailrook_kv::{
    KeySpace, KvError, KvStore, KvWriteBatch, MemoryStore, ReadView, ScanDirection, decode, encode,
};
use parking_lot::Mutex;

const FILE: &str = "tables";

type Pairs = [BTreeMap<Vec<u8>, Vec<u8>>; 3];

/// Operations that return an I/O error. Nothing stored is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableErrors {
    Writes,
    Reads,
    All,
}

/// Opens the [`SimTables`] of one node.
#[derive(Default)]
pub struct SimEngine {
    errors: Mutex<Option<TableErrors>>,
    error_count: AtomicU64,
    opened: Mutex<BTreeSet<PathBuf>>,
    damaged: Mutex<BTreeSet<PathBuf>>,
}

impl SimEngine {
    /// Starts or ends I/O errors.
    pub fn set_errors(&self, errors: Option<TableErrors>) {
        *self.errors.lock() = errors;
    }

    /// Makes the existing tables unreadable. Those that replace them are intact.
    pub fn damage(&self) {
        let opened = self.opened.lock();
        let existing = opened.iter().filter(|folder| folder.exists());
        self.damaged.lock().extend(existing.cloned());
    }

    /// Number of errors returned so far.
    pub fn error_count(&self) -> u64 {
        self.error_count.load(Ordering::Relaxed)
    }

    fn check(&self, operation: TableErrors) -> Result<(), KvError> {
        let errors = *self.errors.lock();
        if errors != Some(operation) && errors != Some(TableErrors::All) {
            return Ok(());
        }
        self.error_count.fetch_add(1, Ordering::Relaxed);
        Err(engine_error("injected: Input/output error"))
    }
}

/// Tables of one group.
struct SimTables {
    engine: Arc<SimEngine>,
    /// Set by a failed write. RocksDB then refuses writes until it is reopened.
    is_read_only: AtomicBool,
    folder: PathBuf,
    store: MemoryStore,
    record: Mutex<Option<Vec<u8>>>,
}

fn engine_error(error: impl ToString) -> KvError {
    KvError::Engine(error.to_string())
}

impl StateStoreEngine for SimEngine {
    fn open(self: Arc<Self>, folder: &Path, create: bool) -> Result<Arc<dyn StateStore>, KvError> {
        self.check(TableErrors::Reads)?;
        self.check(TableErrors::Writes)?;
        let store = MemoryStore::new();
        let mut record = None;
        self.opened.lock().insert(folder.to_owned());
        if create {
            self.damaged.lock().remove(folder);
            fs::create_dir_all(folder).map_err(engine_error)?;
        } else {
            let bytes = fs::read(folder.join(FILE)).map_err(engine_error)?;
            let stored: (Pairs, Option<Vec<u8>>) = decode(&bytes).map_err(engine_error)?;
            let mut batch = KvWriteBatch::default();
            for (space, pairs) in KeySpace::ALL.into_iter().zip(stored.0) {
                for (key, value) in pairs {
                    batch.put(space, key, value);
                }
            }
            store.write(batch)?;
            record = stored.1;
        }
        Ok(Arc::new(SimTables {
            engine: self,
            is_read_only: AtomicBool::new(false),
            folder: folder.to_owned(),
            store,
            record: Mutex::new(record),
        }))
    }
}

impl SimTables {
    fn check_read(&self) -> Result<(), KvError> {
        if self.engine.damaged.lock().contains(&self.folder) {
            return Err(KvError::Damaged("block checksum mismatch".to_owned()));
        }
        self.engine.check(TableErrors::Reads)
    }

    fn check_write(&self) -> Result<(), KvError> {
        if self.is_read_only.load(Ordering::Relaxed) {
            return Err(engine_error("read-only after an I/O error"));
        }
        let checked = self.engine.check(TableErrors::Writes);
        checked.inspect_err(|_| self.is_read_only.store(true, Ordering::Relaxed))
    }

    fn save(&self, folder: &Path) -> Result<(), KvError> {
        self.check_write()?;
        let mut all = Pairs::default();
        for (space, key, value) in self.store.snapshot().pairs() {
            let at = KeySpace::ALL.iter().position(|other| *other == space);
            let pairs = at.and_then(|at| all.get_mut(at));
            pairs.map(|pairs| pairs.insert(key.to_vec(), value.to_vec()));
        }
        let bytes = encode(&(all, self.record.lock().clone()));
        // Replaced as a whole, as checkpoints may share the old file.
        let new = folder.join("tables.new");
        fs::write(&new, bytes).map_err(engine_error)?;
        fs::rename(&new, folder.join(FILE)).map_err(engine_error)
    }
}

impl StateStore for SimTables {
    fn record(&self) -> Result<Option<Vec<u8>>, KvError> {
        Ok(self.record.lock().clone())
    }

    fn commit(&self, batch: KvWriteBatch, record: Vec<u8>) -> Result<(), KvError> {
        self.check_write()?;
        self.store.write(batch)?;
        *self.record.lock() = Some(record);
        Ok(())
    }

    fn flush(&self) -> Result<(), KvError> {
        self.save(&self.folder)
    }

    fn close(&self) {}

    fn visit(&self, visit: &mut dyn FnMut(&dyn ReadView)) {
        // Nothing is written during a visit, as there is one thread.
        visit(self);
    }

    fn visit_with_record(&self, visit: SnapshotVisitor<'_>) -> Result<(), KvError> {
        visit(self, self.record()?);
        Ok(())
    }

    fn checkpoint(&self, folder: &Path) -> Result<(), KvError> {
        // A checkpoint shares the files, and so their damage.
        let mut damaged = self.engine.damaged.lock();
        match damaged.contains(&self.folder) {
            true => damaged.insert(folder.to_owned()),
            false => damaged.remove(folder),
        };
        fs::create_dir_all(folder).map_err(engine_error)?;
        self.save(folder)
    }
}

impl ReadView for SimTables {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.check_read()?;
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
        self.check_read()?;
        self.store.snapshot().scan(space, start, end, direction, visit)
    }
}
