//! Records of kept mail.

use mailrook_types::{Flags, Keyword, MailboxId, MailboxName, SystemFlags};
use serde::{Deserialize, Serialize};

use super::IndexRecord;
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

/// State of a mailbox and its account at one removal, stored until its messages are purged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PurgeNote {
    pub folder: FormerFolder,
    pub is_trash: bool,
    pub is_drafts: bool,
    pub has_legal_hold: bool,
    /// Keywords of the mailbox, by their numbers.
    pub keywords: Vec<Keyword>,
}

/// History of a message that has left a mailbox, and its place among the kept mail.
///
/// Copies are purged in any order, so each part is ranked, and the higher rank stays.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemovalRecord {
    /// Folder to restore the message to; `None` if no removal had a note.
    pub folder: Option<FormerFolder>,
    /// True unless that folder is the trash, the MODSEQ at which the message left it, and its ID.
    pub folder_rank: (bool, u64, MailboxId),
    pub last: LastRemoval,
    /// UID in the reserved mailbox; `None` while other mailboxes have the message.
    pub uid: Option<u32>,
}

/// Latest removal of a message's copies, which decides whether the message is kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastRemoval {
    pub modseq: u64,
    pub mailbox: MailboxId,
    pub is_draft: bool,
    /// True if the account kept mail at that time.
    pub is_noted: bool,
    pub has_legal_hold: bool,
    /// Flags of the copy. The kept mail of all folders may have more keywords than one mailbox can
    /// number.
    pub flags: Flags,
}

impl RemovalRecord {
    /// Describes the removal of a copy. It has no note if the account kept no mail at that time.
    pub(crate) fn new(
        note: Option<&PurgeNote>,
        (mailbox, modseq): (MailboxId, u64),
        entry: &IndexRecord,
    ) -> RemovalRecord {
        let table = note.map_or(&[][..], |note| &note.keywords);
        let keywords = entry.keywords.iter().filter_map(|at| table.get(usize::from(*at)));
        let system = SystemFlags::from_bits(entry.system.bits() & !SystemFlags::DELETED.bits());
        RemovalRecord {
            folder: note.map(|note| note.folder.clone()),
            folder_rank: note.map_or((false, 0, mailbox), |note| (!note.is_trash, modseq, mailbox)),
            last: LastRemoval {
                modseq,
                mailbox,
                is_draft: note.is_some_and(|note| note.is_drafts),
                is_noted: note.is_some(),
                has_legal_hold: note.is_some_and(|note| note.has_legal_hold),
                flags: Flags { system, keywords: keywords.cloned().collect() },
            },
            uid: None,
        }
    }

    /// Combines the removals of two copies. Ranks are equal only for copies that left one mailbox
    /// together, and these are always purged in the order of their UIDs.
    pub(crate) fn merge(mut self, other: RemovalRecord) -> RemovalRecord {
        if other.folder_rank > self.folder_rank {
            (self.folder, self.folder_rank) = (other.folder, other.folder_rank);
        }
        let rank = |last: &LastRemoval| (last.modseq, !last.is_draft, last.mailbox);
        if rank(&other.last) > rank(&self.last) {
            self.last = other.last;
        }
        self
    }
}

/// Names of a mailbox by its ID. The name table would take a scan at each removal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FolderNames {
    pub current: MailboxName,
    /// Name that the mailbox had before it was moved into the trash.
    pub before_trash: Option<MailboxName>,
}

/// Mark on a body that an administrator has removed: the account's MODSEQ at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemovedBody(pub u64);

super::versioned!(FolderNames, PurgeNote, RemovalRecord, RemovedBody);
