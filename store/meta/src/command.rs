//! Commands of the meta group's log. Variants are only ever appended, as in every stored enum.

use mailrook_types::{AccountId, Address, Domain, NodeId, OperationId, ShardId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{
    AccountCopyProgress, AccountHome, Backend, CaKeyPair, NodeDescription, PolicyChange,
    SecondFactor, StorelessNodeRoles,
    encoding::{EncodedAccount, EncodedDomain},
};

/// Number of account and client IDs in one [skip](MetaCommand::SkipIds): more than could have been
/// allocated in the hours that a recovered or restored directory may have lost.
pub const IDS_SKIPPED: u64 = 1_000_000;

/// Command with an operation ID. It is executed once, and retries get the same reply, including
/// refusals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotentMetaCommand {
    /// Id of the operation.
    pub op: OperationId,
    /// The command itself.
    pub command: MetaCommand,
}

/// Command in the meta group's Raft log, either standalone or wrapped in an
/// [`IdempotentMetaCommand`].
///
/// Only idempotent commands may be sent without an operation ID:
/// [`GrantClient`](MetaCommand::GrantClient), because of its nonce;
/// [`SetShards`](MetaCommand::SetShards), because shards are only ever added; and
/// [`EndRemoval`](MetaCommand::EndRemoval), because account IDs are never reused. A retry of any
/// other command could undo an intervening change (a removed domain, a replaced password, a new
/// account with the old address), be refused, or affect another object with the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaCommand {
    /// Grants a client ID to a process that will send commands. A retry gets the same ID while the
    /// nonce is among the latest [`CLIENT_GRANTS_KEPT`](crate::CLIENT_GRANTS_KEPT); a later retry
    /// gets another ID, and the first stays unused.
    GrantClient {
        /// Random nonce that identifies the process.
        nonce: [u8; 16],
    },
    /// Makes shards available for new accounts, once their Raft groups exist. Shards are never
    /// removed. The cluster's first shards get the slots of the cluster-wide tables
    /// ([`ShardSlotMap`](crate::ShardSlotMap)).
    SetShards(Vec<ShardId>),
    /// Adds a domain.
    AddDomain(Domain),
    /// Removes a domain without accounts and aliases.
    RemoveDomain(Domain),
    /// Sets the recipient of mail for a domain's unknown users.
    SetCatchAll {
        /// The domain.
        domain: Domain,
        /// The catch-all recipient; `None` rejects such mail.
        target: Option<Address>,
    },
    /// Adds an account on the shard with the fewest accounts.
    AddAccount(NewAccount),
    /// Removes an account, and every alias target and catch-all that refers to it. Its ID is never
    /// reused. A [`PendingAccountRemoval`] is recorded atomically, because the mail is still on the
    /// account's shard.
    RemoveAccount(Address),
    /// Changes an account's address. It keeps its ID and mail, and aliases and catch-alls that
    /// point to it are updated.
    RenameAccount {
        /// Current address.
        from: Address,
        /// New address.
        to: Address,
    },
    /// Enables or disables an account's logins. Mail is delivered either way.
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
        /// Targets to remove; an empty list removes the entire alias.
        targets: Vec<Address>,
    },
    /// Sets or removes a cluster-wide setting.
    PutSetting {
        /// Name of the setting.
        name: String,
        /// Value; `None` removes the setting.
        value: Option<Vec<u8>>,
    },
    /// Deletes the pending removal of an account whose shard has removed its mail.
    EndRemoval(AccountId),
    /// Registers a node's description at every startup. This makes the first node of a cluster a
    /// member; any other node must have joined. A draining node keeps draining.
    AnnounceNode(NodeDescription),
    /// Makes a node a member, and consumes its join token.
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
        /// False stops draining, and returns the node to service.
        draining: bool,
    },
    /// Removes a node without replicas. Its id is never reused.
    RemoveNode(NodeId),
    /// Adds a join token for one node.
    AddJoinToken {
        /// Hash of the token's secret. The secret itself is never written to the Raft log.
        secret_hash: [u8; 32],
        /// Log time at which the token expires, at most [`JOIN_TOKEN_LIFE_MAX`](crate::JOIN_TOKEN_LIFE_MAX) from now.
        expires: Timestamp,
    },
    /// Assigns a group to nodes, provided that its placement record has not changed since it was
    /// read. See [`ShardPlacement`](crate::ShardPlacement).
    SetReplicas {
        /// Shard of the group; the meta group is placed like all others.
        shard: ShardId,
        /// Epoch of the record that was read; 0 if there is no record yet.
        epoch_before: u64,
        /// The nodes, in any order.
        replicas: Vec<NodeId>,
    },
    /// Adds shards to the placement until there are `to` of them. They get the next IDs, and
    /// receive accounts only after their Raft groups exist and
    /// [`SetShards`](MetaCommand::SetShards) has listed them.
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
    /// Raises the feature level, if all nodes support the new one. The level never decreases.
    RaiseFeatureLevel {
        /// New level.
        to: u32,
    },
    /// Replaces the cluster's CAs, provided that they have not changed since they were read.
    PutClusterCa {
        /// Epoch of the record that was read; 0 if there is no record yet.
        epoch_before: u64,
        /// Trusted certificates in PEM, including the signer's.
        trusted: Vec<String>,
        /// CA that signs the nodes' certificates.
        signer: CaKeyPair,
    },
    /// Removes a lost node although placement records still list it; its replicas are recreated on
    /// other nodes. Its ID is never reused. Needs feature level 2.
    RemoveLostNode(NodeId),
    /// Begins a CA rotation: the successor is trusted, and does not sign yet. Needs feature level 2.
    BeginCaRotation {
        /// Epoch of the record that was read.
        epoch_before: u64,
        /// Next signer.
        successor: CaKeyPair,
    },
    /// Advances a CA rotation, if the CA record is unchanged: the successor becomes the signer or,
    /// if it already is, the only trusted CA. Needs feature level 2.
    AdvanceCaRotation {
        /// Epoch of the record that was read.
        epoch_before: u64,
    },
    /// Skips IDs that may have been granted in entries missing from a recovered Raft log. Recovery
    /// writes this command to the log directly; no client sends it. Needs feature level 2.
    SkipIds {
        /// Number of account and client ids to skip.
        by: u64,
    },
    /// Starts moving slots of the cluster-wide tables ([`ShardSlotMap`](crate::ShardSlotMap)), if
    /// the map is unchanged and no other slot move is in progress. Answered by
    /// [`MetaReply::SlotMove`](crate::MetaReply::SlotMove). Needs feature level 3.
    BeginSlotMove {
        /// Epoch of the map that was read.
        epoch_before: u64,
        /// Slots to move, ascending. `from` must own all of them.
        slots: Vec<u16>,
        /// Source shard.
        from: ShardId,
        /// Target shard, which must be open for accounts.
        to: ShardId,
    },
    /// Assigns the slots of a move to the target shard, which has all entries. Has no effect on a finished move. Needs
    /// feature level 3.
    FinishSlotMove {
        /// Id of the move.
        id: u64,
    },
    /// Deletes the record of a finished slot move, after the source shard has dropped the entries.
    /// Needs feature level 3.
    ForgetSlotMove {
        /// Id of the move.
        id: u64,
    },
    /// Requests moves of accounts to a shard. Answered by
    /// [`MetaReply::AccountMoves`](crate::MetaReply::AccountMoves) with the new moves. For an
    /// account that is already moving, its current move is returned instead, which may have another
    /// target; an account already on the target gets no move. Needs feature level 5, as do the next
    /// six commands.
    MoveAccounts {
        /// The accounts, at most [`MOVES_PER_COMMAND_MAX`](crate::MOVES_PER_COMMAND_MAX).
        accounts: Vec<AccountId>,
        /// Target shard, which must be open for accounts.
        to: ShardId,
    },
    /// Claims a move for a mover, unless another mover has claimed it meanwhile. Answered by
    /// [`MetaReply::AccountMove`](crate::MetaReply::AccountMove), as are the next five commands.
    ClaimMove {
        /// Id of the move.
        id: u64,
        /// The move's takeover count when its record was read.
        takeover_before: u32,
    },
    /// Saves a mover's progress.
    SaveCopyProgress {
        /// Id of the move.
        id: u64,
        /// Takeover count with which the mover claimed the move.
        takeover: u32,
        /// The progress.
        progress: AccountCopyProgress,
    },
    /// Assigns the account to the target shard, which has all of its data.
    CommitMove {
        /// Id of the move.
        id: u64,
        /// Takeover count with which the mover claimed the move.
        takeover: u32,
        /// True if the mover found the target shard already serving the account. That happens only
        /// after a commit, so the meta group had committed the move and was then recovered from a
        /// replica without that commit. Any later decision about the move is ignored.
        found_open: bool,
    },
    /// Leaves the account on the source shard.
    AbandonMove {
        /// Id of the move.
        id: u64,
        /// Human-readable reason.
        cause: String,
    },
    /// Ends an account move after both shards have applied the decision to commit or abandon it.
    EndMove {
        /// Id of the move.
        id: u64,
        /// Takeover count with which the mover claimed the move.
        takeover: u32,
    },
    /// Pauses or resumes an account move that has been neither committed nor abandoned.
    PauseMove {
        /// Id of the move.
        id: u64,
        /// False resumes the move.
        paused: bool,
    },
    /// Like [`AnnounceNode`](MetaCommand::AnnounceNode), for a node without the store role. The
    /// node must have no replicas left.
    AnnounceStorelessNode {
        /// Description of the node.
        node: NodeDescription,
        /// Roles of the node.
        roles: StorelessNodeRoles,
    },
    /// Like [`JoinNode`](MetaCommand::JoinNode), for a node without the store role.
    JoinStorelessNode {
        /// Hash of the token's secret.
        secret_hash: [u8; 32],
        /// Description of the node.
        node: NodeDescription,
        /// Roles of the node.
        roles: StorelessNodeRoles,
    },
    /// Turns an account's second factor on or off. While it is on, passwords without scopes are
    /// valid only for [`CredentialScope::Browser`], which prompts for the second factor.
    SetSecondFactor {
        /// Address of the account.
        address: Address,
        /// The second factor; `None` turns it off.
        factor: Option<SecondFactor>,
    },
    /// Consumes a recovery code. Refused if the account no longer has the code.
    UseRecoveryCode {
        /// The account.
        account: AccountId,
        /// Hash of the code.
        code_hash: [u8; 32],
    },
    /// Ends all sessions of an account; its passwords stay valid.
    RevokeSessions(AccountId),
    /// Adds an account to the revocation log and changes nothing else. Sent after one of the
    /// account's browser sessions was deleted from a shard.
    RecheckSessions(AccountId),
    /// Rewinds the log time to this entry's timestamp after a clock ran ahead. Unused join tokens
    /// are revoked, because they might otherwise stay valid for much too long. Needs feature level
    /// 13.
    RewindTime,
    /// Stores or removes a Sieve script of the site or of a domain. Needs feature level 13.
    PutSharedScript {
        /// Domain of the script; `None` for the site.
        domain: Option<Domain>,
        /// Name of the script.
        name: String,
        /// Text; `None` removes the script.
        text: Option<Vec<u8>>,
    },
    /// Adds an external back end, or replaces its settings provided that they have not changed
    /// since they were read. Answered by [`MetaReply::Epoch`](crate::MetaReply::Epoch).
    PutBackend {
        /// The settings.
        backend: Box<Backend>,
        /// Epoch of the record that was read; 0 to add the back end.
        epoch_before: u64,
    },
    /// Removes a back end that no account or domain refers to.
    RemoveBackend(String),
    /// Sets an account's home (this cluster or an external back end), if its
    /// [`AccountRecord::home_epoch`] is unchanged. Changing the home ends all of the account's
    /// sessions. Setting the same home only advances the epoch, which fences any writer that read
    /// the old epoch. Answered by [`MetaReply::Account`](crate::MetaReply::Account).
    SetHome {
        /// The account.
        account: AccountId,
        /// Value of [`AccountRecord::home_epoch`] in the record that was read.
        epoch_before: u64,
        /// Server that is to hold the account's mail.
        home: AccountHome,
    },
    /// Sets the external back end to which a domain's unknown users are routed. Refused if the
    /// domain has a catch-all.
    SetDomainBackend {
        /// The domain.
        domain: Domain,
        /// Name of the back end; `None` rejects unknown users.
        backend: Option<String>,
    },
    /// Like [`AddAccount`](MetaCommand::AddAccount), but also sets the server that holds the
    /// account's mail, so that no mail is delivered to this cluster in the meantime.
    AddAccountWithHome {
        /// The account.
        account: NewAccount,
        /// Server that holds the account's mail.
        home: AccountHome,
    },
    /// Replaces the verifier of a password, unless it has changed since it was read. The password
    /// keeps its version, so no session ends.
    ReplaceVerifier {
        /// The account.
        account: AccountId,
        /// Name of the password.
        name: String,
        /// Verifier that was read.
        before: Vec<u8>,
        /// New verifier.
        verifier: Vec<u8>,
    },
    /// Applies all changes to policy records, or none. Answered by
    /// [`MetaReply::PoliciesChanged`](crate::MetaReply::PoliciesChanged).
    ChangePolicies(Vec<PolicyChange>),
    /// Makes a new or empty domain an alias of another.
    AddDomainAlias {
        /// The alias domain.
        alias: Domain,
        /// Primary domain, whose addresses the alias domain mirrors.
        primary: Domain,
    },
    /// Begins or continues the rename of a domain, whose old name stays as an alias. Answered by
    /// [`MetaReply::DomainRenamed`](crate::MetaReply::DomainRenamed).
    RenameDomain {
        /// Current name.
        from: Domain,
        /// New name: a new or empty domain, or an alias of `from`.
        to: Domain,
    },
    /// Like [`RenameAccount`](MetaCommand::RenameAccount), but the new address may be an alias
    /// whose only target is the account.
    RenameAccountWithAlias {
        /// Current address.
        from: Address,
        /// New address.
        to: Address,
        /// True keeps the current address as an alias of the new address.
        keep_old_address: bool,
    },
    /// Applies transactions in order, unless another command of this kind was applied since the
    /// epoch was read, and increments the epoch. A refused transaction does not stop the others.
    /// Answered by [`MetaReply::Transacted`](crate::MetaReply::Transacted).
    Transact {
        /// [Epoch](crate::transaction_epoch) that was read before the records.
        epoch_before: u64,
        /// The transactions, at most [`TRANSACTIONS_MAX`](crate::TRANSACTIONS_MAX).
        transactions: Vec<crate::Transaction>,
    },
    /// Sets or removes a setting if it has the expected value. Otherwise answered by
    /// [`MetaReply::SettingConflict`](crate::MetaReply::SettingConflict).
    CompareAndPutSetting {
        /// Name of the setting.
        name: String,
        /// Expected value; `None` if the setting must not be set.
        expected: Option<Vec<u8>>,
        /// New value; `None` removes the setting.
        value: Option<Vec<u8>>,
    },
    /// Gives a password a new version, which ends its sessions, unless it has changed since it was
    /// read.
    RenewCredential {
        /// The account.
        account: AccountId,
        /// Name of the password.
        name: String,
        /// [`Credential::version`] that was read.
        version_before: u64,
        /// New verifier. That of an LDAP password cannot change.
        verifier: Vec<u8>,
    },
    /// Removes an account, and makes its address an alias; if that is refused, does neither.
    /// Catch-alls, and aliases without other targets, keep the address.
    ReplaceAccount {
        /// Address of the account.
        address: Address,
        /// Targets of the alias.
        targets: Vec<Address>,
    },
    /// Like [`SetQuota`](MetaCommand::SetQuota), but keeps a limit that is not given.
    ChangeQuota {
        /// Address of the account.
        address: Address,
        /// New limit in bytes, if it changes.
        storage_bytes: Option<Option<u64>>,
        /// New limit in messages, if it changes.
        messages: Option<Option<u64>>,
    },
}

