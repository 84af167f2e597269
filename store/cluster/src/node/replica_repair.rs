//! Decides when a replica with failed or damaged tables is reopened, and when it is rebuilt.
//!
//! Reopening comes first, because it cures any passing error and costs only a replay of the log.
//! If damage recurs, or the scrub has confirmed it, the tables are rebuilt from another replica's.
//! Neither step involves the controller or a membership change, so both work for the meta group,
//! and for several replicas of a group at once. See `docs/design/storage.md`.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{
    StreamExt,
    future::{join_all, select},
    stream::FuturesUnordered,
};
use mailrook_pacing::Backoff;
use mailrook_supervisor::supervise;
use mailrook_transport::NodeName;
use mailrook_types::ShardId;
use serde::{Deserialize, Serialize};
use tokio::{sync::Mutex, task::JoinHandle, time::Instant};

use super::{Node, NodeInner, NodeOpenError};
use crate::{
    group::raft::{RaftGroup, TableCondition},
    simulation::run_blocking,
    state::folder_bytes,
};

/// Interval between checks of a replica.
const TICK: Duration = Duration::from_millis(250);

/// Backoff for reopening failed tables, and for asking the leader for its state. It stays short,
/// because the group may be waiting.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(4));

/// Backoff for restarting a replica that stops repeatedly for a cause that is unlikely to pass.
const SLOW_RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

/// Interval for reopening tables while a rebuild is waiting for its turn or for disk space.
const REOPEN_DURING_REBUILD: Duration = Duration::from_secs(120);

/// Reopenings after damage that precede a rebuild. A passing read error looks like damage.
const DAMAGED_REOPENINGS_MAX: u32 = 2;

/// Consecutive failures to reopen that lead to a rebuild, whatever their cause: five minutes.
const FAILED_REOPENINGS_MAX: u32 = 75;

/// Time without a fault after which a replica's earlier faults are forgotten.
const PROBATION: Duration = Duration::from_secs(300);

/// Replica whose tables have failed or are damaged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaRepair {
    /// Shard of the replica.
    pub shard: ShardId,
    /// Error message from the storage engine.
    pub cause: String,
    /// True if the replica only votes and stores the log; false if it still serves intact data.
    pub is_log_only: bool,
    /// Progress of the repair.
    pub stage: RepairStage,
}

/// Progress of a replica's repair. Variants are append-only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RepairStage {
    /// The tables are reopened as soon as the disk allows it.
    #[default]
    Reopening,
    /// The leader, or a damaged leader's learner, is sending its state.
    Rebuilding,
    /// There is no leader with intact tables.
    NoSource,
    /// The disk has no room for a second copy of the replica.
    NoSpace,
}

impl RepairStage {
    /// Describes the stage as a clause.
    pub(super) fn clause(self) -> &'static str {
        match self {
            RepairStage::Reopening => "it is being reopened",
            RepairStage::Rebuilding => "it is being rebuilt from an intact replica",
            RepairStage::NoSource => "no leader with intact tables has offered to rebuild it",
            RepairStage::NoSpace => "there is not enough disk space to rebuild it",
        }
    }
}

impl fmt::Display for RepairStage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.clause())
    }
}

impl Node {
    /// Returns the running replicas whose tables have failed or are damaged, and the sole replicas
    /// that damage keeps stopped.
    pub fn repairs(&self) -> Vec<ReplicaRepair> {
        let repair = |group: &Arc<RaftGroup>| {
            let state = group.state();
            let suspension = state.suspension().map(|known| known.cause.clone());
            Some(ReplicaRepair {
                shard: group.shard(),
                is_log_only: suspension.is_some(),
                cause: state.damage.table_damage().or(suspension)?,
                stage: self.inner.repair_stage(group.shard()),
            })
        };
        let groups = self.inner.groups();
        let listed = groups.iter().filter(|group| {
            let stage = self.inner.repair_stage(group.shard());
            let is_lost = group.is_sole_holder() && stage == RepairStage::NoSource;
            group.is_running() || group.is_restarting() || is_lost
        });
        listed.filter_map(repair).collect()
    }
}

/// Stage of each repair that is in progress.
pub(super) type RepairStages = parking_lot::Mutex<BTreeMap<ShardId, RepairStage>>;

/// Repairs replicas until the node is closed.
pub(super) fn start(inner: &Arc<NodeInner>) -> JoinHandle<()> {
    let weak = Arc::downgrade(inner);
    inner
        .runtime
        .spawn(async move { supervise("replica-restart", || repair_replicas(&weak)).await })
}

