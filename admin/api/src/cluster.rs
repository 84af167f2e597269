//! Status of a cluster, its nodes and its replicas.

use mailrook_types::{NodeRole, ShardId, link_errors};
use serde::{Deserialize, Serialize};

use crate::shards;

/// One node's view of the cluster while the account directory is unreachable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LocalClusterView {
    /// Reason why the directory is unreachable.
    pub error: String,
    /// Last known state of the other nodes.
    pub nodes: Vec<PeerNodeStatus>,
    /// Replicas on this node.
    pub copies: Vec<LocalReplicaStatus>,
    /// Present if any node is known to run from an old copy of its data directory.
    #[serde(default)]
    pub old_copies: Option<OldCopyStatus>,
    /// Name of the other storage node, if this node is a primary or a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partner: Option<String>,
    /// True while this node, a starting primary, waits for its standby.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_standby: bool,
}

/// Nodes that are refused because their data directories are old copies, such as VM snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OldCopyStatus {
    /// Names of the refused nodes.
    pub nodes: Vec<String>,
    /// Names of the remaining nodes with a store, one of which has the newest data.
    pub newest: Vec<String>,
    /// True if the meta group cannot have a quorum without the refused nodes.
    pub needs_recovery: bool,
    /// True if the newest node may have no replica of some shards.
    #[serde(default)]
    pub may_lack_shards: bool,
}

/// Another node, as the reporting node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PeerNodeStatus {
    pub id: u64,
    pub name: String,
    pub address: String,
    /// Link state: `up`, `down`, `refused` (connection refused) or `silent`.
    pub link: String,
    /// Reason why the link is not up, if known.
    pub trouble: Option<String>,
    /// True if the node is running, but is refused because its release is too old.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outdated: bool,
}

/// Cause of a broken link that calls for advice of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    /// The peer rejects this node as removed from the cluster.
    Removed,
    /// The peer's certificate is not from the cluster's CA, like that of an empty node.
    UnknownCa,
}

impl PeerNodeStatus {
    /// Decodes `trouble`, which nodes compose of the [`link_errors`].
    pub fn fault(&self) -> Option<LinkFault> {
        let text = self.trouble.as_deref()?;
        if text.contains(link_errors::REJECTED_BY_PEER) && text.contains(link_errors::NODE_REMOVED)
        {
            return Some(LinkFault::Removed);
        }
        text.contains(link_errors::UNKNOWN_ISSUER).then_some(LinkFault::UnknownCa)
    }

    /// Formats the state, such as `n2 (10.0.0.2:7424): refused: …`.
    pub fn in_words(&self) -> String {
        let PeerNodeStatus { name, address, link, trouble, .. } = self;
        match trouble {
            Some(trouble) => format!("{name} ({address}): {link}: {trouble}"),
            None => format!("{name} ({address}): {link}"),
        }
    }
}

/// Self-reported state of a replica on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LocalReplicaStatus {
    pub shard: u32,
    /// Raft role: `leader`, `follower`, `learner`, `candidate` or `stopped`.
    pub role: String,
    pub stopped_because: Option<String>,
    /// Node name of the leader, as known to this replica. The following fields also hold node
    /// names.
    pub leader: Option<String>,
    pub term: u64,
    pub last_index: u64,
    pub voters: Vec<String>,
}

/// Point-in-time status of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ClusterStatus {
    /// Target number of replicas per shard.
    pub copies: u8,
    /// Number of replicas per shard before a recovery, until all shards have it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_copies: Option<u8>,
    /// Time after which the replicas of an unreachable node are rebuilt on other nodes.
    pub heal_after_ms: u64,
    /// Current feature level.
    pub feature_level: u32,
    /// A higher feature level that all nodes support, if any.
    #[serde(default)]
    pub feature_level_possible: Option<u32>,
    /// CA of the node certificates; `None` in the first seconds of a new cluster.
    #[serde(default)]
    pub ca: Option<ClusterCaStatus>,
    pub nodes: Vec<ClusterNodeStatus>,
    pub groups: Vec<RaftGroupStatus>,
    /// Descriptions of the under-replicated shards.
    pub under_replicated: Vec<String>,
    /// Under-replicated shards, grouped by reason.
    #[serde(default)]
    pub few_copies: Vec<MissingReplicas>,
    /// Descriptions of the placement and table slot repairs in progress.
    pub healing: Vec<String>,
    /// Replicas that cannot be moved off their nodes until another node is available.
    #[serde(default)]
    pub stuck: Vec<BlockedReplicaMoves>,
    /// Impact of losing each node right now.
    pub losing: Vec<NodeLossImpact>,
    /// Impact of losing each zone; empty unless replicas are spread over several zones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losing_zones: Vec<ZoneLossImpact>,
    /// Zone whose nodes are preferred as leaders.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preferred_zone: Option<String>,
    /// State of automatic rebalancing; `None` if it is disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_rebalance: Option<AutoRebalanceStatus>,
    /// Present if the cluster has a primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pair: Option<PairStatus>,
}

