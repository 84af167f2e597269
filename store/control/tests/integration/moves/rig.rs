//! Cluster of nodes in one process, and controllers that die at a chosen step.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{CommitPosition, ConsensusGroup, Node, NodeOptions};
use mailrook_control::{AccountMover, SlotMover};
use mailrook_mailbox::{
    ShardAnswer, ShardCommand, ShardQuery, ShardReply, check_invariants, shard_digest,
};
use mailrook_meta::{MetaAnswer, MetaCommand, MetaQuery, MetaReply, ShardSlotMap};
use mailrook_store_api::{AccountDirectory, StoreError, StoreFuture};
use mailrook_store_client::{
    ShardClient, StoreClient, StoreClientDependencies, StoreClientOptions, state_machine_factory,
};
use mailrook_test_network::MemoryNetworkHub;
use mailrook_transport::{NodeChannel, NodeRequestError, NodeRequestHandler, RequestHandlers};
use mailrook_types::{NodeId, ShardId, Timestamp};
use tokio::{sync::Notify, task::JoinHandle};

/// Maximum wait, enough for a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Slots per move: fewer and larger moves than in a real cluster keep the test short.
pub const AT_ONCE: usize = 50;

struct Nobody;

impl NodeRequestHandler for Nobody {
    fn handle_request(
        &self,
        _from: NodeId,
        _request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        async { Err(NodeRequestError::invalid("nobody answers this")) }.boxed()
    }

    fn handle_stream(
        &self,
        _from: NodeId,
        _request: Bytes,
        _stream: NodeChannel,
    ) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }
}

struct Member {
    node: Arc<Node>,
    client: StoreClient,
}

/// Nodes that each have a replica of every group.
pub struct Cluster {
    hub: MemoryNetworkHub,
    dirs: BTreeMap<NodeId, tempfile::TempDir>,
    members: BTreeMap<NodeId, Member>,
    starts: u8,
}

pub fn shards(ids: impl IntoIterator<Item = u32>) -> BTreeSet<ShardId> {
    ids.into_iter().map(ShardId).collect()
}

fn options(dir: &std::path::Path) -> NodeOptions {
    let mut options = NodeOptions::new(dir);
    options.first_shards = 2;
    options.disk_reserve_bytes = 0;
    options
}

impl Drop for Cluster {
    /// After a failed test, the hub's handlers would keep the nodes alive.
    fn drop(&mut self) {
        self.dirs.keys().for_each(|id| self.hub.stop_node(*id));
        super::closing::remove_after_close(mem::take(&mut self.dirs).into_values());
    }
}

impl Cluster {
    /// Starts a cluster with two shards.
    pub async fn new(nodes: u64) -> Cluster {
        let first = tempfile::tempdir().unwrap();
        let founder = Node::open(options(first.path()), state_machine_factory()).await.unwrap();
        let (cluster_id, id) = (founder.cluster_id(), founder.node_id());
        founder.shutdown().await;
        drop(founder);
        let mut cluster = Cluster {
            hub: MemoryNetworkHub::default(),
            dirs: BTreeMap::from([(id, first)]),
            members: BTreeMap::new(),
            starts: 0,
        };
        let others = (1..).map(NodeId).filter(|other| *other != id);
        for other in others.take(nodes as usize - 1) {
            let dir = tempfile::tempdir().unwrap();
            Node::create_joining_node(dir.path(), cluster_id, other).unwrap();
            cluster.dirs.insert(other, dir);
        }
        for id in cluster.ids() {
            cluster.start(id).await;
        }
        for shard in [ShardId(0), ShardId(1), ShardId(2)] {
            cluster.replicate(shard, id).await;
        }
        let announced = vec![ShardId(1), ShardId(2)];
        cluster.client(id).register_shards(announced).await.unwrap();
        cluster
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.dirs.keys().copied().collect()
    }

    pub fn client(&self, id: NodeId) -> StoreClient {
        self.members[&id].client.clone()
    }

    /// Directory of a node's replica.
    pub fn group_path(&self, id: NodeId, shard: ShardId) -> std::path::PathBuf {
        self.dirs[&id].path().join(format!("groups/{}", shard.0))
    }

