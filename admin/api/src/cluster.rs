//! Status of a cluster, its nodes and its copies.

use mailrook_types::{NodeRole, ShardId};
use serde::{Deserialize, Serialize};

use crate::shards;

/// View of a single node while the directory cannot be reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalClusterView {
    /// Reason why it cannot.
    pub error: String,
    /// The other nodes, as they were known last.
    pub nodes: Vec<PeerNodeStatus>,
    /// The copies of this node.
    pub copies: Vec<LocalReplicaStatus>,
}

/// Another node, as this one sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerNodeStatus {
    pub id: u64,
    pub name: String,
    pub address: String,
    /// `up`, `down`, `refused` (nobody listens there) or `silent`
    pub link: String,
    /// Reason why it is not up, where known.
    pub trouble: Option<String>,
}

impl PeerNodeStatus {
    /// `n2 (10.0.0.2:7424): refused: …`
    pub fn in_words(&self) -> String {
        let PeerNodeStatus {
            name,
            address,
            link,
            trouble,
            ..
        } = self;
        match trouble {
            Some(trouble) => format!("{name} ({address}): {link}: {trouble}"),
            None => format!("{name} ({address}): {link}"),
        }
    }
}

/// This node's copy of a group, as it tells of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalReplicaStatus {
    pub shard: u32,
    /// `leader`, `follower`, `learner`, `candidate` or `stopped`
    pub role: String,
    pub stopped_because: Option<String>,
    /// The names of nodes, as below; as far as the copy knows.
    pub leader: Option<String>,
    pub term: u64,
    pub last_index: u64,
    pub voters: Vec<String>,
}

/// A cluster at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// Copies that each shard is to have.
    pub copies: u8,
    /// Time after which the copies of a lost node are made elsewhere.
    pub heal_after_ms: u64,
    /// Feature level that is in use.
    pub feature_level: u32,
    /// A higher one that all nodes know.
    #[serde(default)]
    pub feature_level_possible: Option<u32>,
    /// CA of the nodes' certificates; none in a cluster's first seconds.
    #[serde(default)]
    pub ca: Option<ClusterCaStatus>,
    pub nodes: Vec<ClusterNodeStatus>,
    pub groups: Vec<RaftGroupStatus>,
    /// Shards with fewer copies than they should have, in words.
    pub under_replicated: Vec<String>,
    /// The same, each reason once.
    #[serde(default)]
    pub few_copies: Vec<MissingReplicas>,
    /// Repairs of placement and table slots that are under way, in words.
    pub healing: Vec<String>,
    /// Copies that are to leave their nodes and cannot: their nodes wait for another.
    #[serde(default)]
    pub stuck: Vec<BlockedReplicaMoves>,
    /// Effects that the loss of each node would have at this moment.
    pub losing: Vec<NodeLossImpact>,
    /// The same for each zone; empty unless the nodes with replicas are in several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losing_zones: Vec<ZoneLossImpact>,
    /// Zone whose nodes lead the groups while they can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preferred_zone: Option<String>,
    /// Automatic rebalancing; none while it is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_rebalance: Option<AutoRebalanceStatus>,
}

impl ClusterStatus {
    /// Named zones with an active node that may keep a leadership, in order.
    pub fn zones_for_leaders(&self) -> Vec<&str> {
        let nodes = self.nodes.iter();
        let able =
            nodes.filter(|node| node.state == "active" && node.front.is_none() && !node.witness);
        let mut zones: Vec<&str> = able.map(|node| node.zone.as_str()).collect();
        zones.retain(|zone| !zone.is_empty());
        zones.sort_unstable();
        zones.dedup();
        zones
    }

    /// Lists what lacks copies, each reason once.
    pub fn few_copies_in_words(&self) -> Vec<String> {
        // Servers of before say it for each shard.
        if self.few_copies.is_empty() {
            return self.under_replicated.clone();
        }
        let line = |few: &MissingReplicas| {
            let shards: Vec<ShardId> = few.shards.iter().copied().map(ShardId).collect();
            let (have, want, why) = (few.have, few.want, &few.why);
            let shards = shards::list_shards(&shards);
            format!("{have} of {want} copies of {shards}: {why}")
        };
        self.few_copies.iter().map(line).collect()
    }
}

/// Shards that have fewer copies than they should have, for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingReplicas {
    /// Which; zero is the meta group.
    pub shards: Vec<u32>,
    /// Copies that each has.
    pub have: usize,
    /// Copies that each is to have.
    pub want: usize,
    /// Why, in words.
    pub why: String,
}

/// Copies that cannot leave a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockedReplicaMoves {
    /// Name of the node.
    pub node: String,
    /// Of which groups.
    pub shards: Vec<u32>,
    /// Why, and what helps, in words.
    pub why: String,
}

