//! A node's storage back end: its data directory, its Raft log and its replicas.

mod archive_wait;
mod damaged_node;
mod disk_growth;
mod disk_usage;
mod error;
mod export;
mod former_tables;
mod garbage;
mod health_monitor;
mod health_probe;
mod import;
mod leader_failover;
mod leader_reach;
mod leader_reports;
mod leadership_fitness;
mod log_application;
mod machine_clock;
mod maintenance;
mod node_environment;
mod node_options;
mod opened_data_dir;
mod opening;
mod pair;
mod quorum_recovery;
mod replica_repair;
mod replica_restart;
mod replicas;
mod request_handlers;
mod restored_part;
mod scrub;
mod shutdown_purge;
mod status;
mod surviving_replicas;
#[cfg(test)]
mod tests;
mod unfreed_mail;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{Arc, Weak, atomic::AtomicBool},
    thread::JoinHandle,
    time::Duration,
};

use futures::future::BoxFuture;
use mailrook_admin_types::metrics::CacheStats;
use mailrook_kv::StateMachine;
use mailrook_transport::ClusterNetwork;
use mailrook_types::{NodeId, ShardId};
use parking_lot::{Mutex, RwLock};
use tokio::{runtime::Runtime, task::JoinHandle as Task};

pub use damaged_node::DamagedNode;
pub use disk_usage::DiskUsage;
pub use error::NodeOpenError;
pub use export::{CommittedEntries, CommittedEntry, ExportPosition};
pub use former_tables::{FormerTables, former_groups};
pub use garbage::{ErasureFailures, GarbageStatus, ReplicaGarbage};
pub use import::{
    DataDirImport, GroupImport, ImportError, ImportPosition, ImportStage, ImportedEntry,
    import_folder,
};
pub(crate) use leader_failover::report_lost_leadership;
pub use machine_clock::{CLOCK_JUMP_MIN, ClockStatus, EARLIEST_PLAUSIBLE_MS, JUMP_BELIEVED_AFTER};
pub use node_environment::NodeEnvironment;
pub use node_options::{FaultInjection, NodeOptions};
pub use pair::{Pair, PairState};
pub use quorum_recovery::QuorumRecovery;
pub use replica_repair::{RepairStage, ReplicaRepair};
pub use replicas::CommitPosition;
pub use restored_part::{PartIdentity, RestoredPart};
pub use scrub::{
    ChunkDonors, ReplicaScrubReport, ScrubDamage, ScrubOptions, ScrubPeers, ScrubReport,
    ScrubRequest, ScrubResponse, Scrubber,
};
pub use status::NodeStatus;
pub use surviving_replicas::{LogAnchor, ReplicaReport, SurvivingReplica};

use crate::{
    ConsensusGroup, GroupLoad, GroupStatus,
    data_dir::{DataDir, HardStateGuard, NodeIdentity},
    disk_reserve::DiskReserve,
    group::raft::{ClockCorrection, PeerContactGate, RaftGroup, SnapshotSender, TermCheck},
    log::SharedLog,
    simulation::run_blocking,
    state::StateStoreEngine,
};

/// Creates the state machine for a group.
pub type StateMachineFactory = Arc<dyn Fn(ShardId) -> Arc<dyn StateMachine> + Send + Sync>;

