//! Collects the broken links and damaged replicas of all nodes, to predict the impact of losing a
//! node.
//!
//! Requests and responses are JSON, and fields may only be added.

use std::{sync::Arc, time::Duration};

use futures::future::{BoxFuture, join_all};
use mailrook_control::{ClusterState, PeerService, call_peer};
use mailrook_placement::MaskedFaults;
use mailrook_transport::{ClusterNetwork, LinkRoute};
use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

use crate::{LocalNode, ScrubService};

/// Timeout for a node's response, which the node builds from memory.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Request for a node's [`NodeFaults`].
#[derive(Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "kebab-case")]
pub enum FaultsRequest {
    /// Requests the node's broken links and damaged replicas.
    Faults,
}

/// Broken links and damaged replicas of one node, which only that node can detect.
#[derive(Serialize, Deserialize)]
pub struct NodeFaults {
    /// Running nodes to which this node has no direct connection.
    broken_links: Vec<NodeId>,
    /// Nodes that this node cannot connect to, and considers down.
    #[serde(default)]
    unreached: Vec<NodeId>,
    /// Shards whose replica has unrepaired damage.
    damaged_shards: Vec<ShardId>,
}

impl NodeFaults {
    /// Reads this node's faults; `members` are the other nodes.
    pub fn local(
        network: &dyn ClusterNetwork,
        members: &[(NodeId, String)],
        scrub: &ScrubService,
    ) -> NodeFaults {
        let is_broken = |node: &NodeId| {
            matches!(network.route(*node), LinkRoute::Relayed(_) | LinkRoute::OutOfRange(_))
        };
        let damage = scrub.status().into_iter().flat_map(|status| status.damage);
        NodeFaults {
            broken_links: members.iter().map(|(node, _)| *node).filter(is_broken).collect(),
            unreached: (members.iter().map(|(node, _)| *node))
                .filter(|node| network.route(*node) == LinkRoute::Unreached)
                .collect(),
            damaged_shards: damage.map(|damage| ShardId(damage.shard)).collect(),
        }
    }

    /// Running nodes to which the reporting node has no direct connection. The `requester` is
    /// running, even if the reporting node considers it down.
    fn disconnected_peers(&self, requester: NodeId) -> impl Iterator<Item = NodeId> {
        let requester = self.unreached.contains(&requester).then_some(requester);
        self.broken_links.iter().copied().chain(requester)
    }
}

/// Collects the faults of all reachable nodes.
pub fn collect_faults(
    view: ClusterState,
    store: &LocalNode,
    scrub: &ScrubService,
) -> BoxFuture<'static, MaskedFaults> {
    let network = Arc::clone(&store.network);
    let own = NodeFaults::local(&*network, &store.other_members(), scrub);
    Box::pin(async move { fetch_faults(&view, &network, own).await })
}

/// Adds the faults of the other reachable nodes to this node's own.
pub(crate) async fn fetch_faults(
    view: &ClusterState,
    network: &Arc<dyn ClusterNetwork>,
    own: NodeFaults,
) -> MaskedFaults {
    let own_id = network.node_id();
    let others: Vec<NodeId> = view.reports.keys().copied().filter(|node| *node != own_id).collect();
    let calls = others.into_iter().map(|node| async move {
        let request = FaultsRequest::Faults;
        let call =
            call_peer::<NodeFaults>(network, node, PeerService::Faults, &request, REQUEST_TIMEOUT);
        call.await.ok().map(|faults| (node, faults))
    });
    let responses = join_all(calls).await;
    let mut all = MaskedFaults::default();
    for (node, faults) in responses.into_iter().flatten().chain([(own_id, own)]) {
        let links = faults.disconnected_peers(own_id).map(|peer| (node, peer));
        all.broken_links.extend(links);
        let replicas = faults.damaged_shards.into_iter().map(|shard| (shard, node));
        all.damaged_replicas.extend(replicas);
        let record = view.nodes.iter().find(|record| record.id == node);
        all.relays.extend(record.map(|record| (node, record.zone.clone())));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_to_an_unreached_requester_is_broken() {
        let faults = NodeFaults {
            broken_links: vec![NodeId(2)],
            unreached: vec![NodeId(3), NodeId(4)],
            damaged_shards: Vec::new(),
        };
        let peers = |requester| Vec::from_iter(faults.disconnected_peers(NodeId(requester)));
        assert_eq!(peers(1), [NodeId(2)]);
        assert_eq!(peers(3), [NodeId(2), NodeId(3)]);
    }
}
