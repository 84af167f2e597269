//! The hello: the first frame in each direction, which identifies the sender and its supported
//! versions.
//!
//! ```text
//! magic           4   "MRKN"
//! wire versions   2+2 lowest and highest version of the sender
//! cluster        16
//! node            8
//! class           1   class of the client's requests; the server repeats it
//! incarnation     8   random number of the sender's process
//! feature level   4   feature level of the sender's program, opaque here
//! address       2+n   host:port of the sender
//! introduction  2+n   information about the node, opaque here
//! start         2+n   information about the process, opaque here; may be missing, as from older programs
//! ```
//!
//! A later version may append fields, which older versions skip, but must never move existing ones.
//! Both sides use the highest wire version that they have in common.

use bytes::{Buf, BufMut, Bytes};
use mailrook_types::NodeId;
use thiserror::Error;

use crate::{TrafficClass, WireVersionRange};

const MAGIC: [u8; 4] = *b"MRKN";

/// Length of all fields before the address.
const FIXED_BYTES: usize = 4 + 2 + 2 + 16 + 8 + 1 + 8 + 4;

/// Maximum size of a hello, including fields added by later versions.
pub(crate) const HELLO_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeHello {
    pub(crate) wire_versions: WireVersionRange,
    pub(crate) cluster: u128,
    pub(crate) node: NodeId,
    pub(crate) class: TrafficClass,
    pub(crate) incarnation: u64,
    pub(crate) feature_level: u32,
    pub(crate) address: String,
    pub(crate) introduction: Bytes,
    pub(crate) start_info: Bytes,
}

/// Reason why the peer's hello is refused.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum HelloError {
    #[error("the peer does not speak the Mailrook cluster protocol")]
    Magic,
    #[error("the peer's hello is truncated or malformed")]
    Malformed,
    #[error("unknown traffic class {0}; is the peer running a newer version?")]
    Class(u8),
    #[error("no common wire version: the peer supports {theirs}, this node {ours}")]
    Version { theirs: WireVersionRange, ours: WireVersionRange },
    #[error("the peer is in cluster {theirs:032x}, but this node is in cluster {ours:032x}")]
    Cluster { theirs: u128, ours: u128 },
    #[error("the peer claims to be {claimed}, but its certificate is for {certified}")]
    Node { claimed: NodeId, certified: NodeId },
}

fn class_to_wire(class: TrafficClass) -> u8 {
    match class {
        TrafficClass::Consensus => 0,
        TrafficClass::Store => 1,
        TrafficClass::Control => 2,
        TrafficClass::Bulk => 3,
    }
}

fn class_from_wire(number: u8) -> Result<TrafficClass, HelloError> {
    let class = TrafficClass::ALL.get(usize::from(number)).copied();
    class.ok_or(HelloError::Class(number))
}

impl NodeHello {
    pub(crate) fn encode(&self) -> Bytes {
        let opaque_bytes = self.introduction.len() + self.start_info.len();
        let length = FIXED_BYTES + 6 + self.address.len() + opaque_bytes;
        let mut bytes = Vec::with_capacity(length);
        bytes.put_slice(&MAGIC);
        bytes.put_u16(self.wire_versions.lowest);
        bytes.put_u16(self.wire_versions.highest);
        bytes.put_u128(self.cluster);
        bytes.put_u64(self.node.0);
        bytes.put_u8(class_to_wire(self.class));
        bytes.put_u64(self.incarnation);
        bytes.put_u32(self.feature_level);
        let start_info = Some(&self.start_info[..]).filter(|start_info| !start_info.is_empty());
        let fields = [self.address.as_bytes(), &self.introduction];
        for field in fields.into_iter().chain(start_info) {
            // The options bound the address, and `NetworkState::hello` the other fields, far below 64 KiB.
            bytes.put_u16(field.len() as u16);
            bytes.put_slice(field);
        }
        bytes.into()
    }

    pub(crate) fn decode(mut body: Bytes) -> Result<NodeHello, HelloError> {
        if !body.starts_with(&MAGIC) {
            return Err(HelloError::Magic);
        }
        if body.len() < FIXED_BYTES {
            return Err(HelloError::Malformed);
        }
        body.advance(MAGIC.len());
        let wire_versions = WireVersionRange { lowest: body.get_u16(), highest: body.get_u16() };
        let (cluster, node) = (body.get_u128(), NodeId(body.get_u64()));
        let class = body.get_u8();
        let (incarnation, feature_level) = (body.get_u64(), body.get_u32());
        let address = take_field(&mut body)?;
        let introduction = take_field(&mut body)?;
        let start_info = match body.is_empty() {
            true => Bytes::new(),
            false => take_field(&mut body)?,
        };
        Ok(NodeHello {
            wire_versions,
            cluster,
            node,
            class: class_from_wire(class)?,
            incarnation,
            feature_level,
            address: String::from_utf8(address.into()).map_err(|_| HelloError::Malformed)?,
            introduction,
            start_info,
        })
    }

