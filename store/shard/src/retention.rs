//! Kept mail: expunged messages that an account can still restore, or that a legal hold preserves.

use mailrook_types::{BlobHash, Flags, MailboxId, MailboxName, MessageId, Timestamp, Uid, UidSet};
use serde::{Deserialize, Serialize};

use crate::{AclEntry, QuotaLimit};

/// Reserved mailbox of the kept mail, whose UIDs ascend in the order of deletion.
///
/// It has no name, and [`MailboxId::parse`] never yields it. Only the queries `Uids`, `Index`,
/// `Details` and `Signatures` accept it. Its messages have no keywords there.
pub const KEPT_MAILBOX_ID: MailboxId = MailboxId(u64::MAX);

/// Treatment of an account's expunged mail. Like a quota, it is derived from the directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// True if deleted mail is kept until the sweep ends it.
    pub keeps_deleted: bool,
    /// True under a legal hold: all expunged mail is kept, and none can be ended.
    pub has_legal_hold: bool,
    /// Size of the held mail that counts against the quota. The state machine does not compute it,
    /// because no reply may depend on the progress of a purge.
    pub excess_bytes: u64,
}

/// Retention of an account, with the totals of its kept mail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionState {
    /// Retention in force.
    pub retention: Retention,
    /// Number of times that it was set.
    pub version: u64,
    /// Number of kept messages.
    pub messages: u64,
    /// Their total size.
    pub bytes: u64,
    /// Quota of the account.
    pub quota: QuotaLimit,
}

/// Operation on an account's kept mail.
///
/// Messages are named by ID, because their UIDs in [`KEPT_MAILBOX_ID`] differ in a replay of one
/// account. Callers name only messages that a query has listed: a replay would also find one that
/// still awaited its purge. A list has at most
/// [`KEPT_MESSAGES_MAX`](crate::limits::KEPT_MESSAGES_MAX) items.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionOperation {
    /// Sets the retention, unless it was set again after the caller read it.
    Set {
        /// New retention.
        retention: Retention,
        /// [`RetentionState::version`] that the caller read before it read the directory.
        version: u64,
    },
    /// Moves kept messages of the kind [`KeptKind::Deleted`] into a mailbox, where they get new IDs.
    /// Other messages are skipped.
    Restore {
        /// Messages to restore.
        messages: Vec<MessageId>,
        /// Target mailbox.
        to: MailboxId,
    },
    /// Deletes kept messages for good. Under a legal hold it has no effect.
    End(Vec<MessageId>),
    /// Records that an administrator removes the messages with these bodies. From then on they are of
    /// the kind [`KeptKind::Removed`]. The caller expunges or ends them afterwards.
    MarkRemoved(Vec<BlobHash>),
}

/// Query about an account's kept mail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionQuery {
    /// Retention and totals.
    State,
    /// At most `limit` kept messages, oldest first, and no more than fit in one response.
    Messages {
        /// UIDs in [`KEPT_MAILBOX_ID`].
        uids: UidSet,
        /// Maximum number of messages.
        limit: u32,
    },
    /// Next page of the bodies that were marked as removed, in ascending order.
    Removed {
        /// Last hash of the previous page.
        after: Option<BlobHash>,
    },
    /// UIDs in [`KEPT_MAILBOX_ID`] of those of the messages that are kept.
    Uids(Vec<MessageId>),
    /// Next page of the messages that have one of these bodies. It includes kept ones, and may
    /// include expunged ones.
    WithBodies {
        /// Hashes of the bodies.
        bodies: Vec<BlobHash>,
        /// First message to examine.
        first: MessageId,
    },
    /// Checks for expunged mail that may be kept, but is not listed before its purge.
    IsPurging,
}

/// Answer to a [`RetentionQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionAnswer {
    /// Retention and totals.
    State(RetentionState),
    /// Kept messages.
    Messages(Vec<KeptMessage>),
    /// Bodies that were marked as removed; empty after the last page.
    Removed(Vec<BlobHash>),
    /// UIDs of kept messages.
    Uids(UidSet),
    /// Messages with one of the bodies.
    WithBodies(BodyMatches),
    /// True if more kept mail may be about to appear.
    IsPurging(bool),
}

/// Page of the messages that have given bodies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BodyMatches {
    /// Each message, with its body.
    pub found: Vec<(MessageId, BlobHash)>,
    /// First message of the next page.
    pub next: Option<MessageId>,
}

/// Kept message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptMessage {
    /// UID in [`KEPT_MAILBOX_ID`].
    pub uid: Uid,
    /// ID that the message had.
    pub message: MessageId,
    /// Hash of the body.
    pub hash: BlobHash,
    /// RFC822.SIZE.
    pub size: u32,
    /// INTERNALDATE.
    pub internal_date: Timestamp,
    /// Log time at which the last copy was purged, shortly after its expunge.
    pub deleted: Timestamp,
    /// Flags of that copy, without `\Deleted`.
    pub flags: Flags,
    /// Folder that the message was in before it went to the trash.
    pub folder: FormerFolder,
    /// Way in which it was deleted.
    pub kind: KeptKind,
}

/// Folder from which a message was deleted, as it was at that time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerFolder {
    /// ID of the mailbox, which may have been renamed or deleted since; `None` for mail that came
    /// from a backup or from another history.
    pub mailbox: Option<MailboxId>,
    /// Name of the mailbox, from before it was itself moved into the trash.
    pub name: MailboxName,
    /// Rights that the mailbox granted.
    pub acl: Vec<AclEntry>,
}

/// Way in which a kept message was deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeptKind {
    /// A user or the expiry has expunged it. Only this kind is shown to its owner, and restored.
    Deleted,
    /// It was expunged from Drafts under a legal hold.
    Draft,
    /// An administrator has removed it.
    Removed,
}
