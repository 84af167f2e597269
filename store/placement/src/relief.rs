//! Moves replicas off nodes whose disks are too full.
//!
//! A node gives away one replica at a time, and the next only if the space of the last is not enough.
//! Otherwise it would give away more than it has to, and then attract replicas again.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use mailrook_types::{NodeId, ShardId};

use crate::{
    PlacementGroup,
    cluster_index::{ClusterIndex, CountsByNode},
    disk_space::{BytesByNode, RELIEF_PERCENT},
    replica_balance::{CandidateNode, candidate_nodes, is_settled, move_targets, zone_gain},
    target::TargetPlacement,
};

/// Returns the overfull nodes that are moving a replica away, or freeing its space.
pub(crate) fn nodes_being_relieved(
    cluster: &ClusterIndex<'_>,
    targets: &BTreeMap<ShardId, TargetPlacement>,
) -> BTreeSet<NodeId> {
    let space = &cluster.space;
    let relieved = cluster.input.disks.iter().filter(|(id, disk)| {
        if !space.exceeds(**id, RELIEF_PERCENT) {
            return false;
        }
        let mut left_bytes = 0;
        for (shard, bytes) in &disk.replica_bytes {
            match cluster.groups.get(shard).zip(targets.get(shard)) {
                Some((group, _)) if group.in_joint_config => return true,
                Some((_, target)) if target.includes(**id) => {}
                Some((group, _)) if group.voters.contains(id) => return true,
                Some(_) => left_bytes += bytes,
                None => {}
            }
        }
        // A disk without any free space cannot drop a replica, and the others still need a move.
        let limit = disk.total_bytes / 100 * RELIEF_PERCENT;
        disk.is_freeing || left_bytes > 0 && disk.used_bytes.saturating_sub(left_bytes) < limit
    });
    relieved.map(|(id, _)| *id).collect()
}

/// Finds the best move that relieves a node which is not `busy`: by zones, then to the node with
/// the fewest replicas, and then of the largest replica.
pub(crate) fn best_relief(
    cluster: &ClusterIndex<'_>,
    targets: &BTreeMap<ShardId, TargetPlacement>,
    counts: &CountsByNode,
    planned: &BytesByNode,
    busy: &BTreeSet<NodeId>,
) -> Option<(ShardId, NodeId, NodeId)> {
    let fit = move_targets(cluster, counts, planned);
    let moves = targets.iter().filter_map(|(shard, target)| {
        let group = cluster.groups.get(shard)?;
        let is_overfull = |id: &NodeId| cluster.space.exceeds(*id, RELIEF_PERCENT);
        if !group.voters.iter().any(is_overfull) || !is_settled(cluster, group, target) {
            return None;
        }
        let holders = candidate_nodes(cluster, &target.replica_nodes, counts);
        let bytes = cluster.space.shard_bytes(*shard);
        let open = fit.iter().filter(|(to, room)| bytes < *room && !target.includes(to.node));
        let moves = open.filter_map(|(to, _)| {
            let (from, gain) =
                overfull_sources(cluster, group, &holders, *to, RELIEF_PERCENT).min()?;
            Some((from, (Reverse(gain), to.copies, Reverse(bytes)), to.node))
        });
        // One source at a time, because the next may be barred from its best target meanwhile.
        let (from, rank, to) = moves.min()?;
        (!busy.contains(&from)).then_some((rank, (*shard, from, to)))
    });
    moves.min().map(|(_, found)| found)
}

/// Returns the holders above `percent` that the zones allow to move their replica to `to`, each
/// with the gain for the zones. Callers take the lowest ID, so that all plans agree on the source.
pub(crate) fn overfull_sources(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    holders: &[CandidateNode<'_>],
    to: CandidateNode<'_>,
    percent: u64,
) -> impl Iterator<Item = (NodeId, usize)> {
    let space = &cluster.space;
    let overfull = holders.iter().filter(move |from| {
        space.exceeds(from.node, percent) && !space.is_negligible(group.shard, from.node)
    });
    overfull.filter_map(move |from| Some((from.node, zone_gain(holders, *from, to)?)))
}

/// Returns the overfull nodes of which some replica fits on another node.
pub(crate) fn relievable_nodes(
    cluster: &ClusterIndex<'_>,
    targets: &BTreeMap<ShardId, TargetPlacement>,
    planned: &BytesByNode,
) -> BTreeSet<NodeId> {
    let counts = CountsByNode::new();
    let fit = move_targets(cluster, &counts, planned);
    let mut found = nodes_being_relieved(cluster, targets);
    for (shard, target) in targets {
        let is_open =
            |id: &NodeId| cluster.space.exceeds(*id, RELIEF_PERCENT) && !found.contains(id);
        let Some(group) = cluster.groups.get(shard).filter(|it| it.voters.iter().any(is_open))
        else {
            continue;
        };
        let holders = candidate_nodes(cluster, &target.replica_nodes, &counts);
        let bytes = cluster.space.shard_bytes(*shard);
        for (to, _) in fit.iter().filter(|(to, room)| bytes < *room && !target.includes(to.node)) {
            let sources = overfull_sources(cluster, group, &holders, *to, RELIEF_PERCENT);
            found.extend(sources.map(|(from, _)| from));
        }
    }
    found
}
