//! Rebalances healthy replicas across zones, and towards nodes with fewer replicas.
//!
//! Each move decreases one of two quantities, and never increases the first: the number of pairs of
//! a group's replicas that share a zone, and the sum of the squared replica counts of the nodes.
//! This guarantees convergence. Moves that [relieve a disk](crate::relief) come first. They may
//! increase the second quantity, but are finite too, because no move fills a disk to that limit.

use std::{cmp::Reverse, collections::BTreeMap};

use mailrook_types::{NodeId, ShardId};

use crate::{
    LEARNERS_SYNCING_PER_NODE_MAX, PlacementGroup,
    cluster_index::{ClusterIndex, CountsByNode, count_of},
    disk_space::{BytesByNode, MOVE_PERCENT, RELIEF_PERCENT},
    relief::{best_relief, nodes_being_relieved, overfull_sources},
    target::TargetPlacement,
};

/// Maximum number of moves that one plan starts. Finding each takes a pass over all groups.
const NEW_MOVES_MAX: usize = 2;

/// Usage that separates the source of a move in progress from its target. It is below the limit
/// that started the move, so that a fluctuating usage does not cancel it.
const RESUME_PERCENT: u64 = RELIEF_PERCENT - 2;

/// Difference in replica counts from which a move evens them out.
const UNEVEN_MIN: u32 = 2;

/// Benefit of a move: the reduction in same-zone pairs, then the difference in replica counts.
type Gain = (usize, u32);

/// Updates the targets of the groups whose replicas should move. Moves in progress have priority.
pub(crate) fn balance_replicas(
    cluster: &ClusterIndex<'_>,
    targets: &mut BTreeMap<ShardId, TargetPlacement>,
    counts: &mut CountsByNode,
    planned: &mut BytesByNode,
) {
    let mut incoming = resume_moves(cluster, targets, counts);
    for _ in 0..NEW_MOVES_MAX {
        let busy = nodes_being_relieved(cluster, targets);
        // Counts are evened out last, because relief changes them.
        let found = best_relief(cluster, targets, counts, planned, &busy)
            .or_else(|| best_new_move(cluster, targets, counts, planned, busy.is_empty()));
        let Some((shard, from, to)) = found else {
            break;
        };
        // Wait for the best node: a replica that went to another one might have to move again.
        if count_of(&incoming, to) >= LEARNERS_SYNCING_PER_NODE_MAX {
            break;
        }
        apply_move(targets, counts, shard, from, to);
        *planned.entry(to).or_default() += cluster.space.shard_bytes(shard);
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
            let is_tight = cluster.space.exceeds(*id, RESUME_PERCENT);
            let full =
                cluster.is_full(*id) || is_tight && !cluster.space.is_negligible(*shard, *id);
            let has_failed = cluster.capabilities(group, *id).has_failed_tables();
            !target.includes(*id) && cluster.can_keep_replicas(*id) && !full && !has_failed
        });
        let extra = candidate_nodes(cluster, &extra, counts);
        let relief = |percent| {
            extra.iter().find_map(|to| {
                let (from, _) = overfull_sources(cluster, group, &holders, *to, percent).min()?;
                Some((from, to.node))
            })
        };
        let balance = || {
            let moves = extra.iter().filter_map(|to| best_source(&holders, *to, UNEVEN_MIN));
            let best = moves.min_by_key(|(gain, from, to)| (Reverse(*gain), *from, *to));
            best.map(|(_, from, to)| (from, to))
        };
        // The source of a move may be restarting.
        let unmeasured = || {
            let from = holders.iter().find(|from| cluster.space.is_unmeasured(from.node))?;
            let to = extra.iter().find(|to| zone_gain(&holders, *from, **to).is_some())?;
            cluster.is_reachable(to.node).then_some((from.node, to.node))
        };
        let found = relief(RELIEF_PERCENT).or_else(balance);
        // The source of a finished move looks like a target that has caught up.
        let is_target = |(_, to): &(NodeId, NodeId)| {
            group.learner(*to).is_some_and(|learner| !learner.caught_up)
        };
        let presumed = || relief(RESUME_PERCENT).or_else(unmeasured).filter(is_target);
        if let Some((from, to)) = found.or_else(presumed) {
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

/// Returns the nodes to which a replica may move, each with its room in bytes.
pub(crate) fn move_targets<'v>(
    cluster: &ClusterIndex<'v>,
    counts: &CountsByNode,
    planned: &BytesByNode,
) -> Vec<(CandidateNode<'v>, u64)> {
    let mut fit: Vec<NodeId> = cluster.nodes().map(|node| node.id).collect();
    fit.retain(|id| {
        cluster.is_eligible(*id)
            && cluster.has_replica_capacity(*id, &CountsByNode::new())
            && !cluster.space.is_unmeasured(*id)
    });
    let room = |to: CandidateNode<'v>| (to, cluster.space.room(to.node, MOVE_PERCENT, planned));
    candidate_nodes(cluster, &fit, counts).into_iter().map(room).collect()
}

