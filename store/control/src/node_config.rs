//! This node's cluster-related configuration.

use mailrook_meta::{FeatureLevels, NodeDescription, StorelessNodeRoles};
use mailrook_types::NodeId;

/// This node's cluster-related configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// Node name, unique among the cluster's members.
    pub name: String,
    /// Address advertised to other nodes, as `host:port`.
    pub address: String,
    /// Failure domain, such as a rack or site. May be empty.
    pub zone: String,
    /// True if the node is a witness, which votes but does not remain leader.
    pub is_witness: bool,
    /// Feature levels that this version supports.
    pub levels: FeatureLevels,
    /// Roles of a node without the store role; `None` for a store node.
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
