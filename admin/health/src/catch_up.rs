//! Status and problems of this node's replicas that are catching up.

use mailrook_admin_api::{Finding, ReplicaCatchUp, Severity, Subsystem, list_shards};
use mailrook_cluster::{CatchUpStatus, NodeStatus};
use mailrook_types::ShardId;

/// Number of consecutive failures that is reported as a problem. A leader restart causes one or
/// two.
const FAILURES_MIN: u32 = 3;

/// Returns the replicas that are catching up with their leaders on the node `name`.
pub fn catch_ups(name: &str, node: Option<&NodeStatus>) -> Vec<ReplicaCatchUp> {
    let named = |status: &CatchUpStatus| ReplicaCatchUp {
        node: name.to_owned(),
        shard: status.shard.0,
        percent: status.percent,
        received_bytes: status.received_bytes,
        remaining_seconds: status.remaining_seconds,
        failures: status.failures,
        last_error: status.last_error.clone(),
    };
    let statuses = node.iter().flat_map(|node| &node.catch_ups);
    statuses.map(named).collect()
}

/// Returns a finding if a replica has repeatedly failed to catch up with its leader. A full disk is
/// reported once, by itself.
pub fn failing_catch_up(catch_up: &ReplicaCatchUp, is_disk_full: bool) -> Option<Finding> {
    let ReplicaCatchUp { node, failures, .. } = catch_up;
    let error = catch_up.last_error.as_ref()?;
    (*failures >= FAILURES_MIN && !is_disk_full).then(|| {
        let shard = list_shards(&[ShardId(catch_up.shard)]);
        let found = format!(
            "The replica of {shard} on {node} has failed to catch up {failures} times in a row: {error}."
        );
        Finding::new(Severity::Warning, "node", node, found)
            .with_advice("The catch-up will be retried. Check the disks of this node and of the leader, and \
             the link between them. If mail arrives faster than it is transferred, raise \
             store.catch_up_rate_max or store.log_max, and restart the nodes one by one.")
            .in_subsystem(Subsystem::Replica)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn third_failure_in_a_row_is_a_problem() {
        let after = |failures, is_disk_full| {
            failing_catch_up(
                &ReplicaCatchUp {
                    node: "node3".to_owned(),
                    shard: 2,
                    percent: 40,
                    received_bytes: 1,
                    remaining_seconds: None,
                    failures,
                    last_error: Some("the connection broke".to_owned()),
                },
                is_disk_full,
            )
        };
        assert_eq!(after(2, false), None);
        assert_eq!(after(3, true), None);
        assert_eq!(
            after(3, false).unwrap().found,
            "The replica of shard 2 on node3 has failed to catch up 3 times in a row: the connection broke."
        );
    }
}
