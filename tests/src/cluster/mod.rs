//! Cluster of processes in network namespaces that the test makes itself, with faults of nodes and
//! between them.
//!
//! [`Cluster`] is the whole: it founds a cluster, adds nodes, and controls every node's process,
//! disk, clock and network. [`Fault`] lists the possible faults; [`Cluster::heal`] ends all of
//! them. [`Clients`] produce the load and keep the ledgers, [`Probe`] is a client whose
//! interruptions are measured, and [`run_rounds`] the loop of random faults.
//!
//! This needs root, for namespaces, rules and mounts; it has no effect outside them, and leaves
//! nothing behind, however it ends.

mod bucket;
mod burst;
mod certificate;
mod clients;
mod disk;
mod excuse;
mod fault;
mod filled;
mod latency;
mod member;
mod network;
mod probe;
mod rig;
mod rounds;
mod shim;
mod space;
mod sweeper;
mod view;

pub use bucket::{Bucket, PackTraffic};
pub use burst::Burst;
pub use certificate::ServerCertificate;
pub use clients::{Begun, Client, Clients};
pub use disk::SmallDisk;
pub use excuse::is_excused;
pub use fault::Fault;
pub use filled::{Delivered, FilledCluster};
pub use latency::delayed_port;
pub use member::{DISK_RESERVE_MEBIBYTES, Member, NETWORK_PORTS, PORTS};
pub use network::Network;
pub use probe::{Probe, Seen, Service};
pub use rig::{Cluster, ClusterOptions};
pub use rounds::{Rounds, RoundsReport, run_rounds};
pub use shim::{Control, DiskFault, DiskOp, Shim};
pub use space::Space;
pub use view::{GroupView, NodeView, View};
