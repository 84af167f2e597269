//! Commands in the log of a shard.
//!
//! Postcard encodes an enum variant as its index, so new variants must be appended at the end, and
//! existing ones must never change.

use mailrook_types::{
    AccountId, BlobHash, FlagUpdate, Flags, MailboxId, MailboxName, MessageId, ModSeq, OperationId,
    Rights, RightsUpdate, SpecialUse, Timestamp, Uid, UidSet, UidValidity, UploadId,
};
use serde::{Deserialize, Serialize};

use crate::{
    AccountMoveCommand, AccountMoveStep, AclGrantee, AdoptionChange, AdoptionOperation,
    ColdCommand, ContactsOperation, DeliverCommand, DeliveryAckConfirmation, DeliveryJobAction,
    EmailUpdate, MailboxesUpdate, MaildropLockCommand, MaildropLockHolder, QueueCommand, Retention,
    RetentionOperation, SharedTableCommand, SieveActions, SieveOperation, SlotMoveCommand,
};

/// Command in the log of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardCommand {
    /// Operation on one account, requested by a session or an administrator.
    Account(AccountCommand),
    /// Delivery of one message to accounts of the shard.
    Deliver(DeliverCommand),
    /// Chunk of a body that is too large to be sent inline with the command that uses it.
    Upload(UploadChunkCommand),
    /// Confirmations that senders have seen the acknowledgements of their deliveries.
    Confirm(Vec<DeliveryAckConfirmation>),
    /// Changes of entries in the cluster-wide tables.
    Table(SharedTableCommand),
    /// Advances the log time while nothing else happens, so that expired entries are removed.
    Tick,
    /// Step of a move of table slots between shards. Since feature level 3.
    MoveSlots(SlotMoveCommand),
    /// Skips the UIDs, MODSEQs and IDs that lost changes may have used. Sent after the shard was
    /// restored from a replica that may lack acknowledged changes.
    SkipNumbers,
    /// Step of a move of an account between shards. Since feature level 5.
    MoveAccount(AccountMoveCommand),
    /// Operation on an account's maildrop lock. Since feature level 6.
    MaildropLock(MaildropLockCommand),
    /// Command to the queue of outgoing mail. Since feature level 8.
    Queue(QueueCommand),
    /// Removes the bodies of deleted mail early because the disk is nearly full, one batch per
    /// command, starting with the bodies that would expire at the given time, or with the earliest
    /// if no time is given. Since feature level 10.
    FreeBodies(Option<Timestamp>),
    /// Delivery of a message that a client transmits. Unlike with [`ShardCommand::Deliver`], a
    /// duplicate is detected even if it arrives after the client has retransmitted the message and
    /// seen the acknowledgement.
    DeliverTransmission {
        /// The delivery.
        delivery: DeliverCommand,
        /// Log time at which the transmission began. It is needed only if the reply is
        /// [`CommandRefusal::TransmissionTimeNeeded`](crate::CommandRefusal::TransmissionTimeNeeded).
        begun: Option<Timestamp>,
    },
    /// Rewinds the log time to this entry's timestamp after a clock ran ahead, and starts moving
    /// pending deadlines back by the same amount. [`ShardCommand::Tick`] continues the adjustment.
    RewindTime {
        /// Log time before the command.
        from: Timestamp,
    },
    /// Like [`ShardCommand::DeliverTransmission`], after Sieve scripts have run. Both commands
    /// refuse a recipient whose current scripts have not been run.
    DeliverWithSieve {
        /// The delivery.
        delivery: DeliverCommand,
        /// Log time at which the transmission began.
        begun: Option<Timestamp>,
        /// Actions for each recipient, in order; `None` for one without scripts.
        actions: Vec<Option<SieveActions>>,
        /// Set only by [`ShardCommand::into_salvage`].
        is_salvage: bool,
    },
    /// Adds a batch of existing table entries to the index by key, which is maintained from the
    /// first such command on.
    IndexTables,
    /// Gives a new UIDVALIDITY to a mailbox that may have reused UIDs after a rollback.
    RenewUidValidity {
        /// Owner of the mailbox.
        account: AccountId,
        /// The mailbox. The command has no effect if this shard no longer serves it.
        mailbox: MailboxId,
    },
    /// Command of the cold tier.
    Cold(ColdCommand),
}

