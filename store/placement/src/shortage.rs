//! Explains why a group has too few replicas, and what the operator can do about it.
//!
//! Advice promises an automatic repair only if the group has a quorum and a node for the replica.

use mailrook_types::{NodeId, ReplicaCapabilities};

use crate::{
    PlacementGroup,
    cluster_index::ClusterIndex,
    disk_space::{BytesByNode, REBUILD_PERCENT},
    placement_input::{NodePlacementState, quorum_size},
    target::{TargetPlacement, can_take_replica},
};

/// Advice for a replica that is being built or is catching up.
const IN_PROGRESS: &str = "Replicas catch up automatically: `mailrook status` shows the progress.";

/// Advice for failed tables that no current replica can replace.
const NO_SOURCE: &str =
    "No intact replica is available. If none returns, run `mailrook recover --key backup.key`.";

/// Cause and remedy of missing replicas.
pub(crate) struct Shortage {
    pub(crate) reason: String,
    pub(crate) advice: String,
}

fn shortage(reason: impl Into<String>, advice: impl Into<String>) -> Shortage {
    let (reason, advice) = (reason.into(), advice.into());
    Shortage { reason, advice }
}

/// Diagnoses a group. It has no `target` if no replica has reported its voters.
pub(crate) fn diagnose(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    target: Option<&TargetPlacement>,
) -> Shortage {
    if group.is_new() {
        return shortage(
            "the group has not been created yet",
            "If this persists, no healthy node has room for it: add a node.",
        );
    }
    let is_running = |id: &&NodeId| cluster.capabilities(group, **id).can_vote();
    let has_quorum =
        group.voters.iter().filter(is_running).count() >= quorum_size(group.voters.len());
    let Some(target) = target.filter(|_| has_quorum) else {
        return lost_quorum(cluster, group);
    };
    if !cluster.can_make_progress(group) {
        return shortage(
            "a membership change is in progress, and the old or new voters have no quorum",
            "Start the nodes that are down.",
        );
    }
    let mut all: Vec<Shortage> = (target.replica_nodes.iter())
        .filter_map(|id| replica_shortage(cluster, group, target, *id))
        .collect();
    let is_short = target.replica_nodes.len() < cluster.replicas_wanted();
    let mut too_small = Vec::from_iter(cluster.nodes().map(|node| node.id).filter(|_| is_short));
    too_small.retain(|id| {
        let rank = cluster.space.rebuild_rank(group.shard, *id, &BytesByNode::new());
        cluster.is_eligible(*id) && !target.includes(*id) && rank.is_none()
    });
    if !too_small.is_empty() {
        let names = names(cluster, &too_small);
        all.push(shortage(
            format!("another replica would fill {names} beyond {REBUILD_PERCENT} %"),
            format!(
                "Enlarge the disk of {names}, or free up space there, for example by moving \
                 store/quarantine to another disk."
            ),
        ));
    } else if is_short {
        // A third node would end the mode.
        let mut members = cluster.nodes().filter(|node| node.state != NodePlacementState::Removed);
        let standby = cluster.primary().and_then(|id| members.find(|node| node.id != id));
        all.push(shortage(
            match target.replica_nodes.len() {
                1 => "only one node can hold a replica".to_owned(),
                some => format!("only {some} nodes can hold a replica"),
            },
            match standby.map(|node| cluster.name(node.id)) {
                Some(name) => format!(
                    "{name} catches up as the standby while it runs. If it is lost for \
                     good, run `mailrook node replace {name}`."
                ),
                None => "Add a node with `mailrook node token`, or return a drained, full or failed one to service.".to_owned(),
            },
        ));
    }
    let reasons: Vec<&str> = all.iter().map(|one| one.reason.as_str()).collect();
    let mut advice: Vec<&str> = all.iter().map(|one| one.advice.as_str()).collect();
    advice.dedup();
    // A membership change has to commit, which a degraded voter may prevent.
    let running = group.voters.iter().filter(is_running);
    if running.filter(|id| !cluster.is_degraded(**id)).count() < quorum_size(group.voters.len()) {
        advice =
            vec!["The quorum depends on a degraded node: stop no node, and repair those named."];
    }
    shortage(reasons.join("; "), advice.join(" "))
}

