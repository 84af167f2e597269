//! Target placement of a group: the nodes that host its replicas, and which of them vote.

use std::cmp::Reverse;

use mailrook_types::NodeId;

use crate::{
    PlacementGroup,
    cluster_index::{ClusterIndex, CountsByNode, NodeAvailability, count_of},
    disk_space::BytesByNode,
    placement_input::quorum_size,
};

/// Replicas and voters that a group should have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TargetPlacement {
    /// Nodes that should have a replica, all of them available.
    pub(crate) replica_nodes: Vec<NodeId>,
    /// Nodes that should vote: replica nodes, plus departing voters that cannot be replaced yet.
    pub(crate) voters: Vec<NodeId>,
    /// True if the change only rebalances a healthy group, in which case other groups have
    /// priority.
    pub(crate) is_move: bool,
}

impl TargetPlacement {
    /// Computes a target that keeps as many of the group's members as possible. `counts` holds the
    /// replica counts across all groups, and is updated with any new replicas, as is `planned`.
    pub(crate) fn of(
        cluster: &ClusterIndex<'_>,
        group: &PlacementGroup,
        counts: &mut CountsByNode,
        planned: &mut BytesByNode,
    ) -> TargetPlacement {
        if !cluster.can_make_progress(group) {
            // Nothing can be changed now, so no capacity is reserved.
            let mut holders = group.possible_hosts();
            holders.retain(|id| cluster.can_keep_replicas(*id));
            return TargetPlacement {
                replica_nodes: holders,
                voters: group.voters.clone(),
                is_move: false,
            };
        }
        let mut holders = staying_voters(cluster, group, counts);
        add_holders(cluster, group, &mut holders, counts, planned);
        replace_failed_holders(cluster, group, &mut holders, counts, planned);
        let voters = choose_voters(cluster, group, &holders);
        TargetPlacement { replica_nodes: holders, voters, is_move: false }
    }

    /// True if the node keeps its replica.
    pub(crate) fn includes(&self, id: NodeId) -> bool {
        self.replica_nodes.contains(&id) || self.voters.contains(&id)
    }

    /// Returns the target with the replica on `from` moved to `to`.
    pub(crate) fn with_replica_moved(mut self, from: NodeId, to: NodeId) -> TargetPlacement {
        for list in [&mut self.replica_nodes, &mut self.voters] {
            for id in list.iter_mut().filter(|id| **id == from) {
                *id = to;
            }
        }
        self.is_move = true;
        self
    }
}

/// Counts, per node, the replicas that all groups keep: those of available voters or, for groups
/// without a quorum, those of all possible hosts.
pub(crate) fn kept_replicas_per_node(cluster: &ClusterIndex<'_>) -> CountsByNode {
    let mut counts = CountsByNode::new();
    for group in cluster.groups.values() {
        let holders = if cluster.can_make_progress(group) {
            group.voters.clone()
        } else {
            group.possible_hosts()
        };
        for id in holders.into_iter().filter(|id| cluster.can_keep_replicas(*id)) {
            *counts.entry(id).or_default() += 1;
        }
    }
    counts
}

/// Returns the available voters or, if there are too many, the best distributed subset.
fn staying_voters(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    counts: &mut CountsByNode,
) -> Vec<NodeId> {
    let mut holders = group.voters.clone();
    holders.retain(|id| cluster.can_keep_replicas(*id));
    holders.sort();
    while holders.len() > cluster.replicas_wanted() {
        let worst = least_useful_holder(cluster, group, &holders, counts);
        holders.retain(|id| Some(*id) != worst);
        if let Some(counted) = worst.and_then(|id| counts.get_mut(&id)) {
            *counted = counted.saturating_sub(1);
        }
    }
    holders
}

/// Returns the replica holder that is least needed. The leader is removed last.
fn least_useful_holder(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    holders: &[NodeId],
    counts: &CountsByNode,
) -> Option<NodeId> {
    let least = |id: &NodeId| {
        let leads = group.leader == Some(*id);
        let same_zone = cluster.count_in_same_zone(*id, holders);
        (
            !leads,
            !cluster.is_reachable(*id),
            !cluster.can_write(group, *id),
            same_zone,
            count_of(counts, *id),
            *id,
        )
    };
    holders.iter().copied().max_by_key(least)
}

/// Adds replica nodes until there are enough, or the candidates run out.
fn add_holders(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    holders: &mut Vec<NodeId>,
    counts: &mut CountsByNode,
    planned: &mut BytesByNode,
) {
    while holders.len() < cluster.replicas_wanted() {
        let Some((_, id)) = best_candidate(cluster, group, holders, counts, planned, |_| true)
        else {
            break;
        };
        holders.push(id);
        cluster.space.reserve(group, id, planned);
        *counts.entry(id).or_default() += 1;
    }
}

/// Moves replicas whose repair is overdue to spare nodes, if the group can commit without them. A
/// move that has begun goes on, because only one controller knows since when a repair has run.
fn replace_failed_holders(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    holders: &mut Vec<NodeId>,
    counts: &mut CountsByNode,
    planned: &mut BytesByNode,
) {
    let is_spare = |id: NodeId| {
        can_take_replica(cluster, group, id) && !cluster.capabilities(group, id).has_failed_tables()
    };
    let quorum = quorum_size(group.voters.len());
    for failed in &group.repairing_replicas {
        let (mut staying, mut voters) = (holders.clone(), group.voters.clone());
        staying.retain(|id| id != failed);
        voters.retain(|id| id != failed);
        if holders.contains(failed)
            && cluster.can_commit(group, &voters, quorum)
            && let Some((class, spare)) =
                best_candidate(cluster, group, &staying, counts, planned, is_spare)
            && (class == CandidateClass::Learner || group.overdue_repairs.contains(failed))
        {
            // The failed replica stays counted, so that its node attracts no others.
            *counts.entry(spare).or_default() += 1;
            cluster.space.reserve(group, spare, planned);
            staying.push(spare);
            *holders = staying;
        }
    }
}

