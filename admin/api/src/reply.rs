//! Replies of a server.

use mailrook_types::Address;
use serde::{Deserialize, Serialize};

use crate::{
    AccountInfo, AccountLocation, AccountMoveInfo, AccountMoveRequest, AccountUsage, AliasInfo,
    AppPasswordInfo, BackupPruned, BackupRun, BayesClassification, BayesStatistics,
    ClusterNodeStatus, DkimKey, DnsRecord, DomainInfo, ErasureReport, Finding, MailboxInfo,
    MailboxShare, PasswordInfo, QueueOverview, QueuePage, QueuedMessageInfo, QueuedMessageName,
    RestoreReply, Secret, ServerHealth, ServerStatus, SessionDetail, SessionPage, SessionsEnded,
    ShardLoad, ShardVerification, UnreachedNode, UnreachedShard,
};

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum AdminReply {
    /// Accounts.
    Accounts { accounts: Vec<AccountInfo> },
    /// Domains.
    Domains { domains: Vec<DomainInfo> },
    /// Records to publish.
    Records { records: Vec<DnsRecord> },
    /// Keys that sign a domain's mail.
    DkimKeys { dkim_keys: Vec<DkimKey> },
    /// Aliases.
    Aliases { aliases: Vec<AliasInfo> },
    /// Passwords.
    Passwords { passwords: Vec<PasswordInfo> },
    /// App passwords.
    AppPasswords { app_passwords: Vec<AppPasswordInfo> },
    /// A new app password. It is a secret.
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
    /// Sessions that were told to end.
    Ended(SessionsEnded),
    /// Result of a lockout.
    Lockout { lockout: Box<crate::AccountLockout> },
    /// Queued mail.
    QueuePage(QueuePage),
    /// One queued message.
    QueuedMessage {
        queued_message: Box<QueuedMessageInfo>,
    },
    /// Queued messages by their name in the log.
    QueueFound {
        found_messages: Vec<QueuedMessageName>,
    },
    /// A piece of one.
    QueuedOctets {
        /// In Base64.
        octets: String,
        /// True for the last piece.
        ends: bool,
    },
    /// Result of a change of queued mail.
    QueueChanged {
        changed_jobs: u64,
        /// Of those that were given up, such as their senders are told of.
        #[serde(default)]
        reported_jobs: u64,
        /// Those that were to be given up, and are being sent at this moment: they are held instead.
        #[serde(default)]
        under_way_jobs: u64,
        /// Shards whose jobs may be changed or not.
        #[serde(default)]
        unreached: Vec<UnreachedShard>,
    },
    /// Size of the queue.
    QueueOverview(QueueOverview),
    /// Findings, the worst first.
    Findings { findings: Vec<Finding> },
    /// Shard and nodes of an account.
    Where(AccountLocation),
    /// Moves that were asked for, account by account.
    MovesAsked { asked: Vec<AccountMoveRequest> },
    /// Moves.
    Moves {
        moves: Vec<AccountMoveInfo>,
        /// True while all moves are paused.
        paused: bool,
        rate_bytes_per_second: Option<u64>,
    },
    /// Balance of the shards, and the moves that would make or make them more even.
    Balance {
        shards: Vec<ShardLoad>,
        moves: Vec<AccountMoveRequest>,
        /// Nodes that did not say what is asked for through them: load was left out of account for that.
        #[serde(default)]
        unreached: Vec<UnreachedNode>,
    },
    /// One account.
    Account {
        account: AccountInfo,
        #[serde(default)]
        usage: Option<AccountUsage>,
    },
    /// A token that lets one node join. It is a secret.
    Token {
        token: Secret,
        /// RFC 3339.
        expires: String,
    },
    /// Nodes.
    Nodes { nodes: Vec<ClusterNodeStatus> },
    /// The copies' contents.
    Verified {
        /// True if all copies of each shard could be read and are equal.
        equal: bool,
        shards: Vec<ShardVerification>,
    },
    /// Result of training the junk filter.
    BayesLearnt {
        /// Messages of which something else was known, or nothing.
        learnt: usize,
        read: usize,
        /// There are more messages, after this one.
        #[serde(default)]
        next: Option<u32>,
    },
    /// Size of the training data.
    BayesKnown(BayesStatistics),
    /// Classification of a message.
    BayesOpinion(BayesClassification),
    /// Feature level in use.
    Level { feature_level: u32 },
    /// Result of erasing deleted mail.
    Erasure { erasure: ErasureReport },
    /// Result of a reload.
    Reloaded(ReloadResult),
    /// Snapshot that is being made, or was.
    BackupRun { backup_run: BackupRun },
    /// Old snapshots that were removed, or would be.
    BackupPruned { backup_pruned: BackupPruned },
    /// Result of a step of a restore.
    Restored { restored: RestoreReply },
    /// Status of the server.
    Status(Box<ServerStatus>),
    /// Fitness of the server for clients.
    Health { health: ServerHealth },
    /// It is as asked, and there is something to be said.
    Noted { done: bool, note: String },
    /// It is as asked.
    Done { done: bool },
}

/// Result of reading the configuration again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReloadResult {
    /// Settings that are in force.
    pub reloaded: Vec<String>,
    /// Changed settings that wait for a restart.
    pub needs_restart: Vec<String>,
    /// Changed settings that count for a new data directory alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without_effect: Vec<String>,
}

/// The body of an answer that is no reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorBody {
    pub error: String,
}
