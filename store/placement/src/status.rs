//! Status for the operator: under-replicated groups and stuck replicas.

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
    /// Number of complete replicas on reachable nodes that are staying in the cluster.
    pub replicas_available: usize,
    /// Configured number of replicas.
    pub replicas_wanted: usize,
    /// Human-readable reason.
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
            "the group has not been created yet".to_owned()
        } else {
            "no replica is reachable".to_owned()
        };
    };
    if !cluster.has_quorum(&group.voters) {
        return format!(
            "quorum is lost ({} voters must be reachable)",
            quorum_size(group.voters.len())
        );
    }
    if !cluster.can_make_progress(group) {
        return "a membership change is in progress, and the old or new voters have no quorum"
            .to_owned();
    }
    let mut reasons: Vec<String> = Vec::new();
    if group.leader.is_none() {
        reasons.push("the group has no leader".to_owned());
    }
    for id in &target.replica_nodes {
        reasons.extend(replica_problem(cluster, group, target, *id));
    }
    if target.replica_nodes.len() < cluster.replicas_wanted() {
        reasons.push(match target.replica_nodes.len() {
            1 => "only one node can hold a replica".to_owned(),
            some => format!("only {some} nodes can hold a replica"),
        });
    }
    reasons.join("; ")
}

/// Explains why the node's replica does not count as available.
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
        // Do not show the remaining time: only the controller knows when the node became
        // unreachable, and any node may serve this request.
        return Some(match has_other {
            true => format!(
                "{name} is unreachable, and will be replaced after {} of downtime",
                format_duration(cluster.input.heal_after_ms)
            ),
            false => format!("{name} is unreachable, and no other node can take over its replica"),
        });
    }
    if group.stopped_replicas.contains(&id) {
        return Some(format!("the replica on {name} is stopped or missing"));
    }
    if group.lagging_voters.contains(&id) {
        return Some(match cluster.is_full(id) {
            true => format!("{name} is lagging because its disk is full"),
            false => format!("{name} is lagging"),
        });
    }
    match group.learner(id) {
        Some(learner) if !learner.caught_up => Some(format!("{name} is catching up")),
        None if !group.voters.contains(&id) => Some(format!("{name} will receive a replica next")),
        _ => None,
    }
}

/// Formats a duration in minutes if it is a whole number of minutes, and otherwise in seconds.
fn format_duration(ms: u64) -> String {
    match ms / 1000 {
        s if s > 0 && s.is_multiple_of(60) => format!("{} min", s / 60),
        s => format!("{s} s"),
    }
}

/// A replica that should leave its node, but that no other node can take over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StuckReplica {
    /// Shard of the group.
    pub shard: ShardId,
    /// Node that holds the replica.
    pub node: NodeId,
    /// Human-readable reason.
    pub reason: String,
}

/// Returns the replicas that cannot be moved off their nodes. They block a drain from completing.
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
            reason: stuck_reason(&cluster, *node, is_held_up),
        }));
    }
    found
}

fn stuck_reason(cluster: &ClusterIndex<'_>, node: NodeId, would_stop_writes: bool) -> String {
    let name = cluster.name(node);
    let is_drained =
        (cluster.node(node)).is_some_and(|node| node.state == NodePlacementState::Draining);
    let state = match cluster.availability(node) {
        NodeAvailability::Lost => "is lost",
        NodeAvailability::Removed => "was removed",
        _ if is_drained => "is being drained",
        _ => "is a witness and cannot hold the only replica",
    };
    let obstacle = match would_stop_writes {
        true => {
            "but writes would stop without it, as other replicas are on a full disk, stopped or catching up: fix those first"
        }
        false => "and no other node can take over its replica: add a node, or make room on one",
    };
    format!("{name} {state}, {obstacle}")
}
