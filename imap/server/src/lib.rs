//! IMAP and POP3 sessions on a [`Mailstore`](mailrook_store_api::Mailstore).
//!
//! [`serve_imap`] and [`serve_pop3`] each run one session to completion. All sessions share a
//! [`MailAccessContext`].
//!
//! - `buffered_stream` wraps the connection: TLS, DEFLATE, and buffers that are released while
//!   idle.
//! - `driver` reads commands and runs them; `command` has one file for each. `session` is the state
//!   between commands, `sequence_map` the client's sequence numbers, and `notify` reports changes.
//! - `pop3` implements POP3 sessions.
//! - `backend_proxy` hands a session to a [`BackendProxy`] if the user's mail is on another server.
//! - [`BufferedStream`] and [`ClientInfo`] are public because ManageSieve sessions use them too.
//!
//! *Architecture Invariant:* a session holds no durable state. Everything acknowledged is in the
//! store, so a session may end at any moment. No client can make a session's memory exceed named
//! limits.

mod account;
mod attachment_ranges;
mod backend_proxy;
mod bad_responses;
mod body_cache;
mod buffered_stream;
mod changed_pages;
mod client_info;
mod client_names;
mod client_profile;
mod command;
mod command_result;
mod context;
mod detail_head;
mod detail_pages;
mod driver;
mod list_pattern;
mod mailbox_normalization;
mod message_summaries;
mod notify;
mod pop3;
mod progress;
mod recent;
mod sequence_map;
mod sequence_map_cache;
mod session;
mod shared_mailboxes;
mod stored_body;
mod uid_pages;

#[cfg(test)]
mod tests;

pub use backend_proxy::{
    BackendProxy, BackendSession, ForwardingServices, ProxiedClient, RelayedClient,
};
pub use buffered_stream::BufferedStream;
pub use client_info::{ClientInfo, InputError};
pub use command_result::{end_reason_text, log_forced_close};
pub use context::{MailAccessContext, MailAccessSettings, MailClientConnection};
pub use driver::serve_imap;
pub use pop3::serve_pop3;
