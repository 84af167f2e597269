//! Commands of the meta group's log. Variants are only ever appended, as in every stored enum.

use mailrook_types::{AccountId, Address, Domain, NodeId, OperationId, ShardId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{AccountCopyProgress, CaKeyPair, NodeDescription, SecondFactor, StorelessNodeRoles};

/// Feature level from which there are app passwords and second factors, and with them the scopes
/// [`CredentialScope::Jmap`] and [`CredentialScope::Browser`].
pub const LEVEL_APP_PASSWORDS: u32 = 12;

/// Command with an operation id. It is carried out once, and repetitions get the same reply, refusals included.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotentMetaCommand {
    /// Id of the operation.
    pub op: OperationId,
    /// The command itself.
    pub command: MetaCommand,
}

/// Command of the meta group's log, by itself or in an [`IdempotentMetaCommand`].
///
/// Only commands whose repetition never has an effect may be sent by themselves:
/// [`GrantClient`](MetaCommand::GrantClient), because of its nonce; [`SetShards`](MetaCommand::SetShards), as shards
/// are only ever added; and [`EndRemoval`](MetaCommand::EndRemoval), as account ids are never reused. A repetition of
/// any other command could undo a change made in between (a removed domain, a replaced password, a new account with the
/// old address), or be refused, or hit something with the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaCommand {
    /// Grants an id to a process that will send commands. A repetition gets the same id, as long as the nonce is among
    /// the latest [`CLIENT_GRANTS_KEPT`](crate::CLIENT_GRANTS_KEPT); later ones get another id, and the first stays
    /// unused.
    GrantClient {
        /// Random mark of the process.
        nonce: [u8; 16],
    },
    /// Adds shards for new accounts, once their groups exist. Shards are never removed. The first ones get the slots of
    /// the cluster-wide tables ([`ShardSlotMap`](crate::ShardSlotMap)).
    SetShards(Vec<ShardId>),
    /// Adds a domain.
    AddDomain(Domain),
    /// Removes a domain without accounts and aliases.
    RemoveDomain(Domain),
    /// Sets the recipient of mail for a domain's unknown users.
    SetCatchAll {
        /// The domain.
        domain: Domain,
        /// The recipient; `None` refuses such mail.
        target: Option<Address>,
    },
    /// Adds an account on the shard with the fewest accounts.
    AddAccount(NewAccount),
    /// Removes an account, and every alias target and catch-all that names it. Its id is never reused. The same step
    /// notes a [`PendingAccountRemoval`], as the mail is still on the account's shard.
    RemoveAccount(Address),
    /// Changes an account's address. Its id and mail stay, and aliases and catch-alls follow.
    RenameAccount {
        /// Present address.
        from: Address,
        /// New address.
        to: Address,
    },
    /// Enables or disables an account's logins. Mail is delivered in any case.
    SetEnabled {
        /// Address of the account.
        address: Address,
        /// False refuses logins.
        enabled: bool,
    },
    /// Sets an account's quota; `None` is unlimited.
    SetQuota {
        /// Address of the account.
        address: Address,
        /// Limit in bytes.
        storage_bytes: Option<u64>,
        /// Limit in messages.
        messages: Option<u64>,
    },
    /// Adds a password, or replaces the one with the same name.
    PutCredential {
        /// Address of the account.
        address: Address,
        /// The password's verifier, name and scopes.
        credential: Credential,
    },
    /// Removes a password.
    RemoveCredential {
        /// Address of the account.
        address: Address,
        /// Name of the password.
        name: String,
    },
    /// Adds targets to an alias, which is created if necessary.
    AddAlias {
        /// Address of the alias.
        address: Address,
        /// Recipients to add.
        targets: Vec<Address>,
    },
    /// Removes targets from an alias, or the whole alias.
    RemoveAlias {
        /// Address of the alias.
        address: Address,
        /// Targets to remove; none removes the alias.
        targets: Vec<Address>,
    },
    /// Sets or removes a cluster-wide setting.
    PutSetting {
        /// Name of the setting.
        name: String,
        /// Value; `None` removes the setting.
        value: Option<Vec<u8>>,
    },
    /// Removes the note of a removed account, whose shard has removed its mail.
    EndRemoval(AccountId),
    /// Registers a node's description at each of its starts. The first node of a cluster becomes a member by this; any
    /// other must have joined. A draining node keeps draining.
    AnnounceNode(NodeDescription),
    /// Makes a node a member, and uses up its join token.
    JoinNode {
        /// Hash of the token's secret.
        secret_hash: [u8; 32],
        /// Description of the node.
        node: NodeDescription,
    },
    /// Starts or stops draining a node.
    SetNodeDraining {
        /// The node.
        node: NodeId,
        /// False puts the node back into use.
        draining: bool,
    },
    /// Removes a node without replicas. Its id is never reused.
    RemoveNode(NodeId),
    /// Adds a join token for one node.
    AddJoinToken {
        /// Hash of the token's secret, which itself is in no log.
        secret_hash: [u8; 32],
        /// Log time at which the token expires, at most [`JOIN_TOKEN_LIFE_MAX`](crate::JOIN_TOKEN_LIFE_MAX) from now.
        expires: Timestamp,
    },
    /// Assigns a group to nodes, if its record is unchanged. See [`ShardPlacement`](crate::ShardPlacement).
    SetReplicas {
        /// Shard of the group; the meta group is placed like all others.
        shard: ShardId,
        /// Epoch of the record that was read; 0 before the first.
        epoch_before: u64,
        /// The nodes, in any order.
        replicas: Vec<NodeId>,
    },
    /// Adds shards to the placement until there are `to` of them. They get the next ids, and accounts only after their
    /// groups exist and [`SetShards`](MetaCommand::SetShards) names them.
    AddShards {
        /// New number of shards, without the meta group.
        to: u32,
    },
    /// Sets the number of replicas per group: 1, 3 or 5.
    SetCopies(u8),
    /// Sets the time for which a node may be unreachable before its replicas are replaced.
    SetHealAfter {
        /// Time in milliseconds.
        ms: u64,
    },
    /// Raises the feature level, if all nodes support the new one. It never falls.
    RaiseFeatureLevel {
        /// New level.
        to: u32,
    },
    /// Replaces the cluster's CAs, if they are unchanged.
    PutClusterCa {
        /// Epoch of the record that was read; 0 before the first.
        epoch_before: u64,
        /// Trusted certificates in PEM, including the signer's.
        trusted: Vec<String>,
        /// CA that signs the nodes' certificates.
        signer: CaKeyPair,
    },
    /// Removes a lost node while placement records still name it: its replicas are made elsewhere. Its id is never
    /// reused. Needs feature level 2.
    RemoveLostNode(NodeId),
    /// Begins a CA rotation: the successor is trusted, and does not sign yet. Needs feature level 2.
    BeginCaRotation {
        /// Epoch of the record that was read.
        epoch_before: u64,
        /// Next signer.
        successor: CaKeyPair,
    },
    /// Continues a CA rotation, if it is unchanged: the successor signs, or, if it does already, it becomes the only
    /// trusted CA. Needs feature level 2.
    AdvanceCaRotation {
        /// Epoch of the record that was read.
        epoch_before: u64,
    },
    /// Skips ids, as a recovered log may lack entries in which they were granted. The recovery writes it to the log,
    /// and nobody sends it. Needs feature level 2.
    SkipIds {
        /// Number of account and client ids to skip.
        by: u64,
    },
    /// Begins to move slots of the cluster-wide tables ([`ShardSlotMap`](crate::ShardSlotMap)), if the map is unchanged
    /// and no other move is under way. Answered by [`MetaReply::SlotMove`](crate::MetaReply::SlotMove). Needs feature
    /// level 3.
    BeginSlotMove {
        /// Epoch of the map that was read.
        epoch_before: u64,
        /// The slots, ascending, all of which `from` has.
        slots: Vec<u16>,
        /// Source shard.
        from: ShardId,
        /// Target shard, which must take accounts.
        to: ShardId,
    },
    /// Assigns the slots of a move to the target shard, which has all entries. Has no effect on a finished move. Needs
    /// feature level 3.
    FinishSlotMove {
        /// Id of the move.
        id: u64,
    },
    /// Ends a finished move, as the source shard has dropped the entries. Needs feature level 3.
    ForgetSlotMove {
        /// Id of the move.
        id: u64,
    },
    /// Requests moves of accounts to a shard. Answered by [`MetaReply::AccountMoves`](crate::MetaReply::AccountMoves)
    /// with the new moves. An account that is moving already gets its present move instead, perhaps to another shard,
    /// and one on the target gets none. Needs feature level 5, as do the next six.
    MoveAccounts {
        /// The accounts, at most [`MOVES_PER_COMMAND_MAX`](crate::MOVES_PER_COMMAND_MAX).
        accounts: Vec<AccountId>,
        /// Target shard, which must take accounts.
        to: ShardId,
    },
    /// Claims a move for a mover, if no other has since. Answered by
    /// [`MetaReply::AccountMove`](crate::MetaReply::AccountMove), as are the next five.
    ClaimMove {
        /// Id of the move.
        id: u64,
        /// Takeover number of the record that was read.
        takeover_before: u32,
    },
    /// Saves a mover's progress.
    SaveCopyProgress {
        /// Id of the move.
        id: u64,
        /// Takeover number of the mover.
        takeover: u32,
        /// The progress.
        progress: AccountCopyProgress,
    },
    /// Assigns the account to the target shard, which has all of its data.
    CommitMove {
        /// Id of the move.
        id: u64,
        /// Takeover number of the mover.
        takeover: u32,
        /// True if the target was found to serve the account. Only this command leads to that, so the meta group had
        /// committed the move before, and was then recovered from a replica without the commit. Later decisions are
        /// void.
        found_open: bool,
    },
    /// Leaves the account on the source shard.
    AbandonMove {
        /// Id of the move.
        id: u64,
        /// Reason for people.
        cause: String,
    },
    /// Ends a move after both shards have followed the decision.
    EndMove {
        /// Id of the move.
        id: u64,
        /// Takeover number of the mover.
        takeover: u32,
    },
    /// Pauses or resumes an undecided move.
    PauseMove {
        /// Id of the move.
        id: u64,
        /// False resumes the move.
        paused: bool,
    },
    /// Registers a node without a store, as [`AnnounceNode`](MetaCommand::AnnounceNode) does for others. It must have
    /// no replicas left. Needs [`LEVEL_STORELESS_NODES`](crate::LEVEL_STORELESS_NODES), as does the next one.
    AnnounceStorelessNode {
        /// Description of the node.
        node: NodeDescription,
        /// Roles of the node.
        roles: StorelessNodeRoles,
    },
    /// Makes a node without a store a member, as [`JoinNode`](MetaCommand::JoinNode) does for others.
    JoinStorelessNode {
        /// Hash of the token's secret.
        secret_hash: [u8; 32],
        /// Description of the node.
        node: NodeDescription,
        /// Roles of the node.
        roles: StorelessNodeRoles,
    },
    /// Turns an account's second factor on or off. While it is on, passwords without scopes open
    /// [`CredentialScope::Browser`] alone, where the second factor is asked for. Needs [`LEVEL_APP_PASSWORDS`], as does
    /// the next one.
    SetSecondFactor {
        /// Address of the account.
        address: Address,
        /// The second factor; `None` turns it off.
        factor: Option<SecondFactor>,
    },
    /// Uses up a recovery code, which is refused if the account does not have it any more.
    UseRecoveryCode {
        /// The account.
        account: AccountId,
        /// Hash of the code.
        code_hash: [u8; 32],
    },
    /// Ends all sessions of an account; its passwords stay valid. Needs
    /// [`LEVEL_REVOCATIONS`](crate::LEVEL_REVOCATIONS), as does the next one.
    RevokeSessions(AccountId),
    /// Only adds an account to the revocation log, after one of its browser sessions was deleted from a shard.
    RecheckSessions(AccountId),
    /// Sets the log time back to the stamp of this entry, after a clock ran ahead. Unused join tokens are revoked, as
    /// they might last much longer than they should. Needs feature level 13.
    RewindTime,
}

