//! Admin API of a running server: request and reply types, and a client.
//!
//! The protocol is JSON over HTTP, as `docs/reference/admin-api.md` describes. Its reference,
//! [`openapi()`], is generated from these types, so their doc comments are written for users of the
//! API. Each operation is declared once, in `commands.rs` or in the file of its group. Fields are
//! only ever added.
//!
//! *Architecture Invariant:* this crate depends on neither the store nor the server, so admin tools
//! do not have to build them.
#![allow(
    missing_docs,
    reason = "field names match the JSON; only those that need an explanation are documented"
)]

mod access;
mod account;
mod account_import;
mod account_sync;
mod administrator;
mod apply;
mod audit;
mod backend;
mod backup;
mod bayes;
mod catch_up;
mod client;
mod cluster;
mod cold;
mod commands;
mod console_session;
mod counted;
mod delegation;
mod deleted_mail;
mod dkim;
mod dns_record;
mod erasure;
mod folder_restore;
mod hosting;
mod journal;
mod json;
mod known_fields;
mod legal_hold;
mod lifecycle;
mod lockout;
mod memory;
mod message;
mod metric_history;
mod migration;
mod moves;
mod namespace;
pub mod new_address;
mod openapi;
mod operation;
mod overview;
mod pages;
mod queue;
mod quota;
mod remote;
mod report;
mod restore;
pub mod restore_calls;
mod role;
mod rule;
mod scrub;
mod secret;
mod sending;
mod settings;
mod shards;
mod share;
mod sieve;
mod status;
mod trace;
mod upgrade;

pub use access::{Permission, Target};
pub use account::{
    AccountInfo, AccountLocation, AccountUsage, AliasInfo, AppPasswordInfo, AppPasswordUse,
    DisablingAuthority, DomainInfo, FIRST_PASSWORD, MailboxInfo, PasswordInfo, PasswordScope,
    SsoBindingInfo,
};
pub use account_import::{
    AccountFileRow, IMPORTED_ACCOUNTS_MAX, ImportOutcome, ImportResult, ImportedAccount,
    ImportedSecret,
};
pub use apply::{
    ApplyPlan, ApplyProblem, ApplyStep, Declaration, DeclaredAccount, DeclaredAlias,
    DeclaredDomain, DeclaredQuota,
};
pub use audit::{LOGIN_UID_HEADER, login_uid};
pub use backend::{
    AccountHomeInfo, BackendChange, BackendDeliveryTarget, BackendInfo, BackendLogin,
    BackendSecurity, BackendServer, BackendSetting, ClientAddressMethod,
};
pub use backup::{
    BackupDestination, BackupOutcome, BackupPruned, BackupRun, BackupSnapshot, BackupStatus,
    S3Access,
};
pub use bayes::{BayesClassification, BayesStatistics, BayesTrainingMessage};
pub use catch_up::ReplicaCatchUp;
pub use client::{AdminClient, AdminClientError};
pub use cluster::{
    AUTO_REBALANCE_BYTES_PER_SECOND, AutoRebalanceStatus, BlockedReplicaMoves, ClientDrainStatus,
    ClusterCaStatus, ClusterNodeStatus, ClusterStatus, LinkFault, LocalClusterView,
    LocalReplicaStatus, MissingReplicas, NodeDiskStatus, NodeLatency, NodeLossImpact,
    OldCopyStatus, PairStatus, PeerNodeStatus, RaftGroupStatus, ReplicaDigest, ShardVerification,
    VerificationVerdict, ZoneLossImpact,
};
pub use console_session::{
    CONSOLE_COOKIE, ConsoleSession, SignInOptions, SignInRefusal, SignInRequest,
};
pub use counted::counted;
pub use deleted_mail::{DeletedFolder, DeletedMailReport, DeletedMailSelection};
pub use dns_record::{CheckedDnsRecord, DnsCheck, DnsRecord, DnsVerdict, quoted, zone_text};
pub use erasure::{ErasureGap, ErasureReport};
pub use lockout::AccountLockout;
pub use mailrook_admin_types::*;
pub use memory::NodeMemory;
pub use metric_history::{HistoryRange, MetricHistory, MetricPoint};
pub use migration::{
    MIGRATION_BATCH_MAX, MIGRATION_CUTOVER_MAX, MIGRATION_PAGE_MAX, MIGRATION_PREVIEW_MAX,
    MigrationAccount, MigrationAction, MigrationCheck, MigrationExceptions, MigrationInfo,
    MigrationOutcome, MigrationPreview, MigrationState, MigrationSummary,
};
pub use moves::{
    AccountMoveInfo, AccountMoveRequest, AccountMoveRequestOutcome, AccountMoveTarget, ShardLoad,
};
pub use openapi::openapi;
pub use operation::{AdminCall, OPERATIONS, Operation, OperationError, Section};
pub use overview::Overview;
pub use pages::Pages;
pub use queue::{
    CHANGED_MAX, DeliveryState, DestinationBacklog, QueueAction, QueueAddressFilter, QueueCursor,
    QueueFilter, QueueOverview, QueuePage, QueueSenders, QueuedHeaderField, QueuedHoldInfo,
    QueuedHoldKind, QueuedJobInfo, QueuedMessageInfo, QueuedPreview, QueuedRecipientInfo,
    QueuedSubject, SUBJECTS_MAX, SenderBacklog, UndeliverableBacklog,
};
pub use remote::{AdminUrl, RemoteServer};
pub use restore::{
    PolicyState, RESTORE_BYTES_MAX, RESTORE_WRITE_WINDOW, RestoreReply, RestoreStep,
    RestoredAccount, RestoredCard, RestoredPassword, RestoredPolicy, RestoredSecondFactor,
    RestoredSetting, RestoredSubject, restore_origin,
};
pub use role::{InvalidRoleGrant, Role, RoleGrant};
pub use scrub::{DamagedMessage, ReplicaDamage, ScrubStatus};
pub use secret::Secret;
pub use shards::list_shards;
pub use share::{MailboxShare, ShareGrantee};
pub use sieve::{AccountSieveInfo, ForwardingInfo, ScriptOwner, SieveScriptInfo, VacationInfo};
pub use status::{CertificateInfo, FailedOrderInfo, ListenerInfo, ServerHealth, ServerStatus};
pub use upgrade::{UpcomingDefault, UpgradeStatus};

// Modules that declare operations are exported whole, so that a new type needs no entry here.
pub use account_sync::*;
pub use administrator::*;
pub use cold::{ColdShardStatus, ColdStatus};
pub use commands::*;
pub use delegation::*;
pub use dkim::*;
pub use folder_restore::*;
pub use hosting::*;
pub use journal::*;
pub use legal_hold::*;
pub use lifecycle::*;
pub use message::*;
pub use namespace::*;
pub use quota::*;
pub use report::*;
pub use rule::*;
pub use sending::*;
pub use settings::*;
pub use trace::*;
