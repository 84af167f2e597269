//! Replies to commands. They are stored and sent between nodes, so new variants are only appended,
//! as in [`crate::command`].

use mailrook_types::{MailboxId, ModSeq, Timestamp, UidSet, UidValidity};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{
    AccountMoveReply, AdoptionReply, ContactsChanged, DeliveryAckConfirmation, DeliveryOutcome,
    EmailsUpdated, MaildropLockReply, QueueReply, SharedTableReply, SieveChanged,
    SieveDeliveryRefusal, SieveRefusal, SlotMoveReply,
};

/// Reply to a [`ShardCommand`](crate::ShardCommand).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardReply {
    /// Reply to an operation on an account.
    Account(Result<AccountOperationReply, CommandRefusal>),
    /// Reply to a delivery: the outcome for each recipient, in order.
    Deliver(Vec<DeliveryOutcome>),
    /// Reply to an uploaded chunk.
    Uploaded(Result<(), CommandRefusal>),
    /// Reply to confirmations, ticks and `SkipNumbers`.
    Done,
    /// Reply to table changes: one result for each, in order. The whole command is refused only if
    /// it may be a stale retry, or if a slot is on another shard.
    Table(Result<Vec<SharedTableReply>, CommandRefusal>),
    /// Reply to a step of a slot move.
    Slots(Result<SlotMoveReply, CommandRefusal>),
    /// Reply to a step of an account move.
    Move(Result<AccountMoveReply, CommandRefusal>),
    /// Reply to confirmations, listing those for accounts on other shards. The client must send
    /// them there.
    ConfirmationsNotHere(Vec<DeliveryAckConfirmation>),
    /// Reply to a delivery, plus its piggybacked confirmations for accounts on other shards.
    DeliverAndConfirmationsNotHere(Vec<DeliveryOutcome>, Vec<DeliveryAckConfirmation>),
    /// Reply to a maildrop lock command.
    Maildrop(Result<MaildropLockReply, CommandRefusal>),
    /// Reply to a mail queue command.
    Queue(Result<QueueReply, CommandRefusal>),
    /// Reply to [`FreeBodies`](crate::ShardCommand::FreeBodies): the expiry time at which to
    /// continue, if more bodies remain.
    BodiesFreed(Option<Timestamp>),
}

/// Reply to an operation on an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountOperationReply {
    /// The operation was executed.
    Done,
    /// The mailbox was created.
    Created(MailboxId),
    /// Messages were appended.
    Appended(AppendResult),
    /// Flags were stored.
    FlagsStored(StoreFlagsResult),
    /// Messages were copied or moved.
    Copied(CopyResult),
    /// Messages were expunged.
    Expunged {
        /// The expunged messages.
        uids: UidSet,
        /// MODSEQ of the change; the mailbox's highest if nothing was expunged.
        modseq: ModSeq,
    },
    /// The annotations were changed, with this MODSEQ.
    Annotated(ModSeq),
    /// Outcome of an email update, for each email separately.
    EmailsUpdated(EmailsUpdated),
    /// A batch of emails was indexed.
    EmailsIndexed {
        /// True if no more are left.
        is_complete: bool,
    },
    /// Outcome of a change of Sieve data.
    Sieve(Result<SieveChanged, SieveRefusal>),
    /// Outcome of an operation of an import or a migration.
    Adopted(AdoptionReply),
    /// Outcome of changes of contact cards; `None` if the account was not in the required state.
    Contacts(Option<ContactsChanged>),
    /// Number of messages, marks or settings that an operation on kept mail has changed.
    Retention(u64),
}

/// Location of appended messages (APPENDUID, RFC 4315).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendResult {
    /// Target mailbox.
    pub mailbox: MailboxId,
    /// UIDVALIDITY of the mailbox.
    pub uid_validity: UidValidity,
    /// UIDs of the messages, in order.
    pub uids: UidSet,
    /// MODSEQ of the messages.
    pub modseq: ModSeq,
}

/// Result of STORE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreFlagsResult {
    /// Messages whose flags have changed.
    pub changed: UidSet,
    /// Messages not changed because of UNCHANGEDSINCE (MODIFIED, RFC 7162).
    pub modified: UidSet,
    /// MODSEQ of the changed messages; the mailbox's highest if none changed.
    pub modseq: ModSeq,
}

/// Result of expunging messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpungeResult {
    /// The expunged messages.
    pub uids: UidSet,
    /// MODSEQ of the change; the mailbox's highest if nothing was expunged.
    pub modseq: ModSeq,
}

