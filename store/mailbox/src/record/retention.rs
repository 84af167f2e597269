//! Records of kept mail.

use mailrook_types::Keyword;
use serde::{Deserialize, Serialize};

use crate::{FormerFolder, Retention};

/// Part of an account's record. It is the default until the account first keeps mail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccountRetention {
    pub retention: Retention,
    /// Number of times that the retention was set.
    pub version: u64,
    /// Number of kept messages.
    pub messages: u64,
    pub bytes: u64,
    /// Highest UID that a kept message has had.
    pub last_uid: u32,
    /// True once a body has been marked as removed.
    pub has_removals: bool,
}

impl AccountRetention {
    /// True if the account may have records of kept mail.
    pub(crate) fn is_used(&self) -> bool {
        *self != AccountRetention::default()
    }

    /// True if mail that is expunged now may be kept.
    pub(crate) fn is_keeping(&self) -> bool {
        self.retention.keeps_deleted || self.retention.has_legal_hold
    }
}

/// State of a mailbox when messages left it, stored until their purge has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PurgeNote {
    pub folder: FormerFolder,
    pub is_trash: bool,
    pub is_drafts: bool,
    /// MODSEQ of the last removal.
    pub modseq: u64,
}

/// History of a message that has left a mailbox, and its place among the kept mail.
///
/// Copies are purged in any order, so each part is ranked, and the higher rank stays.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemovalRecord {
    /// Folder to restore the message to.
    pub folder: FormerFolder,
    /// True unless that folder is the trash, and the MODSEQ at which the message left it.
    pub folder_rank: (bool, u64),
    /// MODSEQ of the last removal, and true unless that was from Drafts.
    pub last_removal: (u64, bool),
    /// UID in the reserved mailbox; `None` while other mailboxes have the message.
    pub uid: Option<u32>,
    /// Keywords of the last copy. The kept mail of all folders may have more than one mailbox can number.
    pub keywords: Vec<Keyword>,
}

impl RemovalRecord {
    /// Describes the removal of a copy from the mailbox of `note`.
    pub(crate) fn new(note: &PurgeNote, modseq: u64) -> RemovalRecord {
        RemovalRecord {
            folder: note.folder.clone(),
            folder_rank: (!note.is_trash, modseq),
            last_removal: (modseq, !note.is_drafts),
            uid: None,
            keywords: Vec::new(),
        }
    }

    /// Combines the removals of two copies.
    pub(crate) fn merge(self, other: RemovalRecord) -> RemovalRecord {
        let last_removal = self.last_removal.max(other.last_removal);
        let higher = if other.folder_rank > self.folder_rank { other } else { self };
        RemovalRecord { last_removal, ..higher }
    }

    /// True if the last copy was expunged from Drafts.
    pub(crate) fn is_draft(&self) -> bool {
        !self.last_removal.1
    }
}

/// Name that a mailbox had before it was moved into the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormerName(pub mailrook_types::MailboxName);

super::versioned!(FormerName, PurgeNote, RemovalRecord);
