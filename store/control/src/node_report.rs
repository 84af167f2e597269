//! Status report that a node sends to the cluster controller.

use bytes::Bytes;
use mailrook_cluster::{DiskUsage, GroupStatus, Node, NodeHealth, ReplicaRepair, SlowOperation};
use serde::{Deserialize, Serialize};

use crate::wire;

/// Disk space, replicas and health of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// True if the node refuses writes for lack of disk space.
    pub disk_full: bool,
    /// Free bytes on the data directory's file system.
    pub disk_free_bytes: u64,
    /// State of each replica.
    pub groups: Vec<GroupStatus>,
    /// Latencies and health verdict; `None` from a node with a damaged log. Sent after the report,
    /// whose encoding is frozen.
    #[serde(skip)]
    pub health: Option<NodeHealth>,
    /// Replicas whose tables have failed. Sent after the health.
    #[serde(skip)]
    pub repairs: Vec<ReplicaRepair>,
    /// Last measurement of the disk. Sent last, if the feature level allows.
    #[serde(skip)]
    pub disk_usage: Option<DiskUsage>,
}

impl NodeReport {
    /// Builds the report of the local node.
    pub fn from_node(node: &Node) -> NodeReport {
        let status = node.status();
        NodeReport {
            disk_full: status.disk_full,
            disk_free_bytes: status.disk_free_bytes,
            groups: status.groups,
            health: Some(node.health()),
            repairs: node.repairs(),
            disk_usage: status.disk_usage,
        }
    }

    /// Cause for which the node is too slow to be relied on, such as `slow fsync`.
    pub fn degraded(&self) -> Option<String> {
        let health = self.health.as_ref()?;
        match health.stalled() {
            Some((operation, _)) => Some(format!("stalled {operation}")),
            None => Some(match health.degraded?.cause {
                SlowOperation::Connect => "inbound connections fail".to_owned(),
                operation => format!("slow {operation}"),
            }),
        }
    }

    /// Encodes the reply to a request for the report with its health and its leader backoff.
    pub(crate) fn encode_with_backoff(&self) -> Bytes {
        wire::encode_message(&self.with_backoff())
    }

    /// Like [`NodeReport::encode_with_backoff`], followed by the disk usage.
    pub(crate) fn encode_with_usage(&self) -> Bytes {
        wire::encode_message(&(self.with_backoff(), &self.disk_usage))
    }

    fn with_backoff(&self) -> impl Serialize {
        let backoff = self.health.as_ref().is_some_and(|health| health.is_in_leader_backoff);
        (self, &self.health, &self.repairs, backoff)
    }
}

#[cfg(test)]
mod tests {
    use mailrook_cluster::Degradation;

    use super::*;

    #[test]
    fn health_follows_the_released_encoding() {
        let degraded = Degradation { cause: SlowOperation::Fsync, latency_ms: 100, peers_ms: 2 };
        let report = NodeReport {
            disk_full: true,
            disk_free_bytes: 7,
            disk_usage: None,
            groups: Vec::new(),
            health: Some(NodeHealth {
                degraded: Some(degraded),
                slow_disk: Some((SlowOperation::Fsync, 100)),
                is_in_leader_backoff: true,
                ..NodeHealth::default()
            }),
            repairs: Vec::new(),
        };
        assert_eq!(wire::encode_message(&report)[..], [0, 1, 7, 0]);
        let with_health = [0, 1, 7, 0, 1, 0, 0, 0, 0, 0, 0, 1, 0, 100, 2, 0];
        assert_eq!(report.encode_with_backoff()[..], [&with_health[..], &[1]].concat());
        assert_eq!(report.degraded().unwrap(), "slow fsync");
    }
}
