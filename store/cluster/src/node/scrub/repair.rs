//! Repairs damage that was found by or reported to the scrub, and defines the requests that nodes
//! exchange for this.
//!
//! A damaged chunk is fetched from any replica that can read it, and the local replica keeps
//! running. For any other damage, the tables are rebuilt (`node/replica_repair.rs`).

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::BoxFuture;
use mailrook_kv::{KeySpace, KvError};
use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

use super::{ScrubbedReplica, Scrubber, peer_calls, progress::ScrubProgress};
use crate::{
    ConsensusGroup, GroupStatus, RepairStage,
    group::raft::RaftGroup,
    simulation::run_blocking,
    state::{ChunkRewrite, DAMAGED_CHUNKS_MAX, GroupStateStore},
};

/// Timeout for a replica to apply an entry that another replica has already applied.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(3);

/// Client for the scrubbers on other nodes.
pub trait ScrubPeers: Send + Sync + 'static {
    /// Invokes [`Scrubber::answer`] on `node`. Returns `None` if there is no response, for example
    /// from an older version.
    fn call(&self, node: NodeId, request: ScrubRequest) -> BoxFuture<'_, Option<ScrubResponse>>;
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
        /// Log index that the replica must have applied first.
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
            ScrubRequest::Chunk { shard, key, index } => self.read_chunk(shard, key, index).await,
            ScrubRequest::ConfirmIntact {
                shard,
                age_ms,
                index,
            } => {
                self.confirm_intact(shard, Duration::from_millis(age_ms), index)
                    .await
            }
        };
        response.unwrap_or(ScrubResponse::Declined)
    }

    async fn read_chunk(&self, shard: ShardId, key: Vec<u8>, index: u64) -> Option<ScrubResponse> {
        let (group, _) = self.replica(shard)?;
        let read = with_state(&group, move |state| {
            let mut response = None;
            state.visit_at_entry(index, ENTRY_TIMEOUT, &mut |view, applied| {
                let value = view.get(KeySpace::Body, &key).ok().flatten();
                let value = value.filter(|_| applied >= index);
                response = value.map(|value| ScrubResponse::Chunk {
                    index: applied,
                    value,
                });
            })?;
            Ok(response)
        });
        read.await.ok()?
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
        if progress.record.chunks.len() > DAMAGED_CHUNKS_MAX {
            progress.record.chunks.truncate(DAMAGED_CHUNKS_MAX);
            progress.record_file_damage(format!(
                "more than {DAMAGED_CHUNKS_MAX} chunks cannot be read"
            ));
        }
        progress.repair_backoff.extend();
    }

    async fn repair_chunks(
        &self,
        group: &Arc<RaftGroup>,
        replica: &ScrubbedReplica,
    ) -> Result<(), KvError> {
        let chunks = replica.progress.lock().record.chunks.clone();
        let mut donors = self.other_voters(&group.status());
        let (mut resolved, mut repaired) = (Vec::new(), 0);
        for chunk in chunks {
            // A read that overlapped the last repair reports its chunk again. If no donor is
            // needed, that is the same damage, and is not counted twice.
            let was_repaired = replica.last_repaired.lock().contains(&chunk.key);
            if was_repaired
                && self
                    .repair_chunk(group, &chunk.key, &mut Vec::new())
                    .await?
                    != ChunkRewrite::Unreadable
            {
                resolved.push(chunk);
                continue;
            }
            match self.repair_chunk(group, &chunk.key, &mut donors).await? {
                ChunkRewrite::Unreadable => continue,
                ChunkRewrite::Deleted => {}
                ChunkRewrite::Rewritten => repaired += 1,
            }
            resolved.push(chunk);
        }
        let Some(first) = resolved.first() else {
            return Ok(());
        };
        with_state(group, |state| state.flush().map(drop)).await?;
        if repaired > 0 {
            // Log at error level, so that `status` shows it until an administrator has seen it.
            tracing::error!(shard = %group.shard(), chunks = repaired, cause = first.cause, "the scrub repaired damaged mail; check the disk");
            self.repaired_chunks.fetch_add(repaired, Ordering::Relaxed);
        }
        *replica.last_repaired.lock() = resolved.iter().map(|chunk| chunk.key.clone()).collect();
        let mut progress = replica.progress.lock();
        progress
            .record
            .chunks
            .retain(|chunk| !resolved.contains(chunk));
        Ok(())
    }

    /// Repairs one chunk. Peers that do not respond are removed from the list of donors.
    async fn repair_chunk(
        &self,
        group: &Arc<RaftGroup>,
        key: &[u8],
        donors: &mut Vec<NodeId>,
    ) -> Result<ChunkRewrite, KvError> {
        let rewrite = |intact: Option<Vec<u8>>| {
            let (key, body_keys) = (key.to_vec(), group.body_key_decoder());
            with_state(group, move |state| {
                state.rewrite_chunk(&key, intact, body_keys)
            })
        };
        let rewritten = rewrite(None).await?;
        if rewritten != ChunkRewrite::Unreadable {
            return Ok(rewritten);
        }
        let call = peer_calls::chunk(group.shard(), key.to_vec(), group.state().applied_index());
        for donor in donors.clone() {
            match peer_calls::send(&*self.peers, donor, call.clone()).await {
                Some(Some((index, value))) => {
                    if wait_for_entry(group, index).await? {
                        return rewrite(Some(value)).await;
                    }
                }
                Some(None) => {}
                None => donors.retain(|node| *node != donor),
            }
        }
        Ok(ChunkRewrite::Unreadable)
    }

    fn other_voters(&self, status: &GroupStatus) -> Vec<NodeId> {
        let voters = status.voters.iter().copied().map(NodeId);
        voters.filter(|node| *node != self.node_id).collect()
    }

    /// Reason why a replica's damage is not repaired yet.
    pub(super) fn obstacle(&self, status: &GroupStatus, progress: &ScrubProgress) -> &'static str {
        if self.other_voters(status).is_empty() {
            "there is no other replica to repair it from"
        } else if progress.record.file_damage.is_none() {
            "no other replica has supplied the damaged data yet"
        } else {
            match self
                .node
                .upgrade()
                .map(|node| node.repair_stage(status.shard))
            {
                None | Some(RepairStage::Reopening) => {
                    "it will be rebuilt once the scrub has confirmed the damage"
                }
                Some(stage) => stage.clause(),
            }
        }
    }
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
