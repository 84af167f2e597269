//! Requests of the admin API.

use std::time::Duration;

use mailrook_types::{Address, Domain, TrainingLabel};
use serde::{Deserialize, Serialize};

use crate::{
    AccountMoveTarget, AccountSyncRequest, BackupDestination, BayesTrainingMessage, DkimKeyKind,
    PasswordScope, QueueAction, QueueCursor, QueueFilter, QueuedJobName, QueuedMessageName,
    RestoreStep, ScriptOwner, Secret, SessionProtocol, ShareGrantee, VacationInfo,
};

/// A request to the admin API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "command", rename_all = "kebab-case", deny_unknown_fields)]
pub enum AdminRequest {
    /// Adds a domain.
    DomainAdd {
        domain: Domain,
        /// True to skip DKIM key generation; `dkim-create` can add keys later.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        without_keys: bool,
    },
    /// Lists domains.
    DomainList {
        #[serde(default)]
        after: Option<Domain>,
        /// Maximum number of records, if fewer than a full page are wanted.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(range(min = 1)))]
        limit: Option<u32>,
    },
    /// Removes an empty domain.
    DomainRemove { domain: Domain },
    /// Sets the catch-all recipient for unknown users of a domain.
    DomainCatchAll {
        domain: Domain,
        target: Option<Address>,
    },
    /// Sets the external back end to which a domain's unknown users are routed.
    DomainBackend {
        domain: Domain,
        backend: Option<String>,
    },
    /// Adds an external back end.
    BackendAdd {
        name: String,
        settings: Box<crate::BackendChange>,
    },
    /// Changes the settings of an external back end.
    BackendSet {
        name: String,
        settings: Box<crate::BackendChange>,
    },
    /// Lists all external back ends.
    BackendList,
    /// Shows an external back end.
    BackendShow { name: String },
    /// Connects to each server of an external back end.
    BackendCheck {
        name: String,
        /// User to log in as, with the master or OAuth credentials.
        #[serde(default)]
        user: Option<Address>,
    },
    /// Removes an external back end to which no account or domain is assigned.
    BackendRemove { name: String },
    /// Assigns an account to an external back end or to this cluster, without copying mail. When assigning to a
    /// back end, creates the account if it is missing.
    AccountHome {
        address: Address,
        /// Name of the back end; `None` for this cluster.
        backend: Option<String>,
        /// Login name at the back end, if it does not follow the back end's format.
        #[serde(default)]
        login: Option<String>,
        /// True to proceed even if the account has mail in this cluster, or is in a cutover or rollback.
        #[serde(default)]
        force: bool,
    },
    /// Lists the DNS records that a domain should publish.
    DomainDns { domain: Domain },
    /// Compares the DNS records that a domain should publish with the published ones.
    DomainDnsCheck { domain: Domain },
    /// Generates DKIM keys for a domain.
    DkimCreate {
        domain: Domain,
        algorithms: Vec<DkimKeyKind>,
        /// DKIM selector; by default derived from the algorithm and the date.
        #[serde(default)]
        selector: Option<String>,
    },
    /// Lists a domain's DKIM keys, without their private parts.
    DkimList { domain: Domain },
    /// Starts signing with a key, replacing the active key of the same algorithm.
    DkimActivate {
        domain: Domain,
        selector: String,
        /// Activates the key even if its record is not visible in DNS.
        #[serde(default)]
        unseen: bool,
    },
    /// Stops signing with a key.
    DkimRetire { domain: Domain, selector: String },
    /// Deletes a key that is not active.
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
    /// Adds accounts from another server, or brings them up to date.
    AccountImport {
        accounts: Vec<crate::ImportedAccount>,
        #[serde(default)]
        dry_run: bool,
    },
    /// Lists accounts.
    AccountList {
        #[serde(default)]
        domain: Option<Domain>,
        #[serde(default)]
        after: Option<Address>,
        /// Address prefix, matched case-insensitively.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        prefix: Option<String>,
        /// Maximum number of records, if fewer than a full page are wanted.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(range(min = 1)))]
        limit: Option<u32>,
    },
    /// Shows one account.
    AccountShow { address: Address },
    /// Removes an account with its mail.
    AccountRemove { address: Address },
    /// Changes an account's address.
    AccountRename { from: Address, to: Address },
    /// Enables or disables logins to an account.
    AccountEnable { address: Address, enabled: bool },
    /// Locks an intruder out: ends all sessions, leaves `password` as the only credential, and holds queued mail.
    AccountLockout { address: Address, password: Secret },
    /// Sets an account's quota. `None` selects the default quota, and 18446744073709551615
    /// (`QUOTA_UNLIMITED`) means unlimited.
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
    /// Replaces an existing password.
    PasswordSet {
        address: Address,
        name: String,
        password: Secret,
    },
    /// Lists the names of an account's passwords.
    PasswordList { address: Address },
    /// Removes a password.
    PasswordRemove { address: Address, name: String },
    /// Generates an app password.
    AppPasswordAdd {
        address: Address,
        name: String,
        /// Allowed services; empty means all. IMAP and POP3 are granted together.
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
        /// Address prefix, matched case-insensitively.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        prefix: Option<String>,
        /// Maximum number of records, if fewer than a full page are wanted.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(range(min = 1)))]
        limit: Option<u32>,
    },
    /// Removes targets from an alias, or removes the whole alias.
    AliasRemove {
        address: Address,
        targets: Vec<Address>,
    },
    /// Lists an account's mailboxes.
    MailboxList { address: Address },
    /// Shows the shard and nodes that hold an account.
    MailboxWhere { address: Address },
    /// Sets a user's rights to a mailbox, replacing any existing rights.
    MailboxShare {
        owner: Address,
        mailbox: String,
        /// Address to share with, or `anyone` for all users of the owner's domain.
        with: ShareGrantee,
        /// RFC 4314 rights letters; an empty string revokes all rights.
        rights: String,
    },
    /// Lists the shares of all mailboxes of an account, or of one mailbox.
    MailboxShares {
        owner: Address,
        #[serde(default)]
        mailbox: Option<String>,
    },
    /// Assigns or removes the special use of a mailbox (RFC 6154).
    MailboxSpecialUse {
        address: Address,
        mailbox: String,
        /// An attribute such as `\Sent`; if omitted, the current attribute is removed.
        #[serde(default)]
        special_use: Option<String>,
    },
    /// Moves accounts to another shard.
    MailboxMove {
        users: Vec<Address>,
        /// Destination: `shard:3`, or a node name for any shard that the node leads.
        to: AccountMoveTarget,
        /// Reports which accounts would move, without moving them.
        #[serde(default)]
        dry_run: bool,
    },
    /// Lists account moves in ascending order of ID.
    MoveList {
        /// Lists only unfinished moves.
        #[serde(default)]
        pending: bool,
        #[serde(default)]
        after: Option<u64>,
    },
    /// Shows the moves with these IDs, skipping unknown IDs.
    MoveShow { ids: Vec<u64> },
    /// Pauses or resumes moves. Without IDs, applies to all moves, including future ones.
    MovePause {
        #[serde(default)]
        ids: Vec<u64>,
        paused: bool,
    },
    /// Cancels account moves that have not been committed yet.
    MoveCancel { ids: Vec<u64> },
    /// Lists pinned accounts, which automatic rebalancing does not move.
    MovePins {
        /// Pagination cursor: `next` from the previous reply.
        #[serde(default)]
        after: Option<Address>,
    },
    /// Lets automatic rebalancing move an account again.
    MoveUnpin { address: Address },
    /// Sets the combined rate limit of all moves, above 0; `None` removes the limit.
    MoveRate { bytes_per_second: Option<u64> },
    /// Rebalances accounts across shards, or only returns the plan.
    Rebalance {
        #[serde(default)]
        plan: bool,
    },
    /// Starts migrating accounts from their back ends, or retries their migrations.
    MigrationStart {
        accounts: Vec<crate::MigrationAccount>,
        /// Only logs in to the back end and counts the mail, without copying it.
        #[serde(default)]
        dry_run: bool,
        /// True to start even if doing so deletes mail that a forced rollback left in this cluster.
        #[serde(default)]
        force: bool,
    },
    /// Requests a change to migrations. `migration-list` shows the result.
    MigrationChange {
        users: Vec<Address>,
        action: crate::MigrationAction,
        /// Only checks whether the change is applicable, without making it.
        #[serde(default)]
        dry_run: bool,
    },
    /// Shows the migrations of these accounts, or lists all migrations in one reply.
    MigrationList {
        #[serde(default)]
        users: Vec<Address>,
    },
    /// Sets the combined rate limit of all migrations; `None` removes the limit.
    MigrationRate { bytes_per_second: Option<u64> },
    /// Creates a join token for one node.
    NodeToken {
        /// Lifetime of the token.
        lifetime_seconds: u64,
    },
    /// Lists the nodes.
    NodeList,
    /// Drains a node of its clients and replicas, or undrains it.
    NodeDrain {
        name: String,
        draining: bool,
        /// Drains only the clients, and keeps the replicas on the node. Omitted when false, because
        /// older servers refuse unknown fields.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keep_copies: bool,
        /// Time after which the remaining sessions are closed; `None` leaves them open.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        end_sessions_after_seconds: Option<u64>,
    },
    /// Removes a fully drained node.
    NodeRemove { name: String },
    /// Removes a node that is permanently lost.
    NodeReplace {
        name: String,
        #[serde(default)]
        force: bool,
    },
    /// Starts a rotation of the cluster's CA.
    ClusterRotateCa,
    /// Resets the timestamps of the Raft logs to the current time, after a clock ran ahead.
    ClusterRewindTime,
    /// Raises the feature level.
    ClusterUpgrade,
    /// Changes cluster-wide settings.
    ClusterSet {
        #[serde(default)]
        copies: Option<u8>,
        #[serde(default)]
        heal_after_ms: Option<u64>,
        #[serde(default)]
        shards: Option<u32>,
        /// Preferred zone for Raft leaders; an empty string removes the preference.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        preferred_zone: Option<String>,
        /// Rate limit of automatic rebalancing; 0 turns it off.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        auto_rebalance_bytes_per_second: Option<u64>,
    },
    /// Compares the replicas of every shard.
    ClusterVerify,
    /// Starts a scrub of all replicas on all nodes.
    ClusterScrub,
    /// Trains the global spam classifier, and optionally a user's classifier, on messages.
    BayesLearn {
        #[serde(default)]
        user: Option<Address>,
        /// Label to train the messages with, spam or ham; `None` untrains them.
        label: Option<TrainingLabel>,
        messages: Vec<BayesTrainingMessage>,
    },
    /// Trains the spam classifier on a batch of messages from a mailbox.
    BayesLearnMailbox {
        user: Address,
        mailbox: String,
        label: Option<TrainingLabel>,
        /// Pagination cursor: `next` from the previous reply.
        #[serde(default)]
        after: Option<u32>,
    },
    /// Shows the size of the global spam training data, or of a user's training data.
    BayesStats {
        #[serde(default)]
        user: Option<Address>,
    },
    /// Classifies a message by its tokens.
    BayesScore {
        #[serde(default)]
        user: Option<Address>,
        tokens: String,
    },
    /// Deletes the global spam training data, or a user's training data.
    BayesForget {
        #[serde(default)]
        user: Option<Address>,
    },
    /// Lists the sessions on all nodes, in pages.
    SessionList {
        #[serde(default)]
        user: Option<Address>,
        #[serde(default)]
        domain: Option<Domain>,
        #[serde(default)]
        node: Option<String>,
        #[serde(default)]
        protocol: Option<SessionProtocol>,
        /// Pagination cursor: `next` from the previous page.
        #[serde(default)]
        after: Option<String>,
    },
    /// Shows one session and its recent stalls.
    SessionShow { id: String },
    /// Closes one session, or all sessions of a user.
    SessionKill {
        #[serde(default)]
        id: Option<String>,
        #[serde(default)]
        user: Option<Address>,
        /// Reason sent to the client.
        #[serde(default)]
        reason: Option<String>,
    },
    /// Lists the outbound queue, in pages.
    QueueList {
        #[serde(default)]
        filter: QueueFilter,
        /// Pagination cursor: `next` from the previous page.
        #[serde(default)]
        after: Option<QueueCursor>,
        /// Maximum number of records, if fewer than a full page are wanted.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(range(min = 1)))]
        limit: Option<u32>,
    },
    /// Shows one queued message.
    QueueShow { id: QueuedMessageName },
    /// Finds queued messages by their log ID.
    QueueFind { log_id: String },
    /// Reads a chunk of a queued message as it would be sent. Chunks are numbered from zero.
    QueueRead { id: QueuedMessageName, piece: u32 },
    /// Applies an action to at most 1,000 jobs, skipping those that no longer exist.
    QueueChange {
        jobs: Vec<QueuedJobName>,
        change: QueueAction,
    },
    /// Summarizes the queue by destination.
    QueueSummary {
        /// Approximate number of jobs to count by sender, for a quick reply. If a limit is set, the
        /// reply omits each destination's age and last error.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        limit: Option<u32>,
    },
    /// Runs the `doctor` checks for a domain, or for this machine if no domain is given.
    Doctor {
        #[serde(default)]
        domain: Option<Domain>,
        /// Remote mail server to connect to as a test of outbound delivery.
        #[serde(default)]
        try_out: Option<Domain>,
    },
    /// Starts a backup job, to the configured repository or another one.
    BackupCreate {
        #[serde(default)]
        destination: Option<BackupDestination>,
        /// True to initialize a new backup repository if the existing one is missing.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        init: bool,
    },
    /// Shows the progress of a backup job.
    BackupRun { id: String },
    /// Prunes snapshots that are past their retention, or reports how much space that would free.
    BackupPrune {
        #[serde(default)]
        destination: Option<BackupDestination>,
        #[serde(default)]
        dry_run: bool,
    },
    /// Performs one step of restoring an account's mail from a backup.
    Restore { user: Address, step: RestoreStep },
    /// Shows the server's status.
    Status,
    /// Reports whether the server can accept clients, from local state only. Health checks send
    /// this every second.
    Health,
    /// Summarizes whether mail is being delivered and is protected against loss, from a cached status. Suited to
    /// frequent polling.
    Overview,
    /// Returns the traffic, latency, spam, queue size and free disk space of the cluster over time.
    MetricHistory {
        #[serde(default)]
        range: crate::HistoryRange,
    },
    /// Renews the ACME certificate with this name now, or all certificates of the node.
    CertificateRenew {
        #[serde(default)]
        name: Option<Domain>,
        #[serde(default)]
        new_key: bool,
    },
    /// Reloads certificates and settings.
    Reload,
    /// Erases deleted mail from the files of all nodes, and waits for completion.
    EraseDeleted {
        /// Skips mail deleted in the last five minutes instead of waiting until it can be erased.
        #[serde(default)]
        no_wait: bool,
    },
    /// Clears the logged errors from this node's status.
    ClearErrors,
    /// Stops the server gracefully.
    Stop,
    /// Shows an account's script list, vacation and forwarding.
    SieveShow { address: Address },
    /// Lists Sieve scripts.
    SieveList { owner: ScriptOwner },
    /// Reads a Sieve script.
    SieveGet { owner: ScriptOwner, name: String },
    /// Checks and stores a Sieve script.
    SievePut {
        owner: ScriptOwner,
        name: String,
        /// Text of the script, in Base64.
        script: String,
    },
    /// Activates an account's script or, if no name is given, deactivates the active script.
    SieveActivate {
        address: Address,
        name: Option<String>,
    },
    /// Removes a Sieve script.
    SieveRemove { owner: ScriptOwner, name: String },
    /// Replaces an account's vacation response.
    VacationSet {
        address: Address,
        vacation: VacationInfo,
    },
    /// Disables an account's vacation response, keeping its text.
    VacationOff { address: Address },
    /// Replaces an account's forwarding; without targets, turns it off.
    ForwardSet {
        address: Address,
        targets: Vec<Address>,
        #[serde(default)]
        keep_copy: bool,
    },
    /// Manages send-as grants, shares of whole accounts, and team mailboxes.
    Delegation(crate::DelegationRequest),
    /// Manages alias domains, renames that keep the old name, and offboarding.
    Lifecycle(crate::LifecycleRequest),
    /// Summarises and imports received DMARC and TLS reports.
    Report(crate::ReportRequest),
    /// Changes the automatic rotation of a domain's DKIM keys.
    DkimRotation(crate::DkimRotationRequest),
    /// Manages default quotas and autoexpunge, and lists usage.
    Quota(crate::QuotaRequest),
    /// Manages sending limits, holds on outbound mail, and sender-dependent relay hosts.
    Sending(crate::SendingRequest),
    /// Shows message traces, logins and the audit log.
    Trace(crate::TraceRequest),
    /// Manages journals, which send copies of mail to an archive.
    Journal(crate::JournalRequest),
    /// Manages administrators and API tokens.
    Administrator(crate::AdministratorRequest),
    /// Searches and removes messages across accounts.
    Message(crate::MessageRequest),
    /// Restores a folder from the configured backup repository.
    FolderRestore(crate::FolderRestoreRequest),
    /// Manages access rules, and the senders who may write to an alias.
    Rule(crate::RuleRequest),
    /// Syncs accounts from LDAP, traces a login lookup, or unlinks accounts from LDAP.
    AccountSync(AccountSyncRequest),
}