    /// Stops a node, which flushes its tables.
    pub async fn stop(&mut self, id: NodeId) {
        self.members[&id].node.shutdown().await;
        self.crash(id);
    }

    /// Client without replicas of its own, and with a short deadline. Use one at a time, as all have the same id.
    pub fn impatient(&self) -> StoreClient {
        let options = StoreClientOptions { deadline: Duration::from_secs(3) };
        let copies: BTreeMap<ShardId, Arc<dyn ConsensusGroup>> = BTreeMap::new();
        let reach = StoreClientDependencies {
            replicas: Arc::new(copies),
            network: Arc::new(self.hub.network_of(NodeId(98))),
            peers: Arc::new(self.ids()),
        };
        StoreClient::new(reach, [98; 16], options)
    }

    /// Adds replicas of a group on all other nodes.
    async fn replicate(&self, shard: ShardId, leader: NodeId) {
        let begun = Instant::now();
        let node = &self.members[&leader].node;
        for other in self.ids().into_iter().filter(|other| *other != leader) {
            self.members[&other].node.add_replica(shard, CommitPosition::default()).await.unwrap();
            while let Err(error) = node.add_learner(shard, other).await {
                assert!(begun.elapsed() < PATIENCE, "{error}");
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        let voters = self.ids().into_iter().collect();
        node.change_voters(shard, voters).await.unwrap();
    }

    /// Adds a shard as the controller does.
    pub async fn add_shard(&self, shard: ShardId) {
        let founder = self.ids()[shard.0 as usize % self.dirs.len()];
        self.members[&founder].node.create_group(shard).await.unwrap();
        self.replicate(shard, founder).await;
        let client = self.client(founder);
        client.register_shards(vec![shard]).await.unwrap();
    }

    pub async fn start(&mut self, id: NodeId) {
        let mut options = options(self.dirs[&id].path());
        let network = Arc::new(self.hub.network_of(id));
        options.network = Some(network.clone());
        let begun = Instant::now();
        let node = loop {
            match Node::open(options.clone(), state_machine_factory()).await {
                Ok(node) => break Arc::new(node),
                // A dropped node closes its files a little later.
                Err(_) if begun.elapsed() < PATIENCE => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                Err(error) => panic!("{error}"),
            }
        };
        super::closing::wait_for_close_at_end(&options.data_dir);
        let reach = StoreClientDependencies {
            replicas: Arc::clone(&node) as _,
            network,
            peers: Arc::new(self.ids()),
        };
        self.starts += 1;
        let client = StoreClient::new(reach, [self.starts; 16], StoreClientOptions::default());
        let handlers = RequestHandlers {
            consensus: node.consensus_handler(),
            bulk: node.bulk_handler(),
            store: client.handler(),
            control: Arc::new(Nobody),
        };
        self.hub.start_node(id, handlers);
        self.members.insert(id, Member { node, client });
    }

    /// Drops a node as if its process were killed.
    pub fn crash(&mut self, id: NodeId) {
        self.hub.stop_node(id);
        drop(self.members.remove(&id));
    }

    /// Stops all nodes before their directories are removed.
    pub async fn end(self) {
        for (id, member) in &self.members {
            self.hub.stop_node(*id);
            member.node.shutdown().await;
        }
    }

    pub async fn slot_map(&self) -> ShardSlotMap {
        let client = self.client(self.ids()[0]);
        match client.query(MetaQuery::SlotMap).await.unwrap() {
            MetaAnswer::SlotMap(Some(map)) => *map,
            other => panic!("not a map: {other:?}"),
        }
    }

    /// Checks that all replicas of a shard are equal and valid, and have entries only in the shard's slots. Returns the
    /// number of entries.
    pub async fn verify(&self, shard: ShardId) -> usize {
        let map = self.slot_map().await;
        let begun = Instant::now();
        loop {
            let copies = (self.members.values()).map(|member| member.node.group(shard).unwrap());
            let seen = copies.map(|copy| {
                copy.read(|state| {
                    assert_eq!(check_invariants(state).unwrap(), Vec::<String>::new());
                    (shard_digest(state).unwrap(), entries(state, &map, shard))
                })
                .unwrap()
            });
            let seen: Vec<_> = seen.collect();
            if seen.iter().all(|copy| *copy == seen[0]) {
                return seen[0].1;
            }
            // Followers learn the commit index a moment later.
            assert!(begun.elapsed() < PATIENCE, "the copies differ");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Counts a replica's table entries.
fn entries(state: &dyn mailrook_kv::ReadView, map: &ShardSlotMap, shard: ShardId) -> usize {
    use mailrook_kv::{KeySpace, ScanDirection};
    let mut count = 0;
    state
        .scan(KeySpace::Index, &[0x30], &[0x31], ScanDirection::Forward, &mut |key, _| {
            let slot = u16::from_be_bytes([key[1], key[2]]);
            assert_eq!(map.shard_of(slot), shard, "slot {slot} was left behind");
            count += 1;
            std::ops::ControlFlow::Continue(())
        })
        .unwrap();
    count
}

/// Task that acts through a [`Mortal`].
pub type Step<T> = JoinHandle<Result<T, StoreError>>;

/// Access to the shards for a controller that dies at one of its commands.
pub struct Mortal {
    client: StoreClient,
    /// Number of commands before the fatal one.
    left: AtomicI64,
    /// True if the fatal command is carried out and only its answer is lost.
    carried_out: bool,
    pub died: Notify,
    /// Lets a controller continue that was held up instead of killed.
    pub resume: Notify,
}

impl Mortal {
    pub fn new(client: StoreClient, left: i64, carried_out: bool) -> Arc<Mortal> {
        Arc::new(Mortal {
            client,
            left: AtomicI64::new(left),
            carried_out,
            died: Notify::new(),
            resume: Notify::new(),
        })
    }

    pub fn account_mover(self: &Arc<Mortal>) -> AccountMover {
        AccountMover {
            directory: Arc::clone(self) as _,
            shards: Arc::clone(self) as _,
            retention: Duration::ZERO,
            throttle: Arc::default(),
        }
    }

    pub fn mover(self: &Arc<Mortal>) -> SlotMover {
        SlotMover {
            directory: Arc::clone(self) as _,
            shards: Arc::clone(self) as _,
            slots_per_move: AT_ONCE,
        }
    }

    /// Awaits a step. Returns `None` if the controller dies, or pushes it to `held` if it is held up.
    pub async fn until_end<T>(
        self: Arc<Mortal>,
        mut step: Step<T>,
        is_held: bool,
        held: &mut Vec<(Arc<Mortal>, Step<T>)>,
    ) -> Option<T> {
        tokio::select! {
            done = &mut step => Some(done.unwrap().unwrap()),
            () = self.died.notified() => {
                if is_held {
                    held.push((self, step));
                } else {
                    step.abort();
                }
                None
            }
        }
    }

    async fn pass<T>(&self, call: impl Future<Output = T>) -> T {
        let dies = self.left.fetch_sub(1, Ordering::SeqCst) == 0;
        if dies && !self.carried_out {
            self.die().await;
        }
        let answer = call.await;
        if dies && self.carried_out {
            self.die().await;
        }
        answer
    }

    async fn die(&self) {
        self.died.notify_one();
        self.resume.notified().await;
    }
}

impl AccountDirectory for Mortal {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        self.pass(AccountDirectory::command(&self.client, command)).boxed()
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        AccountDirectory::query(&self.client, query)
    }
}

impl ShardClient for Mortal {
    fn shard_command(&self, shard: ShardId, command: ShardCommand) -> StoreFuture<'_, ShardReply> {
        self.pass(ShardClient::shard_command(&self.client, shard, command)).boxed()
    }

    fn shard_query(&self, shard: ShardId, query: ShardQuery) -> StoreFuture<'_, ShardAnswer> {
        ShardClient::shard_query(&self.client, shard, query)
    }

    fn log_time(&self, group: ShardId) -> StoreFuture<'_, Timestamp> {
        ShardClient::log_time(&self.client, group)
    }
}
