//! Forecast of the next failure: the groups that the loss of a node or of a zone would stop.
//!
//! A replica that cannot write counts as lost already: its node is unreachable or has a full disk, or it is
//! stopped or far behind. A loss is not blamed for a group that has stopped already.

use std::collections::BTreeMap;

use mailrook_types::{NodeId, ShardId};

use crate::{
    NodePlacementState, PlacementGroup, PlacementInput, cluster_index::ClusterIndex,
    placement_input::quorum_size, status::up_to_date_replicas,
};

/// Impact of losing a node, or all nodes of a zone, now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LossImpact {
    /// Groups that would lose their quorum.
    pub without_quorum: Vec<ShardId>,
    /// Groups that would keep their quorum but soon refuse new mail, because too few voters with free disk
    /// space would be left.
    pub without_room: Vec<ShardId>,
    /// Groups without another reachable, complete replica. Their data would be unavailable, and lost if the
    /// nodes never come back.
    pub without_copy: Vec<ShardId>,
    /// Number of groups that would elect another leader.
    pub elections: usize,
}

/// Impact of each reachable node's loss, one at a time.
pub fn node_loss_impacts(input: &PlacementInput) -> BTreeMap<NodeId, LossImpact> {
    let cluster = ClusterIndex::new(input);
    loss_impacts(&cluster, |id| id)
}

/// Impact of each zone's loss, one at a time, for zones with a reachable node. Empty if all nodes are in one
/// zone.
pub fn zone_loss_impacts(input: &PlacementInput) -> BTreeMap<&str, LossImpact> {
    let cluster = ClusterIndex::new(input);
    let members = (cluster.nodes()).filter(|node| node.state != NodePlacementState::Removed);
    let mut zones = members.map(|node| &node.zone);
    let first = zones.next();
    if zones.all(|zone| Some(zone) == first) {
        return BTreeMap::new();
    }
    loss_impacts(&cluster, |id| cluster.zone(id))
}

/// Groups in which no majority of the voters can write without the node, whether or not it is reachable.
pub fn groups_unwritable_without(input: &PlacementInput, node: NodeId) -> Vec<ShardId> {
    let cluster = ClusterIndex::new(input);
    let is_unwritable = |group: &&PlacementGroup| {
        let others = group.voters.iter().filter(|id| **id != node);
        let writers = others.filter(|id| cluster.can_write(group, **id));
        group.voters.contains(&node) && writers.count() < quorum_size(group.voters.len())
    };
    let groups = cluster.groups.values().copied().filter(is_unwritable);
    groups.map(|group| group.shard).collect()
}

/// Impact of the loss of each failure domain that has a reachable node.
fn loss_impacts<D: Copy + Ord>(
    cluster: &ClusterIndex<'_>,
    domain_of: impl Fn(NodeId) -> D,
) -> BTreeMap<D, LossImpact> {
    let reachable = cluster.nodes().filter(|node| cluster.is_reachable(node.id));
    let mut impacts: BTreeMap<D, LossImpact> = reachable
        .map(|node| (domain_of(node.id), LossImpact::default()))
        .collect();
    // A domain matters to few of the groups, and a large cluster has thousands.
    for group in cluster.groups.values() {
        let mut domains: Vec<D> = group.possible_hosts().into_iter().map(&domain_of).collect();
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
        let loses_majority = |counts: &dyn Fn(NodeId) -> bool| {
            let voters = || group.voters.iter().copied().filter(|id| counts(*id));
            voters().count() >= needed && voters().filter(|id| !is_lost(*id)).count() < needed
        };
        if loses_majority(&|id| cluster.is_reachable(id))
            || loses_majority(&|id| cluster.is_reachable(id) && cluster.is_up_to_date(group, id))
        {
            self.without_quorum.push(group.shard);
        } else {
            self.elections += usize::from(group.leader.is_some_and(&is_lost));
            if loses_majority(&|id| cluster.can_write(group, id)) {
                self.without_room.push(group.shard);
            }
        }
        let complete = || up_to_date_replicas(group).filter(|id| cluster.is_reachable(*id));
        if complete().next().is_some() && complete().all(&is_lost) {
            self.without_copy.push(group.shard);
        }
    }
}