/// CA that signs the nodes' certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterCaStatus {
    /// The SHA-256 of its certificate, in hexadecimal digits.
    pub fingerprint: String,
    /// Progress of a rotation, in words; none if there is none.
    pub rotation: Option<String>,
}

/// A node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterNodeStatus {
    pub id: u64,
    pub name: String,
    /// Address at which the other nodes reach it.
    pub address: String,
    pub zone: String,
    /// `active`, `draining` or `removed`
    pub state: String,
    /// Roles of a node without a store: `front`, `proxy`. None for a node that has one, whatever else it does.
    #[serde(default)]
    pub front: Option<Vec<String>>,
    /// True if it votes and serves no clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// Highest feature level that its program supports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature_level_max: Option<u32>,
    /// Free space for replicas; none if it cannot be reached or has no store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// Present while its clients are to leave, whatever its state.
    #[serde(default)]
    pub client_drain: Option<ClientDrainStatus>,
    pub reachable: bool,
    /// A node that reaches this one, if the node that was asked does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached_by: Option<String>,
    pub disk_full: bool,
    /// By how much its clock is ahead of that of most nodes, as the node that was asked has heard last.
    #[serde(default)]
    pub clock_ahead_ms: Option<i64>,
    /// Number of its copies.
    pub copies: usize,
    /// Number of groups that it leads.
    pub leads: usize,
    /// Log entries that its copies are behind, in all.
    pub lag: u64,
    /// End of its certificate's validity, RFC 3339; none if it did not say.
    #[serde(default)]
    pub certificate_expires: Option<String>,
}

impl ClusterNodeStatus {
    /// True if it stays and may serve in this role. Nodes with a store do not tell their other roles, and count as having all,
    /// unless they are witnesses.
    pub fn has_role(&self, role: NodeRole) -> bool {
        let named = |roles: &Vec<String>| roles.iter().any(|known| known == role.name());
        let is_possible = !self.witness || role == NodeRole::Store;
        self.state == "active" && is_possible && self.front.as_ref().is_none_or(named)
    }
}

/// Departure of a node's clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientDrainStatus {
    /// Time at which the sessions that are left are ended, RFC 3339; none: they go on.
    #[serde(default)]
    pub sessions_until: Option<String>,
}

/// A group of a cluster: a shard, or the meta group, which has number 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftGroupStatus {
    pub shard: u32,
    /// The names of nodes, as all below.
    pub leader: Option<String>,
    pub term: u64,
    pub voters: Vec<String>,
    pub learners: Vec<String>,
    /// True while its members are being changed.
    pub changing: bool,
    pub last_index: u64,
}

/// Effects of the loss of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLossImpact {
    /// Which.
    pub node: String,
    /// Shards that would stand still.
    pub without_quorum: Vec<u32>,
    /// Shards that would take no new mail, or soon none, as too few disks would have room.
    #[serde(default)]
    pub without_room: Vec<u32>,
    /// Shards of which it has the only copy that can be reached.
    pub without_copy: Vec<u32>,
    /// Groups that would elect another leader.
    pub elections: usize,
}

/// Effects of the loss of all nodes of a zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneLossImpact {
    /// Name of the zone; empty for the nodes without one.
    pub zone: String,
    /// Shards that would lose their quorum.
    pub without_quorum: Vec<u32>,
    /// Shards that would take no new mail, or soon none, as too few disks would have room.
    pub without_room: Vec<u32>,
    /// Shards without a complete replica in another zone.
    pub without_copy: Vec<u32>,
}

impl ZoneLossImpact {
    /// `zone east`
    pub fn in_words(&self) -> String {
        match self.zone.as_str() {
            "" => "the nodes without a zone".to_owned(),
            zone => format!("zone {zone}"),
        }
    }
}

/// State of automatic rebalancing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutoRebalanceStatus {
    /// Limit on the average rate of its moves.
    pub bytes_per_second: u64,
    /// Its last reported activity, in words.
    pub activity: String,
}

/// The copies of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardVerification {
    pub shard: u32,
    pub verdict: VerificationVerdict,
    pub copies: Vec<ReplicaDigest>,
}

/// Result of comparing a group's copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VerificationVerdict {
    /// All could be read, and are equal.
    Equal,
    /// Some differ, as of the same entry.
    Differ,
    /// Some could not be read; the others are equal.
    Unreadable,
    /// They could not be read as of the same entry: they are being written, or filled.
    NotComparable,
}

/// One copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaDigest {
    pub node: String,
    pub applied_index: Option<u64>,
    /// BLAKE3 of the content, in hexadecimal digits.
    pub digest: Option<String>,
    /// Reason why it could not be read.
    pub error: Option<String>,
}
