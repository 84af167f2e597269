//! Back ends: three nodes with the real handler for clients' requests, over groups whose replicated log is a single
//! map.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{
    ConsensusGroup, GroupChange, GroupError, GroupStatus, GroupWatch, RaftRole,
};
use mailrook_kv::{KvStore, MemorySnapshot, MemoryStore, ReadView, WriteOverlay};
use mailrook_mailbox::{
    AccountOperation, MailboxInfo, MessageIndexEntry, ShardAnswer, ShardCommand, ShardQuery,
    execute_query as answer_shard,
};
use mailrook_store_client::{
    StoreClient, StoreClientDependencies, StoreClientOptions, state_machine_factory,
};
use mailrook_test_network::MemoryNetworkHub;
use mailrook_transport::{NodeChannel, NodeRequestError, NodeRequestHandler, RequestHandlers};
use mailrook_types::{AccountId, NodeId, ShardId, Uid, UidSet};
use parking_lot::Mutex;
use tokio::{
    sync::broadcast,
    time::{Instant, sleep},
};

use crate::survival::{
    dice::Chance,
    fault_profile::{Fault, FaultProfile, InjectedBug},
};

/// Node of the front end with the sessions.
pub const FRONT: NodeId = NodeId(9);
const BACK_ENDS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
pub const SHARDS: [ShardId; 2] = [ShardId(1), ShardId(2)];

/// Constant log time, as results must not depend on the delays that faults cause.
pub const LOG_TIME_MS: i64 = 1_700_000_000_000;
/// Changed keys that a subscriber may lag behind.
const WATCH_LAG_MAX: usize = 256;
/// Time for which a new leader of [`InjectedBug::StaleAfterAnElection`] shows the old state.
const STALE_FOR: Duration = Duration::from_millis(400);

/// All groups and nodes.
pub struct Cluster {
    pub hub: MemoryNetworkHub,
    groups: BTreeMap<ShardId, Log>,
    state: Mutex<State>,
}

/// State of a group, common to all replicas.
struct Log {
    store: MemoryStore,
    touched: broadcast::Sender<GroupChange>,
}

struct State {
    fault_profile: FaultProfile,
    chance: Chance,
    leaders: BTreeMap<ShardId, Option<NodeId>>,
    /// End of each outage, before which nobody is elected.
    outages: BTreeMap<ShardId, Instant>,
    up: BTreeSet<NodeId>,
    handlers: BTreeMap<NodeId, RequestHandlers>,
    faults: usize,
    /// State for the injected bugs: unanswered commands, state before the last command, and start of each leadership.
    unanswered: HashSet<Vec<u8>>,
    before: BTreeMap<ShardId, MemorySnapshot>,
    elected: BTreeMap<ShardId, Instant>,
    lanes: u64,
    /// Duration of a request to a node, of a read barrier and of a commit.
    round_trip: Duration,
    /// Bytes per second of the link that all requests share, and the time at which it has sent those before.
    slow_link: Option<(u32, Instant)>,
    /// State of the replicas that apply nothing more.
    frozen: BTreeMap<(NodeId, ShardId), MemorySnapshot>,
    notifies: bool,
    /// Node whose replicas fail all reads.
    damaged: Option<NodeId>,
    /// Number of requests to each node.
    requests: BTreeMap<NodeId, usize>,
    reply_bytes: usize,
    meta_barriers: usize,
    shard_barriers: usize,
    /// Term and applied index that the replicas of [`FRONT`] report. All others report 1 for both.
    front_position: (u64, u64),
}

/// Handler that counts the requests to a node, and delays them by the round-trip time.
struct Distant {
    cluster: Arc<Cluster>,
    node: NodeId,
    handler: Arc<dyn NodeRequestHandler>,
}

