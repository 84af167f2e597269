//! Account queries that need no read barrier, because their session's
//! [`SharedBarrier`](mailrook_store_api::SharedBarrier) covers them.
//!
//! Body of a [`StoreRequestKind::CoveredQuery`]:
//!
//! ```text
//! 0    term            u64, little-endian: the leader's term at the earlier barrier
//! 8    applied index   u64, little-endian: of the sender's replica
//! 16   query
//! ```

use std::sync::Arc;

use bytes::{Buf, Bytes};
use mailrook_cluster::{ConsensusGroup, GroupError};
use mailrook_kv::KvError;
use mailrook_mailbox::{ShardAnswer, ShardQuery, execute_query};
use mailrook_store_api::{Leadership, StoreError};
use mailrook_types::{Feature, ShardId};

use super::{CallEffect, GroupClient, answer_shard_query, internal};
use crate::{
    StoreClient,
    group_routes::CallTarget,
    read_offload::is_long_query,
    wire::{self, GroupFailure, StoreRequestKind},
};

/// Length of the term and the applied index.
const HEAD_BYTES: usize = 16;

impl StoreClient {
    /// Sends a query about an account to the shard's leader.
    pub(crate) async fn query_sharing_barrier(
        &self,
        shard: ShardId,
        query: &ShardQuery,
    ) -> Result<ShardAnswer, StoreError> {
        let groups = &self.inner.groups;
        // Chunks are read without a barrier, so they confirm no leader.
        if matches!(query, ShardQuery::Chunks { .. }) {
            return groups.shard_query(shard, query).await;
        }
        let attempt = |target: CallTarget, term: Option<u64>| async move {
            match target {
                CallTarget::Local(group) => {
                    Ok(groups.answer(&group, query, term.is_some()).await?)
                }
                CallTarget::Remote(node) => {
                    let term = term.filter(|_| self.has_reached(Feature::CoveredQueries));
                    let request = groups.encode_query(shard, query, term);
                    let answer = ShardAnswer::decode(&groups.call(node, request).await?);
                    Ok(answer.map_err(|error| KvError::Engine(error.to_string())))
                }
            }
        };
        let answer = groups
            .retry_until_deadline(shard, CallEffect::ConfirmsLeader, attempt)
            .await?;
        answer.map_err(internal)
    }
}

impl GroupClient {
    /// Answers a [`StoreRequestKind::CoveredQuery`], after a barrier unless it is still covered.
    pub(crate) async fn serve_covered_query(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        mut body: Bytes,
    ) -> Result<Bytes, GroupFailure> {
        if body.len() < HEAD_BYTES {
            return Err(failure("truncated query"));
        }
        let (term, applied_index) = (body.get_u64_le(), body.get_u64_le());
        let query = ShardQuery::decode(&body).map_err(failure)?;
        let own = self.routes.connectivity.network.node_id();
        // A follower may apply an entry before its leader. Its sessions are notified only once, and
        // must then find the change.
        let is_covered = group.leader_and_term() == Some((own, term))
            && group.status().applied_index >= applied_index;
        let answer = self.answer(group, &query, is_covered).await?;
        Ok(answer.map_err(failure)?.encode().into())
    }

    /// Returns the leadership of `target`, if this node's replica knows it as the leader.
    pub(super) fn leadership_of(&self, shard: ShardId, target: &CallTarget) -> Option<Leadership> {
        let (leader, term) = match target {
            CallTarget::Local(group) => group.leader_and_term()?,
            CallTarget::Remote(_) => self.local_replica(shard)?.leader_and_term()?,
        };
        (leader == self.target_node(target)).then_some(Leadership {
            shard,
            leader,
            term,
        })
    }

    fn encode_query(&self, shard: ShardId, query: &ShardQuery, covered_term: Option<u64>) -> Bytes {
        let query = query.encode();
        if let Some(term) = covered_term
            && let Some(replica) = self.local_replica(shard)
        {
            let head = [term, replica.status().applied_index].map(u64::to_le_bytes);
            let body = [head.as_flattened(), query.as_slice()].concat();
            return wire::encode_request(shard, StoreRequestKind::CoveredQuery, &body);
        }
        wire::encode_request(shard, StoreRequestKind::Query, &query)
    }

    async fn answer(
        &self,
        group: &Arc<dyn ConsensusGroup>,
        query: &ShardQuery,
        is_covered: bool,
    ) -> Result<Result<ShardAnswer, KvError>, GroupError> {
        if is_covered {
            let is_long = is_long_query(query);
            match self
                .reads
                .query(group, query, is_long, execute_query)
                .await?
            {
                // The caller compares these with the directory, which may be newer than the barrier.
                Ok(ShardAnswer::NoSuchAccount | ShardAnswer::AccountNotHere) => {}
                answer => return Ok(answer),
            }
        }
        answer_shard_query(self, group, query).await
    }
}

fn failure(error: impl ToString) -> GroupFailure {
    GroupFailure::Internal(error.to_string())
}
