//! Adapters from session administration to the other nodes and to the store client.

use std::{sync::Arc, time::Duration};

use futures::future::{BoxFuture, FutureExt};
use mailrook_control::{PeerCallError, PeerService, call_peer};
use mailrook_store_client::StoreClient;
use mailrook_transport::{ClusterNetwork, LinkState};
use mailrook_types::{AccountId, NodeId, ShardId};
use murder_proxy_sessions::{ClusterHints, PeerAnswer, PeerNodes, PeerQuestion};

use crate::ClusterPeers;

/// Response timeout. A node answers from memory, so a healthy node is much faster.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Access to the other nodes over the network.
pub struct NetworkPeers {
    /// Network of the cluster.
    pub network: Arc<dyn ClusterNetwork>,
    /// State of the other nodes.
    pub neighbours: Arc<ClusterPeers>,
}

impl PeerNodes for NetworkPeers {
    fn others(&self) -> Vec<(NodeId, String)> {
        self.neighbours.members()
    }

    fn ask(
        &self,
        node: NodeId,
        ask: &PeerQuestion,
    ) -> BoxFuture<'static, Result<PeerAnswer, PeerCallError>> {
        let network = Arc::clone(&self.network);
        let request = ask.clone();
        async move {
            if network.link_state(node) == LinkState::Silent {
                return Err(PeerCallError::Unreachable("the node is not connected".to_owned()));
            }
            call_peer(&network, node, PeerService::Sessions, &request, ANSWER_MAX).await
        }
        .boxed()
    }
}

/// Shard leader hints, from the store client and the node's member list.
pub struct ShardLeaderHints {
    /// ID and name of this node.
    pub own: (NodeId, String),
    /// Client of the store.
    pub client: StoreClient,
    /// Other nodes; `None` on a standalone node.
    pub neighbours: Option<Arc<ClusterPeers>>,
}

impl ClusterHints for ShardLeaderHints {
    fn name(&self, node: NodeId) -> String {
        match &self.neighbours {
            _ if node == self.own.0 => self.own.1.clone(),
            Some(neighbours) => neighbours.name(node.0),
            None => node.to_string(),
        }
    }

    fn place(&self, account: AccountId) -> Option<(ShardId, Option<NodeId>)> {
        let shard = self.client.last_known_shard(account)?;
        Some((shard, self.client.last_known_leader(shard)))
    }

    fn loads(&self) -> Vec<(AccountId, u64)> {
        let loads = self.client.account_loads().into_iter();
        loads.map(|of| (of.account, of.requests_per_hour)).collect()
    }
}
