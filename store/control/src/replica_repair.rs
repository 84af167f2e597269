//! Removal of damaged and missing replicas from their groups.

use std::collections::BTreeSet;

use mailrook_cluster::RaftRole;
use mailrook_placement::PlacementAction;
use mailrook_types::{NodeId, ShardId};

use crate::cluster_state::{ClusterState, ReportedGroup};

/// Stopped replicas, with the cause.
pub(crate) fn stopped_replicas(
    view: &ClusterState,
) -> impl Iterator<Item = (ShardId, NodeId, String)> {
    let copies = view.reports.iter();
    let copies = copies.flat_map(|(id, report)| report.groups.iter().map(|copy| (*id, copy)));
    copies.filter_map(|(id, copy)| match &copy.role {
        RaftRole::Stopped { cause } => Some((copy.shard, id, cause.clone())),
        _ => None,
    })
}

/// Returns the group members that have no replica, because it was lost while being created or
/// dropped.
pub(crate) fn missing_replicas(view: &ClusterState) -> BTreeSet<(ShardId, NodeId)> {
    let led = view.groups.iter().filter(|group| group.leader.is_some());
    let members = led.filter_map(|group| Some((group.shard, group.status.as_ref()?)));
    let members = members.flat_map(|(shard, status)| {
        let members = status.voters.iter().chain(&status.learners);
        members.map(move |member| (shard, NodeId(*member)))
    });
    members.filter(|(shard, node)| lacks_replica(view, *shard, *node)).collect()
}

/// Returns the groups that have an initial placement record but no replica, because the controller
/// stopped before creating them.
pub(crate) fn uncreated_groups(view: &ClusterState) -> Vec<(ShardId, NodeId)> {
    let unknown = view.groups.iter().filter(|group| group.status.is_none());
    // A shard with accounts has existed, and must not come back empty.
    let unknown = unknown.filter(|group| !view.shards_with_accounts.contains(&group.shard));
    let placed = unknown.filter_map(|group| {
        let record = group.record.as_ref().filter(|record| record.epoch == 1)?;
        match record.replicas.as_slice() {
            [only] => Some((group.shard, *only)),
            _ => None,
        }
    });
    placed.filter(|(shard, node)| lacks_replica(view, *shard, *node)).collect()
}

/// True if the node's report does not include a replica of this group.
fn lacks_replica(view: &ClusterState, shard: ShardId, node: NodeId) -> bool {
    let report = view.reports.get(&node);
    report.is_some_and(|report| report.groups.iter().all(|copy| copy.shard != shard))
}

/// Returns the next step for removing a replica, if the group does not depend on it. The last step
/// drops the replica from its node, after which the planner adds a new one.
pub(crate) fn next_removal_step(group: &ReportedGroup, node: NodeId) -> Option<PlacementAction> {
    let shard = group.shard;
    let leader = group.leader.filter(|leader| *leader != node)?;
    let status = group.status.as_ref().filter(|status| !status.changing)?;
    if status.learners.contains(&node.0) {
        return Some(PlacementAction::RemoveLearner { shard, node });
    }
    let voters = status.voters.iter().copied().map(NodeId);
    let voters: Vec<NodeId> = voters.filter(|voter| *voter != node).collect();
    if !voters.contains(&leader) {
        return None;
    }
    // The damaged replica counts towards the quorum size for this change, so committing it proves
    // that the group has a quorum without that replica.
    Some(match voters.len() < status.voters.len() {
        true => PlacementAction::ChangeVoters { shard, voters },
        false => PlacementAction::DropReplica { shard, node },
    })
}

#[cfg(test)]
mod tests {
    use mailrook_cluster::{GroupStatus, RaftRole};
    use mailrook_types::ShardId;

    use super::*;

    fn group(leader: Option<u64>, voters: &[u64], learners: &[u64]) -> ReportedGroup {
        let status = GroupStatus {
            shard: ShardId(1),
            role: RaftRole::Leader,
            leader,
            term: 1,
            led_for_ms: None,
            voters: voters.to_vec(),
            learners: learners.to_vec(),
            changing: false,
            progress: Vec::new(),
            last_index: 1,
            committed_index: 1,
            applied_index: 1,
            flushed_index: 0,
            purged_index: 0,
            log_time_ms: 0,
            in_flight_bytes: 0,
        };
        ReportedGroup {
            shard: ShardId(1),
            leader: leader.map(NodeId),
            status: Some(status),
            record: None,
        }
    }

    #[test]
    fn a_damaged_replica_is_removed_step_by_step() {
        let three = group(Some(1), &[1, 2, 3], &[]);
        let (shard, node) = (ShardId(1), NodeId(3));
        let voters = vec![NodeId(1), NodeId(2)];
        let two = PlacementAction::ChangeVoters { shard, voters };
        assert_eq!(next_removal_step(&three, node), Some(two));
        let follows = group(Some(1), &[1, 2], &[3]);
        let out = PlacementAction::RemoveLearner { shard, node };
        assert_eq!(next_removal_step(&follows, node), Some(out));
        let has_left = group(Some(1), &[1, 2], &[]);
        let dropped = PlacementAction::DropReplica { shard, node };
        assert_eq!(next_removal_step(&has_left, node), Some(dropped));
        assert_eq!(next_removal_step(&group(None, &[1, 2], &[]), node), None);
        assert_eq!(next_removal_step(&three, NodeId(1)), None, "another must lead first");
        assert_eq!(next_removal_step(&group(None, &[1, 2, 3], &[]), NodeId(3)), None);
        let mut changing = three;
        changing.status.as_mut().unwrap().changing = true;
        assert_eq!(next_removal_step(&changing, NodeId(3)), None);
    }
}
