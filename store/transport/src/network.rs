//! Traits and types shared by callers, handlers and networks.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_types::{NodeId, UnexpectedReply};
use thiserror::Error;
use tokio::{
    sync::{broadcast, mpsc},
    time::Instant,
};

use crate::NodeName;

/// Maximum size of a request, reply or stream item: twice the 4 MiB of one Raft log read.
pub const ITEM_BYTES_MAX: usize = 8 << 20;

/// Error text for a request, reply or item that is too long.
pub(crate) fn too_long_message(what: &str, bytes: &Bytes) -> String {
    let len = bytes.len();
    format!("the {what} is too large: {len} bytes, and the limit is {ITEM_BYTES_MAX}")
}

/// Number of items buffered per stream and direction before the sender blocks.
pub const STREAM_ITEMS_MAX: usize = 32;

/// Category of a request. Each class has its own connections, which avoids head-of-line blocking
/// between classes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TrafficClass {
    /// Votes, log entries and heartbeats.
    Consensus,
    /// Requests from front ends to the shards.
    Store,
    /// Membership, placement and status.
    Control,
    /// Snapshots and account moves.
    Bulk,
}

impl TrafficClass {
    /// All classes, in the order of their numbers on the wire.
    pub const ALL: [TrafficClass; 4] =
        [TrafficClass::Consensus, TrafficClass::Store, TrafficClass::Control, TrafficClass::Bulk];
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

/// Error from a call to another node.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NodeCallError {
    /// The request was not sent, because the node is unknown or not connected.
    #[error("{} cannot be reached: {cause}", NodeName(*to))]
    Unreachable {
        /// The node that was called.
        to: NodeId,
        /// Human-readable reason.
        cause: String,
    },
    /// The request was sent, but the connection was lost or the deadline passed. It may have been
    /// executed.
    #[error("no response from {}: {cause}", NodeName(*to))]
    OutcomeUnknown {
        /// The node that was called.
        to: NodeId,
        /// Human-readable reason.
        cause: String,
    },
    /// The handler refused the request, or the request is too large. Retrying does not help.
    #[error("{} refused: {cause}", NodeName(*to))]
    Refused {
        /// The node that was called.
        to: NodeId,
        /// Error message from the handler.
        cause: String,
    },
}

/// Error from a handler of another node's request. Only its text is sent to that node.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NodeRequestError {
    /// The request is malformed, misrouted, or unknown to this version. Retrying does not help.
    #[error("{0}")]
    Invalid(String),
    /// The request is well-formed, but the sender may not make it, or it conflicts with the
    /// cluster's state.
    #[error("{0}")]
    Refused(String),
    /// This node cannot serve the request. A later attempt, or another node, may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl NodeRequestError {
    /// Creates an [`Invalid`](Self::Invalid) error.
    pub fn invalid(cause: impl ToString) -> NodeRequestError {
        NodeRequestError::Invalid(cause.to_string())
    }

    /// Creates a [`Refused`](Self::Refused) error.
    pub fn refused(cause: impl ToString) -> NodeRequestError {
        NodeRequestError::Refused(cause.to_string())
    }

    /// Creates an [`Unavailable`](Self::Unavailable) error.
    pub fn unavailable(cause: impl ToString) -> NodeRequestError {
        NodeRequestError::Unavailable(cause.to_string())
    }
}

/// Error from a call to a service on another node.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PeerCallError {
    /// The node runs an older version that does not support this request.
    #[error("the node runs an older version that does not support this request")]
    UnsupportedRequest,
    /// The service refused the request.
    #[error("{0}")]
    Refused(String),
    /// The node was unreachable, or timed out.
    #[error("{0}")]
    Unreachable(String),
    /// The node is starting or stopping.
    #[error("{0}")]
    NotReady(String),
}

/// Error text of a node that is starting. Errors have no code on the wire, so it must not change.
pub const NODE_STARTING: &str = "this node is still starting; try again";

/// Error text of a node that is stopping. Errors have no code on the wire, so it must not change.
pub const NODE_STOPPING: &str = "this node is stopping";

