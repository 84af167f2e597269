//! Adapts a group's state machine to openraft's storage interface.
//!
//! Committed entries are applied in parts of bounded cost, which is counted in records so that
//! simulations are deterministic. A large command never shares a part with earlier ones, and runs on
//! a blocking thread.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use mailrook_kv::{
    ApplyError, CostLimitedView, KvError, KvWriteBatch, ReadView, SpaceChange, StateMachine,
    WriteOverlay,
};
use mailrook_types::ShardId;
use openraft::{
    EntryPayload, OptionalSend,
    storage::{EntryResponder, RaftStateMachine},
};
use tokio::{sync::broadcast, time::Instant};

use super::{
    group_log::GroupLog,
    replica_state::ReplicaState,
    snapshot::{FlushedSnapshotBuilder, SnapshotSource, applied_snapshot},
    standby_mode::StandbyMode,
    standby_wait::wait_for_standby,
    types::{CommandOutcome, Entry, LogId, RaftTypes, Snapshot, SnapshotMeta, StoredMembership},
};
use crate::{
    FaultInjection, GroupChange,
    disk_reserve::{DiskReserve, DiskSpaceWait},
    group::apply_progress::ApplyProgress,
    simulation::run_blocking,
    state::{AppliedState, GroupStateStore, ProgressView},
};

/// Maximum number of commands per state store write: enough to amortize the fixed cost of a write,
/// without delaying the first proposer for long.
const BATCH_COMMANDS_MAX: usize = 512;

/// Maximum total size of the commands in one write.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// Cost above which a command is large, in scanned records of about a microsecond each.
const COMMAND_COST_MAX: u32 = 2048;

/// Cost after which a part ends, and the worker yields.
const PART_COST_MAX: u32 = 4096;

/// Cost of a command apart from its reads.
const COMMAND_BASE_COST: u32 = 16;

/// Time per key for which the commit of a large command counts as progress, because RocksDB reports
/// none. It allows for a machine whose cores are all busy.
const COMMIT_TIME_PER_KEY: Duration = Duration::from_micros(100);
const COMMIT_TIME_MAX: Duration = Duration::from_secs(30);

const REPLICA_BEING_ADDED: &str =
    "the command cannot be skipped while a replica is being added to the group";

type Responder = EntryResponder<RaftTypes>;

/// A group's state machine and its state store.
#[derive(Clone)]
pub(crate) struct GroupStateMachine {
    pub(super) state_machine: Arc<dyn StateMachine>,
    pub(super) state: Arc<GroupStateStore>,
    pub(super) log: GroupLog,
    pub(super) progress: Arc<ApplyProgress>,
    pub(super) replica_state: Arc<ReplicaState>,
    pub(super) changes: broadcast::Sender<GroupChange>,
    pub(super) reserve: Arc<DiskReserve>,
    pub(super) standby_mode: Arc<StandbyMode>,
    pub(super) fault_injection: Option<FaultInjection>,
}

/// Result of the applied part of a batch, which has at least its first entry.
#[derive(Default)]
struct BatchResult {
    replies: Vec<Bytes>,
    changed_keys: Vec<(u64, u64)>,
    space_changes: Vec<SpaceChange>,
    cost: u32,
    time: Duration,
}

/// Part of a batch that is executed, but not written yet.
struct ExecutedPart {
    writes: KvWriteBatch,
    applied: AppliedState,
    outcome: BatchResult,
}

/// Result of an attempt on a runtime worker.
enum InlineApply {
    Applied(BatchResult),
    /// Nothing was changed, because of a cache miss or a write stall.
    NeedsDisk,
    /// Nothing was changed, because the first command is large.
    TooLarge,
}

/// Reason why a batch was not applied.
enum ApplyFailure {
    /// The disk is full. Nothing was changed, and the batch is retried.
    DiskFull(String),
    /// The entry at `position` in the batch depends on damaged data. Nothing was changed.
    Damaged { position: usize, cause: String },
    /// The tables failed, or the state store is suspended.
    Tables(String),
    /// The batch can never be applied.
    Failed(String),
}

/// Turns a panic, which is a bug in the state machine, into a failure of this replica alone. The
/// overlay with the partial changes is dropped.
fn catch_panic<T>(execute: impl FnOnce() -> Result<T, ApplyFailure>) -> Result<T, ApplyFailure> {
    catch_unwind(AssertUnwindSafe(execute)).unwrap_or_else(|panic| {
        let message = crate::panic_message(&*panic);
        Err(ApplyFailure::Failed(format!("the state machine panicked: {message}")))
    })
}

