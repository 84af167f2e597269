//! Public API of the TLS network.

use std::{
    collections::HashMap,
    fmt,
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use futures::{
    FutureExt,
    future::{BoxFuture, ready},
};
use mailrook_types::NodeId;
use parking_lot::{Mutex, RwLock};
use tokio::{
    net::TcpListener,
    sync::{Semaphore, broadcast, watch},
    task::JoinHandle,
    time::{Duration, Instant},
};

use super::{
    ConnectError,
    accept::accept_connections,
    connection::NodeConnection,
    connection_manager::maintain_connection,
    credentials::{TlsCredentials, TlsEndpoints, check_owner},
    formation::FormationHandler,
    hello::NodeHello,
    join_request::{JOIN_REQUESTS_MAX, JoinRequestHandler},
    link_report::BrokenLink,
    peer::{ClusterPeer, PeerStatus},
    probe::probe,
    recovery::{self, RecoveryCallError, RecoveryHandler},
    relay::RELAYED_CONNECTIONS_MAX,
    stream,
    topology::Topology,
};
use crate::{
    ClusterCertificateError, ClusterNetwork, ITEM_BYTES_MAX, LinkRoute, LinkState, NodeCallError,
    NodeChannel, PeerRejection, RequestHandlers, TrafficClass, network::too_long_message,
};

/// Wire protocol versions that this release supports.
pub const WIRE_VERSIONS: WireVersionRange = WireVersionRange { lowest: 1, highest: 1 };

/// Feature level assumed for a peer that reports none.
pub const FEATURE_LEVEL_UNKNOWN: u32 = 0;

/// Maximum size of [`HandshakePolicy::introduction`] and [`HandshakePolicy::start_info`].
pub const INTRODUCTION_BYTES_MAX: usize = 4 << 10;

/// Maximum length of an address. Host names are at most 253 bytes.
const ADDRESS_BYTES_MAX: usize = 300;

/// Number of link events buffered for a slow subscriber.
const LINK_EVENTS_MAX: usize = 256;

/// Time that a new stream waits for its connection before it fails.
const STREAM_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Time to wait for the listeners to close.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Range of supported wire protocol versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WireVersionRange {
    /// Oldest supported version.
    pub lowest: u16,
    /// Newest supported version.
    pub highest: u16,
}

impl fmt::Display for WireVersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.lowest, self.highest)
    }
}

/// Handshake hooks: supplies the information that this node sends in each hello and ping, and
/// validates the same information from peers.
pub trait HandshakePolicy: Send + Sync + 'static {
    /// Returns this node's *introduction*: opaque data that is sent in every hello and ping, at
    /// most [`INTRODUCTION_BYTES_MAX`] bytes.
    fn introduction(&self) -> Bytes;

    /// Validates a peer's introduction. An error is sent to the peer, and closes the connection.
    /// Called from the connection's reader task, so it must not block.
    fn check_introduction(&self, from: NodeId, introduction: Bytes) -> Result<(), PeerRejection>;

    /// Returns opaque startup information for a peer, sent only in hellos, at most
    /// [`INTRODUCTION_BYTES_MAX`] bytes.
    fn start_info(&self, _to: NodeId) -> Bytes {
        Bytes::new()
    }

    /// Validates a peer's hello, as [`HandshakePolicy::check_introduction`] does for pings. The
    /// peer counts as connected only afterwards, so the implementation can persist information
    /// about it first.
    fn check_hello(
        &self,
        from: NodeId,
        _start: Bytes,
        introduction: Bytes,
    ) -> BoxFuture<'static, Result<(), PeerRejection>> {
        ready(self.check_introduction(from, introduction)).boxed()
    }

    /// Called with the address that a node advertises and its introduction, after its hello has passed all
    /// checks. It must not block.
    fn on_address(&self, _from: NodeId, _address: &str, _introduction: &[u8]) {}

    /// Called when an authenticated peer rejects this node. It must not block.
    fn on_rejected(&self, _by: NodeId, _rejection: &PeerRejection) {}

    /// Validates a peer's feature level during the handshake. An error rejects the peer.
    fn check_feature_level(&self, _from: NodeId, _level: u32) -> Result<(), PeerRejection> {
        Ok(())
    }

    /// Called when a node is removed, so that its introduction can be discarded. May be called more
    /// than once.
    fn on_node_removed(&self, _node: NodeId) {}
}

