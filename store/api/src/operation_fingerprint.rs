//! Detection of an operation that a client retries because its reply was lost. One operation
//! sequence may serve several accounts.

use mailrook_kv::encode;
use mailrook_shard::{AccountOperation, MailboxRef};
use mailrook_types::AccountId;
use serde::Serialize;

use crate::{AppendRequest, MessageLocation, RestoreRequest};

/// Digest of an operation, without the parts that differ between attempts (upload IDs).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OperationFingerprint {
    digest: [u8; 32],
    changes_mailbox_names: bool,
}

impl OperationFingerprint {
    /// Fingerprint of an operation that is not idempotent. `None` for operations that may simply be
    /// repeated, such as setting flags or expunging messages.
    pub fn from_operation(
        account: AccountId,
        change: &AccountOperation,
    ) -> Option<OperationFingerprint> {
        match change {
            AccountOperation::CreateMailbox(_)
            | AccountOperation::CreateMailboxWithUses(_)
            | AccountOperation::DeleteMailbox(_)
            | AccountOperation::DestroyMailbox { .. }
            | AccountOperation::RenameMailbox { .. }
            | AccountOperation::RenameMailboxWithUses { .. } => {
                Some(OperationFingerprint::from_value(&("names", account, change), true))
            }
            AccountOperation::Copy { .. }
            | AccountOperation::CopyWithTrashRoom { .. }
            | AccountOperation::CopyWithAnyTrashRoom { .. } => {
                Some(OperationFingerprint::from_value(&("copy", account, change), false))
            }
            // Appends of prepared messages use `from_append`.
            AccountOperation::Append(_)
            | AccountOperation::AppendUploaded { .. }
            | AccountOperation::Replace { .. }
            | AccountOperation::RestoreMessages { .. } => None,
            // Another client may have changed the same data in between, so a retry is a new
            // operation.
            AccountOperation::Account(_)
            | AccountOperation::Subscribe { .. }
            | AccountOperation::StoreFlags { .. }
            | AccountOperation::Expunge { .. }
            | AccountOperation::Remove { .. }
            | AccountOperation::CloseMaildrop { .. }
            | AccountOperation::SetAcl { .. }
            | AccountOperation::Annotate { .. }
            | AccountOperation::UpdateEmails(_)
            | AccountOperation::UpdateEmailsWithTrashRoom(_)
            | AccountOperation::IndexEmails(_)
            | AccountOperation::ReclaimKeywords
            | AccountOperation::Sieve(_)
            | AccountOperation::Adopt(_)
            | AccountOperation::Contacts(_)
            | AccountOperation::Retention(_)
            | AccountOperation::SetSpecialUse { .. }
            | AccountOperation::StoreFlagsWithUndelete { .. }
            | AccountOperation::RestoreNumbers { .. } => None,
        }
    }

    /// Fingerprint of an append: mailbox, message hashes, flags and dates.
    pub fn from_append(account: AccountId, append: &AppendRequest) -> OperationFingerprint {
        let messages = append.messages.iter();
        let messages: Vec<_> =
            messages.map(|(message, flags, date)| (message.hash(), flags, date)).collect();
        let mailbox: &MailboxRef = &append.mailbox;
        OperationFingerprint::from_value(&("append", account, mailbox, messages), false)
    }

    /// Fingerprint of an append that replaces another message.
    pub fn from_replacement(
        account: AccountId,
        replaced: MessageLocation,
        append: &AppendRequest,
    ) -> OperationFingerprint {
        let append = OperationFingerprint::from_append(account, append).digest;
        let MessageLocation { mailbox, uid } = replaced;
        OperationFingerprint::from_value(&("replace", mailbox, uid, append), false)
    }

    /// Fingerprint of messages from a backup: mailbox, message hashes and UIDs.
    pub fn from_restore(account: AccountId, restore: &RestoreRequest) -> OperationFingerprint {
        let messages = restore.messages.iter();
        let messages: Vec<_> = messages.map(|of| (of.message.hash(), of.uid)).collect();
        let value = ("restore", account, &restore.mailbox, messages);
        OperationFingerprint::from_value(&value, false)
    }

    /// True if the operation creates, deletes or renames mailboxes.
    pub(crate) fn affects_mailbox_names(&self) -> bool {
        self.changes_mailbox_names
    }

    fn from_value(value: &impl Serialize, of_names: bool) -> OperationFingerprint {
        let digest = *blake3::hash(&encode(value)).as_bytes();
        OperationFingerprint { digest, changes_mailbox_names: of_names }
    }
}
