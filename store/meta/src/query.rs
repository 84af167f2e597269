//! Queries to the meta group, and their answers.

use mailrook_types::{AccountId, Address, Domain, MailboxName, NodeId, ShardId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{
    AccountMove, AccountRecord, AliasRecord, BackendRecord, ClusterCaRecord, ClusterSettings,
    ClusterTrust, DomainRecord, ExternalRecipient, NodeRecord, PendingAccountRemoval, PolicyDelta,
    PolicyKey, PolicyKind, PolicyRecord, PolicySelection, Revocations, SecondFactor,
    ShardPlacement, ShardSlotMap, SharedScript, SlotMove, encoding::EncodedResolution,
};

/// Query to the directory.
///
/// Lists are truncated at the response size limit
/// ([`ANSWER_BYTES_MAX`](mailrook_kv::ANSWER_BYTES_MAX)). To get all items, repeat the query from
/// the last item until the list is empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaQuery {
    /// Recipients of an address. Answered by [`MetaAnswer::Resolution`].
    Resolve(Address),
    /// Account for a login name. Answered by [`MetaAnswer::Login`] or
    /// [`MetaAnswer::BackendLogin`].
    Login(String),
    /// Account by address. Answered by [`MetaAnswer::Account`].
    Account(Address),
    /// Account by id. Answered by [`MetaAnswer::Account`].
    AccountById(AccountId),
    /// Domains, ascending. Answered by [`MetaAnswer::Domains`].
    Domains {
        /// Last domain of the previous answer.
        after: Option<Domain>,
        /// Maximum number of domains.
        limit: u32,
    },
    /// Accounts, ascending by domain and local part. Answered by [`MetaAnswer::Accounts`].
    Accounts {
        /// Restricts the list to one domain.
        domain: Option<Domain>,
        /// Last address of the previous answer.
        after: Option<Address>,
        /// Maximum number of accounts.
        limit: u32,
    },
    /// Aliases, ascending by domain and local part. Answered by [`MetaAnswer::Aliases`].
    Aliases {
        /// Restricts the list to one domain.
        domain: Option<Domain>,
        /// Last address of the previous answer.
        after: Option<Address>,
        /// Maximum number of aliases.
        limit: u32,
    },
    /// Shards with their number of accounts. Answered by [`MetaAnswer::Shards`].
    Shards,
    /// Value of a setting. Answered by [`MetaAnswer::Setting`].
    Setting(String),
    /// Removed accounts with mail on their shard, ascending by id. Answered by [`MetaAnswer::Removals`].
    Removals {
        /// Last account of the previous answer.
        after: Option<AccountId>,
        /// Maximum number of accounts.
        limit: u32,
    },
    /// Nodes including removed ones, ascending by id. Answered by [`MetaAnswer::Nodes`].
    Nodes {
        /// Last node of the previous answer.
        after: Option<NodeId>,
        /// Maximum number of nodes.
        limit: u32,
    },
    /// Member node by name, case-insensitively. Answered by [`MetaAnswer::Node`].
    Node(String),
    /// Current or removed node by id. Answered by [`MetaAnswer::Node`].
    NodeById(NodeId),
    /// Nodes assigned to one group or to all, including groups that were never placed. Answered by
    /// [`MetaAnswer::Placement`].
    Placement {
        /// Restricts the answer to one group.
        shard: Option<ShardId>,
    },
    /// Cluster-wide settings. Answered by [`MetaAnswer::ClusterSettings`].
    ClusterSettings,
    /// Mapping of table slots to shards. Answered by [`MetaAnswer::SlotMap`].
    SlotMap,
    /// CAs with the signer's private key. Answered by [`MetaAnswer::ClusterCa`].
    ClusterCa,
    /// Expiry of all unused join tokens. Answered by [`MetaAnswer::JoinTokens`].
    JoinTokens,
    /// Trusted CAs without keys. Answered by [`MetaAnswer::ClusterTrust`].
    ClusterTrust,
    /// Slot move that is in progress. Answered by [`MetaAnswer::SlotMove`]. Needs feature level 3.
    SlotMove,
    /// Validity of a join token for a node, which may have used it already. Answered by
    /// [`MetaAnswer::IsJoinTokenValid`].
    IsJoinTokenValid {
        /// Hash of the token's secret.
        secret_hash: [u8; 32],
        /// The node.
        node: NodeId,
    },
    /// Account moves, ascending by id. Answered by [`MetaAnswer::AccountMoves`]. Needs feature level 5.
    AccountMoves {
        /// True to omit finished moves.
        pending: bool,
        /// Id of the last move in the previous answer; 0 to begin.
        after: u64,
        /// Maximum number of moves.
        limit: u32,
    },
    /// Last move of an account. Answered by [`MetaAnswer::LastAccountMove`]. Needs feature level 5.
    LastAccountMove(AccountId),
    /// Second factor of an account. Answered by [`MetaAnswer::SecondFactor`].
    SecondFactor(AccountId),
    /// New entries of the revocation log. Answered by [`MetaAnswer::Revocations`].
    Revocations {
        /// [`Revocations::last`] of the previous answer.
        after: Option<u64>,
    },
    /// Sieve scripts of a domain, or of the site. Answered by [`MetaAnswer::SharedScripts`]. Needs
    /// feature level 13.
    SharedScripts(Option<Domain>),
    /// Back end by name. Answered by [`MetaAnswer::Backend`].
    Backend(String),
    /// Back ends, ascending by name. Answered by [`MetaAnswer::Backends`].
    Backends {
        /// Last name of the previous answer.
        after: Option<String>,
    },
    /// Checks whether any login cannot use SCRAM. Answered by
    /// [`MetaAnswer::NeedsPlaintextPasswords`].
    NeedsPlaintextPasswords,
    /// Policy records in key order. Answered by [`MetaAnswer::Policies`].
    Policies {
        /// Records to list.
        selection: PolicySelection,
        /// Last key of the previous answer.
        after: Option<PolicyKey>,
    },
    /// Domain by name. Answered by [`MetaAnswer::Domains`] with at most one.
    Domain(Domain),
    /// Address under which the account or alias for an address in an alias domain is stored.
    /// Answered by [`MetaAnswer::Address`].
    CanonicalAddress(Address),
    /// Aliases through which mail for an address is expanded. Answered by
    /// [`MetaAnswer::Addresses`].
    TraversedAliases(Address),
    /// Aliases that lead to an account. Answered by [`MetaAnswer::AccountAliases`].
    AccountAliases(AccountId),
    /// Changes to the policy records of a kind. Answered by [`MetaAnswer::PolicyChanges`].
    PolicyChanges {
        /// Kind of the records.
        kind: PolicyKind,
        /// Earlier value of [`PolicyKind::version_setting`].
        since: Vec<u8>,
    },
}