/// Finds the best new move among all groups.
fn best_new_move(
    cluster: &ClusterIndex<'_>,
    targets: &BTreeMap<ShardId, TargetPlacement>,
    counts: &CountsByNode,
    planned: &BytesByNode,
    evens_out_counts: bool,
) -> Option<(ShardId, NodeId, NodeId)> {
    let mut fit = move_targets(cluster, counts, planned);
    fit.sort_by_key(|(place, _)| (place.zone, place.copies, place.node));
    let zones: Vec<_> = fit.chunk_by(|(a, _), (b, _)| a.zone == b.zone).collect();
    // A node that was relieved has few replicas, but no room for the largest. It gets none for its
    // count, and the nodes that took its replicas need not pass them on.
    let largest = cluster.space.largest_shard_bytes();
    let uneven_min = UNEVEN_MIN + u32::from(fit.iter().any(|(_, room)| *room <= largest));
    let mut best = None;
    for (shard, group) in &cluster.groups {
        let Some(target) = targets.get(shard) else {
            continue;
        };
        if !is_settled(cluster, group, target) {
            continue;
        }
        let holders = candidate_nodes(cluster, &target.replica_nodes, counts);
        let bytes = cluster.space.shard_bytes(*shard);
        for zone in &zones {
            // The spread over zones is worth a fuller disk, short of one that needs relief.
            let fits = |to: NodeId, room: u64| {
                bytes < room
                    || bytes < cluster.space.room(to, RESUME_PERCENT, planned)
                    || cluster.space.is_negligible(*shard, to)
            };
            let open =
                zone.iter().filter(|(to, room)| !target.includes(to.node) && fits(to.node, *room));
            for (to, room) in open {
                let is_roomy = largest < *room;
                let uneven_min = if is_roomy && evens_out_counts { uneven_min } else { u32::MAX };
                let found = best_source(&holders, *to, uneven_min).map(|(gain, from, to)| {
                    ((Reverse(gain.0), bytes >= *room, Reverse(gain.1)), *shard, from, to)
                });
                best = best.into_iter().chain(found).min();
                // The zone's other nodes have more replicas.
                if is_roomy {
                    break;
                }
            }
        }
    }
    best.map(|(_, shard, from, to)| (shard, from, to))
}

/// True if the group matches its target, has no other replicas, and all its nodes are reachable.
pub(crate) fn is_settled(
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
pub(crate) struct CandidateNode<'v> {
    pub(crate) node: NodeId,
    zone: &'v str,
    pub(crate) copies: u32,
}

pub(crate) fn candidate_nodes<'v>(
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
    uneven_min: u32,
) -> Option<(Gain, NodeId, NodeId)> {
    let moves = holders.iter().filter_map(|from| {
        let fewer = zone_gain(holders, *from, to)?;
        let more = from.copies.saturating_sub(to.copies);
        (fewer > 0 || more >= uneven_min).then_some(((fewer, more), from.node, to.node))
    });
    moves.min_by_key(|(gain, from, _)| (Reverse(*gain), *from))
}

/// Reduction in same-zone pairs by a move; `None` if the move would increase them.
pub(crate) fn zone_gain(
    holders: &[CandidateNode<'_>],
    from: CandidateNode<'_>,
    to: CandidateNode<'_>,
) -> Option<usize> {
    let others = || holders.iter().filter(|other| other.node != from.node);
    let same_zone = |zone: &str| others().filter(|other| other.zone == zone).count();
    same_zone(from.zone).checked_sub(same_zone(to.zone))
}
