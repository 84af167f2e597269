//! Preferred zone for leaders, witnesses, and the primary of a pair.
//!
//! Leadership is moved into the preferred zone, and balancing never moves it out again, so
//! transfers converge. The planner never transfers leadership to a witness.

use std::collections::BTreeSet;

use mailrook_types::{NodeId, ShardId};

use crate::{
    PlacementAction, PlacementGroup, PlannedAction,
    cluster_index::{ClusterIndex, count_of},
    leader_balance::{LeaderAssignment, can_take_leadership},
};

/// Maximum failback delay: long enough for a restart loop or a flapping link to become apparent.
const FAIL_BACK_DELAY_MAX_MS: u64 = 60_000;

/// Preferences for which nodes should and should not be leaders.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderPreference {
    /// Zone whose nodes lead all groups whenever they can.
    pub zone: Option<String>,
    /// Node of a pair that has every group's only vote. It takes precedence over the zone.
    pub primary: Option<NodeId>,
    /// Witness nodes, which vote but do not remain leader.
    pub witnesses: BTreeSet<NodeId>,
    /// Nodes that have been healthy for less than [`fail_back_delay_ms`].
    pub recently_returned: BTreeSet<NodeId>,
}

/// Returns how long a node must have been healthy, and the current leader stable, before leadership
/// fails back to the preferred zone: one minute, or `heal_after` if that is shorter.
pub fn fail_back_delay_ms(heal_after_ms: u64) -> u64 {
    heal_after_ms.min(FAIL_BACK_DELAY_MAX_MS)
}

impl ClusterIndex<'_> {
    pub(crate) fn primary(&self) -> Option<NodeId> {
        self.input.leader_preference.primary
    }

    pub(crate) fn is_witness(&self, id: NodeId) -> bool {
        self.input.leader_preference.witnesses.contains(&id)
    }

    pub(crate) fn is_in_preferred_zone(&self, id: NodeId) -> bool {
        self.input.leader_preference.zone.as_deref() == Some(self.zone(id))
    }

    /// True if leadership may fail back to the node.
    pub(crate) fn is_preferred_leader(&self, id: NodeId) -> bool {
        let returned = &self.input.leader_preference.recently_returned;
        self.is_in_preferred_zone(id) && !returned.contains(&id)
    }
}

/// Plans the next failback to the preferred zone. Groups in `busy` are skipped, and the chosen
/// group is added to it.
pub(crate) fn next_fail_back(
    cluster: &ClusterIndex<'_>,
    leaders: &mut LeaderAssignment,
    busy: &mut BTreeSet<ShardId>,
    has_other_transfers: bool,
) -> Option<PlannedAction> {
    let zone = cluster.input.leader_preference.zone.as_ref()?;
    // Transfer the meta group last and on its own: the controller moves with it, and the new
    // controller restarts the failback delay.
    let (shard, to) = (cluster.groups.values().rev())
        .filter(|group| !busy.contains(&group.shard))
        .filter(|group| group.shard != ShardId::META || !has_other_transfers)
        .find_map(|group| Some((group.shard, fail_back_target(cluster, leaders, group)?)))?;
    leaders.transfer(shard, to);
    busy.insert(shard);
    Some(PlannedAction {
        action: PlacementAction::TransferLeader { shard, to },
        reason: format!("moving leadership to the preferred zone, {zone}"),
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
        // A new leader would have to restart the learner's snapshot transfer.
        && (group.learners.iter()).all(|learner| learner.caught_up || !cluster.is_reachable(learner.node));
    (group.voters.iter().copied())
        .filter(|id| is_due && cluster.is_preferred_leader(*id))
        .filter(|id| can_take_leadership(cluster, group, *id))
        .min_by_key(|id| (count_of(&leaders.counts, *id), *id))
}
