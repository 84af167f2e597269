//! Lasting latency of links, on top of the usual delays.

use mailrook_types::NodeId;

use super::{Inner, SimNet, pair};

impl SimNet {
    /// Sets the minimum delay of a message.
    pub fn set_latency_min(&self, ms: u64) {
        self.inner.lock().latency_min_ms = ms;
    }

    /// Raises the added round-trip time between `node` and each of `peers` to at least this value.
    pub fn raise_latency(&self, node: NodeId, peers: &[NodeId], round_trip_ms: u64) {
        let mut inner = self.inner.lock();
        for peer in peers.iter().filter(|peer| **peer != node) {
            let added = inner.latencies_ms.entry(pair(node, *peer)).or_default();
            *added = round_trip_ms.max(*added);
        }
    }

    /// Removes all added latency.
    pub fn clear_latencies(&self) {
        self.inner.lock().latencies_ms.clear();
    }
}

impl Inner {
    pub(super) fn added_round_trip_ms(&self, one: NodeId, other: NodeId) -> u64 {
        let added = self.latencies_ms.get(&pair(one, other));
        added.copied().unwrap_or(0)
    }
}
