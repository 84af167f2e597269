//! Listeners for mail clients (IMAP, POP3 and ManageSieve), and the sessions behind them.
//!
//! [`MailAccessServer::serve`] runs one [`MailAccessEndpoint`]: it accepts and counts connections, handles implicit
//! TLS, registers each session, and passes it to the [`SessionHandler`]. [`InProcessSessionHandler`] serves sessions
//! from the store client of the same process, which follows a mailbox to any node. [`ExternalBackends`] proxies the
//! sessions of users whose mail is on another mail server.
//!
//! The remaining types make several nodes look like one server to clients:
//!
//! - [`LocalSessions`] lists and ends this node's sessions, for administrators and other nodes.
//! - [`ConnectionCountExchange`] applies connection limits across all nodes.
//! - [`share_ticket_keys`] lets a client resume its TLS session on any node.
//! - [`follow_client_drain`] moves clients off a node before maintenance.
//! - [`StallLog`] reports commands that a failover or a mailbox move delayed.
//!
//! *Architecture Invariant:* this crate parses nothing that a client sends, and knows nothing about
//! how mail is stored.

mod backends;
mod client_drain;
mod connection_counts;
mod endpoint;
mod local_sessions;
mod node_sessions;
mod peers;
mod selection;
mod server;
mod stall_log;
#[cfg(test)]
mod test_server;
mod ticket_keys;

pub use backends::{BackendConnector, ExternalBackends, check_backend, check_backend_login};
pub use client_drain::{ClientDrain, follow_client_drain};
pub use connection_counts::ConnectionCountExchange;
pub use endpoint::{MailAccessEndpoint, MailAccessProtocol};
pub use local_sessions::InProcessSessionHandler;
pub use node_sessions::{ClusterHints, LocalSessions};
pub use peers::{PeerAnswer, PeerNodes, PeerQuestion, peer_question};
pub use selection::{SESSION_PAGE, SessionFilter, SessionTarget};
pub use server::{AcceptedClient, MailAccessServer, SessionFuture, SessionHandler};
pub use stall_log::StallLog;
pub use ticket_keys::{ExportedTicketKeys, share_ticket_keys};
