//! Queries to the meta group, and their answers.

use mailrook_types::{AccountId, Address, Domain, MailboxName, NodeId, ShardId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{
    AccountMove, AccountRecord, AliasRecord, ClusterCaRecord, ClusterSettings, ClusterTrust,
    DomainRecord, NodeRecord, PendingAccountRemoval, Revocations, SecondFactor, ShardPlacement,
    ShardSlotMap, SlotMove,
};

/// Query to the directory.
///
/// Lists end early at the size limit of an answer ([`ANSWER_BYTES_MAX`](mailrook_kv::ANSWER_BYTES_MAX)). To get
/// everything, repeat the query with the last item until the list is empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaQuery {
    /// Recipients of an address. Answered by [`MetaAnswer::Resolution`].
    Resolve(Address),
    /// Account for a login name. Answered by [`MetaAnswer::Login`].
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
    /// Member by name, in any case. Answered by [`MetaAnswer::Node`].
    Node(String),
    /// Present or removed node by id. Answered by [`MetaAnswer::Node`].
    NodeById(NodeId),
    /// Nodes assigned to one group or to all, including groups that were never placed. Answered by
    /// [`MetaAnswer::Placement`].
    Placement {
        /// Restricts the answer to one group.
        shard: Option<ShardId>,
    },
    /// Cluster-wide settings. Answered by [`MetaAnswer::ClusterSettings`].
    ClusterSettings,
    /// Shards of the table slots. Answered by [`MetaAnswer::SlotMap`].
    SlotMap,
    /// CAs with the signer's private key. Answered by [`MetaAnswer::ClusterCa`].
    ClusterCa,
    /// Expiry of all unused join tokens. Answered by [`MetaAnswer::JoinTokens`].
    JoinTokens,
    /// Trusted CAs without keys. Answered by [`MetaAnswer::ClusterTrust`].
    ClusterTrust,
    /// Present slot move. Answered by [`MetaAnswer::SlotMove`]. Needs feature level 3.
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
        /// True leaves finished moves out.
        pending: bool,
        /// Id of the last move in the previous answer; 0 to begin.
        after: u64,
        /// Maximum number of moves.
        limit: u32,
    },
    /// Last move of an account. Answered by [`MetaAnswer::LastAccountMove`]. Needs feature level 5.
    LastAccountMove(AccountId),
    /// Second factor of an account. Answered by [`MetaAnswer::SecondFactor`]. Needs
    /// [`LEVEL_APP_PASSWORDS`](crate::LEVEL_APP_PASSWORDS).
    SecondFactor(AccountId),
    /// New entries of the revocation log. Answered by [`MetaAnswer::Revocations`]. Needs
    /// [`LEVEL_REVOCATIONS`](crate::LEVEL_REVOCATIONS).
    Revocations {
        /// [`Revocations::last`] of the previous answer.
        after: Option<u64>,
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
    /// The CAs; `None` before the first was stored.
    ClusterCa(Option<Box<ClusterCaRecord>>),
    /// Expiry of each token, ascending. Some may be past, as expired tokens are removed only when another is added.
    JoinTokens(Vec<Timestamp>),
    /// Trusted CAs; `None` before the first was stored.
    ClusterTrust(Option<Box<ClusterTrust>>),
    /// The move, if there is one.
    SlotMove(Option<Box<SlotMove>>),
    /// True if the token admits the node, or has.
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
    /// End of the revocation log.
    Revocations(Revocations),
}

/// Recipients of an address after all aliases are followed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecipientResolution {
    /// Recipients without repetition; at least one of the lists is not empty.
    Local {
        /// Accounts of this cluster.
        accounts: Vec<LocalRecipient>,
        /// Remote addresses to which aliases forward.
        elsewhere: Vec<Address>,
    },
    /// The domain is local, and the user is unknown.
    NoSuchUser,
    /// The domain is not local.
    NotLocal,
    /// Aliases and catch-alls lead to more addresses than one delivery can reach.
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

/// Account data for a login. The login name is the account's address, in any case.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginAccount {
    /// The account with its credentials.
    pub record: AccountRecord,
    /// Addresses that the user may send from: its own, and aliases that reach nobody else.
    pub senders: Vec<Address>,
}
