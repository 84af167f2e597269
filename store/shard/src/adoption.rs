//! Adoption of mail from another server or from files, with its UIDs, UIDVALIDITY and POP3 UIDLs:
//! operations, replies and queries. The rules of [`crate::command`] for new variants apply.
//!
//! Every operation is idempotent, so that any process can resume an import or a migration.

use std::fmt;

use mailrook_types::{
    Flags, Keyword, MailboxId, MailboxName, ModSeq, Rights, SpecialUse, Uid, UidSet, UidValidity,
};
use serde::{Deserialize, Serialize};

use crate::{AclEntry, AclGrantee, MailboxStatus, ReplacementMessage};

/// Fence with which a migration worker claims an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationFence {
    /// Fencing token. Only the worker with the highest token may write.
    pub token: u64,
    /// True while the account is still served by an external back end. Only the migration may then
    /// change its mailboxes, and other users cannot see them.
    pub is_exclusive: bool,
}

/// Operation of an import or a migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptionOperation {
    /// Fencing token of the migration; `None` for an import.
    pub token: Option<u64>,
    /// The change.
    pub change: AdoptionChange,
}

/// Change that an import or a migration makes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdoptionChange {
    /// Stores the operation's token as the account's fence. Refused if the stored token is higher,
    /// or if it is equal and this claim would restore exclusivity that was already given up.
    Claim {
        /// See [`MigrationFence::is_exclusive`].
        is_exclusive: bool,
    },
    /// Creates a mailbox if it is missing, and adopts the source's UIDVALIDITY, UIDNEXT and
    /// HIGHESTMODSEQ, unless a UID could then refer to two messages. Answered by
    /// [`AdoptionReply::Opened`].
    OpenMailbox {
        /// Name of the mailbox.
        name: MailboxName,
        /// Special use to adopt; `None` leaves the mailbox's special use unchanged.
        special_use: Option<SpecialUse>,
        /// UIDVALIDITY, UIDNEXT and HIGHESTMODSEQ of the source mailbox, if it has them.
        numbers: Option<ForeignNumbers>,
    },
    /// Raises UIDNEXT to the adopted value.
    FinishMailbox(MailboxId),
    /// Replaces a mailbox, even INBOX, with a new one. Requires an exclusive fence.
    ResetMailbox(MailboxName, MailboxId),
    /// Deletes a mailbox, provided that the name still refers to this mailbox ID.
    DeleteMailbox(MailboxName, MailboxId),
    /// Renames the first mailbox to the second name.
    RenameMailbox(MailboxName, MailboxName),
    /// Subscribes to a mailbox name, or unsubscribes if the flag is `false`.
    Subscribe(MailboxName, bool),
    /// Replaces a grantee's rights to a mailbox.
    SetAcl(MailboxId, AclGrantee, Rights),
    /// Adds the messages that the mailbox does not have yet, regardless of the quota. Answered by
    /// [`AdoptionReply::Added`].
    AddMessages {
        /// The messages and their mailbox.
        messages: ReplacementMessage,
        /// UIDVALIDITY that the mailbox must have.
        uid_validity: UidValidity,
        /// UID to assign to each message, in order.
        uids: Vec<UidChoice>,
    },
    /// Replaces the flags of each set of messages. Answered by [`AdoptionReply::FlagsSet`].
    SetFlags(MailboxId, Vec<(UidSet, Flags)>),
    /// Expunges messages regardless of their flags.
    Expunge(MailboxId, UidSet),
    /// Stores the UIDLs of existing messages.
    SetUidls(MailboxId, Vec<StoredUidl>),
}

/// UIDVALIDITY, UIDNEXT and HIGHESTMODSEQ of a mailbox on another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignNumbers {
    /// UIDVALIDITY.
    pub uid_validity: UidValidity,
    /// UIDNEXT, which must be above every UID that the source has assigned.
    pub uid_next: Uid,
    /// HIGHESTMODSEQ; zero if it is unknown.
    pub highest_modseq: ModSeq,
}

/// Digest of a message's identity in its source. If a mailbox assigns a new UID to a message, or
/// adopts it with [`UidChoice::Once`], it keeps the message's origin for as long as the mailbox exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MessageOrigin(pub [u8; 16]);

impl MessageOrigin {
    /// Hashes an identity that is the same in every run and differs between the messages that go to
    /// one mailbox, even identical ones: the source's UIDVALIDITY and UID, the unique part of a
    /// Maildir file name, or a digest of the content plus its occurrence count.
    pub fn new(identity: &[u8]) -> MessageOrigin {
        let mut hasher = blake3::Hasher::new_derive_key("mailrook message origin 1");
        let mut digest = [0; 16];
        hasher.update(identity).finalize_xof().fill(&mut digest);
        MessageOrigin(digest)
    }
}

