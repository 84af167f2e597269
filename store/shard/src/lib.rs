//! Vocabulary of a shard: its commands, replies and queries, with their limits and feature levels.
//!
//! The log carries [`ShardCommand`]s, each of which yields a [`ShardReply`]. A [`ShardQuery`] yields
//! a [`ShardAnswer`]. The state machine in `mailrook-mailbox` executes both. Modules such as
//! [`shard_query`] and [`account_operation`] pair each request with the type of its reply.
//!
//! *Architecture Invariant:* this crate knows neither the state machine nor its key layout, so that
//! front ends compile without them.

mod access;
mod account_move;
mod adoption;
mod calls;
mod cold;
mod command;
mod contacts;
mod custody;
mod delivery;
mod email;
mod hold_kind;
mod job_edit;
pub mod limits;
mod mailbox_version;
mod maildrop_lock;
mod query;
mod queue;
mod queue_encoding;
mod reply;
mod required_feature;
mod retention;
mod shared_table;
mod sieve;
mod sieve_actions;
mod split_chunk;
mod table_page;
mod thread_keys;
pub mod transmissions;
mod wire;

pub use access::{AclEntry, AclGrantee, effective_rights};
pub use account_move::{
    AccountMoveCommand, AccountMoveProgress, AccountMoveReply, AccountMoveStage, AccountMoveStep,
    MoveFencingToken, MovedKeyValue, MovedKeyValues, MovedMessageDetail,
};
pub use adoption::{
    AdoptedMessages, AdoptionAnswer, AdoptionChange, AdoptionOperation, AdoptionOutcome,
    AdoptionQuery, AdoptionReply, ForeignNumbers, MessageOrigin, MigrationFence, StoredUidl,
    UidChoice, Uidl,
};
pub use calls::{
    AccountMoveStepCall, AccountOperationCall, AdoptionChangeCall, QueueCommandCall,
    QueueQueryCall, ShardCommandCall, ShardQueryCall, account_move_step, account_operation,
    adoption_change, adoption_query, queue_command, queue_query, retention_call, shard_command,
    shard_query,
};
pub use cold::{ColdCommand, ColdLocation, ColdPart, PackId, PackedPart, PartKey, RecalledPart};
pub use command::{
    AccountAdminOperation, AccountCommand, AccountOperation, AnnotationUpdate, AppendBatch,
    BodyChunk, BodyChunkCodec, BodySource, MailboxRef, NewMailbox, NewMessage, NewMessageBody,
    QuotaLimit, ReplacementMessage, RestoredNumbers, SERVER_MAILBOX_ID, ShardCommand,
    UploadChunkCommand,
};
pub use contacts::{
    CardId, CardOutcome, CardWrite, ContactsChanged, ContactsOperation, ContactsPage,
    ContactsQuery, ContactsState, StoredCard,
};
pub use custody::{
    Custody, DirectFiling, ForwardOwner, HoldOwner, HoldReason, JobHold, LocalTarget, SenderTrust,
    UndeliverableCursor, UndeliverableJob, UndeliverablePage, UndeliverableTotals,
};
pub use delivery::{
    DeduplicationKey, DeliverCommand, DeliverCommandRecipient, DeliveredMessageLocation,
    DeliveryAckConfirmation, DeliveryOutcome,
};
pub use email::{
    EmailChanges, EmailDetail, EmailLocation, EmailRecord, EmailUpdate, EmailsUpdated,
    MailboxListChanges, MailboxesUpdate,
};
pub use hold_kind::HoldKind;
pub use job_edit::{JobEdit, JobEditOutcome, JobSelection, Redirection};
pub use mailbox_version::MailboxVersion;
pub use maildrop_lock::{
    MaildropLockAction, MaildropLockCommand, MaildropLockHolder, MaildropLockReply,
};
pub use query::{
    AccountChanges, Annotation, MailboxChangeCursor, MailboxChanges, MailboxInfo, MailboxList,
    MailboxStatus, MessageDetail, MessageIndexEntry, QuotaUsage, ShardAnswer, ShardQuery,
    SharedMailbox,
};
pub use queue::{
    ClaimedDeliveryJob, ClaimedJobBatch, DeliveryJobAction, DeliveryJobId, DeliveryJobInfo,
    DeliveryJobReport, DeliveryJobState, DestinationSummary, EnqueueAckConfirmation,
    EnqueueCommand, EnqueueResult, JobClaimId, JobClaimRequest, JobReportOutcome, NewDeliveryJob,
    NewQueuedMessage, QueueAnswer, QueueCommand, QueueQuery, QueueReply, QueueSummary,
    QueuedDsnNotify, QueuedEnvelope, QueuedMessageId, QueuedMessageInfo, QueuedMessageOrigin,
    QueuedRecipient, TransportRequirements, deduplication_slot,
};
pub use reply::{
    AccountOperationReply, AppendResult, CommandRefusal, CopyResult, ExpungeResult, ShardReply,
    StoreFlagsResult,
};
pub use retention::{
    BodyMatches, FormerFolder, KEPT_MAILBOX_ID, KeptKind, KeptMessage, Retention, RetentionAnswer,
    RetentionOperation, RetentionQuery, RetentionState,
};
pub use shared_table::{
    MovedTableEntry, SharedTableCommand, SharedTableId, SharedTableOp, SharedTableReply,
    SlotMoveCommand, SlotMoveReply, SlotMoveStep, slot_of_table_key,
};
pub use sieve::{
    AccountSieve, Forwarding, ScriptId, ScriptInfo, ScriptRef, ScriptSelection, ScriptText,
    SieveChange, SieveChanged, SieveOperation, SieveRefusal, SieveSnapshot, TargetBinding,
    Vacation,
};
pub use sieve_actions::{
    Filing, MessageProvenance, SenderStatus, SieveActions, SieveDeliveryRefusal, SieveMail,
    TrackingId,
};
pub use split_chunk::{LoadedChunk, SplitChunk};
pub use table_page::{TablePage, TablePageBuilder};
pub use thread_keys::{distinct_thread_keys, read_thread_keys};
