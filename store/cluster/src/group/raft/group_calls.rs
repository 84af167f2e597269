//! Implementation of [`ConsensusGroup`] by [`RaftGroup`].

use std::{cell::RefCell, ops::ControlFlow, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_kv::{
    BodyKeyDecoder, KeySpace, KvError, ReadView, ScanDirection, SkipVisitor, WorkEstimate,
};
use mailrook_types::{NodeId, ReplicaCapabilities, ReplicaData, ShardId};
use openraft::{ServerState, async_runtime::watch::WatchReceiver, error::ClientWriteError};
use tokio::sync::oneshot;

use super::{
    TableCondition,
    raft_group::{RaftGroup, in_flight_kib},
    term_check::TermConfirmation,
    types::{CommandOutcome, LogCommand, ProposalResponder},
};
use crate::{
    COMMAND_BYTES_MAX, ConsensusGroup, GroupError, GroupLoad, GroupStatus, GroupWatch, RaftRole,
    ReplicationProgress,
    group::admission::Admission,
    simulation::run_blocking,
    state::{AppliedState, Damage, ProgressView, read_body},
};

/// Timeout for a reader that waits for a given log entry to be applied. If it expires, the replica
/// is far behind or the group is idle.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for a former leader to apply and answer its last proposals. If its disk hangs, their
/// proposers must retry on the new leader.
const DEPOSED_GRACE: Duration = Duration::from_secs(1);

/// Timeout for draining in-flight proposals at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

impl ConsensusGroup for RaftGroup {
    fn shard(&self) -> ShardId {
        self.shard
    }

    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<Bytes, GroupError>> {
        self.propose_command(command).boxed()
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), GroupError>> {
        async {
            if !self.replica_state.can_read_locally() {
                self.admission.record_read_barrier();
            }
            self.barrier.wait().await?;
            // Checked last: Raft counts the entries that a log-only replica passes over as applied.
            self.check_not_log_only()
        }
        .boxed()
    }

    fn read_barrier_confirmed_by(
        &self,
        follower: NodeId,
        term: u64,
    ) -> BoxFuture<'_, Result<(), GroupError>> {
        async move {
            self.admission.record_read_barrier();
            let confirmation = TermConfirmation { follower, term };
            self.barrier.wait_confirmed(confirmation).await?;
            self.check_not_log_only()
        }
        .boxed()
    }

    fn visit_state(&self, visit: &mut dyn FnMut(&dyn ReadView, i64)) -> Result<(), GroupError> {
        self.replica_state.check_running()?;
        let mut damage = None;
        let operation = &self.state.timers.read.start();
        let visited = self.state.visit(&mut |view| {
            damage = self.visit_snapshot(&ProgressView { view, operation }, visit);
        });
        self.check_visit(visited, damage)
    }

    fn try_visit_state(
        &self,
        visit: &mut dyn FnMut(&dyn ReadView, i64),
    ) -> Result<bool, GroupError> {
        self.replica_state.check_running()?;
        let mut damage = None;
        let visited = self.state.try_visit(&mut |view| damage = self.visit_snapshot(view, visit));
        match visited {
            Ok(false) => Ok(false),
            visited => self.check_visit(visited.map(drop), damage).map(|()| true),
        }
    }

    fn visit_state_at_index(
        &self,
        index: u64,
        visit: &mut dyn FnMut(&dyn ReadView, u64),
    ) -> Result<(), GroupError> {
        self.replica_state.check_running()?;
        let mut damage = None;
        let visited =
            self.state.visit_at_entry(index, ENTRY_TIMEOUT, &mut |snapshot, entry_index| {
                let recorder = DamageRecorder::new(snapshot, self.body_key_decoder());
                visit(&recorder, entry_index);
                damage = recorder.damage.into_inner();
            });
        // A comparison targets this particular replica, so retrying on another would not help.
        self.check_visit(visited, damage).map_err(|error| match error {
            GroupError::AwaitsRepair { cause } => GroupError::Damaged { cause },
            other => other,
        })
    }

    fn watch(&self) -> GroupWatch {
        GroupWatch::new(self.changes.subscribe())
    }

    fn status(&self) -> GroupStatus {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let applied = self.state.applied();
        let newer_leader = self.replica_state.newer_leader();
        let role = match (self.replica_state.stop_cause(), metrics.state) {
            (Some(_), _) | (None, ServerState::Shutdown) if self.is_restarting() => {
                RaftRole::Follower
            }
            (Some(cause), _) => RaftRole::Stopped { cause },
            (None, ServerState::Leader) if newer_leader.is_some() => RaftRole::Follower,
            (None, ServerState::Leader) => RaftRole::Leader,
            (None, ServerState::Follower) => RaftRole::Follower,
            (None, ServerState::Candidate) => RaftRole::Candidate,
            (None, ServerState::Learner) => RaftRole::Learner,
            (None, ServerState::Shutdown) => {
                RaftRole::Stopped { cause: "Raft has shut down".into() }
            }
        };
        let index = |id: Option<super::LogId>| id.map_or(0, |id| id.index);
        let members = metrics.committed_membership_config.membership();
        let effective = &metrics.membership_config;
        let changing = effective.membership().get_joint_config().len() > 1
            || **effective != *metrics.committed_membership_config;
        let progress = metrics.replication.iter().flatten();
        let progress = progress.filter(|(node, _)| **node != self.network.node_id().0).map(
            |(node, matched)| ReplicationProgress { node: *node, matched_index: index(*matched) },
        );
        GroupStatus {
            shard: self.shard,
            role,
            leader: newer_leader.or(metrics.current_leader),
            term: metrics.vote.leader_id.term,
            voters: members.voter_ids().collect(),
            learners: members.non_write_voter_ids().collect(),
            led_for_ms: self.replica_state.led_for_ms().filter(|_| newer_leader.is_none()),
            changing,
            progress: progress.collect(),
            last_index: metrics.last_log_index.unwrap_or(0),
            committed_index: index(metrics.local_committed),
            applied_index: index(applied.log_id),
            flushed_index: index(self.state.flushed().log_id),
            purged_index: index(metrics.purged),
            log_time_ms: applied.time_ms,
            in_flight_bytes: (self.in_flight_kib_max as usize)
                .saturating_sub(self.in_flight.available_permits())
                << 10,
        }
    }

    fn load(&self) -> GroupLoad {
        self.admission.load(self.shard)
    }

    fn is_busy(&self) -> bool {
        self.is_leader() && self.admission.is_busy()
    }

    fn has_bulk_commands(&self) -> bool {
        self.admission.has_bulk_commands()
    }

    fn leader_and_term(&self) -> Option<(NodeId, u64)> {
        let leader = self.replica_state.leader_vote()?.leader_id;
        self.is_serving().then_some((NodeId(leader.node_id), leader.term))
    }

    /// Checks whether the replica is stopped without building the full status, because this is
    /// called before every request.
    fn is_stopped(&self) -> bool {
        !self.is_serving()
    }

    fn capabilities(&self) -> ReplicaCapabilities {
        let is_lagging = self.state.applied_index() < self.leader_commits.due_index();
        ReplicaCapabilities {
            is_voter: self.voters().contains(&self.network.node_id()),
            is_running: self.is_running(),
            is_current: !is_lagging || self.is_leader(),
            data: match self.table_condition() {
                TableCondition::Unusable => ReplicaData::Unusable,
                TableCondition::Damaged => ReplicaData::DamagedTables,
                _ if self.state.damage.needs_repair() => ReplicaData::DamagedBodies,
                TableCondition::Intact => ReplicaData::Intact,
            },
        }
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        async {
            self.shut_down.get_or_init(|| self.shut_down_once()).await;
        }
        .boxed()
    }
}