impl ShardCommand {
    /// Creates the command for incoming mail. If there are no Sieve actions, it uses the variant
    /// that versions before feature level 13 can decode.
    pub fn transmission(
        delivery: DeliverCommand,
        begun: Option<Timestamp>,
        actions: Vec<Option<SieveActions>>,
    ) -> ShardCommand {
        match actions.iter().all(Option::is_none) {
            true => ShardCommand::DeliverTransmission { delivery, begun },
            false => ShardCommand::DeliverWithSieve { delivery, begun, actions, is_salvage: false },
        }
    }

    /// Adapts a delivery for a replay across a gap in the log. The gap may have contained changes
    /// to scripts and mailboxes, so the adapted command does not check the scripts' assumptions. It
    /// also does not resend outgoing mail.
    #[must_use]
    pub fn into_salvage(self) -> ShardCommand {
        let (delivery, begun, actions) = match self {
            ShardCommand::DeliverTransmission { delivery, begun } => (delivery, begun, Vec::new()),
            ShardCommand::DeliverWithSieve { delivery, begun, actions, .. } => {
                (delivery, begun, actions)
            }
            other => return other,
        };
        ShardCommand::DeliverWithSieve { delivery, begun, actions, is_salvage: true }
    }

    /// True if the command frees disk space, or is a step that clients take towards that: marking
    /// messages as deleted, or moving them to the trash.
    pub fn frees_space(&self) -> bool {
        match self {
            ShardCommand::Account(command) => match &command.operation {
                AccountOperation::Account(change) => {
                    matches!(change, AccountAdminOperation::Delete)
                }
                AccountOperation::DeleteMailbox(_)
                | AccountOperation::DestroyMailbox { .. }
                | AccountOperation::StoreFlags { .. }
                | AccountOperation::StoreFlagsWithUndelete { .. }
                | AccountOperation::ReclaimKeywords
                | AccountOperation::Expunge { .. }
                | AccountOperation::Remove { .. }
                | AccountOperation::CloseMaildrop { .. } => true,
                AccountOperation::Copy { remove_originals, .. } => *remove_originals,
                AccountOperation::SetAcl { update, rights, .. } => {
                    *update == RightsUpdate::Remove || rights.is_empty()
                }
                AccountOperation::Annotate { annotations, .. } => {
                    annotations.iter().all(|new| new.value.is_none())
                }
                AccountOperation::Sieve(operation) => operation.change.frees_space(),
                AccountOperation::Contacts(operation) => operation.frees_space(),
                AccountOperation::Retention(operation) => {
                    !matches!(operation, RetentionOperation::Restore { .. })
                }
                // A fence is small, and an account that cannot lose it receives no mail.
                AccountOperation::Adopt(operation) => matches!(
                    operation.change,
                    AdoptionChange::Claim { .. }
                        | AdoptionChange::DeleteMailbox(..)
                        | AdoptionChange::Expunge(..)
                ),
                AccountOperation::UpdateEmails(updates)
                | AccountOperation::UpdateEmailsWithTrashRoom(updates) => {
                    updates.iter().all(|update| {
                        let mailboxes = update.mailboxes.as_ref();
                        mailboxes.is_none_or(MailboxesUpdate::adds_no_copy)
                    })
                }
                AccountOperation::CopyWithTrashRoom { .. }
                | AccountOperation::CopyWithAnyTrashRoom { .. }
                | AccountOperation::CreateMailbox(_)
                | AccountOperation::CreateMailboxWithUses(_)
                | AccountOperation::RenameMailbox { .. }
                | AccountOperation::RenameMailboxWithUses { .. }
                | AccountOperation::Subscribe { .. }
                | AccountOperation::Append(_)
                | AccountOperation::AppendUploaded { .. }
                | AccountOperation::Replace { .. }
                | AccountOperation::RestoreMessages { .. }
                | AccountOperation::RestoreNumbers { .. }
                | AccountOperation::SetSpecialUse { .. }
                | AccountOperation::IndexEmails(_) => false,
            },
            // These remove expired or confirmed records.
            ShardCommand::Confirm(_) | ShardCommand::Tick | ShardCommand::FreeBodies(_) => true,
            ShardCommand::Deliver(_)
            | ShardCommand::DeliverTransmission { .. }
            | ShardCommand::DeliverWithSieve { .. }
            | ShardCommand::Upload(_)
            | ShardCommand::MoveSlots(_)
            | ShardCommand::IndexTables
            | ShardCommand::RenewUidValidity { .. }
            | ShardCommand::SkipNumbers => false,
            // Nothing expires while the log time is ahead.
            ShardCommand::RewindTime { .. } => true,
            ShardCommand::Table(command) => command.frees_space(),
            ShardCommand::Cold(command) => !matches!(command, ColdCommand::Recall(_)),
            // POP3 sessions delete mail, and none can start without the lock, which is small and
            // removed again.
            ShardCommand::MaildropLock(_) => true,
            ShardCommand::Queue(QueueCommand::Edit { edit, .. }) => {
                !matches!(**edit, crate::JobEdit::Hold(_))
            }
            // A queued message takes space; all other commands help to send it.
            ShardCommand::Queue(command) => !matches!(
                command,
                QueueCommand::Enqueue(_)
                    | QueueCommand::EnqueueTransmission { .. }
                    | QueueCommand::Hold { .. }
                    | QueueCommand::Change { change: DeliveryJobAction::Hold, .. }
            ),
            // The target shard needs space for the account; all other steps end the move or free
            // space.
            ShardCommand::MoveAccount(command) => {
                !matches!(command.step, AccountMoveStep::Begin | AccountMoveStep::Install(_))
            }
        }
    }
}

