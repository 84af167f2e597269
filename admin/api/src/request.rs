//! Requests that a server takes.

use std::time::Duration;

use mailrook_types::{Address, Domain, TrainingLabel};
use serde::{Deserialize, Serialize};

use crate::{
    AccountMoveTarget, BackupDestination, BayesTrainingMessage, DkimKeyKind, PasswordScope,
    QueueAction, QueueCursor, QueueFilter, QueuedJobName, QueuedMessageName, RestoreStep, Secret,
    SessionProtocol, ShareGrantee,
};

/// A request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "kebab-case", deny_unknown_fields)]
pub enum AdminRequest {
    /// Adds a domain.
    DomainAdd {
        domain: Domain,
        /// True if its keys are made later, by `dkim-create`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        without_keys: bool,
    },
    /// Lists domains.
    DomainList {
        #[serde(default)]
        after: Option<Domain>,
    },
    /// Removes an empty domain.
    DomainRemove { domain: Domain },
    /// Says who gets the mail of unknown users.
    DomainCatchAll {
        domain: Domain,
        target: Option<Address>,
    },
    /// Says what a domain publishes in the DNS.
    DomainDns { domain: Domain },
    /// Makes keys that sign a domain's mail.
    DkimCreate {
        domain: Domain,
        algorithms: Vec<DkimKeyKind>,
        /// Without one it has the kind and the date.
        #[serde(default)]
        selector: Option<String>,
    },
    /// Shows a domain's keys, as far as they may be shown.
    DkimList { domain: Domain },
    /// Signs with a key, in place of the one of its kind that does.
    DkimActivate {
        domain: Domain,
        selector: String,
        /// Also if its record cannot be seen in the DNS.
        #[serde(default)]
        unseen: bool,
    },
    /// Signs with a key no more.
    DkimRetire { domain: Domain, selector: String },
    /// Forgets a key that does not sign.
    DkimRemove { domain: Domain, selector: String },
    /// Adds an account.
    AccountAdd {
        address: Address,
        password: Option<Secret>,
        #[serde(default)]
        quota_bytes: Option<u64>,
        #[serde(default)]
        quota_messages: Option<u64>,
    },
    /// Lists accounts.
    AccountList {
        #[serde(default)]
        domain: Option<Domain>,
        #[serde(default)]
        after: Option<Address>,
    },
    /// Shows one account.
    AccountShow { address: Address },
    /// Removes an account with its mail.
    AccountRemove { address: Address },
    /// Gives it another address.
    AccountRename { from: Address, to: Address },
    /// Lets it log in, or not.
    AccountEnable { address: Address, enabled: bool },
    /// Locks an intruder out: ends all sessions, leaves `password` as the only credential, and holds queued mail.
    AccountLockout { address: Address, password: Secret },
    /// Says how much it may hold.
    AccountQuota {
        address: Address,
        quota_bytes: Option<u64>,
        quota_messages: Option<u64>,
    },
    /// Adds a password.
    PasswordAdd {
        address: Address,
        name: String,
        scopes: Vec<PasswordScope>,
        password: Secret,
    },
    /// Replaces a password that is there.
    PasswordSet {
        address: Address,
        name: String,
        password: Secret,
    },
    /// Lists the passwords' names.
    PasswordList { address: Address },
    /// Removes a password.
    PasswordRemove { address: Address, name: String },
    /// Makes an app password up.
    AppPasswordAdd {
        address: Address,
        name: String,
        /// None: all. IMAP and POP3 go together.
        #[serde(default)]
        scopes: Vec<PasswordScope>,
    },
    /// Lists an account's app passwords.
    AppPasswordList { address: Address },
    /// Removes an app password, and ends its sessions.
    AppPasswordRemove { address: Address, name: String },
    /// Turns an account's second factor off.
    SecondFactorOff { address: Address },
    /// Adds targets to an alias.
    AliasAdd {
        address: Address,
        targets: Vec<Address>,
    },
    /// Lists aliases.
    AliasList {
        #[serde(default)]
        domain: Option<Domain>,
        #[serde(default)]
        after: Option<Address>,
    },
    /// Removes targets, or the alias.
    AliasRemove {
        address: Address,
        targets: Vec<Address>,
    },
    /// Lists an account's mailboxes.
    MailboxList { address: Address },
    /// Says which shard and node hold an account.
    MailboxWhere { address: Address },
    /// Gives somebody rights to a mailbox in place of those that he has.
    MailboxShare {
        owner: Address,
        mailbox: String,
        /// An address, or `anyone`: all users of the owner's domain.
        with: ShareGrantee,
        /// The letters of RFC 4314; none takes all rights away.
        rights: String,
    },
    /// Lists whom an account shares its mailboxes with, or one of them.
    MailboxShares {
        owner: Address,
        #[serde(default)]
        mailbox: Option<String>,
    },
    /// Assigns or removes the special use of a mailbox (RFC 6154).
    MailboxSpecialUse {
        address: Address,
        mailbox: String,
        /// An attribute such as `\Sent`; none removes the current one.
        #[serde(default)]
        special_use: Option<String>,
    },
    /// Has accounts move to another shard.
    MailboxMove {
        users: Vec<Address>,
        /// `shard:3`, or the name of a node: one of the shards that it leads.
        to: AccountMoveTarget,
        /// Only says which would move.
        #[serde(default)]
        dry_run: bool,
    },
    /// Lists moves, ascending by id.
    MoveList {
        /// Those that are not over.
        #[serde(default)]
        pending: bool,
        #[serde(default)]
        after: Option<u64>,
    },
    /// Shows some moves, those that are known.
    MoveShow { ids: Vec<u64> },
    /// Has moves rest, or go on; without ids all of them, also those that are asked for later.
    MovePause {
        #[serde(default)]
        ids: Vec<u64>,
        paused: bool,
    },
    /// Has moves that are not decided come to nothing.
    MoveCancel { ids: Vec<u64> },
    /// Says how fast all moves together copy at most; none: as fast as they can.
    MoveRate { bytes_per_second: Option<u64> },
    /// Evens out the shards, or says which moves that would be.
    Rebalance {
        #[serde(default)]
        plan: bool,
    },
    /// Lets one node join.
    NodeToken {
        /// Time for which the token holds.
        lifetime_seconds: u64,
    },
    /// Lists the nodes.
    NodeList,
    /// Has a node send its clients elsewhere and hand over what it has, or take part again.
    NodeDrain {
        name: String,
        draining: bool,
        /// Only clients leave. Not sent in vain, as older servers refuse what they do not know.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keep_copies: bool,
        /// Time after which the sessions that are left are ended; none: they go on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        end_sessions_after_seconds: Option<u64>,
    },
    /// Removes a node that has nothing left.
    NodeRemove { name: String },
    /// Removes a node that is lost for good.
    NodeReplace {
        name: String,
        #[serde(default)]
        force: bool,
    },
    /// Begins to rotate the CA.
    ClusterRotateCa,
    /// Sets the time of the Raft logs back to the clock.
    ClusterRewindTime,
    /// Raises the feature level.
    ClusterUpgrade,
    /// Changes how the cluster is kept.
    ClusterSet {
        #[serde(default)]
        copies: Option<u8>,
        #[serde(default)]
        heal_after_ms: Option<u64>,
        #[serde(default)]
        shards: Option<u32>,
        /// Zone for leaders; empty removes the preference.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        preferred_zone: Option<String>,
        /// Rate limit of automatic rebalancing; 0 turns it off.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        auto_rebalance_bytes_per_second: Option<u64>,
    },
    /// Compares all copies.
    ClusterVerify,
    /// Starts a scrub of all replicas on all nodes.
    ClusterScrub,
    /// Learns what messages are: for all, and for a user.
    BayesLearn {
        #[serde(default)]
        user: Option<Address>,
        /// None takes back what was learnt.
        label: Option<TrainingLabel>,
        messages: Vec<BayesTrainingMessage>,
    },
    /// The same of some messages of a mailbox.
    BayesLearnMailbox {
        user: Address,
        mailbox: String,
        label: Option<TrainingLabel>,
        /// Value of `next` in the reply before.
        #[serde(default)]
        after: Option<u32>,
    },
    /// Says how much was learnt, from all or from a user.
    BayesStats {
        #[serde(default)]
        user: Option<Address>,
    },
    /// Says what a message with such tokens is thought to be.
    BayesScore {
        #[serde(default)]
        user: Option<Address>,
        tokens: String,
    },
    /// Forgets what was learnt, from all or from a user.
    BayesForget {
        #[serde(default)]
        user: Option<Address>,
    },
    /// Lists sessions at all nodes, in pages.
    SessionList {
        #[serde(default)]
        user: Option<Address>,
        #[serde(default)]
        domain: Option<Domain>,
        #[serde(default)]
        node: Option<String>,
        #[serde(default)]
        protocol: Option<SessionProtocol>,
        /// Value of `next` in the page before.
        #[serde(default)]
        after: Option<String>,
    },
    /// One session, and what it lived through.
    SessionShow { id: String },
    /// Ends a session, or all of a user's.
    SessionKill {
        #[serde(default)]
        id: Option<String>,
        #[serde(default)]
        user: Option<Address>,
        /// Text for the client.
        #[serde(default)]
        reason: Option<String>,
    },
    /// Mail under way to other systems, in pages.
    QueueList {
        #[serde(default)]
        filter: QueueFilter,
        /// Value of `next` in the page before.
        #[serde(default)]
        after: Option<QueueCursor>,
    },
    /// One queued message.
    QueueShow { id: QueuedMessageName },
    /// Finds queued messages by their name in the log.
    QueueFind { log_id: String },
    /// A piece of a queued message as it is sent, counted from zero.
    QueueRead { id: QueuedMessageName, piece: u32 },
    /// Changes at most 1,000 jobs. Those that are not there are passed over.
    QueueChange {
        jobs: Vec<QueuedJobName>,
        change: QueueAction,
    },
    /// Sums up the queue and its destinations.
    QueueSummary,
    /// Looks whether all is there that mail needs: at a domain, or else at this machine.
    Doctor {
        #[serde(default)]
        domain: Option<Domain>,
        /// A mail server to connect to, to see whether mail can leave.
        #[serde(default)]
        try_out: Option<Domain>,
    },
    /// Begins a snapshot, to the configured place or another one.
    BackupCreate {
        #[serde(default)]
        destination: Option<BackupDestination>,
        /// True to create a repository in a place that has lost its own.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        init: bool,
    },
    /// Shows how a snapshot fares that was begun.
    BackupRun { id: String },
    /// Removes snapshots that are older than configured, or says what that would free.
    BackupPrune {
        #[serde(default)]
        destination: Option<BackupDestination>,
        #[serde(default)]
        dry_run: bool,
    },
    /// Takes a step by which an account gets mail back from a backup.
    Restore { user: Address, step: RestoreStep },
    /// Shows the server's status.
    Status,
    /// Says if clients may be sent to the server, as far as it knows without asking anybody. Programs ask it every second.
    Health,
    /// Renews the ACME certificate with this name now, or all of the node.
    CertificateRenew {
        #[serde(default)]
        name: Option<Domain>,
        #[serde(default)]
        new_key: bool,
    },
    /// Reads certificates and settings again.
    Reload,
    /// Erases deleted mail from the files of all nodes, and waits for that.
    EraseDeleted {
        /// Leaves out mail that was deleted in the last five minutes, instead of waiting until it may go.
        #[serde(default)]
        no_wait: bool,
    },
    /// Removes the errors that this node has logged from its status.
    ClearErrors,
    /// Stops the server gracefully.
    Stop,
}

