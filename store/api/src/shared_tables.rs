//! Access to the cluster-wide tables.

use std::ops::Range;

use futures::future::try_join_all;
use mailrook_shard::{SharedTableId, SharedTableOp, SharedTableReply, TablePage};

use crate::StoreFuture;

type Values = Vec<Option<Vec<u8>>>;

/// Key-value tables that all nodes share, for the greylist, Bayes statistics, rate limits and the
/// like. Entries are distributed over the shards by hash. Callers use them through
/// `Table` of `mailrook-shared-state`.
pub trait SharedTables: Send + Sync + 'static {
    /// Applies each change exactly once, and returns a reply for each in order. The changes are
    /// committed when this returns. Only changes on the same shard are atomic. After an error some
    /// may have been applied, and a second call applies them again.
    fn update(
        &self,
        changes: Vec<(SharedTableId, Vec<u8>, SharedTableOp)>,
    ) -> StoreFuture<'_, Vec<SharedTableReply>>;

    /// Returns the value of an entry, unless it has expired.
    fn get(&self, table: SharedTableId, key: Vec<u8>) -> StoreFuture<'_, Option<Vec<u8>>>;

    /// Like [`SharedTables::get`] for each key, in order. The values are not one snapshot.
    fn get_many(&self, table: SharedTableId, keys: Vec<Vec<u8>>) -> StoreFuture<'_, Values> {
        Box::pin(try_join_all(keys.into_iter().map(|key| self.get(table, key))))
    }

    /// Returns at most `limit` entries whose keys start with `prefix`, from all shards, each once.
    /// Entries that exist throughout the scan are always found, even while slots move between
    /// shards; those that are added, changed or removed meanwhile may or may not be.
    fn scan(
        &self,
        table: SharedTableId,
        prefix: Vec<u8>,
        limit: u32,
    ) -> StoreFuture<'_, Vec<(Vec<u8>, Vec<u8>)>>;

    /// Returns the entries with the greatest keys in `keys`, at most `limit`, with the guarantees
    /// of [`SharedTables::scan`]. A page may have fewer entries even if more follow.
    fn scan_descending(
        &self,
        table: SharedTableId,
        keys: Range<Vec<u8>>,
        limit: u32,
    ) -> StoreFuture<'_, TablePage>;

    /// Returns a view whose reads omit the entries of the shards that are unavailable now, or `None`
    /// if all shards respond. It is for reports that say that they are incomplete.
    fn available_part(&self) -> StoreFuture<'_, Option<Box<dyn SharedTables>>> {
        Box::pin(async { Ok(None) })
    }
}
