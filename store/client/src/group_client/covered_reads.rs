//! Account queries that need no read barrier, because their session's
//! [`SharedBarrier`] covers them.

use std::sync::Arc;

use mailrook_cluster::{ConsensusGroup, GroupError};
use mailrook_kv::{KvError, decode};
use mailrook_mailbox::{ShardAnswer, ShardQuery, execute_query};
use mailrook_store_api::StoreError;
use mailrook_store_api::call_context::{Leadership, SharedBarrier};
use mailrook_types::{NodeId, ShardId};

use super::{
    AttemptError, CallEffect, GroupClient, answer_shard_query, follower_query::VersionedAnswer,
    internal,
};
use crate::{
    StoreClient,
    group_routes::CallTarget,
    read_offload::is_long_query,
    wire::{self, StoreRequestKind},
};

impl StoreClient {
    /// Sends a query about an account to the shard's leader.
    pub(crate) async fn query_sharing_barrier(
        &self,
        shard: ShardId,
        query: &ShardQuery,
    ) -> Result<ShardAnswer, StoreError> {
        let groups = &self.inner.groups;
        // Chunks are read without a barrier, so they confirm no leader.
        if matches!(query, ShardQuery::Chunks { .. } | ShardQuery::BodyRange { .. }) {
            return groups.shard_query(shard, query).await;
        }
        let barrier = SharedBarrier::current();
        let read = groups.query_shard_leader(shard, query, CallEffect::ConfirmsLeader);
        let (answer, version) = read.await?;
        if let Some(barrier) = barrier {
            barrier.record_read(version);
        }
        Ok(answer)
    }
}

impl GroupClient {
    /// Sends a query to the shard's leader, in the form that takes the fewest round trips.
    pub(super) async fn query_shard_leader(
        &self,
        shard: ShardId,
        query: &ShardQuery,
        effect: CallEffect,
    ) -> Result<VersionedAnswer, StoreError> {
        let attempt = |target: CallTarget, term: Option<u64>| async move {
            match target {
                CallTarget::Local(group) => {
                    let answer = self.answer(&group, query, term.is_some()).await?;
                    Ok(answer.map(|answer| (answer, None)))
                }
                CallTarget::Remote(node) => self.query_node(shard, node, query, term).await,
            }
        };
        let answer = self.retry_until_deadline(shard, effect, attempt).await?;
        answer.map_err(internal)
    }

    async fn query_node(
        &self,
        shard: ShardId,
        node: NodeId,
        query: &ShardQuery,
        covered_term: Option<u64>,
    ) -> Result<Result<VersionedAnswer, KvError>, AttemptError> {
        let answer = match self.encode_follower_query(shard, node, query, covered_term) {
            Some(request) => decode::<VersionedAnswer>(&self.call(node, request).await?),
            None => {
                let request = wire::encode_request(shard, StoreRequestKind::Query, &query.encode());
                let reply = self.call(node, request).await?;
                ShardAnswer::decode(&reply).map(|answer| (answer, None))
            }
        };
        Ok(answer.map_err(|error| KvError::Engine(error.to_string())))
    }

    /// True if this node still leads in `term`, and has applied as much as the sender.
    pub(super) fn is_still_covered(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        term: u64,
        applied_index: u64,
    ) -> bool {
        let own = self.routes.connectivity.network.node_id();
        // A follower may apply an entry before its leader. Its sessions are notified only once, and
        // must then find the change.
        group.leader_and_term() == Some((own, term))
            && group.status().applied_index >= applied_index
    }

    /// Returns the leadership of `target`, if this node's replica knows it as the leader.
    pub(super) fn leadership_of(&self, shard: ShardId, target: &CallTarget) -> Option<Leadership> {
        let (leader, term) = match target {
            CallTarget::Local(group) => group.leader_and_term()?,
            CallTarget::Remote(_) => self.local_replica(shard)?.leader_and_term()?,
        };
        (leader == self.target_node(target)).then_some(Leadership { shard, leader, term })
    }

    async fn answer(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        query: &ShardQuery,
        is_covered: bool,
    ) -> Result<Result<ShardAnswer, KvError>, GroupError> {
        if is_covered {
            let is_long = is_long_query(query);
            match self.reads.query(group, query, is_long, execute_query).await? {
                Ok(answer) if needs_new_barrier(&answer) => {}
                answer => return Ok(answer),
            }
        }
        answer_shard_query(self, group, query).await
    }
}

/// True if the caller compares the answer with the directory, which may be newer than a shared barrier.
pub(super) fn needs_new_barrier(answer: &ShardAnswer) -> bool {
    matches!(answer, ShardAnswer::NoSuchAccount | ShardAnswer::AccountNotHere)
}