/// Options of a [`TlsNetwork`].
#[derive(Clone)]
pub struct TlsNetworkOptions {
    /// Id of the cluster. Nodes of other clusters are rejected.
    pub cluster: u128,
    /// Id of this node.
    pub node: NodeId,
    /// Credentials of this node.
    pub credentials: TlsCredentials,
    /// Address that this node advertises to peers, as `host:port`.
    pub advertise: String,
    /// Supported wire versions, normally [`WIRE_VERSIONS`].
    pub wire_versions: WireVersionRange,
    /// Feature level that this version supports, which peers check with
    /// [`HandshakePolicy::check_feature_level`].
    pub feature_level: u32,
    /// Policy for handshakes.
    pub handshake_policy: Arc<dyn HandshakePolicy>,
    /// Handler for join requests. If `None`, they are refused.
    pub join_handler: Option<Arc<dyn JoinRequestHandler>>,
}

/// State shared by the network's tasks.
pub(crate) struct NetworkState {
    pub(crate) node: NodeId,
    pub(crate) cluster: u128,
    pub(crate) handshake_policy: Arc<dyn HandshakePolicy>,
    pub(crate) join_handler: Option<Arc<dyn JoinRequestHandler>>,
    pub(crate) formation_handler: OnceLock<Arc<dyn FormationHandler>>,
    pub(crate) recovery_handler: OnceLock<Arc<dyn RecoveryHandler>>,
    /// Other clusters that the latest probes have found, by address.
    foreign_clusters: Mutex<HashMap<String, u128>>,
    pub(crate) join_permits: Semaphore,
    pub(crate) relay_permits: Semaphore,
    advertise: String,
    wire_versions: WireVersionRange,
    feature_level: u32,
    incarnation: u64,
    tls: RwLock<Arc<TlsEndpoints>>,
    peers: RwLock<HashMap<NodeId, Arc<ClusterPeer>>>,
    /// Cached topology, built on demand and invalidated when a peer, link or report changes. Lock
    /// this before `peers`.
    topology: Mutex<Option<Arc<Topology>>>,
    /// Reference instant for aligning the pings to all peers.
    pub(crate) started: Instant,
    /// Inbound connections, one per node and class. A new connection replaces the old one.
    pub(crate) incoming: Mutex<HashMap<(NodeId, TrafficClass), Arc<NodeConnection>>>,
    events: broadcast::Sender<(NodeId, LinkState)>,
    stop: watch::Sender<bool>,
}

impl NetworkState {
    pub(crate) fn tls(&self) -> Arc<TlsEndpoints> {
        Arc::clone(&self.tls.read())
    }

    /// Builds this node's hello frame.
    pub(crate) fn hello(&self, to: NodeId, class: TrafficClass) -> NodeHello {
        let mut introduction = self.handshake_policy.introduction();
        debug_assert!(introduction.len() <= INTRODUCTION_BYTES_MAX);
        introduction.truncate(INTRODUCTION_BYTES_MAX);
        let mut start_info = self.handshake_policy.start_info(to);
        debug_assert!(start_info.len() <= INTRODUCTION_BYTES_MAX);
        start_info.truncate(INTRODUCTION_BYTES_MAX);
        NodeHello {
            wire_versions: self.wire_versions,
            cluster: self.cluster,
            node: self.node,
            class,
            incarnation: self.incarnation,
            feature_level: self.feature_level,
            address: self.advertise.clone(),
            introduction,
            start_info,
        }
    }

    /// Rejects a connection whose certificate was issued by a CA that is no longer trusted.
    pub(crate) fn check_trust(&self, connection: &NodeConnection) {
        let tls = self.tls();
        let certificate = connection.certificate();
        if !certificate.is_some_and(|certificate| tls.is_trusted(certificate)) {
            tracing::info!(peer = %connection.peer(), "closing a connection whose CA is no longer trusted");
            let message =
                "your certificate was issued by a CA that is no longer trusted".to_owned();
            connection.reject(&message.into());
        }
    }

    /// Passes the address in an accepted hello on to the policy.
    pub(crate) fn report_address(&self, hello: &NodeHello) {
        if (1..=ADDRESS_BYTES_MAX).contains(&hello.address.len()) {
            self.handshake_policy.on_address(hello.node, &hello.address, &hello.introduction);
        }
    }

