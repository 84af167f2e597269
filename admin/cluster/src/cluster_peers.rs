//! This node's view of its peers, built from its member list, connections and local replicas. It is
//! available even when the account directory is not.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use mailrook_admin_api::{
    LinkFault, LocalClusterView, LocalReplicaStatus, OldCopyStatus, PeerNodeStatus,
};
use mailrook_cluster::{GroupStatus, NodeStatus, RaftRole};
use mailrook_control::MemberList;
use mailrook_transport::{LinkState, PeerStatus, TlsNetwork};
use mailrook_types::{NodeId, ShardId};
use tokio::time::{Instant, sleep};

/// This node's view of its peers.
pub struct ClusterPeers {
    /// ID and name of this node.
    own: (NodeId, String),
    pub(crate) book: Arc<MemberList>,
    tls: Arc<TlsNetwork>,
}

impl ClusterPeers {
    /// Creates the view for the local node, which has the ID `own` and the name `name`.
    pub fn new(
        own: NodeId,
        name: &str,
        book: Arc<MemberList>,
        tls: Arc<TlsNetwork>,
    ) -> ClusterPeers {
        ClusterPeers { own: (own, name.to_owned()), book, tls }
    }

    /// Persists the last known state of the peers before this node stops.
    pub fn remember(&self) {
        if let Err(error) = self.book.save_generations() {
            tracing::warn!(%error, "cannot save the last known state of the other nodes");
        }
    }

    /// Returns the local view of the cluster, including `error`, for when the account directory is
    /// unreachable.
    pub fn look(&self, error: String, node: Option<&NodeStatus>) -> LocalClusterView {
        let groups = node.map_or(&[][..], |node| &node.groups);
        let pair = node.and_then(|node| node.pair.as_ref());
        LocalClusterView {
            error,
            partner: pair.and_then(|pair| pair.partner).map(|id| self.name(id.0)),
            awaits_standby: pair.is_some_and(|pair| pair.awaits_standby),
            nodes: self.others(),
            copies: groups.iter().map(|group| self.copy(group)).collect(),
            old_copies: self.old_copies(groups),
        }
    }

    /// Describes the nodes that run from old copies, if any. `groups` are the local replicas.
    pub fn old_copies(&self, groups: &[GroupStatus]) -> Option<OldCopyStatus> {
        let (old, stores) = (self.book.old_copies(), self.book.store_members());
        let meta = groups.iter().filter(|group| group.shard == ShardId::META);
        let voters = Vec::from_iter(meta.flat_map(|group| &group.voters).map(|id| NodeId(*id)));
        let newest = stores.iter().filter(|node| !old.contains(*node));
        let shards = groups.iter().filter(|group| group.shard != ShardId::META);
        let replicas = Vec::from_iter(shards.map(|of| of.voters.len() + of.learners.len()));
        (!old.is_empty()).then(|| OldCopyStatus {
            nodes: old.iter().map(|node| self.name(node.0)).collect(),
            newest: newest.map(|node| self.name(node.0)).collect(),
            needs_recovery: needs_recovery(&old, &voters, &stores),
            may_lack_shards: may_lack_shards(&replicas, stores.len()),
        })
    }

    /// True if the node was declared lost by the other of its pair, and has not returned.
    pub(crate) fn is_absent(&self, node: NodeId) -> bool {
        self.book.partner().absence().is_some_and(|absence| absence.node == node)
    }

    /// True if there is no link to the node.
    pub(crate) fn is_down(&self, node: NodeId) -> bool {
        self.others().iter().any(|other| other.id == node.0 && other.link != UP)
    }

    /// IDs and names of the other nodes.
    pub fn members(&self) -> Vec<(NodeId, String)> {
        let known = self.book.others().into_iter();
        let present = known.filter(|(_, known)| !known.removed);
        present.map(|(id, known)| (id, known.name)).collect()
    }

