//! Import and migration: writes and reads of mail that is adopted from files or another server.

use std::sync::Arc;

use mailrook_shard::{
    AccountOperation, AdoptionChange, AdoptionOperation, AppendBatch, BodySource, MailboxRef,
    MailboxStatus, NewMessage, ReplacementMessage, StoredUidl, UidChoice, adoption_query,
};
use mailrook_types::{AccountId, Flags, MailboxId, ModSeq, Timestamp, Uid, UidValidity};

use crate::{Mailstore, MailstoreCalls, PreparedMessage, RestoredMessage, StoreError};

/// Messages to adopt into one mailbox.
#[derive(Clone, Debug)]
pub struct AdoptionRequest {
    /// Fencing token of the migration; `None` for an import.
    pub token: Option<u64>,
    /// Target mailbox.
    pub mailbox: MailboxRef,
    /// UIDVALIDITY that the mailbox must have.
    pub uid_validity: UidValidity,
    /// Messages in order.
    pub messages: Vec<RestoredMessage<UidChoice>>,
}

impl RestoredMessage<UidChoice> {
    /// Describes a message without header fields of its own delivery.
    pub fn new(
        uid: UidChoice,
        message: Arc<PreparedMessage>,
        flags: Flags,
        internal_date: Timestamp,
    ) -> Self {
        RestoredMessage { message, prefix: Default::default(), flags, internal_date, uid }
    }
}

impl AdoptionRequest {
    /// Returns the operation that adopts the messages, given the messages as a command carries
    /// them.
    pub fn to_operation(&self, messages: ReplacementMessage) -> AccountOperation {
        let change = AdoptionChange::AddMessages {
            messages,
            uid_validity: self.uid_validity,
            uids: self.messages.iter().map(|of| of.uid).collect(),
        };
        let token = self.token;
        AccountOperation::Adopt(AdoptionOperation { token, change })
    }

    /// Returns the operation with all bodies inline.
    pub(crate) fn to_inline_operation(&self) -> AccountOperation {
        let messages = self.messages.iter();
        let messages = messages.map(|of| NewMessage {
            body: of.message.to_new_body(BodySource::Inline(of.message.chunks().to_vec())),
            prefix: of.prefix.to_vec(),
            internal_date: of.internal_date,
            flags: of.flags.clone(),
        });
        self.to_operation(ReplacementMessage::Carried(AppendBatch {
            mailbox: self.mailbox.clone(),
            messages: messages.collect(),
        }))
    }
}

/// Typed wrappers for queries. They return `None` if the account or the mailbox does not exist.
impl dyn Mailstore {
    /// Returns the counters of INBOX, and the MODSEQ of the last change to a stored UIDL (zero if
    /// the account never had a stored UIDL).
    pub async fn maildrop_status(
        &self,
        account: AccountId,
    ) -> Result<Option<(MailboxStatus, ModSeq)>, StoreError> {
        self.read_account(account, adoption_query::maildrop(account)).await
    }

    /// Returns the next page of stored UIDLs after a UID, ascending; empty after the last page.
    pub async fn uidls(
        &self,
        account: AccountId,
        mailbox: MailboxId,
        after: Option<Uid>,
    ) -> Result<Option<Vec<StoredUidl>>, StoreError> {
        let call = adoption_query::uidls(account, mailbox, after);
        self.read_account(account, call).await
    }
}
