//! Traits and types through which the servers use the store, with an in-memory implementation for
//! tests.
//!
//! [`Mailstore`] has the accounts' mail, [`AccountDirectory`] the accounts and addresses,
//! [`SharedTables`] the cluster-wide tables, and [`MailQueue`] the outgoing mail. The real
//! implementation sends each call to the node that leads the shard; the one in [`memory`] runs the
//! same state machines over a map.
//!
//! *Architecture Invariant:* this crate knows no RocksDB and no Raft, so that everything above it
//! compiles and tests fast.

mod body_read_ahead;
mod cluster_broadcast;
mod directory;
mod domain_access;
mod email_index;
mod error;
mod mail_queue;
mod mailstore;
pub mod memory;
mod operation_fingerprint;
mod operation_sequence;
mod prepared_message;
mod shared_tables;
mod sharing_owners;
mod stall_observer;
mod subaddress;
pub mod table_ids;
mod thread_keys;
mod transmission_begin;
mod uploaded_files;

pub use body_read_ahead::BodyReadAhead;
pub use cluster_broadcast::ClusterBroadcast;
pub use directory::AccountDirectory;
pub use domain_access::RevokedDomainAccess;
pub use error::{StoreError, unexpected_reply};
pub use mail_queue::{EnqueueReceipt, JobReportWithDsn, MailQueue, OutgoingMessage, Transmission};
pub use mailstore::{
    AccountWatch, AppendRequest, BODY_READ_MAX, DeliveryRequest, MailboxRecipient,
    MaildropLockOutcome, Mailstore, MessageLocation, RestoreRequest, RestoredMessage,
    default_mailboxes,
};
pub use operation_fingerprint::OperationFingerprint;
pub use operation_sequence::{OperationTracker, StartedOperation};
pub use prepared_message::{
    ParsedMessageDetail, PreparedMessage, copy_body_range, decompress_chunk,
};
pub use shared_tables::SharedTables;
pub use sharing_owners::{SHARING_OWNERS_MAX, ShareAudience, SharingOwners};
pub use stall_observer::{StallObserver, current_stall_observer, with_stall_observer};
pub use transmission_begin::TransmissionBegin;
pub use uploaded_files::{UploadError, UploadedFile, UploadedFiles};

pub use mailrook_mailbox as shard;
pub use mailrook_meta as meta;

use futures::future::BoxFuture;

/// Result of every call to the store. A call ends by its own deadline, at the latest with
/// [`StoreError::Unavailable`].
pub type StoreFuture<'a, T> = BoxFuture<'a, Result<T, StoreError>>;
