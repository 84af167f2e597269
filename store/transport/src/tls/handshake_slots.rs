//! Limits on connections that have not authenticated yet.
//!
//! Handshake slots are limited, and counted per source. Some are reserved for the addresses of
//! known nodes, so that unknown clients cannot lock a node out, however many there are.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use mailrook_net::client_prefix_of;
use parking_lot::Mutex;

/// Total number of handshake slots.
const HANDSHAKES_MAX: usize = 128;

/// Slots reserved for known nodes: enough for eight nodes to reconnect all their traffic classes at
/// once.
const RESERVED_FOR_NODES: usize = 32;

/// Maximum slots per source. Several nodes may share an address, for example in development.
const HANDSHAKES_PER_SOURCE_MAX: usize = 48;

/// Key by which handshake slots are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum HandshakeSource {
    /// Address of a known node.
    Node(IpAddr),
    /// Network prefix of an unknown client.
    UnknownNetwork(IpAddr),
}

impl HandshakeSource {
    pub(crate) fn of(address: IpAddr, is_node: bool) -> HandshakeSource {
        match is_node {
            true => HandshakeSource::Node(address.to_canonical()),
            false => HandshakeSource::UnknownNetwork(client_prefix_of(address)),
        }
    }
}

#[derive(Default)]
struct SlotCounts {
    by_source: HashMap<HandshakeSource, usize>,
    all: usize,
    strangers: usize,
}

/// Counter of the slots in use.
#[derive(Default)]
pub(crate) struct HandshakeSlots {
    counts: Mutex<SlotCounts>,
}

/// A handshake slot, released when it is dropped.
pub(crate) struct HandshakeSlot {
    slots: Arc<HandshakeSlots>,
    source: HandshakeSource,
}

impl HandshakeSlots {
    /// Acquires a slot; `None` if none is available for this source.
    pub(crate) fn admit(
        self: &Arc<HandshakeSlots>,
        source: HandshakeSource,
    ) -> Option<HandshakeSlot> {
        let mut counts = self.counts.lock();
        let is_stranger = matches!(source, HandshakeSource::UnknownNetwork(_));
        let source_count = counts.by_source.get(&source).copied().unwrap_or(0);
        if counts.all >= HANDSHAKES_MAX
            || source_count >= HANDSHAKES_PER_SOURCE_MAX
            || is_stranger && counts.strangers >= HANDSHAKES_MAX - RESERVED_FOR_NODES
        {
            return None;
        }
        counts.by_source.insert(source, source_count + 1);
        counts.all += 1;
        counts.strangers += usize::from(is_stranger);
        let slots = Arc::clone(self);
        Some(HandshakeSlot { slots, source })
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        let mut counts = self.slots.counts.lock();
        counts.all -= 1;
        counts.strangers -= usize::from(matches!(self.source, HandshakeSource::UnknownNetwork(_)));
        if let Some(source_count) = counts.by_source.get_mut(&self.source) {
            *source_count -= 1;
            if *source_count == 0 {
                counts.by_source.remove(&self.source);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stranger(text: &str) -> HandshakeSource {
        HandshakeSource::of(text.parse().unwrap(), false)
    }

    fn many(
        slots: &Arc<HandshakeSlots>,
        sources: impl Iterator<Item = HandshakeSource>,
    ) -> Vec<HandshakeSlot> {
        sources.map_while(|source| slots.admit(source)).collect()
    }

    #[test]
    fn slots_are_limited_and_released() {
        let slots = Arc::new(HandshakeSlots::default());
        let one = many(&slots, std::iter::repeat(stranger("192.0.2.1")));
        assert_eq!(one.len(), HANDSHAKES_PER_SOURCE_MAX);
        let others = (2..=255).map(|n| stranger(&format!("192.0.2.{n}")));
        let others = many(&slots, others);
        assert_eq!(one.len() + others.len(), HANDSHAKES_MAX - RESERVED_FOR_NODES);
        drop(one);
        assert!(slots.admit(stranger("192.0.2.1")).is_some());
        drop(others);
        slots.admit(stranger("192.0.2.1"));
        let counts = slots.counts.lock();
        assert!(counts.by_source.is_empty());
        assert_eq!((counts.all, counts.strangers), (0, 0));
    }

    #[test]
    fn ipv6_network_counts_as_one_source() {
        let slots = Arc::new(HandshakeSlots::default());
        let hosts = (0..200).map(|n| stranger(&format!("2001:db8:0:1:{n:x}::{n:x}")));
        let admitted = many(&slots, hosts);
        assert_eq!(admitted.len(), HANDSHAKES_PER_SOURCE_MAX);
        assert!(slots.admit(stranger("2001:db8:0:2::1")).is_some());
        let mapped = stranger("::ffff:192.0.2.1");
        assert_eq!(mapped, stranger("192.0.2.1"));
        assert_ne!(mapped, stranger("::ffff:192.0.2.2"));
    }

    #[test]
    fn slots_are_reserved_for_nodes() {
        let slots = Arc::new(HandshakeSlots::default());
        let networks = (0..500).map(|n| stranger(&format!("2001:db8:0:{n:x}::1")));
        let strangers = many(&slots, networks);
        assert_eq!(strangers.len(), HANDSHAKES_MAX - RESERVED_FOR_NODES);
        // A node's address within the same network.
        let node = HandshakeSource::of("2001:db8:0:1::7".parse().unwrap(), true);
        let nodes = many(&slots, std::iter::repeat(node));
        assert_eq!(nodes.len(), RESERVED_FOR_NODES);
    }
}