/// Returns the best allowed node to join `holders`.
fn best_candidate(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    holders: &[NodeId],
    counts: &CountsByNode,
    planned: &BytesByNode,
    is_allowed: impl Fn(NodeId) -> bool,
) -> Option<(CandidateClass, NodeId)> {
    let open = cluster.nodes().map(|node| node.id);
    let open = open.filter(|id| !holders.contains(id) && is_allowed(*id));
    let classed = open.filter_map(|id| Some((candidate_class(cluster, group, id, planned)?, id)));
    classed.min_by_key(|(class, id)| {
        let same_zone = cluster.count_in_same_zone(*id, holders);
        let last_resort = *class == CandidateClass::FullLearner;
        let is_new = *class == CandidateClass::Other;
        let space = cluster.space.rebuild_rank(group.shard, *id, planned).filter(|_| is_new);
        (last_resort, same_zone, *class, space, count_of(counts, *id), *id)
    })
}

/// Suitability of a node for a replica. Existing learners rank first, so that their catch-up is not
/// wasted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CandidateClass {
    Learner,
    /// The node is listed in the group's placement record, and is about to become a learner.
    Recorded,
    Other,
    /// The node is a learner whose disk is full or too small. Its data may still become useful.
    FullLearner,
}

fn candidate_class(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    id: NodeId,
    planned: &BytesByNode,
) -> Option<CandidateClass> {
    if group.learner(id).is_some() && cluster.can_keep_replicas(id) {
        let full =
            cluster.node(id).is_some_and(|node| node.disk_full) || cluster.space.exceeds(id, 100);
        return Some(if full { CandidateClass::FullLearner } else { CandidateClass::Learner });
    }
    if !cluster.is_eligible(id) {
        return None;
    }
    if group.assigned_nodes.contains(&id) {
        return Some(CandidateClass::Recorded);
    }
    cluster.space.rebuild_rank(group.shard, id, planned)?;
    cluster.has_replica_capacity(id, &CountsByNode::new()).then_some(CandidateClass::Other)
}

/// True if the node can accept a replica of the group now, or has one that is only waiting to be
/// promoted.
pub(crate) fn can_take_replica(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    id: NodeId,
) -> bool {
    let class = candidate_class(cluster, group, id, &BytesByNode::new());
    class.is_some_and(|class| class != CandidateClass::FullLearner)
}

/// True if the node's learner can be promoted to voter now.
pub(crate) fn is_ready_to_vote(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    id: NodeId,
) -> bool {
    let caught_up = group.learner(id).is_some_and(|learner| learner.caught_up);
    caught_up && cluster.is_eligible(id) && !cluster.capabilities(group, id).has_failed_tables()
}

fn choose_voters(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    holders: &[NodeId],
) -> Vec<NodeId> {
    if let Some(primary) = cluster.primary().filter(|id| holders.contains(id)) {
        return vec![primary];
    }
    let wanted = voter_count(cluster, group, holders.len());
    let (mut voters, mut others): (Vec<_>, Vec<_>) =
        holders.iter().copied().partition(|id| group.voters.contains(id));
    while voters.len() > wanted {
        let worst = least_useful_holder(cluster, group, &voters, &CountsByNode::new());
        voters.retain(|id| Some(*id) != worst);
    }
    while voters.len() < wanted {
        let best = others.iter().copied().min_by_key(|id| {
            let same_zone = cluster.count_in_same_zone(*id, &voters);
            (!is_ready_to_vote(cluster, group, *id), same_zone, *id)
        });
        let Some(best) = best else {
            break;
        };
        others.retain(|id| *id != best);
        voters.push(best);
    }
    let missing = wanted.saturating_sub(voters.len());
    voters.extend(fallback_voters(cluster, group, &voters).into_iter().take(missing));
    voters.sort();
    voters
}

/// Number of voters that the group should have.
fn voter_count(cluster: &ClusterIndex<'_>, group: &PlacementGroup, holders: usize) -> usize {
    let possible = holders.min(cluster.replicas_wanted());
    let odd = possible - usize::from(possible > 0 && possible.is_multiple_of(2));
    // Two remaining voters both have to be up, just as with three voters of which one is lost. A
    // single voter would lose acknowledged writes if it failed. A removed node never votes again,
    // so dropping its vote costs nothing.
    let least = if cluster.replicas_wanted() >= 3 { 3 } else { 1 };
    let present = group.voters.iter();
    let present = present.filter(|id| cluster.availability(**id) != NodeAvailability::Removed);
    odd.max(present.count().min(least))
}

/// Returns the current voters that are not in `chosen`, most useful first.
pub(crate) fn fallback_voters(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    chosen: &[NodeId],
) -> Vec<NodeId> {
    let mut left: Vec<NodeId> = group.voters.clone();
    left.retain(|id| {
        !chosen.contains(id) && cluster.availability(*id) != NodeAvailability::Removed
    });
    left.sort_by_key(|id| {
        let leads = group.leader == Some(*id);
        let health = (cluster.is_reachable(*id), cluster.can_write(group, *id));
        (Reverse((health, leads)), *id)
    });
    left
}