    /// Stores the source address of a node's authenticated connection.
    pub(crate) fn add_observed_address(&self, node: NodeId, address: IpAddr) {
        if let Some(peer) = self.peers.read().get(&node) {
            peer.add_observed_address(address);
        }
    }

    /// Stores the result of a probe.
    pub(crate) fn record_cluster_at(&self, address: &str, cluster: Option<u128>) {
        let mut foreign = self.foreign_clusters.lock();
        match cluster.filter(|cluster| *cluster != self.cluster) {
            Some(cluster) => foreign.insert(address.to_owned(), cluster),
            None => foreign.remove(address),
        };
    }

    /// True if a known node uses this address.
    pub(crate) fn is_node_address(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.peers.read().values().any(|peer| peer.has_address(address))
    }

    pub(crate) fn known_peer(&self, node: NodeId) -> Option<Arc<ClusterPeer>> {
        self.peers.read().get(&node).cloned()
    }

    pub(crate) fn topology(&self) -> Arc<Topology> {
        let build = || Arc::new(Topology::of(self.peers.read().values()));
        Arc::clone(self.topology.lock().get_or_insert_with(build))
    }

    /// Invalidates the cached topology. Must be called after any change to the peers, their
    /// consensus connections, their link states or their reports.
    pub(crate) fn invalidate_topology(&self) {
        *self.topology.lock() = None;
    }

    /// Number of known nodes.
    pub(crate) fn peer_count(&self) -> usize {
        self.peers.read().len()
    }

    pub(crate) async fn wait_stopped(&self) {
        let mut stop = self.stop.subscribe();
        // Cannot fail: the sender is part of `self`.
        let _ = stop.wait_for(|stop| *stop).await;
    }

    pub(crate) fn add_incoming(
        &self,
        node: NodeId,
        class: TrafficClass,
        new: &Arc<NodeConnection>,
    ) {
        let old = self.incoming.lock().insert((node, class), Arc::clone(new));
        if let Some(old) = old {
            old.close("replaced by a new connection");
        }
        if *self.stop.borrow() {
            new.close(crate::NODE_STOPPING);
        }
        self.check_trust(new);
        // The node is evidently running, so dial it without further backoff.
        if let Some(peer) = self.peers.read().get(&node)
            && peer.link() != LinkState::Up
        {
            peer.retry_now.notify_one();
        }
    }

    pub(crate) fn remove_incoming(
        &self,
        node: NodeId,
        class: TrafficClass,
        ended: &Arc<NodeConnection>,
    ) {
        let mut incoming = self.incoming.lock();
        if incoming.get(&(node, class)).is_some_and(|current| Arc::ptr_eq(current, ended)) {
            incoming.remove(&(node, class));
        }
    }
}

/// Network over TCP and TLS. It must be created and used within a Tokio runtime. Dropping it closes all
/// connections.
pub struct TlsNetwork {
    shared: Arc<NetworkState>,
    listening: Mutex<Vec<JoinHandle<()>>>,
}

impl TlsNetwork {
    /// Creates a network with no peers and no listeners. See [`TlsNetwork::set_node_address`] and
    /// [`TlsNetwork::listen`].
    pub fn new(options: TlsNetworkOptions) -> Result<TlsNetwork, ClusterCertificateError> {
        check_owner(&options.credentials, options.cluster, options.node)?;
        let tls = options.credentials.build_tls()?;
        let mut advertise = options.advertise;
        if advertise.len() > ADDRESS_BYTES_MAX {
            advertise.clear();
        }
        let shared = NetworkState {
            node: options.node,
            cluster: options.cluster,
            handshake_policy: options.handshake_policy,
            join_handler: options.join_handler,
            formation_handler: OnceLock::new(),
            recovery_handler: OnceLock::new(),
            foreign_clusters: Mutex::default(),
            join_permits: Semaphore::new(JOIN_REQUESTS_MAX),
            relay_permits: Semaphore::new(RELAYED_CONNECTIONS_MAX),
            advertise,
            wire_versions: options.wire_versions,
            feature_level: options.feature_level,
            incarnation: rand::random(),
            tls: RwLock::new(Arc::new(tls)),
            peers: RwLock::default(),
            topology: Mutex::default(),
            started: Instant::now(),
            incoming: Mutex::default(),
            events: broadcast::Sender::new(LINK_EVENTS_MAX),
            stop: watch::Sender::new(false),
        };
        Ok(TlsNetwork { shared: Arc::new(shared), listening: Mutex::default() })
    }