impl AdminRequest {
    /// Name of the request for logs, which must not show all of it: the name that stands in the JSON, or the opposite's.
    pub fn name(&self) -> &'static str {
        match self {
            AdminRequest::DomainAdd { .. } => "domain-add",
            AdminRequest::DomainList { .. } => "domain-list",
            AdminRequest::DomainRemove { .. } => "domain-remove",
            AdminRequest::DomainCatchAll { .. } => "domain-catch-all",
            AdminRequest::DomainDns { .. } => "domain-dns",
            AdminRequest::DkimCreate { .. } => "dkim-create",
            AdminRequest::DkimList { .. } => "dkim-list",
            AdminRequest::DkimActivate { .. } => "dkim-activate",
            AdminRequest::DkimRetire { .. } => "dkim-retire",
            AdminRequest::DkimRemove { .. } => "dkim-remove",
            AdminRequest::AccountAdd { .. } => "account-add",
            AdminRequest::AccountList { .. } => "account-list",
            AdminRequest::AccountShow { .. } => "account-show",
            AdminRequest::AccountRemove { .. } => "account-remove",
            AdminRequest::AccountRename { .. } => "account-rename",
            AdminRequest::AccountEnable { enabled: false, .. } => "account-disable",
            AdminRequest::AccountEnable { .. } => "account-enable",
            AdminRequest::AccountLockout { .. } => "account-lockout",
            AdminRequest::AccountQuota { .. } => "account-quota",
            AdminRequest::PasswordAdd { .. } => "password-add",
            AdminRequest::PasswordSet { .. } => "password-set",
            AdminRequest::PasswordList { .. } => "password-list",
            AdminRequest::PasswordRemove { .. } => "password-remove",
            AdminRequest::AppPasswordAdd { .. } => "app-password-add",
            AdminRequest::AppPasswordList { .. } => "app-password-list",
            AdminRequest::AppPasswordRemove { .. } => "app-password-remove",
            AdminRequest::SecondFactorOff { .. } => "second-factor-off",
            AdminRequest::AliasAdd { .. } => "alias-add",
            AdminRequest::AliasList { .. } => "alias-list",
            AdminRequest::AliasRemove { .. } => "alias-remove",
            AdminRequest::MailboxList { .. } => "mailbox-list",
            AdminRequest::MailboxWhere { .. } => "mailbox-where",
            AdminRequest::MailboxShare { rights, .. } if rights.is_empty() => "mailbox-unshare",
            AdminRequest::MailboxShare { .. } => "mailbox-share",
            AdminRequest::MailboxShares { .. } => "mailbox-shares",
            AdminRequest::MailboxSpecialUse { .. } => "mailbox-special-use",
            AdminRequest::MailboxMove { .. } => "mailbox-move",
            AdminRequest::MoveList { .. } => "move-list",
            AdminRequest::MoveShow { .. } => "move-show",
            AdminRequest::MovePause { paused: false, .. } => "move-resume",
            AdminRequest::MovePause { .. } => "move-pause",
            AdminRequest::MoveCancel { .. } => "move-cancel",
            AdminRequest::MoveRate { .. } => "move-rate",
            AdminRequest::Rebalance { .. } => "rebalance",
            AdminRequest::NodeToken { .. } => "node-token",
            AdminRequest::NodeList => "node-list",
            AdminRequest::NodeDrain {
                draining: false, ..
            } => "node-undrain",
            AdminRequest::NodeDrain { .. } => "node-drain",
            AdminRequest::NodeRemove { .. } => "node-remove",
            AdminRequest::NodeReplace { .. } => "node-replace",
            AdminRequest::ClusterRotateCa => "cluster-rotate-ca",
            AdminRequest::ClusterRewindTime => "cluster-rewind-time",
            AdminRequest::ClusterUpgrade => "cluster-upgrade",
            AdminRequest::ClusterSet { .. } => "cluster-set",
            AdminRequest::ClusterVerify => "cluster-verify",
            AdminRequest::ClusterScrub => "cluster-scrub",
            AdminRequest::BayesLearn { .. } => "bayes-learn",
            AdminRequest::BayesLearnMailbox { .. } => "bayes-learn-mailbox",
            AdminRequest::BayesStats { .. } => "bayes-stats",
            AdminRequest::BayesScore { .. } => "bayes-score",
            AdminRequest::BayesForget { .. } => "bayes-forget",
            AdminRequest::SessionList { .. } => "session-list",
            AdminRequest::SessionShow { .. } => "session-show",
            AdminRequest::SessionKill { .. } => "session-kill",
            AdminRequest::QueueList { .. } => "queue-list",
            AdminRequest::QueueShow { .. } => "queue-show",
            AdminRequest::QueueFind { .. } => "queue-find",
            AdminRequest::QueueRead { .. } => "queue-read",
            AdminRequest::QueueChange { .. } => "queue-change",
            AdminRequest::QueueSummary => "queue-summary",
            AdminRequest::Doctor { .. } => "doctor",
            AdminRequest::BackupCreate { .. } => "backup-create",
            AdminRequest::BackupRun { .. } => "backup-run",
            AdminRequest::BackupPrune { .. } => "backup-prune",
            AdminRequest::Restore { .. } => "restore",
            AdminRequest::Status => "status",
            AdminRequest::Health => "health",
            AdminRequest::CertificateRenew { .. } => "certificate-renew",
            AdminRequest::EraseDeleted { .. } => "erase-deleted",
            AdminRequest::Reload => "reload",
            AdminRequest::ClearErrors => "clear-errors",
            AdminRequest::Stop => "stop",
        }
    }

    /// Time limit of the request: the store's own patience and a password's hash. None for what reads everything, which
    /// takes as long as it does, and ends when its asker goes.
    pub fn deadline(&self) -> Option<Duration> {
        match self {
            // A store may have 100,000 files to remove, each by a request.
            AdminRequest::ClusterVerify
            | AdminRequest::EraseDeleted { .. }
            | AdminRequest::Rebalance { .. }
            | AdminRequest::BackupPrune { .. } => None,
            // The DNS may have many questions to answer late, each within its own time.
            AdminRequest::Doctor { .. } => Some(Duration::from_secs(300)),
            _ => Some(Duration::from_secs(60)),
        }
    }
}