/// State shared by the groups and maintenance.
struct NodeInner {
    dir: DataDir,
    hard_state: Arc<HardStateGuard>,
    log: Arc<SharedLog>,
    reserve: Arc<DiskReserve>,
    /// Lower limit of the reserve, if it follows the size of the disk.
    automatic_reserve_min: Option<u64>,
    disk_usage: Mutex<Option<DiskUsage>>,
    write_buffer_bytes: u64,
    garbage: garbage::GarbageCollection,
    log_bytes_max: u64,
    log_cache_bytes: usize,
    state_machines: StateMachineFactory,
    network: Arc<dyn ClusterNetwork>,
    term_check: Arc<TermCheck>,
    snapshots: SnapshotSender,
    clock_correction: ClockCorrection,
    state_engine: Arc<dyn StateStoreEngine>,
    clock: Arc<machine_clock::MachineClock>,
    fault_injection: Option<FaultInjection>,
    groups: RwLock<BTreeMap<ShardId, Arc<RaftGroup>>>,
    repair_stages: replica_repair::RepairStages,
    /// Client of the node's [`Scrubber`], once there is one.
    scrub_peers: Mutex<Option<Weak<dyn ScrubPeers>>>,
    /// Start of the running round of flushes and log compactions.
    maintenance_since: Mutex<Option<tokio::time::Instant>>,
    /// Replicas that cannot even run log-only, each with the cause. They are not in `groups`.
    damaged: Mutex<BTreeMap<ShardId, String>>,
    /// Held while a replica is added or dropped.
    replica_changes: tokio::sync::Mutex<()>,
    /// Replicas that must not be dropped, because a recovery may continue from them.
    protected: Mutex<BTreeSet<ShardId>>,
    leader_reports: leader_reports::LeaderReports,
    health: Mutex<health_monitor::PublishedHealth>,
    /// True while the node is transferring its leaderships and accepts no new ones.
    is_leaving: AtomicBool,
    /// See [`NodeOptions::is_witness`].
    is_witness: bool,
    /// End of [`NodeOptions::leader_backoff`].
    leader_backoff_until: tokio::time::Instant,
    /// Position of each replica's tables when the node was opened.
    positions_at_start: BTreeMap<ShardId, ExportPosition>,
    /// Peers that were known at startup.
    known_nodes: Vec<NodeId>,
    peer_contact: PeerContactGate,
    pairing: pair::Pairing,
    /// Reason why the node is fenced (barred from serving its data), if it is.
    fence_cause: Mutex<Option<String>>,
    runtime: tokio::runtime::Handle,
}

impl NodeInner {
    fn group(&self, shard: ShardId) -> Option<Arc<RaftGroup>> {
        self.groups.read().get(&shard).cloned()
    }

    fn groups(&self) -> Vec<Arc<RaftGroup>> {
        self.groups.read().values().cloned().collect()
    }
}

/// Maximum time that a shutdown waits for the threads of the node's own runtime.
const RUNTIME_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A node's open storage back end.
///
/// Dropping it without calling [`Node::shutdown`] is equivalent to a crash: no acknowledged data is
/// lost, and the next startup replays the log. If [`NodeOptions::runtime`] is set, the groups keep
/// running until that runtime shuts down.
pub struct Node {
    inner: Arc<NodeInner>,
    /// Maintenance threads. Dropping a sender stops its thread.
    maintenance_threads: Mutex<Vec<maintenance::MaintenanceThread>>,
    /// Task of [`leader_failover`], aborted with the node.
    leader_failover: Task<()>,
    health_monitor: Task<()>,
    replica_repairs: Task<()>,
    /// The node's own runtime, unless the options provide one. It must be the last field, because
    /// the other fields run on it.
    runtime: Mutex<Option<Runtime>>,
}

impl Node {
    /// Opens the data directory, creating it if necessary.
    ///
    /// Returns once the replicas have replayed the log and are ready, except those that wait for
    /// [`NodeOptions::known_nodes`].
    ///
    /// # Errors
    /// Fails with a [`NodeOpenError`] that tells the operator what to do. The directory is left
    /// unchanged, except that work interrupted by a crash may have been completed.
    pub async fn open(
        options: NodeOptions,
        machines: StateMachineFactory,
    ) -> Result<Node, NodeOpenError> {
        Node::open_with_environment(options, machines, NodeEnvironment::default()).await
    }

