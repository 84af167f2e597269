//! Records of the cluster's nodes.

use mailrook_types::{NodeId, Timestamp};
use serde::{Deserialize, Serialize};

/// Current or former member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Id, also stored in the node's data directory. It is never reused, not even after a removal.
    pub id: NodeId,
    /// Name in lower case, unique among members.
    pub name: String,
    /// `host:port` for other nodes.
    pub address: String,
    /// Failure domain, such as a rack or site; replicas are spread over zones. The empty string is
    /// a zone like any other.
    pub zone: String,
    /// Membership state of the node.
    pub state: NodeState,
    /// Log time at which the node became a member.
    pub joined: Timestamp,
    /// Feature levels that the node's version supports.
    pub levels: FeatureLevels,
}

/// Membership state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// Holds replicas, and serves clients as configured.
    Active,
    /// The node is being drained of its replicas, and gets no new ones.
    Draining,
    /// Permanently removed.
    Removed {
        /// Log time of the removal.
        at: Timestamp,
    },
    /// The node serves clients, but lacks the store role and holds no replicas.
    Storeless(StorelessNodeRoles),
}

/// Roles of a node without a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorelessNodeRoles {
    /// Receives mail: SMTP, submission, LMTP.
    pub front: bool,
    /// Serves mail clients: IMAP, POP3.
    pub proxy: bool,
}

impl NodeRecord {
    /// False for a removed node.
    pub fn is_member(&self) -> bool {
        !matches!(self.state, NodeState::Removed { .. })
    }

    /// True for a member that holds replicas or may get some.
    pub fn has_store(&self) -> bool {
        matches!(self.state, NodeState::Active | NodeState::Draining)
    }
}

/// Range of feature levels that a version of Mailrook supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureLevels {
    /// Lowest supported feature level, at least 1.
    pub lowest: u32,
    /// Highest supported feature level.
    pub highest: u32,
}

/// Self-description that a node registers in the directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    /// Id of the node.
    pub id: NodeId,
    /// Name: 1 to [`NODE_NAME_BYTES_MAX`](crate::NODE_NAME_BYTES_MAX) letters, digits, dots and hyphens, with a letter
    /// or digit at both ends. Stored in lower case.
    pub name: String,
    /// `host:port`, with an IPv6 address in brackets.
    pub address: String,
    /// Failure domain: up to [`ZONE_BYTES_MAX`](crate::ZONE_BYTES_MAX) letters, digits and `._/-`.
    pub zone: String,
    /// Feature levels that the node's version supports.
    pub levels: FeatureLevels,
}
