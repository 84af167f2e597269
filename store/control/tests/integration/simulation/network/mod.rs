//! Network between the hosts: messages are delayed, connections break, and are cut in one direction or both.
//!
//! Each pair of nodes has one connection. A stream keeps its order; everything else may overtake. Messages on a cut
//! connection wait, as in TCP, and after a while both sides find the link silent. A stopped node refuses connections.
//! Every delivered message goes into a trace, by which two runs are compared.

mod carry;
mod latency;
mod links;
mod relays;
mod streams;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_transport::{
    ClusterNetwork, HandshakePolicy, LinkRoute, LinkState, NodeCallError, NodeChannel,
    NodeRequestError, RequestHandlers, TrafficClass,
};
use mailrook_types::NodeId;
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{broadcast, oneshot},
    time::Instant,
};

use crate::simulation::chance::Chance;
use relays::{REPORTED_AFTER_MS, Relay};
use streams::Stream;

/// Link changes that a subscriber may lag behind.
const LINK_EVENTS_MAX: usize = 64;

/// Simulated network. Clones share everything.
#[derive(Clone)]
pub struct SimNet {
    inner: Arc<Mutex<Inner>>,
}

/// Started node.
struct Present {
    handlers: RequestHandlers,
    /// `None` for the host of the clients, which is no node.
    introduce: Option<Arc<dyn HandshakePolicy>>,
    handle: Handle,
}

/// Call that waits for its answer.
struct Waiting {
    from: NodeId,
    to: NodeId,
    told: oneshot::Sender<Result<Bytes, NodeCallError>>,
}

struct Inner {
    now_ms: u64,
    /// Minimum delay of a message.
    latency_min_ms: u64,
    /// Added round-trip time of each pair.
    latencies_ms: BTreeMap<(NodeId, NodeId), u64>,
    chance: Chance,
    nodes: BTreeMap<NodeId, Present>,
    /// Link changes, as each node sees them.
    events: BTreeMap<NodeId, broadcast::Sender<(NodeId, LinkState)>>,
    links: BTreeMap<(NodeId, NodeId), LinkState>,
    /// Start of the silence on each link without messages.
    blocked: BTreeMap<(NodeId, NodeId), u64>,
    next_ping_ms: u64,
    /// Number of the last ping per direction.
    pinged: BTreeMap<(NodeId, NodeId), u64>,
    cut: BTreeSet<(NodeId, NodeId)>,
    is_relaying: bool,
    /// Relays of pairs whose link is cut.
    relays: BTreeMap<(NodeId, NodeId), Relay>,
    paused: BTreeSet<NodeId>,
    /// Pairs in which the first node rejects the second.
    refused: BTreeSet<(NodeId, NodeId)>,
    /// Number of each pair's connections so far; messages on earlier ones are lost.
    connections: BTreeMap<(NodeId, NodeId), u64>,
    /// Messages by time of arrival and order of sending.
    queue: BTreeMap<(u64, u64), Packet>,
    /// Messages on cut connections, in order.
    held: Vec<Packet>,
    next: u64,
    calls: BTreeMap<u64, Waiting>,
    streams: BTreeMap<u64, Stream>,
    trace: blake3::Hasher,
    arrived: u64,
    traffic: Traffic,
}

/// Messages between nodes and their bytes, without pings.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub messages: u64,
    pub bytes: u64,
}

/// Content of a connection.
struct Packet {
    from: NodeId,
    to: NodeId,
    connection: u64,
    what: What,
}

enum What {
    Request(u64, TrafficClass, Bytes),
    Reply(u64, Result<Bytes, NodeRequestError>),
    Open(u64, TrafficClass, Bytes),
    Item(u64, Bytes),
    /// The sender has sent everything.
    End(u64),
    /// The sender accepts nothing more.
    Stop(u64),
    /// Number of the ping, introduction and start of the sender.
    Ping(u64, Bytes, Bytes),
    /// Sent by nobody: the receiver notices a change of its link to the sender.
    Notice(LinkState),
}

/// Key of a pair, regardless of the order.
fn pair(one: NodeId, other: NodeId) -> (NodeId, NodeId) {
    (one.min(other), one.max(other))
}

