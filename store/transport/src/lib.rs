//! RPC and streaming transport between the nodes of a cluster.
//!
//! A [`ClusterNetwork`] addresses other nodes by ID. Each [`TrafficClass`] has a
//! [`NodeRequestHandler`] that serves incoming requests. Classes never block each other, so a
//! snapshot cannot delay a heartbeat.
//!
//! [`TlsNetwork`] connects nodes over TCP, and authenticates them with certificates from the
//! [`ClusterCa`]. A new node obtains its certificate with a [`JoinToken`] and [`request_join`].
//! `mailrook-test-network` has an in-process network whose links can be cut.
//!
//! If the direct path between two nodes is down, a third node relays their connections
//! ([`LinkRoute`]).
//!
//! *Architecture Invariant:* this crate knows nothing about Raft or mail. Requests are opaque
//! bytes.

mod ca;
mod certificate;
mod join_token;
mod network;
mod node_names;
mod rejection;
mod tls;

pub use ca::{CA_VALIDITY, ClusterCa, NODE_VALIDITY, NodePrivateKey};
pub use certificate::{ClusterCertificate, ClusterCertificateError, certificate_node_name};
pub use join_token::{JoinToken, JoinTokenError, TOKEN_ADDRESSES_MAX};
pub use network::{
    ClusterNetwork, ITEM_BYTES_MAX, LinkRoute, LinkState, NODE_STARTING, NODE_STOPPING,
    NodeCallError, NodeChannel, NodeRequestError, NodeRequestHandler, PeerCallError,
    RequestHandlers, STREAM_ITEMS_MAX, SingleNodeNetwork, TrafficClass,
};
pub use node_names::{NodeName, set_node_names};
pub use rejection::{PeerRejection, PeerRejectionCode};
pub use tls::{
    AddressCache, ChannelBinding, ConnectError, FEATURE_LEVEL_UNKNOWN, FormationConnection,
    FormationHandler, FormationServer, HandshakePolicy, INTRODUCTION_BYTES_MAX, JOIN_BYTES_MAX,
    JoinRequestError, JoinRequestHandler, PeerStatus, RecoveryCallError, RecoveryHandler,
    TlsCredentials, TlsNetwork, TlsNetworkOptions, WIRE_VERSIONS, WireVersionRange,
    claimed_cluster, request_join,
};
