//! Service for the front ends of other nodes: access to the groups that this node leads.

use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::ConsensusGroup;
use mailrook_kv::{decode, encode};
use mailrook_mailbox::ShardQuery;
use mailrook_meta::MetaQuery;
use mailrook_transport::{NodeChannel, NodeRequestError, NodeRequestHandler};
use mailrook_types::{NodeId, ShardId};

use crate::{
    StoreClient,
    change_stream::serve_changes,
    group_client::{answer_meta_query, answer_shard_query},
    wire::{BUSY_PROBE, GroupFailure, StoreRequestKind, decode_request, encode_reply},
};

struct StoreHandler(StoreClient);

impl StoreClient {
    /// Handler for requests of [`TrafficClass::Store`](mailrook_transport::TrafficClass::Store).
    pub fn handler(&self) -> Arc<dyn NodeRequestHandler> {
        Arc::new(StoreHandler(self.clone()))
    }

    async fn handle_request(&self, from: NodeId, request: Bytes) -> Result<Bytes, GroupFailure> {
        let (shard, kind, body) = decode_request(request)?;
        let Some(group) = self.inner.groups.local_replica(shard) else {
            if kind == StoreRequestKind::Lease {
                return self.handle_lease_request(None, &body).await;
            }
            // Report another node as leader, if one is known. Never report this node, or the caller
            // would just retry here.
            let leader = self.inner.groups.remote_leader(shard).map(|node| node.0);
            return Err(GroupFailure::NotLeader { leader });
        };
        if shard != ShardId::META {
            self.inner.loads.record_peer_request();
        }
        match kind {
            StoreRequestKind::Propose => Ok(group.propose(body).await?),
            StoreRequestKind::Time if body == BUSY_PROBE => match group.is_busy() {
                true => Ok(body),
                false => Ok(Bytes::new()),
            },
            StoreRequestKind::Time if !body.is_empty() => {
                self.inner.groups.serve_upload_check(shard, &body)
            }
            StoreRequestKind::Time => {
                group.read_barrier().await?;
                let time_ms = self.inner.groups.reads.read(&group, |_, time_ms| time_ms).await?;
                Ok(encode(&time_ms).into())
            }
            StoreRequestKind::Query if shard == ShardId::META => {
                let query = MetaQuery::decode(&body).map_err(GroupFailure::internal)?;
                let answer = answer_meta_query(&self.inner.groups, &group, &query).await?;
                Ok(answer.map_err(GroupFailure::internal)?.encode().into())
            }
            StoreRequestKind::Query | StoreRequestKind::CoveredQuery => {
                let head_bytes = if kind == StoreRequestKind::Query { 0 } else { 16 };
                let query = ShardQuery::decode(body.get(head_bytes..).unwrap_or_default())
                    .map_err(GroupFailure::internal)?;
                if matches!(query, ShardQuery::Chunks { .. } | ShardQuery::BodyRange { .. }) {
                    self.count_body_read();
                }
                let answer = answer_shard_query(&self.inner.groups, &group, &query).await?;
                Ok(answer.map_err(GroupFailure::internal)?.encode().into())
            }
            StoreRequestKind::ProposeAndRead => {
                self.inner.groups.serve_readback(&group, &body).await
            }
            StoreRequestKind::FollowerQuery => {
                self.inner.groups.serve_follower_query(&group, from, &body).await
            }
            StoreRequestKind::NoOpCheck => {
                self.inner.groups.serve_no_op_check(&group, from, &body).await
            }
            StoreRequestKind::WordLookup => Box::pin(self.serve_word_lookup(shard, &body)).await,
            StoreRequestKind::InspectChunk => {
                self.inner.groups.serve_inspection(&group, &body).await
            }
            StoreRequestKind::Watch => Err(GroupFailure::Internal(
                "a change subscription must be sent as a stream request".into(),
            )),
            StoreRequestKind::Lease => self.handle_lease_request(Some(group), &body).await,
        }
    }

    async fn handle_lease_request(
        &self,
        group: Option<Arc<dyn ConsensusGroup>>,
        body: &[u8],
    ) -> Result<Bytes, GroupFailure> {
        let request = decode(body).map_err(GroupFailure::internal)?;
        let answer = self.serve_lease_request(group, &request).await?;
        Ok(encode(&answer.map_err(GroupFailure::internal)?).into())
    }
}

impl NodeRequestHandler for StoreHandler {
    fn handle_request(
        &self,
        from: NodeId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        let client = self.0.clone();
        async move { Ok(encode_reply(client.handle_request(from, request).await)) }.boxed()
    }

    fn handle_stream(
        &self,
        _from: NodeId,
        request: Bytes,
        stream: NodeChannel,
    ) -> BoxFuture<'static, ()> {
        let client = self.0.clone();
        async move {
            if let Ok((shard, StoreRequestKind::Watch, body)) = decode_request(request)
                && let Some(group) = client.inner.groups.local_replica(shard)
            {
                serve_changes(&*group, &body, stream).await;
            }
        }
        .boxed()
    }
}
