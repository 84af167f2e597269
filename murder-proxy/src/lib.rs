//! Listeners for mail clients (IMAP, POP3 and ManageSieve), and the sessions behind them.
//!
//! [`MailAccessServer::serve`] runs one [`MailAccessEndpoint`]: it accepts and counts connections, handles implicit
//! TLS, registers each session, and passes it to the [`SessionHandler`]. [`InProcessSessionHandler`] serves sessions
//! from the store client of the same process, which follows a mailbox to any node. [`ExternalBackends`] proxies the
//! sessions of users whose mail is on another mail server.
//!
//! *Architecture Invariant:* this crate parses nothing that a client sends, and knows nothing about
//! how mail is stored.

mod backends;
mod endpoint;
mod local_sessions;
mod server;
#[cfg(test)]
mod test_server;

pub use backends::ExternalBackends;
pub use endpoint::{MailAccessEndpoint, MailAccessProtocol};
pub use local_sessions::InProcessSessionHandler;
pub use server::{AcceptedClient, MailAccessServer, SessionFuture, SessionHandler};
