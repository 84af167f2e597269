//! Node startup: validates the data directory, then starts the groups.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicBool},
};

use futures::future::join_all;
use mailrook_transport::{ClusterNetwork, SingleNodeNetwork};
use mailrook_types::{NodeId, SHARDS_MAX};
use parking_lot::{Mutex, RwLock};
use tokio::runtime::{Builder, Runtime};

use super::{
    Node, NodeEnvironment, NodeInner, NodeOpenError, NodeOptions, StateMachineFactory,
    garbage::GarbageCollection,
    health_monitor, leader_failover, leader_reports,
    machine_clock::MachineClock,
    maintenance,
    opened_data_dir::{OpenedDataDir, open_data_dir},
    pair::Pairing,
    replica_repair,
    surviving_replicas::stop_if_set_aside,
};
use crate::{
    data_dir::{DataDir, io_error},
    group::raft::{
        ClockCorrection, PeerContactGate, RaftGroup, ReplicaOrigin, SnapshotSender, TermCheck,
    },
    simulation::run_blocking,
};

/// Minimum number of worker threads, so that applying a large batch does not stall
/// all groups.
const WORKERS_MIN: usize = 2;

pub(super) async fn open(
    options: NodeOptions,
    state_machines: StateMachineFactory,
    environment: NodeEnvironment,
) -> Result<Node, NodeOpenError> {
    if options.first_shards > SHARDS_MAX {
        let text = format!(
            "a node can hold replicas of at most {SHARDS_MAX} shards, but {} were requested",
            options.first_shards
        );
        return Err(NodeOpenError::Options(text));
    }
    let (runtime, own) = match &options.runtime {
        Some(given) => (given.clone(), None),
        None => {
            let own = build_runtime()?;
            (own.handle().clone(), Some(own))
        }
    };
    let open_options = options.clone();
    let opened = runtime.spawn(run_blocking(move || {
        open_data_dir(&open_options, environment, open_options.network.is_some())
    }));
    let opened = opened.await.map_err(std::io::Error::from).flatten();
    let opened = opened.map_err(|error| {
        NodeOpenError::Options(format!("opening the data directory panicked: {error}"))
    })?;
    let started = match opened {
        Ok(data_dir) => {
            let starting = start_groups(options, state_machines, data_dir);
            runtime.spawn(starting).await
        }
        Err(error) => {
            shut_down_runtime(own);
            return Err(error);
        }
    };
    match started
        .map_err(|error| NodeOpenError::Options(format!("starting the node panicked: {error}")))
    {
        Ok(Ok(inner)) => {
            let inner = Arc::new(inner);
            let maintenance_threads = maintenance::start(&inner).map_err(|source| {
                io_error("starting the maintenance threads for", inner.dir.root(), source)
            })?;
            Ok(Node {
                leader_failover: leader_failover::start(&inner),
                health_monitor: health_monitor::start(&inner),
                replica_repairs: replica_repair::start(&inner),
                maintenance_threads: Mutex::new(maintenance_threads),
                inner,
                runtime: Mutex::new(own),
            })
        }
        Ok(Err(error)) | Err(error) => {
            shut_down_runtime(own);
            Err(error)
        }
    }
}

/// Shuts down the node's own runtime, if it has one, without waiting for its threads.
pub(super) fn shut_down_runtime(own: Option<Runtime>) {
    if let Some(own) = own {
        own.shutdown_background();
    }
}

fn build_runtime() -> Result<Runtime, NodeOpenError> {
    let cores = std::thread::available_parallelism().map_or(WORKERS_MIN, usize::from);
    Builder::new_multi_thread()
        .worker_threads(cores.max(WORKERS_MIN))
        .thread_name("store")
        .enable_all()
        .build()
        .map_err(|error| {
            NodeOpenError::Options(format!("cannot start the store's threads: {error}"))
        })
}