impl From<KvError> for ApplyFailure {
    fn from(error: KvError) -> ApplyFailure {
        match error {
            KvError::Full(cause) => ApplyFailure::DiskFull(cause),
            other => ApplyFailure::Tables(other.to_string()),
        }
    }
}

impl From<io::Error> for ApplyFailure {
    fn from(error: io::Error) -> ApplyFailure {
        ApplyFailure::Failed(error.to_string())
    }
}

impl GroupStateMachine {
    /// Reads the entries between the first and the last [marker](super::apply_markers) from the
    /// log, and applies them in batches.
    async fn apply_marked(&self, markers: Vec<Responder>) -> Result<(), io::Error> {
        let (Some((first, _)), Some((last, _))) = (markers.first(), markers.last()) else {
            return Ok(());
        };
        let range = first.log_id.index..last.log_id.index + 1;
        let mut entries = std::pin::pin!(self.log.stream_committed(range.clone()));
        let mut markers = markers.into_iter().peekable();
        let mut batch: Vec<Responder> = Vec::new();
        let mut bytes = 0;
        for index in range {
            let entry = entries.try_next().await.and_then(|entry| {
                let entry = entry.filter(|entry| entry.log_id.index == index);
                entry.ok_or_else(|| io::Error::other(format!("committed entry {index} is missing")))
            });
            let entry = entry.inspect_err(|error| self.replica_state.stop(&error.to_string()))?;
            if let EntryPayload::Normal(command) = &entry.payload {
                bytes += command.bytes.len();
            }
            let marker = markers.next_if(|(marker, _)| marker.log_id.index == index);
            let awaited = self.state.is_awaited(index);
            batch.push((entry, marker.and_then(|(_, responder)| responder)));
            if batch.len() >= BATCH_COMMANDS_MAX || bytes >= BATCH_BYTES_MAX || awaited {
                self.apply_batch(&mut batch).await?;
                bytes = 0;
            }
        }
        self.apply_batch(&mut batch).await
    }

    /// Applies an entire batch, and responds to the proposers.
    ///
    /// A quorum of other nodes may commit the batch before it is durable locally, so this first
    /// waits for the local log. The state can be flushed at any time, and must never be ahead of
    /// the log after a crash, or it would appear to belong to a different log.
    async fn apply_batch(&self, batch: &mut Vec<Responder>) -> Result<(), io::Error> {
        let Some(last) = batch.last().map(|(entry, _)| entry.log_id) else {
            return Ok(());
        };
        self.log.wait_durable(&last).await;
        if self.fault_injection != Some(FaultInjection::ApplyBeforeStandby) {
            let waited = wait_for_standby(&self.replica_state, &self.standby_mode, last).await;
            waited.map_err(io::Error::other)?;
        }
        while !batch.is_empty() {
            self.apply_part(batch, last).await?;
        }
        Ok(())
    }

    /// Applies the first entries of a batch that ends at `last`, and removes them from it.
    async fn apply_part(&self, batch: &mut Vec<Responder>, last: LogId) -> Result<(), io::Error> {
        // An empty state also has index 0. A suspended one misses entries, or has been rebuilt.
        let (first, applied) = (batch[0].0.log_id.index, self.state.applied_index());
        if first.saturating_sub(1) != applied && !self.state.is_suspended() {
            let cause = format!("entry {first} would be applied after entry {applied}");
            return Err(self.log.stop_replica(cause));
        }
        match self.apply_when_space(batch).await {
            Ok(outcome) => {
                self.complete_part(batch, outcome).await;
                Ok(())
            }
            Err(ApplyFailure::Damaged { cause, .. }) if !self.replica_state.is_only_replica() => {
                self.leave_in_log(batch, &KvError::Damaged(cause));
                Ok(())
            }
            // openraft's shutdown does not wait for this task, which then finds the store closed.
            Err(ApplyFailure::Tables(cause))
                if self.replica_state.stop_cause().is_some() && !self.state.is_suspended() =>
            {
                Err(io::Error::other(cause))
            }
            Err(ApplyFailure::Tables(cause)) if !self.replica_state.is_only_replica() => {
                self.leave_in_log(batch, &KvError::Engine(cause));
                Ok(())
            }
            Err(ApplyFailure::Damaged { .. }) => {
                self.save_high_water().await?;
                self.apply_skipping_damaged(std::mem::take(batch)).await
            }
            Err(failure @ ApplyFailure::Tables(_)) => {
                self.save_high_water().await?;
                Err(self.stop_replica(&last, failure))
            }
            Err(failure) => Err(self.stop_replica(&last, failure)),
        }
    }

