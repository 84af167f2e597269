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
    /// Number of shards of a new cluster, beside the meta group. Only used at the first start.
    pub first_shards: u32,
    /// Size of the cache of table blocks, shared by all groups.
    pub block_cache_bytes: usize,
    /// Memory for unflushed data of all groups.
    pub write_buffer_bytes: usize,
    /// Memory for the latest log entries of all groups, used for replication and applying.
    pub log_cache_bytes: usize,
    /// Most bytes of the log. Before it is reached, old files are deleted, and groups that need them are
    /// flushed.
    pub log_bytes_max: u64,
    /// Most bytes per second that the node sends and receives for replicas that catch up.
    pub catch_up_bytes_per_second: u64,
    /// Free disk space below which new data is refused.
    pub disk_reserve_bytes: u64,
    /// Mean rate at which garbage collection writes while it works.
    pub garbage_bytes_per_second: u64,
    /// Time within which deleted data is gone from the files.
    pub erase_within: Duration,
    /// Runtime for the groups. With `None` the node has its own, which ends with the node, so that dropping
    /// the node is like a crash. On the sessions' runtime a command wakes fewer threads, which saves a fifth
    /// of the CPU time of a delivery (measured).
    pub runtime: Option<Handle>,
    /// Network to the other nodes; `None` for a single node.
    pub network: Option<Arc<dyn ClusterNetwork>>,
    /// Other known nodes of the cluster. Groups with this node as their only voter wait until one of these
    /// has accepted its hello, or some seconds have passed, because one of them may know that the data
    /// directory is an old copy.
    pub known_nodes: Vec<NodeId>,
    /// True if the node leads a group only when it wins an election, and only until another voter has its
    /// log.
    pub is_witness: bool,
    /// Fault that a test injects, to prove that it would be detected.
    pub fault_injection: Option<FaultInjection>,
}

impl fmt::Debug for NodeOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeOptions")
            .field("data_dir", &self.data_dir)
            .finish_non_exhaustive()
    }
}

/// Most shards with a replica on a node. With the meta group these are 64 groups, a bound set by the idle
/// cost of openraft.
pub const SHARDS_MAX: u32 = 63;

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
            garbage_bytes_per_second: 32 << 20,
            erase_within: Duration::from_secs(30 * 86_400),
            runtime: None,
            network: None,
            known_nodes: Vec::new(),
            is_witness: false,
            fault_injection: None,
        }
    }
}

/// Deliberate fault for tests: a test that cannot fail proves nothing. Never active by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultInjection {
    /// Acknowledges entries 50 ms before they are written, so that a kill in between loses acknowledged data.
    AckBeforeFsync,
    /// Counts an entry as stored on another replica as soon as it is sent, so that the leader's failure loses
    /// acknowledged data.
    AckBeforeQuorum,
    /// Reads without checking that this replica still leads, so that a replaced leader returns old data.
    ReadWithoutBarrier,
    /// Compacts the log up to the applied and not the flushed state, so that a crash leaves a gap.
    CutUnflushed,
    /// Forgets the vote of a dropped replica, so that the node can vote twice in one term.
    ForgetVote,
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
            _ => return None,
        })
    }
}
