//! Reads bodies from the source shard of a move, and passes over chunks that all replicas have lost.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mailrook_mailbox::{BodyChunk, ChunkRemains, shard_query};
use mailrook_store_api::StoreError;
use mailrook_store_client::{ShardCalls, ShardClient};
use mailrook_types::{BlobHash, ShardId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Time for followers to apply a command. An idle leader sends its commit index every 1.5 s.
const APPLIED_WITHIN: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Reader of the bodies of a moving account.
pub(super) struct BodyReader {
    shards: Arc<dyn ShardClient>,
    source: ShardId,
    /// True if the current page has met damage. Its other reads then go to all replicas at once,
    /// because a leader reports damage only after the store's timeout.
    has_met_damage: AtomicBool,
    /// Body and number of the current page's lost chunks.
    lost: Mutex<Vec<(BlobHash, u32)>>,
}

impl BodyReader {
    pub(super) fn new(shards: Arc<dyn ShardClient>, source: ShardId) -> BodyReader {
        BodyReader {
            shards,
            source,
            has_met_damage: AtomicBool::new(false),
            lost: Mutex::default(),
        }
    }

    /// Reads the first one or more of these bodies; `None` if one was freed. The first has
    /// `first_size` bytes, which fit in one chunk.
    pub(super) async fn small_bodies(
        &self,
        hashes: Vec<BlobHash>,
        first_size: u32,
    ) -> Result<Option<Vec<Vec<BodyChunk>>>, StoreError> {
        let first = hashes[0];
        if !self.has_met_damage.load(Ordering::Relaxed) {
            match self.shards.read_shard(self.source, shard_query::bodies(hashes)).await {
                Err(StoreError::Damaged(_)) => {}
                bodies => return bodies,
            }
        }
        let mut chunks = Vec::new();
        if first_size > 0 {
            chunks.push(self.salvage(first, 0).await?);
        }
        Ok(Some(vec![chunks]))
    }

    /// Reads one chunk; `None` if its body was freed.
    pub(super) async fn chunk(
        &self,
        hash: BlobHash,
        number: u32,
    ) -> Result<Option<BodyChunk>, StoreError> {
        if !self.has_met_damage.load(Ordering::Relaxed) {
            match self.shards.read_shard(self.source, shard_query::chunks(hash, number, 1)).await {
                Err(StoreError::Damaged(_)) => {}
                chunks => return Ok(chunks?.and_then(|mut chunks| chunks.pop())),
            }
        }
        self.salvage(hash, number).await.map(Some)
    }

    /// Ends a page. Reads its lost chunks on the target's replicas, so that `status` names their
    /// messages now. If that fails, the next scrub finds them.
    pub(super) async fn report_losses(&self, target: ShardId) {
        self.has_met_damage.store(false, Ordering::Relaxed);
        let lost = std::mem::take(&mut *self.lost.lock());
        let deadline = Instant::now() + APPLIED_WITHIN;
        for (hash, number) in lost {
            tracing::warn!(from = %self.source, to = %target, body = %hash, chunk = number, "a move passed over a chunk that is damaged on all replicas");
            while self.shards.salvage_chunk(target, hash, number).await.is_err()
                && Instant::now() < deadline
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn salvage(&self, hash: BlobHash, number: u32) -> Result<BodyChunk, StoreError> {
        self.has_met_damage.store(true, Ordering::Relaxed);
        let chunk = self.shards.salvage_chunk(self.source, hash, number).await?;
        if ChunkRemains::from_chunk(&chunk).is_some() {
            self.lost.lock().push((hash, number));
        }
        Ok(chunk)
    }
}
