//! Routes to other nodes, from this node's own links and the [`LinkReport`]s of its peers.

use std::{collections::BTreeMap, sync::Arc};

use mailrook_types::NodeId;

use super::{
    link_report::{BrokenLink, LinkReport},
    peer::ClusterPeer,
};

/// Links of this node at one moment.
pub(crate) struct Topology {
    /// All known nodes; `None` for one that is not connected.
    links: BTreeMap<NodeId, Option<ConnectedPeer>>,
}

struct ConnectedPeer {
    relay: Option<NodeId>,
    report: Option<Arc<LinkReport>>,
}

impl Topology {
    pub(crate) fn of<'a>(peers: impl Iterator<Item = &'a Arc<ClusterPeer>>) -> Topology {
        let links = peers.map(|peer| {
            let connected = peer.live_connection().map(|connection| ConnectedPeer {
                relay: connection.relay(),
                report: connection.link_report(),
            });
            (peer.node, connected)
        });
        Topology {
            links: links.collect(),
        }
    }

    /// Nodes that have direct connections with both this node and `to`, and relay.
    pub(crate) fn relays_to(&self, to: NodeId) -> Vec<NodeId> {
        let relays = self.links.iter().filter_map(|(node, peer)| {
            let peer = peer.as_ref()?;
            let is_direct = peer.relay.is_none() && !peer.report.as_ref()?.0.contains_key(&to);
            (is_direct && *node != to).then_some(*node)
        });
        relays.collect()
    }

    /// Running nodes that this one cannot reach, each with a peer that does.
    ///
    /// Only a peer's relayed connections count. That a report does not name a node may just mean that the peer has not
    /// noticed its failure yet; and if the peer does have a direct connection, it relays.
    pub(crate) fn out_of_range(&self) -> BTreeMap<NodeId, NodeId> {
        let reports = (self.links.iter())
            .filter_map(|(node, peer)| Some((*node, peer.as_ref()?.report.as_ref()?)));
        let relayed = reports.flat_map(|(witness, report)| {
            let nodes = report.nodes(BrokenLink::Relayed);
            nodes.map(move |node| (node, witness))
        });
        relayed
            .filter(|(node, _)| matches!(self.links.get(node), Some(None)))
            .collect()
    }

    /// Report for this node's pongs.
    pub(crate) fn report(&self) -> LinkReport {
        let out_of_range = self.out_of_range();
        let broken = self.links.iter().filter_map(|(node, peer)| {
            let link = match peer {
                Some(peer) => peer.relay.map(|_| BrokenLink::Relayed)?,
                None if out_of_range.contains_key(node) => BrokenLink::OutOfRange,
                None => BrokenLink::Unreached,
            };
            Some((*node, link))
        });
        LinkReport(broken.collect())
    }
}
