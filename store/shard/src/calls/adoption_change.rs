//! Typed call for each [`AdoptionChange`], to be wrapped with
//! [`account_operation::adopt`](crate::account_operation::adopt).

use mailrook_types::{
    Flags, Keyword, MailboxId, MailboxName, ReplyDecoder, Rights, SpecialUse, UidSet, calls,
};

use crate::{
    AccountOperationReply, AclGrantee, AdoptedMessages, AdoptionChange, AdoptionReply,
    ExpungeResult, ForeignNumbers, MailboxStatus, StoredUidl,
};

/// Mailbox that is ready for adopted messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenedMailbox {
    /// Counters of the mailbox, without keywords.
    pub status: MailboxStatus,
    /// Special use of the mailbox.
    pub special_use: Option<SpecialUse>,
    /// True if the mailbox has the source's UIDVALIDITY, and thus keeps the source's UIDs.
    pub keeps_uids: bool,
}

calls! {
    AdoptionChange => AccountOperationReply;

    /// Stores the operation's token as the account's fence.
    pub fn claim(is_exclusive: bool) -> () {
        AdoptionChange::Claim { is_exclusive };
        AccountOperationReply::Done => (),
    }

    /// Creates a mailbox if it is missing, and adopts the source's numbers.
    pub fn open_mailbox(
        name: MailboxName,
        special_use: Option<SpecialUse>,
        numbers: Option<ForeignNumbers>,
    ) -> OpenedMailbox {
        AdoptionChange::OpenMailbox { name, special_use, numbers };
        AccountOperationReply::Adopted(AdoptionReply::Opened { status, special_use, keeps_uids }) => {
            OpenedMailbox { status, special_use, keeps_uids }
        },
    }

    /// Raises UIDNEXT to the adopted value.
    pub fn finish_mailbox(mailbox: MailboxId) -> () {
        AdoptionChange::FinishMailbox(mailbox);
        AccountOperationReply::Done => (),
    }

    /// Replaces a mailbox with a new one.
    pub fn reset_mailbox(name: MailboxName, mailbox: MailboxId) -> () {
        AdoptionChange::ResetMailbox(name, mailbox);
        AccountOperationReply::Done => (),
    }

    /// Deletes a mailbox, provided that its name still refers to this ID.
    pub fn delete_mailbox(name: MailboxName, mailbox: MailboxId) -> () {
        AdoptionChange::DeleteMailbox(name, mailbox);
        AccountOperationReply::Done => (),
    }

    /// Renames a mailbox.
    pub fn rename_mailbox(from: MailboxName, to: MailboxName) -> () {
        AdoptionChange::RenameMailbox(from, to);
        AccountOperationReply::Done => (),
    }

    /// Subscribes to a mailbox name, or unsubscribes.
    pub fn subscribe(name: MailboxName, subscribed: bool) -> () {
        AdoptionChange::Subscribe(name, subscribed);
        AccountOperationReply::Done => (),
    }

    /// Replaces a grantee's rights to a mailbox.
    pub fn set_acl(mailbox: MailboxId, grantee: AclGrantee, rights: Rights) -> () {
        AdoptionChange::SetAcl(mailbox, grantee, rights);
        AccountOperationReply::Done => (),
    }

    /// Replaces flags, and returns the keywords that exceed the mailbox's limit.
    pub fn set_flags(mailbox: MailboxId, flags: Vec<(UidSet, Flags)>) -> Vec<Keyword> {
        AdoptionChange::SetFlags(mailbox, flags);
        AccountOperationReply::Adopted(AdoptionReply::FlagsSet(dropped)) => dropped,
    }

    /// Expunges messages regardless of their flags.
    pub fn expunge(mailbox: MailboxId, uids: UidSet) -> ExpungeResult {
        AdoptionChange::Expunge(mailbox, uids);
        AccountOperationReply::Expunged { uids, modseq } => ExpungeResult { uids, modseq },
    }

    /// Stores the UIDLs of existing messages.
    pub fn set_uidls(mailbox: MailboxId, uidls: Vec<StoredUidl>) -> () {
        AdoptionChange::SetUidls(mailbox, uidls);
        AccountOperationReply::Done => (),
    }
}

/// Decoder for [`AdoptionChange::AddMessages`]. It has no call, because the store's client builds
/// the request after it has uploaded the bodies.
pub const ADD_MESSAGES: ReplyDecoder<AccountOperationReply, AdoptedMessages> =
    ReplyDecoder::new("add_messages", |reply| match reply {
        AccountOperationReply::Adopted(AdoptionReply::Added(added)) => Some(added),
        _ => None,
    });
