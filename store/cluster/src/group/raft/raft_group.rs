//! Creation, startup and maintenance of an openraft replica.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use futures::future::BoxFuture;
use mailrook_budget::sizing::MemoryShare;
use mailrook_kv::StateMachine;
use mailrook_transport::ClusterNetwork;
use mailrook_types::{NodeId, ShardId};
use openraft::{
    Config, ServerState, SnapshotPolicy, async_runtime::watch::WatchReceiver, error::Fatal,
    impls::EmptyNode,
};
use tokio::sync::{OnceCell, Semaphore, broadcast};

use super::{
    catch_up::{CatchUpProgress, CatchUpTraffic, CommitMonitor},
    group_log::GroupLog,
    leader_commits::LeaderCommits,
    log_clock::{ClockCorrection, LogClock, WallClock},
    peer_contact_gate::PeerContactGate,
    read_barrier::ReadBarrier,
    replica_client::ReplicaClientFactory,
    replica_state::{ReplicaState, StopCause},
    snapshot_sender::SnapshotSender,
    standby_mode::StandbyMode,
    state_machine::GroupStateMachine,
    state_verification::StateVerification,
    sync_clock::SyncClock,
    term_check::TermCheck,
    types::{LogId, Raft, RaftTypes, log_position},
};
use crate::{
    FaultInjection, GroupChange, GroupError,
    data_dir::{GroupHardState, LogPosition},
    disk_reserve::DiskReserve,
    group::{admission::AdmissionControl, apply_progress::ApplyProgress},
    log::SharedLog,
    node::report_lost_leadership,
    state::{AppliedState, GroupStateStore},
};

/// Per-group limit on in-flight proposals when the node has few groups: two full log writes.
const IN_FLIGHT_KIB_MAX: u32 = (crate::log::APPEND_BYTES_MAX >> 10) as u32;

/// Per-group limit on in-flight proposals when the node has many groups: two maximum-size commands.
const IN_FLIGHT_KIB_MIN: u32 = 1 << 10;

/// Returns the number of KiB that a command counts towards the in-flight limit.
pub(super) fn in_flight_kib(command: &[u8]) -> u32 {
    // At most `COMMAND_BYTES_MAX`.
    (command.len() as u32).div_ceil(1024).max(1)
}

/// Timeout for transferring leadership away from a stopped replica.
const HAND_OVER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// Time for which a replica that is being restarted is not reported as stopped. Such a report would
/// make the controller replace it.
const RESTART_GRACE: std::time::Duration = std::time::Duration::from_secs(30);

/// Time after a restart for which a replica declines leadership transfers: three heartbeats, in
/// which it hears from the leader, and meets any lasting damage again.
const SETTLING_TIME: std::time::Duration = std::time::Duration::from_millis(4500);

/// Number of change batches buffered for a subscriber. One that lags further is told that any key
/// may have changed.
const CHANGE_BATCHES_MAX: usize = 1024;

/// Number of entries from which a replay is worth a flush. Fewer take only milliseconds.
const LONG_REPLAY_ENTRIES: u64 = 1000;

/// Distinguishes a group's first replica from one that was added later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaOrigin {
    /// The first replica, which bootstraps the group on its own.
    FirstReplica,
    /// A replica added to an existing group, which waits to hear from the leader. It must not
    /// become leader until its log reaches this position, the last committed entry when it was
    /// added. Before that point it may replay old memberships in which an earlier replica on this
    /// node formed a quorum by itself.
    AddedReplica(Option<LogPosition>),
}

impl ReplicaOrigin {
    /// Determines the replica's origin from its hard state.
    pub(crate) fn of(hard_state: &GroupHardState) -> ReplicaOrigin {
        match hard_state.joined_later {
            true => ReplicaOrigin::AddedReplica(hard_state.leadership_floor),
            false => ReplicaOrigin::FirstReplica,
        }
    }
}