impl MetaCommand {
    /// Checks the command's addresses before it is proposed.
    ///
    /// # Errors
    /// An address is not [strictly valid](Address::is_strictly_valid), or a new one has an
    /// [unassigned character](mailrook_types::LocalPart::has_unassigned_character).
    pub fn check_addresses(&self) -> Result<(), &'static str> {
        if let MetaCommand::AddAccount(NewAccount { address, .. })
        | MetaCommand::AddAccountWithHome { account: NewAccount { address, .. }, .. }
        | MetaCommand::RenameAccount { to: address, .. }
        | MetaCommand::RenameAccountWithAlias { to: address, .. }
        | MetaCommand::AddAlias { address, .. } = self
            && address.local.has_unassigned_character()
        {
            return Err("a new address must not have a character that Unicode has not assigned");
        }
        self.has_regular_addresses().ok_or(
            "a local address must have at most 64 bytes before '@' and no underscore in its domain",
        )
    }

    fn has_regular_addresses(&self) -> bool {
        match self {
            MetaCommand::AddDomain(domain)
            | MetaCommand::RemoveDomain(domain)
            | MetaCommand::AddDomainAlias { alias: domain, .. }
            | MetaCommand::RenameDomain { to: domain, .. } => domain.is_strictly_valid(),
            MetaCommand::SetCatchAll { domain, target } => {
                domain.is_strictly_valid() && target.as_ref().is_none_or(Address::is_strictly_valid)
            }
            MetaCommand::AddAccount(NewAccount { address, .. })
            | MetaCommand::AddAccountWithHome { account: NewAccount { address, .. }, .. }
            | MetaCommand::RemoveAccount(address)
            | MetaCommand::SetEnabled { address, .. }
            | MetaCommand::SetQuota { address, .. }
            | MetaCommand::ChangeQuota { address, .. }
            | MetaCommand::PutCredential { address, .. }
            | MetaCommand::RemoveCredential { address, .. }
            | MetaCommand::SetSecondFactor { address, .. } => address.is_strictly_valid(),
            MetaCommand::RenameAccount { from, to }
            | MetaCommand::RenameAccountWithAlias { from, to, .. } => {
                from.is_strictly_valid() && to.is_strictly_valid()
            }
            MetaCommand::AddAlias { address, targets }
            | MetaCommand::ReplaceAccount { address, targets }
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
    /// User-chosen label of the password, such as `main` or `phone`.
    pub name: String,
    /// Protocols that accept the password; empty for all.
    pub scopes: Vec<CredentialScope>,
    /// SCRAM verifier and password hash in a versioned format of their own, opaque to this crate;
    /// or a [`ForeignPassword`](crate::ForeignPassword).
    pub verifier: Vec<u8>,
    /// Value of [`AccountRecord::credentials_version`] when this password was set, or when the
    /// account was later disabled or its sessions were revoked. Sessions end when it changes.
    /// Assigned when the command is applied; the proposer's value is ignored.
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
    /// SMTP submission.
    Smtp,
    /// JMAP without a browser session.
    Jmap,
    /// The web login form, which prompts for the second factor.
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
    /// True if the password is valid for `scope`.
    pub fn opens(&self, scope: CredentialScope) -> bool {
        self.scopes.is_empty() || self.scopes.contains(&scope)
    }
}

/// Mail domain of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedDomain", into = "EncodedDomain")]
pub struct DomainRecord {
    /// Name of the domain.
    pub domain: Domain,
    /// Recipient of mail for unknown users.
    pub catch_all: Option<Address>,
    /// Log time at which the domain was added.
    pub created: Timestamp,
    /// External back end for all addresses that are neither an account nor an alias, `postmaster`
    /// included.
    pub backend: Option<String>,
    /// Primary domain, if this is an alias domain.
    pub alias_of: Option<Domain>,
    /// Alias domains of this domain.
    pub alias_domains: Vec<Domain>,
    /// Old name of this domain, until its rename has moved all records.
    pub renaming_from: Option<Domain>,
}

/// Mail account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedAccount", into = "EncodedAccount")]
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
    /// Server that holds the account's mail.
    pub home: AccountHome,
    /// Increases with every [`MetaCommand::SetHome`]; 0 if the account has always been on this
    /// cluster.
    pub home_epoch: u64,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unassigned_character_is_refused_only_in_a_new_address() {
        let (odd, plain) =
            (Address::parse("a\u{378}@example.org"), Address::parse("ä@example.org"));
        let (odd, plain) = (odd.unwrap(), plain.unwrap());
        let rename = |from: &Address, to: &Address| {
            MetaCommand::RenameAccount { from: from.clone(), to: to.clone() }.check_addresses()
        };
        assert!(rename(&plain, &odd).unwrap_err().contains("Unicode"));
        assert_eq!(rename(&odd, &plain), Ok(()));
    }
}
