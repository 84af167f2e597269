//! Clients for other mail servers: IMAP, POP3 and ManageSieve, for migration, export and proxying.
//!
//! ```text
//! let endpoint = Endpoint::new("old.example.org", 993, Security::Tls(Trust::system()));
//! let mut client = ImapClient::connect(&endpoint).await?;
//! client.login(&Login::password("alice", "secret")).await?;
//! client.examine(b"INBOX").await?;
//! let mut fetch = client.fetch(&all_uids(), FetchItems::MESSAGE).await?;
//! while let Some(message) = fetch.next().await? { … }
//! ```
//!
//! Every call has a timeout, and fails with a [`ClientError`] that tells a refusal from an outage.
//! A call that is cancelled leaves its connection unusable. Mailbox names are the bytes on the
//! wire, usually modified UTF-7.
//!
//! *Architecture Invariant:* this crate knows nothing of the store or the directory. It reports
//! what a server said, and never reconnects, sleeps or renames on its own.

mod connection;
mod endpoint;
mod error;
mod imap;
mod login;
mod managesieve;
mod oauth;
mod pop3;
#[cfg(test)]
mod tests;

pub use connection::{Io, RawConnection};
pub use endpoint::{Endpoint, Forwarding, Origin, Security, Timeouts};
pub use error::{ClientError, Result};
pub use imap::{
    AclEntry, CopyUid, FLAG_SCAN_MAILBOXES_MAX, Fetch, FetchItems, FetchedMessage, ImapClient,
    InternalDate, ListEntry, MailboxFlags, MailboxStatus, Namespace, Namespaces, NewMessage,
    RESPONSE_BYTES_MAX, SelectedMailbox, StoreMode, all_uids,
};
pub use login::{Login, MasterForm, Secret};
pub use mailrook_net::Trust;
pub use managesieve::{ScriptEntry, SieveClient};
pub use oauth::TokenSource;
pub use pop3::{Pop3Client, Pop3Message};
