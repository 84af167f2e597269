//! State of the cluster that a node knows without asking another node.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_admin_api::ClusterStatus;
use mailrook_admin_cluster::LocalNode;
use mailrook_transport::LinkState;
use mailrook_types::ShardId;

/// Peer connections and shard leaders, as this node sees them now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalTopology {
    /// Names of the members that this node is not connected to.
    pub(super) down: BTreeSet<String>,
    /// Name of the leader that each local replica follows, by shard.
    pub(super) leaders: BTreeMap<u32, String>,
    /// Applied index of the local replica of the meta group. Drains and replica moves advance it.
    pub(super) directory_index: Option<u64>,
}

impl LocalTopology {
    /// Reads the topology; it is empty on a standalone server.
    pub fn of(store: &LocalNode) -> LocalTopology {
        let Some(peers) = &store.peers else {
            return LocalTopology::default();
        };
        let groups = store.node.status().groups;
        let meta = groups.iter().find(|group| group.shard == ShardId::META);
        LocalTopology {
            down: (peers.members().into_iter())
                .filter(|(node, _)| store.network.link_state(*node) != LinkState::Up)
                .map(|(_, name)| name)
                .collect(),
            leaders: (groups.iter())
                .filter_map(|group| Some((group.shard.0, peers.name(group.leader?))))
                .collect(),
            directory_index: meta.map(|group| group.applied_index),
        }
    }

    /// True if the status shows a node as reachable although the connection to it is down.
    pub(super) fn contradicts(&self, cluster: &ClusterStatus) -> bool {
        (cluster.nodes.iter()).any(|node| node.reachable && self.down.contains(&node.name))
    }

    /// Marks the nodes that have failed since the status was collected, and updates the leaders.
    /// The predicted impact of losing each node is not updated.
    pub(super) fn correct(&self, cluster: &mut ClusterStatus) {
        let is_up = |name: &&String| !self.down.contains(*name);
        for group in &mut cluster.groups {
            let has_quorum = group.voters.iter().filter(is_up).count() > group.voters.len() / 2;
            let leader = self.leaders.get(&group.shard).or(group.leader.as_ref());
            group.leader = leader.filter(|name| has_quorum && is_up(name)).cloned();
        }
        for node in &mut cluster.nodes {
            node.reachable &= !self.down.contains(&node.name);
            let leaders = cluster.groups.iter().flat_map(|group| &group.leader);
            node.leads = leaders.filter(|leader| **leader == node.name).count();
        }
    }
}