async fn repair_replicas(node: &Weak<NodeInner>) {
    let mut repairs = FuturesUnordered::new();
    // Every replica starts on probation, since an earlier process may have left a partial rebuild.
    let mut is_first_pass = true;
    loop {
        let Some(inner) = node.upgrade() else { return };
        for group in inner.groups() {
            let mut stages = inner.repair_stages.lock();
            if is_first_pass || needs_attention(&group) && !stages.contains_key(&group.shard()) {
                stages.insert(group.shard(), RepairStage::default());
                repairs.push(repair_replica(node, group.shard()));
            }
        }
        drop(inner);
        is_first_pass = false;
        tokio::select! {
            biased;
            Some(()) = repairs.next() => {}
            () = tokio::time::sleep(TICK) => {}
        }
    }
}

fn needs_attention(group: &RaftGroup) -> bool {
    group.needs_restart() || group.table_condition() == TableCondition::Damaged
}

fn replica(node: &Weak<NodeInner>, shard: ShardId) -> Option<(Arc<NodeInner>, Arc<RaftGroup>)> {
    let inner = node.upgrade()?;
    let group = inner.group(shard)?;
    Some((inner, group))
}

/// Looks after a replica until it has passed its probation or is dropped.
async fn repair_replica(node: &Weak<NodeInner>, shard: ShardId) {
    // Held during a leadership transfer.
    let transferring = Mutex::new(());
    // A handover must not wait for the disk, as a repair does.
    let hand_over = async {
        loop {
            tokio::time::sleep(TICK).await;
            let Some((inner, group)) = replica(node, shard) else {
                return;
            };
            inner.hand_over_to_better_tables(&group, &transferring).await;
        }
    };
    let repair = async {
        let (mut attempts, mut faulty_at) = (RepairAttempts::default(), Instant::now());
        loop {
            tokio::time::sleep(TICK).await;
            let Some((inner, group)) = replica(node, shard) else {
                return;
            };
            if needs_attention(&group) {
                // A leader that restarts triggers a failover, which would compete with its
                // successor's election.
                drop(tokio::time::timeout(inner.election_duration(), transferring.lock()).await);
                attempts.step(&inner, &group).await;
                inner.repair_stages.lock().insert(shard, attempts.stage);
                faulty_at = Instant::now();
            } else if faulty_at.elapsed() >= PROBATION && discard_rebuild(&group).await {
                return;
            }
        }
    };
    select(Box::pin(hand_over), Box::pin(repair)).await;
    if let Some(inner) = node.upgrade() {
        inner.repair_stages.lock().remove(&shard);
    }
}

/// Deletes a partial rebuild, which would keep deleted mail on disk. Returns false if that must be retried.
async fn discard_rebuild(group: &RaftGroup) -> bool {
    let Some(_blocked) = group.block_transfers() else {
        return false;
    };
    let state = Arc::clone(&group.state);
    state.set_rebuilding(false);
    let removed = run_blocking(move || state.remove_rebuild()).await;
    removed.flatten().is_ok()
}

/// Recent attempts to repair a replica.
#[derive(Default)]
struct RepairAttempts {
    stage: RepairStage,
    reopenings: u32,
    /// Reopenings that followed or encountered damage.
    damaged_reopenings: u32,
    failed_reopenings: u32,
    /// Error of the last reopening.
    error: Option<NodeOpenError>,
    /// Start of the pause before the next reopening.
    paused_at: Option<Instant>,
    requests: u32,
    next_request_at: Option<Instant>,
}

impl RepairAttempts {
    async fn step(&mut self, inner: &Arc<NodeInner>, group: &Arc<RaftGroup>) {
        let Some(blocked) = group.block_transfers() else {
            return;
        };
        let needs_rebuild = self.needs_rebuild(group);
        group.state().set_rebuilding(needs_rebuild);
        drop(blocked);
        if self.is_beyond_repair(group) {
            self.stage = RepairStage::NoSource;
        } else if !needs_rebuild {
            self.stage = RepairStage::Reopening;
        } else if self.next_request_at.is_none_or(|at| at <= Instant::now()) {
            self.stage = inner.request_rebuild(group).await;
            self.next_request_at = Some(Instant::now() + RETRY.delay(self.requests));
            self.requests = self.requests.saturating_add(1);
        }
        if group.needs_restart() && self.is_reopening_due(group) {
            self.reopen(inner, group).await;
        }
    }

    fn has_met_damage(&self, group: &RaftGroup) -> bool {
        let suspension = group.state().suspension();
        suspension.is_some_and(|suspension| suspension.is_damage)
            || matches!(self.error, Some(NodeOpenError::Damaged { .. }))
    }

    /// True if damage has stopped a group's only replica again after each reopening.
    fn is_beyond_repair(&self, group: &RaftGroup) -> bool {
        group.is_sole_holder()
            && self.has_met_damage(group)
            && self.damaged_reopenings >= DAMAGED_REOPENINGS_MAX
            && matches!(self.error, None | Some(NodeOpenError::Damaged { .. }))
    }