impl NodeRequestHandler for Distant {
    fn handle_request(
        &self,
        from: NodeId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        let cluster = Arc::clone(&self.cluster);
        *cluster.state.lock().requests.entry(self.node).or_default() += 1;
        let sent = cluster.reserve_link(request.len());
        let reply = self.handler.handle_request(from, request);
        async move {
            if let Some(sent) = sent {
                tokio::time::sleep_until(sent).await;
            }
            cluster.wait_round_trip().await;
            let reply = reply.await;
            cluster.state.lock().reply_bytes += reply.as_ref().map_or(0, Bytes::len);
            reply
        }
        .boxed()
    }

    fn handle_stream(
        &self,
        from: NodeId,
        request: Bytes,
        stream: NodeChannel,
    ) -> BoxFuture<'static, ()> {
        self.handler.handle_stream(from, request, stream)
    }
}

struct Nobody;

impl NodeRequestHandler for Nobody {
    fn handle_request(
        &self,
        _from: NodeId,
        _request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        async { Err(NodeRequestError::unavailable("nobody answers this")) }.boxed()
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

impl Cluster {
    /// Starts three nodes without faults.
    pub fn new(chance: Chance) -> Arc<Cluster> {
        let group = |shard| {
            let log =
                Log { store: MemoryStore::new(), touched: broadcast::Sender::new(WATCH_LAG_MAX) };
            (shard, log)
        };
        let groups: BTreeMap<ShardId, Log> =
            [ShardId::META, SHARDS[0], SHARDS[1]].map(group).into();
        let leaders = groups.keys().zip(BACK_ENDS);
        let leaders = leaders.map(|(shard, node)| (*shard, Some(node))).collect();
        let cluster = Arc::new(Cluster {
            hub: MemoryNetworkHub::default(),
            groups,
            state: Mutex::new(State {
                fault_profile: FaultProfile::NoFaults,
                chance,
                leaders,
                outages: BTreeMap::new(),
                up: BACK_ENDS.into(),
                handlers: BTreeMap::new(),
                faults: 0,
                unanswered: HashSet::new(),
                before: BTreeMap::new(),
                elected: BTreeMap::new(),
                lanes: 0,
                round_trip: Duration::ZERO,
                slow_link: None,
                frozen: BTreeMap::new(),
                notifies: true,
                damaged: None,
                requests: BTreeMap::new(),
                reply_bytes: 0,
                meta_barriers: 0,
                shard_barriers: 0,
                front_position: (1, 1),
            }),
        });
        for node in BACK_ENDS {
            cluster.start_node(node, true);
        }
        cluster
    }

    /// Starts a node that answers others, and returns its client.
    pub fn start_node(self: &Arc<Self>, node: NodeId, has_copies: bool) -> StoreClient {
        let client = self.client(node, has_copies);
        let handlers = RequestHandlers {
            consensus: Arc::new(Nobody),
            store: Arc::new(Distant { cluster: Arc::clone(self), node, handler: client.handler() }),
            control: Arc::new(Nobody),
            bulk: Arc::new(Nobody),
        };
        self.hub.start_node(node, handlers.clone());
        self.state.lock().handlers.insert(node, handlers);
        client
    }

    /// Client of a node for all groups. A front end may have replicas, which only follow, or none.
    pub fn client(self: &Arc<Self>, node: NodeId, has_copies: bool) -> StoreClient {
        let copy = |shard: &ShardId| -> (ShardId, Arc<dyn ConsensusGroup>) {
            let copy = Copy { cluster: Arc::clone(self), node, shard: *shard };
            (*shard, Arc::new(copy))
        };
        let copies: BTreeMap<_, _> = match has_copies {
            true => self.groups.keys().map(copy).collect(),
            false => BTreeMap::new(),
        };
        let peers: Vec<NodeId> = BACK_ENDS.into_iter().filter(|id| *id != node).collect();
        let reach = StoreClientDependencies {
            replicas: Arc::new(copies),
            network: Arc::new(self.hub.network_of(node)),
            peers: Arc::new(peers),
        };
        StoreClient::new(reach, [node.0 as u8; 16], StoreClientOptions::default())
    }

    /// Sets the faults from now on.
    pub fn set_fault_profile(&self, fault_profile: FaultProfile) {
        self.state.lock().fault_profile = fault_profile;
    }

    /// Puts a distance between all nodes.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.state.lock().round_trip = round_trip;
    }

    /// Makes all requests share a link of this speed.
    pub fn set_bandwidth(&self, bytes_per_second: u32) {
        self.state.lock().slow_link = Some((bytes_per_second, Instant::now()));
    }

    /// Time at which a request has passed the slow link, if there is one.
    fn reserve_link(&self, bytes: usize) -> Option<Instant> {
        let mut state = self.state.lock();
        let (rate, free) = state.slow_link.as_mut()?;
        *free = Instant::now().max(*free) + Duration::from_secs(bytes as u64) / *rate;
        Some(*free)
    }

    async fn wait_round_trip(&self) {
        let round_trip = self.state.lock().round_trip;
        if !round_trip.is_zero() {
            sleep(round_trip).await;
        }
    }

    /// Makes the replicas of a node stay as they are, unless they lead.
    pub fn freeze_replicas(&self, node: NodeId) {
        let mut state = self.state.lock();
        for (shard, log) in &self.groups {
            if state.leaders[shard] != Some(node) {
                state.frozen.insert((node, *shard), log.store.snapshot());
            }
        }
    }

    /// Stops notifying sessions of changes, like a replica that has not applied them yet.
    pub fn withhold_notifications(&self) {
        self.state.lock().notifies = false;
    }

    /// Makes all reads of a node's replicas fail, while these keep running.
    pub fn damage_replicas(&self, node: NodeId) {
        self.state.lock().damaged = Some(node);
    }

    /// Number of requests to a node so far.
    pub fn requests(&self, node: NodeId) -> usize {
        let state = self.state.lock();
        state.requests.get(&node).copied().unwrap_or(0)
    }

    /// Total size of all replies between nodes so far.
    pub fn reply_bytes(&self) -> usize {
        self.state.lock().reply_bytes
    }

    /// Number of the meta group's read barriers so far.
    pub fn meta_barriers(&self) -> usize {
        self.state.lock().meta_barriers
    }

    /// Number of the shards' read barriers so far.
    pub fn shard_barriers(&self) -> usize {
        self.state.lock().shard_barriers
    }

    /// Sets the term and applied index that the replicas of [`FRONT`] report.
    pub fn set_front_position(&self, term: u64, applied_index: u64) {
        self.state.lock().front_position = (term, applied_index);
    }

    /// Makes `node` the leader of all shards.
    pub fn lead_shards(&self, node: NodeId) {
        let leaders = SHARDS.map(|shard| (shard, Some(node)));
        self.state.lock().leaders.extend(leaders);
    }

    /// Number of calls with a fault so far.
    pub fn faults(&self) -> usize {
        self.state.lock().faults
    }

    /// Breaks reference cycles.
    pub fn end(&self) {
        let handlers = std::mem::take(&mut self.state.lock().handlers);
        for node in handlers.into_keys() {
            self.hub.stop_node(node);
        }
    }

    // --- what is there, whoever leads ---

    /// Answer of a shard to a query.
    fn ask(&self, shard: ShardId, query: &ShardQuery) -> ShardAnswer {
        let snapshot = self.groups[&shard].store.snapshot();
        answer_shard(&snapshot, LOG_TIME_MS, query).unwrap()
    }

    /// Mailboxes of an account with their messages.
    pub fn mail(&self, account: AccountId) -> Vec<(MailboxInfo, Vec<MessageIndexEntry>)> {
        let mut mail = Vec::new();
        for shard in SHARDS {
            let ShardAnswer::Mailboxes(list) = self.ask(shard, &ShardQuery::Mailboxes { account })
            else {
                continue;
            };
            for mailbox in list.mailboxes {
                let query = ShardQuery::Index {
                    account,
                    mailbox: mailbox.status.id,
                    uids: UidSet::from_range(Uid::MIN..=Uid::MAX),
                    limit: u32::MAX,
                };
                match self.ask(shard, &query) {
                    ShardAnswer::Index(entries) => mail.push((mailbox, entries)),
                    other => panic!("{other:?}"),
                }
            }
        }
        mail
    }

    /// Complete state of an account, for comparison.
    pub fn state_of(&self, account: AccountId) -> String {
        let questions = |shard| {
            [ShardQuery::Mailboxes { account }, ShardQuery::Quota { account }]
                .map(|query| self.ask(shard, &query))
        };
        let shards = SHARDS.map(questions);
        let messages: Vec<_> = self.mail(account).into_iter().map(|(_, of)| of).collect();
        format!("{shards:?}{messages:?}")
    }

    // --- who leads ---

    fn require_leader(&self, node: NodeId, shard: ShardId) -> Result<(), GroupError> {
        let leader = self.state.lock().leaders[&shard];
        match leader {
            Some(leader) if leader == node => Ok(()),
            other => Err(GroupError::NotLeader { leader: other.map(|node| node.0) }),
        }
    }

    /// Kills a node, unless it is the last one. Others take its groups over a little later, and it returns.
    fn kill(self: &Arc<Self>, node: NodeId) -> bool {
        let (takes_over, comes_back) = {
            let mut state = self.state.lock();
            if state.up.len() <= 1 || !state.up.remove(&node) {
                return false;
            }
            for leader in state.leaders.values_mut() {
                *leader = leader.filter(|leader| *leader != node);
            }
            let chance = &mut state.chance;
            (chance.range(20, 600), chance.range(500, 3000))
        };
        self.hub.stop_node(node);
        let cluster = Arc::clone(self);
        tokio::spawn(async move {
            sleep(Duration::from_millis(takes_over)).await;
            cluster.elect();
            sleep(Duration::from_millis(comes_back)).await;
            let handlers = {
                let mut state = cluster.state.lock();
                state.up.insert(node);
                state.handlers.get(&node).cloned()
            };
            if let Some(handlers) = handlers {
                cluster.hub.start_node(node, handlers);
            }
        });
        true
    }

    /// Elects leaders for groups without one, except during an outage.
    fn elect(&self) {
        let mut state = self.state.lock();
        let now = Instant::now();
        for shard in self.groups.keys() {
            let out = state.outages.get(shard).is_some_and(|until| *until > now);
            if state.leaders[shard].is_none() && !out {
                let up: Vec<NodeId> = state.up.iter().copied().collect();
                let leader = state.chance.pick(&up).copied();
                state.leaders.insert(*shard, leader);
                state.elected.insert(*shard, now);
            }
        }
    }

    /// Makes another node leader at once, as in an orderly transfer.
    pub fn hand_over(&self, shard: ShardId) {
        let mut state = self.state.lock();
        let now = state.leaders[&shard];
        let others: Vec<NodeId> = state.up.iter().copied().filter(|up| Some(*up) != now).collect();
        if let Some(next) = state.chance.pick(&others).copied() {
            state.leaders.insert(shard, Some(next));
            state.elected.insert(shard, Instant::now());
        }
    }

    /// Leaves a group without a leader for this long.
    fn outage(self: &Arc<Self>, shard: ShardId, lasts: Duration) {
        {
            let mut state = self.state.lock();
            state.leaders.insert(shard, None);
            state.outages.insert(shard, Instant::now() + lasts);
        }
        let cluster = Arc::clone(self);
        tokio::spawn(async move {
            sleep(lasts).await;
            cluster.elect();
        });
    }

    // --- what a leader does ---

    /// Draws the duration of a call, and its fault.
    fn draw(&self) -> (Duration, Option<Fault>) {
        let mut state = self.state.lock();
        let fault_profile = state.fault_profile;
        let takes = Duration::from_micros(state.chance.range(100, 3000));
        let fault = fault_profile.draw(&mut state.chance);
        state.faults += usize::from(fault.is_some());
        (takes, fault)
    }

    fn injected_bug(&self) -> Option<InjectedBug> {
        self.state.lock().fault_profile.injected_bug()
    }

    async fn propose(
        self: &Arc<Self>,
        node: NodeId,
        shard: ShardId,
        command: Bytes,
    ) -> Result<Bytes, GroupError> {
        self.require_leader(node, shard)?;
        let (takes, fault) = self.draw();
        sleep(takes).await;
        self.wait_round_trip().await;
        match fault {
            None => {}
            Some(Fault::DiesBefore) if self.kill(node) => std::future::pending().await,
            Some(Fault::DiesAfter) => {
                self.require_leader(node, shard)?;
                self.apply_unanswered(shard, &command);
                if self.kill(node) {
                    std::future::pending().await
                }
                return Err(GroupError::OutcomeUnknown);
            }
            Some(Fault::AnswerLost) => {
                self.require_leader(node, shard)?;
                self.apply_unanswered(shard, &command);
                return Err(GroupError::OutcomeUnknown);
            }
            Some(Fault::DiesBefore | Fault::RequestLost) => return Err(GroupError::Timeout),
            Some(Fault::HandOver) => self.hand_over(shard),
            Some(Fault::Stall(lasts)) => sleep(lasts).await,
            Some(Fault::Late(by)) => {
                let cluster = Arc::clone(self);
                tokio::spawn(async move {
                    sleep(by).await;
                    cluster.apply_unanswered(shard, &command);
                });
                return Err(GroupError::OutcomeUnknown);
            }
            Some(Fault::Outage(lasts)) => {
                self.require_leader(node, shard)?;
                if self.state.lock().chance.percent(50) {
                    self.apply_unanswered(shard, &command);
                }
                self.outage(shard, lasts);
                return Err(GroupError::OutcomeUnknown);
            }
        }
        self.require_leader(node, shard)?;
        Ok(self.apply(shard, &command))
    }

    async fn read_barrier(
        self: &Arc<Self>,
        node: NodeId,
        shard: ShardId,
        is_confirmed: bool,
    ) -> Result<(), GroupError> {
        self.require_leader(node, shard)?;
        let (takes, fault) = self.draw();
        sleep(takes / 4).await;
        if !is_confirmed {
            self.wait_round_trip().await;
        }
        self.state.lock().meta_barriers += usize::from(shard == ShardId::META);
        self.state.lock().shard_barriers += usize::from(shard != ShardId::META);
        match fault {
            None => {}
            Some(Fault::DiesBefore | Fault::DiesAfter) if self.kill(node) => {
                std::future::pending().await
            }
            Some(Fault::HandOver) => self.hand_over(shard),
            Some(Fault::Stall(lasts)) => sleep(lasts).await,
            Some(Fault::Outage(lasts)) => self.outage(shard, lasts),
            Some(_) => return Err(GroupError::Timeout),
        }
        self.require_leader(node, shard)
    }

    /// Carries out a command whose sender gets no answer.
    fn apply_unanswered(&self, shard: ShardId, command: &[u8]) {
        self.apply(shard, command);
        if self.injected_bug() == Some(InjectedBug::NewOperationForARepeat) {
            self.state.lock().unanswered.insert(command.to_vec());
        }
    }

    fn apply(&self, shard: ShardId, command: &[u8]) -> Bytes {
        let replaced = self.as_another_operation(command);
        let command = replaced.as_deref().unwrap_or(command);
        let log = &self.groups[&shard];
        let machine = state_machine_factory()(shard);
        let (applied, batch) = {
            let snapshot = log.store.snapshot();
            let mut view = WriteOverlay::<dyn ReadView>::new(&snapshot);
            let applied = machine.apply(&mut view, LOG_TIME_MS, command).unwrap();
            (applied, view.into_batch())
        };
        if self.injected_bug() == Some(InjectedBug::StaleAfterAnElection) {
            let before = log.store.snapshot();
            self.state.lock().before.insert(shard, before);
        }
        log.store.write(batch).unwrap();
        if self.state.lock().notifies {
            // Fails if nobody listens.
            let _ = log.touched.send(GroupChange::Keys(applied.change_notifications.into()));
        }
        applied.reply.into()
    }

    /// Implements [`InjectedBug::NewOperationForARepeat`].
    fn as_another_operation(&self, command: &[u8]) -> Option<Vec<u8>> {
        let mut state = self.state.lock();
        if !state.unanswered.remove(command) {
            return None;
        }
        let Ok(ShardCommand::Account(mut repeated)) = ShardCommand::decode(command) else {
            return None;
        };
        if matches!(repeated.operation, AccountOperation::Account(_)) {
            return None;
        }
        state.lanes += 1;
        repeated.op.sequence = u64::MAX - state.lanes;
        Some(ShardCommand::Account(repeated).encode())
    }

    /// Implements [`InjectedBug::StaleAfterAnElection`].
    fn stale(&self, shard: ShardId) -> Option<MemorySnapshot> {
        let state = self.state.lock();
        let is_new = |at: &Instant| at.elapsed() < STALE_FOR;
        state.elected.get(&shard).filter(|at| is_new(at))?;
        state.before.get(&shard).cloned()
    }
}

/// Replica of a group on one node.
struct Copy {
    cluster: Arc<Cluster>,
    node: NodeId,
    shard: ShardId,
}

impl ConsensusGroup for Copy {
    fn shard(&self) -> ShardId {
        self.shard
    }

    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<Bytes, GroupError>> {
        self.cluster.propose(self.node, self.shard, command).boxed()
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), GroupError>> {
        self.cluster.read_barrier(self.node, self.shard, false).boxed()
    }

