//! Selection of the node to which a group's requests are sent.
//!
//! Only the leader serves requests. The leader is cached from the last response; failing that, the
//! local replica may know it; failing that, the other nodes are tried round-robin, and each returns
//! the leader that it knows.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use mailrook_cluster::{ConsensusGroup, Node};
use mailrook_transport::{ClusterNetwork, LinkState};
use mailrook_types::{AccountId, NodeId, ShardId};
use parking_lot::{Mutex, RwLock};

/// Replicas of groups in this process.
pub trait LocalReplicas: Send + Sync + 'static {
    /// This process's replica of a group, if it has one.
    fn replica(&self, shard: ShardId) -> Option<Arc<dyn ConsensusGroup>>;

    /// See [`Node::upload_delay`].
    fn upload_delay(&self, _shard: ShardId, _account: AccountId, _bytes: u64) -> Option<Duration> {
        None
    }
}

impl LocalReplicas for BTreeMap<ShardId, Arc<dyn ConsensusGroup>> {
    fn replica(&self, shard: ShardId) -> Option<Arc<dyn ConsensusGroup>> {
        self.get(&shard).cloned()
    }
}

impl LocalReplicas for Node {
    fn replica(&self, shard: ShardId) -> Option<Arc<dyn ConsensusGroup>> {
        self.group(shard)
    }

    fn upload_delay(&self, shard: ShardId, account: AccountId, bytes: u64) -> Option<Duration> {
        Node::upload_delay(self, shard, account, bytes)
    }
}

/// Other nodes known to this process.
pub trait KnownPeers: Send + Sync + 'static {
    /// Ids of the nodes, in any order.
    fn peer_ids(&self) -> Vec<NodeId>;
}

impl KnownPeers for Vec<NodeId> {
    fn peer_ids(&self) -> Vec<NodeId> {
        self.clone()
    }
}

/// Dependencies through which a client reaches the groups.
#[derive(Clone)]
pub struct StoreClientDependencies {
    /// Replicas in this process.
    pub replicas: Arc<dyn LocalReplicas>,
    /// Connections to other nodes.
    pub network: Arc<dyn ClusterNetwork>,
    /// Nodes that can be asked for a group's leader.
    pub peers: Arc<dyn KnownPeers>,
}

#[derive(Clone)]
pub(crate) enum CallTarget {
    Local(Arc<dyn ConsensusGroup>),
    Remote(NodeId),
}

#[derive(Clone, Copy, Default)]
struct KnownLeader {
    now: Option<NodeId>,
    /// Last known leader, kept during an election so that a change can be reported.
    last: Option<NodeId>,
    /// Number of changes of the leader.
    changes: u64,
}

/// Known leaders of all groups.
pub(crate) struct GroupRoutes {
    pub(crate) connectivity: StoreClientDependencies,
    leaders: RwLock<HashMap<ShardId, KnownLeader>>,
    /// Groups whose local replica knows no reachable leader. The replica may have been removed from
    /// its group while this node was down, so requests alternate between it and other nodes.
    doubtful_groups: RwLock<HashSet<ShardId>>,
    /// Round-robin counter that distributes requests over the nodes.
    turn: Mutex<usize>,
}

impl GroupRoutes {
    pub(crate) fn new(connectivity: StoreClientDependencies) -> GroupRoutes {
        GroupRoutes {
            connectivity,
            leaders: RwLock::default(),
            doubtful_groups: RwLock::default(),
            turn: Mutex::default(),
        }
    }

    /// This process's replica of a group, unless it is stopped.
    pub(crate) fn local_replica(&self, shard: ShardId) -> Option<Arc<dyn ConsensusGroup>> {
        let copy = self.connectivity.replicas.replica(shard)?;
        (!copy.is_stopped()).then_some(copy)
    }

    /// Returns the next node to send a request for `shard` to, given its last known leader; `None`
    /// if there is neither a local replica nor another node.
    pub(crate) fn target(&self, shard: ShardId, leader: Option<NodeId>) -> Option<CallTarget> {
        let own = self.connectivity.network.node_id();
        if let Some(leader) = leader
            && leader != own
            && self.connectivity.network.link_state(leader) != LinkState::Silent
        {
            return Some(CallTarget::Remote(leader));
        }
        match self.local_replica(shard) {
            Some(copy) if !self.take_doubt(shard) => Some(CallTarget::Local(copy)),
            // If there is no other node, call the stopped replica: its error explains the cause.
            _ => self
                .next_reachable_node()
                .map(CallTarget::Remote)
                .or_else(|| self.connectivity.replicas.replica(shard).map(CallTarget::Local)),
        }
    }

    /// Returns the last known leader if it is another node that responds, or else any other node.
    pub(crate) fn remote_target(&self, shard: ShardId) -> Option<NodeId> {
        match self.target(shard, self.leader(shard))? {
            CallTarget::Remote(node) => Some(node),
            CallTarget::Local(_) => self.next_reachable_node(),
        }
    }

    /// Last known leader; `None` during an election.
    pub(crate) fn leader(&self, shard: ShardId) -> Option<NodeId> {
        self.leaders.read().get(&shard)?.now
    }

    /// Last known leader, also during an election.
    pub(crate) fn last_known_leader(&self, shard: ShardId) -> Option<NodeId> {
        self.leaders.read().get(&shard)?.last
    }

    /// Number of leader changes that were noticed, by group.
    pub(crate) fn leader_changes(&self) -> Vec<(ShardId, u64)> {
        let leaders = self.leaders.read();
        let mut changes: Vec<_> =
            (leaders.iter()).map(|(shard, leader)| (*shard, leader.changes)).collect();
        changes.sort_unstable();
        changes
    }

    /// Records the leader named in a response. Returns true if the leader has changed.
    pub(crate) fn record_leader(&self, shard: ShardId, leader: Option<NodeId>) -> bool {
        if self.leader(shard) == leader {
            return false;
        }
        let mut leaders = self.leaders.write();
        let known = leaders.entry(shard).or_default();
        known.now = leader;
        if leader.is_some() {
            known.changes += u64::from(known.last.is_some() && known.last != leader);
            known.last = leader;
        }
        leader.is_some()
    }

    /// Records that the local replica is not the leader and reports `leader`. Returns true if that
    /// node is reachable.
    pub(crate) fn accept_leader_from_own_replica(
        &self,
        shard: ShardId,
        leader: Option<NodeId>,
    ) -> bool {
        if leader
            .is_some_and(|leader| self.connectivity.network.link_state(leader) == LinkState::Up)
        {
            return true;
        }
        if !self.connectivity.peers.peer_ids().is_empty() {
            self.doubtful_groups.write().insert(shard);
        }
        false
    }

    /// Returns true if this request should go to another node because the local replica knows no
    /// reachable leader. The next request goes to the local replica again.
    fn take_doubt(&self, shard: ShardId) -> bool {
        self.doubtful_groups.read().contains(&shard) && self.doubtful_groups.write().remove(&shard)
    }

    /// Returns the next other node, round-robin. Unreachable nodes are skipped unless all are
    /// unreachable.
    fn next_reachable_node(&self) -> Option<NodeId> {
        let own = self.connectivity.network.node_id();
        let mut nodes = self.connectivity.peers.peer_ids();
        nodes.retain(|node| *node != own);
        let up = |node: &NodeId| self.connectivity.network.link_state(*node) == LinkState::Up;
        if nodes.iter().any(up) {
            nodes.retain(up);
        }
        let mut turn = self.turn.lock();
        *turn = turn.wrapping_add(1);
        let count = nodes.len();
        (count > 0).then(|| nodes[*turn % count])
    }
}
