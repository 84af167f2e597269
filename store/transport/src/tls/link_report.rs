//! Link report: the body of a pong, which lists the nodes to which the sender has no direct
//! connection.
//!
//! ```text
//! format  1   1
//! node    8   ┐ repeated for each such node
//! state   1   ┘ 0 not reached, 1 relayed, 2 out of range
//! ```

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use mailrook_types::NodeId;

const FORMAT: u8 = 1;

/// Maximum number of nodes in a report: four times the maximum cluster size.
const NODES_MAX: usize = 4096;

/// State of a link without a direct connection. See [`LinkRoute`](crate::LinkRoute).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum BrokenLink {
    Unreached = 0,
    Relayed = 1,
    OutOfRange = 2,
}

/// Broken links of one node; empty in a healthy cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LinkReport(pub(crate) BTreeMap<NodeId, BrokenLink>);

impl LinkReport {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = vec![FORMAT];
        for (node, link) in self.0.iter().take(NODES_MAX) {
            bytes.put_u64(node.0);
            bytes.put_u8(*link as u8);
        }
        bytes.into()
    }

    /// Decodes a pong's body; `None` if it is no report of this format.
    pub(crate) fn decode(mut body: Bytes) -> Option<LinkReport> {
        if body.try_get_u8().ok()? != FORMAT {
            return None;
        }
        let entries = std::iter::from_fn(|| {
            let node = NodeId(body.try_get_u64().ok()?);
            let link = match body.try_get_u8().ok()? {
                1 => BrokenLink::Relayed,
                2 => BrokenLink::OutOfRange,
                _ => BrokenLink::Unreached,
            };
            Some((node, link))
        });
        Some(LinkReport(entries.take(NODES_MAX).collect()))
    }

    /// Returns the nodes whose link is in the given state.
    pub(crate) fn nodes(&self, state: BrokenLink) -> impl Iterator<Item = NodeId> {
        let matching = self.0.iter().filter(move |(_, link)| **link == state);
        matching.map(|(node, _)| *node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_is_stable() {
        let links = [
            (NodeId(2), BrokenLink::Unreached),
            (NodeId(3), BrokenLink::Relayed),
            (NodeId(0x0104), BrokenLink::OutOfRange),
        ];
        let report = LinkReport(links.into());
        let wire = b"\x01\0\0\0\0\0\0\0\x02\x00\0\0\0\0\0\0\0\x03\x01\0\0\0\0\0\0\x01\x04\x02";
        assert_eq!(report.encode(), &wire[..]);
        assert_eq!(LinkReport::decode(Bytes::from_static(wire)), Some(report));
    }

    #[test]
    fn an_empty_pong_or_an_unknown_format_is_no_report() {
        assert_eq!(LinkReport::decode(Bytes::new()), None);
        assert_eq!(LinkReport::decode(Bytes::from_static(b"\x02")), None);
        let healthy = LinkReport::decode(Bytes::from_static(b"\x01"));
        assert_eq!(healthy, Some(LinkReport::default()));
    }
}