/// Rule for choosing the UID of an adopted message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UidChoice {
    /// Use this UID; if it is unavailable, the message is not added.
    Keep(Uid),
    /// Use this UID if it is available, and otherwise a new UID.
    Prefer(Uid, MessageOrigin),
    /// Assign a new UID.
    New(MessageOrigin),
    /// Like `Prefer`, or like `New` without a UID, but the origin is recorded for a kept UID too. A
    /// message with a recorded origin is not added again, even if it was expunged or moved.
    Once(Option<Uid>, MessageOrigin),
}

/// Unique ID of a message in POP3 (RFC 1939 §7).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Uidl(Box<str>);

impl Uidl {
    /// Maximum length. The RFC allows 70 characters, but some servers use whole file names.
    pub const LEN_MAX: usize = 255;

    /// Validates a UIDL; `None` unless it has 1 to [`Uidl::LEN_MAX`] characters from `!` to `~`.
    pub fn parse(text: &[u8]) -> Option<Uidl> {
        let is_valid =
            (1..=Uidl::LEN_MAX).contains(&text.len()) && text.iter().all(u8::is_ascii_graphic);
        is_valid.then(|| Uidl(String::from_utf8_lossy(text).into()))
    }

    /// Derives the UIDL of a message that has no stored UIDL, from numbers that are never reused.
    pub fn derived(uid_validity: UidValidity, uid: Uid) -> Uidl {
        Uidl(format!("{:08x}{:08x}", uid_validity.get(), uid.get()).into())
    }

    /// Returns the UIDL as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Uidl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for Uidl {
    type Error = &'static str;
    fn try_from(text: String) -> Result<Uidl, &'static str> {
        Uidl::parse(text.as_bytes()).ok_or("a UIDL has 1 to 255 visible ASCII characters")
    }
}

impl From<Uidl> for String {
    fn from(uidl: Uidl) -> String {
        uidl.0.into()
    }
}

/// UIDL that a message had on another server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredUidl {
    /// UID of the message on this cluster.
    pub uid: Uid,
    /// Position in the maildrop. POP3 lists the messages with stored UIDLs first, by this number and
    /// then by UID.
    pub order: u32,
    /// The UIDL.
    pub uidl: Uidl,
}

/// Reply to an [`AdoptionOperation`] that returns data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdoptionReply {
    /// The mailbox is ready for messages.
    Opened {
        /// Counters of the mailbox, without keywords.
        status: MailboxStatus,
        /// Special use of the mailbox.
        special_use: Option<SpecialUse>,
        /// True if the mailbox has the source's UIDVALIDITY, and thus keeps the source's UIDs.
        keeps_uids: bool,
    },
    /// Messages were added.
    Added(AdoptedMessages),
    /// Flags were set, except for these keywords, which exceed the mailbox's limit.
    FlagsSet(Vec<Keyword>),
}

/// Result of [`AdoptionChange::AddMessages`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptedMessages {
    /// Outcome for each message, in order.
    pub outcomes: Vec<AdoptionOutcome>,
    /// Keywords that were left out because they exceed the mailbox's limit.
    pub dropped_keywords: Vec<Keyword>,
}

/// Outcome of adopting one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdoptionOutcome {
    /// The message was added under this UID.
    Added(Uid),
    /// The message had already been added under this UID.
    Present(Uid),
    /// The UID belongs to another message, or a client may have seen that it does not exist.
    UidUnavailable,
}

/// Query about adopted mail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdoptionQuery {
    /// Fence of the account. Answered by [`AdoptionAnswer::Fence`].
    Fence,
    /// Counters of INBOX for a POP3 login. Answered by [`AdoptionAnswer::Maildrop`].
    Maildrop,
    /// Next page of a mailbox's stored UIDLs after a UID. Answered by [`AdoptionAnswer::Uidls`].
    Uidls(MailboxId, Option<Uid>),
    /// UIDs of the adopted messages whose origins a mailbox has recorded. Answered by
    /// [`AdoptionAnswer::Origins`].
    Origins(MailboxId, Vec<MessageOrigin>),
    /// ACL of a mailbox, even under an exclusive fence. Answered by [`AdoptionAnswer::Acl`].
    Acl(MailboxId),
}

/// Answer to an [`AdoptionQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdoptionAnswer {
    /// Last claim, if there was one.
    Fence(Option<MigrationFence>),
    /// State of the maildrop.
    Maildrop {
        /// Counters of INBOX.
        status: MailboxStatus,
        /// MODSEQ of the last change of a stored UIDL; zero if the account never had one.
        uidls_modseq: ModSeq,
    },
    /// UIDLs by ascending UID; empty after the last page. A page may include recently expunged
    /// messages.
    Uidls(Vec<StoredUidl>),
    /// UID for each origin, in order.
    Origins(Vec<Option<Uid>>),
    /// Entries of the ACL, ascending by grantee.
    Acl(Vec<AclEntry>),
}
