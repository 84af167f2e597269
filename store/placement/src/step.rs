//! Computes a group's next step towards its target placement.

use mailrook_types::{NodeId, ShardId};

use crate::{
    LEARNERS_SYNCING_PER_NODE_MAX, LEARNERS_SYNCING_PER_SENDER_MAX, PlacementAction,
    PlacementGroup, PlannedAction,
    cluster_index::{ClusterIndex, CountsByNode, NodeAvailability, count_of},
    disk_space::RELIEF_PERCENT,
    target::{TargetPlacement, fallback_voters, is_ready_to_vote},
};

/// Priority of a step, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StepPriority {
    /// The leader is on a node that should not be leader.
    TransferLeader,
    /// A learner has caught up and can be promoted.
    ChangeVoters,
    /// A replica is missing.
    AddReplica,
    /// A leftover replica or placement record entry needs to be removed.
    RemoveLeftover,
    /// The group is healthy, but its placement can be improved.
    Balance,
}

/// Action with its priority.
pub(crate) struct PlacementStep {
    pub(crate) priority: StepPriority,
    pub(crate) planned: PlannedAction,
}

fn step(urgency: StepPriority, action: PlacementAction, reason: String) -> Option<PlacementStep> {
    let planned = PlannedAction { action, reason };
    Some(PlacementStep { priority: urgency, planned })
}

/// Plans the group's next step. `leads` is the number of groups that each node leads, and
/// `sync_budget` is the remaining budget for learner catch-up.
pub(crate) fn next(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    target: &TargetPlacement,
    leads: &CountsByNode,
    sync_budget: &mut LearnerSyncBudget,
) -> Option<PlacementStep> {
    if !cluster.can_transfer_leader(group) {
        return None;
    }
    let handed = transfer_leader_if_unfit(cluster, group, target, leads);
    if handed.is_some() || !cluster.can_change_members(group) {
        return handed;
    }
    change_voters(cluster, group, target, leads)
        .or_else(|| add_learner(cluster, group, target, sync_budget))
        .or_else(|| remove_leftover(cluster, group, target))
}

/// Transfers leadership away from a node that should not be leader.
fn transfer_leader_if_unfit(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    target: &TargetPlacement,
    leads: &CountsByNode,
) -> Option<PlacementStep> {
    let leader = group.leader?;
    let votes = group.voters.contains(&leader);
    if votes && cluster.can_keep_leading(leader) && !cluster.is_witness(leader) {
        return None;
    }
    let to = successor(cluster, group, &target.voters, leads)
        .or_else(|| successor(cluster, group, &group.voters, leads))?;
    let name = cluster.name(leader);
    let why = match cluster.availability(leader) {
        _ if cluster.is_witness(leader) => format!("{name} is a witness"),
        // The leader was elected during a membership change, and Raft lets it remain leader as a
        // learner.
        NodeAvailability::Available if !votes => format!("{name} is the leader but not a voter"),
        NodeAvailability::Available => format!("the disk of {name} is full"),
        _ => format!("{name} is handing over its replicas"),
    };
    let shard = group.shard;
    step(StepPriority::TransferLeader, PlacementAction::TransferLeader { shard, to }, why)
}

/// Best new leader among `candidates`.
fn successor(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    candidates: &[NodeId],
    leads: &CountsByNode,
) -> Option<NodeId> {
    candidates
        .iter()
        .copied()
        .filter(|id| group.leader != Some(*id) && could_lead(cluster, group, *id))
        .filter(|id| cluster.capabilities(group, *id).can_lead())
        .min_by_key(|id| {
            (
                cluster.is_backing_off(group, *id),
                !cluster.is_preferred_leader(*id),
                count_of(leads, *id),
                *id,
            )
        })
}

/// True if the node can become the group's leader once it has the latest entries.
pub(crate) fn could_lead(cluster: &ClusterIndex<'_>, group: &PlacementGroup, id: NodeId) -> bool {
    group.voters.contains(&id)
        && cluster.is_eligible(id)
        && !cluster.is_witness(id)
        && !cluster.capabilities(group, id).has_failed_tables()
}

/// Moves the set of voters as close to the target as is currently possible.
fn change_voters(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    target: &TargetPlacement,
    leads: &CountsByNode,
) -> Option<PlacementStep> {
    let voters = next_voters(cluster, group, target);
    let mut present = group.voters.clone();
    present.sort();
    if voters == present
        || !cluster.has_quorum(&voters)
        || cluster.would_stop_writes(group, &voters)
    {
        return None;
    }
    let shard = group.shard;
    let leader = group.leader?;
    if !voters.contains(&leader) {
        // A leader that is removed from the voters has to hand over leadership, which is better
        // done beforehand.
        if let Some(to) = successor(cluster, group, &voters, leads) {
            let why = format!("{} is being removed from the voters", cluster.name(leader));
            return step(
                StepPriority::TransferLeader,
                PlacementAction::TransferLeader { shard, to },
                why,
            );
        }
        if voters.iter().any(|id| could_lead(cluster, group, *id)) {
            return None;
        }
        // None of the remaining voters can become leader before the change.
    }
    let reason = describe_voter_change(cluster, &present, &voters);
    step(StepPriority::ChangeVoters, PlacementAction::ChangeVoters { shard, voters }, reason)
}

/// Describes a change of voters for the operator, such as "c replaces b".
fn describe_voter_change(
    cluster: &ClusterIndex<'_>,
    before: &[NodeId],
    after: &[NodeId],
) -> String {
    let names = |all: &[NodeId], without: &[NodeId]| {
        let left = all.iter().filter(|id| !without.contains(id));
        left.map(|id| cluster.name(*id)).collect::<Vec<_>>().join(", ")
    };
    match (names(after, before), names(before, after)) {
        (new, old) if old.is_empty() => format!("{new} caught up and can be promoted to voter"),
        (new, old) if new.is_empty() => format!("removing {old} from the voters"),
        (new, old) => format!("{new} replaces {old}"),
    }
}