/// Operation on one account. A retry under the same ID returns the first reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountCommand {
    /// Account to change.
    pub account: AccountId,
    /// ID of the operation.
    pub op: OperationId,
    /// The operation.
    pub operation: AccountOperation,
}

/// Operation on the mail of an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountOperation {
    /// Creates or removes the account, or changes its limits.
    Account(AccountAdminOperation),
    /// CREATE. Missing parents are created too (RFC 9051 §6.3.4).
    CreateMailbox(NewMailbox),
    /// DELETE: removes the mailbox with its messages. Its children stay.
    DeleteMailbox(MailboxName),
    /// RENAME, with all children. Renaming INBOX moves its messages (RFC 9051 §6.3.6).
    RenameMailbox {
        /// Current name.
        from: MailboxName,
        /// New name.
        to: MailboxName,
    },
    /// SUBSCRIBE or UNSUBSCRIBE. The mailbox need not exist (RFC 9051 §6.3.7).
    Subscribe {
        /// Name of the mailbox.
        name: MailboxName,
        /// `false` unsubscribes.
        subscribed: bool,
    },
    /// APPEND of all messages or none (RFC 3502).
    Append(AppendBatch),
    /// STORE.
    StoreFlags {
        /// Mailbox of the messages.
        mailbox: MailboxId,
        /// Messages to change. Those that do not exist are ignored.
        uids: UidSet,
        /// UNCHANGEDSINCE (RFC 7162 §3.1.3): messages changed later are not modified, but listed in
        /// the reply.
        unchanged_since: Option<ModSeq>,
        /// Operation on `flags`: set, add or remove.
        update: FlagUpdate,
        /// The flags.
        flags: Flags,
    },
    /// COPY or MOVE of all messages or none.
    Copy {
        /// Source mailbox.
        mailbox: MailboxId,
        /// Messages to copy. Those that do not exist are ignored.
        uids: UidSet,
        /// Target mailbox.
        to: MailboxRef,
        /// True to expunge the originals in the same step (RFC 6851).
        remove_originals: bool,
    },
    /// EXPUNGE, UID EXPUNGE or CLOSE: removes messages with the flag `\Deleted`.
    Expunge {
        /// Mailbox of the messages.
        mailbox: MailboxId,
        /// Restricts the command to these messages; `None` for all.
        uids: Option<UidSet>,
    },
    /// POP3 QUIT: expunges messages regardless of their flags.
    Remove {
        /// Mailbox of the messages.
        mailbox: MailboxId,
        /// Messages to remove.
        uids: UidSet,
    },
    /// APPEND of more messages than one command can carry. The encoded [`AppendBatch`] was uploaded
    /// before, in uncompressed chunks. If a chunk is missing or differs, the reply is
    /// [`CommandRefusal::BodyMissing`](crate::CommandRefusal::BodyMissing).
    AppendUploaded {
        /// ID of the upload.
        upload: UploadId,
        /// BLAKE3 hash of each chunk.
        digests: Vec<[u8; 32]>,
    },
    /// QUIT of a POP3 session that holds the maildrop lock: like [`AccountOperation::Remove`], and
    /// releases the lock. If another session has taken the lock, nothing changes and the reply is
    /// [`CommandRefusal::MaildropLost`](crate::CommandRefusal::MaildropLost). Since feature level
    /// 6.
    CloseMaildrop {
        /// Session that holds the lock.
        holder: MaildropLockHolder,
        /// Mailbox of the messages.
        mailbox: MailboxId,
        /// Messages to remove.
        uids: UidSet,
    },
    /// COPY that may exceed the quota when the target is the trash, so that clients without MOVE
    /// can delete from a full account. [`QuotaLimit::with_trash_room`] says by how much. Since
    /// feature level 9.
    CopyWithTrashRoom {
        /// Source mailbox.
        mailbox: MailboxId,
        /// Messages to copy. Those that do not exist are ignored.
        uids: UidSet,
        /// Target mailbox.
        to: MailboxRef,
    },
    /// SETACL or DELETEACL (RFC 4314). Since feature level 10.
    SetAcl {
        /// Mailbox to share.
        mailbox: MailboxRef,
        /// Grantee whose rights change.
        grantee: AclGrantee,
        /// Operation on `rights`: set, add or remove.
        update: RightsUpdate,
        /// The rights. An entry without any is removed from the list.
        rights: Rights,
    },
    /// REPLACE (RFC 8508): appends one message and expunges another, both or neither. Since feature
    /// level 10.
    Replace {
        /// Mailbox of the message to expunge.
        mailbox: MailboxId,
        /// Message to expunge. If it does not exist, the reply is
        /// [`CommandRefusal::NoSuchMessage`](crate::CommandRefusal::NoSuchMessage).
        uid: Uid,
        /// Message to append.
        by: ReplacementMessage,
    },
    /// SETMETADATA (RFC 5464 §4.3): changes all annotations or none. Since feature level 10.
    Annotate {
        /// Mailbox to annotate, or [`SERVER_MAILBOX_ID`] for the server.
        mailbox: MailboxId,
        /// Annotations to set or remove.
        annotations: Vec<AnnotationUpdate>,
    },
    /// Adds messages from a backup. Like APPEND, except that the messages keep their original UIDs
    /// if none is below the mailbox's UIDNEXT.
    RestoreMessages {
        /// Messages to append, by ascending UID.
        messages: ReplacementMessage,
        /// Original UIDs of the messages.
        uids: UidSet,
    },
    /// Restores a mailbox's UIDVALIDITY, UIDNEXT and HIGHESTMODSEQ from a backup, so that clients
    /// recognise the mailbox.
    RestoreNumbers {
        /// Mailbox that is being restored.
        mailbox: MailboxRef,
        /// Values from the backup.
        numbers: RestoredNumbers,
    },
    /// Changes emails by their IDs, atomically for each email (RFC 8621 §4.6). Answered by
    /// [`AccountOperationReply::EmailsUpdated`](crate::AccountOperationReply::EmailsUpdated).
    UpdateEmails(Vec<EmailUpdate>),
    /// Indexes a batch of emails stored before feature level 12, so that they can be found by ID
    /// and belong to threads. Each comes with its thread keys, in the order of
    /// [`ShardAnswer::UnindexedEmails`](crate::ShardAnswer::UnindexedEmails). Answered by
    /// [`AccountOperationReply::EmailsIndexed`](crate::AccountOperationReply::EmailsIndexed).
    IndexEmails(Vec<(MessageId, Vec<u64>)>),
    /// Removes a mailbox by ID (RFC 8621 §2.5). If it has been renamed meanwhile, the reply is
    /// [`CommandRefusal::NoSuchMailbox`](crate::CommandRefusal::NoSuchMailbox).
    DestroyMailbox {
        /// Name of the mailbox.
        name: MailboxName,
        /// ID of the mailbox to remove.
        mailbox: MailboxId,
        /// False to refuse if the mailbox has messages. Messages marked as deleted do not count.
        removes_messages: bool,
    },
    /// Assigns or removes the special use of a mailbox (RFC 6154 §4). A mailbox that previously had
    /// this special use loses it.
    SetSpecialUse {
        /// Mailbox to change. INBOX cannot have a special use.
        mailbox: MailboxId,
        /// New use; `None` removes the current one.
        special_use: Option<SpecialUse>,
    },
    /// Like [`AccountOperation::StoreFlags`], except that an email counts as created again if all
    /// its copies had `\Deleted` and one loses it: JMAP clients were told that it was destroyed
    /// (RFC 8621 §4.1.1).
    StoreFlagsWithUndelete {
        /// Mailbox of the messages.
        mailbox: MailboxId,
        /// Messages to change.
        uids: UidSet,
        /// UNCHANGEDSINCE.
        unchanged_since: Option<ModSeq>,
        /// Operation on `flags`: set, add or remove.
        update: FlagUpdate,
        /// The flags.
        flags: Flags,
    },
    /// Drops the keywords that no message has any more from mailboxes that are near their limit.
    ReclaimKeywords,
    /// Changes the Sieve scripts, the vacation response or the forwarding settings. Answered by
    /// [`AccountOperationReply::Sieve`](crate::AccountOperationReply::Sieve).
    Sieve(SieveOperation),
    /// Operation of an import or a migration.
    Adopt(AdoptionOperation),
    /// Changes contact cards. Answered by
    /// [`AccountOperationReply::Contacts`](crate::AccountOperationReply::Contacts).
    Contacts(ContactsOperation),
    /// Changes kept mail, or whether mail is kept. Answered by
    /// [`AccountOperationReply::Retention`](crate::AccountOperationReply::Retention).
    Retention(RetentionOperation),
    /// Like [`AccountOperation::CreateMailbox`], except that a new mailbox with a
    /// [default name](MailboxName::default_use) takes that special use if it is free.
    CreateMailboxWithUses(NewMailbox),
    /// Like [`AccountOperation::RenameMailbox`], except that mailboxes lose their special uses
    /// below a trash, and take free ones under a [default name](MailboxName::default_use).
    RenameMailboxWithUses {
        /// Current name.
        from: MailboxName,
        /// New name.
        to: MailboxName,
    },
    /// Like [`AccountOperation::CopyWithTrashRoom`], but also for clients' own trash folders, for
    /// folders below a trash, and [beyond the extra room](crate::limits::TRASH_COPIES_MAX).
    CopyWithAnyTrashRoom {
        /// Source mailbox.
        mailbox: MailboxId,
        /// Messages to copy. Those that do not exist are ignored.
        uids: UidSet,
        /// Target mailbox.
        to: MailboxRef,
    },
    /// Like [`AccountOperation::UpdateEmails`], with the room of
    /// [`AccountOperation::CopyWithAnyTrashRoom`].
    UpdateEmailsWithTrashRoom(Vec<EmailUpdate>),
}

