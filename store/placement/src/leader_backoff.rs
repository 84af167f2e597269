//! Keeps leaderships off nodes that have crashed repeatedly.
//!
//! This is only a preference: such a node still wins elections, succeeds a leader that must go, and
//! leads for as long as no other voter can.

use std::collections::BTreeSet;

use mailrook_types::{NodeId, ShardId};

use crate::{
    PlacementAction, PlacementGroup, PlannedAction,
    cluster_index::{ClusterIndex, count_of},
    leader_balance::{LeaderAssignment, can_take_leadership},
};

impl ClusterIndex<'_> {
    /// True if the node should leave the group to another voter. A backoff that most voters share is
    /// ignored, because it would concentrate the load on the rest.
    pub(crate) fn is_backing_off(&self, group: &PlacementGroup, id: NodeId) -> bool {
        let asks = |id| self.node(id).is_some_and(|node| node.is_in_leader_backoff);
        let asking = group.voters.iter().filter(|voter| asks(**voter));
        asks(id) && asking.count() <= group.voters.len() / 2
    }
}

/// Plans the next transfer away from a node in backoff. Groups in `busy` are skipped, and the chosen
/// group is added to it.
pub(crate) fn next_backoff_transfer(
    cluster: &ClusterIndex<'_>,
    leaders: &mut LeaderAssignment,
    busy: &mut BTreeSet<ShardId>,
    has_other_transfers: bool,
) -> Option<PlannedAction> {
    // Transfer the meta group last and on its own, because the controller moves with it.
    let (shard, from, to) = (cluster.groups.values().rev())
        .filter(|group| !busy.contains(&group.shard))
        .filter(|group| group.shard != ShardId::META || !has_other_transfers)
        .find_map(|group| {
            let from = group.leader.filter(|id| cluster.is_backing_off(group, *id))?;
            Some((group.shard, from, successor(cluster, leaders, group)?))
        })?;
    leaders.transfer(shard, to);
    busy.insert(shard);
    Some(PlannedAction {
        action: PlacementAction::TransferLeader { shard, to },
        reason: format!("{} keeps crashing", cluster.name(from)),
    })
}

fn successor(
    cluster: &ClusterIndex<'_>,
    leaders: &LeaderAssignment,
    group: &PlacementGroup,
) -> Option<NodeId> {
    (group.voters.iter().copied())
        .filter(|id| cluster.can_transfer_leader(group) && can_take_leadership(cluster, group, *id))
        .min_by_key(|id| (!cluster.is_preferred_leader(*id), count_of(&leaders.counts, *id), *id))
}