    /// Describes why peers are unreachable, one clause per node and failed seed; empty if all are reachable.
    pub fn troubles(&self) -> String {
        let away = self.others().into_iter().filter(|node| node.link != UP);
        let seeds = self.failed_seeds().into_iter();
        let seeds = seeds.map(|(seed, cause)| format!("cluster.seeds: {seed} ({cause})"));
        away.map(|node| node.in_words()).chain(seeds).collect::<Vec<_>>().join("; ")
    }

    /// Running peers that are refused because their release is too old.
    pub fn outdated(&self) -> Vec<NodeId> {
        self.book.outdated_peers()
    }

    /// Waits until each peer has sent its hello, which names its release, or could not be reached.
    pub async fn wait_for_first_dials(&self) {
        let is_dialling =
            |peer: &PeerStatus| peer.feature_level.is_none() && peer.unreachable_cause.is_none();
        let deadline = Instant::now() + FIRST_DIALS_TIMEOUT;
        while self.tls.peers().iter().any(is_dialling) && Instant::now() < deadline {
            sleep(FIRST_DIALS_POLL_INTERVAL).await;
        }
    }

    /// True if this node was started in a cluster in which an outdated release still takes part.
    /// `groups` are the local replicas.
    pub fn depends_on_outdated(&self, groups: &[GroupStatus]) -> bool {
        let is_sole_voter =
            |group: &GroupStatus| group.shard == ShardId::META && group.voters == [self.own.0.0];
        let connected =
            Vec::from_iter(self.tls.peers().iter().filter_map(|peer| peer.feature_level));
        (self.book.is_among_outdated_peers() || self.book.is_outdated_peer_admitted(&connected))
            && !groups.iter().any(is_sole_voter)
    }

    /// True if a peer rejects this node because it was removed from the cluster.
    pub fn is_removed(&self) -> bool {
        self.others().iter().any(|peer| peer.fault() == Some(LinkFault::Removed))
    }

    /// True if there are other nodes, and none of them is connected.
    pub fn reaches_nobody(&self) -> bool {
        let others = self.others();
        !others.is_empty() && others.iter().all(|node| node.link != UP)
    }

    /// True if the unreachable peers could form a quorum without this node, as in a partition. A
    /// peer that refuses connections is known to be down and does not count.
    pub fn may_go_on_without_this(&self) -> bool {
        let others = self.others();
        let is_away = |node: &&PeerNodeStatus| node.link != UP && node.link != REFUSED;
        let away = others.iter().filter(is_away).count();
        away * 2 > others.len()
    }

    /// Address and link state of each other node.
    pub fn others(&self) -> Vec<PeerNodeStatus> {
        let peers = self.tls.peers();
        let outdated = self.book.outdated_peers();
        let known = self.book.others().into_iter();
        let present = known.filter(|(_, known)| !known.removed);
        present
            .map(|(id, known)| {
                let peer = peers.iter().find(|peer| peer.node == id);
                PeerNodeStatus {
                    id: id.0,
                    name: known.name,
                    address: known.address,
                    link: link(peer).to_owned(),
                    trouble: peer.and_then(|peer| self.trouble(peer)),
                    outdated: outdated.contains(&id),
                }
            })
            .collect()
    }

    /// Names of the members at whose addresses another cluster responds, with that cluster's ID.
    pub fn foreign_clusters(&self) -> Vec<(String, u128)> {
        let foreign = self.tls.peers().into_iter().filter_map(|peer| {
            let cluster = self.tls.foreign_cluster_at(&peer)?;
            Some((self.name(peer.node.0), cluster))
        });
        foreign.collect()
    }

    /// Seeds at which no node was found, each with the cause. Omits the addresses of peers, whose
    /// links are reported anyway.
    pub fn failed_seeds(&self) -> Vec<(String, String)> {
        let (peers, failed) = (self.tls.peers(), self.book.failed_seeds().into_iter());
        failed.filter(|(seed, _)| peers.iter().all(|peer| peer.address != *seed)).collect()
    }