    /// Serves formation requests, which are otherwise refused. Only the first call has an effect.
    pub fn set_formation_handler(&self, handler: Arc<dyn FormationHandler>) {
        let _ = self.shared.formation_handler.set(handler);
    }

    /// Serves recovery requests, which are otherwise refused. Only the first call has an effect.
    pub fn set_recovery_handler(&self, handler: Arc<dyn RecoveryHandler>) {
        let _ = self.shared.recovery_handler.set(handler);
    }

    /// Sends a recovery request to a node at `address`, even if either refuses the other's hello.
    ///
    /// # Errors
    /// Fails if the node does not reply.
    pub async fn call_recovery(
        &self,
        to: NodeId,
        address: &str,
        request: Bytes,
    ) -> Result<Bytes, RecoveryCallError> {
        recovery::call(&self.shared, to, address, request).await
    }

    /// Returns the ID of another cluster, if the latest [probe](TlsNetwork::probe) of an unreachable
    /// peer's address has found one.
    pub fn foreign_cluster_at(&self, peer: &PeerStatus) -> Option<u128> {
        let found = self.shared.foreign_clusters.lock().get(&peer.address).copied();
        found.filter(|_| peer.link != LinkState::Up)
    }

    /// Accepts connections from peers on `listener`, and serves their requests with `handlers`.
    pub fn listen(&self, listener: TcpListener, handlers: RequestHandlers) {
        let accepting =
            tokio::spawn(accept_connections(Arc::clone(&self.shared), listener, handlers));
        self.listening.lock().push(accepting);
    }

    /// Sets a node's address, as `host:port`, and maintains a connection to it. The name is
    /// resolved on every attempt.
    pub fn set_node_address(&self, node: NodeId, address: &str) {
        if node == self.shared.node {
            return;
        }
        let mut peers = self.shared.peers.write();
        if let Some(peer) = peers.get(&node) {
            peer.address.send_if_modified(|current| {
                let changed = current != address;
                address.clone_into(current);
                changed
            });
            return;
        }
        let peer = Arc::new(ClusterPeer::new(node, address, self.shared.events.clone()));
        for class in TrafficClass::ALL {
            tokio::spawn(maintain_connection(Arc::clone(&self.shared), Arc::clone(&peer), class));
        }
        peers.insert(node, peer);
        drop(peers);
        self.shared.invalidate_topology();
    }

    /// Exchanges hellos with whichever cluster node is listening at `address`, so that both sides
    /// receive [`HandshakePolicy::on_address`]. Skips a node that is already connected, or is being
    /// dialed at that address.
    ///
    /// # Errors
    /// Fails if no cluster node responds at the address, or if either side rejects the other.
    pub async fn probe(&self, address: &str) -> Result<(), ConnectError> {
        let is_wanted = |node: NodeId| {
            let peer = self.shared.known_peer(node);
            let is_lost = |peer: Arc<ClusterPeer>| {
                let status = peer.status();
                status.link != LinkState::Up && status.address != address
            };
            node != self.shared.node && peer.is_none_or(is_lost)
        };
        probe(&self.shared, address, is_wanted).await
    }

    /// Waits until the network is shut down.
    pub async fn wait_stopped(&self) {
        self.shared.wait_stopped().await;
    }

    /// Closes the connections with a node and stops connecting to it.
    pub fn remove_node(&self, node: NodeId) {
        let peer = self.shared.peers.write().remove(&node);
        self.shared.invalidate_topology();
        if let Some(peer) = peer {
            peer.remove("the peer was removed");
        }
        for ((from, _), connection) in &*self.shared.incoming.lock() {
            if *from == node {
                connection.close("the peer was removed");
            }
        }
        self.shared.handshake_policy.on_node_removed(node);
    }

    /// Replaces the credentials for new connections.
    ///
    /// Existing connections are closed if the peer's certificate was issued by a CA that is no
    /// longer trusted. They are reestablished immediately if the peer has a new certificate.
    pub fn replace_credentials(
        &self,
        credentials: &TlsCredentials,
    ) -> Result<(), ClusterCertificateError> {
        check_owner(credentials, self.shared.cluster, self.shared.node)?;
        *self.shared.tls.write() = Arc::new(credentials.build_tls()?);
        // Connections that are still being established are checked when they complete.
        let mut all: Vec<_> = self.shared.incoming.lock().values().cloned().collect();
        let peers = self.shared.peers.read();
        all.extend(peers.values().flat_map(|peer| peer.connections()));
        drop(peers);
        for connection in all {
            self.shared.check_trust(&connection);
        }
        Ok(())
    }

