//! Assembles a plan from each group's next step.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_types::{NodeId, ShardId};

use crate::{
    PlacementAction, PlacementGroup, PlacementInput, PlannedAction,
    cluster_index::{ClusterIndex, CountsByNode, count_of},
    disk_space::BytesByNode,
    leader_backoff::next_backoff_transfer,
    leader_balance::LeaderAssignment,
    leader_preference::next_fail_back,
    replica_balance::balance_replicas,
    step::{self, LearnerSyncBudget, PlacementStep, StepPriority},
    target::{self, TargetPlacement},
};

/// Maximum number of actions per plan. Further actions are better planned once these have
/// completed.
pub const ACTIONS_MAX: usize = 8;
/// Maximum number of leadership transfers per plan. Each briefly delays requests to its group.
pub const LEADER_TRANSFERS_MAX: usize = 4;
/// Maximum number of learners that catch up concurrently from one node, the leader of their groups.
/// They share that node's rate limit.
pub const LEARNERS_SYNCING_PER_SENDER_MAX: u32 = 6;
/// Maximum number of learners that catch up concurrently on one node, which also has to serve mail.
pub const LEARNERS_SYNCING_PER_NODE_MAX: u32 = 2;

/// Plans the next actions, most urgent first, with at most one per group.
///
/// The plan is empty if nothing can be improved.
pub fn plan(input: &PlacementInput) -> Vec<PlannedAction> {
    let cluster = ClusterIndex::new(input);
    let mut counts = target::kept_replicas_per_node(&cluster);
    let targets = targets(&cluster, &mut counts, &mut BytesByNode::new());
    let mut leaders = LeaderAssignment::of(&cluster);
    let mut steps = next_steps(&cluster, &targets, &mut counts, &mut leaders);
    // The meta group comes first, because all other decisions depend on it.
    steps.sort_by_key(|step| {
        let shard = step.planned.action.shard();
        (shard != ShardId::META, step.priority, shard)
    });
    let transfers =
        steps.iter().filter(|step| step.priority == StepPriority::TransferLeader).count();
    let mut busy: BTreeSet<_> = steps.iter().map(|step| step.planned.action.shard()).collect();
    let mut actions: Vec<PlannedAction> = steps.into_iter().map(|step| step.planned).collect();
    for planned_transfers in transfers..LEADER_TRANSFERS_MAX {
        if actions.len() >= ACTIONS_MAX {
            break;
        }
        let has_others = planned_transfers > 0;
        let transfer = next_backoff_transfer(&cluster, &mut leaders, &mut busy, has_others)
            .or_else(|| next_fail_back(&cluster, &mut leaders, &mut busy, has_others))
            .or_else(|| leaders.next_balancing_transfer(&cluster, &mut busy));
        match transfer {
            Some(planned) => actions.push(planned),
            None => break,
        }
    }
    actions.truncate(ACTIONS_MAX);
    actions
}

/// Target placement of each group that has voters.
pub(crate) fn targets(
    cluster: &ClusterIndex<'_>,
    counts: &mut CountsByNode,
    planned: &mut BytesByNode,
) -> BTreeMap<ShardId, TargetPlacement> {
    let there = cluster.groups.iter().filter(|(_, group)| !group.voters.is_empty());
    let mut targets: BTreeMap<_, _> = there
        .map(|(shard, group)| (*shard, TargetPlacement::of(cluster, group, counts, planned)))
        .collect();
    balance_replicas(cluster, &mut targets, counts, planned);
    targets
}

fn next_steps(
    cluster: &ClusterIndex<'_>,
    targets: &BTreeMap<ShardId, TargetPlacement>,
    counts: &mut CountsByNode,
    leaders: &mut LeaderAssignment,
) -> Vec<PlacementStep> {
    let mut sync_budget = learner_sync_budget(cluster);
    let mut steps = Vec::new();
    let mut transfers = 0;
    // Place missing replicas before replicas that are only being moved.
    for moves in [false, true] {
        for (shard, target) in targets.iter().filter(|(_, target)| target.is_move == moves) {
            let Some(group) = cluster.groups.get(shard) else {
                continue;
            };
            let Some(step) = step::next(cluster, group, target, &leaders.counts, &mut sync_budget)
            else {
                continue;
            };
            if let PlacementAction::TransferLeader { shard, to } = step.planned.action {
                if transfers >= LEADER_TRANSFERS_MAX {
                    continue;
                }
                transfers += 1;
                leaders.transfer(shard, to);
            }
            steps.push(step);
        }
    }
    let new = cluster.groups.values().filter(|group| group.is_new());
    steps.extend(new.filter_map(|group| {
        create_group_step(cluster, group, counts, &mut sync_budget.planned_replicas)
    }));
    steps
}

/// Returns the remaining budget for learner catch-up. Learners that cannot catch up now are not
/// counted, so that they do not block others.
fn learner_sync_budget(cluster: &ClusterIndex<'_>) -> LearnerSyncBudget {
    let mut budget = LearnerSyncBudget::default();
    for group in cluster.groups.values() {
        let Some(leader) = group.leader else {
            continue;
        };
        for learner in &group.learners {
            if !learner.caught_up && cluster.is_reachable(learner.node) {
                budget.count(leader, learner.node);
            }
        }
    }
    budget
}

/// Plans the creation of a new group on the primary, or else on the node with room and the fewest
/// replicas.
fn create_group_step(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    counts: &mut CountsByNode,
    planned: &mut CountsByNode,
) -> Option<PlacementStep> {
    let fit = cluster.nodes().map(|node| node.id);
    let fit = fit.filter(|id| cluster.primary().is_none_or(|primary| primary == *id));
    let fit =
        fit.filter(|id| cluster.is_eligible(*id) && cluster.has_replica_capacity(*id, planned));
    let node: NodeId = fit.min_by_key(|id| {
        let space = cluster.space.rebuild_rank(group.shard, *id, &BytesByNode::new());
        (cluster.is_witness(*id), space, count_of(counts, *id), *id)
    })?;
    *counts.entry(node).or_default() += 1;
    *planned.entry(node).or_default() += 1;
    let shard = group.shard;
    Some(PlacementStep {
        priority: StepPriority::AddReplica,
        planned: PlannedAction {
            action: PlacementAction::CreateGroup { shard, node },
            reason: format!("shard {shard} is new"),
        },
    })
}