    /// Validates the peer's cluster and node ID, and returns the negotiated wire version.
    /// `certified` is the node named in the peer's certificate.
    pub(crate) fn negotiate_version(
        &self,
        ours: &NodeHello,
        certified: NodeId,
    ) -> Result<u16, HelloError> {
        if self.cluster != ours.cluster {
            let (theirs, ours) = (self.cluster, ours.cluster);
            return Err(HelloError::Cluster { theirs, ours });
        }
        if self.node != certified {
            let claimed = self.node;
            return Err(HelloError::Node { claimed, certified });
        }
        let (theirs, ours) = (self.wire_versions, ours.wire_versions);
        let version = theirs.highest.min(ours.highest);
        if version < theirs.lowest.max(ours.lowest) {
            return Err(HelloError::Version { theirs, ours });
        }
        Ok(version)
    }
}

fn take_field(body: &mut Bytes) -> Result<Bytes, HelloError> {
    let length = body.try_get_u16().map_err(|_| HelloError::Malformed)?;
    if body.len() < usize::from(length) {
        return Err(HelloError::Malformed);
    }
    Ok(body.split_to(usize::from(length)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn hello() -> NodeHello {
        NodeHello {
            wire_versions: WireVersionRange { lowest: 1, highest: 3 },
            cluster: 9,
            node: NodeId(4),
            class: TrafficClass::Store,
            incarnation: 5,
            feature_level: 6,
            address: "a.example.test:1".into(),
            introduction: Bytes::from_static(b"hi"),
            start_info: Bytes::from_static(b"new"),
        }
    }

    #[test]
    fn traffic_classes_are_stable() {
        for (number, class) in TrafficClass::ALL.into_iter().enumerate() {
            assert_eq!(usize::from(class_to_wire(class)), number);
            assert_eq!(class_from_wire(number as u8), Ok(class));
        }
        assert_eq!(class_from_wire(4), Err(HelloError::Class(4)));
    }

    #[test]
    fn unknown_fields_are_skipped_and_missing_ones_refused() {
        let encoded = hello().encode();
        let longer = [&encoded[..], b"later"].concat();
        assert_eq!(NodeHello::decode(longer.into()), Ok(hello()));
        for cut in 0..4 {
            assert_eq!(NodeHello::decode(encoded.slice(..cut)), Err(HelloError::Magic));
        }
        // A program that does not know the last field.
        let before = NodeHello { start_info: Bytes::new(), ..hello() };
        let known = before.encode().len();
        assert_eq!(NodeHello::decode(encoded.slice(..known)), Ok(before));
        for cut in (4..encoded.len()).filter(|cut| *cut != known) {
            assert_eq!(NodeHello::decode(encoded.slice(..cut)), Err(HelloError::Malformed));
        }
    }

    #[test]
    fn highest_common_version_is_chosen() {
        let agree = |theirs: (u16, u16), ours: (u16, u16)| {
            let of = |(lowest, highest)| NodeHello {
                wire_versions: WireVersionRange { lowest, highest },
                ..hello()
            };
            of(theirs).negotiate_version(&of(ours), NodeId(4)).ok()
        };
        assert_eq!(agree((1, 1), (1, 1)), Some(1));
        assert_eq!(agree((1, 3), (2, 5)), Some(3));
        assert_eq!(agree((2, 5), (1, 3)), Some(3));
        assert_eq!(agree((1, 1), (2, 3)), None);
        assert_eq!(agree((2, 3), (1, 1)), None);
    }

    #[test]
    fn hello_of_another_cluster_or_node_is_refused() {
        let other = NodeHello { cluster: 8, ..hello() };
        let error = hello().negotiate_version(&other, NodeId(4)).unwrap_err();
        assert!(error.to_string().contains("0009, but"), "{error}");
        let error = hello().negotiate_version(&hello(), NodeId(5)).unwrap_err();
        assert_eq!(error.to_string(), "the peer claims to be n4, but its certificate is for n5");
    }

    proptest! {
        #[test]
        fn no_bytes_are_too_much(bytes: Vec<u8>) {
            let _ = NodeHello::decode([&MAGIC[..], &bytes].concat().into());
            if let Ok(hello) = NodeHello::decode(bytes.clone().into()) {
                prop_assert!(bytes.starts_with(&hello.encode()));
            }
        }

        #[test]
        fn what_is_printed_is_read(cluster: u128, node: u64, address: String, introduction: Vec<u8>, start_info: Vec<u8>) {
            let node = NodeId(node);
            let (introduction, start_info) = (introduction.into(), start_info.into());
            let hello = NodeHello { cluster, node, address, introduction, start_info, ..hello() };
            prop_assert_eq!(NodeHello::decode(hello.encode()), Ok(hello));
        }
    }
}