/// Diagnoses a group in which fewer than a majority of the voters are running.
fn lost_quorum(cluster: &ClusterIndex<'_>, group: &PlacementGroup) -> Shortage {
    let names = |ids: &[NodeId]| names(cluster, ids);
    let mut down = group.possible_hosts();
    down.retain(|id| !cluster.is_reachable(*id));
    let mut reason = "quorum is lost".to_owned();
    let mut advice = "No replica can be rebuilt without a quorum.".to_owned();
    if !down.is_empty() {
        reason += &format!("; unreachable: {}", names(&down));
        advice += &format!(" Start {}.", names(&down));
    }
    if !group.stopped_replicas.is_empty() {
        let stopped = names(&group.stopped_replicas);
        reason += &format!("; stopped or missing on {stopped}");
        advice += &format!(" Check the disk and restart Mailrook on {stopped}.");
    }
    advice += &match down.is_empty() {
        true => " If that does not help, run `mailrook recover --key backup.key`.".to_owned(),
        false => format!(
            " If they are lost for good, switch them off and run `mailrook recover --lost {} --key \
             backup.key`.",
            names(&down).replace(", ", ",")
        ),
    };
    shortage(reason, advice)
}

/// Explains why the node's replica does not count as available.
fn replica_shortage(
    cluster: &ClusterIndex<'_>,
    group: &PlacementGroup,
    target: &TargetPlacement,
    id: NodeId,
) -> Option<Shortage> {
    let name = cluster.name(id);
    let has_spare_node = || {
        let mut others = cluster.nodes().filter(|other| !target.replica_nodes.contains(&other.id));
        others.any(|other| can_take_replica(cluster, group, other.id))
    };
    let make_room = || format!("Free up disk space on {name}.");
    if !cluster.is_reachable(id) {
        return Some(unreachable_node(cluster, &name, has_spare_node()));
    }
    if let Some(cause) = cluster.node(id).and_then(|node| node.degraded.as_ref()) {
        let spare = if has_spare_node() { "" } else { "add a node and " };
        return Some(shortage(
            format!("{name} is degraded ({cause})"),
            format!(
                "Repair {name}, or {spare}move its replicas with `mailrook node drain {name}`."
            ),
        ));
    }
    if group.stopped_replicas.contains(&id) {
        return Some(shortage(
            format!("the replica on {name} is stopped or missing"),
            match cluster.is_full(id) && !has_spare_node() {
                true => make_room(),
                false => format!("The replica is rebuilt automatically. Check the disk of {name}."),
            },
        ));
    }
    let has_failed = |id: NodeId| cluster.capabilities(group, id).has_failed_tables();
    let sources = cluster.current_replicas(group, ReplicaCapabilities::can_supply_tables);
    if has_failed(id) {
        let sources = names(cluster, &sources);
        return Some(shortage(
            format!("the tables on {name} have failed"),
            match sources.is_empty() {
                true => NO_SOURCE.to_owned(),
                false => format!("Keep {sources} running as the source for the repair."),
            },
        ));
    }
    if sources.is_empty() && !group.voters.contains(&id) && group.members().any(has_failed) {
        return Some(shortage(format!("{name} has no intact replica to copy"), NO_SOURCE));
    }
    let state = match group.learner(id) {
        Some(learner) if !learner.caught_up => "is catching up",
        None if !group.voters.contains(&id) => "will receive a replica next",
        None if group.lagging_voters.contains(&id) => "is lagging",
        _ => return None,
    };
    Some(match cluster.is_full(id) {
        true => shortage(format!("{name} is lagging because its disk is full"), make_room()),
        false => shortage(format!("{name} {state}"), IN_PROGRESS),
    })
}

fn unreachable_node(cluster: &ClusterIndex<'_>, name: &str, has_spare_node: bool) -> Shortage {
    // Do not show the remaining time: only the controller knows when the node became unreachable,
    // and any node may serve this request.
    let delay = format_duration(cluster.input.heal_after_ms);
    match has_spare_node {
        true => shortage(
            format!("{name} is unreachable, and will be replaced after {delay} of downtime"),
            format!("Bring {name} back. If it stays down, its replicas are rebuilt automatically."),
        ),
        false => shortage(
            format!("{name} is unreachable, and no other node can take over its replica"),
            match cluster.primary() {
                Some(_) => format!("Bring {name} back, or run `mailrook node replace {name}`."),
                None => format!("Bring {name} back, or add a node with `mailrook node token`."),
            },
        ),
    }
}

fn names(cluster: &ClusterIndex<'_>, ids: &[NodeId]) -> String {
    let names: Vec<String> = ids.iter().map(|id| cluster.name(*id)).collect();
    names.join(", ")
}

/// Formats a duration in minutes if it is a whole number of minutes, and otherwise in seconds.
fn format_duration(ms: u64) -> String {
    match ms / 1000 {
        s if s > 0 && s.is_multiple_of(60) => format!("{} min", s / 60),
        s => format!("{s} s"),
    }
}
