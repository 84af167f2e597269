//! Status of a server.

use mailrook_types::Domain;
use serde::{Deserialize, Serialize};

use crate::{BackupStatus, ClusterStatus, Finding, LocalClusterView, QueueOverview};

/// Status of a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerStatus {
    pub version: String,
    pub pid: u32,
    pub hostname: Domain,
    pub uptime_seconds: u64,
    /// True if it takes its work; the next field says why it does not.
    pub ready: bool,
    pub not_ready_because: Vec<String>,
    /// True while new clients are sent to other nodes, as an administrator asked. It serves whoever comes.
    #[serde(default)]
    pub draining: bool,
    /// Work that it refuses although it is ready, with the reason: `new mail is refused, as the disk is full: …`
    #[serde(default)]
    pub refuses: Vec<String>,
    pub listeners: Vec<ListenerInfo>,
    /// The back end, as it tells of itself.
    pub node: serde_json::Value,
    /// Those that clients are shown; none while the store is being opened.
    #[serde(default)]
    pub certificates: Vec<CertificateInfo>,
    /// Failed orders, and all other problems of `[acme]`. Empty if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_orders: Vec<FailedOrderInfo>,
    /// Mail under way to other systems; none while the store is being opened.
    #[serde(default)]
    pub queue: Option<QueueOverview>,
    /// The cluster, as far as this node can see; none for a node that is alone.
    #[serde(default)]
    pub cluster: Option<ClusterStatus>,
    /// Replacement for `cluster` while the cluster's directory cannot be reached.
    #[serde(default)]
    pub cluster_unreached: Option<LocalClusterView>,
    /// Replicas on any node that are catching up beyond the log's reach.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub catch_ups: Vec<crate::ReplicaCatchUp>,
    /// Backups; none if they are not configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// Scrub of this node's replicas; none if it has no replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scrub: Option<crate::ScrubStatus>,
    /// Problems that do not follow from the other fields: logged errors, unresponsive filters,
    /// settings that differ between nodes, and the local problems of the other nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reported_problems: Vec<Finding>,
}

/// Fitness of a server for clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerHealth {
    /// True if it takes its work.
    pub ready: bool,
    /// True if it can tell clients to try later where no server is ready. One that stops cannot, and one that is cut off from the others should
    /// not: they may be well.
    pub usable: bool,
    pub not_ready_because: Vec<String>,
}

/// A certificate that clients are shown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateInfo {
    /// Its file.
    pub name: String,
    /// RFC 3339.
    pub expires: String,
    /// Negative once it has expired.
    pub expires_in_seconds: i64,
    /// Whole time of its validity; none from older servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime_seconds: Option<u64>,
}

/// A certificate that could not be ordered or renewed. An old one stays in use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedOrderInfo {
    /// Its first name.
    pub certificate: String,
    /// The authority's words, or ours if it was not reached.
    pub reason: String,
    /// Failed attempts in a row.
    pub attempts: u32,
    /// RFC 3339.
    pub next_attempt: String,
    /// Expiration of the old one, if there is any. RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// Remedy of a problem that is not a failed order. Then `attempts` is 0, and `next_attempt` is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

/// A service that listens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerInfo {
    pub service: String,
    pub address: String,
    pub connections: u64,
}
