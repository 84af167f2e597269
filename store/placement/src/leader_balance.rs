//! Balances leaderships across nodes.
//!
//! The nodes with the most and the fewest leaderships may have no group in common. A chain of
//! transfers then balances them: each plan executes the last transfer in the chain, leaving a
//! shorter chain. A transfer that would merely swap the two counts is never planned, which
//! guarantees convergence.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mailrook_types::{NodeId, ShardId};

use crate::{
    PlacementAction, PlacementGroup, PlannedAction,
    cluster_index::{ClusterIndex, CountsByNode, count_of},
    step::could_lead,
};

/// Minimum time as leader before a transfer purely for balance, so that a failover can settle
/// first.
pub const LEADER_SETTLE_MS: u64 = 10_000;

/// Fsync latency from which optional transfers wait. A group is unavailable during a transfer, which
/// takes about ten consecutive log writes.
const SLOW_FSYNC_MS: u32 = 250;

/// Leader of each group, with the planned transfers applied.
pub(crate) struct LeaderAssignment {
    by_group: BTreeMap<ShardId, NodeId>,
    pub(crate) counts: CountsByNode,
    /// Groups that each node could lead.
    candidate_groups: BTreeMap<NodeId, Vec<ShardId>>,
}

impl LeaderAssignment {
    pub(crate) fn of(cluster: &ClusterIndex<'_>) -> LeaderAssignment {
        let led = cluster.groups.iter();
        let by_group: BTreeMap<_, _> =
            led.filter_map(|(shard, group)| Some((*shard, group.leader?))).collect();
        let mut counts = CountsByNode::new();
        for leader in by_group.values() {
            *counts.entry(*leader).or_default() += 1;
        }
        let mut open: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (shard, group) in cluster.groups.iter().filter(|(_, group)| is_movable(group)) {
            for id in group
                .voters
                .iter()
                .filter(|id| can_take_leadership(cluster, group, **id))
                .filter(|id| keeps_preference(cluster, group, **id))
            {
                open.entry(*id).or_default().push(*shard);
            }
        }
        LeaderAssignment { by_group, counts, candidate_groups: open }
    }

    pub(crate) fn transfer(&mut self, shard: ShardId, to: NodeId) {
        if let Some(from) = self.by_group.insert(shard, to) {
            let left = count_of(&self.counts, from).saturating_sub(1);
            self.counts.insert(from, left);
        }
        *self.counts.entry(to).or_default() += 1;
    }

    /// Plans the next transfer that improves leader balance. Groups in `busy` are skipped, and the
    /// chosen group is added to it.
    pub(crate) fn next_balancing_transfer(
        &mut self,
        cluster: &ClusterIndex<'_>,
        busy: &mut BTreeSet<ShardId>,
    ) -> Option<PlannedAction> {
        let most = self.counts.values().max().copied().unwrap_or(0);
        let uneven = |id: &NodeId| count_of(&self.counts, *id) + 2 <= most;
        let mut least: Vec<NodeId> = self.candidate_groups.keys().copied().filter(uneven).collect();
        least.sort_by_key(|id| (count_of(&self.counts, *id), *id));
        let (shard, to) =
            least.into_iter().find_map(|to| Some((self.find_group_to_lead(busy, to)?, to)))?;
        let from = self.by_group.get(&shard).copied()?;
        let reason = format!(
            "{} leads {} groups, {} leads {}",
            cluster.name(from),
            count_of(&self.counts, from),
            cluster.name(to),
            count_of(&self.counts, to),
        );
        self.transfer(shard, to);
        busy.insert(shard);
        let action = PlacementAction::TransferLeader { shard, to };
        Some(PlannedAction { action, reason })
    }

    /// Finds a group to transfer to `to`: the last transfer in the shortest chain from a node that
    /// leads at least two more groups.
    fn find_group_to_lead(&self, busy: &BTreeSet<ShardId>, to: NodeId) -> Option<ShardId> {
        let enough = count_of(&self.counts, to) + 2;
        // Search backwards from `to`. Each entry is a node, and the last transfer in its chain.
        let mut waiting = VecDeque::from([(to, None)]);
        let mut seen = BTreeSet::from([to]);
        while let Some((reached, link)) = waiting.pop_front() {
            let open = self.candidate_groups.get(&reached).into_iter().flatten();
            for shard in open.filter(|shard| !busy.contains(shard)) {
                let Some(leader) = self.by_group.get(shard).copied() else {
                    continue;
                };
                if !seen.insert(leader) {
                    continue;
                }
                let link = link.unwrap_or(*shard);
                if count_of(&self.counts, leader) >= enough {
                    return Some(link);
                }
                waiting.push_back((leader, Some(link)));
            }
        }
        None
    }
}

/// True if the group's leadership may be moved for balance. The meta group is excluded, because the
/// controller would move with it.
fn is_movable(group: &PlacementGroup) -> bool {
    let settled = group.learners.iter().all(|learner| learner.caught_up);
    group.shard != ShardId::META
        && !group.in_joint_config
        && settled
        && group.led_for_ms >= LEADER_SETTLE_MS
}

/// True if a transfer to the node neither enters nor leaves the preferred zone.
fn keeps_preference(cluster: &ClusterIndex<'_>, group: &PlacementGroup, id: NodeId) -> bool {
    match group.leader.is_some_and(|leader| cluster.is_in_preferred_zone(leader)) {
        true => cluster.is_preferred_leader(id),
        false => !cluster.is_in_preferred_zone(id),
    }
}

pub(crate) fn can_take_leadership(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    id: NodeId,
) -> bool {
    could_lead(cluster, group, id)
        && cluster.is_up_to_date(group, id)
        && cluster.has_quorum(&group.voters)
        && !has_slow_log(cluster, group)
        && !cluster.is_backing_off(group, id)
}

/// True if a voter that the group relies on has a slow disk.
fn has_slow_log(cluster: &ClusterIndex<'_>, group: &PlacementGroup) -> bool {
    let mut voters = group.voters.iter().filter_map(|id| cluster.node(*id));
    voters.any(|node| node.degraded.is_none() && node.fsync_ms >= SLOW_FSYNC_MS)
}
