//! Cluster-wide administration, coordinated by the node that receives the request.
//!
//! - [`ClusterAdministration`]: cluster status, join tokens, replacing a node.
//! - [`FeatureLevelUpgrade`]: raising the feature level: at startup, on request or after a delay.
//! - [`ClusterSessions`]: listing and closing the sessions of all nodes.
//! - [`ScrubService`]: the background scrub, and the messages that damage affects.
//! - [`erase_deleted`]: forced erasure of deleted mail.
//! - [`ClusterPeers`]: this node's view of its peers, available even without a quorum.
//!
//! *Architecture Invariant:* this crate knows no mail protocol, and neither opens nor closes the
//! store: it works on a [`LocalNode`] that is already running.

mod administration;
mod cluster_peers;
mod cluster_status;
mod erasure;
mod faults;
mod floor;
mod local_node;
mod refusals;
mod scrub;
mod sessions;
mod upgrade;

pub use administration::ClusterAdministration;
pub use cluster_peers::ClusterPeers;
pub use cluster_status::{group_name, refused_mail};
pub use erasure::{ErasureRequest, ErasureService, erase_deleted};
pub use faults::{FaultsRequest, NodeFaults, collect_faults};
pub use local_node::LocalNode;
pub use scrub::ScrubService;
pub use sessions::{ClusterSessions, NetworkPeers, ShardLeaderHints};
pub use upgrade::{FeatureLevelUpgrade, UPGRADE_TICK, UpgradeTimer};
