//! Admin API of a running server: request and reply types, and a client.
//!
//! The protocol is JSON over HTTP, as `docs/admin-api.md` describes. Its reference, [`openapi()`],
//! is generated from these types, so their doc comments are written for users of the API. Each
//! request has a row in [`OPERATIONS`]. Fields are only ever added.
//!
//! *Architecture Invariant:* this crate depends on neither the store nor the server, so admin tools
//! do not have to build them.
#![allow(
    missing_docs,
    reason = "field names match the JSON; only those that need an explanation are documented"
)]

mod account;
mod account_import;
mod account_sync;
mod administrator;
mod audit;
mod backend;
mod backup;
mod bayes;
mod catch_up;
mod client;
mod cluster;
mod console_session;
mod delegation;
mod dkim;
mod dns_record;
mod erasure;
mod finding;
mod folder_restore;
mod journal;
mod json;
mod lifecycle;
mod lockout;
mod message;
mod metric_history;
mod migration;
mod moves;
mod openapi;
mod operation;
mod overview;
mod queue;
mod quota;
mod remote;
mod reply;
mod report;
mod request;
mod restore;
mod role;
mod rule;
mod scrub;
mod secret;
mod sending;
mod session;
mod shards;
mod share;
mod sieve;
mod status;
mod subject;
mod trace;

