//! Rebalances healthy replicas across zones, and towards nodes with fewer replicas.
//!
//! Each move decreases one of two quantities, and never increases the first: the number of pairs of
//! a group's replicas that share a zone, and the sum of the squared replica counts of the nodes.
//! This guarantees convergence.

use std::{cmp::Reverse, collections::BTreeMap};

use mailrook_types::{NodeId, ShardId};

use crate::{
    LEARNERS_SYNCING_PER_NODE_MAX, PlacementGroup,
    cluster_index::{ClusterIndex, CountsByNode, count_of},
    target::TargetPlacement,
};

/// Maximum number of moves that one plan starts. Finding each takes a pass over all groups.
const NEW_MOVES_MAX: usize = 2;

/// Benefit of a move: the reduction in same-zone pairs, then the difference in replica counts.
type Gain = (usize, u32);

/// Updates the targets of the groups whose replicas should move. Moves in progress have priority.
pub(crate) fn balance_replicas(
    cluster: &ClusterIndex<'_>,
    targets: &mut BTreeMap<ShardId, TargetPlacement>,
    counts: &mut CountsByNode,
) {
    let mut incoming = resume_moves(cluster, targets, counts);
    for _ in 0..NEW_MOVES_MAX {
        let Some((shard, from, to)) = best_new_move(cluster, targets, counts) else {
            break;
        };
        // Wait for the best node: a replica that went to another one might have to move again.
        if count_of(&incoming, to) >= LEARNERS_SYNCING_PER_NODE_MAX {
            break;
        }
        apply_move(targets, counts, shard, from, to);
        *incoming.entry(to).or_default() += 1;
    }
}

/// Resumes the moves that already have a learner and are still beneficial, and returns their
/// number by target node.
fn resume_moves(
    cluster: &ClusterIndex<'_>,
    targets: &mut BTreeMap<ShardId, TargetPlacement>,
    counts: &mut CountsByNode,
) -> CountsByNode {
    let mut incoming = CountsByNode::new();
    for (shard, group) in &cluster.groups {
        let Some(target) = targets.get(shard).filter(|target| matches_target(group, target)) else {
            continue;
        };
        let holders = candidate_nodes(cluster, &target.replica_nodes, counts);
        let mut extra = group.possible_hosts();
        extra.retain(|id| {
            let full = cluster.node(*id).is_none_or(|node| node.disk_full);
            let has_failed = cluster.capabilities(group, *id).has_failed_tables();
            !target.includes(*id) && cluster.can_keep_replicas(*id) && !full && !has_failed
        });
        let found = candidate_nodes(cluster, &extra, counts)
            .into_iter()
            .filter_map(|to| best_source(&holders, to))
            .min_by_key(|(gain, from, to)| (Reverse(*gain), *from, *to));
        if let Some((_, from, to)) = found {
            apply_move(targets, counts, *shard, from, to);
            *incoming.entry(to).or_default() += 1;
        }
    }
    incoming
}

fn apply_move(
    targets: &mut BTreeMap<ShardId, TargetPlacement>,
    counts: &mut CountsByNode,
    shard: ShardId,
    from: NodeId,
    to: NodeId,
) {
    if let Some(target) = targets.remove(&shard) {
        targets.insert(shard, target.with_replica_moved(from, to));
    }
    let left = count_of(counts, from).saturating_sub(1);
    counts.insert(from, left);
    *counts.entry(to).or_default() += 1;
}

/// True if the group has exactly the replicas and voters of its target.
fn matches_target(group: &PlacementGroup, target: &TargetPlacement) -> bool {
    let same = |a: &[NodeId], b: &[NodeId]| a.len() == b.len() && a.iter().all(|id| b.contains(id));
    same(&group.voters, &target.voters) && same(&group.voters, &target.replica_nodes)
}

/// Finds the best new move among all groups.
fn best_new_move(
    cluster: &ClusterIndex<'_>,
    targets: &BTreeMap<ShardId, TargetPlacement>,
    counts: &CountsByNode,
) -> Option<(ShardId, NodeId, NodeId)> {
    let mut fit: Vec<NodeId> = cluster.nodes().map(|node| node.id).collect();
    fit.retain(|id| {
        cluster.is_eligible(*id) && cluster.has_replica_capacity(*id, &CountsByNode::new())
    });
    let mut fit = candidate_nodes(cluster, &fit, counts);
    fit.sort_by_key(|place| (place.zone, place.copies, place.node));
    // Within each zone, it is enough to consider the node with the fewest replicas that does not
    // already host this group.
    let zones: Vec<&[CandidateNode<'_>]> = fit.chunk_by(|a, b| a.zone == b.zone).collect();
    let mut best = None;
    for (shard, group) in &cluster.groups {
        let Some(target) = targets.get(shard) else {
            continue;
        };
        if !is_settled(cluster, group, target) {
            continue;
        }
        let holders = candidate_nodes(cluster, &target.replica_nodes, counts);
        let open = zones.iter().filter_map(|zone| zone.iter().find(|to| !target.includes(to.node)));
        for to in open {
            let found = best_source(&holders, *to)
                .map(|(gain, from, to)| (Reverse(gain), *shard, from, to));
            best = match (best, found) {
                (Some(best), Some(found)) => Some(found.min(best)),
                (best, found) => best.or(found),
            };
        }
    }
    best.map(|(_, shard, from, to)| (shard, from, to))
}

/// True if the group matches its target, has no other replicas, and all its nodes are reachable.
fn is_settled(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    target: &TargetPlacement,
) -> bool {
    !target.is_move
        && cluster.can_change_members(group)
        && matches_target(group, target)
        && group.possible_hosts().len() == group.voters.len()
        && group.voters.iter().all(|id| cluster.is_reachable(*id))
}

/// A node that could host a replica. Its data is looked up once, because 4,096 groups on hundreds
/// of nodes yield many pairs.
#[derive(Clone, Copy)]
struct CandidateNode<'v> {
    node: NodeId,
    zone: &'v str,
    copies: u32,
}

fn candidate_nodes<'v>(
    cluster: &ClusterIndex<'v>,
    nodes: &[NodeId],
    counts: &CountsByNode,
) -> Vec<CandidateNode<'v>> {
    let place = |node: &NodeId| CandidateNode {
        node: *node,
        zone: cluster.zone(*node),
        copies: count_of(counts, *node),
    };
    nodes.iter().map(place).collect()
}

/// Finds the best replica to move to `to`, if any move is an improvement.
fn best_source(
    holders: &[CandidateNode<'_>],
    to: CandidateNode<'_>,
) -> Option<(Gain, NodeId, NodeId)> {
    let moves = holders.iter().filter_map(|from| {
        let others = || holders.iter().filter(|other| other.node != from.node);
        let same_zone = |zone: &str| others().filter(|other| other.zone == zone).count();
        let fewer = same_zone(from.zone).checked_sub(same_zone(to.zone))?;
        let more = from.copies.saturating_sub(to.copies);
        (fewer > 0 || more >= 2).then_some(((fewer, more), from.node, to.node))
    });
    moves.min_by_key(|(gain, from, _)| (Reverse(*gain), *from))
}
