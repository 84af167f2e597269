//! Traits and types through which the servers use the store.
//!
//! [`Mailstore`] holds the accounts' mail, [`AccountDirectory`] the accounts and addresses,
//! [`SharedTables`] the cluster-wide tables, and [`MailQueue`] the outbound mail. The real
//! implementation sends each call to the shard's leader; the one in `mailrook-store-memory` runs
//! the same state machines over a map.
//!
//! Callers send typed calls through [`DirectoryCalls`], [`MailstoreCalls`] and [`QueueCalls`].
//!
//! *Architecture Invariant:* this crate depends on neither RocksDB, Raft nor the shard's state
//! machine, so that everything above it compiles and tests quickly.

mod adoption;
mod body_read_ahead;
mod bulk_pool;
mod busy_wait;
mod calls;
mod chunk_codec;
mod cluster_broadcast;
mod contacts;
pub mod delegation;
mod detail_head;
mod detail_summary;
mod directory;
mod directory_pages;
pub mod disablement;
pub mod display_name;
mod domain_access;
pub mod domain_controls;
mod email_index;
mod error;
pub mod guest_access;
mod job_batches;
mod mail_queue;
pub mod mailbox_levels;
mod mailbox_recreation;
mod mailstore;
pub mod message_scan;
pub mod namespaces;
mod operation_fingerprint;
mod operation_sequence;
pub mod policies;
mod prepared_message;
pub mod quota;
mod readback;
pub mod restored_accounts;
mod search_index;
mod searched_text;
mod shared_barrier;
pub mod shared_state;
mod shared_tables;
mod sharing_owners;
pub mod site_domain;
mod special_use_change;
mod stale_reads;
mod stall_observer;
mod subaddress;
mod subaddress_owner;
pub mod subscriptions;
pub mod table_ids;
mod thread_keys;
mod transmission_begin;
mod uploaded_files;
mod word_index;

pub use adoption::AdoptionRequest;
pub use body_read_ahead::{BodyPrefetcher, BodyReadAhead};
pub use bulk_pool::BulkPool;
pub use busy_wait::{clamp_busy_wait, with_busy_wait_limit};
pub use calls::{DirectoryCalls, MailstoreCalls, PendingCall, PendingOperation, QueueCalls};
pub use chunk_codec::{
    ATTACHMENT_LEN_MIN, copy_body_range, decode_body_range, decompress_chunk, to_legacy_chunk,
};
pub use cluster_broadcast::ClusterBroadcast;
pub use contacts::batch_card_writes;
pub use detail_head::{DetailHead, StoredAddresses};
pub use detail_summary::DetailSummary;
pub use directory::AccountDirectory;
pub use directory_pages::DirectoryPages;
pub use domain_access::RevokedDomainAccess;
pub use error::StoreError;
pub use job_batches::batch_jobs;
pub use mail_queue::{EnqueueReceipt, JobReportWithDsn, MailQueue, OutgoingMessage, Transmission};
pub use mailbox_recreation::MailboxRecreation;
pub use mailstore::{
    AccountWatch, AppendRequest, BODY_READ_MAX, DeliveryRequest, MailboxRecipient,
    MaildropLockOutcome, Mailstore, MessageLocation, PreparedActions, RestoreRequest,
    RestoredMessage, default_mailboxes,
};
pub use operation_fingerprint::OperationFingerprint;
pub use operation_sequence::{OperationTracker, StartedOperation};
pub use prepared_message::{ParsedMessageDetail, PreparedMessage};
pub use readback::Readback;
pub use search_index::{CandidateFilter, SearchIndex, SearchIndexDump};
pub use searched_text::with_searched_text;
pub use shared_barrier::{LastRead, Leadership, SharedBarrier};
pub use shared_tables::SharedTables;
pub use sharing_owners::{SHARING_OWNERS_MAX, ShareAudience, SharingOwners};
pub use special_use_change::SpecialUseChange;
pub use stale_reads::StaleReads;
pub use stall_observer::{StallObserver, current_stall_observer, with_stall_observer};
pub use subaddress_owner::{
    address_exists, canonical_recipient, subaddress_owner, subaddress_owner_with, subaddress_owners,
};
pub use transmission_begin::TransmissionBegin;
pub use uploaded_files::{UploadError, UploadedFile, UploadedFiles};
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
