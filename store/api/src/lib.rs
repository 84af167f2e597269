//! Traits and types through which the servers use the store.
//!
//! [`Mailstore`] holds the accounts' mail, [`AccountDirectory`] the accounts and addresses,
//! [`SharedTables`] the cluster-wide tables, and [`MailQueue`] the outbound mail. The real
//! implementation sends each call to the shard's leader; the one in `mailrook-store-memory` runs
//! the same state machines over a map.
//!
//! Callers send typed calls through [`DirectoryCalls`], [`MailstoreCalls`] and [`QueueCalls`].
//!
//! Besides the traits, this crate has only the types in their signatures, the options of calls
//! ([`call_context`]), the preparation of messages, and a [`draft`] of the directory. A feature that
//! is built on the traits belongs to its subject's crate.
//!
//! *Architecture Invariant:* this crate depends on neither RocksDB, Raft nor the shard's state
//! machine, so that everything above it compiles and tests quickly.

mod adoption;
mod body_prefetcher;
mod bulk_pool;
pub mod call_context;
mod calls;
mod chunk_codec;
mod contacts;
mod detail_summary;
mod directory;
mod directory_pages;
pub mod draft;
mod email_index;
mod error;
mod job_batches;
mod mail_queue;
mod mailstore;
mod operation_fingerprint;
mod operation_sequence;
mod prepared_message;
mod readback;
mod search_index;
mod shared_tables;
mod subaddress;
mod thread_keys;
mod transmission_begin;
mod word_index;

pub use adoption::AdoptionRequest;
pub use body_prefetcher::BodyPrefetcher;
pub use bulk_pool::BulkPool;
pub use calls::{DirectoryCalls, MailstoreCalls, PendingCall, PendingOperation, QueueCalls};
pub use chunk_codec::{ATTACHMENT_LEN_MIN, copy_body_range, decode_body_range, decompress_chunk};
pub use contacts::batch_card_writes;
pub use detail_summary::DetailSummary;
pub use directory::AccountDirectory;
pub use directory_pages::DirectoryPages;
pub use error::StoreError;
pub use job_batches::batch_jobs;
pub use mail_queue::{EnqueueReceipt, JobReportWithDsn, MailQueue, OutgoingMessage, Transmission};
pub use mailstore::{
    AccountWatch, AppendRequest, BODY_READ_MAX, DeliveryRequest, MailboxRecipient,
    MaildropLockOutcome, Mailstore, MessageLocation, PreparedActions, RestoreRequest,
    RestoredMessage, TierWait, default_mailboxes,
};
pub use operation_fingerprint::OperationFingerprint;
pub use operation_sequence::{OperationTracker, StartedOperation};
pub use prepared_message::{ParsedMessageDetail, PreparedMessage};
pub use readback::Readback;
pub use search_index::{CandidateFilter, SearchIndex, SearchIndexDump};
pub use shared_tables::SharedTables;
pub use thread_keys::strip_localized_prefixes;
pub use transmission_begin::TransmissionBegin;
pub use word_index::{
    AttachmentTexts, KeywordMatches, LocalWordIndex, MessageSet, WordMatches, WordReply,
    WordRequest,
};

pub use mailrook_budget as budget;
pub use mailrook_meta as meta;
pub use mailrook_shard as shard;

use futures::future::BoxFuture;

/// Server annotation (RFC 5464) with an account's JMAP identities (RFC 8621 §6): a JSON object that
/// maps ids to identities.
pub const IDENTITIES_ANNOTATION: &str = "/private/vendor/mailrook/identities";

/// Result of every call to the store. Each call has its own deadline, at which it fails with
/// [`StoreError::Unavailable`].
pub type StoreFuture<'a, T> = BoxFuture<'a, Result<T, StoreError>>;