/// Answer to a [`MetaQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaAnswer {
    /// Recipients of the address.
    Resolution(RecipientResolution),
    /// Account for the login name, if there is one.
    Login(Option<Box<LoginAccount>>),
    /// The account, if there is one.
    Account(Option<Box<AccountRecord>>),
    /// List of domains.
    Domains(Vec<DomainRecord>),
    /// List of accounts.
    Accounts(Vec<AccountRecord>),
    /// List of aliases.
    Aliases(Vec<AliasRecord>),
    /// Shards with their number of accounts.
    Shards(Vec<(ShardId, u64)>),
    /// Value of the setting, if it is set.
    Setting(Option<Vec<u8>>),
    /// Pending removals.
    Removals(Vec<PendingAccountRemoval>),
    /// List of nodes.
    Nodes(Vec<NodeRecord>),
    /// The node, if there is one.
    Node(Option<Box<NodeRecord>>),
    /// Placement by group, ascending.
    Placement(Vec<ShardPlacement>),
    /// The settings.
    ClusterSettings(ClusterSettings),
    /// The slot map; `None` while there are no shards.
    SlotMap(Option<Box<ShardSlotMap>>),
    /// The CAs; `None` if none has been stored yet.
    ClusterCa(Option<Box<ClusterCaRecord>>),
    /// Expiry of each token, ascending. Some times may be in the past, as expired tokens are
    /// removed only when another is added.
    JoinTokens(Vec<Timestamp>),
    /// Trusted CAs; `None` if none has been stored yet.
    ClusterTrust(Option<Box<ClusterTrust>>),
    /// The move, if there is one.
    SlotMove(Option<Box<SlotMove>>),
    /// True if the token admits the node, or has already admitted it.
    IsJoinTokenValid(bool),
    /// List of moves.
    AccountMoves(Vec<AccountMove>),
    /// Last move of the account.
    LastAccountMove {
        /// True if the account has ever moved.
        moved: bool,
        /// The last move; `None` if there was none or it is no longer kept.
        last: Option<Box<AccountMove>>,
    },
    /// The second factor; `None` if it is off.
    SecondFactor(Option<Box<SecondFactor>>),
    /// Latest entries of the revocation log.
    Revocations(Revocations),
    /// All scripts of the domain or the site, ascending by name.
    SharedScripts(Vec<SharedScript>),
    /// The back end, if there is one.
    Backend(Option<Box<BackendRecord>>),
    /// List of back ends.
    Backends(Vec<BackendRecord>),
    /// The login name has no account, and its domain has a back end.
    BackendLogin {
        /// The login name.
        address: Address,
        /// Name of the back end.
        backend: String,
    },
    /// True if some login can be checked only against the plaintext password.
    NeedsPlaintextPasswords(bool),
    /// List of policy records.
    Policies(Vec<PolicyRecord>),
    /// The address.
    Address(Address),
    /// List of addresses.
    Addresses(Vec<Address>),
    /// The aliases; `None` if there is no such account, or below the query's feature level.
    AccountAliases(Option<Box<AccountAliases>>),
    /// The changes; `None` if the caller has to reload all records of the kind.
    PolicyChanges(Option<Box<PolicyDelta>>),
}