    /// Opens the data directory in a custom environment, for tests and simulations.
    ///
    /// # Errors
    /// See [`NodeOpenError`].
    pub fn open_with_environment(
        options: NodeOptions,
        machines: StateMachineFactory,
        parts: NodeEnvironment,
    ) -> BoxFuture<'static, Result<Node, NodeOpenError>> {
        Box::pin(opening::open(options, machines, parts))
    }

    /// Creates the data directory for the first node of a new cluster with `shards` shards, and
    /// returns the cluster ID and node ID. `data_dir` must be empty or missing.
    ///
    /// # Errors
    /// See [`NodeOpenError`].
    pub fn create_first_node(
        data_dir: &Path,
        shards: u32,
    ) -> Result<(u128, NodeId), NodeOpenError> {
        let identity = NodeIdentity::generate().map_err(|source| {
            crate::data_dir::io_error("generating a node identity for", data_dir, source)
        })?;
        let groups: Vec<ShardId> = (0..=shards).map(ShardId).collect();
        RestoredPart::check_no_restore(data_dir)?;
        DataDir::initialize(data_dir, &groups, &identity)?;
        Ok((identity.cluster_id, NodeId(identity.node_id)))
    }

    /// Creates the data directory of `node`, which joins an existing cluster and has no replicas yet.
    /// `data_dir` must be empty or missing.
    ///
    /// # Errors
    /// See [`NodeOpenError`].
    pub fn create_joining_node(
        data_dir: &Path,
        cluster_id: u128,
        node: NodeId,
    ) -> Result<(), NodeOpenError> {
        let identity = NodeIdentity { cluster_id, node_id: node.0 };
        DataDir::initialize(data_dir, &[], &identity)
    }

    /// Reads the cluster ID and node ID from the data directory at `data_dir`; `None` if it is
    /// empty or missing.
    ///
    /// # Errors
    /// See [`NodeOpenError`].
    pub fn read_identity(data_dir: &Path) -> Result<Option<(u128, NodeId)>, NodeOpenError> {
        let identity = DataDir::read_identity_of(data_dir)?;
        Ok(identity.map(|known| (known.cluster_id, NodeId(known.node_id))))
    }

    /// Replica of a group, if this node has one.
    pub fn group(&self, shard: ShardId) -> Option<Arc<dyn ConsensusGroup>> {
        let group = self.inner.group(shard)?;
        Some(group as Arc<dyn ConsensusGroup>)
    }

    /// All replicas, beginning with the meta group's.
    pub fn groups(&self) -> impl Iterator<Item = Arc<dyn ConsensusGroup>> {
        let groups = self.inner.groups();
        groups.into_iter().map(|group| group as Arc<dyn ConsensusGroup>)
    }

    /// Id of this node, generated at random with the data directory.
    pub fn node_id(&self) -> NodeId {
        NodeId(self.inner.dir.identity().node_id)
    }

    /// Id of the cluster.
    pub fn cluster_id(&self) -> u128 {
        self.inner.dir.identity().cluster_id
    }

    /// Returns the local time in Unix milliseconds, ignoring forward jumps that have not yet been
    /// accepted.
    pub fn wall_clock_ms(&self) -> i64 {
        self.inner.clock.now_ms()
    }

    /// Returns the time according to the majority of nodes, and any jumps in the local clock.
    pub fn clock_status(&self) -> ClockStatus {
        self.inner.clock.status(self.inner.clock_correction.get())
    }

    /// Notes that a peer dates mail by a clock with this offset from the majority's time, in milliseconds.
    pub fn note_peer_clock(&self, offset_ms: i64) {
        self.inner.clock.note_offset(self.inner.clock_correction.get().saturating_add(offset_ms));
    }

    /// Sets the offset between the clock of the majority of nodes and the local clock, in
    /// milliseconds.
    pub fn set_clock_correction(&self, ms: i64) {
        self.inner.clock_correction.set(ms);
    }

    /// Generation of the data directory: a counter that increases with each saved vote or log
    /// position. If peers have seen a higher generation, the directory is an old copy.
    pub fn generation(&self) -> u64 {
        self.inner.hard_state.report_generation()
    }

    /// Value of [`Node::generation`] when this process opened the data directory. Earlier processes
    /// reported at most this value, and this process reports higher ones.
    pub fn generation_at_start(&self) -> u64 {
        self.inner.hard_state.generation_at_open()
    }

    /// Stops all replicas for as long as the node is open, because a peer has determined that its
    /// data must not be served. The data is left unchanged.
    pub fn fence(&self, cause: &str) {
        let first = self.inner.fence_cause.lock().replace(cause.to_owned()).is_none();
        if first {
            // No error, which `status` would go on showing after the node has been admitted again.
            tracing::warn!(cause, "this node must not serve its data; stopping all replicas");
        }
        for group in self.inner.groups().iter().filter(|group| group.is_running()) {
            group.fence(cause);
        }
    }

    /// Returns the node's current status.
    pub fn status(&self) -> NodeStatus {
        let inner = &self.inner;
        let running = inner.groups();
        let running = running.iter().map(|group| group.status());
        let damaged = inner.damaged.lock().clone().into_iter();
        let damaged = damaged.map(|(shard, cause)| GroupStatus::stopped(shard, cause));
        let mut groups: Vec<GroupStatus> = running.chain(damaged).collect();
        groups.sort_by_key(|group| group.shard);
        NodeStatus {
            cluster_id: inner.dir.identity().cluster_name(),
            node_id: self.node_id().0,
            disk_free_bytes: inner.reserve.free_bytes(),
            disk_reserve_bytes: inner.reserve.reserve_bytes(),
            disk_resume_bytes: inner.reserve.resume_bytes(),
            disk_full: inner.reserve.is_full(),
            disk_usage: inner.disk_usage.lock().clone(),
            log_bytes: inner.log.store().map_or(0, |log| log.used_bytes()),
            garbage: inner.garbage.status(),
            catch_up_received_bytes: inner.snapshots.traffic.received_bytes(),
            catch_ups: (inner.groups().iter())
                .filter_map(|group| group.catch_up_status())
                .collect(),
            pair: self.pair_state(),
            groups,
        }
    }

    /// Returns the recent load of each replica. It waits for no disk, peer or command.
    pub fn load(&self) -> Vec<GroupLoad> {
        self.inner.groups().iter().map(|group| group.load()).collect()
    }

    /// Counters and size of the cache of index records, which all replicas share.
    pub fn record_cache_stats(&self) -> CacheStats {
        self.inner.state_engine.record_cache_stats()
    }

    /// Drains in-flight proposals, flushes every group and closes the directory, so that the next
    /// startup has nothing to replay. Idempotent.
    pub async fn shutdown(&self) {
        self.close(false).await;
    }

    /// Shuts down, and deletes the Raft log's files if no replica or backup needs their entries. A
    /// backup must have called [`Node::keep_log_after`] by now.
    pub async fn shutdown_and_purge_log(&self) {
        self.close(true).await;
    }

    fn close(&self, purges_log: bool) -> BoxFuture<'_, ()> {
        Box::pin(self.close_unboxed(purges_log))
    }

    async fn close_unboxed(&self, purges_log: bool) {
        self.leader_failover.abort();
        self.health_monitor.abort();
        self.replica_repairs.abort();
        let upkeep = self.stop_maintenance();
        self.inner.reserve.stop_waiting();
        // Wait for any replica restart to finish, so that the replica is closed with the others.
        drop(self.inner.replica_changes.lock().await);
        // Closing a group cancels its compactions, which a maintenance thread may be waiting for.
        let groups = self.inner.groups();
        let is_purge_due = purges_log && shutdown_purge::is_due(&self.inner, &groups);
        futures::future::join_all(groups.iter().map(|group| group.shutdown())).await;
        let is_purged = is_purge_due && shutdown_purge::purge_entries(&groups).await;
        let inner = Arc::clone(&self.inner);
        let closed = run_blocking(move || {
            for thread in upkeep {
                if thread.join().is_err() {
                    tracing::error!("a maintenance thread panicked");
                }
            }
            let log = inner.log.store();
            inner.log.close();
            if let Ok(log) = log {
                if is_purged && let Err(error) = log.rewrite_files() {
                    tracing::warn!(%error, "cannot delete old Raft log files");
                }
                // Closing truncates the files, whose lengths are recorded below.
                drop(log);
                // All written entries are durable and reported.
                let groups = inner.groups();
                let knows_all = inner.damaged.lock().is_empty();
                if maintenance::save_log_positions(&inner, &groups)
                    && knows_all
                    && let Err(error) = inner.dir.record_clean_stop(inner.hard_state.generation())
                {
                    tracing::warn!(%error, "cannot record the clean shutdown");
                }
                inner.reserve.unfreed.save(inner.dir.root());
            }
            inner.dir.release();
        });
        if let Err(error) = closed.await {
            tracing::error!(%error, "closing the Raft log panicked");
        }
        // A task may hold the last handle of a database. If it closed that while the process exits,
        // RocksDB would lock a mutex that is already destroyed, and abort.
        let runtime = self.runtime.lock().take();
        if let Some(runtime) = runtime {
            let stopped = run_blocking(move || runtime.shutdown_timeout(RUNTIME_STOP_TIMEOUT));
            if let Err(error) = stopped.await {
                tracing::error!(%error, "stopping the store's runtime panicked");
            }
        }
    }

    /// Signals the maintenance threads to exit after their current work, and returns their handles.
    fn stop_maintenance(&self) -> Vec<JoinHandle<()>> {
        let tell = |(stop, thread): maintenance::MaintenanceThread| {
            drop(stop);
            thread
        };
        self.maintenance_threads.lock().drain(..).map(tell).collect()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Do not wait for the threads or the runtime, because the node may be dropped inside
        // another runtime. Each thread keeps the directory locked until it exits.
        self.inner.log.abandon();
        drop(self.stop_maintenance());
        self.leader_failover.abort();
        self.health_monitor.abort();
        self.replica_repairs.abort();
        opening::shut_down_runtime(self.runtime.lock().take());
    }
}
