//! Indexes the planner's input by node and group, and provides predicates over it.

use std::collections::BTreeMap;

use mailrook_types::{NodeId, ReplicaCapabilities, ReplicaData, ShardId};

use crate::{
    NodePlacementState, PlacementGroup, PlacementInput, PlacementNode, disk_space::DiskSpace,
    placement_input::quorum_size,
};

/// Number of replicas or leaderships per node.
pub(crate) type CountsByNode = BTreeMap<NodeId, u32>;

pub(crate) fn count_of(counts: &CountsByNode, id: NodeId) -> u32 {
    counts.get(&id).copied().unwrap_or(0)
}

/// Availability of a node for replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NodeAvailability {
    /// Member of the cluster, though it may be unreachable for a while.
    Available,
    /// Being drained of its replicas.
    Draining,
    /// Unreachable for longer than [`PlacementInput::heal_after_ms`].
    Lost,
    /// Permanently removed from the cluster.
    Removed,
}

/// Planner's input with nodes and groups by id.
pub(crate) struct ClusterIndex<'v> {
    pub(crate) input: &'v PlacementInput,
    nodes: BTreeMap<NodeId, &'v PlacementNode>,
    /// Groups in ascending order, so the meta group comes first.
    pub(crate) groups: BTreeMap<ShardId, &'v PlacementGroup>,
    /// For each node, the number of groups whose placement record or membership includes it.
    replicas_hosted: CountsByNode,
    pub(crate) space: DiskSpace<'v>,
}

impl<'v> ClusterIndex<'v> {
    pub(crate) fn new(input: &'v PlacementInput) -> ClusterIndex<'v> {
        let groups: BTreeMap<_, _> =
            input.groups.iter().map(|group| (group.shard, group)).collect();
        let mut hosted = CountsByNode::new();
        for id in groups.values().flat_map(|group| group.possible_hosts()) {
            *hosted.entry(id).or_default() += 1;
        }
        ClusterIndex {
            input,
            nodes: input.nodes.iter().map(|node| (node.id, node)).collect(),
            groups,
            replicas_hosted: hosted,
            space: DiskSpace::new(input),
        }
    }

    pub(crate) fn replicas_wanted(&self) -> usize {
        self.primary().map_or(usize::from(self.input.replicas_wanted), |_| 2)
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &'v PlacementNode> {
        self.nodes.values().copied()
    }

    pub(crate) fn node(&self, id: NodeId) -> Option<&'v PlacementNode> {
        self.nodes.get(&id).copied()
    }

    /// Name of the node, or its id if the node is unknown.
    pub(crate) fn name(&self, id: NodeId) -> String {
        self.node(id).map_or_else(|| id.to_string(), |node| node.name.clone())
    }

