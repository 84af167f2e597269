//! In-process network for tests. A cut link silently drops traffic, and a stopped node refuses
//! calls. Size limits match the real network.
//!
//! *Architecture Invariant:* this crate knows no sockets, and the server does not link it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_transport::{
    ClusterNetwork, ITEM_BYTES_MAX, LinkState, NodeCallError, NodeChannel, NodeRequestError,
    RequestHandlers, STREAM_ITEMS_MAX, TrafficClass,
};
use mailrook_types::NodeId;
use parking_lot::Mutex;
use tokio::{
    sync::{broadcast, mpsc, watch},
    time::Instant,
};

/// Number of link events buffered for a slow subscriber.
const LINK_EVENTS_MAX: usize = 64;

/// Hub that connects [`MemoryNetwork`]s. Clones share their state.
#[derive(Clone)]
pub struct MemoryNetworkHub {
    hub: Arc<HubState>,
}

struct HubState {
    nodes: Mutex<BTreeMap<NodeId, HubNode>>,
    /// Cut links, each in one direction.
    cut_links: Mutex<BTreeSet<(NodeId, NodeId)>>,
    /// Incremented when a node or a link changes.
    changed: watch::Sender<u64>,
}

struct HubNode {
    /// The node's request handlers; `None` while the node is stopped.
    handlers: Option<RequestHandlers>,
    /// Number of times that the node has been started.
    incarnation: u64,
    links: broadcast::Sender<(NodeId, LinkState)>,
}

impl Default for MemoryNetworkHub {
    fn default() -> MemoryNetworkHub {
        MemoryNetworkHub {
            hub: Arc::new(HubState {
                nodes: Mutex::default(),
                cut_links: Mutex::default(),
                changed: watch::channel(0).0,
            }),
        }
    }
}

impl MemoryNetworkHub {
    /// Network as seen from `node`.
    pub fn network_of(&self, node: NodeId) -> MemoryNetwork {
        let links = broadcast::Sender::new(LINK_EVENTS_MAX);
        let hub_node = HubNode { handlers: None, incarnation: 0, links };
        self.hub.nodes.lock().entry(node).or_insert(hub_node);
        MemoryNetwork { node, hub: self.clone() }
    }

    /// Starts `node`, with `handlers` serving its requests.
    pub fn start_node(&self, node: NodeId, handlers: RequestHandlers) {
        if let Some(hub_node) = self.hub.nodes.lock().get_mut(&node) {
            hub_node.handlers = Some(handlers);
            hub_node.incarnation += 1;
        }
        self.publish_link(node, LinkState::Up);
    }

    /// Stops `node`, as if its process had exited.
    pub fn stop_node(&self, node: NodeId) {
        if let Some(hub_node) = self.hub.nodes.lock().get_mut(&node) {
            hub_node.handlers = None;
        }
        self.publish_link(node, LinkState::Refused);
    }

    /// Silently drops all traffic from `from` to `to`.
    pub fn cut_link(&self, from: NodeId, to: NodeId) {
        self.hub.cut_links.lock().insert((from, to));
        self.notify_changed();
    }

    /// Repairs a link that [`MemoryNetworkHub::cut_link`] cut.
    pub fn heal_link(&self, from: NodeId, to: NodeId) {
        self.hub.cut_links.lock().remove(&(from, to));
        self.notify_changed();
    }

    fn notify_changed(&self) {
        self.hub.changed.send_modify(|changes| *changes += 1);
    }

    fn publish_link(&self, node: NodeId, link: LinkState) {
        self.notify_changed();
        for (other, hub_node) in &*self.hub.nodes.lock() {
            if *other != node {
                // An error means that there is no subscriber.
                let _ = hub_node.links.send((node, link));
            }
        }
    }

    fn is_link_open(&self, from: NodeId, to: NodeId) -> bool {
        !self.hub.cut_links.lock().contains(&(from, to))
    }

    /// Returns a running node's handlers, and the number of times that it has been started.
    fn node_handlers(&self, node: NodeId) -> Option<(RequestHandlers, u64)> {
        let nodes = self.hub.nodes.lock();
        let hub_node = nodes.get(&node)?;
        Some((hub_node.handlers.clone()?, hub_node.incarnation))
    }

    fn is_running(&self, node: NodeId, start: u64) -> bool {
        self.node_handlers(node).is_some_and(|(_, now)| now == start)
    }

    /// Waits until the link is open. Returns false if the serving node is stopped first.
    async fn wait_until_open(&self, from: NodeId, to: NodeId, target: (NodeId, u64)) -> bool {
        let mut changed = self.hub.changed.subscribe();
        loop {
            if !self.is_running(target.0, target.1) {
                return false;
            }
            if self.is_link_open(from, to) {
                return true;
            }
            if changed.changed().await.is_err() {
                return false;
            }
        }
    }

    async fn wait_until_stopped(&self, node: NodeId, start: u64) {
        let mut changed = self.hub.changed.subscribe();
        while self.is_running(node, start) {
            if changed.changed().await.is_err() {
                return;
            }
        }
    }

