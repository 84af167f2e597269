//! Cached map of table slots to shards.
//!
//! The map may be stale. When a shard refuses a slot, the map is reloaded.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use mailrook_mailbox::limits;
use mailrook_meta::{ShardSlotMap, meta_query};
use mailrook_store_api::StoreError;
use parking_lot::Mutex;

use crate::{StoreClient, move_wait::MoveWait};

// The crates must agree on the slots of a table and of a move.
const _: () = assert!(limits::TABLE_SLOTS as usize == mailrook_meta::TABLE_SLOTS);
const _: () = assert!(limits::SLOTS_PER_MOVE_MAX == mailrook_meta::SLOTS_PER_MOVE_MAX);

/// Upper bound on the overhead of one table entry in a slot move: its table ID, two lengths and its
/// expiry time.
const ENTRY_OVERHEAD_MAX: usize = 32;
// A move step that lists all slots and has either the maximum number of small entries or the
// largest entry must fit in a Raft log entry.
const _: () = assert!(
    limits::SLOT_BYTES_MAX + limits::SLOT_ENTRIES_MAX * ENTRY_OVERHEAD_MAX + 4096
        <= mailrook_cluster::COMMAND_BYTES_MAX
);
const _: () = assert!(limits::TABLE_ENTRY_BYTES_MAX + 4096 <= mailrook_cluster::COMMAND_BYTES_MAX);

#[derive(Default)]
pub(crate) struct SlotMapCache {
    known: Mutex<Option<Arc<ShardSlotMap>>>,
    /// Number of times that the slot map has been loaded.
    reads: AtomicU64,
    /// Serialises loads of the slot map. Waiting callers reuse the result of the preceding load.
    reading: tokio::sync::Mutex<()>,
}

impl StoreClient {
    /// The cached map, or the current one if none is cached.
    pub(crate) async fn slot_map(&self) -> Result<Arc<ShardSlotMap>, StoreError> {
        let known = self.inner.slot_map.known.lock().clone();
        match known {
            Some(map) => Ok(map),
            None => self.read_slot_map().await,
        }
    }

    /// Reads the map again after a shard refused a slot.
    pub(crate) async fn refresh_slot_map(
        &self,
        move_wait: &mut MoveWait,
    ) -> Result<Arc<ShardSlotMap>, StoreError> {
        move_wait.wait("cluster-wide table slots are").await?;
        self.read_slot_map().await
    }

    async fn read_slot_map(&self) -> Result<Arc<ShardSlotMap>, StoreError> {
        let slots = &self.inner.slot_map;
        let reads = slots.reads.load(Ordering::Acquire);
        let _reading = slots.reading.lock().await;
        let known = slots.known.lock().clone();
        if let Some(map) = known
            && slots.reads.load(Ordering::Acquire) != reads
        {
            return Ok(map);
        }
        let Some(map) = self.inner.groups.read_meta(&meta_query::slot_map()).await? else {
            return Err(StoreError::Unavailable("the cluster has no shards yet".to_owned()));
        };
        let map = Arc::new(*map);
        *slots.known.lock() = Some(Arc::clone(&map));
        slots.reads.fetch_add(1, Ordering::Release);
        Ok(map)
    }
}
