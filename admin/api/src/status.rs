//! Status of a server.

use mailrook_types::Domain;
use serde::{Deserialize, Serialize};

use crate::{BackupStatus, ClusterStatus, Finding, LocalClusterView, QueueOverview};

/// Status of a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServerStatus {
    pub version: String,
    pub pid: u32,
    pub hostname: Domain,
    pub uptime_seconds: u64,
    /// True if the server is ready; otherwise `not_ready_because` has the reasons.
    pub ready: bool,
    pub not_ready_because: Vec<String>,
    /// True while the node is being drained, so that new clients go to other nodes. The server
    /// still serves any client that connects.
    #[serde(default)]
    pub draining: bool,
    /// Operations that the server refuses although it is ready, each with the reason, such as `new
    /// mail is refused because the disk is full: …`.
    #[serde(default)]
    pub refuses: Vec<String>,
    pub listeners: Vec<ListenerInfo>,
    /// Status reported by the storage back end.
    pub node: serde_json::Value,
    /// Certificates presented to clients; empty while the store is opening.
    #[serde(default)]
    pub certificates: Vec<CertificateInfo>,
    /// Failed ACME certificate orders, and any other problems with `[acme]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_orders: Vec<FailedOrderInfo>,
    /// The outbound queue; `None` while the store is opening.
    #[serde(default)]
    pub queue: Option<QueueOverview>,
    /// The cluster as seen from this node; `None` on a standalone server.
    #[serde(default)]
    pub cluster: Option<ClusterStatus>,
    /// This node's local view of the cluster, set instead of `cluster` while the account directory
    /// is unreachable.
    #[serde(default)]
    pub cluster_unreached: Option<LocalClusterView>,
    /// Replicas on any node that are too far behind to catch up from the Raft log.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub catch_ups: Vec<crate::ReplicaCatchUp>,
    /// Memory budget and use of this node, followed by the other nodes that report them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub memory: Vec<crate::NodeMemory>,
    /// Backup status; `None` if backups are not configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// State of the cold tier; `None` without `cold.to`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cold: Option<Box<crate::ColdStatus>>,
    /// Scrub status of this node's replicas; `None` if the node has no replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scrub: Option<crate::ScrubStatus>,
    /// Migrations from external back ends; `None` if all have ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migrations: Option<crate::MigrationSummary>,
    /// Status of the account sync from LDAP; `None` if the cluster does not sync accounts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account_sync: Option<crate::AccountSyncStatus>,
    /// Feature level; `None` while the account directory is unreachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<crate::UpgradeStatus>,
    /// Problems that cannot be derived from the other fields: logged errors, unresponsive filters,
    /// settings that differ between nodes, and the local problems of the other nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reported_problems: Vec<Finding>,
}

/// Health check result: the server's readiness to serve clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServerHealth {
    /// True if the server is ready.
    pub ready: bool,
    /// True if the server can serve as a fallback that returns temporary errors when no server is
    /// ready. False while it is stopping, or while it is partitioned from other nodes that may be
    /// healthy.
    pub usable: bool,
    pub not_ready_because: Vec<String>,
    /// Reasons why the server is unavailable, or why its replicas have not caught up since it
    /// started. Draining is not one.
    pub not_synced_because: Vec<String>,
}

/// A certificate presented to clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CertificateInfo {
    /// File name of the certificate.
    pub name: String,
    /// Expiry time (RFC 3339).
    pub expires: String,
    /// Seconds until expiry; negative once the certificate has expired.
    pub expires_in_seconds: i64,
    /// Total validity period.
    pub lifetime_seconds: u64,
}

/// A certificate that could not be ordered or renewed. Any existing certificate stays in use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FailedOrderInfo {
    /// First DNS name of the certificate.
    pub certificate: String,
    /// Error from the CA, or the local error if the CA was unreachable.
    pub reason: String,
    /// Consecutive failed attempts.
    pub attempts: u32,
    /// Time of the next attempt (RFC 3339).
    pub next_attempt: String,
    /// Expiry time of the existing certificate, if any (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// Remedy for a problem other than a failed order. If set, `attempts` is 0 and `next_attempt`
    /// is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

/// A listening service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListenerInfo {
    pub service: String,
    pub address: String,
    pub connections: u64,
}