impl MetaCommand {
    /// True if programs below [`LEVEL_APP_PASSWORDS`] know the command, and its scopes.
    pub fn is_known_before_app_passwords(&self) -> bool {
        match self {
            MetaCommand::SetSecondFactor { .. } | MetaCommand::UseRecoveryCode { .. } => false,
            MetaCommand::PutCredential { credential, .. }
            | MetaCommand::AddAccount(NewAccount {
                credential: Some(credential),
                ..
            }) => {
                let mut scopes = credential.scopes.iter();
                !scopes
                    .any(|scope| matches!(scope, CredentialScope::Jmap | CredentialScope::Browser))
            }
            _ => true,
        }
    }

    /// True if all addresses that the command stores are regular ([`Address::is_strictly_valid`]). Programs below feature
    /// level 9 cannot read others, and would stop at the command.
    pub fn has_regular_addresses(&self) -> bool {
        match self {
            MetaCommand::AddDomain(domain) | MetaCommand::RemoveDomain(domain) => {
                domain.is_strictly_valid()
            }
            MetaCommand::SetCatchAll { domain, target } => {
                domain.is_strictly_valid() && target.as_ref().is_none_or(Address::is_strictly_valid)
            }
            MetaCommand::AddAccount(NewAccount { address, .. })
            | MetaCommand::RemoveAccount(address)
            | MetaCommand::SetEnabled { address, .. }
            | MetaCommand::SetQuota { address, .. }
            | MetaCommand::PutCredential { address, .. }
            | MetaCommand::RemoveCredential { address, .. }
            | MetaCommand::SetSecondFactor { address, .. } => address.is_strictly_valid(),
            MetaCommand::RenameAccount { from, to } => {
                from.is_strictly_valid() && to.is_strictly_valid()
            }
            MetaCommand::AddAlias { address, targets }
            | MetaCommand::RemoveAlias { address, targets } => {
                address.is_strictly_valid() && targets.iter().all(Address::is_strictly_valid)
            }
            _ => true,
        }
    }
}

