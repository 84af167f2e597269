//! Search of all replicas for a chunk that the leader cannot read.
//!
//! A move deletes its source, so a chunk counts as lost only if every member says so.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use mailrook_cluster::ConsensusGroup;
use mailrook_cold::{ColdView, TierError};
use mailrook_kv::{decode, encode};
use mailrook_mailbox::{BodyChunk, ChunkCondition, ChunkRemains, ColdPart, inspect_chunk};
use mailrook_store_api::StoreError;
use mailrook_types::{BlobHash, NodeId, ShardId};
use serde::{Deserialize, Serialize};
use tokio::{sync::oneshot, time::timeout};

use super::{AttemptError, GroupClient, TRY_MAX};
use crate::wire::{self, GroupFailure, StoreRequestKind};

/// Response to [`StoreRequestKind::InspectChunk`].
#[derive(Serialize, Deserialize)]
struct Inspection {
    /// Voters and learners of the group.
    members: Vec<u64>,
    condition: ChunkCondition,
}

impl GroupClient {
    /// See [`ShardClient::salvage_chunk`](crate::ShardClient::salvage_chunk).
    pub(crate) async fn salvage_chunk(
        &self,
        shard: ShardId,
        hash: BlobHash,
        number: u32,
    ) -> Result<BodyChunk, StoreError> {
        let mut nodes = BTreeSet::from_iter(self.routes.connectivity.peers.peer_ids());
        nodes.insert(self.routes.connectivity.network.node_id());
        let mut calls = FuturesUnordered::new();
        for node in nodes {
            calls.push(timeout(TRY_MAX, self.inspect_on(node, shard, encode(&(hash, number)))));
        }
        let (mut inspections, mut has_tier_failed) = (BTreeMap::new(), false);
        while let Some(response) = calls.next().await {
            let (node, inspection) = match response {
                Ok(Ok(found)) => found,
                Ok(Err(AttemptError::Group(GroupFailure::Internal(cause)))) => {
                    has_tier_failed |= cause == StoreError::COLD_TIER;
                    continue;
                }
                _ => continue,
            };
            if let ChunkCondition::Intact(chunk) = inspection.condition {
                return Ok(chunk);
            }
            inspections.insert(node.0, inspection);
        }
        if has_tier_failed {
            return Err(StoreError::Unavailable(StoreError::COLD_TIER.to_owned()));
        }
        Ok(confirm_loss(inspections)?.to_chunk())
    }

    /// Handles a [`StoreRequestKind::InspectChunk`].
    pub(crate) async fn serve_inspection(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        body: &[u8],
    ) -> Result<Bytes, GroupFailure> {
        let (hash, number) = decode::<(BlobHash, u32)>(body).map_err(GroupFailure::internal)?;
        let (mut condition, cold) = self.inspect(group, hash, number, BTreeMap::new()).await?;
        if !cold.is_empty() {
            let tier_failure = || GroupFailure::internal(StoreError::COLD_TIER);
            // The caller would mistake a late response for a silent replica.
            let read = timeout(TRY_MAX / 2, self.cold.read(None, &cold)).await;
            let values = read.ok().and_then(Result::ok).ok_or_else(tier_failure)?;
            let fetched = BTreeMap::from_iter(cold.iter().map(|part| part.digest).zip(values));
            let (found, unfetched) = self.inspect(group, hash, number, fetched).await?;
            condition = unfetched.is_empty().then_some(found).ok_or_else(tier_failure)?;
        }
        let status = group.status();
        let members = status.voters.iter().chain(&status.learners).copied().collect();
        Ok(encode(&Inspection { members, condition }).into())
    }

