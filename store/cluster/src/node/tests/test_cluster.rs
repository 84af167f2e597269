//! Cluster of nodes for tests, connected in memory, with simulated faults of disks and connections.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_test_network::MemoryNetworkHub;
use mailrook_test_wait::eventually;
use mailrook_transport::{NodeChannel, NodeRequestError, NodeRequestHandler, RequestHandlers};
use mailrook_types::{NodeId, ShardId};
use parking_lot::{Condvar, Mutex};
use tokio::sync::mpsc::{Receiver, Sender};

use super::{
    closing::remove_after_close,
    log::open_watched,
    machine::{command, machines, value},
    opening, options, parts,
};
use crate::{
    CommitPosition, ConsensusGroup, FreeSpaceSource, Node, NodeEnvironment, NodeOptions, RaftRole,
    group::raft::wire::{self, RaftRequest},
    log::{FatalLogErrorHandler, RaftLogError},
    node::garbage::GarbagePolicy,
};

pub(super) const ONE: ShardId = ShardId(1);
/// Time limit that is long enough for a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(90);

struct RejectingHandler;

impl NodeRequestHandler for RejectingHandler {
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

/// Simulated faults of a node's disk.
pub(super) struct SimulatedDisk {
    free_bytes: AtomicU64,
    is_stalled: Mutex<bool>,
    resumed: Condvar,
    pub(super) log_is_full: AtomicBool,
}

impl Default for SimulatedDisk {
    fn default() -> SimulatedDisk {
        SimulatedDisk {
            free_bytes: AtomicU64::new(u64::MAX),
            is_stalled: Mutex::new(false),
            resumed: Condvar::new(),
            log_is_full: AtomicBool::new(false),
        }
    }
}

impl SimulatedDisk {
    pub(super) fn stall(&self, is_stalled: bool) {
        *self.is_stalled.lock() = is_stalled;
        self.resumed.notify_all();
    }

    /// Waits or fails before a write to the log, as the simulated faults require.
    fn before_write(&self) -> Result<(), RaftLogError> {
        let mut is_stalled = self.is_stalled.lock();
        while *is_stalled {
            self.resumed.wait(&mut is_stalled);
        }
        match self.log_is_full.load(Ordering::SeqCst) {
            true => Err(RaftLogError::disk_full("writing", "a test's disk is full")),
            false => Ok(()),
        }
    }
}

struct SimulatedFreeSpace(Arc<SimulatedDisk>);

impl FreeSpaceSource for SimulatedFreeSpace {
    fn free_bytes(&self) -> std::io::Result<u64> {
        Ok(self.0.free_bytes.load(Ordering::Relaxed))
    }
}

/// Snapshot receiver that passes snapshots to `inner` over connections that break.
struct BreakingSnapshotHandler {
    inner: Arc<dyn NodeRequestHandler>,
    breaks: Arc<SnapshotBreaks>,
}

/// Settings and statistics of breaking snapshot connections.
pub(super) struct SnapshotBreaks {
    /// Number of bytes after which each connection breaks.
    pub(super) after_bytes: AtomicU64,
    pub(super) opened: AtomicU64,
    pub(super) forwarded_bytes: AtomicU64,
}

impl Default for SnapshotBreaks {
    fn default() -> SnapshotBreaks {
        SnapshotBreaks {
            after_bytes: AtomicU64::new(u64::MAX),
            opened: AtomicU64::new(0),
            forwarded_bytes: AtomicU64::new(0),
        }
    }
}

impl SnapshotBreaks {
    /// Passes the sender's messages on until the connection breaks.
    async fn forward(&self, from: &mut Receiver<Bytes>, to: Sender<Bytes>) {
        let mut forwarded = 0;
        while forwarded < self.after_bytes.load(Ordering::Relaxed)
            && let Some(item) = from.recv().await
        {
            forwarded += item.len() as u64;
            self.forwarded_bytes.fetch_add(item.len() as u64, Ordering::Relaxed);
            if to.send(item).await.is_err() {
                return;
            }
        }
    }
}

impl NodeRequestHandler for BreakingSnapshotHandler {
    fn handle_request(
        &self,
        from: NodeId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        self.inner.handle_request(from, request)
    }

