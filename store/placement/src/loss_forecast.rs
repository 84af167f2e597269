//! Loss forecast: determines which groups would stop if a node or a zone failed.
//!
//! A replica that cannot write is treated as already lost: its node is unreachable, degraded or has
//! a full disk, or the replica is stopped or lagging. An outage that has already begun is not
//! attributed to any failure, but the loss of that group's last intact replica is. Voters form a
//! quorum only if one of them can reach the others, directly or through a surviving relay.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_types::{NodeId, ReplicaCapabilities, ShardId};

use crate::{
    NodePlacementState, PlacementGroup, PlacementInput, cluster_index::ClusterIndex,
    placement_input::quorum_size,
};

/// Latent faults, which cause no outage now but would make the next failure worse.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MaskedFaults {
    /// Pairs of running nodes without a direct connection, in either order.
    pub broken_links: BTreeSet<(NodeId, NodeId)>,
    /// Reachable nodes that can relay, with or without a store, and their zones.
    pub relays: BTreeMap<NodeId, String>,
    /// Replicas with unrepaired damage. They still vote, but their data is incomplete.
    pub damaged_replicas: BTreeSet<(ShardId, NodeId)>,
}

impl MaskedFaults {
    /// True if the nodes are connected directly, or through one relay that is not lost.
    fn connects(&self, a: NodeId, b: NodeId, is_lost: &dyn Fn(NodeId) -> bool) -> bool {
        let is_direct = |a: NodeId, b: NodeId| {
            !self.broken_links.contains(&(a, b)) && !self.broken_links.contains(&(b, a))
        };
        let bridges =
            |relay: &NodeId| !is_lost(*relay) && is_direct(a, *relay) && is_direct(*relay, b);
        is_direct(a, b) || self.relays.keys().any(bridges)
    }
}

/// Impact of losing a node, or an entire zone, right now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LossImpact {
    /// Groups that would lose their quorum.
    pub without_quorum: Vec<ShardId>,
    /// Groups that would keep their quorum but soon refuse new mail, because too few voters with
    /// free disk space would remain.
    pub without_room: Vec<ShardId>,
    /// Groups that would have no reachable, complete and intact replica left. Their data would be
    /// unavailable, and lost if the nodes never return.
    pub without_copy: Vec<ShardId>,
    /// Number of groups that would elect another leader.
    pub elections: usize,
}

/// Returns the impact of losing each reachable node individually.
pub fn node_loss_impacts(input: &PlacementInput) -> BTreeMap<NodeId, LossImpact> {
    let cluster = ClusterIndex::new(input);
    loss_impacts(&cluster, |id| id)
}

/// Returns the impact of losing each zone that has a reachable node. Empty if all nodes are in one
/// zone.
pub fn zone_loss_impacts(input: &PlacementInput) -> BTreeMap<&str, LossImpact> {
    let cluster = ClusterIndex::new(input);
    let members = (cluster.nodes()).filter(|node| node.state != NodePlacementState::Removed);
    let mut zones = members.map(|node| &node.zone);
    let first = zones.next();
    if zones.all(|zone| Some(zone) == first) {
        return BTreeMap::new();
    }
    let relays = &input.masked_faults.relays;
    loss_impacts(&cluster, |id| match relays.get(&id) {
        Some(zone) => zone.as_str(),
        None => cluster.zone(id),
    })
}

/// Returns the groups that have no writable quorum without the node, whether or not it is currently
/// reachable.
pub fn groups_unwritable_without(input: &PlacementInput, node: NodeId) -> Vec<ShardId> {
    let cluster = ClusterIndex::new(input);
    let is_unwritable = |group: &&PlacementGroup| {
        let mut others = group.voters.clone();
        others.retain(|id| *id != node);
        group.voters.contains(&node)
            && !cluster.can_commit(group, &others, quorum_size(group.voters.len()))
    };
    let groups = cluster.groups.values().copied().filter(is_unwritable);
    groups.map(|group| group.shard).collect()
}

