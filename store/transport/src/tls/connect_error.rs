//! Errors from setting up a connection between nodes, in either direction.

use std::io;

use mailrook_types::link_errors;
use thiserror::Error;

use crate::PeerRejection;

/// Error from setting up a connection to or from another node.
#[derive(Debug, Error)]
pub enum ConnectError {
    /// All addresses refused the TCP connection, so the node's process is not running.
    #[error("{0}")]
    Refused(String),
    /// The TLS handshake failed, for example because of an untrusted certificate.
    #[error("TLS: {0}")]
    Tls(io::Error),
    /// The peer rejected this node.
    #[error("{prefix}: {0}", prefix = link_errors::REJECTED_BY_PEER)]
    RejectedByPeer(PeerRejection),
    /// This node rejected the peer.
    #[error(transparent)]
    Rejected(PeerRejection),
    /// A timeout, a network error or a protocol violation. The peer may still be running.
    #[error("{0}")]
    Other(String),
}

impl ConnectError {
    pub(crate) fn other(cause: impl ToString) -> ConnectError {
        ConnectError::Other(cause.to_string())
    }
}
