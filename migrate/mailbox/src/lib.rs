//! The only writer of an account's mail for import, migration, restores and merges, its reader, and the
//! mapping of another server's folder names, flags and dates to ours.
//!
//! [`AccountMail`] has the same methods inside the server ([`AccountMail::claim`]) and in a command
//! that calls the admin API ([`AccountMail::connect`]). To copy a folder:
//!
//! 1. [`map_folders`] gives its local name and special use.
//! 2. [`AccountMail::open_folder`] creates it, and adopts its UIDVALIDITY if possible.
//! 3. [`AccountMail::add_messages`] writes its messages in batches, by ascending UID.
//! 4. [`AccountMail::finish_folder`] makes its UIDNEXT visible.
//!
//! Every write is idempotent, so an interrupted copy is simply run again.
//!
//! *Architecture Invariant:* this crate does not know where mail comes from or goes to: it opens no
//! file and speaks to no other mail server.

mod account_mail;
mod date;
mod draft;
mod error;
mod flags;
mod folder;
mod folder_names;
mod local;
mod mail_request;
mod message;
mod pipeline;
mod request;
mod shares;
#[cfg(test)]
mod tests;

pub use account_mail::{AccountMail, BATCH_BYTES, BATCH_MESSAGES};
pub use date::internal_date;
pub use draft::AccountDraft;
pub use error::MailError;
pub use flags::{MappedFlags, map_flags};
pub use folder::{Folder, FolderList, Grantee, OpenedFolder};
pub use folder_names::{
    ForeignFolder, MappedFolder, NameEncoding, RenameReason, foreign_name, map_folders, split_name,
};
pub use local::Stores;
pub use mail_request::{MailRequest, response_error};
pub use mailrook_namespaces::{NamespaceLayout, parse_new_parent};
pub use mailrook_sharing::guest_access::parse_shared_name;
pub use mailrook_store_api::shard::{
    ForeignNumbers, MessageIndexEntry, MessageOrigin, MigrationFence, StoredUidl, UidChoice, Uidl,
};
pub use message::{AddOutcome, AddedMessages, Destination, ForeignMessage, StoredMessage};
pub use pipeline::{PipelinePosition, Pipelines};
pub use shares::FolderShares;
