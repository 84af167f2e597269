//! Controller task, which runs on every node. It registers the node and keeps the member list up to
//! date. On the meta group's leader, it also collects the cluster's state, gets a plan from
//! `mailrook-placement`, and executes it.
//!
//! A deposed controller that has not noticed yet is harmless: records are changed by
//! compare-and-set, replicas are created and dropped only in accordance with the current record,
//! and membership changes go through the group's Raft log.

mod move_limits;
mod movers;
mod registration;
mod repair_timers;
mod replicas;

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use mailrook_cluster::{Node, RaftRole};
use mailrook_meta::{MetaCommand, MetaReply};
use mailrook_placement::plan;
use mailrook_recovery_state::Fork;
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_store_client::ShardClient;
use mailrook_supervisor::supervise;
use mailrook_transport::{ClusterNetwork, LinkRoute, TlsNetwork};
use mailrook_types::{NodeId, ShardId};
use tokio::{sync::Mutex, task::JoinHandle, time::Instant};

use self::{movers::Movers, repair_timers::RepairTimers, replicas::ReplicaSteps};
use crate::{
    ca_rotation,
    cluster_state::{self, ClusterState, ReportedGroup},
    control_service::ControlService,
    credential_store::NodeCredentialStore,
    member_list::MemberList,
    member_list_digest::MemberListDigest,
    move_metrics::AccountMoveMetrics,
    node_config::NodeConfig,
    pair::follow_primary,
    recovered_groups::QuorumRecoveredGroups,
    site_settings::LeaderPreferenceTracker,
};

/// Interval between reconciliation passes.
const TICK: Duration = Duration::from_secs(1);

/// Interval for refreshing the member list from the directory. The read is skipped if the
/// controller has announced that the list is unchanged.
const MEMBER_LIST_INTERVAL: Duration = Duration::from_secs(1);

/// Interval between checks of a CA rotation.
const ROTATION_EVERY: Duration = Duration::from_secs(2);

/// Interval at which a controller checks that it still leads the meta group. The check is an
/// in-memory read.
const DEPOSED_EVERY: Duration = Duration::from_millis(50);

/// Timeout for a placement step, after which it is replanned.
pub(crate) const STEP_MAX: Duration = Duration::from_secs(30);

/// Receiver of peer address updates, implemented by the cluster network.
pub trait PeerAddressRegistry: Send + Sync + 'static {
    /// Sets a node's address, as `host:port`.
    fn set(&self, node: NodeId, address: &str);
    /// Stops connecting to a node.
    fn forget(&self, node: NodeId);
}

impl PeerAddressRegistry for TlsNetwork {
    fn set(&self, node: NodeId, address: &str) {
        self.set_node_address(node, address);
    }

    fn forget(&self, node: NodeId) {
        TlsNetwork::remove_node(self, node);
    }
}

/// Dependencies of the controller.
pub struct ClusterController {
    /// Weak reference to the node, valid while the node is open.
    pub node: Weak<Node>,
    /// The cluster's directory.
    pub directory: Arc<dyn AccountDirectory>,
    /// Cached view of the directory, kept valid by a lease, for settings that are polled.
    pub settings: Arc<dyn AccountDirectory>,
    /// Access to the shards, between which table slots and accounts move.
    pub shards: Arc<dyn ShardClient>,
    /// Connections to other nodes.
    pub network: Arc<dyn ClusterNetwork>,
    /// Receiver of peer address updates.
    pub addresses: Arc<dyn PeerAddressRegistry>,
    /// The persistent member list.
    pub member_list: Arc<MemberList>,
    /// This node's credentials.
    pub credentials: Arc<NodeCredentialStore>,
    /// Raft groups whose quorum was recovered from this node's replicas alone.
    pub recovered_groups: Arc<QuorumRecoveredGroups>,
    /// Service that changes this node's replicas.
    pub control_service: Arc<ControlService>,
    /// This node's configuration.
    pub node_config: NodeConfig,
    /// Metrics for the account moves that this node executes.
    pub move_metrics: Arc<AccountMoveMetrics>,
}

/// Soft state of a running controller. A controller on another node does not need it to take over.
struct RunningController {
    context: ClusterController,
    is_registered: bool,
    member_list_checked: Option<Instant>,
    /// Digest of the member list as it was last read and saved.
    known_members: Option<MemberListDigest>,
    rotation_checked: Option<Instant>,
    /// Time at which each unreachable node stopped responding.
    unreachable_since: BTreeMap<NodeId, Instant>,
    repair_timers: RepairTimers,
    replica_steps: ReplicaSteps,
    leader_preference: LeaderPreferenceTracker,
    movers: Movers,
}

