//! Replies of the meta group to commands. They are stored in the reply cache, so variants are only
//! ever appended.

use mailrook_types::{AccountId, Address, Domain, LocalPart, NodeId, ShardId, StoreClientId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{AccountMove, AccountRecord, NodeRecord, ShardPlacement, SlotMove};

/// Reply to a [`MetaCommand`](crate::MetaCommand).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaReply {
    /// The command had the requested effect, now or earlier.
    Done,
    /// Granted client id.
    Client(StoreClientId),
    /// The account after the change.
    Account(Box<AccountRecord>),
    /// The removed account, whose mail is still on its shard.
    Removed(Box<AccountRecord>),
    /// Nothing changed, for this reason.
    Refused(MetaRefusal),
    /// The node after the change.
    Node(Box<NodeRecord>),
    /// The group's placement after the change.
    Shard(ShardPlacement),
    /// Epoch of the record after the change.
    Epoch(u64),
    /// The slot move after the change.
    SlotMove(Box<SlotMove>),
    /// The requested moves.
    AccountMoves(Vec<AccountMove>),
    /// The move after the change.
    AccountMove(Box<AccountMove>),
    /// For each change of a policy record, true if it had an effect.
    PoliciesChanged(Vec<bool>),
    /// Work done by one step of a domain's rename.
    DomainRenamed(crate::DomainRenameStep),
    /// Outcome of each transaction.
    Transacted(Vec<Result<crate::TransactionEffects, MetaRefusal>>),
    /// Nothing changed, because the setting has this value instead of the expected one.
    SettingConflict(Option<Vec<u8>>),
}