    pub(crate) fn zone(&self, id: NodeId) -> &'v str {
        self.node(id).map_or("", |node| &node.zone)
    }

    /// Returns a node's availability. A node that a group lists but that is missing from the input
    /// is treated as available, so that it keeps its replica.
    pub(crate) fn availability(&self, id: NodeId) -> NodeAvailability {
        let Some(node) = self.node(id) else {
            return NodeAvailability::Available;
        };
        // No other node could take over a standby's replicas, and a failover may still need them.
        let gone = |ms: u64| ms >= self.input.heal_after_ms && self.primary().is_none();
        match node.state {
            NodePlacementState::Removed => NodeAvailability::Removed,
            _ if node.unreachable_for_ms.is_some_and(gone) => NodeAvailability::Lost,
            NodePlacementState::Draining => NodeAvailability::Draining,
            // With a single replica per group, a witness would have to be the leader.
            _ if self.is_witness(id) && self.replicas_wanted() == 1 => NodeAvailability::Draining,
            NodePlacementState::Active => NodeAvailability::Available,
        }
    }

    pub(crate) fn can_keep_replicas(&self, id: NodeId) -> bool {
        self.availability(id) == NodeAvailability::Available
    }

    pub(crate) fn is_reachable(&self, id: NodeId) -> bool {
        self.node(id).is_some_and(|node| {
            node.unreachable_for_ms.is_none() && node.state != NodePlacementState::Removed
        })
    }

    /// True if the node refuses writes that need space, or is unknown.
    pub(crate) fn is_full(&self, id: NodeId) -> bool {
        self.node(id).is_none_or(|node| node.disk_full)
    }

    pub(crate) fn is_degraded(&self, id: NodeId) -> bool {
        self.node(id).is_some_and(|node| node.degraded.is_some())
    }

    /// Derives what the node's replica can do from the reports.
    pub(crate) fn capabilities(&self, group: &PlacementGroup, id: NodeId) -> ReplicaCapabilities {
        let data = if group.log_only_replicas.contains(&id) {
            ReplicaData::Unusable
        } else if group.repairing_replicas.contains(&id) {
            ReplicaData::DamagedTables
        } else if (self.input.masked_faults.damaged_replicas).contains(&(group.shard, id)) {
            ReplicaData::DamagedBodies
        } else {
            ReplicaData::Intact
        };
        let is_voter = group.voters.contains(&id);
        ReplicaCapabilities {
            is_voter,
            is_running: self.is_reachable(id) && !group.stopped_replicas.contains(&id),
            is_current: match is_voter {
                true => !group.lagging_voters.contains(&id),
                false => group.learner(id).is_some_and(|learner| learner.caught_up),
            },
            data,
        }
    }

    /// Returns the current members that have a capability.
    pub(crate) fn current_replicas(
        &self,
        group: &PlacementGroup,
        is_capable: fn(ReplicaCapabilities) -> bool,
    ) -> Vec<NodeId> {
        let counts = |id: &NodeId| {
            let replica = self.capabilities(group, *id);
            replica.is_current && is_capable(replica)
        };
        group.members().filter(counts).collect()
    }

    /// True if the node can get new replicas, votes and leaderships.
    pub(crate) fn is_eligible(&self, id: NodeId) -> bool {
        self.can_keep_leading(id) && !self.is_degraded(id)
    }

    /// True if the planner has no reason to take the node's leaderships. A degraded node transfers
    /// them itself, because the controller may be running on it.
    pub(crate) fn can_keep_leading(&self, id: NodeId) -> bool {
        self.can_keep_replicas(id) && self.is_reachable(id) && !self.is_full(id)
    }

    /// True if the node can host one more group in addition to those already planned.
    pub(crate) fn has_replica_capacity(&self, id: NodeId, planned: &CountsByNode) -> bool {
        count_of(&self.replicas_hosted, id) + count_of(planned, id) < self.input.groups_per_node_max
    }

    /// True if a majority of `voters` is reachable.
    pub(crate) fn has_quorum(&self, voters: &[NodeId]) -> bool {
        let reachable = voters.iter().filter(|id| self.is_reachable(**id)).count();
        !voters.is_empty() && reachable >= quorum_size(voters.len())
    }

    /// True if the node's replica is neither stopped nor a lagging voter. Without a leader, it is
    /// unknown which voters are lagging.
    pub(crate) fn is_up_to_date(&self, group: &PlacementGroup, id: NodeId) -> bool {
        let is_behind = group.leader.is_some() && group.lagging_voters.contains(&id);
        !is_behind && !group.stopped_replicas.contains(&id)
    }

    /// True if the node could acknowledge the group's next entry as a voter.
    pub(crate) fn can_write(&self, group: &PlacementGroup, id: NodeId) -> bool {
        self.is_reachable(id)
            && !self.is_full(id)
            && !self.is_degraded(id)
            && self.is_up_to_date(group, id)
    }

    /// True if at least `quorum` of `voters` can write, and one of those has working tables.
    pub(crate) fn can_commit(
        &self,
        group: &PlacementGroup,
        voters: &[NodeId],
        quorum: usize,
    ) -> bool {
        let writers = || voters.iter().filter(|id| self.can_write(group, **id));
        writers().count() >= quorum
            && writers().any(|id| self.capabilities(group, *id).can_supply_tables())
    }

    /// True if a change to `voters` would stop the group's writes, or leave no voter with working
    /// tables.
    pub(crate) fn would_stop_writes(&self, group: &PlacementGroup, voters: &[NodeId]) -> bool {
        let can_commit =
            |voters: &[NodeId]| self.can_commit(group, voters, quorum_size(voters.len()));
        let has_tables = |voters: &[NodeId]| {
            voters.iter().any(|id| !self.capabilities(group, *id).has_failed_tables())
        };
        (can_commit(&group.voters) && !can_commit(voters))
            || (has_tables(&group.voters) && !has_tables(voters))
    }

    /// True if the group can commit, or will be able to after an election. For a leaderless group
    /// in a joint configuration this is unknown, because the input does not say which voters of the
    /// old configuration are needed.
    pub(crate) fn can_make_progress(&self, group: &PlacementGroup) -> bool {
        self.has_quorum(&group.voters) && (group.leader.is_some() || !group.in_joint_config)
    }

    /// True if the group's membership can be changed now.
    pub(crate) fn can_change_members(&self, group: &PlacementGroup) -> bool {
        let by_voter = |leader| group.voters.contains(&leader);
        group.leader.is_some_and(by_voter) && self.can_transfer_leader(group)
    }

    /// True if leadership can be transferred, even from a leader that is not a voter.
    pub(crate) fn can_transfer_leader(&self, group: &PlacementGroup) -> bool {
        let led = group.leader.is_some_and(|leader| self.is_reachable(leader));
        led && !group.in_joint_config && self.has_quorum(&group.voters)
    }

    /// Number of other nodes among `holders` in the node's zone.
    pub(crate) fn count_in_same_zone(&self, id: NodeId, holders: &[NodeId]) -> usize {
        let zone = self.zone(id);
        let same_zone = holders.iter().filter(|other| **other != id && self.zone(**other) == zone);
        same_zone.count()
    }
}
