//! Search of all replicas for a chunk that the leader cannot read.
//!
//! A move deletes its source, so a chunk counts as lost only if every member says so.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use mailrook_cluster::ConsensusGroup;
use mailrook_kv::{decode, encode};
use mailrook_mailbox::{BodyChunk, ChunkCondition, inspect_chunk};
use mailrook_store_api::StoreError;
use mailrook_types::{BlobHash, Feature, NodeId, ShardId};
use serde::{Deserialize, Serialize};
use tokio::{sync::oneshot, time::timeout};

use super::{GroupClient, TRY_MAX};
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
    ) -> Result<Option<BodyChunk>, StoreError> {
        let level = self.feature_level_for(Feature::LostBodies.level()).await?;
        let enabled = Feature::LostBodies.require(level);
        enabled.map_err(|disabled| StoreError::Damaged(disabled.to_string()))?;
        let mut nodes = BTreeSet::from_iter(self.routes.connectivity.peers.peer_ids());
        nodes.insert(self.routes.connectivity.network.node_id());
        let mut calls = FuturesUnordered::new();
        for node in nodes {
            calls.push(timeout(
                TRY_MAX,
                self.inspect_on(node, shard, encode(&(hash, number))),
            ));
        }
        let mut inspections = BTreeMap::new();
        while let Some(response) = calls.next().await {
            let Ok(Some((node, inspection))) = response else {
                continue;
            };
            if let ChunkCondition::Intact(chunk) = inspection.condition {
                return Ok(Some(chunk));
            }
            inspections.insert(node.0, inspection);
        }
        confirm_loss(&inspections).map(|()| None)
    }

    /// Handles a [`StoreRequestKind::InspectChunk`].
    pub(crate) async fn serve_inspection(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        body: &[u8],
    ) -> Result<Bytes, GroupFailure> {
        let (hash, number) = decode::<(BlobHash, u32)>(body).map_err(failure)?;
        // The replica replaces the result of a read that meets damage with an error.
        let (sender, result) = oneshot::channel();
        let read = self.reads.read_from_disk(group, move |state, _| {
            sender.send(inspect_chunk(state, &hash, number)).is_ok()
        });
        let _damage = read.await;
        let condition = result.await.map_err(failure)?.map_err(failure)?;
        let status = group.status();
        let members = status
            .voters
            .iter()
            .chain(&status.learners)
            .copied()
            .collect();
        Ok(encode(&Inspection { members, condition }).into())
    }

    /// Returns `None` if the node is unreachable, or has no replica that serves reads.
    async fn inspect_on(
        &self,
        node: NodeId,
        shard: ShardId,
        body: Vec<u8>,
    ) -> Option<(NodeId, Inspection)> {
        let reply = if node == self.routes.connectivity.network.node_id() {
            let group = self.local_replica(shard)?;
            self.serve_inspection(&group, &body).await.ok()?
        } else {
            let request = wire::encode_request(shard, StoreRequestKind::InspectChunk, &body);
            self.call(node, request).await.ok()?
        };
        Some((node, decode::<Inspection>(&reply).ok()?))
    }
}

/// Succeeds if all members fail at the same value. Otherwise they may still repair each other.
fn confirm_loss(inspections: &BTreeMap<u64, Inspection>) -> Result<(), StoreError> {
    let mut conditions = Vec::new();
    for member in inspections
        .values()
        .flat_map(|inspection| &inspection.members)
    {
        let Some(inspection) = inspections.get(member) else {
            return Err(unconfirmed());
        };
        conditions.push(&inspection.condition);
    }
    conditions.dedup();
    match conditions[..] {
        [] => Err(unconfirmed()),
        [ChunkCondition::Damaged(_)] => Ok(()),
        _ => Err(StoreError::Unavailable(
            "the replicas do not agree yet that a message is damaged".to_owned(),
        )),
    }
}

fn unconfirmed() -> StoreError {
    StoreError::Damaged(
        "a message is damaged, and a replica that may have it intact cannot be read: try again \
         when all replicas of the shard work"
            .to_owned(),
    )
}

fn failure(error: impl std::fmt::Display) -> GroupFailure {
    GroupFailure::Internal(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn damaged_at(key: u8) -> Inspection {
        Inspection {
            members: vec![1, 2],
            condition: ChunkCondition::Damaged(vec![key]),
        }
    }

    #[test]
    fn loss_needs_the_same_damage_on_every_member() {
        let confirm = |keys: &[u8]| {
            confirm_loss(
                &(1_u64..)
                    .zip(keys.iter().copied().map(damaged_at))
                    .collect(),
            )
        };
        assert!(confirm(&[7, 7]).is_ok());
        assert!(matches!(confirm(&[7, 8]), Err(StoreError::Unavailable(_))));
        assert!(matches!(confirm(&[7]), Err(StoreError::Damaged(_))));
        assert!(matches!(confirm(&[]), Err(StoreError::Damaged(_))));
    }

    #[test]
    fn inspection_keeps_its_encoding() {
        assert_eq!(StoreRequestKind::InspectChunk as u8, 6);
        assert_eq!(encode(&damaged_at(7)), [2, 1, 2, 1, 1, 7]);
    }
}
