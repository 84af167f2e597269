//! Tables in memory that are flushed to one file, which survives a crash.

use std::{
    collections::BTreeMap,
    fs,
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::Arc,
};

use mailrook_cluster::{SnapshotVisitor, StateStore, StateStoreEngine};
use mailrook_kv::{
    KeySpace, KvError, KvStore, KvWriteBatch, MemorySnapshot, MemoryStore, ReadView, ScanDirection,
    decode, encode,
};
use parking_lot::Mutex;

const FILE: &str = "tables";

type Pairs = [BTreeMap<Vec<u8>, Vec<u8>>; 3];

/// Opens [`SimTables`].
pub struct SimEngine;

/// Tables of one group.
struct SimTables {
    folder: PathBuf,
    store: MemoryStore,
    record: Mutex<Option<Vec<u8>>>,
}

fn engine_error(error: impl ToString) -> KvError {
    KvError::Engine(error.to_string())
}

impl StateStoreEngine for SimEngine {
    fn open(self: Arc<Self>, folder: &Path, create: bool) -> Result<Arc<dyn StateStore>, KvError> {
        let store = MemoryStore::new();
        let mut record = None;
        if create {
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
            folder: folder.to_owned(),
            store,
            record: Mutex::new(record),
        }))
    }
}

impl SimTables {
    fn save(&self, folder: &Path) -> Result<(), KvError> {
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
        self.store.write(batch)?;
        *self.record.lock() = Some(record);
        Ok(())
    }

    fn flush(&self) -> Result<(), KvError> {
        self.save(&self.folder)
    }

    fn close(&self) {}

    fn visit(&self, visit: &mut dyn FnMut(&dyn ReadView)) {
        let snapshot: MemorySnapshot = self.store.snapshot();
        visit(&snapshot);
    }

    fn visit_with_record(&self, visit: SnapshotVisitor<'_>) -> Result<(), KvError> {
        // Nothing is written between the two, as there is one thread.
        let snapshot: MemorySnapshot = self.store.snapshot();
        visit(&snapshot, self.record()?);
        Ok(())
    }

    fn checkpoint(&self, folder: &Path) -> Result<(), KvError> {
        fs::create_dir_all(folder).map_err(engine_error)?;
        self.save(folder)
    }
}

impl ReadView for SimTables {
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
        self.store
            .snapshot()
            .scan(space, start, end, direction, visit)
    }
}