/// Options of a group's replica.
pub(crate) struct RaftGroupOptions {
    pub(crate) shard: ShardId,
    pub(crate) network: Arc<dyn ClusterNetwork>,
    pub(crate) term_check: Arc<TermCheck>,
    pub(crate) snapshots: SnapshotSender,
    pub(crate) origin: ReplicaOrigin,
    pub(crate) state_machine: Arc<dyn StateMachine>,
    pub(crate) state: Arc<GroupStateStore>,
    pub(crate) log: Arc<SharedLog>,
    pub(crate) log_cache_bytes: usize,
    /// Number of groups on the node.
    pub(crate) group_count: usize,
    pub(crate) reserve: Arc<DiskReserve>,
    pub(crate) clock_correction: ClockCorrection,
    pub(crate) wall_clock: WallClock,
    pub(crate) peer_contact: PeerContactGate,
    pub(crate) standby_mode: Arc<StandbyMode>,
    pub(crate) fault_injection: Option<FaultInjection>,
}

/// Replica of a group on this node.
pub(crate) struct RaftGroup {
    pub(super) shard: ShardId,
    pub(super) raft: Raft,
    pub(super) barrier: Arc<ReadBarrier>,
    pub(crate) state: Arc<GroupStateStore>,
    pub(super) log: GroupLog,
    pub(super) replica_state: Arc<ReplicaState>,
    pub(super) network: Arc<dyn ClusterNetwork>,
    /// Time of the last snapshot request sent to the leader because the disk was full, and the
    /// number of such requests before it.
    pub(super) snapshot_request: parking_lot::Mutex<Option<(tokio::time::Instant, u32)>>,
    /// Held while a snapshot is being received. Contains the replica's position at startup or after
    /// the last transfer, until log replication has advanced past it.
    pub(super) receiving: tokio::sync::Mutex<Option<Option<LogId>>>,
    pub(super) catch_up: CatchUpProgress,
    pub(super) leader_commits: LeaderCommits,
    pub(super) sync_clock: SyncClock,
    pub(super) clients: ReplicaClientFactory,
    /// Tasks that send the state to damaged replicas.
    pub(super) state_senders: parking_lot::Mutex<BTreeMap<NodeId, tokio::task::JoinHandle<()>>>,
    /// Size of the leader's state when the staging store was last deleted for lack of disk space.
    pub(super) leader_bytes_at_discard: AtomicU64,
    /// Time at which a catch-up last ran out of disk space.
    pub(super) catch_up_ran_out_at: parking_lot::Mutex<Option<tokio::time::Instant>>,
    /// Completion time of the last successful catch-up.
    pub(super) caught_up_at: parking_lot::Mutex<Option<tokio::time::Instant>>,
    pub(super) catch_up_traffic: Arc<CatchUpTraffic>,
    pub(super) reserve: Arc<DiskReserve>,
    pub(super) state_machine: Arc<dyn StateMachine>,
    pub(super) clock: LogClock,
    pub(super) admission: Arc<AdmissionControl>,
    pub(super) in_flight: Arc<Semaphore>,
    pub(super) in_flight_kib_max: u32,
    pub(super) changes: broadcast::Sender<GroupChange>,
    /// Index of the last flushed entry, as most recently reported to openraft.
    reported_flushed_index: Arc<AtomicU64>,
    /// Last index of the log at startup, if the replica had many entries to replay.
    long_replay_end: Option<u64>,
    /// Last entry archived by the backup; `u64::MAX` if no backup is waiting for the log.
    archived_index: AtomicU64,
    /// Position that the log must reach before the replica may become leader.
    leadership_floor: Option<LogPosition>,
    peer_contact: PeerContactGate,
    /// True once the log has reached `leadership_floor`, the peer contact gate allows this replica
    /// to lead, and openraft's elections are enabled.
    may_lead: AtomicBool,
    /// Held during a membership change.
    pub(super) membership_change: tokio::sync::Mutex<()>,
    /// Held while the state is verified before another replica is added.
    pub(super) state_verification: Arc<tokio::sync::Mutex<StateVerification>>,
    pub(super) runtime: tokio::runtime::Handle,
    pub(super) shut_down: OnceCell<()>,
    /// Set if this replica took the place of another in the same process.
    restarted_at: std::sync::OnceLock<tokio::time::Instant>,
}

