//! Restarts stopped replicas on which their Raft group may depend.
//!
//! A replicated group keeps working without a stopped replica, which is rebuilt from the others.
//! But a group whose only voter is this node would be unavailable until the process exits, even if
//! the cause was transient: for example a failed fsync or an exceeded quota, after which RocksDB
//! refuses writes until it is reopened. Such a replica is reopened as at startup, from its flushed
//! state and the log.
//!
//! A replica is also reopened if RocksDB refuses writes because a compaction encountered damage.
//! The other replicas may have latent damage too, so the replica keeps serving its intact data, and
//! the scrub decides whether to replace it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use mailrook_pacing::Backoff;
use mailrook_supervisor::supervise;
use mailrook_types::ShardId;
use tokio::{task::JoinHandle, time::Instant};

use super::{NodeInner, NodeOpenError, opened_data_dir::open_state};
use crate::{
    ConsensusGroup, GroupError,
    data_dir::GroupHardState,
    group::raft::{RaftGroup, ReplicaOrigin},
    log::RaftLogWrite,
    simulation::{self, run_blocking},
    startup_check::{GroupEvidence, LogCompaction, check_group, log_group_id},
    state::{GroupStateStore, OpenMode},
};

/// Interval between checks for stopped replicas.
const TICK: Duration = Duration::from_secs(1);

/// Maximum backoff for restarting a replica that stops repeatedly. The delay doubles each time,
/// because each restart replays the log.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Time of a replica's last restart, and the delay before the next one.
struct RestartAttempt {
    at: Instant,
    pause: Duration,
    backoff: Backoff,
}

/// Restarts stopped replicas until the node is closed. Simulations restart their nodes themselves.
pub(super) fn start(inner: &Arc<NodeInner>) -> JoinHandle<()> {
    let weak = Arc::downgrade(inner);
    inner
        .runtime
        .spawn(async move { supervise("replica-restart", || restart_stopped(&weak)).await })
}

async fn restart_stopped(weak: &Weak<NodeInner>) {
    let mut attempts: BTreeMap<ShardId, RestartAttempt> = BTreeMap::new();
    while !simulation::is_active() {
        tokio::time::sleep(TICK).await;
        let Some(inner) = weak.upgrade() else { return };
        // Reset the backoff for replicas that have run for long enough.
        attempts.retain(|_, attempt| attempt.at.elapsed() < attempt.pause + PAUSE_MAX);
        for group in inner.groups() {
            let shard = group.shard();
            let is_due = |attempt: &RestartAttempt| attempt.at.elapsed() >= attempt.pause;
            if !group.needs_restart() || !attempts.get(&shard).is_none_or(is_due) {
                continue;
            }
            let restarted = Arc::clone(&inner);
            // This runs to completion even if the node is closed meanwhile; the shutdown waits
            // for it.
            let restarted = inner
                .runtime
                .spawn(async move { restarted.restart(shard).await });
            if let Ok(Err(error)) = restarted.await {
                tracing::warn!(%shard, %error, "cannot restart the group yet");
            }
            let mut backoff = attempts
                .get(&shard)
                .map_or(Backoff::new(TICK, PAUSE_MAX), |attempt| attempt.backoff);
            let attempt = RestartAttempt {
                at: Instant::now(),
                pause: backoff.next_delay(),
                backoff,
            };
            attempts.insert(shard, attempt);
        }
    }
}

impl NodeInner {
    async fn restart(self: &Arc<Self>, shard: ShardId) -> Result<(), GroupError> {
        let refused = |error: &dyn std::fmt::Display| GroupError::Refused {
            cause: error.to_string(),
        };
        let _one = self.replica_changes.lock().await;
        if self.reserve.is_stopped() || self.fence_cause.lock().is_some() {
            return Ok(());
        }
        let Some(stopped) = self.group(shard).filter(|group| group.needs_restart()) else {
            return Ok(());
        };
        // This closes the state store once it has no readers.
        stopped.shutdown().await;
        // A no-op write that acts as a barrier for all earlier writes of the replica.
        let barrier = RaftLogWrite::Compact {
            group: log_group_id(shard),
            first_kept: 0,
        };
        let written = self.log.write_durably(barrier, None).await;
        written.map_err(|error| refused(&error))?;
        let hard_state = self.hard_state.content().groups.get(&shard).copied();
        let hard_state = hard_state.unwrap_or_default();
        let mode = match stopped.state().is_damaged() {
            true => OpenMode::Damaged,
            false => OpenMode::Existing,
        };
        let inner = Arc::clone(self);
        let opened = run_blocking(move || inner.reopen_state(shard, &hard_state, mode)).await;
        let (state, writes) = opened
            .map_err(|error| refused(&error))?
            .map_err(|error| refused(&error))?;
        for write in writes {
            let written = self.log.write_durably(write, None).await;
            written.map_err(|error| refused(&error))?;
        }
        let count = self.groups.read().len();
        let options = self.raft_group_options(shard, ReplicaOrigin::of(&hard_state), state, count);
        let started = self.runtime.spawn(RaftGroup::start(options)).await;
        let started = started.map_err(|error| refused(&error))??;
        if started.is_running() {
            tracing::info!(%shard, "the group was restarted");
        }
        // A failing backup would not set its retention mark again.
        started.inherit_archived_index(&stopped);
        let replica = Arc::clone(&started);
        self.groups.write().insert(shard, started);
        // The node may have been fenced meanwhile.
        self.check_fence()
            .inspect_err(|error| replica.stop(&error.to_string()))
    }

    /// Opens a replica's state, checks the log against it, and returns the writes needed to compact
    /// the log.
    fn reopen_state(
        &self,
        shard: ShardId,
        hard_state: &GroupHardState,
        mode: OpenMode,
    ) -> Result<(GroupStateStore, Vec<RaftLogWrite>), NodeOpenError> {
        let state = open_state(&self.state_engine, &self.dir, shard, mode)?;
        let path = self.dir.log_path();
        let log = self.log.store();
        let log = log.map_err(|error| {
            crate::data_dir::io_error("reading", &path, std::io::Error::other(error))
        })?;
        let evidence = GroupEvidence {
            shard,
            hard_state: *hard_state,
            applied: state.applied().log_id,
        };
        let compaction = check_group(&*log, &path, &evidence, false)?;
        let writes = compaction.iter().flat_map(LogCompaction::log_writes);
        Ok((state, writes.collect()))
    }
}