impl SimNet {
    /// Network without nodes and with this minimum delay.
    pub fn new(latency_min_ms: u64, chance: Chance) -> SimNet {
        SimNet {
            inner: Arc::new(Mutex::new(Inner {
                now_ms: 0,
                latency_min_ms,
                latencies_ms: BTreeMap::new(),
                chance,
                nodes: BTreeMap::new(),
                events: BTreeMap::new(),
                links: BTreeMap::new(),
                blocked: BTreeMap::new(),
                next_ping_ms: 0,
                pinged: BTreeMap::new(),
                cut: BTreeSet::new(),
                is_relaying: false,
                relays: BTreeMap::new(),
                paused: BTreeSet::new(),
                refused: BTreeSet::new(),
                connections: BTreeMap::new(),
                queue: BTreeMap::new(),
                held: Vec::new(),
                next: 0,
                calls: BTreeMap::new(),
                streams: BTreeMap::new(),
                trace: blake3::Hasher::new(),
                arrived: 0,
                traffic: Traffic::default(),
            })),
        }
    }

    /// The network as `node` sees it.
    pub fn network(&self, node: NodeId) -> Arc<SimNetwork> {
        let mut inner = self.inner.lock();
        let events = || broadcast::Sender::new(LINK_EVENTS_MAX);
        inner.events.entry(node).or_insert_with(events);
        Arc::new(SimNetwork { node, net: self.clone() })
    }

    /// Digest and number of all messages delivered so far.
    pub fn trace(&self) -> (String, u64) {
        let inner = self.inner.lock();
        (inner.trace.finalize().to_hex().to_string(), inner.arrived)
    }

    /// All traffic so far.
    pub fn traffic(&self) -> Traffic {
        self.inner.lock().traffic
    }
}

/// Access of one node to the network.
pub struct SimNetwork {
    node: NodeId,
    net: SimNet,
}

impl SimNetwork {
    fn unreachable(&self, to: NodeId) -> Option<NodeCallError> {
        let refused =
            self.link_state(to) != LinkState::Up && self.link_state(to) != LinkState::Silent;
        refused.then(|| NodeCallError::Unreachable { to, cause: "nobody listens there".into() })
    }
}

impl ClusterNetwork for SimNetwork {
    fn node_id(&self) -> NodeId {
        self.node
    }

    fn call(
        &self,
        to: NodeId,
        class: TrafficClass,
        request: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Bytes, NodeCallError>> {
        if let Some(error) = self.unreachable(to) {
            return async move { Err(error) }.boxed();
        }
        let (told, answered) = oneshot::channel();
        {
            let mut inner = self.net.inner.lock();
            let call = inner.number();
            let from = self.node;
            inner.calls.insert(call, Waiting { from, to, told });
            inner.send(from, to, What::Request(call, class, request));
        }
        async move {
            let lost = |cause: &str| NodeCallError::OutcomeUnknown { to, cause: cause.into() };
            match tokio::time::timeout_at(deadline, answered).await {
                Ok(Ok(answer)) => answer,
                Ok(Err(_)) => Err(lost("the connection broke")),
                Err(_) => Err(lost("the time is over")),
            }
        }
        .boxed()
    }

    fn open_stream(
        &self,
        to: NodeId,
        class: TrafficClass,
        request: Bytes,
    ) -> Result<NodeChannel, NodeCallError> {
        match self.unreachable(to) {
            Some(error) => Err(error),
            None => Ok(self.net.open(self.node, to, class, request)),
        }
    }

    fn link_state(&self, to: NodeId) -> LinkState {
        let inner = self.net.inner.lock();
        let link = inner.links.get(&(self.node, to));
        link.copied().unwrap_or(LinkState::Down)
    }

    fn route(&self, to: NodeId) -> LinkRoute {
        self.net.inner.lock().route(self.node, to, REPORTED_AFTER_MS)
    }

    fn out_of_range_count(&self, of: NodeId) -> Option<usize> {
        self.net.inner.lock().out_of_range_count(self.node, of)
    }

    fn subscribe_links(&self) -> broadcast::Receiver<(NodeId, LinkState)> {
        let inner = self.net.inner.lock();
        match inner.events.get(&self.node) {
            Some(events) => events.subscribe(),
            // Added when this value was made.
            None => broadcast::channel(1).1,
        }
    }
}