    fn needs_rebuild(&self, group: &RaftGroup) -> bool {
        let is_lasting = group.state().damage.table_damage().is_some()
            || self.has_met_damage(group) && self.damaged_reopenings >= DAMAGED_REOPENINGS_MAX
            || self.failed_reopenings >= FAILED_REOPENINGS_MAX;
        is_lasting && group.is_running() && !group.state().is_rebuilt()
    }

    fn is_reopening_due(&mut self, group: &RaftGroup) -> bool {
        let state = group.state();
        let pause = if state.is_rebuilt() {
            Duration::ZERO
        } else if matches!(self.stage, RepairStage::Rebuilding | RepairStage::NoSpace) {
            REOPEN_DURING_REBUILD
        } else if group.is_running() || state.is_suspended() && !self.has_met_damage(group) {
            RETRY.delay(self.reopenings)
        } else {
            SLOW_RETRY.delay(self.reopenings)
        };
        self.paused_at.get_or_insert_with(Instant::now).elapsed() >= pause
    }

    async fn reopen(&mut self, inner: &Arc<NodeInner>, group: &Arc<RaftGroup>) {
        let (shard, was_rebuilt) = (group.shard(), group.state().is_rebuilt());
        let node = Arc::clone(inner);
        // This runs to completion even if the node is closed meanwhile; the shutdown waits for it.
        let restart = inner.runtime.spawn(async move { node.restart(shard).await });
        let error = restart.await.ok().and_then(Result::err);
        if let (Some(error), None) = (&error, &self.error) {
            tracing::warn!(%shard, %error, "cannot reopen the replica yet");
        }
        if was_rebuilt {
            *self = RepairAttempts::default();
            return;
        }
        self.failed_reopenings = error.as_ref().map_or(0, |_| self.failed_reopenings + 1);
        (self.error, self.paused_at) = (error, None);
        self.reopenings += 1;
        self.damaged_reopenings += u32::from(self.has_met_damage(group));
    }
}

impl NodeInner {
    pub(super) fn repair_stage(&self, shard: ShardId) -> RepairStage {
        let stages = self.repair_stages.lock();
        stages.get(&shard).copied().unwrap_or_default()
    }

    /// Asks another replica for its state, if the disk can hold it beside the damaged tables.
    async fn request_rebuild(&self, group: &RaftGroup) -> RepairStage {
        if group.is_sole_holder() {
            return RepairStage::NoSource;
        }
        let state = Arc::clone(&group.state);
        let missing_bytes = run_blocking(move || {
            // Either directory may be missing.
            let own = state.current_folder().and_then(|own| folder_bytes(&own));
            let received = folder_bytes(&state.rebuild_folder());
            own.unwrap_or(0).saturating_sub(received.unwrap_or(0))
        });
        let missing_bytes = missing_bytes.await.unwrap_or(0);
        let reserve = &self.reserve;
        let spare_bytes = reserve.free_bytes().saturating_sub(reserve.reserve_bytes());
        if reserve.is_full() || spare_bytes < missing_bytes {
            return RepairStage::NoSpace;
        }
        match group.request_state().await {
            true => RepairStage::Rebuilding,
            false => RepairStage::NoSource,
        }
    }

    /// Transfers leadership to a voter whose tables are in a better condition, even to one that
    /// would otherwise decline, such as a witness: it may be the only source for a rebuild.
    ///
    /// A log-only replica must be able to win an election, because the intact replica's log may be
    /// shorter. It leads only until that one has all committed entries.
    async fn hand_over_to_better_tables(&self, group: &RaftGroup, transferring: &Mutex<()>) {
        let own = group.table_condition();
        if own == TableCondition::Intact || !group.is_running() || !group.is_leader() {
            return;
        }
        let candidates = group.caught_up_candidates();
        let willing = self.willing_leaders(group.shard(), candidates.clone());
        let mut successor = willing.await.first().copied();
        if successor.is_none() {
            let calls: Vec<_> =
                (candidates.iter()).map(|node| group.table_condition_of(*node)).collect();
            let best = join_all(calls).await.into_iter().zip(candidates).max();
            successor = best.and_then(|(theirs, node)| (theirs > Some(own)).then_some(node));
        }
        let Some(to) = successor else { return };
        tracing::info!(shard = %group.shard(), to = %NodeName(to), why = "the replica's tables have failed", "transferring leadership");
        let _transferring = transferring.lock().await;
        if let Err(error) = group.transfer_leader(to).await {
            tracing::warn!(shard = %group.shard(), %error, "leadership transfer failed");
        }
    }
}
