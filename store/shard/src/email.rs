//! The JMAP view of emails (RFC 8621 §4): an account's messages by ID, regardless of which
//! mailboxes contain them. The rules of [`crate::command`] for new variants apply.

use mailrook_types::{
    BlobHash, FlagUpdate, Flags, MailboxId, MessageId, ModSeq, ThreadId, Timestamp, Uid,
};
use serde::{Deserialize, Serialize};

use crate::CommandRefusal;

/// Email with its copies in mailboxes. It has at least one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmailRecord {
    /// EMAILID.
    pub message: MessageId,
    /// THREADID. It never changes.
    pub thread: ThreadId,
    /// INTERNALDATE.
    pub received: Timestamp,
    /// Size of prefix and body in bytes.
    pub size: u32,
    /// Number of bytes added by converting line ends to CRLF; see
    /// [`NewMessageBody`](crate::NewMessageBody).
    pub crlf_growth: u32,
    /// Copies, ascending by mailbox and UID.
    pub locations: Vec<EmailLocation>,
    /// Stored details, if the query asked for them.
    pub detail: Option<EmailDetail>,
}

/// Copy of an email in a mailbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmailLocation {
    /// Mailbox of the copy.
    pub mailbox: MailboxId,
    /// UID of the copy.
    pub uid: Uid,
    /// Flags and keywords of the copy.
    pub flags: Flags,
}

/// Data stored beside the body of an email, as in [`MessageDetail`](crate::MessageDetail).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmailDetail {
    /// Hash of the body.
    pub hash: BlobHash,
    /// Size of the body in bytes, without the prefix.
    pub body_size: u32,
    /// Header fields that precede the body.
    #[serde(with = "serde_bytes")]
    pub prefix: Vec<u8>,
    /// Envelope and body structure, as in [`NewMessageBody`](crate::NewMessageBody).
    #[serde(with = "serde_bytes")]
    pub detail: Vec<u8>,
}

/// Changes of an account's emails and threads after a MODSEQ (RFC 8620 §5.2). Each ID is in at most
/// one list. `destroyed` may include emails that the client has never seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmailChanges {
    /// MODSEQ up to which all changes are included. Pass it as `since` in the next query.
    pub modseq: ModSeq,
    /// False if there are later changes.
    pub is_complete: bool,
    /// New emails.
    pub created: Vec<MessageId>,
    /// Emails whose flags or mailboxes have changed.
    pub updated: Vec<MessageId>,
    /// Emails that are in no mailbox any more.
    pub destroyed: Vec<MessageId>,
    /// New threads.
    pub threads_created: Vec<ThreadId>,
    /// Threads whose set of emails has changed.
    pub threads_updated: Vec<ThreadId>,
    /// Threads that no longer have any emails.
    pub threads_destroyed: Vec<ThreadId>,
}

/// Changes of an account's mailboxes after a MODSEQ (RFC 8621 §2.2). Each ID is in one list at most.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailboxListChanges {
    /// Current MODSEQ. Pass it as `since` in the next query.
    pub modseq: ModSeq,
    /// New mailboxes.
    pub created: Vec<MailboxId>,
    /// Changed mailboxes.
    pub updated: Vec<MailboxId>,
    /// True if nothing but the counters of the updated mailboxes has changed.
    pub only_counts_changed: bool,
    /// Deleted mailboxes.
    pub destroyed: Vec<MailboxId>,
}

/// Atomic update of one email.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmailUpdate {
    /// Email to change.
    pub message: MessageId,
    /// Operations on the flags of every copy, in order; `None` leaves the flags unchanged.
    pub flags: Option<Vec<(FlagUpdate, Flags)>>,
    /// Change to the set of mailboxes that contain the email; `None` for no change.
    pub mailboxes: Option<MailboxesUpdate>,
}

impl EmailUpdate {
    /// Returns the number of flag operations plus the number of mailboxes that the update lists.
    pub fn steps(&self) -> usize {
        let flags = self.flags.as_ref().map_or(0, Vec::len);
        flags
            + match &self.mailboxes {
                None => 0,
                Some(MailboxesUpdate::Set(mailboxes)) => mailboxes.len(),
                Some(MailboxesUpdate::Change { add, remove }) => add.len() + remove.len(),
            }
    }
}

/// Change of the mailboxes that contain an email. If none is left, the email is destroyed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MailboxesUpdate {
    /// Puts the email into these mailboxes and no others.
    Set(Vec<MailboxId>),
    /// Adds and removes mailboxes. A mailbox that is in both lists is removed.
    Change {
        /// Mailboxes to add.
        add: Vec<MailboxId>,
        /// Mailboxes to remove.
        remove: Vec<MailboxId>,
    },
}

impl MailboxesUpdate {
    /// True if the update cannot increase the number of mailboxes that contain the email.
    pub(crate) fn adds_no_copy(&self) -> bool {
        match self {
            MailboxesUpdate::Set(mailboxes) => mailboxes.len() <= 1,
            MailboxesUpdate::Change { add, remove } => add.len() <= remove.len(),
        }
    }
}

/// Outcome of [`AccountOperation::UpdateEmails`](crate::AccountOperation::UpdateEmails).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmailsUpdated {
    /// MODSEQ of the account afterwards.
    pub modseq: ModSeq,
    /// Outcome for each email, in order. [`CommandRefusal::NoSuchMessage`] if there is no such email.
    pub outcomes: Vec<Result<(), CommandRefusal>>,
}