/// Primary and standby of a cluster with two storage nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PairStatus {
    /// Name of the primary.
    pub primary: String,
    /// Name of the standby; `None` until a replaced one has a successor.
    pub standby: Option<String>,
    /// Committed Raft log entries that are not known to be on both nodes.
    pub lag: u64,
}

impl ClusterStatus {
    /// Members with the store role.
    pub fn stores(&self) -> impl Iterator<Item = &ClusterNodeStatus> {
        self.nodes.iter().filter(|node| node.state != "removed" && node.front.is_none())
    }

    /// Returns the reason why the cluster cannot have a primary with `copies` replicas, if any.
    pub fn pair_obstacle(&self, copies: u8) -> Option<String> {
        let count = self.stores().count();
        if count != 2 {
            Some(format!("a primary needs exactly two storage nodes, but the cluster has {count}"))
        } else if copies == 1 {
            Some("a standby holds the second replica: add --replicas 3".to_owned())
        } else {
            let name = &self.stores().find(|node| node.witness)?.name;
            Some(format!("{name} is a witness, and cannot lead: first remove its cluster.witness"))
        }
    }

    /// True if each group has at least `count` replicas on reachable nodes.
    pub fn has_replicas(&self, count: u8) -> bool {
        let is_up = |name: &&String| self.nodes.iter().any(|of| of.name == **name && of.reachable);
        self.groups.iter().all(|group| {
            group.voters.iter().chain(&group.learners).filter(is_up).count() >= usize::from(count)
        })
    }

    /// Sorted names of the zones that have an active node eligible to be a leader.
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

    /// Describes the under-replicated shards, one line per reason.
    pub fn few_copies_in_words(&self) -> Vec<String> {
        let line = |few: &MissingReplicas| {
            let shards: Vec<ShardId> = few.shards.iter().copied().map(ShardId).collect();
            let (have, want, why) = (few.have, few.want, &few.why);
            let shards = shards::list_shards(&shards);
            format!("{have} of {want} replicas of {shards}: {why}")
        };
        self.few_copies.iter().map(line).collect()
    }
}

/// Shards that are under-replicated for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MissingReplicas {
    /// Shard numbers; zero is the meta group.
    pub shards: Vec<u32>,
    /// Current number of replicas of each shard.
    pub have: usize,
    /// Target number of replicas of each shard.
    pub want: usize,
    /// Human-readable reason.
    pub why: String,
    /// Steps for the operator, or a statement that none is needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

impl MissingReplicas {
    /// Reason given for shards that await their part of a cluster restore. It must not change.
    pub const NOT_RESTORED: &str = "not restored yet";

    /// True if the shards await their part of a cluster restore.
    pub fn awaits_restore(&self) -> bool {
        self.why == MissingReplicas::NOT_RESTORED
    }
}

/// Replicas that cannot be moved off a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BlockedReplicaMoves {
    /// Name of the node.
    pub node: String,
    /// Shards that the replicas belong to.
    pub shards: Vec<u32>,
    /// Human-readable reason and remedy.
    pub why: String,
}

/// CA that signs the nodes' certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ClusterCaStatus {
    /// SHA-256 of the CA certificate, in hexadecimal.
    pub fingerprint: String,
    /// Human-readable progress of a CA rotation; `None` if none is in progress.
    pub rotation: Option<String>,
}

/// A node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ClusterNodeStatus {
    pub id: u64,
    pub name: String,
    /// Address that the other nodes use to connect to this node.
    pub address: String,
    pub zone: String,
    /// Membership state: `active`, `draining` or `removed`.
    pub state: String,
    /// Roles of a node that holds no replicas: `front`, `proxy`. `None` for a storage node.
    #[serde(default)]
    pub front: Option<Vec<String>>,
    /// True for a witness, which votes but serves no clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// Highest feature level that the node's version supports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature_level_max: Option<u32>,
    /// Free disk space for replicas; `None` if the node is unreachable or is not a storage node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// Usage of a storage node's disk; `None` if it was not reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<NodeDiskStatus>,
    /// Set while clients are being drained from the node, regardless of `state`.
    #[serde(default)]
    pub client_drain: Option<ClientDrainStatus>,
    pub reachable: bool,
    /// Name of a node that can reach this node, if the node that reports the status cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached_by: Option<String>,
    /// True if the node is running, but is refused because its release is too old.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outdated: bool,
    pub disk_full: bool,
    /// Cause for which the node is too slow to be relied on, such as `slow fsync`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub degraded: Option<String>,
    /// Disk and network latency; `None` if the node is unreachable or has no replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latency: Option<NodeLatency>,
    /// Offset by which the node's clock is ahead of the majority of nodes, as last measured by the
    /// node that reports the status.
    #[serde(default)]
    pub clock_ahead_ms: Option<i64>,
    /// Number of replicas on the node.
    pub copies: usize,
    /// Number of Raft groups that the node leads.
    pub leads: usize,
    /// Total number of Raft log entries by which the node's replicas lag.
    pub lag: u64,
    /// Expiry time of the node's certificate (RFC 3339); `None` if it was not reported.
    #[serde(default)]
    pub certificate_expires: Option<String>,
}