/// UIDVALIDITY, HIGHESTMODSEQ or UIDNEXT of a mailbox that is being restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoredNumbers {
    /// Sent before the messages. A mailbox that has ever had a message keeps its current values.
    Begin {
        /// UIDVALIDITY.
        uid_validity: UidValidity,
        /// HIGHESTMODSEQ from the backup. The mailbox's new MODSEQs start far above it.
        highest_modseq: ModSeq,
    },
    /// Sent after the messages. The mailbox's new UIDs start far above this UIDNEXT, because
    /// clients may know later messages that the backup lacks.
    End {
        /// UIDNEXT.
        uid_next: Uid,
    },
}

/// Messages to add in an APPEND-like operation, either inline or uploaded beforehand.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplacementMessage {
    /// Sent with the command, as for [`AccountOperation::Append`].
    Carried(AppendBatch),
    /// Uploaded before, as for [`AccountOperation::AppendUploaded`].
    Uploaded {
        /// ID of the upload.
        upload: UploadId,
        /// BLAKE3 hash of each chunk.
        digests: Vec<[u8; 32]>,
    },
}

/// Pseudo mailbox ID for a user's server-level annotations (RFC 5464 §3.2.1.1). No real mailbox has
/// this ID.
pub const SERVER_MAILBOX_ID: MailboxId = MailboxId(0);

