//! Messages that are written to or read from the store.

use mailrook_store_api::shard::{MessageIndexEntry, UidChoice};
use mailrook_types::{Flags, Keyword, MailboxName, Timestamp, Uid};
use serde::{Deserialize, Serialize};

use crate::Folder;

/// Place to which messages are added.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Destination {
    /// An opened folder.
    Folder(Folder),
    /// The kept mail. Messages need [`UidChoice::Keep`], and are added again by each call.
    Kept {
        /// Folder from which they were deleted.
        folder: MailboxName,
        /// True if they were drafts.
        is_draft: bool,
    },
    /// None: the messages only repair damaged copies of their bodies. They need [`UidChoice::Keep`].
    Repair,
}

/// Message from another server or a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignMessage {
    /// UID to store the message under, or the origin by which a repeated run recognises it.
    pub uid: UidChoice,
    /// Flags; see [`map_flags`](crate::map_flags).
    pub flags: Flags,
    /// INTERNALDATE as the source states it. The writer passes it through
    /// [`internal_date`](crate::internal_date).
    pub date: Option<Timestamp>,
    /// The message, which is stored byte for byte.
    #[serde(with = "serde_bytes")]
    pub content: Vec<u8>,
}

/// Result of adding a batch of messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedMessages {
    /// Outcome for each message, in order.
    pub outcomes: Vec<AddOutcome>,
    /// Keywords that were left out because the folder has reached its limit. The caller should
    /// report them.
    pub dropped_keywords: Vec<Keyword>,
}

/// Outcome of adding one message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AddOutcome {
    /// The message was stored under this UID.
    Added(Uid),
    /// An earlier run stored the message under this UID. Its flags are unchanged. For a migration,
    /// or with [`UidChoice::Once`], the user may have expunged it since.
    Present(Uid),
    /// The message was not stored, for this reason.
    Failed(String),
}

impl AddOutcome {
    /// UID of the message, unless it failed.
    pub fn uid(&self) -> Option<Uid> {
        match self {
            AddOutcome::Added(uid) | AddOutcome::Present(uid) => Some(*uid),
            AddOutcome::Failed(_) => None,
        }
    }
}

/// Message read from the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMessage {
    /// UID, flags, date and size.
    pub entry: MessageIndexEntry,
    /// The message as IMAP serves it; empty if it is corrupt.
    #[serde(with = "serde_bytes")]
    pub content: Vec<u8>,
    /// Reason why the message cannot be read. The caller should report it.
    pub damage: Option<String>,
}

impl StoredMessage {
    /// Encodes binary parts for an APPEND to another server, which would convert their line
    /// endings. A literal cannot carry NUL either (RFC 9051 §4.3.1).
    pub fn encode_binary_parts(&mut self) {
        if let Some(encoded) = mailrook_mime::encode_binary_parts(&self.content) {
            self.content = encoded;
        }
    }
}
