//! A node's part in a recovery: it answers requests, and stores the plan.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, join_all};
use mailrook_cluster::{
    LogAnchor, Node, QuorumRecovery, RaftRole, SurvivingReplica, simulation::run_blocking,
};
use mailrook_control::MemberList;
use mailrook_kv::ReadView;
use mailrook_store_api::meta::{MetaQueryCall, answer_query, machine_records, meta_query};
use mailrook_transport::{RecoveryCallError, RecoveryHandler, TlsNetwork};
use mailrook_types::{NodeId, ShardId, Timestamp};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

use crate::{
    Decision, DirectoryFacts, Member, NodeDescription, Plan, PlanRecord, RecoveryChannel,
    RecoveryError, RecoveryFiles, RecoveryProblem, Reply, Request, Response, Stage,
    fork::read_page,
    protocol::decode_reply,
    return_record::{ReturnRecord, ReturnStage},
};

/// Time for a leader to confirm its quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

/// Replicas of the agent's node.
#[derive(Clone)]
pub enum LocalReplicas {
    /// The node runs.
    Running(Weak<Node>),
    /// The server is stopped, and the command has opened its store.
    Offline(Arc<QuorumRecovery>),
    /// The node's Raft log is damaged.
    Unusable,
}

/// Parts of the node that the agent uses.
#[derive(Clone)]
pub struct NodeAccess {
    /// IDs of the cluster and of the node.
    pub identity: (u128, NodeId),
    /// Name and address of the node.
    pub member: Member,
    /// Its replicas.
    pub replicas: LocalReplicas,
    /// The other nodes; `None` on a standalone server.
    pub peers: Option<(Arc<MemberList>, Arc<TlsNetwork>)>,
}

/// Answers recovery requests from the command and from other nodes.
pub struct RecoveryAgent {
    files: RecoveryFiles,
    access: Mutex<Option<NodeAccess>>,
    record: Mutex<Option<PlanRecord>>,
    /// Held while the record or its files change.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// Notified when the record has changed.
    pub(crate) changed: Notify,
    /// Problems that the follow-up has found.
    pub(crate) findings: Mutex<Vec<RecoveryProblem>>,
    /// This node's latest return after a takeover. The lock is held while its file is written.
    pub(crate) returned: Mutex<Option<ReturnRecord>>,
    /// Cause of the last failed attempt to complete that return.
    pub(crate) merge_error: Mutex<Option<String>>,
    awaits_restart: AtomicBool,
    /// Begins the restart of the server.
    restart: Box<dyn Fn() + Send + Sync>,
}

impl RecoveryAgent {
    /// Creates an agent that answers nothing yet.
    pub fn new(files: RecoveryFiles, restart: impl Fn() + Send + Sync + 'static) -> RecoveryAgent {
        RecoveryAgent {
            files,
            access: Mutex::default(),
            record: Mutex::default(),
            changing: Default::default(),
            changed: Notify::new(),
            findings: Mutex::default(),
            returned: Mutex::default(),
            merge_error: Mutex::default(),
            awaits_restart: AtomicBool::new(false),
            restart: Box::new(restart),
        }
    }

    /// Paths of the agent's files.
    pub fn files(&self) -> &RecoveryFiles {
        &self.files
    }

    /// Takes the plan that [`RecoveryFiles::apply`] has returned.
    pub fn resume(&self, record: Option<PlanRecord>) {
        *self.record.lock() = record;
        // An unreadable file has already failed that call.
        *self.returned.lock() = self.files.load_return().ok().flatten();
    }