    /// Inspects a chunk, given the bytes of cold parts by digest. Also returns its other cold parts;
    /// the condition is valid only if there are none.
    async fn inspect(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        hash: BlobHash,
        number: u32,
        fetched: BTreeMap<[u8; 32], Vec<u8>>,
    ) -> Result<(ChunkCondition, Vec<ColdPart>), GroupFailure> {
        // The replica replaces the result of a read that meets damage with an error.
        let (sender, result) = oneshot::channel();
        let read = self.reads.read_from_disk(group, move |state, _| {
            let unfetched = RefCell::new(Vec::new());
            let fetch = |part: &ColdPart| -> Result<Vec<u8>, TierError> {
                let value = fetched.get(&part.digest).cloned();
                unfetched.borrow_mut().extend(value.is_none().then_some(*part));
                Ok(value.unwrap_or_default())
            };
            let condition = inspect_chunk(&ColdView { state, fetch }, &hash, number);
            sender.send((condition, unfetched.take())).is_ok()
        });
        let _damage = read.await;
        let (condition, unfetched) = result.await.map_err(GroupFailure::internal)?;
        Ok((condition.map_err(GroupFailure::internal)?, unfetched))
    }

    /// Fails if the node is unreachable, or has no replica that serves reads.
    async fn inspect_on(
        &self,
        node: NodeId,
        shard: ShardId,
        body: Vec<u8>,
    ) -> Result<(NodeId, Inspection), AttemptError> {
        let reply = if node == self.routes.connectivity.network.node_id() {
            let group = self.local_replica(shard).ok_or(AttemptError::NoTarget)?;
            self.serve_inspection(&group, &body).await.map_err(AttemptError::Group)?
        } else {
            let request = wire::encode_request(shard, StoreRequestKind::InspectChunk, &body);
            self.call(node, request).await?
        };
        Ok((
            node,
            decode::<Inspection>(&reply)
                .map_err(GroupFailure::internal)
                .map_err(AttemptError::Group)?,
        ))
    }
}

/// Returns the pieces that any member has, provided that all of them report damage.
fn confirm_loss(mut inspections: BTreeMap<u64, Inspection>) -> Result<ChunkRemains, StoreError> {
    let members = inspections.values().flat_map(|found| &found.members);
    let members: BTreeSet<u64> = members.copied().collect();
    let mut copies = Vec::new();
    for member in members {
        let inspection = inspections.remove(&member).ok_or_else(unconfirmed)?;
        copies.push(match inspection.condition {
            ChunkCondition::Damaged(remains) => Some(remains),
            ChunkCondition::Intact(_) | ChunkCondition::NoBody => None,
        });
    }
    let merged = copies.into_iter().reduce(|all, copy| all?.merge(copy?));
    merged.ok_or_else(unconfirmed)?.ok_or_else(|| {
        StoreError::Unavailable(
            "the replicas do not agree yet that a message is damaged".to_owned(),
        )
    })
}

fn unconfirmed() -> StoreError {
    StoreError::Damaged(
        "a message is damaged, and a replica that may have it intact cannot be read: try again \
         when all replicas of the shard work"
            .to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inspection(has_body: bool) -> Inspection {
        Inspection {
            members: vec![1, 2],
            condition: match has_body {
                true => ChunkCondition::Damaged(ChunkRemains::default()),
                false => ChunkCondition::NoBody,
            },
        }
    }

    #[test]
    fn loss_needs_damage_on_every_member() {
        let confirm = |found: &[bool]| {
            confirm_loss((1_u64..).zip(found.iter().copied().map(inspection)).collect())
        };
        confirm(&[true, true]).unwrap();
        assert!(matches!(confirm(&[true, false]), Err(StoreError::Unavailable(_))));
        assert!(matches!(confirm(&[true]), Err(StoreError::Damaged(_))));
        assert!(matches!(confirm(&[]), Err(StoreError::Damaged(_))));
    }

    #[test]
    fn inspection_keeps_its_encoding() {
        assert_eq!(StoreRequestKind::InspectChunk as u8, 6);
        assert_eq!(encode(&inspection(true)), [2, 1, 2, 1, 0, 0, 0]);
    }
}
