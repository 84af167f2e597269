//! Input of the planner.

use mailrook_types::{NodeId, ShardId};

use crate::LeaderPreference;

/// State of the cluster at one moment, as the controller sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementInput {
    /// Number of replicas that each group should have: 1, 3 or 5.
    pub replicas_wanted: u8,
    /// Time in milliseconds after which an unreachable node's replicas are replaced.
    pub heal_after_ms: u64,
    /// Most groups on a node. The store supports 64, a bound set by the idle cost of a Raft group.
    pub groups_per_node_max: u32,
    /// Preferred zone and witnesses.
    pub leader_preference: LeaderPreference,
    /// All nodes, including removed ones that a group still names. Of two nodes with the same id the last
    /// counts.
    pub nodes: Vec<PlacementNode>,
    /// All groups, including the meta group and those without a replica yet.
    pub groups: Vec<PlacementGroup>,
}

/// Node as the planner sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementNode {
    /// Node id.
    pub id: NodeId,
    /// Name for the reasons that an operator reads.
    pub name: String,
    /// Failure domain. The empty name is a zone like any other.
    pub zone: String,
    /// State by the directory.
    pub state: NodePlacementState,
    /// Time since the node was last reachable, in milliseconds; `None` if it is reachable.
    pub unreachable_for_ms: Option<u64>,
    /// True if the node refuses writes for lack of disk space.
    pub disk_full: bool,
}

/// State of a node by the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodePlacementState {
    /// Hosts replicas and leads groups.
    Active,
    /// Hands over its replicas and leaderships.
    Draining,
    /// Removed from the cluster for good.
    Removed,
}

/// Raft group as the planner sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementGroup {
    /// Shard of the group.
    pub shard: ShardId,
    /// Reachable leader, if there is one.
    pub leader: Option<NodeId>,
    /// Age of the leadership, in milliseconds.
    pub led_for_ms: u64,
    /// Voters of the last committed membership; empty if no replica reported them.
    pub voters: Vec<NodeId>,
    /// Learners, which replicate without a vote.
    pub learners: Vec<PlacementLearner>,
    /// Voters whose log is too far behind to lead soon.
    pub lagging_voters: Vec<NodeId>,
    /// Members that are reachable, and whose replica is stopped, damaged or missing.
    pub stopped_replicas: Vec<NodeId>,
    /// True during a change of the membership.
    pub in_joint_config: bool,
    /// Nodes in the meta group's record, which may have a replica. Empty only if the group was never placed.
    pub assigned_nodes: Vec<NodeId>,
}

/// Learner of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlacementLearner {
    /// Node id.
    pub node: NodeId,
    /// True if only the entries being written now are missing.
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
