//! Minimal service that a node with a damaged Raft log runs until no group depends on its replicas.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{DamagedNode, simulation::run_blocking};
use mailrook_store_api::AccountDirectory;
use mailrook_transport::{NodeChannel, NodeRequestError, NodeRequestHandler, RequestHandlers};
use mailrook_types::{NodeId, ShardId};
use tokio::sync::Notify;

use crate::{
    control_service::check_placement,
    node_report::NodeReport,
    wire::{self, ControlRequest},
};

/// Interval between warnings while the node is waiting.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Stands in for [`ControlService`](crate::ControlService) and the Raft handlers while no replica
/// is open.
pub struct RepairService {
    node: Arc<DamagedNode>,
    directory: Arc<dyn AccountDirectory>,
    dropped: Notify,
}

impl RepairService {
    /// Creates the service for a damaged node. `directory` must send its requests to other nodes.
    pub fn new(node: Arc<DamagedNode>, directory: Arc<dyn AccountDirectory>) -> Arc<RepairService> {
        Arc::new(RepairService { node, directory, dropped: Notify::new() })
    }

    /// Handlers for the requests of other nodes.
    pub fn handlers(self: &Arc<Self>) -> RequestHandlers {
        let nothing: Arc<dyn NodeRequestHandler> =
            Arc::new(DamagedNodeHandler(Arc::clone(&self.node)));
        RequestHandlers {
            consensus: Arc::clone(&nothing),
            store: Arc::clone(&nothing),
            control: Arc::new(RepairHandler(Arc::clone(self))),
            bulk: nothing,
        }
    }

    /// Waits until no group depends on this node's replicas.
    pub async fn wait_until_released(&self) {
        tracing::error!(
            cause = self.node.cause(),
            "this node's Raft log is damaged: waiting until no group depends on its replicas, \
             then rebuilding them from the other nodes; its data is left unchanged until then"
        );
        loop {
            let dropped = self.dropped.notified();
            let left: Vec<ShardId> = self.node.replicas().iter().map(|copy| copy.shard).collect();
            if left.is_empty() {
                return;
            }
            if tokio::time::timeout(WARNING_INTERVAL, dropped).await.is_err() {
                tracing::warn!(
                    ?left,
                    cause = self.node.cause(),
                    "some groups still depend on this node's replicas: too few of their other \
                     replicas are reachable"
                );
            }
        }
    }

    async fn handle_request(&self, request: Bytes) -> Result<Bytes, NodeRequestError> {
        match wire::decode_message(&request).map_err(NodeRequestError::invalid)? {
            ControlRequest::Report => Ok(wire::encode_message(&self.report())),
            ControlRequest::ReportWithBackoff(_) => Ok(self.report().encode_with_backoff()),
            ControlRequest::ReportWithUsage(_) => Ok(self.report().encode_with_usage()),
            ControlRequest::DropReplica(shard) | ControlRequest::RemoveReplica(shard, _) => {
                let own = self.node.node_id();
                check_placement(&*self.directory, own, shard, false).await?;
                let node = Arc::clone(&self.node);
                let dropped = run_blocking(move || node.drop_replica(shard)).await;
                let dropped = dropped.map_err(NodeRequestError::unavailable)?;
                dropped.map_err(NodeRequestError::unavailable)?;
                tracing::info!(%shard, "the group no longer needs this node's replica");
                self.dropped.notify_one();
                Ok(wire::encode_message(&()))
            }
            _ => Err(NodeRequestError::unavailable(self.node.cause())),
        }
    }

    fn report(&self) -> NodeReport {
        NodeReport {
            disk_full: false,
            disk_free_bytes: self.node.disk_free_bytes(),
            disk_usage: None,
            groups: self.node.replicas(),
            health: None,
            repairs: Vec::new(),
        }
    }
}

struct RepairHandler(Arc<RepairService>);

impl NodeRequestHandler for RepairHandler {
    fn handle_request(
        &self,
        _from: NodeId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        let service = Arc::clone(&self.0);
        async move { service.handle_request(request).await }.boxed()
    }

    fn handle_stream(
        &self,
        _from: NodeId,
        _request: Bytes,
        _stream: NodeChannel,
    ) -> BoxFuture<'static, ()> {
        // This traffic class has no valid streams here, so close the stream immediately.
        async {}.boxed()
    }
}

/// Refuses every request with the cause of the damage.
struct DamagedNodeHandler(Arc<DamagedNode>);

impl NodeRequestHandler for DamagedNodeHandler {
    fn handle_request(
        &self,
        _from: NodeId,
        _request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        let error = NodeRequestError::unavailable(self.0.cause());
        async move { Err(error) }.boxed()
    }

    fn handle_stream(
        &self,
        _from: NodeId,
        _request: Bytes,
        _stream: NodeChannel,
    ) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }
}
