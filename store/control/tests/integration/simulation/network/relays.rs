//! Model of relaying: a cut link works again after a while, for as long as a third node reaches both ends.

use std::collections::BTreeSet;

use mailrook_transport::{LinkRoute, LinkState};
use mailrook_types::NodeId;

use super::{Inner, SimNet, pair};

/// Time from a cut to the relayed connection: the silence, the direct path's head start, and two handshakes.
const RELAYED_AFTER_MS: u64 = 2000;

/// Time for a change of links to reach the next node: one ping.
pub(super) const REPORTED_AFTER_MS: u64 = 500;

/// Relay of a pair of nodes.
pub(super) struct Relay {
    node: NodeId,
    since_ms: u64,
}

impl SimNet {
    /// Sets whether nodes can relay for each other.
    pub fn set_relaying(&self, is_relaying: bool) {
        self.inner.lock().is_relaying = is_relaying;
    }
}

impl Inner {
    /// True if nothing gets from `from` to `to`, not even through a relay.
    pub(super) fn is_severed(&self, from: NodeId, to: NodeId) -> bool {
        self.cut.contains(&(from, to)) && !self.relays.contains_key(&pair(from, to))
    }

    /// Ends relays that no longer work, and starts those that are due.
    pub(super) fn update_relays(&mut self) {
        if !self.is_relaying || self.cut.is_empty() {
            return;
        }
        let mut relays = std::mem::take(&mut self.relays);
        relays.retain(|ends, relay| self.can_relay(relay.node, *ends));
        self.relays = relays;
        let cut: BTreeSet<_> = self.cut.iter().map(|(from, to)| pair(*from, *to)).collect();
        for ends in cut {
            let blocked = self.blocked.get(&ends);
            let is_due = blocked.is_some_and(|since| self.now_ms >= since + RELAYED_AFTER_MS);
            let is_paused = self.paused.contains(&ends.0) || self.paused.contains(&ends.1);
            if !is_due || is_paused || self.relays.contains_key(&ends) {
                continue;
            }
            let mut nodes = self.nodes.keys().copied();
            if let Some(node) = nodes.find(|node| self.can_relay(*node, ends)) {
                let since_ms = self.now_ms;
                self.relays.insert(ends, Relay { node, since_ms });
                self.connect(ends.0, ends.1);
            }
        }
    }

    fn can_relay(&self, relay: NodeId, (one, other): (NodeId, NodeId)) -> bool {
        let reaches = |end: NodeId| {
            end != relay
                && self.nodes.contains_key(&end)
                && !self.cut.contains(&(relay, end))
                && !self.cut.contains(&(end, relay))
        };
        self.is_member(relay) && !self.paused.contains(&relay) && reaches(one) && reaches(other)
    }

    /// True for a running node, and false for the host of the clients.
    fn is_member(&self, node: NodeId) -> bool {
        let present = self.nodes.get(&node);
        present.is_some_and(|present| present.introduce.is_some())
    }

    fn is_up(&self, from: NodeId, to: NodeId) -> bool {
        self.links.get(&(from, to)) == Some(&LinkState::Up)
    }

    /// Route as it is known from relays that are at least `age_ms` old.
    pub(super) fn route(&self, from: NodeId, to: NodeId, age_ms: u64) -> LinkRoute {
        if self.is_up(from, to) {
            let relay = self.relays.get(&pair(from, to));
            return relay.map_or(LinkRoute::Direct, |relay| LinkRoute::Relayed(relay.node));
        }
        let is_witness = |peer: &NodeId| {
            let relay = self.relays.get(&pair(*peer, to));
            self.is_up(from, *peer)
                && relay.is_some_and(|relay| self.now_ms >= relay.since_ms + age_ms)
        };
        let witness = self.nodes.keys().copied().find(is_witness);
        witness.map_or(LinkRoute::Unreached, LinkRoute::OutOfRange)
    }

    /// Number of nodes out of range for `of`, as `asker` knows it.
    pub(super) fn out_of_range_count(&self, asker: NodeId, of: NodeId) -> Option<usize> {
        let hops = if asker == of { 1 } else { 2 };
        let is_out_of_range = |to: &&NodeId| {
            **to != of
                && matches!(
                    self.route(of, **to, hops * REPORTED_AFTER_MS),
                    LinkRoute::OutOfRange(_)
                )
        };
        let is_known = self.is_relaying && (asker == of || self.is_up(asker, of));
        is_known.then(|| self.nodes.keys().filter(is_out_of_range).count())
    }
}
