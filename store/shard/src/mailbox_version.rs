//! Versions of a mailbox, by which a follower finds out whether it can answer in its leader's place.

use mailrook_types::{AccountId, MailboxId, ModSeq, Uid, UidValidity};
use serde::{Deserialize, Serialize};

use crate::{MailboxStatus, ShardQuery};

/// State of a mailbox. Replicas with equal versions have the same messages and flags. Sent between
/// nodes since feature level 15.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailboxVersion {
    /// Owner of the mailbox.
    pub account: AccountId,
    /// The mailbox.
    pub mailbox: MailboxId,
    /// UIDVALIDITY.
    pub uid_validity: UidValidity,
    /// UIDNEXT.
    pub uid_next: Uid,
    /// HIGHESTMODSEQ.
    pub highest_modseq: ModSeq,
}

impl MailboxVersion {
    /// Returns the version of the account's mailbox that has this status.
    pub fn new(account: AccountId, status: &MailboxStatus) -> MailboxVersion {
        MailboxVersion {
            account,
            mailbox: status.id,
            uid_validity: status.uid_validity,
            uid_next: status.uid_next,
            highest_modseq: status.highest_modseq,
        }
    }
}

impl ShardQuery {
    /// Returns the mailbox whose [`MailboxVersion`] determines the answer, if there is one.
    pub fn message_source(&self) -> Option<(AccountId, MailboxId)> {
        match self {
            ShardQuery::Uids { account, mailbox }
            | ShardQuery::Index { account, mailbox, .. }
            | ShardQuery::Changes { account, mailbox, .. }
            | ShardQuery::Details { account, mailbox, .. }
            | ShardQuery::Signatures { account, mailbox, .. }
            | ShardQuery::Flags { account, mailbox, .. }
            | ShardQuery::UidsByFlags { account, mailbox, .. }
            | ShardQuery::KeywordCandidates { account, mailbox, .. } => Some((*account, *mailbox)),
            _ => None,
        }
    }
}
