//! Restarts a replica in the running process as at startup, from its flushed tables and the log.
//!
//! The tables of a log-only replica are opened while Raft still runs, so a slow or failed attempt
//! costs the group no vote. Raft then stops only for as long as one log write takes.

use std::sync::Arc;

use mailrook_kv::{KvError, KvWriteBatch};
use mailrook_types::ShardId;

use super::{
    NodeInner, NodeOpenError,
    opened_data_dir::{BEHIND_LOG, check_state, is_behind_log, log_only_state, open_state},
};
use crate::{
    ConsensusGroup,
    data_dir::{GroupHardState, damage_error},
    group::raft::{RaftGroup, ReplicaOrigin},
    log::RaftLogWrite,
    simulation::run_blocking,
    startup_check::log_group_id,
    state::{GroupStateStore, OpenMode},
};

fn failure(shard: ShardId, cause: impl ToString) -> NodeOpenError {
    let cause = cause.to_string();
    NodeOpenError::Group { shard, cause }
}

impl NodeInner {
    /// Restarts a replica that needs it. Fails if its tables remain unusable.
    pub(super) async fn restart(self: &Arc<Self>, shard: ShardId) -> Result<(), NodeOpenError> {
        let _one = self.replica_changes.lock().await;
        if self.reserve.is_stopped() || self.fence_cause.lock().is_some() {
            return Ok(());
        }
        let Some(old) = self.group(shard).filter(|group| group.needs_restart()) else {
            return Ok(());
        };
        let blocked = old.block_transfers();
        let blocked = blocked.ok_or_else(|| failure(shard, "a state transfer is running"))?;
        let (inner, replica) = (Arc::clone(self), Arc::clone(&old));
        let opened = run_blocking(move || inner.reopen_tables(&replica)).await;
        let opened = opened.map_err(|error| failure(shard, error))?;
        if opened.is_err() && (old.is_running() || old.is_sole_holder()) {
            return opened.map(drop);
        }
        old.stop_for_restart().await;
        drop(blocked);
        old.shutdown().await;
        // A no-op write that acts as a barrier for all earlier writes of the replica.
        let barrier = RaftLogWrite::Compact { group: log_group_id(shard), first_kept: 0 };
        let written = self.log.write_durably(barrier, None).await;
        written.map_err(|error| failure(shard, error))?;
        let error = match opened {
            Ok(state) => match self.start_replica(&old, state).await {
                Ok(()) => return Ok(()),
                Err(error) => error,
            },
            Err(error) => error,
        };
        // The group keeps this replica's vote even if the tables do not open or do not fit the log.
        let log = self.log.store().map_err(|error| failure(shard, error))?;
        let cause = error.to_string();
        if let Some(state) = log_only_state(&self.state_engine, &self.dir, &*log, shard, cause) {
            self.start_replica(&old, state).await?;
        }
        Err(error)
    }

    /// Closes the tables of `old`, which cancels their readers, and opens them again. This fails
    /// until the last reader has returned.
    fn reopen_tables(&self, old: &RaftGroup) -> Result<GroupStateStore, NodeOpenError> {
        let (shard, before) = (old.shard(), old.state());
        // The log contains whatever the final flush fails to write.
        drop(before.close());
        if before.take_rebuilt() {
            let cause = before.suspension().map(|known| known.cause.as_str());
            // Log at error level, so that `status` shows it until an administrator has seen it.
            tracing::error!(%shard, cause, "a damaged replica was rebuilt from an intact one; check the disk");
        }
        let mode = match before.is_damaged() {
            true => OpenMode::Damaged,
            false => OpenMode::Existing,
        };
        let state = open_state(&self.state_engine, &self.dir, shard, mode)?;
        if old.is_sole_holder() {
            return Ok(state);
        }
        // Checked before Raft stops: a restart at every attempt would keep resetting the election timer.
        let log = self.log.store().map_err(|error| failure(shard, error))?;
        if is_behind_log(&*log, shard, &state) {
            return Err(damage_error(&self.dir.group_path(shard), BEHIND_LOG));
        }
        // Without a test write, a replica on a failing disk could become leader and fail again.
        let written = state.commit(KvWriteBatch::default(), state.applied());
        match written.and_then(|()| state.flush()) {
            Ok(_) | Err(KvError::Full(_)) => Ok(state),
            Err(KvError::Damaged(what)) => {
                before.damage.require_tolerance();
                Err(damage_error(&self.dir.group_path(shard), what))
            }
            Err(error) => Err(failure(shard, error)),
        }
    }

    /// Checks the log against `state`, and starts a replica in place of `old`, which is shut down.
    async fn start_replica(
        self: &Arc<Self>,
        old: &RaftGroup,
        state: GroupStateStore,
    ) -> Result<(), NodeOpenError> {
        let shard = old.shard();
        let hard_state = self.hard_state.content().groups.get(&shard).copied();
        let hard_state: GroupHardState = hard_state.unwrap_or_default();
        let log = self.log.store().map_err(|error| failure(shard, error))?;
        let path = self.dir.log_path();
        let checked = run_blocking(move || {
            check_state(&*log, &path, shard, hard_state, &state, false)
                .map(|writes| (state, writes))
        });
        let (state, writes) = checked.await.map_err(|error| failure(shard, error))??;
        for write in writes {
            let written = self.log.write_durably(write, None).await;
            written.map_err(|error| failure(shard, error))?;
        }
        let count = self.groups.read().len();
        let options = self.raft_group_options(shard, ReplicaOrigin::of(&hard_state), state, count);
        let started = RaftGroup::start(options).await;
        let started = started.map_err(|error| failure(shard, error))?;
        if started.is_serving() {
            tracing::info!(%shard, "the group was restarted");
        }
        // A failing backup would not set its retention mark again.
        started.inherit_archived_index(old);
        started.record_restart();
        self.groups.write().insert(shard, Arc::clone(&started));
        super::surviving_replicas::stop_if_set_aside(&self.dir, &started);
        // The node may have been fenced meanwhile.
        if let Err(error) = self.check_fence() {
            started.stop(&error.to_string());
        }
        Ok(())
    }
}
