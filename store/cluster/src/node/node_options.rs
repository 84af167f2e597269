//! Options of a node.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use mailrook_transport::ClusterNetwork;
use mailrook_types::NodeId;
use tokio::runtime::Handle;

/// Options for opening a node.
#[derive(Clone)]
pub struct NodeOptions {
    /// Data directory, which is created at the first start.
    pub data_dir: PathBuf,
    /// Number of shards in a new cluster, excluding the meta group. Only used at the first start.
    pub first_shards: u32,
    /// Size of the RocksDB block cache, shared by all groups.
    pub block_cache_bytes: usize,
    /// Memory for unflushed data of all groups.
    pub write_buffer_bytes: usize,
    /// Memory for the latest log entries of all groups, used for replication and applying.
    pub log_cache_bytes: usize,
    /// Maximum size of the Raft log. Before it is reached, groups that still need old files are
    /// flushed and the files are deleted.
    pub log_bytes_max: u64,
    /// Rate limit for inbound and outbound catch-up traffic, in bytes per second.
    pub catch_up_bytes_per_second: u64,
    /// Free disk space below which new data is refused.
    pub disk_reserve_bytes: u64,
    /// True if the reserve grows from `disk_reserve_bytes` with the size of the disk.
    pub grows_disk_reserve: bool,
    /// Average write rate of garbage collection while it is active.
    pub garbage_bytes_per_second: u64,
    /// Deadline for erasing deleted data from the files.
    pub erase_within: Duration,
    /// Runtime for the groups. With `None`, the node creates its own, which shuts down with the
    /// node, so that dropping the node is equivalent to a crash. Sharing the sessions' runtime
    /// wakes fewer threads per command, which saves a fifth of the CPU time of a delivery
    /// (measured).
    pub runtime: Option<Handle>,
    /// Network to the other nodes; `None` for a single node.
    pub network: Option<Arc<dyn ClusterNetwork>>,
    /// Known peers in the cluster. Groups whose only voter is this node wait a few seconds for one
    /// of these peers to accept this node's handshake, because a peer may know that the data
    /// directory is an old copy.
    pub known_nodes: Vec<NodeId>,
    /// True if the node is a witness: it leads a group only after winning an election, and only
    /// until another voter has caught up.
    pub is_witness: bool,
    /// Time after opening for which the node asks the controller to place leaders elsewhere. It
    /// still votes and campaigns, so no group is without a leader for it.
    pub leader_backoff: Duration,
    /// Fault to inject, to verify that a test detects it.
    pub fault_injection: Option<FaultInjection>,
}

impl fmt::Debug for NodeOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeOptions").field("data_dir", &self.data_dir).finish_non_exhaustive()
    }
}

impl NodeOptions {
    /// Default options, for a small server with 2 GB of memory.
    pub fn new(data_dir: impl Into<PathBuf>) -> NodeOptions {
        NodeOptions {
            data_dir: data_dir.into(),
            first_shards: 8,
            block_cache_bytes: 128 << 20,
            write_buffer_bytes: 256 << 20,
            log_cache_bytes: 64 << 20,
            log_bytes_max: 1 << 30,
            catch_up_bytes_per_second: 64 << 20,
            disk_reserve_bytes: 512 << 20,
            grows_disk_reserve: false,
            garbage_bytes_per_second: 32 << 20,
            erase_within: Duration::from_secs(30 * 86_400),
            runtime: None,
            network: None,
            known_nodes: Vec::new(),
            is_witness: false,
            leader_backoff: Duration::ZERO,
            fault_injection: None,
        }
    }
}

/// Deliberate fault, injected to verify that a test can fail. Never enabled by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultInjection {
    /// Acknowledges entries 50 ms before they are written, so that a kill in between loses acknowledged data.
    AckBeforeFsync,
    /// Treats an entry as replicated as soon as it is sent, so that a leader failure loses
    /// acknowledged data.
    AckBeforeQuorum,
    /// Serves reads without confirming leadership, so that a deposed leader returns stale data.
    ReadWithoutBarrier,
    /// Compacts the log up to the applied position instead of the flushed one, so that a crash
    /// leaves a gap.
    CutUnflushed,
    /// Forgets the vote of a dropped replica, so that the node can vote twice in one term.
    ForgetVote,
    /// Applies entries on a primary before the standby has them, so that a failover loses them.
    ApplyBeforeStandby,
    /// Counts the responses to any earlier term check, so that a deposed leader returns stale data.
    ReuseTermCheck,
}

impl FaultInjection {
    /// Parses the name of a fault, as given in `MAILROOK_PLANT`.
    pub fn parse(name: &str) -> Option<FaultInjection> {
        Some(match name {
            "ack-before-fsync" => FaultInjection::AckBeforeFsync,
            "ack-before-quorum" => FaultInjection::AckBeforeQuorum,
            "read-without-barrier" => FaultInjection::ReadWithoutBarrier,
            "cut-unflushed" => FaultInjection::CutUnflushed,
            "forget-vote" => FaultInjection::ForgetVote,
            "apply-before-standby" => FaultInjection::ApplyBeforeStandby,
            _ => return None,
        })
    }
}
