//! Typed call for each [`AccountOperation`], which documents the arguments and feature levels.
//!
//! Any operation may be refused, so the sender wraps a call's result in a `Result` with
//! [`CommandRefusal`](crate::CommandRefusal).

use mailrook_types::{
    Call, FlagUpdate, Flags, MailboxId, MailboxName, MessageId, ModSeq, Rights, RightsUpdate,
    SpecialUse, Uid, UidSet, calls,
};

use crate::{
    AccountOperation, AccountOperationCall, AccountOperationReply, AclGrantee, AdoptionChangeCall,
    AdoptionOperation, AnnotationUpdate, AppendResult, ContactsChanged, ContactsOperation,
    CopyResult, EmailUpdate, EmailsUpdated, ExpungeResult, MailboxRef, NewMailbox,
    ReplacementMessage, SieveChanged, SieveOperation, SieveRefusal, StoreFlagsResult,
};

calls! {
    AccountOperation => AccountOperationReply;

    /// Creates a mailbox. Under a default name, it or its parent takes that special use if it is free.
    pub fn create_mailbox(mailbox: NewMailbox) -> MailboxId {
        AccountOperation::CreateMailboxWithUses(mailbox);
        AccountOperationReply::Created(id) => id,
    }

    /// Deletes a mailbox, provided that its name still refers to this ID.
    pub fn destroy_mailbox(name: MailboxName, mailbox: MailboxId, removes_messages: bool) -> () {
        AccountOperation::DestroyMailbox { name, mailbox, removes_messages };
        AccountOperationReply::Done => (),
    }

    /// Renames a mailbox with its children. Special uses end below a trash, and follow default names.
    pub fn rename_mailbox(from: MailboxName, to: MailboxName) -> () {
        AccountOperation::RenameMailboxWithUses { from, to };
        AccountOperationReply::Done => (),
    }

    /// Subscribes to a mailbox name, or unsubscribes.
    pub fn subscribe(name: MailboxName, subscribed: bool) -> () {
        AccountOperation::Subscribe { name, subscribed };
        AccountOperationReply::Done => (),
    }

    /// Assigns or removes the special use of a mailbox.
    pub fn set_special_use(mailbox: MailboxId, special_use: Option<SpecialUse>) -> () {
        AccountOperation::SetSpecialUse { mailbox, special_use };
        AccountOperationReply::Done => (),
    }

    /// Changes a grantee's rights to a mailbox.
    pub fn set_acl(
        mailbox: MailboxRef,
        grantee: AclGrantee,
        update: RightsUpdate,
        rights: Rights,
    ) -> () {
        AccountOperation::SetAcl { mailbox, grantee, update, rights };
        AccountOperationReply::Done => (),
    }

    /// Changes annotations, and returns the MODSEQ of the change; `None` if nothing changed.
    pub fn annotate(mailbox: MailboxId, annotations: Vec<AnnotationUpdate>) -> Option<ModSeq> {
        AccountOperation::Annotate { mailbox, annotations };
        AccountOperationReply::Annotated(modseq) => Some(modseq),
        AccountOperationReply::Done => None,
    }

    /// Appends messages that are inline or were uploaded.
    pub fn append(messages: ReplacementMessage) -> AppendResult {
        match messages {
            ReplacementMessage::Carried(batch) => AccountOperation::Append(batch),
            ReplacementMessage::Uploaded { upload, digests } => {
                AccountOperation::AppendUploaded { upload, digests }
            }
        };
        AccountOperationReply::Appended(appended) => appended,
    }

    /// Appends one message and expunges another.
    pub fn replace(mailbox: MailboxId, uid: Uid, by: ReplacementMessage) -> AppendResult {
        AccountOperation::Replace { mailbox, uid, by };
        AccountOperationReply::Appended(appended) => appended,
    }

    /// Adds messages from a backup.
    pub fn restore_messages(messages: ReplacementMessage, uids: UidSet) -> AppendResult {
        AccountOperation::RestoreMessages { messages, uids };
        AccountOperationReply::Appended(appended) => appended,
    }

    /// Changes flags.
    pub fn store_flags(
        mailbox: MailboxId,
        uids: UidSet,
        unchanged_since: Option<ModSeq>,
        update: FlagUpdate,
        flags: Flags,
    ) -> StoreFlagsResult {
        AccountOperation::StoreFlags { mailbox, uids, unchanged_since, update, flags };
        AccountOperationReply::FlagsStored(stored) => stored,
    }

    /// Changes flags, and reports undeleted emails to JMAP clients as created.
    pub fn store_flags_with_undelete(
        mailbox: MailboxId,
        uids: UidSet,
        unchanged_since: Option<ModSeq>,
        update: FlagUpdate,
        flags: Flags,
    ) -> StoreFlagsResult {
        AccountOperation::StoreFlagsWithUndelete { mailbox, uids, unchanged_since, update, flags };
        AccountOperationReply::FlagsStored(stored) => stored,
    }

    /// Copies or moves messages.
    pub fn copy(
        mailbox: MailboxId,
        uids: UidSet,
        to: MailboxRef,
        remove_originals: bool,
    ) -> CopyResult {
        AccountOperation::Copy { mailbox, uids, to, remove_originals };
        AccountOperationReply::Copied(copied) => copied,
    }

    /// Copies messages, and may exceed the quota if the target is a trash.
    pub fn copy_with_trash_room(mailbox: MailboxId, uids: UidSet, to: MailboxRef) -> CopyResult {
        AccountOperation::CopyWithAnyTrashRoom { mailbox, uids, to };
        AccountOperationReply::Copied(copied) => copied,
    }

    /// Expunges messages with the flag `\Deleted`.
    pub fn expunge(mailbox: MailboxId, uids: Option<UidSet>) -> ExpungeResult {
        AccountOperation::Expunge { mailbox, uids };
        AccountOperationReply::Expunged { uids, modseq } => ExpungeResult { uids, modseq },
    }

    /// Expunges messages regardless of their flags.
    pub fn remove(mailbox: MailboxId, uids: UidSet) -> ExpungeResult {
        AccountOperation::Remove { mailbox, uids };
        AccountOperationReply::Expunged { uids, modseq } => ExpungeResult { uids, modseq },
    }

    /// Changes emails by ID.
    pub fn update_emails(updates: Vec<EmailUpdate>) -> EmailsUpdated {
        AccountOperation::UpdateEmailsWithTrashRoom(updates);
        AccountOperationReply::EmailsUpdated(updated) => updated,
    }

    /// Indexes a batch of emails, and returns true if none are left.
    pub fn index_emails(emails: Vec<(MessageId, Vec<u64>)>) -> bool {
        AccountOperation::IndexEmails(emails);
        AccountOperationReply::EmailsIndexed { is_complete } => is_complete,
    }

    /// Changes Sieve scripts, vacation or forwarding.
    pub fn sieve(operation: SieveOperation) -> Result<SieveChanged, SieveRefusal> {
        AccountOperation::Sieve(operation);
        AccountOperationReply::Sieve(outcome) => outcome,
    }

    /// Changes contact cards; `None` if the account was not in the required state.
    pub fn contacts(operation: ContactsOperation) -> Option<ContactsChanged> {
        AccountOperation::Contacts(operation);
        AccountOperationReply::Contacts(changed) => changed,
    }
}

/// Makes an [`adoption_change`](crate::adoption_change) under a migration's fencing token, or
/// without one for an import.
pub fn adopt<T>(token: Option<u64>, call: AdoptionChangeCall<T>) -> AccountOperationCall<T> {
    let change = call.request;
    Call {
        request: AccountOperation::Adopt(AdoptionOperation { token, change }),
        decoder: call.decoder,
    }
}
