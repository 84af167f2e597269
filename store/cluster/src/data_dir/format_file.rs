//! The data directory's `FORMAT` file, which is human-readable and can be parsed by every version
//! of Mailrook.

use std::{fmt::Write, io, path::Path};

use super::damage_error;
use crate::NodeOpenError;

/// Format version that this build writes, and the highest that it can read.
const VERSION: u32 = 1;
const TITLE: &str = "mailrook data directory";

/// Identity of a node, generated once at random and never reused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeIdentity {
    /// Id of the cluster.
    pub(crate) cluster_id: u128,
    /// Id of the node, never zero.
    pub(crate) node_id: u64,
}

impl NodeIdentity {
    /// Generates a new identity.
    pub(crate) fn generate() -> io::Result<NodeIdentity> {
        let mut bytes = [0; 24];
        crate::simulation::fill_random(&mut bytes)?;
        let (cluster, node) = bytes.split_at(16);
        let number =
            |bytes: &[u8]| bytes.iter().fold(0u128, |sum, byte| sum << 8 | u128::from(*byte));
        // Use 63 bits, so that the ID is positive in any language that parses it from JSON. Zero is
        // reserved for "none".
        let node_id = (number(node) as u64 >> 1).max(1);
        Ok(NodeIdentity { cluster_id: number(cluster), node_id })
    }

    /// Cluster id as text.
    pub(crate) fn cluster_name(&self) -> String {
        format!("{:032x}", self.cluster_id)
    }

    /// Serializes the identity as the contents of the `FORMAT` file.
    pub(crate) fn to_text(&self) -> String {
        let mut text = format!(
            "{TITLE}\nformat {VERSION}\ncluster {}\nnode {}\n",
            self.cluster_name(),
            self.node_id
        );
        let crc = crc32fast::hash(text.as_bytes());
        // Writing to a String cannot fail.
        let _ = writeln!(text, "checksum {crc:08x}");
        text
    }

    /// Parses the content of the file. The version is checked first, because a newer format may have other
    /// lines.
    pub(crate) fn parse(
        path: &Path,
        root: &Path,
        text: &[u8],
    ) -> Result<NodeIdentity, NodeOpenError> {
        let unreadable = || damage_error(path, "the contents are corrupt");
        let text = str::from_utf8(text).map_err(|_| unreadable())?;
        let field = |name: &str| {
            text.lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
                .ok_or_else(unreadable)
        };
        if text.lines().next() != Some(TITLE) {
            return Err(unreadable());
        }
        let found = field("format")?.parse().map_err(|_| unreadable())?;
        if found > VERSION {
            return Err(NodeOpenError::NewerFormat {
                path: root.to_owned(),
                found,
                known: VERSION,
            });
        }
        let identity = NodeIdentity {
            cluster_id: u128::from_str_radix(field("cluster")?, 16).map_err(|_| unreadable())?,
            node_id: field("node")?.parse().map_err(|_| unreadable())?,
        };
        if identity.to_text() == text { Ok(identity) } else { Err(unreadable()) }
    }
}
