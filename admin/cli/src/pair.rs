//! The primary and the standby of a cluster with two storage nodes.

use std::{
    thread,
    time::{Duration, Instant},
};

use mailrook_admin_api::{
    AdminRequest, ClusterStatus, Finding, FindingKind, PairStatus, RaftGroupStatus,
};

use crate::{CliError, Context};

/// Time for which `cluster set --primary` waits for the switch-over.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(120);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until the node `name` is the primary, and needs no other node.
pub(crate) fn wait_for_primary(context: &Context, name: &str) -> Result<(), CliError> {
    let is_named = |node: &str| mailrook_types::refers_to_node(name, node);
    let is_reached = |cluster: &ClusterStatus| {
        let primary = cluster.pair.as_ref().map(|pair| pair.primary.as_str());
        primary.is_some_and(|primary| is_named(primary) && leads_all(cluster, primary))
    };
    let deadline = Instant::now() + SWITCH_TIMEOUT;
    while Instant::now() < deadline {
        match context.send(AdminRequest::status()).map(|status| status.cluster) {
            Ok(Some(cluster)) if is_reached(&cluster) => return Ok(()),
            Ok(_) | Err(CliError::Unreachable(_)) => thread::sleep(POLL_INTERVAL),
            Err(error) => return Err(error),
        }
    }
    Err(CliError::Unreachable(format!(
        "{name} does not lead every group yet, and the switch-over goes on: do not stop the other \
         node until `mailrook status` shows it as the standby"
    )))
}

/// Describes both roles. A takeover is offered only while it would lose nothing.
pub(crate) fn describe(cluster: &ClusterStatus, pair: &PairStatus, problems: &[Finding]) -> String {
    let PairStatus { primary, standby, lag } = pair;
    let Some(standby) = standby else { return format!("Primary: {primary}\nStandby: none") };
    let state = if !cluster.stores().any(|node| node.name == *standby && node.reachable) {
        "(not connected)".to_owned()
    } else if !leads_all(cluster, primary) {
        return format!(
            "Primary-to-be: {primary} does not lead every group yet. Do not stop {standby}."
        );
    } else if problems.iter().any(|problem| problem.kind == Some(FindingKind::PrimaryAlone)) {
        "(has not caught up)".to_owned()
    } else {
        format!(
            "(lag in Raft log entries: {lag}). To take over, run there: mailrook recover --lost \
             {primary}"
        )
    };
    format!("Primary: {primary}\nStandby: {standby} {state}")
}

fn leads_all(cluster: &ClusterStatus, name: &str) -> bool {
    let is_led = |group: &RaftGroupStatus| {
        !group.changing && group.leader.as_deref() == Some(name) && group.voters == [name]
    };
    cluster.groups.iter().all(is_led)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn takeover_is_offered_only_by_a_settled_pair() {
        let alone = json!([{"severity": "warning", "check": "node", "about": "n1",
                            "found": "Any wording.", "kind": "primary-alone"}]);
        let later = json!([{"severity": "warning", "check": "node", "about": "n1",
                            "found": "Any wording.", "kind": "of-a-later-release"}]);
        for (voters, reachable, problems, expected) in [
            (json!(["n1"]), true, later, "recover --lost n1"),
            (json!(["n1"]), true, alone, "n2 (has not caught up)"),
            (json!(["n1", "n2"]), true, json!([]), "Do not stop n2"),
            (json!(["n1"]), false, json!([]), "n2 (not connected)"),
        ] {
            let problems: Vec<Finding> = serde_json::from_value(problems).unwrap();
            let cluster = json!({
                "copies": 3, "heal_after_ms": 1, "feature_level": 16, "healing": [], "losing": [],
                "under_replicated": [],
                "groups": [{"shard": 0, "leader": "n1", "term": 1, "voters": voters, "learners": [],
                            "changing": false, "last_index": 1}],
                "nodes": [{"id": 2, "name": "n2", "address": "", "zone": "", "state": "active",
                           "reachable": reachable, "disk_full": false, "copies": 1, "leads": 0, "lag": 0}],
            });
            let pair = PairStatus { primary: "n1".into(), standby: Some("n2".into()), lag: 0 };
            let said = describe(&serde_json::from_value(cluster).unwrap(), &pair, &problems);
            assert!(said.contains(expected), "{said}");
        }
    }
}