impl ClusterNodeStatus {
    /// True if the node is reachable, and is neither drained of clients nor a witness.
    pub fn takes_clients(&self) -> bool {
        self.reachable && self.state != "removed" && self.client_drain.is_none() && !self.witness
    }

    /// True if the node is not leaving the cluster and may serve in the given role. Storage nodes
    /// do not report their other roles and are assumed to have all roles, unless they are
    /// witnesses.
    pub fn has_role(&self, role: NodeRole) -> bool {
        let named = |roles: &Vec<String>| roles.iter().any(|known| known == role.name());
        let is_possible = !self.witness || role == NodeRole::Store;
        self.state == "active" && is_possible && self.front.as_ref().is_none_or(named)
    }
}

/// Usage of a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeDiskStatus {
    /// Size of the file system.
    pub total_bytes: u64,
    /// Space that is not available for mail, including other data and the reserve.
    pub used_bytes: u64,
    /// Size of the node's replicas.
    pub replica_bytes: u64,
    /// Space to add to the disk, because no other node has room for its replicas or missing ones.
    pub missing_bytes: u64,
}

/// Recent latencies of a node's slowest replica. An unfinished operation counts with its age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeLatency {
    /// Time to write and sync the Raft log.
    pub fsync_ms: u32,
    /// Time to apply a log entry.
    pub apply_ms: u32,
    /// Time to read from a table.
    pub read_ms: u32,
    /// Time for a leader to confirm its leadership before a read.
    pub read_barrier_ms: u32,
    /// Lower median of the round-trip times to the node's peers; `None` if it has none.
    pub round_trip_ms: Option<u32>,
}

/// Progress of draining client sessions from a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ClientDrainStatus {
    /// Time at which the remaining sessions are closed (RFC 3339); `None` leaves them open.
    #[serde(default)]
    pub sessions_until: Option<String>,
}

/// A Raft group of the cluster: a shard, or the meta group (number 0).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RaftGroupStatus {
    pub shard: u32,
    /// Name of the leader. The following fields also hold node names.
    pub leader: Option<String>,
    pub term: u64,
    pub voters: Vec<String>,
    pub learners: Vec<String>,
    /// True while a membership change is in progress.
    pub changing: bool,
    pub last_index: u64,
    /// Size of the largest replica on disk; `None` if it was not reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

/// Impact of losing a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeLossImpact {
    /// Name of the node.
    pub node: String,
    /// Shards that would lose their quorum.
    pub without_quorum: Vec<u32>,
    /// Shards that would refuse new mail, at once or soon, because too few disks would have free
    /// space.
    #[serde(default)]
    pub without_room: Vec<u32>,
    /// Shards whose only reachable replica is on this node.
    pub without_copy: Vec<u32>,
    /// Number of groups that would need a leader election.
    pub elections: usize,
}

/// Impact of losing all nodes of a zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ZoneLossImpact {
    /// Name of the zone; empty for the nodes without one.
    pub zone: String,
    /// Shards that would lose their quorum.
    pub without_quorum: Vec<u32>,
    /// Shards that would refuse new mail, at once or soon, because too few disks would have free
    /// space.
    pub without_room: Vec<u32>,
    /// Shards without a complete replica in another zone.
    pub without_copy: Vec<u32>,
}

impl ZoneLossImpact {
    /// Formats the zone's name, such as `zone east`.
    pub fn in_words(&self) -> String {
        match self.zone.as_str() {
            "" => "the nodes without a zone".to_owned(),
            zone => format!("zone {zone}"),
        }
    }
}

/// Default rate of automatic rebalancing: 180 GB per day, or a sixtieth of a gigabit link.
pub const AUTO_REBALANCE_BYTES_PER_SECOND: u64 = 2 << 20;

/// State of automatic rebalancing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AutoRebalanceStatus {
    /// Limit on the average transfer rate of the account moves that automatic rebalancing starts.
    pub bytes_per_second: u64,
    /// True if shards are added as nodes join and mail grows.
    #[serde(default)]
    pub adds_shards: bool,
    /// Description of the last reported activity.
    pub activity: String,
}

/// Verification result for the replicas of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ShardVerification {
    pub shard: u32,
    pub verdict: VerificationVerdict,
    pub copies: Vec<ReplicaDigest>,
}

/// Result of comparing a group's replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum VerificationVerdict {
    /// All replicas were read and are identical.
    Equal,
    /// Some replicas differ at the same log index.
    Differ,
    /// Some replicas could not be read; the others are identical.
    Unreadable,
    /// The replicas could not be read at the same log index, because they are being written or are
    /// still receiving their initial data.
    NotComparable,
}

/// Digest of one replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReplicaDigest {
    pub node: String,
    pub applied_index: Option<u64>,
    /// BLAKE3 digest of the content, in hexadecimal.
    pub digest: Option<String>,
    /// Reason why the replica could not be read.
    pub error: Option<String>,
}