impl PeerCallError {
    /// Decodes an error text from another node, as [`NotReady`](Self::NotReady) or with `otherwise`.
    pub fn decode(cause: String, otherwise: fn(String) -> PeerCallError) -> PeerCallError {
        match cause.as_str() {
            NODE_STARTING | NODE_STOPPING => PeerCallError::NotReady(cause),
            _ => otherwise(cause),
        }
    }
}

impl From<UnexpectedReply> for PeerCallError {
    fn from(error: UnexpectedReply) -> PeerCallError {
        PeerCallError::Refused(error.to_string())
    }
}

/// State of the link to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// Connected.
    Up,
    /// Not connected, and reconnecting has not succeeded yet.
    Down,
    /// Not connected, and connections are refused, which means that the process has exited.
    Refused,
    /// Connected, but unresponsive: the machine is paused or partitioned.
    Silent,
}

/// Path to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkRoute {
    /// Connected directly.
    Direct,
    /// Connected through the given relay node, because the direct path is down.
    Relayed(NodeId),
    /// The node is running, because the given node can reach it, but it is more than one relay hop
    /// away.
    OutOfRange(NodeId),
    /// Not connected, and not known to be running.
    Unreached,
}

/// Bidirectional stream of items.
///
/// Dropping `outgoing` closes that direction. `incoming` returns `None` when the peer closes its
/// side or the connection is lost; the application protocol must distinguish the two.
#[derive(Debug)]
pub struct NodeChannel {
    /// Items to the peer. Sending blocks while the peer is not receiving.
    pub outgoing: mpsc::Sender<Bytes>,
    /// Items from the peer.
    pub incoming: mpsc::Receiver<Bytes>,
}

/// Transport for requests and streams to the other nodes in the cluster.
pub trait ClusterNetwork: Send + Sync + 'static {
    /// Id of this node.
    fn node_id(&self) -> NodeId;

    /// Sends a request and waits for the reply until `deadline`. Calling the local node is an
    /// error.
    fn call(
        &self,
        to: NodeId,
        class: TrafficClass,
        request: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Bytes, NodeCallError>>;

    /// Opens a stream without waiting for the peer. Items may be lost if the connection breaks.
    fn open_stream(
        &self,
        to: NodeId,
        class: TrafficClass,
        request: Bytes,
    ) -> Result<NodeChannel, NodeCallError>;

    /// Returns the state of the link to a node; [`LinkState::Down`] for an unknown node. In large
    /// clusters, an unresponsive peer is detected quickly only if its state is polled regularly.
    fn link_state(&self, to: NodeId) -> LinkState;

    /// Returns the route to a node. A relayed link is [`LinkState::Up`], and carries the same
    /// traffic as a direct link.
    fn route(&self, to: NodeId) -> LinkRoute {
        match self.link_state(to) {
            LinkState::Up => LinkRoute::Direct,
            _ => LinkRoute::Unreached,
        }
    }

    /// Returns the number of nodes that are [`LinkRoute::OutOfRange`] for the given node: either
    /// this node, or a connected peer according to its last report. `None` if there is no report.
    fn out_of_range_count(&self, _of: NodeId) -> Option<usize> {
        None
    }

    /// Subscribes to link state changes. A subscriber that lags must poll
    /// [`ClusterNetwork::link_state`].
    fn subscribe_links(&self) -> broadcast::Receiver<(NodeId, LinkState)>;
}

/// Handler for the requests of one class.
pub trait NodeRequestHandler: Send + Sync + 'static {
    /// Handles a request. The caller receives an error as [`NodeCallError::Refused`].
    fn handle_request(
        &self,
        from: NodeId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>>;

    /// Serves a stream for as long as this call runs.
    fn handle_stream(
        &self,
        from: NodeId,
        request: Bytes,
        stream: NodeChannel,
    ) -> BoxFuture<'static, ()>;
}

/// One request handler for each traffic class.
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

/// Network for a standalone node. Every call fails.
#[derive(Clone, Copy, Debug)]
pub struct SingleNodeNetwork(
    /// Id of this node.
    pub NodeId,
);

impl SingleNodeNetwork {
    fn unreachable(to: NodeId) -> NodeCallError {
        NodeCallError::Unreachable {
            to,
            cause: "this node is not connected to a cluster: [cluster] listen is not set".into(),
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
        // Drop the sender, because there are never any link changes.
        broadcast::channel(1).1
    }
}
