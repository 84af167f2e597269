//! Reasons why the cluster refuses an administrator's command.

use std::time::Duration;

use mailrook_admin_host::AdminError;
use mailrook_control::ClusterState;
use mailrook_placement::groups_unwritable_without;
use mailrook_store_api::meta::NodeRecord;
use mailrook_types::{NodeId, ShardId};

/// Explains why the feature level cannot be raised.
pub fn nothing_to_raise(level: u32, nodes: &[NodeRecord]) -> AdminError {
    let members = nodes.iter().filter(|node| node.is_member());
    let highest = members.clone().map(|node| node.levels.highest).max();
    if highest.is_none_or(|highest| highest <= level) {
        let text =
            format!("the feature level is already {level}, the highest that this version supports");
        return AdminError::Refused(text);
    }
    let behind = members.filter(|node| node.levels.highest <= level);
    let behind: Vec<&str> = behind.map(|node| node.name.as_str()).collect();
    let text = format!(
        "the version on {} supports no feature level above {level}: install the newer version there first",
        behind.join(", ")
    );
    AdminError::Refused(text)
}

/// Checks that a node may be replaced as permanently lost. `reached_by` names a node that can reach
/// the lost node, if the local node cannot.
///
/// # Errors
/// Returns a refusal with advice.
pub fn check_replaceable(
    view: &ClusterState,
    record: &NodeRecord,
    reached_by: Option<String>,
    force: bool,
) -> Result<(), AdminError> {
    let name = &record.name;
    if view.reports.contains_key(&record.id) && !force {
        let text = format!(
            "{name} is reachable: use `mailrook node drain {name}` to move its replicas without \
             loss; `replace` is for permanently lost nodes (--force overrides this check)"
        );
        return Err(AdminError::Refused(text));
    }
    if let Some(by) = reached_by.filter(|_| !force) {
        let text = format!(
            "{name} is running, and {by} can reach it: fix the network problem that `mailrook \
             status` reports (--force overrides this check)"
        );
        return Err(AdminError::Refused(text));
    }
    let lost = groups_without_quorum(view, record.id);
    if !lost.is_empty() {
        let text = format!(
            "without {name} there is no quorum for {}: bring another node with their replicas \
             back online first, or see `mailrook recover --help`",
            mailrook_admin_api::list_shards(&lost)
        );
        return Err(AdminError::Refused(text));
    }
    let unwritable =
        groups_unwritable_without(&view.to_planner_view(|_| Duration::ZERO), record.id);
    if !unwritable.is_empty() && !force {
        let text = format!(
            "without {name} too few replicas of {} can write, because the others are on a full \
             disk, degraded, damaged, stopped or catching up: see `mailrook status` and fix that \
             first, or add --force",
            mailrook_admin_api::list_shards(&unwritable)
        );
        return Err(AdminError::Refused(text));
    }
    Ok(())
}

/// Returns the Raft groups that would have no quorum without `node`, or already have none.
pub fn groups_without_quorum(view: &ClusterState, node: NodeId) -> Vec<ShardId> {
    let stuck = view.groups.iter().filter(|group| {
        let Some(status) = &group.status else {
            return (group.record.as_ref()).is_some_and(|record| record.replicas.contains(&node));
        };
        let voters = status.voters.iter().map(|id| NodeId(*id));
        let left = voters.filter(|id| *id != node && view.reports.contains_key(id));
        left.count() <= status.voters.len() / 2
    });
    stuck.map(|group| group.shard).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use mailrook_cluster::{GroupStatus, RaftRole, ReplicationProgress};
    use mailrook_control::{FEATURE_LEVELS, NodeReport};
    use mailrook_store_api::meta::{ClusterSettings, NodeState};
    use mailrook_types::Timestamp;

    use super::*;

    /// One shard with three voters, led by n1; `reporting` lists the live ones. n3 is replaced.
    pub(crate) fn cluster(reporting: &[u64]) -> ClusterState {
        let record = |id| NodeRecord {
            id: NodeId(id),
            name: format!("n{id}"),
            address: String::new(),
            zone: String::new(),
            state: NodeState::Active,
            joined: Timestamp(0),
            levels: FEATURE_LEVELS,
        };
        let report = |id: &u64| {
            let status = GroupStatus {
                shard: ShardId(1),
                role: if *id == 1 { RaftRole::Leader } else { RaftRole::Follower },
                leader: Some(1),
                term: 1,
                led_for_ms: None,
                voters: vec![1, 2, 3],
                learners: Vec::new(),
                changing: false,
                progress: [1, 2, 3]
                    .map(|node| ReplicationProgress { node, matched_index: 1 })
                    .to_vec(),
                last_index: 1,
                committed_index: 1,
                applied_index: 1,
                flushed_index: 0,
                purged_index: 0,
                log_time_ms: 0,
                in_flight_bytes: 0,
            };
            let report = NodeReport {
                disk_full: false,
                disk_free_bytes: 1 << 40,
                disk_usage: None,
                groups: vec![status],
                health: None,
                repairs: Vec::new(),
            };
            (NodeId(*id), report)
        };
        let (nodes, reports) =
            ((1..=3).map(record).collect(), reporting.iter().map(report).collect());
        ClusterState::new(
            ClusterSettings::default(),
            nodes,
            reports,
            Vec::new(),
            [ShardId(1)].into(),
        )
    }

    fn refusal(view: &ClusterState, reached_by: Option<&str>, force: bool) -> Option<String> {
        let checked = check_replaceable(view, &view.nodes[2], reached_by.map(str::to_owned), force);
        checked.err().map(|error| error.to_string())
    }

    #[test]
    fn only_a_lost_node_is_replaced_without_force() {
        assert_eq!(refusal(&cluster(&[1, 2]), None, false), None);
        let mut full = cluster(&[1, 2]);
        full.reports.get_mut(&NodeId(2)).unwrap().disk_full = true;
        for (view, reached_by, expected) in [
            (cluster(&[1, 2, 3]), None, "n3 is reachable"),
            (cluster(&[1, 2]), Some("n2"), "n3 is running, and n2 can reach it"),
            (full, None, "can write"),
        ] {
            let text = refusal(&view, reached_by, false).unwrap();
            assert!(text.contains(expected), "{text}");
            assert_eq!(refusal(&view, reached_by, true), None);
        }
    }

    #[test]
    fn force_does_not_give_up_a_quorum() {
        let text = refusal(&cluster(&[1, 3]), None, true).unwrap();
        assert!(text.contains("mailrook recover"), "{text}");
    }
}
