//! Hosts, the nodes on them, and simulated time.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
};

use mailrook_cluster::{FaultInjection, Node, simulation};
use mailrook_store_client::StoreClient;
use mailrook_types::NodeId;
use parking_lot::Mutex;

use crate::simulation::{
    boot::{Boot, boot},
    chance::Chance,
    disk::SimDisk,
    host::Host,
    network::SimNet,
    tables::SimEngine,
};

/// Host of the clients. It never fails, as the clients' observations are the reference.
pub const FRONT: NodeId = NodeId(1 << 40);

/// Start of the simulation, in milliseconds since 1970.
pub const EPOCH_MS: i64 = 1_800_000_000_000;

/// State shared by all parts of a simulation.
pub struct Shared {
    pub net: SimNet,
    now_ms: AtomicU64,
    /// Events that must not occur.
    pub incidents: Mutex<Vec<String>>,
    /// Nodes whose disks failed, so that their processes end.
    pub failed: Mutex<Vec<NodeId>>,
    pub injected_fault: Option<FaultInjection>,
}

impl Shared {
    /// Simulated time.
    pub fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::Relaxed)
    }

    /// Notes an event that must not occur.
    pub fn incident(&self, what: String) {
        self.incidents.lock().push(what);
    }
}

/// Node, running or not.
pub struct Member {
    pub dir: PathBuf,
    pub disk: SimDisk,
    pub tables: Arc<SimEngine>,
    /// Error of the node's clock.
    pub skew_ms: Arc<AtomicI64>,
    pub host: Option<Host>,
    /// Set once the node is open.
    pub node: Arc<Mutex<Option<Arc<Node>>>>,
    /// Client of the node's front end, set once the node is open.
    pub client: Arc<Mutex<Option<StoreClient>>>,
    pub paused_until_ms: Option<u64>,
    pub restart_at_ms: Option<u64>,
}

/// Simulated cluster.
pub struct World {
    pub shared: Arc<Shared>,
    pub members: BTreeMap<NodeId, Member>,
    pub front: Host,
    /// Number of shards, without the meta group.
    pub shards: u32,
    step_ms: u64,
    _dir: tempfile::TempDir,
    _simulating: simulation::SimulationGuard,
}

/// Folder in memory, where possible: the simulation's own files are not under test.
fn folder() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() {
        tempfile::tempdir_in(memory).unwrap()
    } else {
        tempfile::tempdir().unwrap()
    }
}

impl World {
    /// Founder of a cluster and joined nodes, none of which runs yet.
    pub fn new(
        seed: u64,
        (nodes, shards): (u64, u32),
        injected_fault: Option<FaultInjection>,
    ) -> World {
        let simulating = simulation::start(seed);
        let mut chance = Chance::of(seed, 1);
        // No message is faster than a step, so that no host hears from another's future.
        let step_ms = chance.range(2, 6);
        let dir = folder();
        let mut members = BTreeMap::new();
        let mut cluster = None;
        for number in 0..nodes {
            let path = dir.path().join(number.to_string());
            let id = match cluster {
                None => {
                    let (cluster_id, id) = Node::create_first_node(&path, shards).unwrap();
                    cluster = Some(cluster_id);
                    id
                }
                Some(cluster_id) => {
                    Node::create_joining_node(&path, cluster_id, NodeId(number)).unwrap();
                    NodeId(number)
                }
            };
            let member = Member {
                dir: path,
                disk: SimDisk::new(Chance::of(seed, 100 + number)),
                tables: Arc::default(),
                skew_ms: Arc::default(),
                host: None,
                node: Arc::default(),
                client: Arc::default(),
                paused_until_ms: None,
                restart_at_ms: None,
            };
            members.insert(id, member);
        }
        World {
            shared: Arc::new(Shared {
                net: SimNet::new(step_ms, Chance::of(seed, 2)),
                now_ms: AtomicU64::new(0),
                incidents: Mutex::default(),
                failed: Mutex::default(),
                injected_fault,
            }),
            members,
            front: Host::start(FRONT, 0),
            shards,
            step_ms,
            _dir: dir,
            _simulating: simulating,
        }
    }

