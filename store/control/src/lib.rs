//! Cluster control plane: membership, joining and replica placement.
//!
//! - [`NodeCredentialFiles`] stores a node's key and certificate, and [`MemberList`] its view of
//!   the other nodes. Both use files in a directory next to the store.
//! - [`join_cluster`] asks a member to admit a new node. [`ControlService`] serves that request,
//!   and requests from other nodes' controllers.
//! - [`AddressDiscovery`] runs on every node, and finds peers whose addresses have changed.
//! - [`CertificateRenewer`] runs on every node, and keeps its certificate and trusted CAs up to
//!   date. [`NodeCredentialStore`] activates them.
//! - [`ClusterController`] runs on every node, and is active on the meta group's leader: it
//!   collects the state of all nodes, gets a plan from `mailrook-placement`, and executes it.
//!
//! *Architecture Invariant:* this crate makes no placement decisions and knows nothing about mail.
//! It only collects state, executes plans and persists membership.

mod account_copy;
mod account_mover;
mod address_book;
mod address_discovery;
mod ca_rotation;
mod certificate_renewer;
mod cluster_state;
mod control_call;
mod control_error;
mod control_service;
mod controller;
mod credential_files;
mod credential_store;
mod digest;
mod feature_levels;
mod files;
mod join;
mod join_attempts;
mod member_list;
mod member_list_digest;
mod move_metrics;
mod node_config;
mod node_report;
mod old_copies;
mod outdated_peers;
mod pair;
mod partner_admission;
mod peer_admission;
mod peer_generations;
mod peer_service;
mod placement_executor;
mod reconciler;
mod recovered_groups;
mod repair_service;
mod replica_comparison;
mod replica_repair;
mod resolved_addresses;
mod shared_settings;
mod site_settings;
mod slot_mover;
mod unreported_starts;
mod wire;

pub use account_mover::{AccountMoveThrottle, AccountMover, MOVED_ACCOUNT_RETENTION};
pub use address_discovery::AddressDiscovery;
pub use ca_rotation::{
    MemberCredentialStatuses, begin_ca_rotation, cluster_trust, fetch_credential_statuses,
    members_awaited,
};
pub use certificate_renewer::CertificateRenewer;
pub use cluster_state::{ClusterState, ReportedGroup, fetch_cluster_state, node_records};
pub use control_service::{ControlService, ControlServiceContext};
pub use controller::{ClusterController, PeerAddressRegistry};
pub use credential_files::NodeCredentialFiles;
pub use credential_store::{CredentialPresenter, NodeCredentialStatus, NodeCredentialStore};
pub use digest::{DigestError, ReplicaDigest};
pub use feature_levels::{FEATURE_LEVELS, FeatureLevelError, feature_levels_up_to};
pub use files::FileError;
pub use join::{
    JoinClusterError, JoinResponse, NEW_NODE_FILE, join_cluster, joining_node_id, renew_joining_key,
};
pub use mailrook_transport::PeerCallError;
pub use member_list::{MemberInfo, MemberList};
pub use move_metrics::{AccountMoveMetrics, PAUSE_BUCKETS_MS};
pub use node_config::NodeConfig;
pub use node_report::NodeReport;
pub use pair::{SETTING_PRIMARY, announce_primary, fetch_primary, set_primary};
pub use partner_admission::{Absence, PARTNER_WENT_ON, PartnerAdmission};
pub use peer_admission::PeerAdmission;
pub use peer_service::{PeerService, PeerServices, call_peer};
pub use reconciler::{Reconciler, UnreconciledAccounts};
pub use recovered_groups::QuorumRecoveredGroups;
pub use repair_service::RepairService;
pub use replica_comparison::{ReplicaCheck, ReplicaChecks, ReplicaComparison, compare_replicas};
pub use shared_settings::{SharedSettingsError, fetch_shared_settings};
pub use site_settings::fetch_leader_preference;
pub use slot_mover::{SLOTS_PER_MOVE, SlotMover, describe_slot_moves};
