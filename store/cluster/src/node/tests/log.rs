//! Log on a disk with simulated faults.

use std::{path::Path, sync::Arc};

use crate::log::{
    EncodedRaftEntry, RaftEngineLog, RaftEngineOptions, RaftLogError, RaftLogRecordKey,
    RaftLogStore, RaftLogWrite,
};

/// Function that runs before each write, and may wait or fail.
type Before = dyn Fn() -> Result<(), RaftLogError> + Send + Sync;

struct Watched {
    inner: Box<dyn RaftLogStore>,
    before: Box<Before>,
}

/// Opens the log, and calls `before` before each write.
pub(super) fn open_watched(
    dir: &Path,
    options: &RaftEngineOptions,
    before: impl Fn() -> Result<(), RaftLogError> + Send + Sync + 'static,
) -> Result<Arc<dyn RaftLogStore>, RaftLogError> {
    Ok(Arc::new(Watched {
        inner: Box::new(RaftEngineLog::open(dir, options)?),
        before: Box::new(before),
    }))
}

impl RaftLogStore for Watched {
    fn write_synced(&self, writes: &[RaftLogWrite]) -> Result<(), RaftLogError> {
        (self.before)()?;
        self.inner.write_synced(writes)
    }

    fn entry_bounds(&self, group: u64) -> Option<(u64, u64)> {
        self.inner.entry_bounds(group)
    }

    fn read_entries(
        &self,
        group: u64,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<Vec<EncodedRaftEntry>, RaftLogError> {
        self.inner.read_entries(group, from, to, bytes_max)
    }

    fn read_record(&self, group: u64, key: RaftLogRecordKey) -> Option<Vec<u8>> {
        self.inner.read_record(group, key)
    }

    fn purge_files(&self) -> Result<Vec<u64>, RaftLogError> {
        self.inner.purge_files()
    }

    fn rewrite_files(&self) -> Result<(), RaftLogError> {
        self.inner.rewrite_files()
    }

    fn used_bytes(&self) -> u64 {
        self.inner.used_bytes()
    }
}
