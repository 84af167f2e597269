//! Requests and streams between the nodes of a cluster.
//!
//! A [`ClusterNetwork`] reaches other nodes by their ids. A [`NodeRequestHandler`] for each [`TrafficClass`]
//! answers their requests. Classes do not wait for each other, so a snapshot delays no heartbeat.
//!
//! [`TlsNetwork`] connects nodes over TCP and authenticates them by certificates of the [`ClusterCa`]. A new
//! node gets its certificate with a [`JoinToken`] and [`request_join`]. [`MemoryNetwork`] connects nodes
//! within one process for tests, which can cut its links.
//!
//! Where the direct path between two nodes is broken, a third node relays their connections ([`LinkRoute`]).
//!
//! *Architecture Invariant:* this crate knows no Raft and no mail. Requests are bytes to it.

mod ca;
mod certificate;
mod join_token;
mod memory_network;
mod network;
mod node_names;
mod rejection;
mod tls;

pub use ca::{CA_VALIDITY, ClusterCa, NODE_VALIDITY, NodePrivateKey};
pub use certificate::{ClusterCertificate, ClusterCertificateError, certificate_node_name};
pub use join_token::{JoinToken, JoinTokenError, TOKEN_ADDRESSES_MAX};
pub use memory_network::{MemoryNetwork, MemoryNetworkHub};
pub use network::{
    ClusterNetwork, ITEM_BYTES_MAX, LinkRoute, LinkState, NodeCallError, NodeChannel,
    NodeRequestHandler, RequestHandlers, STREAM_ITEMS_MAX, SingleNodeNetwork, TrafficClass,
};
pub use node_names::{NodeName, set_node_names};
pub use rejection::{PeerRejection, PeerRejectionCode};
pub use tls::{
    FEATURE_LEVEL_UNKNOWN, HandshakePolicy, INTRODUCTION_BYTES_MAX, JOIN_BYTES_MAX,
    JoinRequestError, JoinRequestHandler, PeerStatus, TlsCredentials, TlsNetwork,
    TlsNetworkOptions, WIRE_VERSIONS, WireVersionRange, request_join,
};