impl RaftGroup {
    async fn propose_command(&self, command: Bytes) -> Result<Bytes, GroupError> {
        if command.len() > COMMAND_BYTES_MAX {
            return Err(GroupError::TooLarge {
                len_bytes: command.len(),
                max_bytes: COMMAND_BYTES_MAX,
            });
        }
        self.replica_state.check_no_newer_leader()?;
        self.check_not_log_only()?;
        tokio::select! {
            biased;
            outcome = self.submit_command(command) => outcome,
            // This replica's log may contain the command. The new leader decides whether it is committed.
            () = self.wait_deposed() => Err(GroupError::OutcomeUnknown),
        }
    }

    /// Estimates a command's work. An error of the tables is left for the state machine to handle.
    async fn estimate_work(&self, command: &Bytes) -> WorkEstimate {
        // A follower refuses the command, and must do so at once.
        if self.replica_state.led_for_ms().is_none() {
            return WorkEstimate::default();
        }
        let cached =
            self.state.try_read_latest(|view| self.state_machine.estimate_work(view, command));
        if let Some(work) = cached.transpose() {
            return work.unwrap_or_default();
        }
        let (state, machine) = (Arc::clone(&self.state), Arc::clone(&self.state_machine));
        let command = command.clone();
        let estimate = run_blocking(move || {
            let _reading = state.timers.read.start();
            let tables = state.store().ok()?;
            Some(machine.estimate_work(&*tables, &command))
        });
        estimate.await.ok().flatten().unwrap_or_default()
    }

