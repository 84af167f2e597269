//! The production network: framed messages over TCP and mutual TLS 1.3.
//!
//! Each node opens one TCP connection per traffic class to each peer. That connection carries the
//! node's own requests and their replies; the peer's requests use the connections that the peer
//! opened. [`frame`] describes the format, [`hello`] the handshake, and [`relay`] connections
//! through a third node.
//!
//! ```text
//! TlsNetwork ─▶ ClusterPeer ─▶ ConnectionManager, one for each class ─▶ dial ──┐
//!                                                                              ├─▶ NodeConnection ─▶ FrameQueue, streams
//!                           listener ─▶ accept ─▶ join request │ hello ────────┘
//! ```

mod accept;
mod address_cache;
mod client_requests;
mod connect_error;
mod connection;
mod connection_manager;
mod credentials;
mod dial;
mod formation;
mod frame;
mod frame_queue;
mod handshake_slots;
mod hello;
mod join_request;
mod link_report;
mod peer;
mod peer_verifier;
mod probe;
mod recovery;
mod relay;
mod request_server;
mod stream;
mod tcp;
mod tls_network;
mod topology;

pub use address_cache::AddressCache;
pub use connect_error::ConnectError;
pub use credentials::TlsCredentials;
pub use formation::{ChannelBinding, FormationConnection, FormationHandler, FormationServer};
pub use join_request::{JOIN_BYTES_MAX, JoinRequestError, JoinRequestHandler, request_join};
pub use peer::PeerStatus;
pub use probe::claimed_cluster;
pub use recovery::{RecoveryCallError, RecoveryHandler};
pub use tls_network::{
    FEATURE_LEVEL_UNKNOWN, HandshakePolicy, INTRODUCTION_BYTES_MAX, TlsNetwork, TlsNetworkOptions,
    WIRE_VERSIONS, WireVersionRange,
};
