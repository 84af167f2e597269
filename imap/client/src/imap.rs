//! The IMAP client (RFC 9051, RFC 3501).
//!
//! `session` sends commands and reads responses. imap-next frames them and imap-codec parses them
//! (`strict`); a response that they reject goes to `lenient`. The commands are in `mailboxes`,
//! `fetch`, `flag_scan` and `write`.

mod command;
mod fetch;
mod flag_scan;
pub(crate) mod lenient;
mod mailboxes;
mod response;
mod session;
mod strict;
mod types;
mod write;

pub use fetch::{Fetch, all_uids};
pub use flag_scan::{FLAG_SCAN_MAILBOXES_MAX, MailboxFlags};
pub use session::{ImapClient, RESPONSE_BYTES_MAX};
pub use types::{
    AclEntry, CopyUid, FetchItems, FetchedMessage, InternalDate, ListEntry, MailboxStatus,
    Namespace, Namespaces, NewMessage, SelectedMailbox, StoreMode,
};
