//! Input of the planner.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_types::{NodeId, ShardId};

use crate::{LeaderPreference, MaskedFaults};

/// Point-in-time state of the cluster, as seen by the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementInput {
    /// Number of replicas that each group should have: 1, 3 or 5.
    pub replicas_wanted: u8,
    /// Time in milliseconds after which an unreachable node's replicas are replaced.
    pub heal_after_ms: u64,
    /// Maximum number of groups per node. The store supports 64, limited by the idle cost of a Raft
    /// group.
    pub groups_per_node_max: u32,
    /// Preferred zone and witnesses.
    pub leader_preference: LeaderPreference,
    /// All nodes, including removed ones that a group still lists. If an ID appears twice, the last
    /// entry wins.
    pub nodes: Vec<PlacementNode>,
    /// All groups, including the meta group and those without a replica yet.
    pub groups: Vec<PlacementGroup>,
    /// Latent faults, used only by the loss forecast and the status.
    pub masked_faults: MaskedFaults,
    /// Disks of the nodes that have reported theirs. Without any, placement is by count alone.
    pub disks: BTreeMap<NodeId, NodeDisk>,
}

/// One measurement of a node's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeDisk {
    /// Size of the file system.
    pub total_bytes: u64,
    /// Space that is not available for mail, including other data and the reserve.
    pub used_bytes: u64,
    /// Size of each replica, complete or not.
    pub replica_bytes: BTreeMap<ShardId, u64>,
    /// True while `used_bytes` still includes a replica that was dropped.
    pub is_freeing: bool,
    /// Replicas that the node gave up to make space, expecting to receive them again.
    pub given_up: BTreeSet<ShardId>,
}

/// The planner's view of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementNode {
    /// Node id.
    pub id: NodeId,
    /// Name used in human-readable reasons.
    pub name: String,
    /// Failure domain. The empty name is a zone like any other.
    pub zone: String,
    /// State according to the directory.
    pub state: NodePlacementState,
    /// Time since the node was last reachable, in milliseconds; `None` if it is reachable.
    pub unreachable_for_ms: Option<u64>,
    /// True if the node refuses writes for lack of disk space.
    pub disk_full: bool,
    /// Cause for which the node is too slow to be relied on, such as `slow fsync`.
    pub degraded: Option<String>,
    /// Latency of the node's log writes in milliseconds; 0 if it is unknown.
    pub fsync_ms: u32,
    /// True if the node has crashed repeatedly, and should not lead yet.
    pub is_in_leader_backoff: bool,
}

/// State of a node according to the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodePlacementState {
    /// Hosts replicas and leads groups.
    Active,
    /// Being drained of its replicas and leaderships.
    Draining,
    /// Permanently removed from the cluster.
    Removed,
}

/// The planner's view of a Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementGroup {
    /// Shard of the group.
    pub shard: ShardId,
    /// Reachable leader, if there is one.
    pub leader: Option<NodeId>,
    /// Time for which the current leader has led the group, in milliseconds.
    pub led_for_ms: u64,
    /// Voters of the last committed membership; empty if no replica reported them.
    pub voters: Vec<NodeId>,
    /// Learners, which replicate without a vote.
    pub learners: Vec<PlacementLearner>,
    /// Voters that lag too far behind to become leader soon.
    pub lagging_voters: Vec<NodeId>,
    /// Reachable members whose replica is stopped or missing.
    pub stopped_replicas: Vec<NodeId>,
    /// Members whose tables have failed. They keep their log and vote, and repair themselves.
    pub repairing_replicas: Vec<NodeId>,
    /// Those repairing replicas that serve nothing.
    pub log_only_replicas: Vec<NodeId>,
    /// Those repairing replicas that failed more than [`PlacementInput::heal_after_ms`] ago.
    pub overdue_repairs: Vec<NodeId>,
    /// True during a membership change: the configuration is joint, or not yet committed.
    pub in_joint_config: bool,
    /// Nodes in the group's placement record, which may have a replica. Empty only if the group was
    /// never placed.
    pub assigned_nodes: Vec<NodeId>,
}

/// Learner of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlacementLearner {
    /// Node id.
    pub node: NodeId,
    /// True if the learner is missing only entries that are still in flight.
    pub caught_up: bool,
}

impl PlacementGroup {
    /// True if no replica of the group was ever created.
    pub fn is_new(&self) -> bool {
        self.assigned_nodes.is_empty() && self.voters.is_empty() && self.learners.is_empty()
    }

    pub(crate) fn learner(&self, id: NodeId) -> Option<&PlacementLearner> {
        self.learners.iter().find(|learner| learner.node == id)
    }

    /// Voters, then learners.
    pub(crate) fn members(&self) -> impl Iterator<Item = NodeId> {
        let learners = self.learners.iter().map(|learner| learner.node);
        self.voters.iter().copied().chain(learners)
    }

    /// True if the node is a voter or a learner.
    pub(crate) fn is_member(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.learner(id).is_some()
    }

    /// Nodes that may have a replica, ascending and without duplicates.
    pub(crate) fn possible_hosts(&self) -> Vec<NodeId> {
        let learners = self.learners.iter().map(|learner| learner.node);
        let all = self.voters.iter().chain(&self.assigned_nodes).copied();
        let mut hosts: Vec<_> = all.chain(learners).collect();
        hosts.sort();
        hosts.dedup();
        hosts
    }
}

/// Number of voters that form a majority.
pub(crate) fn quorum_size(voters: usize) -> usize {
    voters / 2 + 1
}
