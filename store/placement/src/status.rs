//! Reports for the operator: missing replicas and stuck replicas.

use mailrook_types::{NodeId, ShardId};

use crate::{
    NodePlacementState, PlacementGroup, PlacementInput,
    cluster_index::{ClusterIndex, NodeAvailability},
    placement_input::quorum_size,
    plan::targets,
    target::{self, TargetPlacement, can_take_replica},
};

/// Nodes with a complete replica: voters that are not far behind, and learners that have caught up,
/// unless their replica is stopped.
pub(crate) fn up_to_date_replicas(group: &PlacementGroup) -> impl Iterator<Item = NodeId> {
    let voters = group.voters.iter().copied();
    let voters = voters.filter(|id| !group.lagging_voters.contains(id));
    let learners = group.learners.iter().filter(|learner| learner.caught_up);
    let all = voters.chain(learners.map(|learner| learner.node));
    all.filter(|id| !group.stopped_replicas.contains(id))
}

/// Group with fewer complete replicas than configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnderReplicatedGroup {
    /// Shard of the group.
    pub shard: ShardId,
    /// Complete replicas on reachable nodes that stay in the cluster.
    pub replicas_available: usize,
    /// Configured number of replicas.
    pub replicas_wanted: usize,
    /// Reason for the operator.
    pub reason: String,
}

/// Groups with fewer complete replicas than configured.
pub fn under_replicated_groups(input: &PlacementInput) -> Vec<UnderReplicatedGroup> {
    let cluster = ClusterIndex::new(input);
    let targets = targets(&cluster, &mut target::kept_replicas_per_node(&cluster));
    let want = cluster.replicas_wanted();
    let mut found = Vec::new();
    for (shard, group) in &cluster.groups {
        let good = up_to_date_replicas(group)
            .filter(|id| cluster.can_keep_replicas(*id) && cluster.is_reachable(*id));
        let have = good.count();
        if have < want {
            let why = shortage_reason(&cluster, group, targets.get(shard));
            found.push(UnderReplicatedGroup {
                shard: *shard,
                replicas_available: have,
                replicas_wanted: want,
                reason: why,
            });
        }
    }
    found
}

fn shortage_reason(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    target: Option<&TargetPlacement>,
) -> String {
    let Some(target) = target else {
        return if group.is_new() {
            "it is new".to_owned()
        } else {
            "nobody who has it can be reached".to_owned()
        };
    };
    if !cluster.has_quorum(&group.voters) {
        return format!(
            "too few of its voters can be reached ({} are needed)",
            quorum_size(group.voters.len())
        );
    }
    if !cluster.can_make_progress(group) {
        return "too few can be reached of those who voted or are to vote".to_owned();
    }
    let mut reasons: Vec<String> = Vec::new();
    if group.leader.is_none() {
        reasons.push("it has no leader".to_owned());
    }
    for id in &target.replica_nodes {
        reasons.extend(replica_problem(cluster, group, target, *id));
    }
    if target.replica_nodes.len() < cluster.replicas_wanted() {
        reasons.push(match target.replica_nodes.len() {
            1 => "only one node can have a copy".to_owned(),
            some => format!("only {some} nodes can have a copy"),
        });
    }
    reasons.join("; ")
}

/// Reason why the node's replica does not count yet.
fn replica_problem(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    target: &TargetPlacement,
    id: NodeId,
) -> Option<String> {
    let name = cluster.name(id);
    let away = cluster.node(id).and_then(|node| node.unreachable_for_ms);
    if away.is_some() {
        let mut others = cluster.nodes().map(|node| node.id);
        let has_other = others.any(|other| {
            !target.replica_nodes.contains(&other) && can_take_replica(cluster, group, other)
        });
        // The remaining time is not shown: only the controller knows since when the node is away, and any
        // node may answer this.
        return Some(match has_other {
            true => format!(
                "{name} cannot be reached, and is replaced when it has been away for {}",
                format_duration(cluster.input.heal_after_ms)
            ),
            false => format!("{name} cannot be reached, and no other node can take its copy"),
        });
    }
    if group.stopped_replicas.contains(&id) {
        return Some(format!("the replica on {name} is stopped or missing"));
    }
    if group.lagging_voters.contains(&id) {
        return Some(match cluster.is_full(id) {
            true => format!("{name} is behind, as its disk is full"),
            false => format!("{name} is behind"),
        });
    }
    match group.learner(id) {
        Some(learner) if !learner.caught_up => Some(format!("{name} is being filled")),
        None if !group.voters.contains(&id) => Some(format!("{name} gets a copy next")),
        _ => None,
    }
}

/// Duration in minutes if it is a whole number of them, else in seconds.
fn format_duration(ms: u64) -> String {
    match ms / 1000 {
        s if s > 0 && s.is_multiple_of(60) => format!("{} min", s / 60),
        s => format!("{s} s"),
    }
}

/// Replica that should leave its node and has no other place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StuckReplica {
    /// Shard of the group.
    pub shard: ShardId,
    /// Node that holds the replica.
    pub node: NodeId,
    /// Reason for the operator.
    pub reason: String,
}

/// Replicas that cannot leave their nodes. A draining node waits for them.
pub fn stuck_replicas(input: &PlacementInput) -> Vec<StuckReplica> {
    let cluster = ClusterIndex::new(input);
    let targets = targets(&cluster, &mut target::kept_replicas_per_node(&cluster));
    let mut found = Vec::new();
    for (shard, target) in &targets {
        let group = cluster.groups.get(shard);
        let Some(group) = group.filter(|group| cluster.can_make_progress(group)) else {
            continue;
        };
        let is_held_up = cluster.would_stop_writes(group, &target.voters);
        let voters = if is_held_up {
            &group.voters
        } else {
            &target.voters
        };
        let stay =
            |id: &&NodeId| !target.replica_nodes.contains(id) && !cluster.can_keep_replicas(**id);
        found.extend(voters.iter().filter(stay).map(|node| StuckReplica {
            shard: *shard,
            node: *node,
            reason: stuck_reason(&cluster, *node),
        }));
    }
    found
}

fn stuck_reason(cluster: &ClusterIndex<'_>, node: NodeId) -> String {
    let name = cluster.name(node);
    let state = match cluster.availability(node) {
        NodeAvailability::Lost => "is gone",
        _ if cluster
            .node(node)
            .is_some_and(|node| node.state == NodePlacementState::Draining) =>
        {
            "is being drained"
        }
        _ => "is to give it up",
    };
    format!("{name} {state}, and no other node can take its copy: add a node, or make room on one")
}