    /// [`FRONT`] stands for one of three voters.
    fn read_barrier_confirmed_by(
        &self,
        follower: NodeId,
        term: u64,
    ) -> BoxFuture<'_, Result<(), GroupError>> {
        let is_confirmed = (follower, term) == (FRONT, self.status().term);
        self.cluster.read_barrier(self.node, self.shard, is_confirmed).boxed()
    }

    fn visit_state(&self, visit: &mut dyn FnMut(&dyn ReadView, i64)) -> Result<(), GroupError> {
        if self.cluster.state.lock().damaged == Some(self.node) {
            let cause = "a damaged block".to_owned();
            return Err(GroupError::AwaitsRepair { cause });
        }
        let replica = (self.node, self.shard);
        let frozen = self.cluster.state.lock().frozen.get(&replica).cloned();
        let stale = frozen.or_else(|| self.cluster.stale(self.shard));
        let now = || self.cluster.groups[&self.shard].store.snapshot();
        visit(&stale.unwrap_or_else(now), LOG_TIME_MS);
        Ok(())
    }

    fn visit_state_at_index(
        &self,
        _index: u64,
        _visit: &mut dyn FnMut(&dyn ReadView, u64),
    ) -> Result<(), GroupError> {
        unreachable!("nobody compares copies")
    }

    fn watch(&self) -> GroupWatch {
        GroupWatch::new(self.cluster.groups[&self.shard].touched.subscribe())
    }

    fn status(&self) -> GroupStatus {
        let state = self.cluster.state.lock();
        let leader = state.leaders[&self.shard];
        // The first leader has always led.
        let elected = state.elected.get(&self.shard);
        let led_for_ms = elected.map_or(u64::MAX, |at| at.elapsed().as_millis() as u64);
        let (term, applied_index) = match self.node == FRONT {
            true => state.front_position,
            false => (1, 1),
        };
        GroupStatus {
            shard: self.shard,
            role: match leader == Some(self.node) {
                true => RaftRole::Leader,
                false => RaftRole::Follower,
            },
            leader: leader.map(|node| node.0),
            term,
            led_for_ms: (leader == Some(self.node)).then_some(led_for_ms),
            voters: BACK_ENDS.map(|node| node.0).into(),
            learners: Vec::new(),
            changing: false,
            progress: Vec::new(),
            last_index: 1,
            committed_index: 1,
            applied_index,
            flushed_index: 1,
            purged_index: 0,
            log_time_ms: LOG_TIME_MS,
            in_flight_bytes: 0,
        }
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }
}