    fn trouble(&self, peer: &PeerStatus) -> Option<String> {
        match self.tls.foreign_cluster_at(peer) {
            Some(cluster) => Some(format!("that machine is in another cluster, {cluster:032x}")),
            None => peer.unreachable_cause.clone(),
        }
    }

    fn copy(&self, group: &GroupStatus) -> LocalReplicaStatus {
        let names = |ids: &[u64]| ids.iter().map(|id| self.name(*id)).collect();
        LocalReplicaStatus {
            shard: group.shard.0,
            role: match &group.role {
                RaftRole::Leader => "leader",
                RaftRole::Follower => "follower",
                RaftRole::Learner => "learner",
                RaftRole::Candidate => "candidate",
                RaftRole::Stopped { .. } => "stopped",
            }
            .to_owned(),
            stopped_because: match &group.role {
                RaftRole::Stopped { cause } => Some(cause.clone()),
                _ => None,
            },
            leader: group.leader.map(|leader| self.name(leader)),
            term: group.term,
            last_index: group.last_index,
            voters: names(&group.voters),
        }
    }

    /// Name of a node, or its ID if it has none.
    pub fn name(&self, id: u64) -> String {
        match NodeId(id) {
            own if own == self.own.0 => self.own.1.clone(),
            other => self.book.name(other).unwrap_or_else(|| other.to_string()),
        }
    }
}

/// The transport reports a peer that does not respond well within this time.
const FIRST_DIALS_TIMEOUT: Duration = Duration::from_secs(1);
const FIRST_DIALS_POLL_INTERVAL: Duration = Duration::from_millis(10);

const UP: &str = "up";
const REFUSED: &str = "refused";

fn link(peer: Option<&PeerStatus>) -> &'static str {
    match peer.map(|peer| peer.link) {
        Some(LinkState::Up) => UP,
        // No connection has been attempted yet.
        Some(LinkState::Down) | None => "down",
        Some(LinkState::Refused) => REFUSED,
        Some(LinkState::Silent) => "silent",
    }
}

/// True if the meta group has no quorum without the `old` nodes. The local replica may be missing,
/// or predate the cluster's third node; all `stores` then count as voters.
fn needs_recovery(old: &BTreeSet<NodeId>, voters: &[NodeId], stores: &[NodeId]) -> bool {
    let is_unknown = voters.is_empty() || (voters.len() < 3 && stores.len() >= 3);
    let voters = if is_unknown { stores } else { voters };
    let lost = voters.iter().filter(|node| old.contains(*node)).count();
    lost > 0 && 2 * lost >= voters.len()
}

/// True unless every shard appears to be on all `stores`. `replicas` has the replica count of each
/// local shard, or 0 if its members are unknown; the default of three is then assumed.
fn may_lack_shards(replicas: &[usize], stores: usize) -> bool {
    let fewest = replicas.iter().copied().filter(|count| *count > 0).min();
    replicas.is_empty() || fewest.unwrap_or(3) < stores
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_may_lack_shards_if_they_outnumber_the_replicas() {
        assert!(may_lack_shards(&[3, 4], 4) && may_lack_shards(&[2], 3) && may_lack_shards(&[], 3));
        assert!(!may_lack_shards(&[3, 0], 3) && !may_lack_shards(&[5], 5));
    }

    #[test]
    fn recovery_is_advised_only_if_old_copies_cost_the_quorum() {
        let needs = |old: &[u64], voters: u64, stores: u64| {
            let first = |count: u64| Vec::from_iter((1..=count).map(NodeId));
            let old = BTreeSet::from_iter(old.iter().copied().map(NodeId));
            needs_recovery(&old, &first(voters), &first(stores))
        };
        for voters in [0, 1, 3] {
            assert!(needs(&[2, 3], voters, 3) && !needs(&[1], voters, 3));
        }
        assert!(needs(&[1], 1, 2) && !needs(&[2], 1, 2));
        assert!(needs(&[1, 2], 3, 5) && !needs(&[3, 4, 5], 3, 5));
    }
}
