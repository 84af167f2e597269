//! Cluster status in `mailrook status --json`, as far as the tests need it.

use std::io;

use serde::Deserialize;
use serde_json::Value;

/// The `cluster` object.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct View {
    /// All members.
    pub nodes: Vec<NodeView>,
    /// The meta group and the shards.
    pub groups: Vec<GroupView>,
    /// Groups with fewer copies than they should have, in words.
    pub under_replicated: Vec<String>,
    /// Changes of the placement under way, in words.
    pub healing: Vec<String>,
}

/// One member.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct NodeView {
    /// Name in the configuration.
    pub name: String,
    /// `active`, `draining` or `removed`.
    pub state: String,
    /// True if it answers the node that was asked.
    pub reachable: bool,
    /// True if it refuses writes because its disk is full.
    pub disk_full: bool,
}

/// One group.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct GroupView {
    /// Number of the shard; zero is the meta group.
    pub shard: u32,
    /// Name of the leading node.
    pub leader: Option<String>,
    /// Names of the nodes with a voting replica.
    pub voters: Vec<String>,
    /// Names of the nodes with a learning replica.
    pub learners: Vec<String>,
}

impl View {
    /// Reads the cluster's part of a status.
    pub fn of(status: &Value) -> io::Result<Self> {
        let cluster = status.get("cluster").ok_or_else(|| {
            io::Error::other(format!("status says nothing of a cluster: {status}"))
        })?;
        Ok(serde_json::from_value(cluster.clone())?)
    }

    /// Description of missing leaders and replicas; `None` if every group is whole.
    pub fn missing(&self, copies: usize) -> Option<String> {
        let unfit = |group: &&GroupView| {
            group.leader.is_none() || group.voters.len() != copies || !group.learners.is_empty()
        };
        if let Some(group) = self.groups.iter().find(unfit) {
            return Some(format!("{group:?}"));
        }
        // A single node reports that more replicas would be better, and cannot have them.
        let is_alone = copies == 1;
        let words = self.under_replicated.iter().chain(&self.healing);
        let mut words = words.filter(|_| !is_alone);
        words.next().cloned().or_else(|| self.groups.is_empty().then(|| "no groups".to_owned()))
    }

    /// Name of the node that leads this shard.
    pub fn leader_of(&self, shard: u32) -> Option<&str> {
        let group = self.groups.iter().find(|group| group.shard == shard)?;
        group.leader.as_deref()
    }

    /// Status of the node with this name.
    pub fn node(&self, name: &str) -> Option<&NodeView> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// True if the node with this name has no replica.
    pub fn is_empty_handed(&self, name: &str) -> bool {
        let mut groups = self.groups.iter();
        !groups.any(|g| g.voters.iter().chain(&g.learners).any(|n| n == name))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn view_reports_missing_replicas_and_shard_leaders() {
        let mut status = json!({"cluster": {
            "nodes": [{"name": "node1"}, {"name": "node2", "disk_full": true}],
            "groups": [
                {"shard": 0, "leader": "node1", "voters": ["node1", "node2"], "learners": []},
                {"shard": 1, "leader": "node2", "voters": ["node1", "node2"], "learners": []},
            ],
            "under_replicated": [], "healing": [],
        }});
        let view = View::of(&status).unwrap();
        assert_eq!(view.missing(2), None);
        assert_eq!(view.leader_of(1), Some("node2"));
        assert!(view.missing(3).is_some());
        assert!(view.node("node2").is_some_and(|node| node.disk_full));
        assert!(view.is_empty_handed("node3") && !view.is_empty_handed("node1"));
        status["cluster"]["healing"] = json!(["shard 1 gets a copy"]);
        assert!(View::of(&status).unwrap().missing(2).is_some());
        status["cluster"]["groups"][1]["leader"] = Value::Null;
        assert_eq!(View::of(&status).unwrap().leader_of(1), None);
        assert!(View::of(&json!({})).is_err());
        assert!(View::default().missing(3).is_some());
    }
}