pub(super) fn config(shard: ShardId, elects: bool) -> Result<Arc<Config>, GroupError> {
    let config = Config {
        enable_elect: elects,
        cluster_name: format!("group-{shard}"),
        // Heartbeats can be infrequent, because a lost connection detects a failed node sooner, and
        // for all of its groups at once (`node::leader_failover`). At 500 ms, an idle node with 64
        // groups used 7 % of a core.
        heartbeat_interval: 1500,
        election_timeout_min: 4000,
        election_timeout_max: 6000,
        enable_pre_vote: Some(true),
        // A restarted leader does not campaign at once: it may have been replaced, or be unfit.
        enable_leader_restore: Some(false),
        // Fast failover overrides leases, so no read may rely on one.
        enable_local_lease_read: Some(false),
        // Maintenance decides when the state is flushed, after which the log is compacted.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 0,
        purge_batch_size: 1,
        // Each commit takes a slot until it is applied, and a full queue blocks the Raft core, with
        // its heartbeats. One long command could fill the default of 1,024. Unused slots cost nothing.
        state_machine_channel_size: Some(65_536),
        ..Config::default()
    };
    Ok(Arc::new(config.validate().map_err(stopped)?))
}

/// True if the replica's log or state has reached the minimum position for becoming leader. Terms
/// are compared first, because a longer log from an earlier term may lack committed entries.
fn has_reached_floor(log: &GroupLog, state: &GroupStateStore, floor: Option<LogPosition>) -> bool {
    let Some(floor) = floor else {
        return true;
    };
    let applied = state.applied().log_id;
    let ends = [log.last(), applied].into_iter().flatten();
    ends.map(|end| log_position(&end)).any(|end| end >= floor)
}

fn stopped(cause: impl ToString) -> GroupError {
    GroupError::Stopped { cause: cause.to_string() }
}

/// Starts openraft for this replica, and records the membership found in the log.
async fn start_engine(
    options: &RaftGroupOptions,
    replica_state: &Arc<ReplicaState>,
    log: &GroupLog,
    state_machine: GroupStateMachine,
    may_lead: bool,
) -> Result<(Raft, ReplicaClientFactory), GroupError> {
    let commits = Arc::new(CommitMonitor::new(Arc::clone(&options.log)));
    let client_factory = ReplicaClientFactory {
        commits: Arc::clone(&commits),
        log: log.clone(),
        standby_mode: Arc::clone(&options.standby_mode),
        shard: options.shard,
        network: Arc::clone(&options.network),
        snapshots: options.snapshots.clone(),
        replica_state: Arc::clone(replica_state),
        fault_injection: options.fault_injection,
    };
    let node_id = options.network.node_id().0;
    let config = config(options.shard, may_lead)?;
    let raft = Raft::new(node_id, config, client_factory.clone(), log.clone(), state_machine)
        .await
        .map_err(stopped)?;
    commits.observe(&raft);
    // openraft's metrics contain no membership until its first loop iteration.
    let members = raft.with_raft_state(|state| Arc::clone(state.membership_state.effective()));
    let members = members.await.map_err(stopped)?;
    replica_state.record_membership(Some(&members));
    Ok((raft, client_factory))
}

/// Returns the per-group limit on in-flight proposals (not yet logged or not yet applied).
fn in_flight_kib_max(group_count: usize) -> u32 {
    let groups = u32::try_from(group_count).unwrap_or(u32::MAX).max(1);
    (MemoryShare::RaftProposals.kib() / groups).clamp(IN_FLIGHT_KIB_MIN, IN_FLIGHT_KIB_MAX)
}