/// Annotation to set or remove.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnotationUpdate {
    /// Name in lower case, as names are case-insensitive: `/private/comment`.
    pub entry: String,
    /// New value; `None` removes the annotation.
    #[serde(with = "serde_bytes")]
    pub value: Option<Vec<u8>>,
}

/// Operation on the account as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountAdminOperation {
    /// Creates the account with INBOX and these mailboxes. An existing account stays as it is; a
    /// removed one is not created again
    /// ([`CommandRefusal::NoSuchAccount`](crate::CommandRefusal::NoSuchAccount)).
    Create {
        /// Mailboxes to create. INBOX need not be listed.
        mailboxes: Vec<NewMailbox>,
        /// Storage limits.
        quota: QuotaLimit,
    },
    /// Permanently removes the account with all its mail. For an unknown account a tombstone is
    /// stored, because the command that creates it may arrive later.
    Delete,
    /// Sets the storage limits. Existing mail stays.
    SetQuota(QuotaLimit),
    /// Like [`AccountAdminOperation::Create`], for an account that keeps mail from the start.
    CreateWithRetention {
        /// Mailboxes to create. INBOX need not be listed.
        mailboxes: Vec<NewMailbox>,
        /// Storage limits.
        quota: QuotaLimit,
        /// Treatment of expunged mail.
        retention: Retention,
    },
}

