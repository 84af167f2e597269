//! Storage interface for the groups' state: RocksDB, or a simulated store that can crash.

use std::{any::Any, path::Path, sync::Arc};

use mailrook_admin_types::metrics::CacheStats;
use mailrook_kv::{KvError, KvWriteBatch, ReadView};

/// Engine that opens the groups' state stores.
pub trait StateStoreEngine: Send + Sync + 'static {
    /// Opens the store in `folder`, and creates it if `create` is set.
    ///
    /// # Errors
    /// Fails if files cannot be read or written.
    fn open(self: Arc<Self>, folder: &Path, create: bool) -> Result<Arc<dyn StateStore>, KvError>;

    /// Opens a partly damaged store, whose intact data can be read and written. Reads of damaged
    /// data fail.
    ///
    /// # Errors
    /// Fails if files cannot be read or written, or nothing in them is usable.
    fn open_damaged(self: Arc<Self>, folder: &Path) -> Result<Arc<dyn StateStore>, KvError> {
        self.open(folder, false)
    }

    /// Opens a checkpoint read-only. No background work rewrites its files.
    ///
    /// # Errors
    /// Fails if files cannot be read.
    fn open_read_only(self: Arc<Self>, folder: &Path) -> Result<Arc<dyn StateStore>, KvError> {
        self.open(folder, false)
    }

    /// Counters and size of the cache of index records; zero for an engine without one.
    fn record_cache_stats(&self) -> CacheStats {
        CacheStats::default()
    }
}

/// Callback of [`StateStore::visit_with_record`], which receives a snapshot and the record of its
/// applied position.
pub type SnapshotVisitor<'a> = &'a mut dyn FnMut(&dyn ReadView, Option<Vec<u8>>);

/// Key-value store for the state of one group. Each read sees the latest data.
pub trait StateStore: ReadView + Any + Send + Sync {
    /// Returns the applied-position record that was committed with the last batch.
    ///
    /// # Errors
    /// Fails if files cannot be read.
    fn record(&self) -> Result<Option<Vec<u8>>, KvError>;

    /// Writes `batch` and `record` atomically. Until [`StateStore::flush`], a crash may lose them,
    /// but only together with all later batches.
    ///
    /// # Errors
    /// Fails if files cannot be written.
    fn commit(&self, batch: KvWriteBatch, record: Vec<u8>) -> Result<(), KvError>;

    /// Makes all written data durable.
    ///
    /// # Errors
    /// Fails if files cannot be written.
    fn flush(&self) -> Result<(), KvError>;

    /// Stops background work, and cancels readers.
    fn close(&self);

    /// Calls `visit` with a snapshot.
    fn visit(&self, visit: &mut dyn FnMut(&dyn ReadView));

    /// Calls `visit` with a snapshot and the record of its applied position.
    ///
    /// # Errors
    /// Fails without calling `visit` if files cannot be read.
    fn visit_with_record(&self, visit: SnapshotVisitor<'_>) -> Result<(), KvError>;

    /// Creates a store with all written data in `folder`, which must not exist.
    ///
    /// # Errors
    /// Fails if files cannot be written.
    fn checkpoint(&self, folder: &Path) -> Result<(), KvError>;
}