    /// Waits until a command may enter the log, or the replica stops.
    async fn admit(
        &self,
        work: WorkEstimate,
        len_bytes: usize,
    ) -> Result<Option<Box<Admission>>, GroupError> {
        let has_followers = !self.replica_state.is_only_replica();
        tokio::select! {
            biased;
            admitted = self.admission.admit(work, len_bytes, has_followers) => admitted,
            Err(stopped) = self.replica_state.wait_until(|_| false) => Err(stopped),
        }
    }

    /// Proposes a command and waits for its result.
    async fn submit_command(&self, command: Bytes) -> Result<Bytes, GroupError> {
        let work = self.estimate_work(&command).await;
        // The turn comes first, so that a waiting command holds no in-flight memory.
        let admission = self.admit(work, command.len()).await?;
        let in_flight = Arc::clone(&self.in_flight);
        let Ok(permit) = in_flight.acquire_many_owned(in_flight_kib(&command)).await else {
            self.replica_state.check_running()?;
            return Err(GroupError::Stopped { cause: "the replica is shutting down".into() });
        };
        self.replica_state.check_running()?;
        self.check_disk_space(&command)?;
        let command = LogCommand { time_ms: self.clock.stamp(), bytes: command };
        let (result_sender, result) = oneshot::channel();
        let responder = ProposalResponder { result_sender, _permit: permit, _admission: admission };
        if let Err(fatal) = self.raft.client_write_ff(command, Some(responder)).await {
            // openraft may have accepted the command before it stopped.
            tracing::debug!(%fatal, "a proposal failed because Raft has stopped");
            return Err(GroupError::OutcomeUnknown);
        }
        match result.await {
            Ok(Ok(response)) => match response.data {
                CommandOutcome::Applied(reply, apply_time) => {
                    self.admission.charge(work, apply_time);
                    Ok(reply)
                }
                CommandOutcome::Damaged(cause) => Err(GroupError::Damaged { cause }),
            },
            Ok(Err(ClientWriteError::ForwardToLeader(to))) => {
                Err(GroupError::NotLeader { leader: to.leader_id })
            }
            // The entry was appended and then overwritten by another leader, or openraft stopped.
            Ok(Err(_)) | Err(_) => Err(GroupError::OutcomeUnknown),
        }
    }

    /// Waits until the result of a proposal is no longer worth waiting for.
    async fn wait_deposed(&self) {
        let state = &self.replica_state;
        state.wait_not_leading().await;
        let _elapsed = tokio::time::timeout(DEPOSED_GRACE, state.wait_newer_leader()).await;
    }

    /// Calls `visit` with a snapshot and the log time, and returns the damage that it encountered.
    fn visit_snapshot(
        &self,
        snapshot: &dyn ReadView,
        visit: &mut dyn FnMut(&dyn ReadView, i64),
    ) -> Option<Damage> {
        let recorder = DamageRecorder::new(snapshot, self.body_key_decoder());
        // Read the clock after taking the snapshot. The last command's timestamp would never
        // advance in an idle group.
        let time_ms = self.clock.stamp().max(self.state.applied_time_ms());
        visit(&recorder, time_ms);
        recorder.damage.into_inner()
    }

    /// Calls `visit` once with a snapshot and its position. The call blocks. It fails during an
    /// unflushed skip, because a replay after a crash could still apply that command.
    pub(crate) fn visit_with_applied(
        &self,
        visit: &mut dyn FnMut(&dyn ReadView, &AppliedState),
    ) -> Result<(), GroupError> {
        self.replica_state.check_running()?;
        let mut damage = None;
        let mut is_undecided = false;
        let visited = self.state.visit_with_applied(&mut |snapshot, applied| {
            // Nothing is applied after an unflushed skip.
            let is_skip = self.log.skips.lock().is_skipped(applied.index());
            if is_skip && applied.index() > self.state.flushed().index() {
                is_undecided = true;
                return;
            }
            let recorder = DamageRecorder::new(snapshot, self.body_key_decoder());
            visit(&recorder, applied);
            damage = recorder.damage.into_inner();
        });
        if is_undecided {
            let cause = "a command that needs damaged data is being skipped; try again".into();
            return Err(GroupError::Stopped { cause });
        }
        self.check_visit(visited, damage)
    }

