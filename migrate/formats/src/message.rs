//! Folders and messages, as they are read from or written to files.

use std::{fmt, path::Path};

use mailrook_types::{SpecialUse, SystemFlags, Timestamp, Uid, UidValidity};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Hierarchy levels of a folder's name, in UTF-8 unless the files are wrongly encoded. There are
/// none for the root of a Maildir and for a single mbox file.
pub type Levels = Vec<Vec<u8>>;

/// Metadata of a folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Folder {
    /// Special use (RFC 6154).
    pub special_use: Option<SpecialUse>,
    /// UIDVALIDITY. Without it, no message has a UID.
    pub uid_validity: Option<UidValidity>,
    /// UIDNEXT, above the UIDs of all messages.
    pub uid_next: Option<Uid>,
    /// Rights of users other than the owner.
    pub acl: Vec<AclEntry>,
}

/// Entry of an ACL (RFC 4314 §2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclEntry {
    /// Login name of a user, or `anyone`.
    pub grantee: String,
    /// Rights letters.
    pub rights: String,
}

/// Message with its metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// UID. Messages with UIDs come first in a folder, ascending.
    pub uid: Option<Uid>,
    /// System flags.
    pub flags: SystemFlags,
    /// Keywords. A reader may return invalid ones; a writer must be given valid ones.
    pub keywords: Vec<String>,
    /// INTERNALDATE, if the files state a reliable one.
    pub date: Option<Timestamp>,
    /// Date to use if neither [`Message::date`] nor the header has one.
    pub fallback_date: Option<Timestamp>,
    /// POP3 UIDL (RFC 1939 §7).
    pub uidl: Option<String>,
    /// Position in the POP3 listing, if the files state one.
    pub pop3_order: Option<u32>,
    /// Folders that a message from Google Takeout belongs in, instead of the one being read.
    pub labels: Vec<Label>,
    /// The message, with CRLF line endings.
    pub content: Vec<u8>,
}

/// Folder that a Gmail label stands for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Label {
    /// INBOX.
    Inbox,
    /// The folder with a special use.
    Special(SpecialUse),
    /// A user-defined label, with `/` between its levels.
    Named(String),
}

/// Item that a folder's reader finds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A message's location in the files, and the message.
    Message(String, Message),
    /// A message that was deleted, but is still in the file.
    Deleted,
    /// Mail that cannot be read.
    Failed(Problem),
    /// Metadata that cannot be read. No message is lost.
    Warning(Problem),
    /// Failure that leaves the rest of the folder unread. No message follows.
    Aborted(Problem),
}

/// Problem with a file, a folder or a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Error)]
#[error("{location}: {reason}")]
pub struct Problem {
    /// Path or name, with the position if there is one.
    pub location: String,
    /// Cause, and the remedy if there is one.
    pub reason: String,
}

impl Problem {
    /// Builds a problem report for a file or directory.
    pub fn at(path: &Path, reason: impl fmt::Display) -> Problem {
        Problem::new(path.display(), reason)
    }

    /// Builds a problem report from a location and a reason.
    pub fn new(location: impl fmt::Display, reason: impl fmt::Display) -> Problem {
        Problem { location: location.to_string(), reason: reason.to_string() }
    }
}

/// UIDL that Dovecot serves by default: UID and UIDVALIDITY, each in 8 hex digits.
pub(crate) fn dovecot_uidl(uid: Uid, validity: UidValidity) -> String {
    format!("{:08x}{:08x}", uid.get(), validity.get())
}