    /// Starts answering. The node must not be connected to others yet.
    ///
    /// # Errors
    /// Fails if the replicas of a prepared plan cannot be stopped.
    pub async fn attach(&self, access: NodeAccess) -> Result<(), RecoveryError> {
        let stage = self.returned.lock().as_ref().map(|record| record.stage);
        let has_replicas = access.node().is_ok_and(|node| node.groups().next().is_some());
        if stage == Some(ReturnStage::Yielded) && has_replicas {
            let text =
                "a read error has kept this node from giving up its replicas: start it again";
            return Err(RecoveryError::failed(text));
        }
        if let Some(record) = self.record() {
            access.follow(&record);
            if record.stage == Stage::Prepared {
                access.set_aside(&record.set_aside, true).await?;
            }
        }
        *self.access.lock() = Some(access);
        Ok(())
    }

    /// Answers an encoded request: of another node, or of the command if `from` is `None`.
    pub async fn answer(&self, from: Option<NodeId>, request: &[u8]) -> Vec<u8> {
        let reply = async {
            let members = self.access()?.peers.map(|(members, _)| members);
            // Without a directory, nothing else notices that the absent node has been admitted.
            if let Some((members, record)) = members.as_ref().zip(self.record()) {
                self.end_absence(members, record).await?;
            }
            let others = members.map(|members| members.others());
            let request = mailrook_kv::decode(request);
            let ends_split = matches!(
                request,
                Ok(Request::DescribeToPartner | Request::Keep | Request::Yield { .. })
            );
            let is_removed = |node| {
                let is_lost = match self.absent() == Some(node) {
                    true => !ends_split,
                    false => self.lost().contains_key(&node),
                };
                is_lost
                    || others.is_some_and(|all| all.get(&node).is_some_and(|known| known.removed))
            };
            if from.is_some_and(is_removed) {
                return Err(RecoveryError::Disowned);
            }
            match request {
                Ok(Request::Relay { .. }) if from.is_some() => Err(RecoveryError::Unsupported),
                Ok(request) => self.call(request).await,
                Err(_) => Err(RecoveryError::Unsupported),
            }
        };
        mailrook_kv::encode(&reply.await)
    }

    pub(crate) fn record(&self) -> Option<PlanRecord> {
        self.record.lock().clone()
    }

    pub(crate) fn lost(&self) -> BTreeMap<NodeId, Member> {
        self.record.lock().as_ref().map(|record| record.lost.clone()).unwrap_or_default()
    }

    pub(crate) fn absent(&self) -> Option<NodeId> {
        Some(self.record.lock().as_ref()?.absence?.node)
    }

    /// Stops answering, and begins the restart of the server.
    pub(crate) fn restart_now(&self) {
        // The network holds this agent, so neither would ever be freed.
        *self.access.lock() = None;
        (self.restart)();
    }

    pub(crate) fn access(&self) -> Result<NodeAccess, RecoveryError> {
        let starting = || RecoveryError::Interrupted("it is starting".to_owned());
        self.access.lock().clone().ok_or_else(starting)
    }

    /// Stores the record. The caller holds [`RecoveryAgent::changing`].
    pub(crate) async fn save(&self, record: PlanRecord) -> Result<(), RecoveryError> {
        let (files, saved) = (self.files.clone(), record.clone());
        blocking(move || files.save(&saved)).await?;
        tracing::warn!(plan = record.plan.id, stage = ?record.stage, "the recovery has advanced");
        self.access.lock().iter().for_each(|access| access.follow(&record));
        *self.record.lock() = Some(record);
        self.changed.notify_one();
        Ok(())
    }

