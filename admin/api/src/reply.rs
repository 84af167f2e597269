//! Replies of a server.

use mailrook_types::Address;
use serde::{Deserialize, Serialize};

use crate::{
    AccountInfo, AccountLocation, AccountMoveInfo, AccountMoveRequest, AccountSieveInfo,
    AccountUsage, AliasInfo, AppPasswordInfo, BackupPruned, BackupRun, BayesClassification,
    BayesStatistics, ClusterNodeStatus, DkimKey, DnsRecord, DomainInfo, ErasureReport, Finding,
    MailboxInfo, MailboxShare, PasswordInfo, QueueOverview, QueuePage, QueuedMessageInfo,
    QueuedMessageName, RestoreReply, Secret, ServerHealth, ServerStatus, SessionDetail,
    SessionPage, SessionsEnded, ShardLoad, ShardVerification, SieveScriptInfo, UnreachedNode,
    UnreachedShard,
};

/// A reply from the admin API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum AdminReply {
    /// Grants, and changes to them.
    Delegation {
        delegation_reply: Box<crate::DelegationReply>,
    },
    /// Default quotas, usage and autoexpunge.
    Quota { quota_reply: Box<crate::QuotaReply> },
    /// Received DMARC and TLS reports.
    Report {
        report_reply: Box<crate::ReportReply>,
    },
    /// State of a DKIM key rotation.
    DkimRotation {
        dkim_rotation: Box<crate::DkimRotationReply>,
    },
    /// Result of a request about an alias domain, a domain's rename or an offboarding.
    Lifecycle {
        lifecycle_reply: Box<crate::LifecycleReply>,
    },
    /// Sending limits, holds on accounts, and relay hosts by sender.
    Sending {
        sending_reply: Box<crate::SendingReply>,
    },
    /// Message traces, logins, or a page of the audit log.
    Trace { trace_reply: Box<crate::TraceReply> },
    /// Snapshots, or the state of a folder restore.
    FolderRestore {
        folder_restore_reply: crate::FolderRestoreReply,
    },
    /// Administrators and API tokens.
    Administrator {
        administrator_reply: Box<crate::AdministratorReply>,
    },
    /// Journals.
    Journal {
        journal_reply: Box<crate::JournalReply>,
    },
    /// Messages that were found or removed.
    Message {
        message_reply: Box<crate::MessageReply>,
    },
    /// Access rules, or the senders of an alias.
    Rule { rule_reply: Box<crate::RuleReply> },
    /// Progress or result of a sync from LDAP.
    AccountSync {
        account_sync_reply: Box<crate::AccountSyncReply>,
    },
    /// Accounts.
    Accounts { accounts: Vec<AccountInfo> },
    /// Results of an import, one per account.
    AccountsImported {
        imported_accounts: Vec<crate::ImportOutcome>,
    },
    /// Domains.
    Domains { domains: Vec<DomainInfo> },
    /// External back ends.
    Backends { backends: Vec<crate::BackendInfo> },
    /// One external back end.
    Backend { backend: Box<crate::BackendInfo> },
    /// Result of checking an external back end.
    BackendProbes {
        backend_probes: Vec<crate::BackendProbe>,
    },
    /// DNS records to publish.
    Records { records: Vec<DnsRecord> },
    /// DKIM signing keys.
    DkimKeys { dkim_keys: Vec<DkimKey> },
    /// Aliases.
    Aliases { aliases: Vec<AliasInfo> },
    /// Passwords.
    Passwords { passwords: Vec<PasswordInfo> },
    /// App passwords.
    AppPasswords { app_passwords: Vec<AppPasswordInfo> },
    /// A newly generated app password, which must be kept secret.
    AppPassword { app_password: Secret },
    /// Mailboxes.
    Mailboxes {
        user: Address,
        mailboxes: Vec<MailboxInfo>,
    },
    /// Shares of mailboxes.
    Shares { shares: Vec<MailboxShare> },
    /// Sessions.
    Sessions(SessionPage),
    /// One session.
    Session(Box<SessionDetail>),
    /// Sessions that are being closed.
    Ended(SessionsEnded),
    /// Result of a lockout.
    Lockout { lockout: Box<crate::AccountLockout> },
    /// Queued mail.
    QueuePage(QueuePage),
    /// One queued message.
    QueuedMessage {
        queued_message: Box<QueuedMessageInfo>,
    },
    /// Queued messages that match a log ID.
    QueueFound {
        found_messages: Vec<QueuedMessageName>,
    },
    /// A chunk of a queued message.
    QueuedOctets {
        /// The chunk, in Base64.
        octets: String,
        /// True for the last chunk.
        ends: bool,
    },
    /// Result of an action on queued mail.
    QueueChanged {
        changed_jobs: u64,
        /// Number of removed jobs whose senders get a bounce.
        #[serde(default)]
        reported_jobs: u64,
        /// Number of jobs that could not be bounced because they are in flight; they are put on
        /// hold instead.
        #[serde(default)]
        under_way_jobs: u64,
        /// Unreachable shards, whose jobs may or may not have been changed.
        #[serde(default)]
        unreached: Vec<UnreachedShard>,
    },
    /// Size of the queue.
    QueueOverview(QueueOverview),
    /// Findings of diagnostic checks, most severe first.
    Findings { findings: Vec<Finding> },
    /// Shard and nodes that hold an account.
    Where(AccountLocation),
    /// Results of a move request, one per account.
    MovesAsked { asked: Vec<AccountMoveRequest> },
    /// A page of accounts that are pinned to their shards. More pages follow while `next` is set,
    /// even after an empty page.
    Pins {
        pinned: Vec<Address>,
        next: Option<Address>,
    },
    /// Account moves between shards.
    Moves {
        moves: Vec<AccountMoveInfo>,
        /// True while all moves are paused.
        paused: bool,
        rate_bytes_per_second: Option<u64>,
    },
    /// Results of a migration request, one per account.
    MigrationOutcomes {
        #[serde(rename = "migration_outcomes")]
        outcomes: Vec<crate::MigrationOutcome>,
    },
    /// Migrations.
    Migrations {
        migrations: Vec<crate::MigrationInfo>,
        rate_bytes_per_second: Option<u64>,
    },
    /// Load of the shards, and the moves that are planned or requested to balance it.
    Balance {
        shards: Vec<ShardLoad>,
        moves: Vec<AccountMoveRequest>,
        /// Nodes that did not report their request load. If there are any, the rebalancing plan
        /// ignores request load.
        #[serde(default)]
        unreached: Vec<UnreachedNode>,
    },
    /// One account.
    Account {
        account: AccountInfo,
        #[serde(default)]
        usage: Option<AccountUsage>,
        /// The account's Sieve scripts, vacation and forwarding; set only for `account-show`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sieve: Option<Box<AccountSieveInfo>>,
    },
    /// Script list, vacation and forwarding of an account.
    Sieve {
        sieve: Box<AccountSieveInfo>,
        /// True if the request changed the scripts, the vacation or the forwarding.
        changed: bool,
    },
    /// Sieve scripts, ascending by name.
    SieveScripts { scripts: Vec<SieveScriptInfo> },
    /// Text of a Sieve script, in Base64.
    SieveScript { script: String },
    /// Result of storing a Sieve script.
    SieveStored {
        active: bool,
        /// Name of a script that runs at delivery and includes the stored script.
        included_by: Option<String>,
        warnings: Vec<String>,
    },
    /// A join token for one node, which must be kept secret.
    Token {
        token: Secret,
        /// Expiry time (RFC 3339).
        expires: String,
    },
    /// Nodes.
    Nodes { nodes: Vec<ClusterNodeStatus> },
    /// Result of comparing the replicas.
    Verified {
        /// True if all replicas of every shard were read and are identical.
        equal: bool,
        shards: Vec<ShardVerification>,
    },
    /// Result of training the spam classifier.
    BayesLearnt {
        /// Number of messages that were newly trained, or retrained from spam to ham or the
        /// reverse.
        learnt: usize,
        read: usize,
        /// Cursor for the next request, if more messages remain.
        #[serde(default)]
        next: Option<u32>,
    },
    /// Size of the spam classifier's training data.
    BayesKnown(BayesStatistics),
    /// Classification of a message.
    BayesOpinion(BayesClassification),
    /// Feature level in use.
    Level { feature_level: u32 },
    /// Result of erasing deleted mail.
    Erasure { erasure: ErasureReport },
    /// Result of reloading the configuration and certificates.
    Reloaded(ReloadResult),
    /// State of a running or finished backup job.
    BackupRun { backup_run: BackupRun },
    /// Result of pruning old snapshots, or of a dry run.
    BackupPruned { backup_pruned: BackupPruned },
    /// Result of a step of a restore.
    Restored { restored: RestoreReply },
    /// Status of the server.
    Status(Box<ServerStatus>),
    /// Summary of the site's health.
    Overview { overview: Box<crate::Overview> },
    /// Metrics over time.
    MetricHistory {
        metric_history: crate::MetricHistory,
    },
    /// Expected and published DNS records.
    DnsCheck { dns_check: crate::DnsCheck },
    /// Result of a health check.
    Health { health: ServerHealth },
    /// The request succeeded, with a note for the administrator.
    Noted { done: bool, note: String },
    /// The request succeeded.
    Done { done: bool },
}

/// Result of reloading the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReloadResult {
    /// Settings that were applied.
    pub reloaded: Vec<String>,
    /// Changed settings that require a restart.
    pub needs_restart: Vec<String>,
    /// Changed settings that apply only to a new data directory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without_effect: Vec<String>,
}

/// Body of an error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ErrorBody {
    pub error: String,
}