    /// Records that the pending entries were never acknowledged, so that they can be skipped after a
    /// restart. The shutdown does so for a stopped replica, whose successor may be running by now.
    async fn save_high_water(&self) -> Result<(), io::Error> {
        self.log.track_applies(self.state.applied_index());
        if self.replica_state.stop_cause().is_none() {
            self.log.save_skips().await?;
        }
        Ok(())
    }

    /// Makes the replica log-only, and passes over a batch, so that Raft goes on. The entries stay in
    /// the log, which is purged only up to the flushed state, and are replayed after the repair.
    fn leave_in_log(&self, batch: &mut Vec<Responder>, error: &KvError) {
        self.state.suspend(error);
        // The start of a sole voter waits until it has reached the end of its log.
        if let Some((last, _)) = batch.last()
            && self.replica_state.is_sole_voter()
        {
            self.replica_state.record_applied(&last.log_id);
        }
        for (entry, responder) in batch.drain(..) {
            // A command's responder is dropped, so its proposer retries on the next leader.
            if let (EntryPayload::Membership(_), Some(responder)) = (entry.payload, responder) {
                responder.send(CommandOutcome::Applied(Bytes::new(), Duration::ZERO));
            }
        }
    }

    /// Applies a part of a batch, first waiting for disk space if the disk is full.
    async fn apply_when_space(&self, batch: &[Responder]) -> Result<BatchResult, ApplyFailure> {
        let mut space_wait = None;
        loop {
            let start = Instant::now();
            let applied = self.apply_commands(batch).await;
            let time = start.elapsed();
            let was_large = applied.as_ref().is_ok_and(|part| part.cost > COMMAND_COST_MAX);
            self.progress.record_batch(time, was_large);
            match applied {
                Err(ApplyFailure::DiskFull(cause)) if !self.reserve.is_stopped() => {
                    self.wait_for_space(&mut space_wait, &cause).await;
                }
                applied => return applied.map(|part| BatchResult { time, ..part }),
            }
        }
    }

    async fn wait_for_space(&self, space_wait: &mut Option<DiskSpaceWait>, cause: &str) {
        let what = || format!("the database of group {}", self.shard());
        let space_wait =
            space_wait.get_or_insert_with(|| self.reserve.wait_for_space(what(), cause));
        tokio::time::sleep(space_wait.next_retry_delay()).await;
    }

    /// Removes the applied entries from the batch, and responds to their proposers.
    async fn complete_part(&self, batch: &mut Vec<Responder>, outcome: BatchResult) {
        let count = outcome.replies.len();
        self.replica_state.record_applied(&batch[count - 1].0.log_id);
        self.reserve.unfreed.record_applied(
            self.shard(),
            batch[count - 1].0.log_id.index,
            &outcome.space_changes,
        );
        self.publish_changes(outcome.changed_keys);
        let time_each = outcome.time / count as u32;
        for ((_, responder), reply) in batch.drain(..count).zip(outcome.replies) {
            if let Some(responder) = responder {
                responder.send(CommandOutcome::Applied(reply, time_each));
            }
        }
        // More batches may be ready, and tokio would preempt this task only after 128 of them.
        if !batch.is_empty() || outcome.cost >= PART_COST_MAX / 16 {
            tokio::task::yield_now().await;
        }
    }

    /// Stops the replica after an unrecoverable failure to apply a batch.
    fn stop_replica(&self, last: &LogId, failure: ApplyFailure) -> io::Error {
        if let ApplyFailure::Damaged { cause, .. } = &failure {
            self.state.suspend(&KvError::Damaged(cause.clone()));
        }
        let (ApplyFailure::DiskFull(cause)
        | ApplyFailure::Damaged { cause, .. }
        | ApplyFailure::Tables(cause)
        | ApplyFailure::Failed(cause)) = failure;
        self.log.stop_replica(format!("applying up to entry {} failed: {cause}", last.index))
    }