    /// State of the links to all known nodes.
    pub fn peers(&self) -> Vec<PeerStatus> {
        let peers = self.shared.peers.read();
        let mut all: Vec<_> = peers.values().map(|peer| peer.status()).collect();
        all.sort_by_key(|status| status.node);
        all
    }

    /// Returns the random ID of this network instance, which peers see as
    /// [`PeerStatus::incarnation`].
    pub fn incarnation(&self) -> u64 {
        self.shared.incarnation
    }

    /// Closes all connections, and waits for the listeners to close.
    pub async fn shutdown(&self) {
        self.stop();
        let listening = std::mem::take(&mut *self.listening.lock());
        let closed = futures::future::join_all(listening);
        // An error means that a listener panicked.
        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, closed).await;
    }

    fn stop(&self) {
        self.shared.stop.send_replace(true);
        for connection in self.shared.incoming.lock().values() {
            connection.close(crate::NODE_STOPPING);
        }
        for peer in self.shared.peers.read().values() {
            peer.remove(crate::NODE_STOPPING);
        }
    }

    fn peer(&self, node: NodeId) -> Result<Arc<ClusterPeer>, NodeCallError> {
        let unreachable =
            |cause: &str| NodeCallError::Unreachable { to: node, cause: cause.into() };
        if node == self.shared.node {
            return Err(unreachable("a node cannot connect to itself"));
        }
        let peer = self.shared.known_peer(node);
        peer.ok_or_else(|| unreachable("the node's address is unknown"))
    }
}

impl Drop for TlsNetwork {
    fn drop(&mut self) {
        self.stop();
    }
}

impl fmt::Debug for TlsNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsNetwork").field("node", &self.shared.node).finish_non_exhaustive()
    }
}

impl ClusterNetwork for TlsNetwork {
    fn node_id(&self) -> NodeId {
        self.shared.node
    }

    fn call(
        &self,
        to: NodeId,
        class: TrafficClass,
        request: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Bytes, NodeCallError>> {
        let peer = self.peer(to);
        async move {
            let connection = peer?.connection(class, deadline).await?;
            connection.call(request, deadline).await
        }
        .boxed()
    }

    fn open_stream(
        &self,
        to: NodeId,
        class: TrafficClass,
        request: Bytes,
    ) -> Result<NodeChannel, NodeCallError> {
        let peer = self.peer(to)?;
        if request.len() > ITEM_BYTES_MAX {
            let cause = too_long_message("request", &request);
            return Err(NodeCallError::Refused { to, cause });
        }
        peer.check_reachable(class)?;
        let (stream, channels) = stream::channels();
        tokio::spawn(async move {
            match peer.connection(class, Instant::now() + STREAM_CONNECT_TIMEOUT).await {
                Ok(connection) => connection.open_stream(request, channels).await,
                // The stream is closed, as it would be after a lost connection.
                Err(error) => tracing::debug!(%error, "cannot open a stream"),
            }
        });
        Ok(stream)
    }

    fn link_state(&self, to: NodeId) -> LinkState {
        let peers = self.shared.peers.read();
        peers.get(&to).map_or(LinkState::Down, |peer| peer.watch_link())
    }

    fn route(&self, to: NodeId) -> LinkRoute {
        let peer = self.shared.known_peer(to);
        if let Some(connection) = peer.and_then(|peer| peer.live_connection()) {
            return connection.relay().map_or(LinkRoute::Direct, LinkRoute::Relayed);
        }
        let reached_by = self.shared.topology().out_of_range.get(&to).copied();
        reached_by.map_or(LinkRoute::Unreached, LinkRoute::OutOfRange)
    }

    fn out_of_range_count(&self, of: NodeId) -> Option<usize> {
        if of == self.shared.node {
            return Some(self.shared.topology().out_of_range.len());
        }
        let connection = self.shared.known_peer(of)?.live_connection()?;
        let report = connection.link_report()?;
        Some(report.nodes(BrokenLink::OutOfRange).count())
    }

    fn subscribe_links(&self) -> broadcast::Receiver<(NodeId, LinkState)> {
        self.shared.events.subscribe()
    }
}
