//! Replies to commands. They are stored and sent between nodes, so new variants are only appended,
//! as in [`crate::command`].

use mailrook_types::{MailboxId, ModSeq, Timestamp, UidSet, UidValidity};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{
    AccountMoveReply, DeliveryAckConfirmation, DeliveryOutcome, EmailsUpdated, MaildropLockReply,
    QueueReply, SharedTableReply, SlotMoveReply,
};

/// Reply to a [`ShardCommand`](crate::ShardCommand).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardReply {
    /// To an operation on an account.
    Account(Result<AccountOperationReply, CommandRefusal>),
    /// To a delivery: the outcome for each recipient, in order.
    Deliver(Vec<DeliveryOutcome>),
    /// To an uploaded chunk.
    Uploaded(Result<(), CommandRefusal>),
    /// To confirmations, ticks and skipped numbers.
    Done,
    /// To table changes: a reply for each, in order. The command is refused as a whole only if it
    /// may be a repetition, or if a slot is on another shard.
    Table(Result<Vec<SharedTableReply>, CommandRefusal>),
    /// To a step of a slot move.
    Slots(Result<SlotMoveReply, CommandRefusal>),
    /// To a step of an account move.
    Move(Result<AccountMoveReply, CommandRefusal>),
    /// To confirmations of which these belong to accounts on other shards. They must be sent there.
    ConfirmationsNotHere(Vec<DeliveryAckConfirmation>),
    /// To a delivery, with confirmations that it brought for accounts on other shards.
    DeliverAndConfirmationsNotHere(Vec<DeliveryOutcome>, Vec<DeliveryAckConfirmation>),
    /// To a step with a maildrop lock.
    Maildrop(Result<MaildropLockReply, CommandRefusal>),
    /// To a command to the mail queue.
    Queue(Result<QueueReply, CommandRefusal>),
    /// To [`FreeBodies`](crate::ShardCommand::FreeBodies): time from which there are more bodies to
    /// remove.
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
    /// Emails were updated, or not, each on its own.
    EmailsUpdated(EmailsUpdated),
    /// Some emails were carried over.
    EmailsIndexed {
        /// True if no more are left.
        is_complete: bool,
    },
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
    /// The account is not on this shard. It may have moved, so the client looks up its
    /// placement. For the creation of an account: it was removed.
    #[error("the account is not on this shard")]
    NoSuchAccount,
    /// The mailbox does not exist.
    #[error("there is no such mailbox")]
    NoSuchMailbox,
    /// A mailbox with this name exists.
    #[error("there is a mailbox of that name already")]
    MailboxExists,
    /// INBOX can be neither deleted nor replaced by RENAME.
    #[error("INBOX cannot be deleted or replaced")]
    InboxIsFixed,
    /// RENAME of a mailbox to a name below itself.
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
    #[error("the operation is too old to be recognised")]
    StaleOperation,
    /// A table slot is not on this shard. Nothing was changed, and a repetition changes nothing
    /// either: the client refreshes its slot map and sends a new operation to the right shard.
    #[error("slot {0} of the tables is not on this shard")]
    SlotNotHere(u16),
    /// Step of a slot move that is over, or did not begin here.
    #[error("slot {0} of the tables is not part of that move on this shard")]
    StaleSlotMove(u16),
    /// The account is on another shard, or is being moved. Nothing was changed, and the refusal is
    /// not cached: the client looks up the placement and sends the same operation there.
    #[error("the account is on another shard or is being moved")]
    AccountNotHere,
    /// Step of an account move that is over or did not begin here, or that another mover has taken
    /// over.
    #[error("the account is not part of that move on this shard")]
    StaleAccountMove,
    /// Another session has taken the maildrop lock after its lease expired.
    #[error("another session has taken over the maildrop")]
    MaildropLost,
    /// The message to be replaced does not exist.
    #[error("the message is gone")]
    NoSuchMessage,
    /// The account would have too many annotations, or too large ones.
    #[error("the mailboxes have too many annotations")]
    TooManyAnnotations,
    /// The same bytes were transmitted and confirmed a moment ago. If this transmission began before
    /// that, it is the same message. Tell its begin, and repeat the command.
    #[error("the time at which the transmission began is needed")]
    TransmissionTimeNeeded,
    /// The mailbox is only to be removed without messages.
    #[error("the mailbox has messages")]
    MailboxHasMessages,
}

impl CommandRefusal {
    /// Refusal of a keyword for which a mailbox has no room.
    pub(crate) fn keyword_limit() -> CommandRefusal {
        let max = crate::limits::KEYWORDS_MAX;
        CommandRefusal::Limit(format!("{max} keywords in a mailbox"))
    }

    /// True if [`AccountOperation::ReclaimKeywords`](crate::AccountOperation::ReclaimKeywords) may help.
    pub fn is_keyword_limit(&self) -> bool {
        *self == CommandRefusal::keyword_limit()
    }
}