    /// Applies the commands that do not depend on damaged data, and skips the others.
    ///
    /// A command is skipped only if no other replica has its entry, because the replicas would
    /// otherwise diverge. A replica that is added later is initialized from a snapshot
    /// ([`RaftGroup::add_learner`](super::raft_group::RaftGroup::add_learner)). The command must
    /// also be unacknowledged: its proposer is still waiting, or the
    /// [`skip_ledger`](super::skip_ledger) proves it.
    async fn apply_skipping_damaged(&self, batch: Vec<Responder>) -> Result<(), io::Error> {
        // Stack of sub-batches, with the next one on top.
        let mut pending = vec![batch];
        while let Some(mut batch) = pending.pop() {
            let Some(last) = batch.last().map(|(entry, _)| entry.log_id) else {
                continue;
            };
            let (position, cause) = match self.apply_when_space(&batch).await {
                Ok(outcome) => {
                    self.complete_part(&mut batch, outcome).await;
                    pending.push(batch);
                    continue;
                }
                Err(ApplyFailure::Damaged { position, cause })
                    if self.may_skip(&batch[position]) =>
                {
                    (position, cause)
                }
                Err(failure) => return Err(self.stop_replica(&last, failure)),
            };
            let mut damaged = batch.split_off(position);
            let rest = damaged.split_off(1);
            pending.push(rest);
            if batch.is_empty() {
                for (entry, responder) in damaged {
                    self.skip_entry(&entry, &cause).await?;
                    if let Some(responder) = responder {
                        responder.send(CommandOutcome::Damaged(cause.clone()));
                    }
                }
            } else {
                pending.push(damaged);
                pending.push(batch);
            }
        }
        Ok(())
    }

    fn may_skip(&self, (entry, proposer): &Responder) -> bool {
        let index = entry.log_id.index;
        let may_be_acknowledged = self.log.skips.lock().may_be_acknowledged(index);
        // A follower may be replaying a membership in which its node was alone.
        let is_leader = self.replica_state.led_for_ms().is_some();
        (proposer.is_some() || !may_be_acknowledged)
            && is_leader
            && self.replica_state.is_only_holder(index)
    }

    /// Marks an entry as applied without applying its changes. The state is flushed, because later
    /// commands are executed as if the entry had never existed.
    async fn skip_entry(&self, entry: &Entry, cause: &str) -> Result<(), io::Error> {
        tracing::error!(shard = %self.shard(), entry = entry.log_id.index, cause, "skipping a command because the data that it needs is damaged and there is no other \
         replica. Restore the data from a backup");
        let mut space_wait = None;
        loop {
            match self.write_skip(entry.log_id).await {
                Ok(()) => break,
                Err(ApplyFailure::DiskFull(cause)) if !self.reserve.is_stopped() => {
                    self.wait_for_space(&mut space_wait, &cause).await;
                }
                Err(failure) => return Err(self.stop_replica(&entry.log_id, failure)),
            }
        }
        self.replica_state.record_applied(&entry.log_id);
        Ok(())
    }

    async fn write_skip(&self, id: LogId) -> Result<(), ApplyFailure> {
        let mut applied = self.state.applied();
        applied.log_id = Some(id);
        let (machine, deleted_index) = (self.clone(), self.log.deleted_index());
        let committed = run_blocking(move || {
            // Any replica added from now on receives a snapshot taken after this entry.
            machine.replica_state.run_as_only_holder(id.index, || {
                machine.log.skips.lock().record_skip(id.index, deleted_index);
                machine.state.commit(KvWriteBatch::default(), applied)
            })
        });
        (committed.await?).ok_or_else(|| KvError::Damaged(REPLICA_BEING_ADDED.into()))??;
        self.log.save_skips().await.map_err(io::Error::from)?;
        let state = Arc::clone(&self.state);
        run_blocking(move || state.flush()).await??;
        Ok(())
    }

    fn shard(&self) -> ShardId {
        self.log.shard()
    }

