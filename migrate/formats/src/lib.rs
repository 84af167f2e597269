//! Readers and writers of Maildirs and mbox files, with the metadata that Dovecot, Courier,
//! Thunderbird and Google Takeout keep in and beside them.
//!
//! [`Source`] finds the folders, and reads each as a stream of [`Entry`] values, in which a message
//! that cannot be read is one entry among the others. [`Export`] writes an account so that
//! [`Source`] reads back exactly the same. Only one message is in memory at a time; a Maildir's
//! reader keeps the names and numbers of the others in [`SpillMap`]s.
//!
//! The files may belong to a user while the reader runs as root, so no symbolic link below the
//! given path is followed.
//!
//! *Architecture Invariant:* this crate knows files only: no mail store, no socket and no async runtime.

mod account_data;
mod compression;
mod export;
mod files;
mod line_endings;
mod maildir;
mod manifest;
pub mod mbox;
mod message;
mod source;
mod spill_map;
#[cfg(test)]
mod tests;

pub use account_data::{AccountData, ExportedContact, ExportedScript, GroupShare};
pub use compression::read_decompressed;
pub use export::{Export, FolderWriter, Format, create_empty_directory};
pub use manifest::ExportedAccounts;
pub use message::{AclEntry, Entry, Folder, Label, Levels, Message, Problem};
pub use source::{FolderReader, Source, SourceFolder};
pub use spill_map::SpillMap;

/// Maximum size of a message: the most that the store accepts.
pub const MESSAGE_BYTES_MAX: usize = 1 << 30;