    async fn handle(&self, request: Request) -> Reply {
        let access = self.access()?;
        match request {
            Request::Relay { to, address, request } => {
                let alone = || RecoveryError::Silent("this server is standalone".to_owned());
                let (members, network) = access.peers.ok_or_else(alone)?;
                let address = members.others().remove(&to).map_or(address, |known| known.address);
                let reply = network.call_recovery(to, &address, request.into()).boxed().await;
                return decode_reply(&reply.map_err(|error| match error {
                    RecoveryCallError::Silent(cause) => RecoveryError::Silent(cause.to_string()),
                    RecoveryCallError::Failed(cause) => {
                        RecoveryError::Interrupted(cause.to_string())
                    }
                    RecoveryCallError::Unsupported => RecoveryError::Unsupported,
                })?);
            }
            Request::Probe { to, address } => {
                let reply = self.call(Request::Describe.relayed(to, address)).await;
                return Ok(Response::Answers(!matches!(reply, Err(RecoveryError::Silent(_)))));
            }
            Request::Describe | Request::DescribeToPartner => return self.describe(access).await,
            Request::Keep => return self.keep().await.map(|()| Response::Done),
            // A merge must not end before this node has stopped recording that one is due.
            Request::ReadFork { .. }
                if self.record().is_some_and(|record| record.stage == Stage::Applied) =>
            {
                return Err(RecoveryError::Interrupted("the takeover is not recorded yet".into()));
            }
            Request::ReadFork { shard, offset } => {
                let path = self.files.fork_path(shard);
                return blocking(move || read_page(&path, offset).map(Response::Page)).await;
            }
            Request::ReadPositions { lost } => {
                let path = self.files.positions_path(lost);
                return blocking(move || read_page(&path, 0).map(Response::Page)).await;
            }
            Request::ReadDirectory { by, offset } => {
                let files = self.files.clone();
                let page = blocking(move || files.lend_directory(&access, (by, offset))).await;
                return page.map(Response::Page);
            }
            Request::ReadLog { shard, after } => return access.read_log(shard, after).await,
            _ => {}
        }
        let _one = self.changing.lock().await;
        match request {
            Request::Prepare { plan, previous } => self.prepare(&access, plan, previous).await?,
            Request::Cancel { plan } => self.cancel(&access, plan).await?,
            Request::Decide { plan, decision } => self.decide(&access, plan, decision).await?,
            Request::StoreEntries { plan, batch, shard, entries } => {
                self.prepared(plan)?;
                let files = self.files.clone();
                blocking(move || files.store_entries((plan, batch, shard), &entries)).await?;
            }
            Request::Restart if self.awaits_restart.load(Ordering::Acquire) => self.restart_now(),
            Request::Yield { plan, takeover } => {
                self.record().filter(|of| of.plan.id == plan).ok_or(RecoveryError::Conflict)?;
                self.yield_to(takeover)?;
            }
            Request::DismissUnmerged => {
                let takeover = self.returned.lock().as_ref().map_or(0, |record| record.takeover);
                self.update_return(takeover, |record| record.left.clear())?;
            }
            _ => {}
        }
        Ok(Response::Done)
    }

    async fn describe(&self, access: NodeAccess) -> Reply {
        self.learn_new_members();
        let (cluster, id) = access.identity;
        let unmerged = self.returned.lock().as_ref().map(|record| record.left.clone());
        let mut node = NodeDescription {
            partner: access.node().ok().and_then(|node| node.pair_state()?.partner),
            synced: access.node().ok().and_then(|node| node.standby_synced_at()),
            unmerged: unmerged.unwrap_or_default(),
            id,
            cluster,
            members: BTreeMap::from([(id, access.member.clone())]),
            removed: self.lost().into_iter().map(|(id, lost)| (id, lost.name)).collect(),
            old_copies: BTreeSet::new(),
            generation: 0,
            replicas: Vec::new(),
            led: access.led_groups().await,
            directory: None,
            // Read before the replicas, which are stopped once it says so.
            record: {
                let _settled = self.changing.lock().await;
                self.record()
            },
            awaits_restart: self.awaits_restart.load(Ordering::Acquire),
        };
        if let Some((members, _)) = &access.peers {
            node.old_copies = members.old_copies();
            node.old_copies.extend(members.is_old_copy().then_some(id));
            for (id, known) in members.others() {
                node.generation = node.generation.max(members.generation(id));
                if known.removed {
                    node.removed.insert(id, known.name);
                } else {
                    node.members.insert(id, Member { name: known.name, address: known.address });
                }
            }
        }
        blocking(move || {
            let is_offline = matches!(access.replicas, LocalReplicas::Offline(_));
            for replica in access.surviving()? {
                // A running replica's log may be compacted or closed during the read.
                let report = replica.report(is_offline);
                let report =
                    report.map_err(|error| RecoveryError::Interrupted(error.to_string()))?;
                if report.shard == ShardId::META && report.is_intact() {
                    let read = |view: &dyn ReadView| facts(view, report.applied.time_ms);
                    node.directory = replica.read_tables(read).flatten();
                }
                node.replicas.push(report);
            }
            Ok(Response::Description(Box::new(node)))
        })
        .await
    }

