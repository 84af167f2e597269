//! Tracks which nodes run from old copies of their data directories, so that each node can name the
//! newest one without a quorum.
//!
//! A rejection is all that an old copy receives from a newer node, and older versions would not
//! stop for a new rejection code. So the rejection's text ends with the IDs of the old copies that
//! its sender knows. Only first-hand knowledge is sent, so an outdated entry cannot circulate.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_types::NodeId;

/// Start of the list at the end of a rejection. Peers parse it, so it must never change.
const LIST_PREFIX: &str = "; node IDs of old copies:";

/// Old copies that this process has learned of.
#[derive(Debug, Default)]
pub(crate) struct OldCopies {
    /// Peers that this node currently rejects.
    rejected: BTreeSet<NodeId>,
    /// Peers that have rejected this node, each with the list from its latest rejection.
    reported: BTreeMap<NodeId, BTreeSet<NodeId>>,
}

impl OldCopies {
    /// Records that the node `own` rejects `peer`. Returns the end of the rejection's text.
    pub(crate) fn reject(&mut self, own: NodeId, peer: NodeId) -> String {
        self.rejected.insert(peer);
        let ids = Vec::from_iter(self.first_hand(own).iter().map(|id| id.0.to_string()));
        format!("{LIST_PREFIX} {}", ids.join(" "))
    }

    /// Records that a peer's data is current.
    pub(crate) fn admit(&mut self, peer: NodeId) {
        self.rejected.remove(&peer);
    }

    /// Records that a peer has rejected this node.
    pub(crate) fn record_rejection(&mut self, by: NodeId, message: &str) {
        let list = message.rsplit_once(LIST_PREFIX).map_or("", |(_, ids)| ids);
        let ids = list.split_whitespace().filter_map(|id| id.parse().ok());
        self.reported.insert(by, ids.map(NodeId).collect());
    }

    /// Returns all old copies that the node `own` knows, which may include itself.
    pub(crate) fn all(&self, own: NodeId) -> BTreeSet<NodeId> {
        let mut all = self.first_hand(own);
        all.extend(self.reported.values().flatten().copied());
        all
    }

    fn first_hand(&self, own: NodeId) -> BTreeSet<NodeId> {
        let own = (!self.reported.is_empty()).then_some(own);
        self.rejected.iter().copied().chain(own).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_nodes_agree_on_the_old_copies_for_any_order_of_snapshots() {
        let id = |at: usize| NodeId(at as u64 + 1);
        for case in 0..4_u32.pow(4) {
            let saved_at = [0, 1, 2, 3].map(|at| case / 4_u32.pow(at) % 4);
            let mut nodes = saved_at.map(|_| OldCopies::default());
            // Each pair connects twice.
            for (by, peer) in (0..32_usize).map(|pair| (pair / 4 % 4, pair % 4)) {
                if saved_at[peer] < saved_at[by] {
                    let message = nodes[by].reject(id(by), id(peer));
                    nodes[peer].record_rejection(id(by), &message);
                }
            }
            let last = saved_at.into_iter().max().unwrap();
            let old = BTreeSet::from_iter((0..4_usize).filter(|at| saved_at[*at] < last).map(id));
            for (at, node) in nodes.iter().enumerate() {
                assert_eq!(node.all(id(at)), old, "node {at} of {saved_at:?}");
            }
        }
    }

    #[test]
    fn list_of_old_copies_has_a_stable_format_and_omits_admitted_peers() {
        let mut known = OldCopies::default();
        known.record_rejection(NodeId(4), "an old copy at generation 7");
        known.reject(NodeId(1), NodeId(2));
        known.admit(NodeId(2));
        let list = known.reject(NodeId(1), NodeId(3));
        assert_eq!(list, "; node IDs of old copies: 1 3");
    }
}
