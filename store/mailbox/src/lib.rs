//! Deterministic state machine of a shard: accounts with their mailboxes, messages and bodies, a
//! part of the mail queue, and a part of the cluster-wide tables.
//!
//! The log carries [`ShardCommand`]s. The state machine turns each into writes to an ordered
//! key-value store and a [`ShardReply`]. A [`ShardQuery`] is executed on a snapshot of that store.
//! `key` describes the layout of the store, `record` the formats of its values.
//!
//! *Architecture Invariant:* this crate knows no Raft, no sockets, no clock and no randomness, and
//! it parses no mail: everything derived from a message comes with the command.

mod access;
mod account_move;
mod account_move_record;
mod adoption;
mod annotation;
mod apply;
mod body;
#[cfg(any(test, feature = "test-invariants"))]
mod check;
mod chunk_owners;
mod command;
mod contact_records;
mod contacts;
mod deduplication;
mod delivery;
mod digest;
mod digest_check;
mod email;
mod emails;
mod expiry;
mod export;
mod field_reader;
mod key;
pub mod limits;
mod mailbox_edit;
mod mailbox_names;
mod mailbox_reader;
mod maildrop_lock;
mod message;
mod purge;
mod query;
mod query_handler;
mod queue;
mod record;
mod replay;
mod reply;
mod reply_cache;
mod scan;
mod shared_table;
mod sieve;
mod sieve_actions;
mod sieve_records;
mod state_machine;
mod table_page;
mod table_slots;
#[cfg(test)]
mod testing;
mod thread_keys;
mod threads;
mod tracking;
mod transaction;
mod transmission;
mod uid_bitmap;
mod wire;

pub use access::{AclEntry, AclGrantee, effective_rights};
pub use account_move::{
    AccountMoveCommand, AccountMoveProgress, AccountMoveReply, AccountMoveStage, AccountMoveStep,
    MoveFencingToken, MovedKeyValue, MovedKeyValues, MovedMessageDetail,
};
pub use adoption::{
    AdoptedMessages, AdoptionAnswer, AdoptionChange, AdoptionOperation, AdoptionOutcome,
    AdoptionQuery, AdoptionReply, ForeignNumbers, LEVEL_ADOPTION, MessageOrigin, MigrationFence,
    StoredUidl, UidChoice, Uidl,
};
#[cfg(any(test, feature = "test-invariants"))]
pub use check::check_invariants;
pub use chunk_owners::{ChunkOwner, find_chunk_owners};
pub use command::{
    AccountAdminOperation, AccountCommand, AccountOperation, AnnotationUpdate, AppendBatch,
    BodyChunk, BodyChunkCodec, BodySource, LEVEL_KEYWORD_RECLAIM, LEVEL_KEYWORD_SEARCH,
    LEVEL_LATE_TRANSMISSIONS, LEVEL_RESTORE, LEVEL_SHARING, LEVEL_SHORT_READS, LEVEL_SPECIAL_USE,
    LEVEL_TABLE_RANGES, LEVEL_TIME_REWIND, LEVEL_TRASH_ROOM, LEVEL_UNDELETE, MailboxRef,
    NewMailbox, NewMessage, NewMessageBody, QuotaLimit, ReplacementMessage, RestoredNumbers,
    SERVER_MAILBOX_ID, ShardCommand, UploadChunkCommand,
};
pub use contacts::{
    CardId, CardOutcome, CardWrite, ContactsChanged, ContactsOperation, ContactsPage,
    ContactsQuery, ContactsState, LEVEL_CONTACTS, StoredCard,
};
pub use delivery::{
    DeduplicationKey, DeliverCommand, DeliverCommandRecipient, DeliveredMessageLocation,
    DeliveryAckConfirmation, DeliveryOutcome,
};
pub use digest::{account_digest, shard_digest};
pub use digest_check::check_account_digests;
pub use email::{
    EmailChanges, EmailDetail, EmailLocation, EmailRecord, EmailUpdate, EmailsUpdated,
    LEVEL_EMAILS, MailboxListChanges, MailboxesUpdate,
};
pub use expiry::{has_bodies_to_free, has_overdue_cleanup};
pub use export::{body_chunk_keys, message_chunk_key, visit_chunk_keys};
pub use key::slot_of_table_key;
pub use maildrop_lock::{
    LEVEL_POP3_LOCK, MaildropLockAction, MaildropLockCommand, MaildropLockHolder, MaildropLockReply,
};
pub use query::{
    AccountChanges, Annotation, MailboxChangeCursor, MailboxChanges, MailboxInfo, MailboxList,
    MailboxStatus, MessageDetail, MessageIndexEntry, QuotaUsage, ShardAnswer, ShardQuery,
    SharedMailbox,
};
pub use query_handler::{NoOpCheck, execute_query};
pub use queue::{
    ClaimedDeliveryJob, ClaimedJobBatch, DeliveryJobAction, DeliveryJobId, DeliveryJobInfo,
    DeliveryJobReport, DeliveryJobState, DestinationSummary, EnqueueAckConfirmation,
    EnqueueCommand, EnqueueResult, JobClaimId, JobClaimRequest, JobReportOutcome,
    LEVEL_IRREGULAR_ADDRESSES, LEVEL_JOINT_REPORTS, LEVEL_QUEUE, LEVEL_QUEUE_LOG_IDS,
    NewDeliveryJob, NewQueuedMessage, QueueAnswer, QueueCommand, QueueQuery, QueueReply,
    QueueSummary, QueuedDsnNotify, QueuedEnvelope, QueuedMessageId, QueuedMessageInfo,
    QueuedMessageOrigin, QueuedRecipient, TransportRequirements, deduplication_slot,
    has_unconfirmed_transmissions,
};
pub use replay::{
    AccountReplay, account_keys, begin_partial_replay, is_cleanup_key, single_chunk_key,
};
pub use reply::{
    AccountOperationReply, AppendResult, CommandRefusal, CopyResult, ShardReply, StoreFlagsResult,
};
pub use shared_table::{
    MovedTableEntry, SharedTableCommand, SharedTableId, SharedTableOp, SharedTableReply,
    SlotMoveCommand, SlotMoveReply, SlotMoveStep,
};
pub use sieve::{
    AccountSieve, Forwarding, LEVEL_SIEVE, ScriptId, ScriptInfo, ScriptRef, ScriptSelection,
    ScriptText, SieveChange, SieveChanged, SieveOperation, SieveRefusal, SieveSnapshot, Vacation,
};
pub use sieve_actions::{
    Filing, MessageProvenance, SenderStatus, SieveActions, SieveDeliveryRefusal, SieveMail,
    TrackingId,
};
pub use state_machine::ShardStateMachine;
pub use table_page::{TablePage, TablePageBuilder};
pub use thread_keys::read_thread_keys;