    async fn prepare(
        &self,
        access: &NodeAccess,
        plan: Plan,
        previous: Option<u64>,
    ) -> Result<(), RecoveryError> {
        let (before, node) = (self.record(), access.identity.1);
        if let Ok(record) = self.prepared(plan.id) {
            return access.set_aside(&record.set_aside, true).await;
        }
        let is_free = before.as_ref().is_none_or(|before| {
            Some(before.plan.id) == previous && before.plan.id != plan.id && !before.is_open()
        });
        if !is_free {
            return Err(RecoveryError::Conflict);
        }
        // An old copy may have forgotten votes and entries in any group.
        let is_affected = |shard| plan.groups.contains(&shard) || plan.old_copies.contains(&node);
        let running = access.surviving()?.into_iter().filter(|replica| !replica.is_set_aside());
        let shards = running.map(|replica| replica.shard()).filter(|shard| is_affected(*shard));
        let set_aside: BTreeSet<ShardId> = shards.collect();
        let (stage, changed, lost) = (Stage::Prepared, Timestamp::now(), self.lost());
        let stopped = set_aside.clone();
        let absence = before.as_ref().and_then(|before| before.absence);
        let (decision, terms) = (None, before.map(|before| before.terms).unwrap_or_default());
        let record =
            PlanRecord { node, plan, stage, changed, decision, set_aside, lost, terms, absence };
        self.save(record).await?;
        access.set_aside(&stopped, true).await
    }

    async fn cancel(&self, access: &NodeAccess, plan: u64) -> Result<(), RecoveryError> {
        let is_open = |of: &PlanRecord| of.plan.id == plan && of.stage != Stage::Cancelled;
        if !self.record().as_ref().is_some_and(is_open) {
            return Ok(());
        }
        let record = self.prepared(plan)?;
        access.set_aside(&record.set_aside, false).await?;
        let has_stopped = !record.set_aside.is_empty();
        self.save(record.at(Stage::Cancelled)).await?;
        self.awaits_restart.fetch_or(has_stopped, Ordering::AcqRel);
        Ok(())
    }

    async fn decide(
        &self,
        access: &NodeAccess,
        plan: u64,
        decision: Decision,
    ) -> Result<(), RecoveryError> {
        let mut record = self.prepared(plan)?;
        access.set_aside(&record.set_aside, true).await?;
        // Every node caches the directory, whose versions a recovered meta group may use again.
        let is_meta = decision.groups.contains_key(&ShardId::META);
        record.decide(decision);
        let has_directory = record.superseded().any(|shard| shard == ShardId::META);
        if record.superseded().next().is_some() && !has_directory {
            self.borrow_directory(&record).boxed().await?;
        }
        let restarts = is_meta || record.changes_store();
        self.save(record.at(if restarts { Stage::Decided } else { Stage::Applied })).await?;
        self.awaits_restart.fetch_or(restarts, Ordering::AcqRel);
        access.peers.iter().for_each(|(members, _)| self.declare_lost(members));
        Ok(())
    }

    fn prepared(&self, plan: u64) -> Result<PlanRecord, RecoveryError> {
        let record = self.record().filter(|of| of.plan.id == plan && of.stage == Stage::Prepared);
        record.ok_or(RecoveryError::Conflict)
    }
}