/// Aliases that list an account, directly or through other aliases: the nearest thousand.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountAliases {
    /// Aliases that reach this account only.
    pub own: Vec<Address>,
    /// Aliases that reach other recipients too.
    pub groups: Vec<Address>,
}

/// Recipients of an address after all aliases are followed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedResolution", into = "EncodedResolution")]
pub enum RecipientResolution {
    /// Recipients without duplicates. At least one of the lists is not empty.
    Local {
        /// Accounts whose mail is stored on this cluster.
        accounts: Vec<LocalRecipient>,
        /// Remote addresses to which aliases forward.
        elsewhere: Vec<Address>,
        /// Users of local domains whose mail is on an external back end, or who are switching to or
        /// from one.
        external: Vec<ExternalRecipient>,
    },
    /// The domain is local, and the user is unknown.
    NoSuchUser,
    /// The domain is not local.
    NotLocal,
    /// Aliases and catch-alls expand to more addresses than one delivery allows.
    TooManyTargets,
}

/// Account that receives the mail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalRecipient {
    /// Id of the account.
    pub account: AccountId,
    /// Shard of the account.
    pub shard: ShardId,
    /// Address of the account.
    pub address: Address,
    /// Mailbox requested by a subaddress (`user+mailbox@`).
    pub mailbox: Option<MailboxName>,
}

/// Account data for a login. The login name is the account's address, compared case-insensitively.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginAccount {
    /// The account with its credentials and the server that holds its mail.
    pub record: AccountRecord,
    /// Addresses that the user may send from: the account's own address, aliases that resolve to
    /// this account only, and addresses granted to the account or to one of its groups; then
    /// the same addresses in alias domains.
    pub senders: Vec<Address>,
}

/// Result of looking up a login name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginTarget {
    /// An account, whose [home](AccountRecord::home) may be an external back end.
    Account(Box<LoginAccount>),
    /// No account: only the domain's back end knows whether the user exists.
    Backend {
        /// The login name.
        address: Address,
        /// Name of the back end.
        backend: String,
    },
    /// No such user.
    Unknown,
}