    /// Sets the length of a step, which is also the minimum delay of a message.
    pub fn set_step(&mut self, step_ms: u64) {
        self.step_ms = step_ms;
        self.shared.net.set_latency_min(step_ms);
    }

    /// All nodes, running or not.
    pub fn ids(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    /// First node of the cluster; the others have small ids.
    pub fn founder(&self) -> Option<NodeId> {
        self.members.keys().next_back().copied()
    }

    /// Open node of a running process.
    pub fn node(&self, id: NodeId) -> Option<Arc<Node>> {
        self.members.get(&id)?.node.lock().clone()
    }

    /// Starts a node's process.
    pub fn start(&mut self, id: NodeId) {
        let now_ms = self.shared.now_ms();
        let peers = self.ids();
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        member.restart_at_ms = None;
        let host = Host::start(id, now_ms);
        let (shared, skew_ms) = (Arc::clone(&self.shared), Arc::clone(&member.skew_ms));
        host.spawn(boot(Boot {
            id,
            dir: member.dir.clone(),
            disk: member.disk.clone(),
            tables: Arc::clone(&member.tables),
            clock: Arc::new(move || {
                EPOCH_MS + shared.now_ms() as i64 + skew_ms.load(Ordering::Relaxed)
            }),
            peers,
            shared: Arc::clone(&self.shared),
            slot: Arc::clone(&member.node),
            client: Arc::clone(&member.client),
        }));
        member.host = Some(host);
    }

    /// Kills a node's process as `kill -9` and a power failure do, and starts it again after `down_ms`.
    pub fn crash(&mut self, id: NodeId, down_ms: u64) {
        let restart_at_ms = self.shared.now_ms() + down_ms;
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        let Some(host) = member.host.take() else {
            return;
        };
        self.shared.net.stop(id);
        drop(member.client.lock().take());
        drop(member.node.lock().take());
        drop(host);
        member.disk.crash();
        member.paused_until_ms = None;
        member.restart_at_ms = Some(restart_at_ms);
    }

    /// Pauses a node's process for a while.
    pub fn pause(&mut self, id: NodeId, for_ms: u64) {
        let until = self.shared.now_ms() + for_ms;
        if let Some(member) = self.members.get_mut(&id)
            && member.host.is_some()
        {
            member.paused_until_ms = Some(until);
            self.shared.net.set_paused(id, true);
        }
    }

    /// Advances by one step.
    pub fn step(&mut self) {
        let now_ms = self.shared.now_ms();
        let failed = std::mem::take(&mut *self.shared.failed.lock());
        for id in failed {
            self.crash(id, 3000);
        }
        let is_waiting =
            |member: &Member| member.paused_until_ms.or(member.restart_at_ms).is_some();
        if self.members.values().any(is_waiting) {
            for id in self.ids() {
                self.wake(id, now_ms);
            }
        }
        for refused in self.shared.net.deliver_until(now_ms) {
            self.shared.incident(refused);
        }
        let next_ms = now_ms + self.step_ms;
        self.front.run_until(next_ms);
        for member in self.members.values() {
            if let (Some(host), None) = (&member.host, member.paused_until_ms) {
                host.run_until(next_ms);
            }
        }
        self.shared.now_ms.store(next_ms, Ordering::Relaxed);
    }

    /// Restarts or resumes a node when it is time.
    fn wake(&mut self, id: NodeId, now_ms: u64) {
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        if member.paused_until_ms.is_some_and(|until| until <= now_ms) {
            member.paused_until_ms = None;
            if let Some(host) = &member.host {
                host.resume_at(now_ms);
            }
            self.shared.net.set_paused(id, false);
        }
        if member.restart_at_ms.is_some_and(|at| at <= now_ms) {
            self.start(id);
        }
    }
}