/// Returns the next set of voters, in ascending order: the target's voters that are ready, with
/// current voters standing in for those that are not.
pub(crate) fn next_voters(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    target: &TargetPlacement,
) -> Vec<NodeId> {
    let votes = |id: &NodeId| group.voters.contains(id);
    let mut next: Vec<NodeId> = target.voters.clone();
    next.retain(|id| votes(id) || is_ready_to_vote(cluster, group, *id));
    let missing = target.voters.len() - next.len();
    let stand_ins = fallback_voters(cluster, group, &next);
    next.extend(stand_ins.into_iter().take(missing));
    if next.len().is_multiple_of(2)
        && next.len() != target.voters.len()
        && let Some(newcomer) = next.iter().rposition(|id| !votes(id))
    {
        // Two voters tolerate no failure, so wait until a third is ready.
        next.remove(newcomer);
    }
    next.sort();
    next
}

/// Budget for learner catch-up, which is limited on each node so that it still serves mail.
#[derive(Default)]
pub(crate) struct LearnerSyncBudget {
    /// Number of learners catching up on each node, including those added by this plan.
    on_node: CountsByNode,
    /// The same learners, counted by the leader of their group.
    from_node: CountsByNode,
    /// Number of replicas that this plan adds to each node.
    pub(crate) planned_replicas: CountsByNode,
}

impl LearnerSyncBudget {
    fn allows(&self, cluster: &ClusterIndex<'_>, group: &PlacementGroup, id: NodeId) -> bool {
        let room = group.assigned_nodes.contains(&id)
            || cluster.has_replica_capacity(id, &self.planned_replicas);
        count_of(&self.on_node, id) < LEARNERS_SYNCING_PER_NODE_MAX && room
    }

    fn can_send(&self, leader: NodeId) -> bool {
        count_of(&self.from_node, leader) < LEARNERS_SYNCING_PER_SENDER_MAX
    }

    /// Counts a learner that is catching up.
    pub(crate) fn count(&mut self, leader: NodeId, learner: NodeId) {
        *self.from_node.entry(leader).or_default() += 1;
        *self.on_node.entry(learner).or_default() += 1;
    }

    fn take(&mut self, leader: NodeId, learner: NodeId) {
        self.count(leader, learner);
        *self.planned_replicas.entry(learner).or_default() += 1;
    }
}

/// Adds a missing replica as a learner.
fn add_learner(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    target: &TargetPlacement,
    sync_budget: &mut LearnerSyncBudget,
) -> Option<PlacementStep> {
    let leader = group.leader.filter(|id| sync_budget.can_send(*id))?;
    let missing = target.replica_nodes.iter().copied();
    let mut missing = missing.filter(|id| !group.is_member(*id) && cluster.is_eligible(*id));
    let node = missing.find(|id| sync_budget.allows(cluster, group, *id))?;
    sync_budget.take(leader, node);
    let urgency = if target.is_move { StepPriority::Balance } else { StepPriority::AddReplica };
    let shard = group.shard;
    let reason = reason_to_add(cluster, group, target, node);
    step(urgency, PlacementAction::AddLearner { shard, node }, reason)
}

fn reason_to_add(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    target: &TargetPlacement,
    node: NodeId,
) -> String {
    let name = cluster.name(node);
    let leaves = group.voters.iter().find(|id| !target.replica_nodes.contains(id));
    let Some(leaves) = leaves else {
        return format!(
            "adding a replica on {name} (replication factor {})",
            cluster.replicas_wanted()
        );
    };
    let old = cluster.name(*leaves);
    match cluster.availability(*leaves) {
        NodeAvailability::Removed => format!("{name} replaces {old}, which was removed"),
        NodeAvailability::Lost => format!("{name} replaces {old}, which is lost"),
        NodeAvailability::Draining => format!("{name} replaces {old}, which is being drained"),
        _ if cluster.capabilities(group, *leaves).has_failed_tables() => {
            format!("{name} replaces {old}, whose tables have failed")
        }
        NodeAvailability::Available if cluster.space.exceeds(*leaves, RELIEF_PERCENT) => {
            format!("{name} replaces {old}, whose disk is over {RELIEF_PERCENT} % full")
        }
        NodeAvailability::Available if cluster.zone(node) != cluster.zone(*leaves) => {
            format!("{name} replaces {old}, to spread replicas across zones")
        }
        NodeAvailability::Available => {
            format!("{name} replaces {old}, which has more replicas")
        }
    }
}

/// Removes learners and placement record entries that are not in the target.
fn remove_leftover(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    target: &TargetPlacement,
) -> Option<PlacementStep> {
    if (group.voters.iter()).all(|id| cluster.capabilities(group, *id).has_failed_tables()) {
        // A leftover replica may have the only intact tables.
        return None;
    }
    let shard: ShardId = group.shard;
    let learners = group.learners.iter().map(|learner| learner.node);
    if let Some(node) = learners.filter(|id| !target.includes(*id)).min() {
        let reason = format!("the replica on {} is not needed", cluster.name(node));
        return step(
            StepPriority::RemoveLeftover,
            PlacementAction::RemoveLearner { shard, node },
            reason,
        );
    }
    let recorded = group.assigned_nodes.iter().copied();
    let left_over = recorded.filter(|id| !group.is_member(*id) && !target.includes(*id));
    let node = left_over.min()?;
    let reason = format!("{} is no longer a member of the group", cluster.name(node));
    step(StepPriority::RemoveLeftover, PlacementAction::DropReplica { shard, node }, reason)
}