    fn handle_stream(
        &self,
        from: NodeId,
        request: Bytes,
        mut stream: NodeChannel,
    ) -> BoxFuture<'static, ()> {
        let (to, incoming) = tokio::sync::mpsc::channel(1);
        let outgoing = stream.outgoing.clone();
        let inner = self.inner.handle_stream(from, request, NodeChannel { outgoing, incoming });
        let breaks = Arc::clone(&self.breaks);
        breaks.opened.fetch_add(1, Ordering::Relaxed);
        async move {
            tokio::join!(inner, breaks.forward(&mut stream.incoming, to));
        }
        .boxed()
    }
}

/// Request handler that answers as `inner` does, and counts the requests.
struct CountingHandler {
    inner: Arc<dyn NodeRequestHandler>,
    peer_requests: Arc<PeerRequests>,
}

/// Numbers of requests between nodes, by kind.
#[derive(Default)]
pub(super) struct PeerRequests {
    /// Requests that ask whether a node would lead [`ONE`].
    pub(super) can_lead_requests: AtomicU64,
    /// Drops requests to take over a leadership.
    pub(super) drops_transfers: AtomicBool,
    /// Heartbeats of [`ONE`].
    pub(super) heartbeats: AtomicU64,
    /// Replication streams of [`ONE`].
    pub(super) streams: AtomicU64,
    /// Requests to confirm the term of [`ONE`].
    pub(super) term_checks: AtomicU64,
    /// Delay of the responses to those requests.
    pub(super) term_check_delay: Mutex<Option<Duration>>,
}

impl NodeRequestHandler for CountingHandler {
    fn handle_request(
        &self,
        from: NodeId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        let ask = wire::split_shard(request.clone())
            .map(|(shard, body)| (shard, wire::decode_request(&body)));
        match ask {
            Ok((ONE, Ok((RaftRequest::CanLead, _)))) => {
                self.peer_requests.can_lead_requests.fetch_add(1, Ordering::Relaxed);
            }
            Ok((ONE, Ok((RaftRequest::Append { .. }, _)))) => {
                self.peer_requests.heartbeats.fetch_add(1, Ordering::Relaxed);
            }
            Ok((_, Ok((RaftRequest::ConfirmTerms(votes), _))))
                if votes.iter().any(|(shard, _)| *shard == ONE.0) =>
            {
                let requests = &self.peer_requests;
                requests.term_checks.fetch_add(1, Ordering::Relaxed);
                if let Some(delay) = *requests.term_check_delay.lock() {
                    let response = self.inner.handle_request(from, request);
                    return tokio::time::sleep(delay).then(|()| response).boxed();
                }
            }
            Ok((_, Ok((RaftRequest::TransferLeader { .. }, _))))
                if self.peer_requests.drops_transfers.load(Ordering::Relaxed) =>
            {
                return futures::future::pending().boxed();
            }
            _ => {}
        }
        self.inner.handle_request(from, request)
    }

    fn handle_stream(
        &self,
        from: NodeId,
        request: Bytes,
        stream: NodeChannel,
    ) -> BoxFuture<'static, ()> {
        if request == wire::encode_stream_request(ONE) {
            self.peer_requests.streams.fetch_add(1, Ordering::Relaxed);
        }
        self.inner.handle_stream(from, request, stream)
    }
}