    /// Applies a part of a batch on this thread or, if that would take long, again on another.
    async fn apply_commands(&self, batch: &[Responder]) -> Result<BatchResult, ApplyFailure> {
        if self.state.damage.table_damage().is_some() && self.replica_state.is_only_replica() {
            self.log.track_applies(self.state.applied_index());
        }
        let is_tracking = self.log.skips.lock().is_tracking();
        if is_tracking {
            return self.apply_tracked(batch).await;
        }
        let is_large = match self.try_apply(batch)? {
            InlineApply::Applied(outcome) => return Ok(outcome),
            InlineApply::NeedsDisk => false,
            InlineApply::TooLarge => true,
        };
        let machine = self.clone();
        let entries: Vec<Entry> = batch.iter().map(|(entry, _)| entry.clone()).collect();
        run_blocking(move || machine.commit(machine.execute_blocking(&entries, is_large)?)).await?
    }

    /// Applies a part of a batch, and raises the high-water mark before any reader can see it.
    async fn apply_tracked(&self, batch: &[Responder]) -> Result<BatchResult, ApplyFailure> {
        let machine = self.clone();
        let entries: Vec<Entry> = batch.iter().map(|(entry, _)| entry.clone()).collect();
        let part = run_blocking(move || machine.execute_blocking(&entries, false)).await??;
        let indexes = batch[0].0.log_id.index..=part.applied.index();
        self.log.skips.lock().raise(indexes);
        self.log.save_skips().await.map_err(io::Error::from)?;
        let machine = self.clone();
        run_blocking(move || machine.commit(part)).await?
    }

    fn try_apply(&self, batch: &[Responder]) -> Result<InlineApply, ApplyFailure> {
        let _operation = self.state.timers.apply.start();
        let entries = batch.iter().map(|(entry, _)| entry);
        let executed = self.state.try_read_latest(|view| self.execute_small(view, entries))?;
        Ok(match executed.transpose()? {
            None => InlineApply::NeedsDisk,
            Some(None) => InlineApply::TooLarge,
            Some(Some(part)) => match self.state.try_commit(part.writes, part.applied)? {
                true => InlineApply::Applied(part.outcome),
                false => InlineApply::NeedsDisk,
            },
        })
    }

    /// `is_large` is true if the first command is already known to be large.
    fn execute_blocking(
        &self,
        entries: &[Entry],
        is_large: bool,
    ) -> Result<ExecutedPart, ApplyFailure> {
        let operation = &self.state.timers.apply.start();
        let tables = self.state.store()?;
        let view = ProgressView { view: &*tables, operation };
        if !is_large && let Some(part) = self.execute_small(&view, entries.iter())? {
            return Ok(part);
        }
        self.progress.record_large_command();
        let unlimited = CostLimitedView::new(&view, u32::MAX);
        catch_panic(|| self.execute(&unlimited, entries.iter().take(1)))
    }

    /// Writes an executed part. The call blocks.
    fn commit(&self, part: ExecutedPart) -> Result<BatchResult, ApplyFailure> {
        let operation = self.state.timers.apply.start();
        if part.outcome.cost > COMMAND_COST_MAX {
            let keys = u32::try_from(part.writes.len()).unwrap_or(u32::MAX);
            operation.allow(COMMIT_TIME_MAX.min(COMMIT_TIME_PER_KEY * keys));
        }
        self.state.commit(part.writes, part.applied)?;
        Ok(part.outcome)
    }