/// Reason why a command was refused. A refused command changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum MetaRefusal {
    /// The domain is not local.
    #[error("{0} is not a local domain")]
    NoSuchDomain(Domain),
    /// The domain still has accounts or aliases.
    #[error("{domain} still has {} and {}", counted(*.accounts, "account", "accounts"), counted(*.aliases, "alias", "aliases"))]
    DomainInUse {
        /// The domain.
        domain: Domain,
        /// Number of accounts.
        accounts: u64,
        /// Number of aliases.
        aliases: u64,
    },
    /// The account does not exist.
    #[error("there is no account {0}")]
    NoSuchAccount(Address),
    /// The alias does not exist.
    #[error("there is no alias {0}")]
    NoSuchAlias(Address),
    /// An account or alias has the address.
    #[error("{0} already exists")]
    AddressTaken(Address),
    /// The alias would create a loop.
    #[error("the alias {0} would create a loop")]
    AliasLoop(Address),
    /// The account has no password of this name.
    #[error("there is no password named {0:?}")]
    NoSuchCredential(String),
    /// `postmaster` and `abuse` exist in every domain (RFC 5321 §4.5.1, RFC 2142) and cannot be removed.
    #[error("{0}@ exists in every domain")]
    Reserved(LocalPart),
    /// The cluster has no shard for an account.
    #[error("the cluster has no shards yet")]
    NoShards,
    /// A limit, named in the text, is reached. The reply cache stores the text, so it must never
    /// change: replicas of different versions would differ.
    #[error("limit reached: {0}")]
    Limit(String),
    /// The operation is older than those whose replies its client has already acknowledged.
    #[error("the operation is too old to be retried")]
    StaleOperation,
    /// A value is invalid; the text says what is allowed. The reply cache stores the text, so it
    /// must never change; outdated terms are replaced on display.
    #[error("{}", with_current_terms(.0))]
    Invalid(String),
    /// The node does not exist.
    #[error("there is no node {0}")]
    NoSuchNode(NodeId),
    /// The node has not joined.
    #[error("node {0} is not a member of this cluster: it must join with a token first")]
    NotJoined(NodeId),
    /// The node is a member already, and has joined with another token.
    #[error("node {0} is already a member of this cluster")]
    NodeAlreadyMember(NodeId),
    /// The node was removed. Its data may lack changes that have been acknowledged since.
    #[error(
        "node {0} was removed from this cluster and cannot come back with its old data: start it \
         with an empty data directory and join it again"
    )]
    NodeRemoved(NodeId),
    /// Another node has the name.
    #[error(
        "the cluster already has a node named {name}. If that is this machine, and its data is \
         lost or outdated, run `mailrook node replace {name}` on another node, then join again. \
         Otherwise, choose another name for this node"
    )]
    NodeNameTaken {
        /// The name.
        name: String,
        /// Node with this name.
        by: NodeId,
    },
    /// The node still has replicas, or is assigned to receive some.
    #[error("node {name} still has replicas of {count} groups ({}): drain it first", listed(groups, *count))]
    NodeInUse {
        /// Name of the node.
        name: String,
        /// Number of groups.
        count: u32,
        /// The first few of the Raft groups with a replica on the node.
        groups: Vec<ShardId>,
    },
    /// No other node has the store role.
    #[error("node {0} is the last node with the store role")]
    LastStoreNode(String),
    /// The token is unknown, used or expired.
    #[error("the join token is unknown, already used, or expired: create a new one")]
    NoSuchJoinToken,
    /// The shard does not exist.
    #[error("there is no shard {0}")]
    NoSuchShard(ShardId),
    /// The record was changed since it was read.
    #[error("the record was changed concurrently: its epoch is {now}, expected {before}")]
    EpochChanged {
        /// Epoch in the command.
        before: u64,
        /// Epoch of the record.
        now: u64,
    },
    /// Some nodes do not support the feature level.
    #[error("feature level {level} is not supported by {count} nodes ({}): upgrade them first", listed(nodes, *count))]
    LevelUnknown {
        /// The level.
        level: u32,
        /// Number of nodes that do not support the level.
        count: u32,
        /// Names of the first few nodes that do not support the level.
        nodes: Vec<String>,
    },
    /// The node's version is too old for the cluster.
    #[error(
        "the cluster is at feature level {level}, but node {name} supports only levels up to \
         {highest}: install a newer version"
    )]
    NodeTooOld {
        /// Name of the node.
        name: String,
        /// Highest level that the node supports.
        highest: u32,
        /// Level of the cluster.
        level: u32,
    },
    /// The node's version no longer supports the cluster's feature level.
    #[error(
        "the cluster is at feature level {level}, but node {name} needs at least level {lowest}: \
         raise the level first"
    )]
    NodeTooNew {
        /// Name of the node.
        name: String,
        /// Lowest level that the node supports.
        lowest: u32,
        /// Level of the cluster.
        level: u32,
    },
    /// Another slot move is in progress.
    #[error("cluster-wide table slots are already being moved by move {0}")]
    SlotsMoving(u64),
    /// The move does not exist, or is no longer kept.
    #[error("there is no move {0}")]
    NoSuchMove(u64),
    /// Another mover has claimed the account move, or the move has ended.
    #[error("move {id} has finished, or another mover has taken it over (takeovers: {takeover})")]
    MoveTakenOver {
        /// Id of the move.
        id: u64,
        /// Number of times that the move was claimed.
        takeover: u32,
    },
    /// The account move has already been committed or abandoned.
    #[error("move {id} is already decided: the account {}", if *moved { "has moved" } else { "stays" })]
    MoveDecided {
        /// Id of the move.
        id: u64,
        /// True if the account has moved.
        moved: bool,
    },
    /// The recovery code is unknown, or was used before.
    #[error("the recovery code is unknown or already used")]
    NoSuchRecoveryCode,
    /// The back end does not exist.
    #[error("there is no back end {0}")]
    NoSuchBackend(String),
    /// Another back end has the name.
    #[error("back end {0} already exists")]
    BackendExists(String),
    /// Accounts or domains still refer to the back end.
    #[error("back end {name} is still the home of {} and {}", counted(*.accounts, "account", "accounts"), counted(*.domains, "domain", "domains"))]
    BackendInUse {
        /// Name of the back end.
        name: String,
        /// Number of accounts.
        accounts: u64,
        /// Number of domains.
        domains: u64,
    },
    /// A catch-all and a back end would both claim the domain's unknown users.
    #[error("{0} can have a catch-all or a back end for its unknown users, but not both")]
    CatchAllWithBackend(Domain),
    /// No account has the id.
    #[error("account {0} was removed")]
    AccountRemoved(AccountId),
    /// An alias domain or a rename prevents the command.
    #[error(transparent)]
    DomainAlias(crate::DomainAliasRefusal),
}

/// Maximum number of names listed in a refusal.
pub(crate) const NAMED_MAX: usize = 20;

/// Replaces the outdated term "copy" with "replica" in stored refusal texts, for display. Whole
/// phrases are matched, because the texts also quote names.
fn with_current_terms(text: &str) -> String {
    text.replace("1, 3 or 5 copies", "1, 3 or 5 replicas")
        .replace("its copies are made", "its replicas are created")
        .replace("thus no copies", "thus no replicas")
        .replace("at least one copy", "at least one replica")
}

/// Joins names as in `a, b, …`.
fn listed<T: ToString>(names: &[T], count: u32) -> String {
    let mut text = names.iter().map(T::to_string).collect::<Vec<_>>().join(", ");
    if usize::try_from(count).is_ok_and(|count| count > names.len()) {
        text.push_str(", …");
    }
    text
}

fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}
