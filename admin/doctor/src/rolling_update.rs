//! Checks that pace a rolling update. Both read the loss forecast.

use mailrook_admin_api::{ClusterStatus, RaftGroupStatus, list_shards};
use mailrook_types::ShardId;

use super::loss_forecast::REDUNDANT_REPLICAS_MIN;

/// Checks that any one running node can stop without an outage. `None` is a standalone server.
///
/// # Errors
/// Returns the first obstacle.
pub fn check_safe_to_stop(cluster: Option<&ClusterStatus>) -> Result<(), String> {
    let Some(cluster) = cluster.filter(|cluster| is_redundant(cluster)) else {
        return Err(
            "stopping a node without an outage requires three nodes and three replicas".to_owned()
        );
    };
    // The forecast omits groups that have stopped already, or that have two sets of voters.
    check_groups(cluster, "waiting for a leader of", |group| group.leader.is_none())?;
    check_groups(cluster, "waiting for a membership change of", |group| group.changing)?;
    for impact in &cluster.losing {
        for (shards, loss) in [
            (&impact.without_quorum, "lose the quorum of"),
            (&impact.without_copy, "leave no usable replica of"),
            (&impact.without_room, "leave too little disk space for"),
        ] {
            let obstacle = format!("stopping {} would {loss}", impact.node);
            check_groups(cluster, &obstacle, |group| shards.contains(&group.shard))?;
        }
    }
    Ok(())
}

/// Checks that no group lacks redundancy because the node `id` has yet to catch up or get its vote.
/// Faults of other nodes do not count, so that a node can restart while another one is down.
///
/// # Errors
/// Names the groups that wait for the node.
pub fn check_synced(cluster: &ClusterStatus, id: u64) -> Result<(), String> {
    let own = cluster.stores().find(|node| node.id == id && node.state == "active");
    let Some(own) = own.filter(|_| is_redundant(cluster)) else {
        return Ok(());
    };
    check_groups(cluster, "catching up with", |group| waits_for(cluster, group, &own.name))
}

fn waits_for(cluster: &ClusterStatus, group: &RaftGroupStatus, own: &str) -> bool {
    let is_member = group.voters.iter().chain(&group.learners).any(|name| name == own);
    if group.leader.is_none() || group.changing {
        return is_member;
    }
    let impacts =
        cluster.losing.iter().filter(|impact| impact.without_quorum.contains(&group.shard));
    let critical: Vec<&str> = impacts.map(|impact| impact.node.as_str()).collect();
    // A node without which the quorum would be lost is already doing its part.
    if critical.is_empty() || critical.contains(&own) {
        return false;
    }
    let voters = cluster.stores().filter(|node| group.voters.contains(&node.name));
    is_member || voters.count() < REDUNDANT_REPLICAS_MIN
}

fn is_redundant(cluster: &ClusterStatus) -> bool {
    cluster.stores().count().min(usize::from(cluster.copies)) >= REDUNDANT_REPLICAS_MIN
}

fn check_groups(
    cluster: &ClusterStatus,
    obstacle: &str,
    is_affected: impl Fn(&RaftGroupStatus) -> bool,
) -> Result<(), String> {
    let affected = cluster.groups.iter().filter(|group| is_affected(group));
    let shards: Vec<ShardId> = affected.map(|group| ShardId(group.shard)).collect();
    match shards.is_empty() {
        true => Ok(()),
        false => Err(format!("{obstacle} {}", list_shards(&shards))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A cluster with one shard, whose quorum depends on each of the `critical` nodes.
    fn cluster(nodes: u64, voters: &[&str], critical: &[&str]) -> ClusterStatus {
        let node = |id: u64| {
            json!({"id": id, "name": format!("n{id}"), "address": "", "zone": "", "state": "active",
                   "reachable": true, "disk_full": false, "copies": 1, "leads": 0, "lag": 0})
        };
        let loss = |name: &&str| json!({"node": name, "without_quorum": [1], "without_copy": [], "elections": 0});
        let nodes = Vec::from_iter((1..=nodes).map(node));
        let losing = Vec::from_iter(critical.iter().map(loss));
        let group = json!({"shard": 1, "leader": "n1", "term": 1, "voters": voters, "learners": [],
                           "changing": false, "last_index": 1});
        let cluster = json!({"copies": 3, "heal_after_ms": 1, "feature_level": 14, "healing": [],
                             "under_replicated": [], "nodes": nodes, "groups": [group], "losing": losing});
        serde_json::from_value(cluster).unwrap()
    }

    fn unsynced(cluster: &ClusterStatus) -> Vec<u64> {
        let ids = cluster.nodes.iter().map(|node| node.id);
        ids.filter(|id| check_synced(cluster, *id).is_err()).collect()
    }

    const ALL: [&str; 3] = ["n1", "n2", "n3"];

    #[test]
    fn only_the_lagging_or_replaced_node_is_unsynced() {
        assert!(unsynced(&cluster(3, &ALL, &[])).is_empty());
        assert!(unsynced(&cluster(2, &["n1"], &["n1"])).is_empty());
        assert_eq!(unsynced(&cluster(5, &ALL, &["n1", "n2"])), [3]);
        let mut replaced = cluster(4, &ALL, &["n1", "n2"]);
        replaced.nodes[2].state = "removed".to_owned();
        assert_eq!(unsynced(&replaced), [4]);
        replaced.nodes[3].name = "n3".to_owned();
        assert_eq!(unsynced(&replaced), [4]);
    }

    #[test]
    fn stopping_is_safe_only_with_a_spare_voter() {
        let mut healthy = cluster(3, &ALL, &[]);
        assert_eq!(check_safe_to_stop(Some(&healthy)), Ok(()));
        assert_eq!(
            check_safe_to_stop(Some(&cluster(3, &ALL, &["n1", "n2"]))).unwrap_err(),
            "stopping n1 would lose the quorum of shard 1"
        );
        healthy.groups[0].leader = None;
        assert!(check_safe_to_stop(Some(&healthy)).is_err());
        assert!(check_safe_to_stop(None).is_err());
    }
}