impl AccountAdminOperation {
    /// Returns the operation that creates an account, in the older variant if that suffices.
    pub fn create(mailboxes: Vec<NewMailbox>, quota: QuotaLimit, retention: Retention) -> Self {
        match retention == Retention::default() {
            true => AccountAdminOperation::Create { mailboxes, quota },
            false => AccountAdminOperation::CreateWithRetention { mailboxes, quota, retention },
        }
    }

    /// True if the operation creates the account.
    pub fn creates(&self) -> bool {
        matches!(self, Self::Create { .. } | Self::CreateWithRetention { .. })
    }
}

/// Storage limits of an account (RFC 9208). `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaLimit {
    /// Limit of the STORAGE resource, in bytes. The protocol uses units of 1,024 bytes.
    pub storage_bytes: Option<u64>,
    /// Limit of the MESSAGE resource: the number of messages.
    pub messages: Option<u64>,
}

impl QuotaLimit {
    /// Limits for copies into the trash: the quota plus 10 %. The extra room is at least 64 MiB
    /// (enough for the largest message) and 1,000 messages.
    pub fn with_trash_room(self) -> QuotaLimit {
        let more = |limit: u64, least: u64| limit.saturating_add((limit / 10).max(least));
        QuotaLimit {
            storage_bytes: self.storage_bytes.map(|limit| more(limit, 64 << 20)),
            messages: self.messages.map(|limit| more(limit, 1_000)),
        }
    }
}

/// Mailbox to create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMailbox {
    /// Full name.
    pub name: MailboxName,
    /// Special use (RFC 6154).
    pub special_use: Option<SpecialUse>,
    /// True to subscribe to it as well.
    pub subscribed: bool,
}

/// Reference to a mailbox, by ID or by its name at the time that the command is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MailboxRef {
    /// Mailbox identified by its ID.
    Id(MailboxId),
    /// Mailbox identified by its name.
    Name(MailboxName),
    /// The kept mail, as the target of [`AccountOperation::RestoreMessages`]. The messages count as
    /// deleted now, and from a folder that was private.
    Kept {
        /// Name of that folder.
        folder: MailboxName,
        /// True for the kind [`KeptKind::Draft`](crate::KeptKind::Draft).
        is_draft: bool,
    },
}

