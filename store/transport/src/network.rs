//! Traits and types shared by callers, handlers and networks.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_types::NodeId;
use thiserror::Error;
use tokio::{
    sync::{broadcast, mpsc},
    time::Instant,
};

use crate::NodeName;

/// Longest request, reply or stream item: two log reads of 4 MiB each.
pub const ITEM_BYTES_MAX: usize = 8 << 20;

/// Error text for a request, reply or item that is too long.
pub(crate) fn too_long_message(what: &str, bytes: &Bytes) -> String {
    let len = bytes.len();
    format!("the {what} has {len} bytes, more than the {ITEM_BYTES_MAX} that can be sent at once")
}

/// Items of one stream and direction that may be buffered. The sender then waits.
pub const STREAM_ITEMS_MAX: usize = 32;

/// Purpose of a request. Each class has its own connections, so that no class waits for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TrafficClass {
    /// Votes, log entries and heartbeats.
    Consensus,
    /// Front ends' calls to the shards.
    Store,
    /// Membership, placement and status.
    Control,
    /// Snapshots and account moves.
    Bulk,
}

impl TrafficClass {
    /// All classes, in the order of their numbers on the wire.
    pub const ALL: [TrafficClass; 4] = [
        TrafficClass::Consensus,
        TrafficClass::Store,
        TrafficClass::Control,
        TrafficClass::Bulk,
    ];
}

impl fmt::Display for TrafficClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TrafficClass::Consensus => "consensus",
            TrafficClass::Store => "store",
            TrafficClass::Control => "control",
            TrafficClass::Bulk => "bulk",
        })
    }
}

/// Reason why a call has no reply.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NodeCallError {
    /// The request was not sent, because the node is unknown or not connected.
    #[error("{} cannot be reached: {cause}", NodeName(*to))]
    Unreachable {
        /// Called node.
        to: NodeId,
        /// Reason for the operator.
        cause: String,
    },
    /// The request was sent, but the connection broke or the deadline passed. It may have been carried out.
    #[error("no answer from {}: {cause}", NodeName(*to))]
    OutcomeUnknown {
        /// Called node.
        to: NodeId,
        /// Reason for the operator.
        cause: String,
    },
    /// The handler refused the request, or it is too long. Repeating it does not help.
    #[error("{} refused: {cause}", NodeName(*to))]
    Refused {
        /// Called node.
        to: NodeId,
        /// Error text of the handler.
        cause: String,
    },
}

/// State of the link to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// Connected.
    Up,
    /// Not connected, and no new connection could be made yet.
    Down,
    /// Not connected, and the address refuses connections: the process has ended.
    Refused,
    /// Connected, but nothing is received: the machine is paused or cut off.
    Silent,
}

/// Path to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkRoute {
    /// Connected directly.
    Direct,
    /// Connected through this node, because the direct path is broken.
    Relayed(NodeId),
    /// Running, as this node reaches it, but more than one relay away.
    OutOfRange(NodeId),
    /// Not connected, and not known to be running.
    Unreached,
}

/// Stream of items in both directions.
///
/// Dropping `outgoing` ends that direction. `incoming` returns `None` when the other side ends it or the
/// connection breaks; the items themselves must tell the two apart.
#[derive(Debug)]
pub struct NodeChannel {
    /// Items to the other side. Sending waits while the other side does not receive.
    pub outgoing: mpsc::Sender<Bytes>,
    /// Items from the other side.
    pub incoming: mpsc::Receiver<Bytes>,
}