impl NodeAccess {
    pub(crate) fn surviving(&self) -> Result<Vec<SurvivingReplica>, RecoveryError> {
        Ok(match &self.replicas {
            LocalReplicas::Running(node) => running(node)?.surviving_replicas(),
            LocalReplicas::Offline(store) => store.surviving_replicas(),
            LocalReplicas::Unusable => Vec::new(),
        })
    }

    pub(crate) fn node(&self) -> Result<Arc<Node>, RecoveryError> {
        match &self.replicas {
            LocalReplicas::Running(node) => running(node),
            _ => Err(RecoveryError::Interrupted("its store is not open".to_owned())),
        }
    }

    /// Keeps the replicas that a plan may choose until it is applied, whatever a directory says.
    /// Lets a primary go on without an absent node.
    fn follow(&self, record: &PlanRecord) {
        if let Ok(node) = self.node() {
            let groups = record.plan.groups.iter().copied().filter(|_| record.is_open());
            node.protect_replicas(groups.collect());
            if record.absence.is_some() {
                node.release_primary();
            }
        }
    }

    async fn set_aside(
        &self,
        shards: &BTreeSet<ShardId>,
        is_set_aside: bool,
    ) -> Result<(), RecoveryError> {
        if let LocalReplicas::Running(node) = &self.replicas {
            for shard in shards {
                let marked = running(node)?.set_aside(*shard, is_set_aside).await;
                marked.map_err(RecoveryError::failed)?;
            }
        }
        Ok(())
    }

    async fn led_groups(&self) -> BTreeSet<ShardId> {
        let LocalReplicas::Running(node) = &self.replicas else {
            return BTreeSet::new();
        };
        let groups = node.upgrade().map(|node| Vec::from_iter(node.groups())).unwrap_or_default();
        let confirmations = Vec::from_iter(groups.into_iter().map(|group| async move {
            let is_leader = group.status().role == RaftRole::Leader
                && matches!(timeout(QUORUM_TIMEOUT, group.read_barrier()).await, Ok(Ok(_)));
            is_leader.then(|| group.shard())
        }));
        join_all(confirmations).await.into_iter().flatten().collect()
    }

    async fn read_log(self, shard: ShardId, after: LogAnchor) -> Reply {
        blocking(move || {
            let replica = self.surviving()?.into_iter().find(|replica| replica.shard() == shard);
            let page = replica.map(|replica| replica.entries_after(after)).transpose();
            Ok(Response::Entries(page.map_err(RecoveryError::failed)?.flatten()))
        })
        .await
    }
}

fn running(node: &Weak<Node>) -> Result<Arc<Node>, RecoveryError> {
    node.upgrade().ok_or_else(|| RecoveryError::Interrupted("it is stopping".to_owned()))
}

fn facts(view: &dyn ReadView, time_ms: i64) -> Option<DirectoryFacts> {
    fn read<T>(view: &dyn ReadView, call: MetaQueryCall<T>) -> Option<T> {
        call.decoder.decode(answer_query(view, 0, &call.request).ok()?).ok()
    }
    Some(DirectoryFacts {
        time_ms,
        feature_level: read(view, meta_query::cluster_settings())?.feature_level,
        shards: read(view, meta_query::shards())?.into_iter().map(|(shard, _)| shard).collect(),
        machines: machine_records(view).ok()?,
    })
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RecoveryError> + Send + 'static,
) -> Result<T, RecoveryError> {
    run_blocking(work).await.map_err(RecoveryError::failed)?
}

impl RecoveryChannel for RecoveryAgent {
    fn call(&self, request: Request) -> BoxFuture<'_, Reply> {
        self.handle(request).boxed()
    }
}

impl RecoveryHandler for RecoveryAgent {
    fn handle_recovery(&self, from: NodeId, request: Bytes) -> BoxFuture<'_, Bytes> {
        async move { self.answer(Some(from), &request).await.into() }.boxed()
    }
}