impl MailboxRef {
    /// Target of an APPEND that only repairs damaged copies of its bodies. No mailbox has this ID,
    /// so every version refuses the command, and adds no message.
    pub const REPAIR_ONLY: MailboxRef = MailboxRef::Id(MailboxId(0));
}

/// Messages of one APPEND.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendBatch {
    /// Target mailbox.
    pub mailbox: MailboxRef,
    /// Messages in order. They get consecutive UIDs.
    pub messages: Vec<NewMessage>,
}

/// Message to store, with everything that is derived from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMessage {
    /// Body of the message.
    pub body: NewMessageBody,
    /// Header fields that precede the body and belong to this copy alone (Return-Path, Received).
    #[serde(with = "serde_bytes")]
    pub prefix: Vec<u8>,
    /// INTERNALDATE.
    pub internal_date: Timestamp,
    /// Initial flags.
    pub flags: Flags,
}

impl NewMessage {
    /// Bytes of mail and derived data that the message adds to a command.
    pub fn inline_len(&self) -> usize {
        let body = match &self.body.source {
            BodySource::Inline(chunks) => chunks.iter().map(|chunk| chunk.bytes.len()).sum(),
            BodySource::Uploaded { .. } => 0,
        };
        body + self.body.detail.len() + self.body.signature.len() + self.prefix.len()
    }
}

/// Body of a message with its derived data, the same for every recipient.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMessageBody {
    /// Hash of the raw bytes.
    pub hash: BlobHash,
    /// Size of the raw bytes, without any prefix.
    pub size: u32,
    /// Number of bytes by which the body grows when every line, including the last, ends with CRLF.
    pub crlf_growth: u32,
    /// Location of the chunks.
    pub source: BodySource,
    /// Envelope and body structure, in a versioned encoding. The state machine does not interpret
    /// them.
    #[serde(with = "serde_bytes")]
    pub detail: Vec<u8>,
    /// Search signature, in a versioned encoding. The state machine does not interpret it.
    #[serde(with = "serde_bytes")]
    pub signature: Vec<u8>,
}

/// Location of a body's chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BodySource {
    /// Sent with the command.
    Inline(Vec<BodyChunk>),
    /// Uploaded before. If a chunk is missing or differs, the reply is
    /// [`CommandRefusal::BodyMissing`](crate::CommandRefusal::BodyMissing), and the proposer
    /// uploads them again.
    Uploaded {
        /// ID of the upload.
        upload: UploadId,
        /// BLAKE3 hash of each stored chunk.
        digests: Vec<[u8; 32]>,
    },
}

/// Part of a body. Every chunk but the last has [`BodyChunk::RAW_LEN`] raw bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BodyChunk {
    /// Encoding of `bytes`.
    pub codec: BodyChunkCodec,
    /// The encoded bytes.
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
}

impl BodyChunk {
    /// Uncompressed size of a chunk: 256 KiB, so that no log entry is large enough to delay others.
    pub const RAW_LEN: usize = 256 * 1024;

    /// True if the chunk has a codec from before feature level 14.
    pub fn is_legacy(&self) -> bool {
        matches!(self.codec, BodyChunkCodec::Raw | BodyChunkCodec::Lz4)
    }
}

/// Encoding of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BodyChunkCodec {
    /// Uncompressed.
    Raw,
    /// One LZ4 block without a frame.
    Lz4,
    /// One zstd frame that states its content size.
    Zstd,
    /// A [`SplitChunk`](crate::SplitChunk).
    Split,
}

/// Chunk of an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadChunkCommand {
    /// ID of the upload.
    pub upload: UploadId,
    /// Zero-based number of the chunk. If a chunk is sent twice, the second replaces the first.
    pub index: u32,
    /// Log time at which an unused upload expires.
    pub expires: Timestamp,
    /// The chunk.
    pub chunk: BodyChunk,
}