/// Nodes that can be stopped, crashed and started again.
pub(super) struct Cluster {
    pub(super) hub: MemoryNetworkHub,
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) dirs: BTreeMap<NodeId, tempfile::TempDir>,
    pub(super) disks: BTreeMap<NodeId, Arc<SimulatedDisk>>,
    pub(super) snapshots: Arc<SnapshotBreaks>,
    pub(super) peer_requests: Arc<PeerRequests>,
    pub(super) change_options: fn(&mut NodeOptions),
    garbage: GarbagePolicy,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.disks.values().for_each(|disk| disk.stall(false));
        self.dirs.keys().for_each(|id| self.hub.stop_node(*id));
        self.nodes.clear();
        remove_after_close(mem::take(&mut self.dirs).into_values());
    }
}

impl Cluster {
    /// Starts a node that founds a cluster, and `more` nodes that join it.
    pub(super) async fn new(more: usize, change_options: fn(&mut NodeOptions)) -> Cluster {
        // RUST_LOG=mailrook=debug,openraft=info shows the events. An earlier test may have set the
        // subscriber.
        let _ = tracing_subscriber::fmt()
            .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
            .with_test_writer()
            .try_init();
        let first = tempfile::tempdir().unwrap();
        let founder = opening::open(options(first.path()), machines(), parts()).await;
        let founder = founder.unwrap();
        let (cluster_id, id) = (founder.cluster_id(), founder.node_id());
        founder.shutdown().await;
        drop(founder);
        let mut cluster = Cluster {
            hub: MemoryNetworkHub::default(),
            dirs: BTreeMap::from([(id, first)]),
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            snapshots: Arc::default(),
            peer_requests: Arc::default(),
            change_options,
            garbage: GarbagePolicy::default(),
        };
        for number in 1..=more as u64 {
            let dir = tempfile::tempdir().unwrap();
            let id = NodeId(number);
            Node::create_joining_node(dir.path(), cluster_id, id).unwrap();
            cluster.dirs.insert(id, dir);
        }
        for id in cluster.dirs.keys().copied().collect::<Vec<_>>() {
            cluster.start(id).await;
        }
        cluster
    }

    /// Starts a cluster with three replicas of each group.
    pub(super) async fn with_three_replicas(change_options: fn(&mut NodeOptions)) -> Cluster {
        let cluster = Cluster::new(2, change_options).await;
        for shard in [ShardId::META, ONE] {
            cluster.add_voters(shard).await;
        }
        cluster
    }

    pub(super) fn path(&self, id: NodeId) -> PathBuf {
        self.dirs[&id].path().to_owned()
    }

    pub(super) fn ids(&self) -> BTreeSet<NodeId> {
        self.nodes.keys().copied().collect()
    }

    pub(super) async fn start(&mut self, id: NodeId) {
        let mut options = options(&self.path(id));
        options.network = Some(Arc::new(self.hub.network_of(id)));
        (self.change_options)(&mut options);
        // A dropped node closes its files a little later.
        let started_at = Instant::now();
        let disk = Arc::clone(self.disks.entry(id).or_default());
        let garbage = self.garbage;
        let on_disk = || {
            let slow = Arc::clone(&disk);
            NodeEnvironment {
                disk_space: Some(Box::new(SimulatedFreeSpace(Arc::clone(&disk)))),
                garbage,
                log_store_opener: Box::new(move |dir, options| {
                    let disk = Arc::clone(&slow);
                    open_watched(dir, options, move || disk.before_write())
                }),
                on_fatal: FatalLogErrorHandler::from_fn(
                    |error| tracing::warn!(%error, "the log failed"),
                ),
                ..parts()
            }
        };
        let node = loop {
            match opening::open(options.clone(), machines(), on_disk()).await {
                Ok(node) => break node,
                Err(crate::NodeOpenError::Locked { .. }) if started_at.elapsed() < TIMEOUT => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                Err(error) => panic!("{error}"),
            }
        };
        let handlers = RequestHandlers {
            consensus: Arc::new(CountingHandler {
                inner: node.consensus_handler(),
                peer_requests: Arc::clone(&self.peer_requests),
            }),
            bulk: Arc::new(BreakingSnapshotHandler {
                inner: node.bulk_handler(),
                breaks: Arc::clone(&self.snapshots),
            }),
            store: Arc::new(RejectingHandler),
            control: Arc::new(RejectingHandler),
        };
        self.hub.start_node(id, handlers);
        self.nodes.insert(id, node);
    }

