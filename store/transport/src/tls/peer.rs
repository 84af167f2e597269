//! Per-peer state: addresses, connections and link state.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use mailrook_types::NodeId;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, broadcast, watch},
    time::{Instant, timeout_at},
};

use super::connection::NodeConnection;
use crate::{LinkState, NodeCallError, NodeName, TrafficClass};

/// Minimum interval between log messages for the same connection error to a peer.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// State of the connection to a peer for a given traffic class.
#[derive(Clone)]
pub(crate) enum ConnectionState {
    /// The connection is being established, or has not been needed yet.
    Waiting,
    Up(Arc<NodeConnection>),
    /// The last attempt failed, and will be retried.
    Failed(Arc<str>),
}

pub(crate) struct ConnectionSlot {
    pub(crate) state: watch::Sender<ConnectionState>,
    /// Notified when a caller needs the connection.
    pub(crate) wanted: Notify,
}

/// Number of source addresses tracked per peer: one, or two during an address change.
const OBSERVED_ADDRESSES_MAX: usize = 2;

/// Time for which a link is *watched* (pinged at the full rate) after its state is polled. It is
/// long enough to detect an unresponsive peer.
const WATCHED_FOR: Duration = Duration::from_secs(2);

/// Known addresses of a peer.
#[derive(Default)]
struct PeerAddresses {
    /// Result of the last DNS lookup.
    resolved: Vec<IpAddr>,
    /// Source addresses of the peer's authenticated connections, newest last.
    observed: Vec<IpAddr>,
    /// Address at which the peer last completed a TLS handshake.
    verified: Option<SocketAddr>,
}

pub(crate) struct ClusterPeer {
    pub(crate) node: NodeId,
    /// Address as `host:port`.
    pub(crate) address: watch::Sender<String>,
    addresses: Mutex<PeerAddresses>,
    slots: [ConnectionSlot; TrafficClass::ALL.len()],
    link: Mutex<LinkState>,
    /// Time at which the link state was last polled.
    asked: Mutex<Option<Instant>>,
    /// Notified when the link becomes watched.
    pub(crate) watched: Notify,
    events: broadcast::Sender<(NodeId, LinkState)>,
    /// Notified to cut the reconnect backoff short.
    pub(crate) retry_now: Notify,
    removed: watch::Sender<bool>,
    logged: Mutex<Option<(Instant, String)>>,
}

/// State of the link to a peer, for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// Node id.
    pub node: NodeId,
    /// Address as `host:port`.
    pub address: String,
    /// State of the link.
    pub link: LinkState,
    /// Reason why the peer cannot be reached.
    pub unreachable_cause: Option<String>,
    /// Random ID of the peer's current process; `None` while not connected.
    pub incarnation: Option<u64>,
    /// Feature level that the peer supports; `None` while not connected.
    pub feature_level: Option<u32>,
}

impl ClusterPeer {
    pub(crate) fn new(
        node: NodeId,
        address: &str,
        events: broadcast::Sender<(NodeId, LinkState)>,
    ) -> ClusterPeer {
        let slot = |_| ConnectionSlot {
            state: watch::Sender::new(ConnectionState::Waiting),
            wanted: Notify::new(),
        };
        ClusterPeer {
            node,
            address: watch::Sender::new(address.to_owned()),
            addresses: Mutex::default(),
            slots: TrafficClass::ALL.map(slot),
            link: Mutex::new(LinkState::Down),
            asked: Mutex::default(),
            watched: Notify::new(),
            events,
            retry_now: Notify::new(),
            removed: watch::Sender::new(false),
            logged: Mutex::default(),
        }
    }

    /// Returns the address at which the peer last completed a TLS handshake. Unlike the advertised
    /// address, this one is verified.
    pub(crate) fn verified_address(&self) -> Option<SocketAddr> {
        self.addresses.lock().verified
    }

    pub(crate) fn set_verified_address(&self, address: SocketAddr) {
        self.addresses.lock().verified = Some(address);
    }

    /// Stores the result of a DNS lookup.
    pub(crate) fn set_resolved_addresses(&self, addresses: &[SocketAddr]) {
        let addresses = addresses.iter().map(|at| at.ip().to_canonical());
        self.addresses.lock().resolved = addresses.collect();
    }

    /// Stores the source address of an authenticated connection.
    pub(crate) fn add_observed_address(&self, address: IpAddr) {
        let address = address.to_canonical();
        let observed = &mut self.addresses.lock().observed;
        observed.retain(|known| *known != address);
        observed.push(address);
        if observed.len() > OBSERVED_ADDRESSES_MAX {
            observed.remove(0);
        }
    }

    /// True if the peer uses this address, which must be in the form of [`IpAddr::to_canonical`].
    pub(crate) fn has_address(&self, address: IpAddr) -> bool {
        let known = self.addresses.lock();
        known.resolved.contains(&address) || known.observed.contains(&address)
    }

    pub(crate) fn slot(&self, class: TrafficClass) -> &ConnectionSlot {
        match class {
            TrafficClass::Consensus => &self.slots[0],
            TrafficClass::Store => &self.slots[1],
            TrafficClass::Control => &self.slots[2],
            TrafficClass::Bulk => &self.slots[3],
        }
    }

    pub(crate) fn link(&self) -> LinkState {
        *self.link.lock()
    }

    /// Returns the link state and marks the link as watched, so that an unresponsive peer is
    /// detected quickly.
    pub(crate) fn watch_link(&self) -> LinkState {
        let was_watched = self.is_watched();
        *self.asked.lock() = Some(Instant::now());
        if !was_watched {
            self.watched.notify_one();
        }
        self.link()
    }