    /// Reports damage that a read encountered to the scrub. The replica keeps running, because the
    /// other replicas may be damaged too.
    fn check_visit(
        &self,
        visited: Result<(), KvError>,
        damage: Option<Damage>,
    ) -> Result<(), GroupError> {
        let damage = match (visited, damage) {
            (Ok(()), None) => return Ok(()),
            // Closing the tables has cancelled the read.
            (Ok(()), Some(Damage::IoError(cause))) if self.state.store().is_err() => {
                return Err(GroupError::Stopped { cause });
            }
            // The reader has the error, and no other replica could do better.
            (Ok(()), Some(Damage::IoError(_))) if self.is_sole_voter() => return Ok(()),
            (Ok(()), Some(Damage::IoError(cause))) => {
                self.state.suspend(&KvError::Engine(cause.clone()));
                return Err(GroupError::Stopped { cause });
            }
            (Ok(()), Some(damage)) => damage,
            // The applied position record itself is damaged.
            (Err(KvError::Damaged(cause)), _) => Damage::Table(cause),
            (Err(error), _) => {
                let cause = error.to_string();
                return Err(GroupError::Stopped { cause });
            }
        };
        let cause = damage.to_string();
        if !self.is_sole_holder() {
            let is_lost = self.state.damage.is_unrepairable(&damage);
            self.state.report_damage(damage);
            return Err(match is_lost {
                true => GroupError::Damaged { cause },
                false => GroupError::AwaitsRepair { cause },
            });
        }
        self.state.damage.report(damage);
        tracing::error!(shard = %self.shard, cause, "part of the mail store is damaged, and there is no other replica. Intact data is still \
         served. Check the disk's health, and restore the lost data from a backup");
        Err(GroupError::Damaged { cause })
    }

    /// Records that the entries which a sole replica's failed tables left pending were never
    /// acknowledged, so that the next start may skip them.
    async fn save_high_water(&self) -> std::io::Result<()> {
        if self.is_sole_holder() && self.state.is_suspended() {
            let state = Arc::clone(&self.state);
            let applied_index = run_blocking(move || state.final_index()).await?;
            self.log.track_applies(applied_index);
            self.log.save_skips().await?;
        }
        Ok(())
    }

    async fn shut_down_once(&self) {
        // Drain in-flight proposals first. New proposals wait, and then fail.
        let drained = tokio::time::timeout(
            DRAIN_TIMEOUT,
            self.in_flight.acquire_many(self.in_flight_kib_max),
        )
        .await;
        self.in_flight.close();
        drop(drained);
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(shard = %self.shard, %error, "Raft did not shut down cleanly");
        }
        self.replica_state.stop("Raft has shut down");
        if let Err(error) = self.save_high_water().await {
            tracing::warn!(shard = %self.shard, %error, "cannot record the last applied entry");
        }
        // Wait for any running transfer to close its staging store.
        drop(self.receiving.lock().await);
        let state = Arc::clone(&self.state);
        match run_blocking(move || state.close()).await {
            Ok(Ok(())) => {}
            // No data is lost: the log still contains the commands.
            Ok(Err(error)) => tracing::warn!(shard = %self.shard, %error, "the final flush failed"),
            Err(error) => tracing::warn!(shard = %self.shard, %error, "the final flush panicked"),
        }
    }
}

/// Read view that records any damage it encounters, because the reader may swallow the error.
struct DamageRecorder<'a> {
    read: &'a dyn ReadView,
    body_keys: Option<BodyKeyDecoder>,
    damage: RefCell<Option<Damage>>,
}

impl<'a> DamageRecorder<'a> {
    fn new(read: &'a dyn ReadView, body_keys: Option<BodyKeyDecoder>) -> DamageRecorder<'a> {
        let damage = RefCell::new(None);
        DamageRecorder { read, body_keys, damage }
    }

    fn record_damage<T>(
        &self,
        space: KeySpace,
        key: Option<&[u8]>,
        result: Result<T, KvError>,
    ) -> Result<T, KvError> {
        let damage = match &result {
            Ok(_) => None,
            Err(KvError::Engine(cause)) => Some(Damage::IoError(cause.clone())),
            Err(error) => Damage::of_read(space, key, error),
        };
        if let Some(damage) = damage {
            self.damage.borrow_mut().get_or_insert(damage);
        }
        result
    }
}

impl ReadView for DamageRecorder<'_> {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        let value = match space {
            KeySpace::Body => read_body(self.read, key, self.body_keys),
            KeySpace::Index | KeySpace::Detail => self.read.get(space, key),
        };
        self.record_damage(space, Some(key), value)
    }

    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        self.record_damage(space, None, self.read.scan(space, start, end, direction, visit))
    }

    fn skip_scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: SkipVisitor<'_>,
    ) -> Result<(), KvError> {
        let result = self.read.skip_scan(space, start, end, direction, visit);
        self.record_damage(space, None, result)
    }
}