    /// Drops the node without a shutdown, like a killed process.
    pub(super) fn crash(&mut self, id: NodeId) {
        self.hub.stop_node(id);
        drop(self.nodes.remove(&id));
    }

    pub(super) async fn stop(&mut self, id: NodeId) {
        let node = self.nodes.remove(&id).unwrap();
        node.relinquish_leaderships().await;
        self.hub.stop_node(id);
        node.shutdown().await;
    }

    pub(super) async fn restart_with_garbage_policy(&mut self, garbage: GarbagePolicy) {
        self.garbage = garbage;
        for id in self.ids() {
            self.stop(id).await;
            self.start(id).await;
        }
    }

    /// Gives every node a voting replica.
    pub(super) async fn add_voters(&self, shard: ShardId) {
        let leader = self.leader(shard).await;
        for (id, node) in &self.nodes {
            if *id != leader {
                node.add_replica(shard, self.commit_position(shard).await).await.unwrap();
                self.nodes[&leader].add_learner(shard, *id).await.unwrap();
            }
        }
        self.nodes[&leader].change_voters(shard, self.ids()).await.unwrap();
    }

    /// Returns the leader's commit position.
    pub(super) async fn commit_position(&self, shard: ShardId) -> CommitPosition {
        let leader = self.leader(shard).await;
        CommitPosition::from(&self.group(leader, shard).status())
    }

    /// Waits for a node that leads the group and knows it.
    pub(super) async fn leader(&self, shard: ShardId) -> NodeId {
        let started_at = Instant::now();
        loop {
            for (id, node) in &self.nodes {
                let group = node.group(shard);
                if let Some(group) = group
                    && group.status().role == RaftRole::Leader
                    && matches!(
                        tokio::time::timeout(Duration::from_secs(1), group.read_barrier()).await,
                        Ok(Ok(()))
                    )
                {
                    return *id;
                }
            }
            assert!(started_at.elapsed() < TIMEOUT, "nobody leads {shard}");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    pub(super) fn group(&self, id: NodeId, shard: ShardId) -> Arc<dyn ConsensusGroup> {
        self.nodes[&id].group(shard).unwrap()
    }

    /// Proposes the command to any node until it is acknowledged.
    pub(super) async fn put(&self, shard: ShardId, key: u64, value: &[u8]) {
        let started_at = Instant::now();
        loop {
            let leader = self.leader(shard).await;
            let group = self.group(leader, shard);
            let proposed = group.propose(command(key, value));
            match tokio::time::timeout(Duration::from_secs(5), proposed).await {
                Ok(Ok(_)) => return,
                other => assert!(started_at.elapsed() < TIMEOUT, "{other:?}"),
            }
        }
    }

    /// Waits until every node returns the value.
    pub(super) async fn wait_for_value(&self, shard: ShardId, key: u64, expected: &[u8]) {
        for id in self.ids() {
            let is_shown =
                async || value(&*self.group(id, shard), key).as_deref() == Some(expected);
            eventually(TIMEOUT, &format!("{id} to show {key}"), is_shown).await;
        }
    }

    pub(super) fn set_free_bytes(&self, id: NodeId, bytes: u64) {
        self.disks[&id].free_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn other_than(&self, id: NodeId) -> NodeId {
        self.ids().into_iter().find(|other| *other != id).unwrap()
    }
}

/// Waits until a node other than `old` leads.
pub(super) async fn wait_for_new_leader(cluster: &Cluster, old: NodeId) {
    let has_changed = async || cluster.leader(ONE).await != old;
    eventually(TIMEOUT, &format!("a leader other than {old}"), has_changed).await;
}