    /// True if the link state was polled recently.
    pub(crate) fn is_watched(&self) -> bool {
        let asked = *self.asked.lock();
        asked.is_some_and(|asked| asked.elapsed() < WATCHED_FOR)
    }

    pub(crate) fn set_link(&self, link: LinkState) {
        // Send under the lock, so that events are delivered in the order of the changes.
        let mut now = self.link.lock();
        if *now != link {
            tracing::info!(peer = %NodeName(self.node), was = ?*now, is = ?link, "link state changed");
            *now = link;
            // An error means that there is no subscriber.
            let _ = self.events.send((self.node, link));
        }
    }

    /// Logs a connection error. Repetitions are logged at debug level. A `LogLimiter` would also
    /// suppress a new cause.
    pub(crate) fn log_connect_error(&self, class: TrafficClass, cause: &str) {
        let mut logged = self.logged.lock();
        let known =
            logged.as_ref().is_some_and(|(at, text)| text == cause && at.elapsed() < LOG_INTERVAL);
        if known {
            tracing::debug!(peer = %NodeName(self.node), %class, cause, "cannot connect");
        } else {
            tracing::warn!(peer = %NodeName(self.node), %class, cause, "cannot connect");
            *logged = Some((Instant::now(), cause.to_owned()));
        }
    }

    fn unreachable(&self, cause: &str) -> NodeCallError {
        NodeCallError::Unreachable { to: self.node, cause: cause.into() }
    }

    /// Fails with the cause if the last connection attempt failed.
    pub(crate) fn check_reachable(&self, class: TrafficClass) -> Result<(), NodeCallError> {
        for class in [TrafficClass::Consensus, class] {
            if let ConnectionState::Failed(cause) = &*self.slot(class).state.borrow() {
                return Err(self.unreachable(cause));
            }
        }
        Ok(())
    }

    /// Returns the connection for a class, waiting if it is still being established.
    pub(crate) async fn connection(
        &self,
        class: TrafficClass,
        deadline: Instant,
    ) -> Result<Arc<NodeConnection>, NodeCallError> {
        let slot = self.slot(class);
        if let ConnectionState::Up(connection) = &*slot.state.borrow()
            && connection.closed_because().is_none()
        {
            return Ok(Arc::clone(connection));
        }
        let mut state = slot.state.subscribe();
        let mut consensus = self.slot(TrafficClass::Consensus).state.subscribe();
        loop {
            let now = state.borrow_and_update().clone();
            consensus.mark_unchanged();
            if let ConnectionState::Up(connection) = now
                && connection.closed_because().is_none()
            {
                return Ok(connection);
            }
            self.check_reachable(class)?;
            if *self.removed.borrow() {
                return Err(self.unreachable("the peer was removed"));
            }
            slot.wanted.notify_one();
            let changed = async {
                tokio::select! {
                    _ = state.changed() => {}
                    _ = consensus.changed() => {}
                    () = self.wait_removed() => {}
                }
            };
            if timeout_at(deadline, changed).await.is_err() {
                return Err(self.unreachable("timed out while connecting"));
            }
        }
    }

    /// Closes all connections, and stops the tasks that reconnect.
    pub(crate) fn remove(&self, cause: &str) {
        self.removed.send_replace(true);
        self.close_all(cause);
    }

    /// Closes all connections.
    pub(crate) fn close_all(&self, cause: &str) {
        self.connections().for_each(|connection| connection.close(cause));
    }

    /// Returns the connection for Raft traffic; `None` unless the link is up.
    pub(crate) fn live_connection(&self) -> Option<Arc<NodeConnection>> {
        let state = self.slot(TrafficClass::Consensus).state.borrow().clone();
        match state {
            ConnectionState::Up(connection) if self.link() == LinkState::Up => Some(connection),
            _ => None,
        }
    }

    /// Returns the relay of the consensus connection, which the other classes also use.
    pub(crate) fn relay(&self) -> Option<NodeId> {
        match &*self.slot(TrafficClass::Consensus).state.borrow() {
            ConnectionState::Up(connection) => connection.relay(),
            ConnectionState::Waiting | ConnectionState::Failed(_) => None,
        }
    }

    /// Waits until the consensus connection is up on a route other than `relay`.
    pub(crate) async fn wait_for_other_route(&self, relay: Option<NodeId>) {
        let mut state = self.slot(TrafficClass::Consensus).state.subscribe();
        let differs = |state: &ConnectionState| matches!(state, ConnectionState::Up(connection) if connection.relay() != relay);
        // Cannot fail: the sender is part of `self`.
        let _ = state.wait_for(differs).await;
    }

    /// Returns the open connections to the peer.
    pub(crate) fn connections(&self) -> impl Iterator<Item = Arc<NodeConnection>> {
        self.slots.iter().filter_map(|slot| match &*slot.state.borrow() {
            ConnectionState::Up(connection) => Some(Arc::clone(connection)),
            ConnectionState::Waiting | ConnectionState::Failed(_) => None,
        })
    }

    pub(crate) async fn wait_removed(&self) {
        let mut removed = self.removed.subscribe();
        // Cannot fail: the sender is part of `self`.
        let _ = removed.wait_for(|removed| *removed).await;
    }

    pub(crate) fn status(&self) -> PeerStatus {
        let state = self.slot(TrafficClass::Consensus).state.borrow().clone();
        let (unreachable_cause, hello) = match &state {
            ConnectionState::Waiting => (None, None),
            ConnectionState::Up(connection) => (None, Some(connection.hello())),
            ConnectionState::Failed(cause) => (Some(cause.to_string()), None),
        };
        PeerStatus {
            node: self.node,
            address: self.address.borrow().clone(),
            link: self.link(),
            unreachable_cause,
            incarnation: hello.map(|hello| hello.incarnation),
            feature_level: hello.map(|hello| hello.feature_level),
        }
    }
}
