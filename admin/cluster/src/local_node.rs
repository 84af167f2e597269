//! Handles to the running node's store and network.

use std::sync::Arc;

use mailrook_cluster::Node;
use mailrook_store_client::StoreClient;
use mailrook_transport::ClusterNetwork;
use mailrook_types::NodeId;

use crate::ClusterPeers;

/// Handles to this node's store, and to its connections to the other nodes.
#[derive(Clone)]
pub struct LocalNode {
    /// Replicas on this node.
    pub node: Arc<Node>,
    /// Client of the store.
    pub client: StoreClient,
    /// Client with a shorter timeout, for status requests.
    pub looking: StoreClient,
    /// Network to the other nodes.
    pub network: Arc<dyn ClusterNetwork>,
    /// State of the other nodes; `None` on a standalone node.
    pub peers: Option<Arc<ClusterPeers>>,
}

impl LocalNode {
    /// IDs and names of the other nodes.
    pub fn other_members(&self) -> Vec<(NodeId, String)> {
        self.peers.iter().flat_map(|peers| peers.members()).collect()
    }
}