impl AdminRequest {
    /// Command name for the log, which must not contain the whole request. This is the JSON name,
    /// or that of the inverse command, such as `account-disable`.
    pub fn name(&self) -> &'static str {
        match self {
            AdminRequest::DomainAdd { .. } => "domain-add",
            AdminRequest::DomainList { .. } => "domain-list",
            AdminRequest::DomainRemove { .. } => "domain-remove",
            AdminRequest::DomainCatchAll { .. } => "domain-catch-all",
            AdminRequest::DomainBackend { .. } => "domain-backend",
            AdminRequest::BackendAdd { .. } => "backend-add",
            AdminRequest::BackendSet { .. } => "backend-set",
            AdminRequest::BackendList => "backend-list",
            AdminRequest::BackendShow { .. } => "backend-show",
            AdminRequest::BackendCheck { .. } => "backend-check",
            AdminRequest::BackendRemove { .. } => "backend-remove",
            AdminRequest::AccountHome { .. } => "account-home",
            AdminRequest::DomainDns { .. } => "domain-dns",
            AdminRequest::DomainDnsCheck { .. } => "domain-dns-check",
            AdminRequest::DkimCreate { .. } => "dkim-create",
            AdminRequest::DkimList { .. } => "dkim-list",
            AdminRequest::DkimActivate { .. } => "dkim-activate",
            AdminRequest::DkimRetire { .. } => "dkim-retire",
            AdminRequest::DkimRemove { .. } => "dkim-remove",
            AdminRequest::AccountAdd { .. } => "account-add",
            AdminRequest::AccountImport { .. } => "account-import",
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
            AdminRequest::Delegation(request) => request.name(),
            AdminRequest::Lifecycle(request) => request.name(),
            AdminRequest::Report(request) => request.name(),
            AdminRequest::DkimRotation(request) => request.name(),
            AdminRequest::Rule(request) => request.name(),
            AdminRequest::AccountSync(request) => request.name(),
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
            AdminRequest::MovePins { .. } => "move-pins",
            AdminRequest::MoveUnpin { .. } => "move-unpin",
            AdminRequest::MoveRate { .. } => "move-rate",
            AdminRequest::Rebalance { .. } => "rebalance",
            AdminRequest::MigrationStart { .. } => "migration-start",
            AdminRequest::MigrationChange { .. } => "migration-change",
            AdminRequest::MigrationList { .. } => "migration-list",
            AdminRequest::MigrationRate { .. } => "migration-rate",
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
            AdminRequest::SieveShow { .. } => "sieve-show",
            AdminRequest::SieveList { .. } => "sieve-list",
            AdminRequest::SieveGet { .. } => "sieve-get",
            AdminRequest::SievePut { .. } => "sieve-put",
            AdminRequest::SieveActivate { name: None, .. } => "sieve-deactivate",
            AdminRequest::SieveActivate { .. } => "sieve-activate",
            AdminRequest::SieveRemove { .. } => "sieve-remove",
            AdminRequest::VacationSet { .. } => "vacation-set",
            AdminRequest::VacationOff { .. } => "vacation-off",
            AdminRequest::ForwardSet { targets, .. } if targets.is_empty() => "forward-off",
            AdminRequest::ForwardSet { .. } => "forward-set",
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
            AdminRequest::QueueSummary { .. } => "queue-summary",
            AdminRequest::Doctor { .. } => "doctor",
            AdminRequest::BackupCreate { .. } => "backup-create",
            AdminRequest::BackupRun { .. } => "backup-run",
            AdminRequest::BackupPrune { .. } => "backup-prune",
            AdminRequest::Restore { .. } => "restore",
            AdminRequest::Trace(request) => request.name(),
            AdminRequest::Status => "status",
            AdminRequest::Health => "health",
            AdminRequest::Overview => "overview",
            AdminRequest::MetricHistory { .. } => "metric-history",
            AdminRequest::CertificateRenew { .. } => "certificate-renew",
            AdminRequest::EraseDeleted { .. } => "erase-deleted",
            AdminRequest::Reload => "reload",
            AdminRequest::ClearErrors => "clear-errors",
            AdminRequest::Quota(request) => request.name(),
            AdminRequest::Administrator(request) => request.name(),
            AdminRequest::Journal(request) => request.name(),
            AdminRequest::Message(request) => request.name(),
            AdminRequest::FolderRestore(request) => request.name(),
            AdminRequest::Sending(request) => request.name(),
            AdminRequest::Stop => "stop",
        }
    }

    /// Timeout of the request, which covers the store's own timeout plus a password hash. `None`
    /// for requests that read all data; these run until they finish or the client disconnects.
    pub fn deadline(&self) -> Option<Duration> {
        match self {
            // An object store may have 100,000 files to delete, with one request each.
            AdminRequest::ClusterVerify
            | AdminRequest::EraseDeleted { .. }
            | AdminRequest::Rebalance { .. }
            | AdminRequest::BackupPrune { .. } => None,
            // These read all entries, or all accounts.
            AdminRequest::AccountSync(
                AccountSyncRequest::Explain { .. } | AccountSyncRequest::Unlink { .. },
            ) => None,
            // The checks make many DNS queries, each of which may be slow and has its own timeout.
            AdminRequest::Doctor { .. } => Some(Duration::from_secs(300)),
            _ => Some(Duration::from_secs(60)),
        }
    }
}
