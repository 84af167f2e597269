//! Checks of the requests that concern a cluster's primary.

use mailrook_admin_api::ClusterStatus;
use mailrook_recovery_state::Fork;
use mailrook_store_api::{AccountDirectory, meta::NodeRecord};
use mailrook_types::NodeId;

use super::{node_name::find_node, request_handler::AdminError};

/// Checks a change of the primary or of the number of replicas. Returns the new value of the setting
/// if `name` is given, which is empty to end the mode.
pub(super) fn check_change(
    now: &ClusterStatus,
    name: Option<&str>,
    copies: Option<u8>,
) -> Result<Option<Option<NodeId>>, AdminError> {
    let name = match name {
        None if now.pair.is_some() && copies == Some(1) => {
            let text = "the standby holds the second replica: add --primary none to give it up";
            return Err(AdminError::Refused(text.to_owned()));
        }
        None => return Ok(None),
        Some("") => return Ok(Some(None)),
        Some(name) => name,
    };
    if let Some(obstacle) = now.pair_obstacle(copies.unwrap_or(now.copies)) {
        return Err(AdminError::Refused(obstacle));
    }
    let node = find_node(now.stores(), |node| &node.name, name)?;
    if let Some(name) = now.stores().find(|node| node.state == "draining").map(|node| &node.name) {
        let text = format!("{name} is being drained: first run `mailrook node undrain {name}`");
        return Err(AdminError::Refused(text));
    }
    // A standby that missed the start of the mode would not know it at a failover.
    let is_needed = |id| id == node.id || now.pair.is_none();
    if let Some(down) = now.stores().find(|node| !node.reachable && is_needed(node.id)) {
        let text = format!("{} cannot be reached: start it, and try again", down.name);
        return Err(AdminError::Refused(text));
    }
    Ok(Some(Some(NodeId(node.id))))
}

/// Refuses to move the replicas off the primary, whose votes would then be on the standby.
pub(super) fn check_drain(now: &ClusterStatus, name: &str) -> Result<(), AdminError> {
    let pair = now.pair.as_ref().filter(|pair| pair.primary == name);
    match pair.and_then(|pair| pair.standby.as_ref()) {
        Some(standby) => Err(AdminError::Refused(format!(
            "{name} is the primary: first switch over with `mailrook cluster set --primary {standby}`"
        ))),
        None => Ok(()),
    }
}

/// Refuses to remove a node whose history is not merged yet.
///
/// # Errors
/// Returns the refusal, or fails if the directory is unavailable.
pub async fn check_merged(
    directory: &dyn AccountDirectory,
    node: &NodeRecord,
) -> Result<(), AdminError> {
    if !Fork::unmerged_nodes(directory).await?.contains(&node.id) {
        return Ok(());
    }
    Err(AdminError::Refused(format!(
        "{name} has mail that is not merged yet: let it run until `mailrook \
         status` shows that it has caught up. `mailrook node replace {name} --force` gives that \
         mail up",
        name = node.name
    )))
}

#[cfg(test)]
mod tests {
    use mailrook_admin_api::PairStatus;
    use serde_json::json;

    use super::*;

    fn cluster(nodes: u64) -> ClusterStatus {
        let node = |id: u64| {
            json!({"id": id, "name": format!("n{id}"), "address": "", "zone": "", "state": "active",
                   "reachable": true, "disk_full": false, "copies": 1, "leads": 0, "lag": 0})
        };
        let cluster = json!({
            "copies": 3, "heal_after_ms": 1, "feature_level": 16, "healing": [], "losing": [],
            "under_replicated": [], "groups": [], "nodes": Vec::from_iter((1..=nodes).map(node)),
        });
        serde_json::from_value(cluster).unwrap()
    }

    #[test]
    fn primary_needs_two_fit_storage_nodes() {
        type Change = fn(&mut ClusterStatus);
        let refusals: [(Change, &str); 7] = [
            (|now| *now = cluster(3), "has 3"),
            (|now| now.nodes[0].state = "removed".to_owned(), "has 1"),
            (|now| now.copies = 1, "--replicas 3"),
            (|now| now.nodes[0].witness = true, "n1 is a witness"),
            (|now| now.nodes[0].state = "draining".to_owned(), "undrain n1"),
            (|now| now.nodes[1].reachable = false, "n2 cannot be reached"),
            (|now| now.nodes[0].reachable = false, "n1 cannot be reached"),
        ];
        for (change, expected) in refusals {
            let mut now = cluster(2);
            change(&mut now);
            let said = check_change(&now, Some("n2"), None).unwrap_err().to_string();
            assert!(said.contains(expected), "{said}");
        }
        let mut now = cluster(3);
        (now.copies, now.nodes[2].front) = (1, Some(Vec::new()));
        assert_eq!(check_change(&now, Some("N2"), Some(3)).unwrap(), Some(Some(NodeId(2))));
    }

    #[test]
    fn neither_node_loses_its_replicas_unnoticed() {
        let mut now = cluster(2);
        now.pair = Some(PairStatus { primary: "n1".into(), standby: Some("n2".into()), lag: 0 });
        assert!(check_change(&now, None, Some(1)).is_err());
        assert_eq!(check_change(&now, Some(""), Some(1)).unwrap(), Some(None));
        assert!(check_drain(&now, "n1").is_err() && check_drain(&now, "n2").is_ok());
    }
}
