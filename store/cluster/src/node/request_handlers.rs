//! Handlers for Raft and snapshot requests from other nodes.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_transport::{NodeChannel, NodeRequestError, NodeRequestHandler};
use mailrook_types::{NodeId, ShardId};

use super::{
    Node, NodeInner,
    health_probe::PROBE_SHARD,
    leader_reports::{self, LeaderReport},
};
use crate::group::raft::{
    RaftGroup, TableCondition, catch_up,
    wire::{self, RaftRequest, RaftResponse},
};

/// Handler for [`TrafficClass::Consensus`](mailrook_transport::TrafficClass::Consensus).
struct ConsensusRequestHandler(Weak<NodeInner>);

/// Handler for [`TrafficClass::Bulk`](mailrook_transport::TrafficClass::Bulk).
struct SnapshotRequestHandler(Weak<NodeInner>);

impl Node {
    /// Handler for the other nodes' Raft requests.
    pub fn consensus_handler(&self) -> Arc<dyn NodeRequestHandler> {
        Arc::new(ConsensusRequestHandler(Arc::downgrade(&self.inner)))
    }

    /// Returns the handler for incoming snapshot transfers.
    pub fn bulk_handler(&self) -> Arc<dyn NodeRequestHandler> {
        Arc::new(SnapshotRequestHandler(Arc::downgrade(&self.inner)))
    }
}

/// Finds the group of a stream. A stream may last for hours, so it must not keep the node open.
fn stream_group(node: &Weak<NodeInner>, request: Bytes) -> Option<Arc<RaftGroup>> {
    let (shard, _) = wire::split_shard(request).ok()?;
    node.upgrade()?.group(shard)
}

impl NodeRequestHandler for ConsensusRequestHandler {
    fn handle_request(
        &self,
        from: NodeId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        let inner = self.0.upgrade();
        async move {
            let inner =
                inner.ok_or_else(|| NodeRequestError::unavailable("the node has shut down"))?;
            if leader_reports::is_leader_report(&request) {
                let report = LeaderReport::decode(&request)?;
                inner.receive_leader_report(from, report);
                return Ok(Bytes::new());
            }
            let (shard, body) = wire::split_shard(request)?;
            if shard == PROBE_SHARD {
                return Ok(inner.answer_health_probe(from));
            }
            let request = wire::decode_request(&body)?.0;
            if let RaftRequest::ConfirmTerms(votes) = request {
                let results = (votes.into_iter())
                    .map(|(shard, vote)| inner.group(ShardId(shard))?.confirm_term(from, vote));
                return Ok(wire::encode_response(&RaftResponse::TermsConfirmed(results.collect())));
            }
            let group = inner.group(shard).ok_or_else(|| {
                NodeRequestError::Unavailable(format!("this node has no replica of group {shard}"))
            })?;
            let response = match request {
                RaftRequest::CanLead => RaftResponse::CanLead(
                    inner.can_take_over(&group) && inner.reaches_majority(&group),
                ),
                RaftRequest::TableCondition => {
                    let can_lead =
                        inner.can_lead() && group.may_lead() && inner.reaches_majority(&group);
                    RaftResponse::TableCondition(match can_lead {
                        true => group.table_condition(),
                        false => TableCondition::Unusable,
                    })
                }
                RaftRequest::SendState => RaftResponse::SendingState(group.send_state(from)),
                _ => return group.handle_request(from, body).await,
            };
            Ok(wire::encode_response(&response))
        }
        .boxed()
    }

    fn handle_stream(
        &self,
        from: NodeId,
        request: Bytes,
        stream: NodeChannel,
    ) -> BoxFuture<'static, ()> {
        let group = stream_group(&self.0, request);
        async move {
            if let Some(group) = group {
                group.receive_entries(from, stream).await;
            }
        }
        .boxed()
    }
}

impl NodeRequestHandler for SnapshotRequestHandler {
    fn handle_request(
        &self,
        _from: NodeId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        let reply = match request == catch_up::PROBE {
            true => Ok(Bytes::from_static(&[catch_up::VERSION])),
            false => Err(NodeRequestError::invalid("snapshots come as streams")),
        };
        async { reply }.boxed()
    }

    fn handle_stream(
        &self,
        from: NodeId,
        request: Bytes,
        stream: NodeChannel,
    ) -> BoxFuture<'static, ()> {
        let group = stream_group(&self.0, request);
        async move {
            if let Some(group) = group {
                group.receive_differences(from, stream).await;
            }
        }
        .boxed()
    }
}