pub use account::{
    AccountInfo, AccountLocation, AccountUsage, AliasInfo, AppPasswordInfo, AppPasswordUse,
    DomainInfo, FIRST_PASSWORD, MailboxInfo, PasswordInfo, PasswordScope,
};
pub use account_import::{
    IMPORTED_ACCOUNTS_MAX, ImportOutcome, ImportResult, ImportedAccount, ImportedSecret,
};
pub use account_sync::{
    AccountSyncChange, AccountSyncOptions, AccountSyncOutcome, AccountSyncProblem,
    AccountSyncReply, AccountSyncReport, AccountSyncRequest, AccountSyncRun, AccountSyncSelection,
    AccountSyncStatus, AccountSyncStep,
};
pub use administrator::{
    ADMIN_TOKEN_PREFIX, AdminTokenInfo, AdministratorInfo, AdministratorReply,
    AdministratorRequest, NewSecondFactor,
};
pub use audit::{LOGIN_UID_HEADER, login_uid};
pub use backend::{
    AccountHomeInfo, BackendChange, BackendDeliveryTarget, BackendInfo, BackendLogin, BackendProbe,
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
    AutoRebalanceStatus, BlockedReplicaMoves, ClientDrainStatus, ClusterCaStatus,
    ClusterNodeStatus, ClusterStatus, LocalClusterView, LocalReplicaStatus, MissingReplicas,
    NodeLossImpact, PeerNodeStatus, RaftGroupStatus, ReplicaDigest, ShardVerification,
    VerificationVerdict, ZoneLossImpact,
};
pub use console_session::{
    CONSOLE_COOKIE, ConsoleSession, SignInOptions, SignInRefusal, SignInRequest,
};
pub use delegation::{DelegationReply, DelegationRequest, Grant, GrantPermission};
pub use dkim::{DkimKey, DkimKeyKind, DkimRotationReply, DkimRotationRequest, DkimRotationStep};
pub use dns_record::{CheckedDnsRecord, DnsCheck, DnsRecord, DnsVerdict, quoted, zone_text};
pub use erasure::{ErasureGap, ErasureReport};
pub use finding::{Finding, Severity, Subsystem};
pub use folder_restore::{
    FolderRestoreJob, FolderRestoreReply, FolderRestoreReport, FolderRestoreRequest,
    FolderRestoreState, FolderSelection, RecoveryPoint, RestoredFolder,
};
pub use journal::{JournalBacklog, JournalInfo, JournalReply, JournalRequest};
pub use lifecycle::{
    DependentSettings, DomainAliasChange, DomainRecordCounts, DomainRenamePlan,
    DomainRenameProgress, LifecycleReply, LifecycleRequest, Offboarding, OffboardingRequest,
    OffboardingStep, StepOutcome,
};
pub use lockout::AccountLockout;
pub use message::{
    FoundMessage, MESSAGES_REMOVED_MAX, MailboxLocation, MessageChunk, MessageCursor, MessagePage,
    MessageReply, MessageRequest, MessageSearch, UnsearchedMail,
};
pub use metric_history::{HistoryRange, MetricHistory, MetricPoint};
pub use migration::{
    MIGRATION_BATCH_MAX, MIGRATION_PREVIEW_MAX, MigrationAccount, MigrationAction, MigrationInfo,
    MigrationOutcome, MigrationPreview, MigrationState, MigrationSummary,
};
pub use moves::{
    AccountMoveInfo, AccountMoveRequest, AccountMoveRequestOutcome, AccountMoveTarget, ShardLoad,
};
pub use openapi::openapi;
pub use operation::{OPERATIONS, Operation, OperationError};
pub use overview::Overview;
pub use queue::{
    CHANGED_MAX, DeliveryState, DestinationBacklog, InvalidQueueName, QueueAction,
    QueueAddressFilter, QueueCursor, QueueEntryName, QueueFilter, QueueOrLogName, QueueOverview,
    QueuePage, QueueSenders, QueuedJobInfo, QueuedJobName, QueuedMessageInfo, QueuedMessageName,
    QueuedRecipientInfo, SenderBacklog, UnreachedShard,
};
pub use quota::{
    AccountWithUsage, AutoexpungeInfo, DefaultQuotaInfo, EffectiveLimit, EffectiveQuota,
    LimitSetting, QUOTA_UNLIMITED, QuotaReply, QuotaRequest, QuotaSource,
};
pub use remote::{AdminUrl, RemoteServer};
pub use reply::{AdminReply, ErrorBody, ReloadResult};
pub use report::{
    DmarcSource, DmarcSummary, ImportedReport, REPORT_FILE_BYTES_MAX, REPORT_ROWS_MAX,
    ReportCoverage, ReportDescription, ReportMailbox, ReportReply, ReportRequest, ReportSelection,
    TlsFailure, TlsSessions, TlsSummary, UnreadableReportInfo,
};
pub use request::AdminRequest;
pub use restore::{
    PolicyState, RESTORE_BYTES_MAX, RESTORE_STAGING_PREFIX, RestoreBatch, RestoreReply,
    RestoreStep, RestoredCard, RestoredPassword, RestoredPolicy, RestoredSecondFactor,
    RestoredSubject, RestoredUidl, StoredMessageInfo,
};
pub use role::{InvalidRoleGrant, Role, RoleGrant};
pub use rule::{
    NewRule, RuleAction, RuleChange, RuleConditions, RuleInfo, RuleOrigin, RuleReply, RuleRequest,
    RuleScope, RuleTestDestination, RuleTestMatch, RuleTestMessage,
};
pub use scrub::{DamagedMessage, ReplicaDamage, ScrubStatus};
pub use secret::Secret;
pub use sending::{
    HoldInfo, LimitChange, LimitInfo, OwnerLimits, PerLimit, RelayInfo, RelayLogin, RelaySender,
    RelayTlsPolicy, SendingReply, SendingRequest,
};
pub use session::{
    BrowserSessionInfo, SessionDetail, SessionInfo, SessionPage, SessionProtocol, SessionStall,
    SessionsEnded, UnreachedNode, format_duration_ms,
};
pub use shards::list_shards;
pub use share::{MailboxShare, ShareGrantee};
pub use sieve::{AccountSieveInfo, ForwardingInfo, ScriptOwner, SieveScriptInfo, VacationInfo};
pub use status::{CertificateInfo, FailedOrderInfo, ListenerInfo, ServerHealth, ServerStatus};
pub use trace::{
    AccountLoginsInfo, AuditEntryInfo, FailedLoginInfo, LoginInfo, MessageTrace,
    TRACED_MESSAGES_MAX, TraceClientInfo, TraceEventInfo, TraceReply, TraceRequest, TraceResult,
    TraceRetention, TraceStepInfo,
};