/// Creates the node and starts its groups. In a cluster, a replica that fails to start is treated
/// as damaged.
async fn start_groups(
    options: NodeOptions,
    state_machines: StateMachineFactory,
    opened: OpenedDataDir,
) -> Result<NodeInner, NodeOpenError> {
    let network = network_for(&options, &opened.dir)?;
    let has_others = options.network.is_some();
    let own = network.node_id();
    let known_nodes: Vec<NodeId> =
        (options.known_nodes.iter().copied()).filter(|other| has_others && *other != own).collect();
    let pairing = if has_others { Pairing::load(opened.dir.root())? } else { Pairing::default() };
    let log_times = opened.states.iter().map(|(_, state)| state.applied_time_ms());
    let clock = MachineClock::new(opened.wall_clock, log_times.max().unwrap_or(0));
    let positions = opened.states.iter().map(|(shard, state)| (*shard, (&state.applied()).into()));
    let mut inner = NodeInner {
        positions_at_start: positions.collect(),
        dir: opened.dir,
        hard_state: opened.hard_state,
        log: opened.log,
        reserve: opened.reserve,
        automatic_reserve_min: options.grows_disk_reserve.then_some(options.disk_reserve_bytes),
        disk_usage: Mutex::default(),
        write_buffer_bytes: options.write_buffer_bytes as u64,
        garbage: GarbageCollection::new(opened.garbage, &options),
        log_bytes_max: options.log_bytes_max,
        log_cache_bytes: options.log_cache_bytes,
        state_machines,
        term_check: TermCheck::new(Arc::clone(&network)),
        network,
        snapshots: SnapshotSender::new(options.catch_up_bytes_per_second),
        clock_correction: ClockCorrection::default(),
        state_engine: opened.state_engine,
        clock: Arc::new(clock),
        fault_injection: options.fault_injection,
        groups: RwLock::new(BTreeMap::new()),
        repair_stages: Mutex::default(),
        scrub_peers: Mutex::default(),
        maintenance_since: Mutex::default(),
        damaged: Mutex::new(opened.damaged),
        replica_changes: tokio::sync::Mutex::default(),
        protected: Default::default(),
        leader_reports: leader_reports::LeaderReports::default(),
        health: Mutex::default(),
        is_leaving: AtomicBool::new(false),
        is_witness: options.is_witness,
        leader_backoff_until: tokio::time::Instant::now() + options.leader_backoff,
        peer_contact: PeerContactGate::new(!known_nodes.is_empty()),
        pairing,
        known_nodes,
        fence_cause: Mutex::default(),
        runtime: tokio::runtime::Handle::current(),
    };
    let count = opened.states.len();
    let starting = opened.states.into_iter().map(|(shard, state)| {
        let hard_state = opened.groups.get(&shard).copied().unwrap_or_default();
        let origin = ReplicaOrigin::of(&hard_state);
        let options = inner.raft_group_options(shard, origin, state, count);
        async move { (shard, RaftGroup::start(options).await) }
    });
    let started = join_all(starting).await;
    for (shard, started) in started {
        match started.map_err(|error| error.to_string()) {
            Ok(group) => {
                stop_if_set_aside(&inner.dir, &group);
                inner.groups.get_mut().insert(shard, group);
            }
            Err(cause) if has_others => {
                tracing::error!(%shard, cause, "cannot start this node's replica of the group");
                inner.damaged.get_mut().insert(shard, cause);
            }
            Err(cause) => return Err(NodeOpenError::Group { shard, cause }),
        }
    }
    Ok(inner)
}

/// Returns the node's network, after checking that it was created for this node.
fn network_for(
    options: &NodeOptions,
    dir: &DataDir,
) -> Result<Arc<dyn ClusterNetwork>, NodeOpenError> {
    let node = NodeId(dir.identity().node_id);
    match &options.network {
        None => Ok(Arc::new(SingleNodeNetwork(node))),
        Some(network) if network.node_id() == node => Ok(Arc::clone(network)),
        Some(network) => Err(NodeOpenError::Options(format!(
            "the data directory belongs to {node}, but the cluster network is set up for {}",
            network.node_id()
        ))),
    }
}
