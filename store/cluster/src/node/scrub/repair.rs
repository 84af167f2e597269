//! Repairs damage that was found by or reported to the scrub, and defines the requests that nodes
//! exchange for this.
//!
//! A damaged chunk is fetched from any replica that can read it, and the local replica keeps
//! running. For any other damage, the tables are rebuilt (`node/replica_repair.rs`).

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::BoxFuture;
use mailrook_kv::KvError;
use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

use super::{
    ScrubbedReplica, Scrubber,
    donors::{ChunkDonors, other_members, supply_chunk},
    progress::ScrubProgress,
};
use crate::{
    GroupStatus, RepairStage,
    group::raft::RaftGroup,
    simulation::run_blocking,
    state::{ChunkRewrite, GroupStateStore},
};

/// Timeout for a replica to apply an entry that another replica has already applied.
pub(super) const ENTRY_TIMEOUT: Duration = Duration::from_secs(3);

/// Client for the scrubbers on other nodes.
pub trait ScrubPeers: Send + Sync + 'static {
    /// Invokes [`Scrubber::answer`] on `node`. Returns `None` if there is no response.
    fn call(&self, node: NodeId, request: ScrubRequest) -> BoxFuture<'_, Option<ScrubResponse>>;

    /// Lists the other nodes of the cluster.
    fn nodes(&self) -> Vec<NodeId>;
}

/// Request to the scrubber of another node. Variants and fields may only be added.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "scrub", rename_all = "kebab-case")]
pub enum ScrubRequest {
    /// Starts a pass over all replicas.
    Start,
    /// Reads a chunk of a body.
    Chunk {
        /// Shard of the replica.
        shard: ShardId,
        /// Key of the chunk.
        key: Vec<u8>,
        /// Log index that the replica must have applied first; 0 for a copy of any age.
        index: u64,
    },
    /// Asks whether a replica is intact and running, and triggers a scrub if that is unknown.
    ConfirmIntact {
        /// Shard of the replica.
        shard: ShardId,
        /// Maximum age of the pass that verified the replica.
        age_ms: u64,
        /// Log index that the replica must have applied first.
        index: u64,
    },
}

/// Response to a [`ScrubRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ScrubResponse {
    /// The pass has started, or the replica is intact.
    Confirmed,
    /// The replica cannot serve the request now.
    Declined,
    /// Content of the chunk.
    Chunk {
        /// Applied index at the time of the read.
        index: u64,
        /// Stored value.
        value: Vec<u8>,
    },
}

impl Scrubber {
    /// Handles a request from another node's scrubber.
    pub async fn answer(&self, request: ScrubRequest) -> ScrubResponse {
        let response = match request {
            ScrubRequest::Start => {
                self.start_pass();
                Some(ScrubResponse::Confirmed)
            }
            ScrubRequest::Chunk { shard, key, index } => {
                let found = supply_chunk(&self.node, shard, key, index).await;
                found.map(|(index, value)| ScrubResponse::Chunk { index, value })
            }
            ScrubRequest::ConfirmIntact { shard, age_ms, index } => {
                self.confirm_intact(shard, Duration::from_millis(age_ms), index).await
            }
        };
        response.unwrap_or(ScrubResponse::Declined)
    }

    async fn confirm_intact(
        &self,
        shard: ShardId,
        age: Duration,
        index: u64,
    ) -> Option<ScrubResponse> {
        let (group, replica) = self.replica(shard)?;
        let is_intact = replica.progress.lock().confirm_intact(age);
        let has_space = !self.node.upgrade()?.reserve.is_full();
        let is_fit = is_intact && has_space && wait_for_entry(&group, index).await.ok()?;
        is_fit.then_some(ScrubResponse::Confirmed)
    }

    /// Makes one attempt to repair a replica's known damage.
    pub(super) async fn repair(&self, group: &Arc<RaftGroup>, replica: &ScrubbedReplica) {
        if let Err(error) = self.repair_chunks(group, replica).await {
            tracing::warn!(shard = %group.shard(), %error, "cannot repair damaged chunks; will retry");
        }
        let mut progress = replica.progress.lock();
        progress.limit_chunks();
        progress.repair_backoff.extend();
    }

