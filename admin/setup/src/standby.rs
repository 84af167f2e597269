//! Offers to make a cluster's second node the standby of the first.

use mailrook_admin_api::{AdminClient, AdminRequest, ClusterStatus};

use crate::{Setup, questions};

impl Setup<'_> {
    /// Asks whether the node `own`, which has just joined, becomes a standby. Returns the name of the
    /// other node if the administrator can still make that one the primary.
    pub(crate) fn offer_standby(&self, client: &AdminClient, own: &str) -> Option<String> {
        let status = self.runtime.block_on(client.send(AdminRequest::status())).ok()?;
        let primary = possible_primary(&status.cluster?, own)?;
        let question = format!(
            "Unless a third node follows: make this node a standby that can take over from {primary}?"
        );
        if !self.can_ask || !questions::accepts_offer(&question) {
            return Some(primary);
        }
        let name = Some(primary.clone());
        let set = AdminRequest::cluster_set(None, None, None, false, None, name, None, None, false);
        let error = self.runtime.block_on(client.send(set)).err()?;
        self.output.warn(&format!("cannot make {primary} the primary: {error}"));
        Some(primary)
    }
}

fn possible_primary(cluster: &ClusterStatus, own: &str) -> Option<String> {
    let is_possible = cluster.pair.is_none() && cluster.pair_obstacle(cluster.copies).is_none();
    let mut others = cluster.stores().filter(|node| !node.name.eq_ignore_ascii_case(own));
    // With two others, this node has no store.
    let other = others.next().filter(|_| is_possible && others.next().is_none())?;
    Some(other.name.clone())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_second_storage_node_gets_the_offer() {
        let offered = |nodes: u64, own: &str| {
            let node = |id: u64| {
                json!({"id": id, "name": format!("n{id}"), "address": "", "zone": "", "state": "active",
                       "reachable": true, "disk_full": false, "copies": 1, "leads": 0, "lag": 0})
            };
            let cluster = json!({
                "copies": 3, "heal_after_ms": 1, "feature_level": 16, "healing": [], "losing": [],
                "under_replicated": [], "groups": [], "nodes": Vec::from_iter((1..=nodes).map(node)),
            });
            possible_primary(&serde_json::from_value(cluster).unwrap(), own)
        };
        assert_eq!(offered(2, "n2").as_deref(), Some("n1"));
        assert_eq!([offered(3, "n3"), offered(2, "front")], [None, None]);
    }
}
