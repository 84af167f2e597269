//! Network between processes: TCP, TLS 1.3 with certificates on both sides, and frames.
//!
//! Each node opens one TCP connection to each other node for each class. Its requests and their replies use
//! this connection; the other node's requests use the connections that it opened itself. [`frame`] describes
//! the format, [`hello`] the beginning of a connection, and [`relay`] connections through a third node.
//!
//! ```text
//! TlsNetwork ─▶ ClusterPeer ─▶ ConnectionManager, one for each class ─▶ dial ──┐
//!                                                                              ├─▶ NodeConnection ─▶ FrameQueue, streams
//!                           listener ─▶ accept ─▶ join request │ hello ────────┘
//! ```

mod accept;
mod client_requests;
mod connection;
mod connection_manager;
mod credentials;
mod dial;
mod frame;
mod frame_queue;
mod handshake_slots;
mod hello;
mod join_request;
mod link_report;
mod peer;
mod peer_verifier;
mod probe;
mod relay;
mod request_server;
mod stream;
mod tcp;
mod tls_network;
mod topology;

pub use credentials::TlsCredentials;
pub use join_request::{JOIN_BYTES_MAX, JoinRequestError, JoinRequestHandler, request_join};
pub use peer::PeerStatus;
pub use tls_network::{
    FEATURE_LEVEL_UNKNOWN, HandshakePolicy, INTRODUCTION_BYTES_MAX, TlsNetwork, TlsNetworkOptions,
    WIRE_VERSIONS, WireVersionRange,
};