/// Account to be added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewAccount {
    /// Address in one of the cluster's domains.
    pub address: Address,
    /// First password.
    pub credential: Option<Credential>,
    /// Quota in bytes; `None` is unlimited.
    pub quota_storage_bytes: Option<u64>,
    /// Quota in messages; `None` is unlimited.
    pub quota_messages: Option<u64>,
}

/// Password of an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// Name given by the user, as in `main` or `phone`.
    pub name: String,
    /// Protocols that accept the password; empty for all.
    pub scopes: Vec<CredentialScope>,
    /// SCRAM verifier and password hash in a versioned format of their own, opaque here.
    pub verifier: Vec<u8>,
    /// Value of [`AccountRecord::credentials_version`] when this password was set, or when the account was disabled
    /// or its sessions were revoked after that. Sessions end with it. Assigned when the command is applied; the
    /// proposer's value is ignored.
    pub version: u64,
    /// Log time at which the password was set. Assigned when the command is applied.
    pub created: Timestamp,
}

/// Protocol that accepts a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CredentialScope {
    /// IMAP.
    Imap,
    /// POP3.
    Pop3,
    /// Submission.
    Smtp,
    /// JMAP without a browser session. Since [`LEVEL_APP_PASSWORDS`], as is the next one.
    Jmap,
    /// The login form of the site, where the second factor is asked for.
    Browser,
}

