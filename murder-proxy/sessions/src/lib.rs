//! Client sessions across nodes. These types make several nodes look like one server to clients:
//!
//! - [`LocalSessions`] lists and ends this node's sessions, for administrators and other nodes.
//! - [`ConnectionCountExchange`] applies connection limits across all nodes.
//! - [`share_ticket_keys`] lets a client resume its TLS session on any node.
//! - [`follow_client_drain`] moves clients off a node before maintenance.
//! - [`StallLog`] reports commands that a failover or a mailbox move delayed.
//!
//! *Architecture Invariant:* this crate speaks no mail protocol. It sees a session only as an entry
//! of the session registry.

mod client_drain;
mod connection_counts;
mod node_sessions;
mod partition;
mod peers;
mod selection;
mod stall_log;
mod ticket_keys;

pub use client_drain::{ClientDrain, follow_client_drain};
pub use connection_counts::ConnectionCountExchange;
pub use node_sessions::{ClusterHints, LocalSessions};
pub use partition::{SHED_SERVICES, shed_clients_while_cut_off};
pub use peers::{PeerAnswer, PeerNodes, PeerQuestion, peer_question};
pub use selection::{SESSION_PAGE, SessionFilter, SessionTarget};
pub use stall_log::StallLog;
pub use ticket_keys::{ExportedTicketKeys, share_ticket_keys};
