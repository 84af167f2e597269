//! Guard for removing a node without an administrator's decision.

use mailrook_types::{NodeId, ReplicaCapabilities, ShardId};

use crate::{PlacementInput, cluster_index::ClusterIndex, placement_input::quorum_size};

/// Reason why a node must not be replaced automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplacementObstacle {
    /// The node is running.
    Reachable,
    /// The group has no working quorum without the node.
    NoQuorum(ShardId),
    /// The group has no current and intact replica without the node.
    NoIntactReplica(ShardId),
}

/// Returns the first reason why the cluster may still need `node`.
pub fn replacement_obstacle(input: &PlacementInput, node: NodeId) -> Option<ReplacementObstacle> {
    let cluster = ClusterIndex::new(input);
    if cluster.is_reachable(node) {
        return Some(ReplacementObstacle::Reachable);
    }
    for group in &input.groups {
        if !group.possible_hosts().contains(&node) {
            continue;
        }
        let votes = |id: &&NodeId| cluster.capabilities(group, **id).can_vote();
        let voting = group.voters.iter().filter(votes).count();
        if voting < quorum_size(group.voters.len()) || !cluster.can_transfer_leader(group) {
            return Some(ReplacementObstacle::NoQuorum(group.shard));
        }
        let intact = cluster.current_replicas(group, ReplicaCapabilities::is_intact);
        if intact.is_empty() {
            return Some(ReplacementObstacle::NoIntactReplica(group.shard));
        }
    }
    None
}