impl ClusterController {
    /// Registers the known addresses of all members with the network, and starts the task.
    pub fn start(self) -> JoinHandle<()> {
        for (id, known) in self.member_list.others() {
            if !known.removed {
                self.addresses.set(id, &known.address);
            }
        }
        let running = RunningController {
            context: self,
            is_registered: false,
            member_list_checked: None,
            known_members: None,
            rotation_checked: None,
            unreachable_since: BTreeMap::new(),
            repair_timers: RepairTimers::default(),
            replica_steps: ReplicaSteps::default(),
            leader_preference: LeaderPreferenceTracker::default(),
            movers: Movers::default(),
        };
        // The state outlives a panic, because dropping it would abort a mover that has fenced an
        // account.
        let running = Mutex::new(running);
        tokio::spawn(async move {
            supervise("controller", || async { running.lock().await.run().await }).await;
        })
    }

    async fn command(&self, command: MetaCommand) -> Result<MetaReply, StoreError> {
        self.directory.command(command).await
    }
}

impl RunningController {
    async fn run(&mut self) {
        // After a panic, start over like a newly elected controller.
        self.step_down();
        loop {
            let Some(node) = self.context.node.upgrade() else {
                return;
            };
            self.keep_registered(&node).await;
            if leads_meta_group(&node) {
                let own = Weak::clone(&self.context.node);
                let reconciled = tokio::select! {
                    biased;
                    reconciled = self.reconcile(&node) => reconciled,
                    () = wait_until_deposed(&own) => Ok(()),
                };
                log_failure("reconcile the cluster", reconciled);
            }
            let leads = leads_meta_group(&node);
            drop(node);
            if leads {
                // Detect loss of leadership promptly, or this controller's movers would conflict
                // with its successor's.
                let deposed = wait_until_deposed(&self.context.node);
                if tokio::time::timeout(TICK, deposed).await.is_ok() {
                    self.step_down();
                }
            } else {
                self.step_down();
                let announced = self.context.control_service.announced_members();
                if tokio::time::timeout(TICK, announced.wait_for_change()).await.is_ok() {
                    self.member_list_checked = None;
                }
            }
        }
    }

    /// Registers this node if necessary, and refreshes the member list.
    async fn keep_registered(&mut self, node: &Node) {
        if !self.is_registered {
            let registered = self.context.register_node(node).await;
            self.is_registered = log_failure("register this node", registered).is_some();
        }
        let checked = self.member_list_checked;
        if checked.is_none_or(|checked| checked.elapsed() >= MEMBER_LIST_INTERVAL) {
            self.member_list_checked = Some(Instant::now());
            let refreshed = self.refresh_member_list().await;
            let is_reachable = log_failure("read the member list", refreshed).is_some();
            // Nodes of a larger cluster are spared the read.
            let may_be_paired = self.context.member_list.store_members().len() <= 2;
            if is_reachable && (may_be_paired || node.pair_state().is_some()) {
                let followed = follow_primary(&*self.context.directory, node).await;
                log_failure("follow the primary's setting", followed);
            }
        }
    }

    async fn refresh_member_list(&mut self) -> Result<(), StoreError> {
        self.context.directory.ping().await?;
        let announced = self.context.control_service.announced_members();
        if self.known_members.is_some_and(|known| announced.confirms(known)) {
            return Ok(());
        }
        let refreshed = self.context.refresh_member_list().await?;
        self.known_members = refreshed.digest;
        self.is_registered &= refreshed.is_registered;
        Ok(())
    }

    /// Stops the movers and resets all state, because another node's controller has taken over.
    fn step_down(&mut self) {
        self.unreachable_since.clear();
        self.replica_steps.forget_logged_reasons();
        self.leader_preference = LeaderPreferenceTracker::default();
        self.movers.stop_account_movers();
    }

