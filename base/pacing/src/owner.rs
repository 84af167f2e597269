//! Parties among which a node's resources are shared.

use std::{fmt, net::IpAddr};

/// Party that memory or CPU time is charged to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ResourceOwner {
    /// Account, by its id.
    Account(u64),
    /// Clients in one network that have not logged in.
    Network(IpAddr),
    /// The server itself, and programs on its Unix sockets.
    Server,
}

impl fmt::Display for ResourceOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ResourceOwner::Account(id) => write!(f, "account a{id}"),
            ResourceOwner::Network(address) => write!(f, "{address}"),
            ResourceOwner::Server => f.write_str("a local program"),
        }
    }
}