    /// Executes a part that ends before the first large command; `None` if it would be empty.
    fn execute_small<'a>(
        &self,
        tables: &dyn ReadView,
        entries: impl Iterator<Item = &'a Entry> + Clone,
    ) -> Result<Option<ExecutedPart>, ApplyFailure> {
        let mut count = usize::MAX;
        while count > 0 {
            let limited = CostLimitedView::new(tables, COMMAND_COST_MAX);
            let mut started = 0;
            let part = entries.clone().take(count).inspect(|_| started += 1);
            let executed = catch_panic(|| self.execute(&limited, part));
            if !limited.is_exhausted() {
                return executed.map(Some);
            }
            // The overlay has partial writes of the large command, so those before it run again.
            count = started - 1;
        }
        Ok(None)
    }

    /// Computes the writes and results of entries up to [`PART_COST_MAX`], without side effects. The
    /// result is invalid if `tables` is exhausted.
    fn execute<'a>(
        &self,
        tables: &CostLimitedView<'_>,
        entries: impl Iterator<Item = &'a Entry>,
    ) -> Result<ExecutedPart, ApplyFailure> {
        // Nothing else writes to the store while the overlay reads it.
        let mut view = WriteOverlay::new(tables as &dyn ReadView);
        let mut applied = self.state.applied();
        let mut outcome = BatchResult::default();
        for (position, entry) in entries.enumerate() {
            let reply = self.apply_entry(&mut view, &mut applied, entry, &mut outcome);
            if tables.is_exhausted() {
                break;
            }
            let reply = reply.map_err(|error| match error {
                ApplyError::Kv(KvError::Damaged(cause)) => {
                    ApplyFailure::Damaged { position, cause }
                }
                ApplyError::Kv(error) => ApplyFailure::Tables(error.to_string()),
                other @ ApplyError::UnknownCommand(_) => ApplyFailure::Failed(other.to_string()),
            })?;
            outcome.replies.push(reply);
            applied.log_id = Some(entry.log_id);
            let read_cost = tables.restart(COMMAND_COST_MAX);
            outcome.cost = read_cost.saturating_add(outcome.cost + COMMAND_BASE_COST);
            if outcome.cost >= PART_COST_MAX {
                break;
            }
        }
        Ok(ExecutedPart { writes: view.into_batch(), applied, outcome })
    }

    fn apply_entry(
        &self,
        view: &mut mailrook_kv::StateView<'_>,
        applied: &mut AppliedState,
        entry: &Entry,
        batch: &mut BatchResult,
    ) -> Result<Bytes, ApplyError> {
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => {
                applied.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            }
            EntryPayload::Normal(command) => {
                applied.time_ms = self.state_machine.log_time_at(
                    applied.time_ms,
                    command.time_ms,
                    &command.bytes,
                );
                let outcome = self.state_machine.apply(view, applied.time_ms, &command.bytes)?;
                batch.changed_keys.extend(outcome.change_notifications);
                batch.space_changes.extend(outcome.space_changes);
                return Ok(outcome.reply.into());
            }
        }
        Ok(Bytes::new())
    }

    fn publish_changes(&self, mut changed_keys: Vec<(u64, u64)>) {
        if changed_keys.is_empty() || self.changes.receiver_count() == 0 {
            return;
        }
        // Keep only the highest number for each key.
        changed_keys.sort_unstable_by(|a, b| b.cmp(a));
        changed_keys.dedup_by_key(|(key, _)| *key);
        // A send error means that the last subscriber has just been dropped.
        let _ = self.changes.send(GroupChange::Keys(changed_keys.into()));
    }
}

impl RaftStateMachine<RaftTypes> for GroupStateMachine {
    type SnapshotData = SnapshotSource;
    type SnapshotBuilder = FlushedSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self.state.applied();
        Ok((applied.log_id, applied.membership))
    }

    async fn apply<Strm>(&mut self, markers: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<Responder, io::Error>> + Unpin + OptionalSend,
    {
        let markers: Vec<Responder> = markers.try_collect().await?;
        self.apply_marked(markers).await
    }

    async fn get_snapshot_builder(&mut self) -> FlushedSnapshotBuilder {
        FlushedSnapshotBuilder {
            state: Arc::clone(&self.state),
            limit: self.log.compaction_limit.clone(),
            fault_injection: self.fault_injection,
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotSource,
    ) -> Result<(), io::Error> {
        let SnapshotSource::Folder(folder) = snapshot else {
            return Err(io::Error::other("cannot install the replica's own state as a snapshot"));
        };
        let Some(last) = &meta.last_log_id else {
            return Err(io::Error::other("the snapshot is empty"));
        };
        self.log.record_snapshot_install(last).await?;
        let state = Arc::clone(&self.state);
        let last = *last;
        let installed = run_blocking(move || {
            if folder == state.rebuild_folder() {
                return state.install_rebuilt(last);
            }
            let installed = state.install(&folder);
            // Maintenance later removes any replaced states that still have readers.
            state.remove_replaced();
            installed
        });
        let installed = installed.await?.map_err(io::Error::other)?;
        if super::snapshot::snapshot_meta(&installed) != *meta {
            let cause = "the installed snapshot does not match the metadata from its sender";
            self.replica_state.stop(cause);
            return Err(io::Error::other(cause));
        }
        // An error means that there is no subscriber.
        let _ = self.changes.send(GroupChange::Everything);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(applied_snapshot(&self.state))
    }
}