impl CredentialScope {
    /// All scopes.
    pub const ALL: [CredentialScope; 5] = [
        CredentialScope::Imap,
        CredentialScope::Pop3,
        CredentialScope::Smtp,
        CredentialScope::Jmap,
        CredentialScope::Browser,
    ];
}

impl Credential {
    /// True if `scope` accepts the password.
    pub fn opens(&self, scope: CredentialScope) -> bool {
        self.scopes.is_empty() || self.scopes.contains(&scope)
    }
}

/// Mail domain of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainRecord {
    /// Name of the domain.
    pub domain: Domain,
    /// Recipient of mail for unknown users.
    pub catch_all: Option<Address>,
    /// Log time at which the domain was added.
    pub created: Timestamp,
}

/// Mail account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountRecord {
    /// Id, which never changes.
    pub id: AccountId,
    /// Address of the account.
    pub address: Address,
    /// Shard with the account's mail.
    pub shard: ShardId,
    /// False refuses logins.
    pub enabled: bool,
    /// Quota in bytes; `None` is unlimited.
    pub quota_storage_bytes: Option<u64>,
    /// Quota in messages; `None` is unlimited.
    pub quota_messages: Option<u64>,
    /// Passwords of the account.
    pub credentials: Vec<Credential>,
    /// Grows with every change of a password or of `enabled`, and thus invalidates cached logins.
    pub credentials_version: u64,
    /// Log time at which the account was added.
    pub created: Timestamp,
}

/// Removed account whose shard has not yet confirmed the removal of its mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingAccountRemoval {
    /// Id of the account.
    pub account: AccountId,
    /// Shard with the account's mail.
    pub shard: ShardId,
    /// Log time of the removal.
    pub removed: Timestamp,
}

/// Mail alias.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AliasRecord {
    /// Address of the alias.
    pub address: Address,
    /// Recipients: accounts, aliases and remote addresses.
    pub targets: Vec<Address>,
}