    async fn repair_chunks(
        &self,
        group: &Arc<RaftGroup>,
        replica: &ScrubbedReplica,
    ) -> Result<(), KvError> {
        let chunks = replica.progress.lock().record.chunks.clone();
        let mut donors =
            (self.node.upgrade()).and_then(|node| ChunkDonors::new(&node, group.shard()));
        let (mut resolved, mut repaired) = (Vec::new(), 0);
        let mut unrepairable = BTreeSet::new();
        for chunk in chunks {
            // A read that overlapped the last repair reports its chunk again. If no donor is
            // needed, that is the same damage, and is not counted twice.
            let was_repaired = replica.last_repaired.lock().contains(&chunk.key);
            if was_repaired
                && repair_chunk(group, &chunk.key, None).await? != ChunkRewrite::Unreadable
            {
                resolved.push(chunk);
                continue;
            }
            match repair_chunk(group, &chunk.key, donors.as_mut()).await? {
                ChunkRewrite::Unreadable => {
                    if donors.as_ref().is_some_and(ChunkDonors::have_all_responded) {
                        unrepairable.insert(chunk.key);
                    }
                    continue;
                }
                ChunkRewrite::Deleted => {}
                ChunkRewrite::Rewritten => repaired += 1,
            }
            resolved.push(chunk);
        }
        group.state().damage.set_unrepairable(unrepairable);
        let Some(first) = resolved.first() else {
            return Ok(());
        };
        with_state(group, |state| state.flush().map(drop)).await?;
        if repaired > 0 {
            // Log at error level, so that `status` shows it until an administrator has seen it.
            tracing::error!(shard = %group.shard(), chunks = repaired, cause = %first.cause, "the scrub repaired damaged mail; check the disk");
            self.repaired_chunks.fetch_add(repaired, Ordering::Relaxed);
        }
        *replica.last_repaired.lock() = resolved.iter().map(|chunk| chunk.key.clone()).collect();
        let mut progress = replica.progress.lock();
        progress.record.chunks.retain(|chunk| !resolved.contains(chunk));
        Ok(())
    }

    /// Reason why a replica's damage is not repaired yet.
    pub(super) fn obstacle(&self, status: &GroupStatus, progress: &ScrubProgress) -> &'static str {
        if other_members(status, self.node_id).is_empty() {
            "there is no other replica to repair it from"
        } else if progress.record.file_damage.is_none() {
            "no other replica has supplied the damaged data yet"
        } else {
            match self.node.upgrade().map(|node| node.repair_stage(status.shard)) {
                None | Some(RepairStage::Reopening) => {
                    "it will be rebuilt once the scrub has confirmed the damage"
                }
                Some(stage) => stage.clause(),
            }
        }
    }
}

/// Rewrites one chunk, from the local cache or from a donor.
async fn repair_chunk(
    group: &Arc<RaftGroup>,
    key: &[u8],
    donors: Option<&mut ChunkDonors>,
) -> Result<ChunkRewrite, KvError> {
    let rewrite = |intact: Option<Vec<u8>>| {
        let (key, body_keys) = (key.to_vec(), group.body_key_decoder());
        with_state(group, move |state| state.rewrite_chunk(&key, intact, body_keys))
    };
    let rewritten = rewrite(None).await?;
    if rewritten == ChunkRewrite::Unreadable
        && let Some(donors) = donors
        && let Some(value) = donors.fetch(key).await
    {
        return rewrite(Some(value)).await;
    }
    Ok(rewritten)
}

/// True once the replica has applied the entry; false after a timeout.
async fn wait_for_entry(group: &Arc<RaftGroup>, index: u64) -> Result<bool, KvError> {
    let waited = with_state(group, move |state| {
        state.visit_at_entry(index, ENTRY_TIMEOUT, &mut |_, _| {})?;
        Ok(state.applied_index() >= index)
    });
    waited.await
}

/// Runs blocking work on a replica's state.
pub(super) async fn with_state<T: Send + 'static>(
    group: &Arc<RaftGroup>,
    work: impl FnOnce(&GroupStateStore) -> Result<T, KvError> + Send + 'static,
) -> Result<T, KvError> {
    let group = Arc::clone(group);
    let done = run_blocking(move || work(group.state())).await;
    done.map_err(|error| KvError::Engine(error.to_string()))?
}