/// Network that reaches the other nodes of the cluster.
pub trait ClusterNetwork: Send + Sync + 'static {
    /// Id of this node.
    fn node_id(&self) -> NodeId;

    /// Sends a request and waits for the reply until `deadline`. Calling the own node is an error.
    fn call(
        &self,
        to: NodeId,
        class: TrafficClass,
        request: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Bytes, NodeCallError>>;

    /// Opens a stream without waiting for the other side. Items may be lost with the connection.
    fn open_stream(
        &self,
        to: NodeId,
        class: TrafficClass,
        request: Bytes,
    ) -> Result<NodeChannel, NodeCallError>;

    /// State of the link to a node; [`LinkState::Down`] for an unknown one. In large clusters, silence is noticed soon
    /// only where somebody asks again and again.
    fn link_state(&self, to: NodeId) -> LinkState;

    /// Path to a node. A relayed link is [`LinkState::Up`], and carries everything that a direct one does.
    fn route(&self, to: NodeId) -> LinkRoute {
        match self.link_state(to) {
            LinkState::Up => LinkRoute::Direct,
            _ => LinkRoute::Unreached,
        }
    }

    /// Number of nodes that are [`LinkRoute::OutOfRange`] for this node itself, or for a connected one by its last
    /// report; `None` if there is no report.
    fn out_of_range_count(&self, _of: NodeId) -> Option<usize> {
        None
    }

    /// Subscribes to link changes. A subscriber that lags behind asks [`ClusterNetwork::link_state`].
    fn subscribe_links(&self) -> broadcast::Receiver<(NodeId, LinkState)>;
}

/// Handler for the requests of one class.
pub trait NodeRequestHandler: Send + Sync + 'static {
    /// Answers a request. The caller gets the error's text.
    fn handle_request(
        &self,
        from: NodeId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>>;

    /// Serves a stream until the future ends.
    fn handle_stream(
        &self,
        from: NodeId,
        request: Bytes,
        stream: NodeChannel,
    ) -> BoxFuture<'static, ()>;
}

/// Handlers of all classes.
#[derive(Clone)]
pub struct RequestHandlers {
    /// Handler for [`TrafficClass::Consensus`].
    pub consensus: Arc<dyn NodeRequestHandler>,
    /// Handler for [`TrafficClass::Store`].
    pub store: Arc<dyn NodeRequestHandler>,
    /// Handler for [`TrafficClass::Control`].
    pub control: Arc<dyn NodeRequestHandler>,
    /// Handler for [`TrafficClass::Bulk`].
    pub bulk: Arc<dyn NodeRequestHandler>,
}

impl RequestHandlers {
    /// Handler for a class.
    pub fn for_class(&self, class: TrafficClass) -> &Arc<dyn NodeRequestHandler> {
        match class {
            TrafficClass::Consensus => &self.consensus,
            TrafficClass::Store => &self.store,
            TrafficClass::Control => &self.control,
            TrafficClass::Bulk => &self.bulk,
        }
    }
}

/// Network of a cluster with a single node. Every call fails.
#[derive(Clone, Copy, Debug)]
pub struct SingleNodeNetwork(
    /// Id of this node.
    pub NodeId,
);

impl SingleNodeNetwork {
    fn unreachable(to: NodeId) -> NodeCallError {
        NodeCallError::Unreachable {
            to,
            cause: "this node is not connected to others: [cluster] listen is not set".into(),
        }
    }
}

impl ClusterNetwork for SingleNodeNetwork {
    fn node_id(&self) -> NodeId {
        self.0
    }

    fn call(
        &self,
        to: NodeId,
        _class: TrafficClass,
        _request: Bytes,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Bytes, NodeCallError>> {
        Box::pin(async move { Err(SingleNodeNetwork::unreachable(to)) })
    }

    fn open_stream(
        &self,
        to: NodeId,
        _class: TrafficClass,
        _request: Bytes,
    ) -> Result<NodeChannel, NodeCallError> {
        Err(SingleNodeNetwork::unreachable(to))
    }

    fn link_state(&self, _to: NodeId) -> LinkState {
        LinkState::Down
    }

    fn subscribe_links(&self) -> broadcast::Receiver<(NodeId, LinkState)> {
        // The sender is dropped: there are never any changes.
        broadcast::channel(1).1
    }
}
