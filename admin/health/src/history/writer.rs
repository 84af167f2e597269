//! Adds a node's samples to the stored blocks, each exactly once.

use std::collections::{BTreeSet, VecDeque};

use mailrook_shared_state::{Codec, Edit, Table, table_ids::METRIC_HISTORY};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::{NodeId, Timestamp};

use super::{
    block::{Block, Resolution},
    sample::Sample,
};

/// Maximum number of writes kept while the store is unavailable: a day, in both resolutions.
pub(super) const PENDING_MAX: usize = 2 * Resolution::DAY.steps as usize;

const BLOCKS: Table<Vec<u8>> = Table::new(METRIC_HISTORY, Codec::BYTES);

/// One node's samples that are not known to be stored.
pub(super) struct HistoryWriter {
    node: NodeId,
    last_id: i64,
    pending: VecDeque<PendingWrite>,
}

struct PendingWrite {
    id: i64,
    resolution: Resolution,
    step: i64,
    sample: Sample,
}

impl HistoryWriter {
    /// Creates a writer. Its sample IDs count up from `started`, so a restart does not repeat them.
    pub fn new(node: NodeId, started: Timestamp) -> HistoryWriter {
        HistoryWriter { node, last_id: started.0, pending: VecDeque::new() }
    }

    /// Queues a sample for the steps that contain `time`.
    pub fn push(&mut self, time: Timestamp, sample: Sample) {
        self.last_id += 1;
        for resolution in [Resolution::DAY, Resolution::MONTH] {
            if self.pending.len() == PENDING_MAX {
                self.pending.pop_front();
            }
            let step = resolution.step_at(time);
            self.pending.push_back(PendingWrite { id: self.last_id, resolution, step, sample });
        }
    }

    /// Writes the queued samples, and keeps those that fail. Cancel-safe.
    pub async fn flush(&mut self, tables: &dyn SharedTables) -> Result<(), StoreError> {
        // A block recognises only a retry of the last sample, so its writes must stay in order.
        let mut failed_blocks = BTreeSet::new();
        let (mut at, mut result) = (0, Ok(()));
        while let Some(write) = self.pending.get(at) {
            let key = write.resolution.key(write.step);
            if failed_blocks.contains(&key) {
                at += 1;
            } else if let Err(error) = write.apply(tables, self.node).await {
                tracing::info!(%error, "cannot write the metric history; will retry");
                failed_blocks.insert(key);
                result = Err(error);
            } else {
                self.pending.remove(at);
            }
        }
        result
    }
}

impl PendingWrite {
    async fn apply(&self, tables: &dyn SharedTables, node: NodeId) -> Result<(), StoreError> {
        let key = self.resolution.key(self.step);
        let expires = Some(self.resolution.expiry(self.step));
        let add = |stored: Option<Vec<u8>>| {
            let mut block = Block::decode(stored.as_deref())?;
            block.add(node, self.id, self.step, self.sample);
            Ok((Edit::Put(block.encode(), expires), ()))
        };
        BLOCKS.try_update(tables, &key, add).await
    }
}