impl RaftGroup {
    /// Starts the replica.
    ///
    /// On return, a sole voter is either leader with all committed entries applied, log-only, or stopped
    /// because it failed to become leader. Any other replica may not know its leader yet.
    ///
    /// Boxed, so that openraft's core is compiled once, with this crate's optimization level. An
    /// `async fn` is compiled again in the crates that await it.
    #[inline(never)]
    pub(crate) fn start(
        options: RaftGroupOptions,
    ) -> BoxFuture<'static, Result<Arc<RaftGroup>, GroupError>> {
        Box::pin(RaftGroup::start_unboxed(options))
    }

    async fn start_unboxed(options: RaftGroupOptions) -> Result<Arc<RaftGroup>, GroupError> {
        let group = Arc::new(RaftGroup::build(&options).await?);
        // Not supervised: each task waits for one event, such as the end of this replica.
        let replica_state = Arc::clone(&group.replica_state);
        group.runtime.spawn(RaftGroup::watch_engine(group.raft.clone(), replica_state));
        let replica_state = Arc::clone(&group.replica_state);
        group
            .runtime
            .spawn(RaftGroup::hand_over_when_stopped(Arc::downgrade(&group), replica_state));
        group.runtime.spawn(RaftGroup::expire_startup_lease(Arc::downgrade(&group)));
        if let Err(error) = group.start_leading(options.origin).await {
            // A command in the log cannot be applied. Only this replica stops.
            group.stop(&error.to_string());
        }
        Ok(group)
    }

    async fn build(options: &RaftGroupOptions) -> Result<RaftGroup, GroupError> {
        let shard = options.shard;
        let replica_state = Arc::new(ReplicaState::new(options.network.node_id().0));
        let floor = match options.origin {
            ReplicaOrigin::FirstReplica => None,
            ReplicaOrigin::AddedReplica(floor) => floor,
        };
        let state = Arc::clone(&options.state);
        let mut log = GroupLog::open(
            shard,
            Arc::clone(&options.log),
            Arc::clone(&replica_state),
            options.log_cache_bytes,
        )
        .await
        .map_err(stopped)?;
        log.fault_injection = options.fault_injection;
        log.track_state(&state).await.map_err(stopped)?;
        let changes = broadcast::Sender::new(CHANGE_BATCHES_MAX);
        if let Some(floor) = floor {
            replica_state.observe_term(floor.term);
        }
        // The `may_lead` method also checks the membership, which is not known yet.
        let may_lead = options.peer_contact.is_open() && has_reached_floor(&log, &state, floor);
        let progress = Arc::new(ApplyProgress::new(state.timers.apply.clone()));
        let state_machine = GroupStateMachine {
            progress: Arc::clone(&progress),
            state_machine: Arc::clone(&options.state_machine),
            state: Arc::clone(&state),
            log: log.clone(),
            replica_state: Arc::clone(&replica_state),
            changes: changes.clone(),
            reserve: Arc::clone(&options.reserve),
            standby_mode: Arc::clone(&options.standby_mode),
            fault_injection: options.fault_injection,
        };
        let (raft, clients) =
            start_engine(options, &replica_state, &log, state_machine, may_lead).await?;
        let in_flight_kib_max = in_flight_kib_max(options.group_count);
        let runtime = tokio::runtime::Handle::current();
        let barrier = ReadBarrier::new(
            raft.clone(),
            log.clone(),
            Arc::clone(&replica_state),
            state.timers.read_barrier.clone(),
            Arc::clone(&progress),
            options,
        );
        let position = log.last().max(state.applied().log_id);
        let long_replay_end = (position.map(|last| last.index))
            .filter(|last| *last >= state.applied_index() + LONG_REPLAY_ENTRIES);
        Ok(RaftGroup {
            shard,
            barrier: Arc::new(barrier),
            raft,
            clock: LogClock::new(
                Arc::clone(&options.wall_clock),
                state.applied().time_ms,
                options.clock_correction.clone(),
            ),
            state,
            log,
            replica_state,
            network: Arc::clone(&options.network),
            snapshot_request: parking_lot::Mutex::default(),
            receiving: tokio::sync::Mutex::new(Some(position)),
            catch_up: CatchUpProgress::default(),
            leader_commits: LeaderCommits::default(),
            sync_clock: SyncClock::default(),
            clients,
            state_senders: parking_lot::Mutex::default(),
            leader_bytes_at_discard: AtomicU64::new(u64::MAX),
            catch_up_ran_out_at: parking_lot::Mutex::default(),
            caught_up_at: parking_lot::Mutex::default(),
            catch_up_traffic: Arc::clone(&options.snapshots.traffic),
            reserve: Arc::clone(&options.reserve),
            state_machine: Arc::clone(&options.state_machine),
            admission: AdmissionControl::new(progress),
            in_flight: Arc::new(Semaphore::new(in_flight_kib_max as usize)),
            in_flight_kib_max,
            changes,
            reported_flushed_index: Arc::default(),
            long_replay_end,
            archived_index: AtomicU64::new(u64::MAX),
            leadership_floor: floor,
            peer_contact: options.peer_contact.clone(),
            may_lead: AtomicBool::new(may_lead),
            membership_change: tokio::sync::Mutex::default(),
            state_verification: Arc::default(),
            runtime,
            shut_down: OnceCell::new(),
            restarted_at: std::sync::OnceLock::new(),
        })
    }

    /// Bootstraps the group if this is its first replica, or becomes leader if this is its only
    /// voter.
    async fn start_leading(&self, origin: ReplicaOrigin) -> Result<(), GroupError> {
        let engine_stopped = |fatal: Fatal<_>| self.stopped_error(&fatal);
        let node = self.network.node_id();
        if self.raft.is_initialized().await.map_err(engine_stopped)? {
            if !self.lead_if_sole_voter().await? {
                return Ok(());
            }
        } else if origin == ReplicaOrigin::FirstReplica {
            let members = BTreeMap::from([(node.0, EmptyNode {})]);
            self.raft.initialize(members).await.map_err(stopped)?;
        } else {
            return Ok(());
        }
        self.replica_state.wait_until(ReplicaState::is_caught_up).await?;
        // The status comes from openraft's metrics, which may lag behind the state machine.
        let (metrics, applied) = (self.raft.wait(None), self.state.applied().log_id);
        let reported = metrics.committed_index_at_least(applied.map(|id| id.index), "startup");
        reported.await.map(drop).map_err(stopped)
    }

    /// Starts an election immediately if this replica is the only voter, instead of waiting for the
    /// election timeout. Returns false if there are other voters, or if the replica may not become
    /// leader yet.
    pub(crate) async fn lead_if_sole_voter(&self) -> Result<bool, GroupError> {
        let leads = self.may_lead() && self.is_sole_voter();
        if leads {
            let triggered = self.raft.trigger().elect(false).await;
            triggered.map_err(|fatal| self.stopped_error(&fatal))?;
        }
        Ok(leads)
    }

    /// Refuses a command if there is not enough disk space for it.
    pub(super) fn check_disk_space(&self, command: &[u8]) -> Result<(), GroupError> {
        let frees_space = || self.state_machine.frees_space(command);
        let checked = self.reserve.check_command(command.len(), frees_space);
        // If there are other voters, they might refuse the entry for lack of space, and the caller
        // would wait in vain.
        let is_exempt = || {
            self.shard == ShardId::META
                && self.is_sole_voter()
                && self.reserve.allows_startup_command(command.len())
                && frees_space()
        };
        checked.or_else(|refusal| is_exempt().then_some(()).ok_or(refusal))
    }

    /// True if no other replica can take over.
    pub(crate) fn is_sole_voter(&self) -> bool {
        self.raft.voter_ids().eq([self.network.node_id().0])
    }

    /// True if this replica is the only voter, and there is no learner to rebuild its tables from.
    pub(crate) fn is_sole_holder(&self) -> bool {
        self.replica_state.is_only_replica()
    }

    /// Once the replica stops, transfers its leadership and withdraws it from elections.
    async fn hand_over_when_stopped(group: Weak<RaftGroup>, replica_state: Arc<ReplicaState>) {
        // Returns an error once the replica is stopped.
        let _ = replica_state.wait_until(|_| false).await;
        let Some(group) = group.upgrade() else { return };
        if let Some(to) = group.leadership_candidates().first() {
            let result = tokio::time::timeout(HAND_OVER_TIMEOUT, group.transfer_leader(*to)).await;
            if !matches!(result, Ok(Ok(()))) {
                tracing::warn!(shard = %group.shard, "cannot transfer leadership away from the stopped replica");
            }
        }
        if let Err(error) = group.raft.shutdown().await {
            tracing::warn!(shard = %group.shard, %error, "Raft did not shut down cleanly");
        }
        report_lost_leadership(&group, &group.network);
    }

    /// Marks the replica as stopped if openraft terminates for any reason.
    async fn watch_engine(raft: Raft, replica_state: Arc<ReplicaState>) {
        // All channels close when openraft stops, but the metrics change with every request.
        let mut votes = raft.watch_vote_progress();
        while votes.changed().await.is_ok() {}
        let running_state = raft.metrics().borrow_watched().running_state.clone();
        match running_state {
            Err(fatal) => replica_state.stop(&fatal.to_string()),
            Ok(()) => replica_state.stop("Raft has terminated"),
        }
    }

    /// Builds the error for a call that found openraft stopped.
    pub(super) fn stopped_error(&self, fatal: &Fatal<RaftTypes>) -> GroupError {
        let cause = self.replica_state.stop_cause().unwrap_or_else(|| fatal.to_string());
        GroupError::Stopped { cause }
    }

    /// Shard of the group.
    pub(crate) fn shard(&self) -> ShardId {
        self.shard
    }

    /// Returns the state machine's mapping from index records to their bodies.
    pub(crate) fn body_key_decoder(&self) -> Option<mailrook_kv::BodyKeyDecoder> {
        self.state_machine.body_key_decoder()
    }

    /// Returns the group's state store, for maintenance tasks.
    pub(crate) fn state(&self) -> &GroupStateStore {
        &self.state
    }

    /// Last durable entry of the log.
    pub(crate) fn durable_last(&self) -> Option<LogId> {
        self.log.durable_last()
    }

    /// Returns the group's log, for backups.
    pub(crate) fn log(&self) -> &GroupLog {
        &self.log
    }

    /// Records the last entry archived by the backup; `None` if no backup is waiting for the log.
    pub(crate) fn set_archived_index(&self, index: Option<u64>) {
        self.archived_index.store(index.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Takes over the backup's archive position from the replica that this one replaces, so that
    /// the same log entries are retained.
    pub(crate) fn inherit_archived_index(&self, stopped: &RaftGroup) {
        let index = stopped.archived_index.load(Ordering::Relaxed);
        self.archived_index.store(index, Ordering::Relaxed);
    }

    /// Returns the last archived entry if compacting now would delete entries that the backup still
    /// needs.
    pub(crate) fn archived_before_flushed(&self) -> Option<u64> {
        let flushed = self.state.flushed().log_id.map_or(0, |id| id.index);
        Some(self.archived_index.load(Ordering::Relaxed)).filter(|archived| *archived < flushed)
    }

    /// True if a backup reads this replica's log.
    pub(crate) fn has_archiver(&self) -> bool {
        self.archived_index.load(Ordering::Relaxed) != u64::MAX
    }

    /// True if this replica believes that it is the leader.
    pub(crate) fn is_leader(&self) -> bool {
        self.raft.metrics().borrow_watched().state == ServerState::Leader
            && self.replica_state.newer_leader().is_none()
    }

    /// True if this replica may become leader, start elections and report failed leaders. See
    /// [`ReplicaOrigin::AddedReplica`] and [`PeerContactGate`].
    pub(crate) fn may_lead(&self) -> bool {
        if self.may_lead.load(Ordering::Acquire) {
            return true;
        }
        if !has_reached_floor(&self.log, &self.state, self.leadership_floor)
            || !self.peer_contact.is_open() && self.is_sole_voter()
        {
            return false;
        }
        self.raft.runtime_config().elect(true);
        self.may_lead.store(true, Ordering::Release);
        true
    }

    /// Turns the periodic heartbeats of a leader on or off.
    pub(crate) fn set_heartbeats(&self, enabled: bool) {
        let config = self.raft.runtime_config();
        // Setting it wakes openraft's task, even if nothing changes.
        if config.is_heartbeat_enabled() != enabled {
            config.heartbeat(enabled);
        }
    }

    /// Stops openraft from starting elections by itself.
    #[cfg(test)]
    pub(crate) fn disable_election_timeout(&self) {
        self.may_lead.store(true, Ordering::Release);
        self.raft.runtime_config().elect(false);
    }

    /// True if the group has no other replica.
    pub(crate) fn is_only_replica(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().nodes().count() <= 1
    }

    /// True if the replica is not stopped.
    pub(crate) fn is_running(&self) -> bool {
        self.replica_state.check_running().is_ok()
    }

    /// True if the tables have failed, or if the replica is stopped and no other can take over.
    /// False if the group was recovered from another replica.
    pub(crate) fn needs_restart(&self) -> bool {
        (self.state.is_suspended() || !self.is_running() && self.is_sole_voter())
            && !self.replica_state.is_stale()
    }

    /// True if a replica that has stopped is about to be restarted, and must not be replaced.
    pub(crate) fn is_restarting(&self) -> bool {
        let replica = &self.replica_state;
        self.state.is_suspended()
            && !self.is_sole_holder()
            && !replica.is_stale()
            && replica.stopped_for().is_none_or(|time| time < RESTART_GRACE)
    }

    /// Records that this replica has just taken the place of one that failed.
    pub(crate) fn record_restart(&self) {
        self.restarted_at.get_or_init(tokio::time::Instant::now);
    }

    /// True if the replica was restarted too recently to be given the leadership.
    pub(crate) fn is_settling(&self) -> bool {
        (self.restarted_at.get()).is_some_and(|at| at.elapsed() < SETTLING_TIME)
    }

    /// True if a long replay has finished, and another crash would repeat it.
    pub(crate) fn has_unflushed_replay(&self) -> bool {
        self.long_replay_end.is_some_and(|end| {
            self.state.applied_index() >= end && self.state.flushed().index() < end
        })
    }

    /// Stops Raft at once, without draining proposals.
    pub(crate) async fn stop_raft(&self) {
        // An error means that Raft had already failed, which was reported then.
        drop(self.raft.shutdown().await);
    }

    /// Like [`RaftGroup::stop_raft`], for a replica that is opened again.
    pub(crate) async fn stop_for_restart(&self) {
        self.stop_raft().await;
        self.replica_state.stop("the replica is restarting");
    }

    /// Stops the replica after an error. The node's other groups are unaffected.
    pub(crate) fn stop(&self, cause: &str) {
        tracing::error!(shard = %self.shard, cause, "a replica was stopped after an error");
        self.replica_state.stop(cause);
    }

    /// Stops the replica, because its node must not serve.
    pub(crate) fn fence(&self, cause: &str) {
        self.replica_state.stop(cause);
    }

    /// Stops the replica, which this process then does not restart.
    pub(crate) fn stop_permanently(&self, cause: &str) {
        self.replica_state.stop_stale(cause);
    }

    /// Stops the replica so that the controller replaces it. A log-only replica is stopped
    /// permanently, because its suspended tables would otherwise make it restart.
    pub(crate) fn stop_for_replacement(&self, cause: StopCause) {
        tracing::error!(shard = %self.shard, %cause, "a replica was stopped, and will be replaced");
        let is_log_only = cause != StopCause::DiskFull;
        self.replica_state.stop_with(cause, is_log_only);
    }

    /// True if the replica stopped in order to be replaced. Other replicas have its data, so it is
    /// not quarantined.
    pub(crate) fn is_given_up(&self) -> bool {
        self.replica_state.awaits_deletion() && !self.is_restarting()
    }

    /// Purges the log, including entries that were flushed before startup. openraft treats those as
    /// its initial snapshot, and only purges automatically after a newer one.
    pub(crate) fn purge_log(&self, upto: AppliedState) {
        let (raft, flushed) = (self.raft.clone(), upto.index());
        self.compact_log(upto);
        // An error means that openraft has stopped, which is reported elsewhere.
        self.runtime.spawn(async move { raft.trigger().purge_log(flushed).await.ok() });
    }

    /// Reports a flushed position to openraft, which then compacts the log up to it. Read `upto`
    /// before checking that the entries are no longer needed, because a flush can happen at any time.
    pub(crate) fn compact_log(&self, upto: AppliedState) {
        self.release_log(upto.index());
        self.report_flushed(upto);
    }

    /// Compacts the log for a follower that needs a snapshot. Entries that the backup has not
    /// archived are only hidden from Raft, and stay as long as they would have otherwise.
    pub(crate) fn compact_log_for_follower(&self) {
        let flushed = self.state.flushed();
        if self.archived_before_flushed().is_none() {
            return self.compact_log(flushed);
        }
        self.log.defer_deletion_upto(flushed.index());
        self.report_flushed(flushed);
    }

    /// Deletes the entries that a purge has only hidden, once the backup has archived them.
    pub(crate) fn release_archived_log(&self) {
        if self.has_archiver() {
            self.release_log(self.archived_index.load(Ordering::Relaxed));
        }
    }

    fn release_log(&self, index: u64) {
        if self.log.release_upto(index) && self.is_running() {
            let log = self.log.clone();
            self.runtime.spawn(async move { log.delete_retained(index).await });
        }
    }

    fn report_flushed(&self, upto: AppliedState) {
        let flushed = upto.index();
        self.log.compaction_limit.raise(upto);
        if flushed > self.reported_flushed_index.load(Ordering::Relaxed) && self.is_running() {
            let (raft, reported_index) =
                (self.raft.clone(), Arc::clone(&self.reported_flushed_index));
            self.runtime.spawn(async move {
                // If openraft has stopped in the meantime, nothing is compacted.
                if raft.trigger().snapshot().await.is_ok() {
                    reported_index.fetch_max(flushed, Ordering::Relaxed);
                }
            });
        }
    }
}
