//! The administration of a running server, as others ask for it: requests, replies, and a client.
//!
//! JSON over HTTP: `POST /v1/command` with `{"command":"account-add","address":"user@example.test","password":"…"}` answers 200
//! with the reply, 409 when it is refused, 400 when it is not understood, 503 when the store cannot be reached. Lists come in pages of
//! at most 1,000 records, fewer where they are long; `after` is the last one seen, and nothing comes after the last. Fields are only ever
//! added.
//!
//! *Architecture Invariant:* this crate knows no store and no server, so that whoever administers one builds neither.
#![allow(
    missing_docs,
    reason = "fields are named as in the JSON; those that need a word have it"
)]

mod account;
mod backup;
mod bayes;
mod catch_up;
mod client;
mod cluster;
mod dkim;
mod dns_record;
mod erasure;
mod finding;
mod lockout;
mod moves;
mod queue;
mod reply;
mod request;
mod restore;
mod scrub;
mod secret;
mod session;
mod shards;
mod share;
mod status;
mod subject;

pub use account::{
    AccountInfo, AccountLocation, AccountUsage, AliasInfo, AppPasswordInfo, AppPasswordUse,
    DomainInfo, FIRST_PASSWORD, MailboxInfo, PasswordInfo, PasswordScope,
};
pub use backup::{
    BackupDestination, BackupOutcome, BackupPruned, BackupRun, BackupSnapshot, BackupStatus,
    S3Access,
};
pub use bayes::{BayesClassification, BayesStatistics, BayesTrainingMessage};
pub use catch_up::ReplicaCatchUp;
pub use client::{AdminClient, AdminClientError};
pub use cluster::{
    AutoRebalanceStatus, BlockedReplicaMoves, ClientDrainStatus, ClusterCaStatus,
    ClusterNodeStatus, ClusterStatus, LocalClusterView, LocalReplicaStatus, MissingReplicas,
    NodeLossImpact, PeerNodeStatus, RaftGroupStatus, ReplicaDigest, ShardVerification,
    VerificationVerdict, ZoneLossImpact,
};
pub use dkim::{DkimKey, DkimKeyKind};
pub use dns_record::{DnsRecord, quoted, zone_text};
pub use erasure::{ErasureGap, ErasureReport};
pub use finding::{Finding, Severity, Subsystem};
pub use lockout::AccountLockout;
pub use moves::{
    AccountMoveInfo, AccountMoveRequest, AccountMoveRequestOutcome, AccountMoveTarget, ShardLoad,
};
pub use queue::{
    CHANGED_MAX, DeliveryState, DestinationBacklog, InvalidQueueName, QueueAction,
    QueueAddressFilter, QueueCursor, QueueEntryName, QueueFilter, QueueOrLogName, QueueOverview,
    QueuePage, QueuedJobInfo, QueuedJobName, QueuedMessageInfo, QueuedMessageName,
    QueuedRecipientInfo, UnreachedShard,
};
pub use reply::{AdminReply, ErrorBody, ReloadResult};
pub use request::AdminRequest;
pub use restore::{
    RESTORE_BYTES_MAX, RestoreBatch, RestoreReply, RestoreStep, RestoredPassword,
    RestoredSecondFactor, StoredMessageInfo,
};
pub use scrub::{DamagedMessage, ReplicaDamage, ScrubStatus};
pub use secret::Secret;
pub use session::{
    BrowserSessionInfo, SessionDetail, SessionInfo, SessionPage, SessionProtocol, SessionStall,
    SessionsEnded, UnreachedNode, format_duration_ms,
};
pub use shards::list_shards;
pub use share::{MailboxShare, ShareGrantee};
pub use status::{CertificateInfo, FailedOrderInfo, ListenerInfo, ServerHealth, ServerStatus};
