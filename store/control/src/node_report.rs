//! Status report that a node sends to the cluster controller.

use mailrook_cluster::{GroupStatus, Node};
use serde::{Deserialize, Serialize};

/// Disk space and replicas of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// True if the node refuses writes for lack of disk space.
    pub disk_full: bool,
    /// Free bytes on the data directory's file system.
    pub disk_free_bytes: u64,
    /// State of each replica.
    pub groups: Vec<GroupStatus>,
}

impl NodeReport {
    pub(crate) fn from_node(node: &Node) -> NodeReport {
        let status = node.status();
        NodeReport {
            disk_full: status.disk_full,
            disk_free_bytes: status.disk_free_bytes,
            groups: status.groups,
        }
    }
}