    /// Collects the cluster's state, and starts the next steps.
    async fn reconcile(&mut self, node: &Arc<Node>) -> Result<(), StoreError> {
        let context = &self.context;
        let cluster =
            cluster_state::fetch_as_controller(&*context.directory, node, &context.network).await?;
        // A node that other nodes can reach is not lost: the link needs repair, not its replicas.
        let is_running = |node: NodeId| {
            cluster.reports.contains_key(&node)
                || matches!(context.network.route(node), LinkRoute::OutOfRange(_))
        };
        self.unreachable_since.retain(|node, _| !is_running(*node));
        for record in &cluster.nodes {
            if !cluster.reports.contains_key(&record.id) {
                let since = self.unreachable_since.entry(record.id);
                since.or_insert_with(Instant::now);
            }
        }
        self.leader_preference.refresh(&*context.settings, &cluster.nodes).await?;
        // Remove damaged replicas first, because the plan assumes that the remaining ones are
        // healthy.
        self.replica_steps.remove_damaged_replicas(context, &cluster);
        let absent = |node| {
            let since = self.unreachable_since.get(&node);
            since.map_or(Duration::ZERO, Instant::elapsed)
        };
        let mut input = cluster.to_planner_view(absent);
        self.repair_timers.mark_overdue(&mut input);
        // A node takes no replica until its history is merged.
        let unmerged = Fork::unmerged_nodes(&*context.settings).await?;
        for node in input.nodes.iter_mut().filter(|node| unmerged.contains(&node.id)) {
            node.unreachable_for_ms.get_or_insert(0);
        }
        let mut input = self.leader_preference.apply(input);
        // Never from an earlier pass, which may predate a failover.
        input.leader_preference.primary = context.maintain_primary(node, &cluster.nodes).await?;
        let steps = plan(&input);
        self.replica_steps.start_plan(context, &cluster, steps);
        self.replica_steps.drop_stray_replicas(context, &cluster);
        self.enable_new_shards(&cluster).await?;
        self.movers.balance_slots(context, &cluster);
        self.movers.continue_account_moves(context, &cluster).await?;
        self.advance_ca_rotation(&cluster, node).await
    }

    /// Advances a CA rotation once all members have completed its current step.
    async fn advance_ca_rotation(
        &mut self,
        cluster: &ClusterState,
        node: &Arc<Node>,
    ) -> Result<(), StoreError> {
        let looked = self.rotation_checked;
        if looked.is_some_and(|looked| looked.elapsed() < ROTATION_EVERY) {
            return Ok(());
        }
        self.rotation_checked = Some(Instant::now());
        let context = &self.context;
        let trust = ca_rotation::cluster_trust(&*context.directory).await?;
        let Some(trust) = trust.filter(|trust| trust.is_rotating()) else {
            return Ok(());
        };
        let statuses = ca_rotation::fetch_credential_statuses(
            cluster,
            node.node_id(),
            &context.credentials,
            &context.network,
        )
        .await;
        if !ca_rotation::members_awaited(&trust, &statuses).is_empty() {
            return Ok(());
        }
        tracing::info!(
            epoch = trust.epoch,
            signs = trust.successor.is_some(),
            "advancing the CA rotation"
        );
        let epoch_before = trust.epoch;
        let advanced = self.context.command(MetaCommand::AdvanceCaRotation { epoch_before });
        advanced.await.map(drop)
    }

    /// Lets newly added shards accept accounts once their groups are fully replicated.
    async fn enable_new_shards(&self, cluster: &ClusterState) -> Result<(), StoreError> {
        let usable = cluster.nodes.iter().filter(|node| node.has_store()).count();
        let want = usize::from(cluster.settings.copies).min(usable.max(1));
        let is_ready = |group: &&ReportedGroup| {
            group.shard != ShardId::META
                && group.leader.is_some()
                && !cluster.shards_with_accounts.contains(&group.shard)
                && (group.status.as_ref())
                    .is_some_and(|status| status.voters.len() + status.learners.len() >= want)
        };
        let ready: Vec<ShardId> =
            cluster.groups.iter().filter(is_ready).map(|group| group.shard).collect();
        if ready.is_empty() {
            return Ok(());
        }
        tracing::info!(?ready, "the new shards are ready for accounts");
        self.context.command(MetaCommand::SetShards(ready)).await.map(drop)
    }
}

/// Returns the value on success. On failure, logs the error and returns `None`.
fn log_failure<T>(attempted: &str, result: Result<T, StoreError>) -> Option<T> {
    result.inspect_err(|error| tracing::debug!(%error, "cannot {attempted}; will retry")).ok()
}

/// Waits until this node is no longer the meta group's leader.
async fn wait_until_deposed(node: &Weak<Node>) {
    while node.upgrade().is_some_and(|node| leads_meta_group(&node)) {
        tokio::time::sleep(DEPOSED_EVERY).await;
    }
}

fn leads_meta_group(node: &Node) -> bool {
    let meta = node.group(ShardId::META);
    meta.is_some_and(|meta| meta.status().role == RaftRole::Leader)
}
