//! Computes routes to other nodes from this node's own links and its peers' [`LinkReport`]s.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use mailrook_types::NodeId;

use super::{
    link_report::{BrokenLink, LinkReport},
    peer::ClusterPeer,
};

/// Point-in-time view of this node's links.
pub(crate) struct Topology {
    links: Links,
    /// Running nodes that this node cannot reach, each mapped to a peer that can reach it.
    pub(crate) out_of_range: BTreeMap<NodeId, NodeId>,
    /// Encoded report for this node's pongs.
    pub(crate) report: Bytes,
}

/// Links to all known nodes; `None` for a node that is not connected.
type Links = BTreeMap<NodeId, Option<ConnectedPeer>>;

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
        let links: Links = links.collect();
        let out_of_range = out_of_range(&links);
        Topology { report: report(&links, &out_of_range).encode(), out_of_range, links }
    }

    /// Returns the relay-capable nodes that are directly connected to both this node and `to`.
    pub(crate) fn relays_to(&self, to: NodeId) -> Vec<NodeId> {
        let relays = self.links.iter().filter_map(|(node, peer)| {
            let peer = peer.as_ref()?;
            let is_direct = peer.relay.is_none() && !peer.report.as_ref()?.0.contains_key(&to);
            (is_direct && *node != to).then_some(*node)
        });
        relays.collect()
    }
}

/// Finds the running nodes that are more than one relay hop away. Only nodes that a peer reaches
/// through a relay are counted. A node's absence from a report may just mean that the peer has not
/// detected its failure yet; and if the peer does have a direct connection, it can relay.
fn out_of_range(links: &Links) -> BTreeMap<NodeId, NodeId> {
    let reports =
        (links.iter()).filter_map(|(node, peer)| Some((*node, peer.as_ref()?.report.as_ref()?)));
    let relayed = reports.flat_map(|(reached_by, report)| {
        let nodes = report.nodes(BrokenLink::Relayed);
        nodes.map(move |node| (node, reached_by))
    });
    relayed.filter(|(node, _)| matches!(links.get(node), Some(None))).collect()
}

fn report(links: &Links, out_of_range: &BTreeMap<NodeId, NodeId>) -> LinkReport {
    let broken = links.iter().filter_map(|(node, peer)| {
        let link = match peer {
            Some(peer) => peer.relay.map(|_| BrokenLink::Relayed)?,
            None if out_of_range.contains_key(node) => BrokenLink::OutOfRange,
            None => BrokenLink::Unreached,
        };
        Some((*node, link))
    });
    LinkReport(broken.collect())
}
