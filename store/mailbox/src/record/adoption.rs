//! Stored state of adopted mail.

use mailrook_types::{ModSeq, Uid};
use serde::{Deserialize, Serialize};

use crate::{MigrationFence, Uidl};

/// Part of an account's record.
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

    /// Number of the current period of exclusivity, if there is one.
    pub(crate) fn period(&self) -> Option<u64> {
        self.is_exclusive().then_some(self.periods)
    }
}

/// Part of the record of a mailbox that an import or a migration has opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MailboxAdoption {
    /// UIDNEXT of the source. Lower UIDs belong to the source's messages, so new ones start here.
    pub reserved_until: u32,
    /// True if the mailbox has the source's UIDVALIDITY, and has assigned no UID of its own.
    pub is_mirror: bool,
    /// Period of exclusivity in which the mailbox was last opened as a mirror.
    pub period: Option<u64>,
}

/// UIDL of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UidlRecord {
    pub order: u32,
    pub uidl: Uidl,
}

/// New UID that a mailbox gave to an adopted message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OriginRecord(pub Uid);