/// Returns the impact of losing each failure domain that has a reachable node.
fn loss_impacts<D: Copy + Ord>(
    cluster: &ClusterIndex<'_>,
    domain_of: impl Fn(NodeId) -> D,
) -> BTreeMap<D, LossImpact> {
    let reachable = cluster.nodes().filter(|node| cluster.is_reachable(node.id));
    let mut impacts: BTreeMap<D, LossImpact> =
        reachable.map(|node| (domain_of(node.id), LossImpact::default())).collect();
    let faults = &cluster.input.masked_faults;
    // Iterate by group: each domain affects only a few groups, and a large cluster has thousands.
    for group in cluster.groups.values() {
        let mut nodes = group.possible_hosts();
        if (faults.broken_links.iter()).any(|(a, b)| nodes.contains(a) && nodes.contains(b)) {
            nodes.extend(faults.relays.keys());
        }
        let mut domains: Vec<D> = nodes.into_iter().map(&domain_of).collect();
        domains.sort();
        domains.dedup();
        for domain in domains {
            if let Some(impact) = impacts.get_mut(&domain) {
                impact.add_group(cluster, group, |id| domain_of(id) == domain);
            }
        }
    }
    impacts
}

impl LossImpact {
    fn add_group(
        &mut self,
        cluster: &ClusterIndex<'_>,
        group: &PlacementGroup,
        is_lost: impl Fn(NodeId) -> bool,
    ) {
        let needed = quorum_size(group.voters.len());
        let faults = &cluster.input.masked_faults;
        let has_majority = |counts: &dyn Fn(NodeId) -> bool, is_lost: &dyn Fn(NodeId) -> bool| {
            let voters =
                || (group.voters.iter().copied()).filter(|id| counts(*id) && !is_lost(*id));
            voters().any(|leader| {
                let reached = voters().filter(|id| faults.connects(leader, *id, is_lost));
                reached.count() >= needed
            })
        };
        let loses_majority = |counts: &dyn Fn(NodeId) -> bool| {
            has_majority(counts, &|_| false) && !has_majority(counts, &is_lost)
        };
        let is_current = |id| cluster.is_reachable(id) && cluster.is_up_to_date(group, id);
        if loses_majority(&|id| cluster.is_reachable(id))
            || loses_majority(&is_current)
            || loses_majority(&|id| is_current(id) && !cluster.is_degraded(id))
        {
            self.without_quorum.push(group.shard);
        } else {
            self.elections += usize::from(group.leader.is_some_and(&is_lost));
            if loses_majority(&|id| cluster.can_write(group, id)) {
                self.without_room.push(group.shard);
            }
        }
        if loses_best_copy(cluster, group, &is_lost) {
            self.without_copy.push(group.shard);
        }
    }
}

/// True if the lost nodes include all replicas of some quality, so that only worse ones remain.
fn loses_best_copy(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    is_lost: &dyn Fn(NodeId) -> bool,
) -> bool {
    let mut healthy = cluster.current_replicas(group, ReplicaCapabilities::is_intact);
    healthy.retain(|id| !cluster.is_degraded(*id));
    // A lagging voter still has its tables, and a learner's progress is known only to a leader.
    let may_have_tables = |id: &NodeId| {
        let replica = cluster.capabilities(group, *id);
        let is_filled = replica.is_voter || replica.is_current || group.leader.is_none();
        is_filled && replica.can_supply_tables()
    };
    let qualities: [Vec<NodeId>; 6] = [
        healthy,
        cluster.current_replicas(group, ReplicaCapabilities::is_intact),
        cluster.current_replicas(group, ReplicaCapabilities::can_supply_tables),
        cluster.current_replicas(group, ReplicaCapabilities::can_serve),
        cluster.current_replicas(group, |replica| replica.is_running),
        group.members().filter(may_have_tables).collect(),
    ];
    (qualities.iter()).any(|nodes| !nodes.is_empty() && nodes.iter().all(|id| is_lost(*id)))
}