/// Location of copied messages (COPYUID, RFC 4315).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyResult {
    /// Target mailbox.
    pub mailbox: MailboxId,
    /// UIDVALIDITY of the target.
    pub uid_validity: UidValidity,
    /// UIDs of the originals that existed, ascending.
    pub from: UidSet,
    /// UIDs of the copies, in the same order.
    pub to: UidSet,
    /// MODSEQ of the copies, and of the expunged originals.
    pub modseq: ModSeq,
}

/// Reason for refusing a command, which has changed nothing. The same command would be refused
/// again, except where noted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum CommandRefusal {
    /// The account is not on this shard. It may have moved, so the client looks up its placement.
    /// In reply to an account creation, this means that the account was removed.
    #[error("the account is not on this shard")]
    NoSuchAccount,
    /// The mailbox does not exist.
    #[error("there is no such mailbox")]
    NoSuchMailbox,
    /// A mailbox with this name exists.
    #[error("a mailbox of that name already exists")]
    MailboxExists,
    /// INBOX can be neither deleted nor replaced by RENAME.
    #[error("INBOX cannot be deleted or replaced")]
    InboxIsFixed,
    /// RENAME would make the mailbox a descendant of itself.
    #[error("a mailbox cannot be moved below itself")]
    BelowItself,
    /// Another mailbox of the account has that special use.
    #[error("another mailbox has that special use")]
    SpecialUseTaken,
    /// The account would exceed its quota.
    #[error("the account is over its quota")]
    OverQuota,
    /// A limit of the store, named in the text, is reached. The reply cache stores the text, so it
    /// must never change: replicas of different versions would differ.
    #[error("a limit is reached: {0}")]
    Limit(String),
    /// Chunks of a body are missing. Send them, then repeat the command.
    #[error("the message's body is missing, send it again")]
    BodyMissing,
    /// The client has already seen the reply to this operation or a later one, or the reply cache
    /// has expired.
    #[error("the operation is too old to be retried")]
    StaleOperation,
    /// A table slot is not on this shard. Nothing was changed, and a retry would change nothing
    /// either: the client refreshes its slot map and sends a new operation to the right shard.
    #[error("cluster-wide table slot {0} is not on this shard")]
    SlotNotHere(u16),
    /// The step belongs to a slot move that has finished or did not start on this shard.
    #[error("cluster-wide table slot {0} is not part of that move on this shard")]
    StaleSlotMove(u16),
    /// The account is on another shard, or is being moved. Nothing was changed, and the refusal is
    /// not cached: the client looks up the placement and sends the same operation there.
    #[error("the account is on another shard or is being moved")]
    AccountNotHere,
    /// The step belongs to an account move that has finished, did not start on this shard, or was
    /// taken over by another mover.
    #[error("the account is not part of that move on this shard")]
    StaleAccountMove,
    /// Another session has taken the maildrop lock after its lease expired.
    #[error("another session has taken over the maildrop")]
    MaildropLost,
    /// The message to be replaced does not exist.
    #[error("the message no longer exists")]
    NoSuchMessage,
    /// The account would have too many annotations, or too large ones.
    #[error("the mailboxes have too many annotations")]
    TooManyAnnotations,
    /// An identical message was recently delivered and confirmed, so this transmission is a
    /// duplicate if it started before then. Retry the command with the transmission's start time.
    #[error("the start time of the transmission is required")]
    TransmissionTimeNeeded,
    /// The mailbox has messages, and the command may only remove an empty one.
    #[error("the mailbox is not empty")]
    MailboxHasMessages,
    /// The actions of a recipient's Sieve scripts were not executed.
    #[error("{0}")]
    SieveDelivery(SieveDeliveryRefusal),
    /// The account is still served by an external back end, and only its migration may change its
    /// mailboxes. The command may succeed after the cutover.
    #[error("the account is being migrated from another server")]
    AccountMigrating,
    /// The operation's fencing token is not the account's current token, or the operation needs an
    /// exclusive fence and the fence is not exclusive.
    #[error("another worker has taken over the account's migration")]
    StaleMigration,
}

impl CommandRefusal {
    /// Returns the refusal for a keyword that would exceed a mailbox's keyword limit.
    pub fn keyword_limit() -> CommandRefusal {
        let max = crate::limits::KEYWORDS_MAX;
        CommandRefusal::Limit(format!("{max} keywords in a mailbox"))
    }

    /// True if [`AccountOperation::ReclaimKeywords`](crate::AccountOperation::ReclaimKeywords) may help.
    pub fn is_keyword_limit(&self) -> bool {
        *self == CommandRefusal::keyword_limit()
    }
}
