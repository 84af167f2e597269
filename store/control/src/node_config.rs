//! Description of this node from its configuration.

use mailrook_meta::{FeatureLevels, NodeDescription, StorelessNodeRoles};
use mailrook_types::NodeId;

/// Description of this node from its configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// Name, unique among members.
    pub name: String,
    /// `host:port` for other nodes.
    pub address: String,
    /// Failure domain, as a rack or site; may be empty.
    pub zone: String,
    /// True if the node votes and keeps no leadership.
    pub is_witness: bool,
    /// Feature levels that the program supports.
    pub levels: FeatureLevels,
    /// Roles of a node without a store; `None` for one with a store.
    pub front: Option<StorelessNodeRoles>,
}

impl NodeConfig {
    pub(crate) fn to_description(&self, id: NodeId) -> NodeDescription {
        NodeDescription {
            id,
            name: self.name.clone(),
            address: self.address.clone(),
            zone: self.zone.clone(),
            levels: self.levels,
        }
    }
}
