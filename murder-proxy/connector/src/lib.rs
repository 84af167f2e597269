//! Connections to external back ends, according to their settings in the directory. The proxy, the
//! migration service and the admin server's checks all connect through a [`BackendConnector`].
//!
//! *Architecture Invariant:* this crate is only a client. It knows no session of this server.

mod cache;
mod connector;
mod probe;

pub use cache::ConnectorCache;
pub use connector::{BackendConnector, LOGIN_TIMEOUT, UNKNOWN_PORT};
pub use probe::{check_backend, check_backend_login};
