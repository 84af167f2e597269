//! The answering side of the administration: JSON over HTTP on a socket in the data directory that only the server's user can
//! open, and if asked for on loopback, behind a token.
//!
//! *Architecture Invariant:* requests are carried out against the traits of the store and of the host process. This crate starts
//! nothing and knows no database.

mod account_pins;
mod admin_listener;
mod admin_service;
mod app_passwords;
mod auto_rebalance;
mod backup;
mod bayes;
mod browser_sessions;
mod client_drain;
mod cluster;
mod dkim;
mod doctor;
mod lockout;
mod moves;
mod node_name;
mod queue;
mod rebalance;
mod recipient_checks;
mod records;
mod request_handler;
mod restore;
mod sessions;
mod shares;
mod special_use;
mod staged_accounts;
#[cfg(test)]
mod tests;

pub use admin_listener::AdminListener;
pub use admin_service::{AdminEntryPoint, StartupHost};
pub use auto_rebalance::{AUTO_REBALANCE_TICK, AutoRebalancer, fetch_auto_rebalance};
pub use backup::BackupHost;
pub use client_drain::ClientDrain;
pub use doctor::ExaminationInput;
pub use node_name::find_node;
pub use queue::{ShardQueueSummaries, queue_status};
pub use records::{PublicSite, mx_hosts};
pub use request_handler::{AdminError, ClusterHost, RequestHandler, ServerHost};
pub use sessions::{AccountLoads, SESSION_PAGE, SessionFilter, SessionHost, SessionTarget};
pub use staged_accounts::unfinished_restores;