    /// Forwards items while the serving node runs.
    async fn forward_items(
        self,
        link: (NodeId, NodeId),
        target: (NodeId, u64),
        mut from: mpsc::Receiver<Bytes>,
        to: mpsc::Sender<Bytes>,
    ) {
        loop {
            let item = tokio::select! {
                item = from.recv() => item,
                () = to.closed() => None,
            };
            let Some(item) = item.filter(|item| item.len() <= ITEM_BYTES_MAX) else {
                return;
            };
            if !self.wait_until_open(link.0, link.1, target).await || to.send(item).await.is_err() {
                return;
            }
        }
    }
}

/// Network of one node on a [`MemoryNetworkHub`].
#[derive(Clone)]
pub struct MemoryNetwork {
    node: NodeId,
    hub: MemoryNetworkHub,
}

impl MemoryNetwork {
    fn find(&self, to: NodeId) -> Result<(RequestHandlers, u64), NodeCallError> {
        let unreachable = || NodeCallError::Unreachable { to, cause: "the node is stopped".into() };
        self.hub.node_handlers(to).ok_or_else(unreachable)
    }
}

impl ClusterNetwork for MemoryNetwork {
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
        let (hub, node, target) = (self.hub.clone(), self.node, self.find(to));
        let refused = move |cause: String| NodeCallError::Refused { to, cause };
        async move {
            let (handlers, start) = target?;
            if request.len() > ITEM_BYTES_MAX {
                return Err(refused(too_long_message("request", &request)));
            }
            let lost = |cause: &str| NodeCallError::OutcomeUnknown {
                to,
                cause: cause.into(),
            };
            let reached = hub.wait_until_open(node, to, (to, start));
            match tokio::time::timeout_at(deadline, reached).await {
                Ok(true) => {}
                Ok(false) => return Err(lost("the node was stopped")),
                Err(_) => return Err(lost("timed out")),
            }
            // As in a real process, the handler keeps running if the caller gives up, and ends when
            // the node is stopped.
            let handling = handlers.for_class(class).handle_request(node, request);
            let stopped = hub.clone();
            let handler_task = tokio::spawn(async move {
                tokio::select! {
                    answer = handling => answer,
                    () = stopped.wait_until_stopped(to, start) => Err(NodeRequestError::unavailable("the node was stopped")),
                }
            });
            drop(handlers);
            let reply = async {
                let answer = tokio::select! {
                    answer = handler_task => answer,
                    () = hub.wait_until_stopped(to, start) => return Err(lost("the node was stopped")),
                };
                if !hub.wait_until_open(to, node, (to, start)).await {
                    return Err(lost("the node was stopped"));
                }
                match answer {
                    Ok(Ok(reply)) if reply.len() > ITEM_BYTES_MAX => {
                        Err(refused(too_long_message("reply", &reply)))
                    }
                    Ok(Ok(reply)) => Ok(reply),
                    Ok(Err(error)) => Err(refused(error.to_string())),
                    Err(_) => Err(lost("the request handler panicked")),
                }
            };
            tokio::time::timeout_at(deadline, reply)
                .await
                .unwrap_or_else(|_| Err(lost("timed out")))
        }
        .boxed()
    }

    fn open_stream(
        &self,
        to: NodeId,
        class: TrafficClass,
        request: Bytes,
    ) -> Result<NodeChannel, NodeCallError> {
        let (handlers, start) = self.find(to)?;
        let (hub, node) = (self.hub.clone(), self.node);
        let (outgoing, from_here) = mpsc::channel(STREAM_ITEMS_MAX);
        let (to_there, incoming_there) = mpsc::channel(STREAM_ITEMS_MAX);
        let (outgoing_there, from_there) = mpsc::channel(STREAM_ITEMS_MAX);
        let (to_here, incoming) = mpsc::channel(STREAM_ITEMS_MAX);
        let remote_stream = NodeChannel { outgoing: outgoing_there, incoming: incoming_there };
        tokio::spawn(async move {
            if !hub.wait_until_open(node, to, (to, start)).await {
                return;
            }
            let serving = handlers.for_class(class).handle_stream(node, request, remote_stream);
            let outbound = hub.clone().forward_items((node, to), (to, start), from_here, to_there);
            let inbound = hub.clone().forward_items((to, node), (to, start), from_there, to_here);
            let transfer = async { tokio::join!(serving, outbound, inbound) };
            tokio::select! {
                _ = transfer => {}
                () = hub.wait_until_stopped(to, start) => {}
            }
        });
        Ok(NodeChannel { outgoing, incoming })
    }

    fn link_state(&self, to: NodeId) -> LinkState {
        match self.hub.node_handlers(to) {
            Some(_) => LinkState::Up,
            None => LinkState::Refused,
        }
    }

    fn subscribe_links(&self) -> broadcast::Receiver<(NodeId, LinkState)> {
        let nodes = self.hub.hub.nodes.lock();
        match nodes.get(&self.node) {
            Some(hub_node) => hub_node.links.subscribe(),
            // Unreachable: the node was added when this network was created.
            None => broadcast::channel(1).1,
        }
    }
}

/// Error text for a request or reply that is too long.
fn too_long_message(what: &str, bytes: &Bytes) -> String {
    let len = bytes.len();
    format!("the {what} is too large: {len} bytes, and the limit is {ITEM_BYTES_MAX}")
}
