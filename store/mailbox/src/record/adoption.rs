//! Stored state of adopted mail.

use mailrook_types::{ModSeq, Uid};
use serde::{Deserialize, Serialize};

use crate::{MigrationFence, Uidl};

/// Migration and import state of an account, stored in the account's record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccountAdoption {
    pub fence: Option<MigrationFence>,
    /// Number of times that the fence has become exclusive.
    pub periods: u64,
    /// MODSEQ of the last change of a stored UIDL; zero if there never was one.
    pub uidls_modseq: ModSeq,
}

impl AccountAdoption {
    /// True if only the migration may change the account's mailboxes.
    pub(crate) fn is_exclusive(&self) -> bool {
        self.fence.is_some_and(|fence| fence.is_exclusive)
    }

    /// Sequence number of the current period in which the fence is exclusive; `None` if it is not
    /// exclusive.
    pub(crate) fn period(&self) -> Option<u64> {
        self.is_exclusive().then_some(self.periods)
    }
}

/// Import or migration state of a mailbox, stored in the mailbox's record once either has opened
/// it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MailboxAdoption {
    /// UIDNEXT of the source. Lower UIDs belong to the source's messages, so new messages get UIDs
    /// from this value on.
    pub reserved_until: u32,
    /// True if the mailbox has the source's UIDVALIDITY, and has assigned no UID of its own.
    pub is_mirror: bool,
    /// Exclusive-fence period in which the mailbox was last opened as a mirror.
    pub period: Option<u64>,
}

/// UIDL of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UidlRecord {
    pub order: u32,
    pub uidl: Uidl,
}

/// UID that a mailbox gave to the adopted message with an origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OriginRecord(pub Uid);
