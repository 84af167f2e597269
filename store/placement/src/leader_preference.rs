//! Preferred zone for leaders, and witnesses.
//!
//! A leadership moves into the preferred zone, and balancing never takes it out again, so transfers come to
//! an end. A witness gets no leadership from the planner.

use std::collections::BTreeSet;

use mailrook_types::{NodeId, ShardId};

use crate::{
    PlacementAction, PlacementGroup, PlannedAction,
    cluster_index::{ClusterIndex, count_of},
    leader_balance::{LeaderAssignment, can_take_leadership},
};

/// Longest delay of a fail-back: longer than a restart loop or a flapping link takes to show itself.
const FAIL_BACK_DELAY_MAX_MS: u64 = 60_000;

/// Nodes that should lead, and nodes that should not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderPreference {
    /// Zone whose nodes lead all groups while they can.
    pub zone: Option<String>,
    /// Nodes that vote and keep no leadership.
    pub witnesses: BTreeSet<NodeId>,
    /// Nodes that have been healthy for less than [`fail_back_delay_ms`].
    pub recently_returned: BTreeSet<NodeId>,
}

/// Time for which a node must have been healthy, and a leader in office, before the leadership returns to
/// the preferred zone: a minute, or `heal_after` in a cluster that replaces nodes even sooner.
pub fn fail_back_delay_ms(heal_after_ms: u64) -> u64 {
    heal_after_ms.min(FAIL_BACK_DELAY_MAX_MS)
}

impl ClusterIndex<'_> {
    pub(crate) fn is_witness(&self, id: NodeId) -> bool {
        self.input.leader_preference.witnesses.contains(&id)
    }

    pub(crate) fn is_in_preferred_zone(&self, id: NodeId) -> bool {
        self.input.leader_preference.zone.as_deref() == Some(self.zone(id))
    }

    /// True if leaderships may return to the node.
    pub(crate) fn is_preferred_leader(&self, id: NodeId) -> bool {
        let returned = &self.input.leader_preference.recently_returned;
        self.is_in_preferred_zone(id) && !returned.contains(&id)
    }
}

/// Plans the next transfer into the preferred zone. Groups in `busy` are skipped; a transferred group is
/// added.
pub(crate) fn next_fail_back(
    cluster: &ClusterIndex<'_>,
    leaders: &mut LeaderAssignment,
    busy: &mut BTreeSet<ShardId>,
    has_other_transfers: bool,
) -> Option<PlannedAction> {
    let zone = cluster.input.leader_preference.zone.as_ref()?;
    // The meta group goes last and alone: the controller moves with it, and the next one starts its delay anew.
    let (shard, to) = (cluster.groups.values().rev())
        .filter(|group| !busy.contains(&group.shard))
        .filter(|group| group.shard != ShardId::META || !has_other_transfers)
        .find_map(|group| Some((group.shard, fail_back_target(cluster, leaders, group)?)))?;
    leaders.transfer(shard, to);
    busy.insert(shard);
    Some(PlannedAction {
        action: PlacementAction::TransferLeader { shard, to },
        reason: format!("leaders belong in the preferred zone, {zone}"),
    })
}

fn fail_back_target(
    cluster: &ClusterIndex<'_>,
    leaders: &LeaderAssignment,
    group: &PlacementGroup,
) -> Option<NodeId> {
    let is_due = !cluster.is_in_preferred_zone(group.leader?)
        && cluster.can_transfer_leader(group)
        && group.led_for_ms >= fail_back_delay_ms(cluster.input.heal_after_ms)
        // A new leader would start the learner's snapshot transfer again.
        && (group.learners.iter()).all(|learner| learner.caught_up || !cluster.is_reachable(learner.node));
    (group.voters.iter().copied())
        .filter(|id| is_due && cluster.is_preferred_leader(*id))
        .filter(|id| can_take_leadership(cluster, group, *id))
        .min_by_key(|id| (count_of(&leaders.counts, *id), *id))
}
