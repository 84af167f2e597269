//! Garbage collector thread. Each pass takes at most one step per replica, and pauses after each
//! step as required by the configured rate and the [`duty_cycle`]. Flushes and RocksDB's automatic
//! compactions are not throttled.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering, mpsc::Receiver},
    time::{Duration, Instant},
};

use mailrook_kv::KeySpace;
use mailrook_types::ShardId;

use super::{
    ErasureFailures, ReplicaGarbage,
    erasure::{self, Erasure, ErasureStep, Urgency},
    erasure_record::ErasureRecord,
    replacement,
};
use crate::{
    COMMAND_BYTES_MAX, ConsensusGroup, duty_cycle,
    group::raft::{RaftGroup, catch_up::SpaceShortage},
    node::{NodeInner, maintenance::wait},
    startup_check::log_group_id,
    state::{CompactionError, Damage, check_room},
};

/// Polling interval for forced erasures, and the interval between passes while one is pending.
const REQUEST_TICK: Duration = Duration::from_millis(250);

/// Percentage of garbage at which a group's blob files are rotated. A full rotation then copies at
/// most three bytes for each byte that it frees.
const GARBAGE_PERCENT: u64 = 25;

/// Garbage percentage that triggers a rotation while the disk is full.
const GARBAGE_PERCENT_WHEN_FULL: u64 = 5;

/// Number of ticks between compactions of the body index while any replica's disk is full. These
/// compactions make RocksDB count deleted bodies as garbage.
const FULL_DISK_COMPACTION_TICKS: u32 = 6;

/// Number of ticks for which a damaged replica is skipped after a failed compaction, which would
/// fail again at the same place.
const DAMAGED_RETRY_TICKS: u32 = 30;

/// Garbage collector of a node.
pub(in crate::node) struct GarbageCollector<'a> {
    inner: &'a NodeInner,
    replicas: BTreeMap<ShardId, ReplicaProgress>,
    forced: Option<ForcedErasure>,
}

/// The garbage collector's state for one replica.
#[derive(Default)]
struct ReplicaProgress {
    /// See [`ErasureRecord::erased_ms`].
    erased_ms: i64,
    /// True while the erasure is close to its deadline, and therefore does not yield to mail
    /// traffic.
    is_late: bool,
    /// Time of the last compaction for tombstones, and RocksDB's sequence number before it.
    compacted: Option<(Instant, u64)>,
    /// True if the last rotation that was due could not run for lack of disk space.
    lacks_space: bool,
    /// Time at which replacing the replica became the only way to reclaim its space.
    stuck_since: Option<Instant>,
    /// Time of the last compaction that started and then failed.
    failed_at: Option<Instant>,
    overdue_since: Option<Instant>,
    /// Reason why the erasure is blocked, and the time at which it became blocked.
    waiting: Option<(&'static str, Instant)>,
    error: Option<String>,
}

/// Forced erasure in progress.
struct ForcedErasure {
    id: u64,
    /// Replicas that remain to be erased, each with the log index to erase up to.
    pending: BTreeMap<ShardId, u64>,
    failures: ErasureFailures,
}

/// Time and the Raft log's counters at the start of a step.
struct StepStart {
    at: Instant,
    appends: u64,
    write_time: Duration,
}

/// Outcome of one replica's step in a pass.
enum Step {
    /// No garbage collection work is due.
    Idle,
    /// It is another replica's turn to collect garbage, or this replica is catching up.
    Skipped,
    /// Space was freed. Carries the number of bytes written.
    Collected(u64),
    Erasure(ErasureStep),
}

impl<'a> GarbageCollector<'a> {
    /// Collects garbage until `stop` is closed.
    pub(in crate::node) fn run(inner: &'a NodeInner, stop: &Receiver<()>) {
        let mut collector = GarbageCollector { inner, replicas: BTreeMap::new(), forced: None };
        let tick = inner.garbage.policy.tick;
        let (mut last_pass, mut is_busy) = (Instant::now(), false);
        while wait(stop, if is_busy { Duration::ZERO } else { tick.min(REQUEST_TICK) }) {
            collector.accept_request();
            if is_busy || collector.forced.is_some() || last_pass.elapsed() >= tick {
                is_busy = collector.pass(stop);
                last_pass = Instant::now();
                collector.answer_request();
                collector.list_stuck_replicas();
            }
        }
    }

    /// Runs one garbage collection step for each replica. Returns true if there was progress.
    fn pass(&mut self, stop: &Receiver<()>) -> bool {
        let mut groups = self.inner.groups();
        groups.retain(|group| group.is_serving());
        let is_running = |shard: &ShardId| groups.iter().any(|group| group.shard() == *shard);
        self.replicas.retain(|shard, _| is_running(shard));
        (self.inner.garbage.replicas.lock()).retain(|shard, _| is_running(shard));
        let (mut is_busy, mut is_erasing, mut awaiting_log) = (false, false, Vec::new());
        for group in &groups {
            group.state().remove_replaced();
            let started = self.step_start();
            let step = self.step(group);
            self.record(group, &step);
            let written = match step {
                Ok(Step::Collected(written)) => written,
                Ok(Step::Erasure(ErasureStep::Wrote(written))) => {
                    is_erasing = true;
                    written
                }
                Ok(Step::Erasure(ErasureStep::NeedsLogRewrite)) => {
                    awaiting_log.push(Arc::clone(group));
                    continue;
                }
                _ => continue,
            };
            is_busy = true;
            (self.inner.garbage.written_bytes).fetch_add(written, Ordering::Relaxed);
            if !wait(stop, self.pause(started, written)) {
                return false;
            }
        }
        // A single log rewrite covers all replicas, so wait for any that are about to need it.
        if !is_erasing && !awaiting_log.is_empty() {
            let started = self.step_start();
            self.rewrite_log(&awaiting_log);
            return wait(stop, self.pause(started, 0)) && is_busy;
        }
        is_busy
    }

    fn step_start(&self) -> StepStart {
        let log = &self.inner.log;
        StepStart {
            at: Instant::now(),
            appends: log.appends(),
            write_time: log.fsync_timer().total(),
        }
    }

    /// Returns the pause after a step.
    fn pause(&self, start: StepStart, written_bytes: u64) -> Duration {
        let (inner, end) = (self.inner, self.step_start());
        let is_urgent =
            inner.reserve.is_full() || self.replicas.values().any(|progress| progress.is_late);
        let work = end.at - start.at;
        let load =
            duty_cycle::load(work, end.appends - start.appends, end.write_time - start.write_time);
        let load = match (is_urgent, &self.forced) {
            (true, _) => 0.0,
            // An administrator is waiting, so yield little until the node nears saturation.
            (false, Some(_)) => load * load,
            (false, None) => load,
        };
        pause(work, written_bytes, inner.garbage.bytes_per_second, load)
    }

    fn step(&mut self, group: &RaftGroup) -> Result<Step, CompactionError> {
        let inner = self.inner;
        let now_ms = inner.clock.now_ms();
        let record = ErasureRecord::load(&inner.dir.group_path(group.shard()), now_ms)?;
        let forced_index = self.forced_index(group.shard(), record.erased_index);
        let mut urgency = Urgency::of(&record, now_ms, inner.garbage.erase_within);
        let progress = self.replicas.entry(group.shard()).or_default();
        (progress.erased_ms, progress.is_late) = (record.erased_ms, urgency == Urgency::Late);
        let is_recent =
            |at: Instant| at.elapsed() / DAMAGED_RETRY_TICKS < inner.garbage.policy.tick;
        if forced_index.is_none()
            && group.state().is_damaged()
            && progress.failed_at.is_some_and(is_recent)
        {
            return Err(CompactionError::Damaged);
        }
        if forced_index.is_some() {
            urgency = urgency.max(Urgency::Forced);
        }
        let is_full = inner.reserve.is_full();
        // An account at its upload limit gets a new allowance every hour, so reclaim the last one.
        let is_short = is_full || inner.limits_uploads(group.shard());
        // A replica that is catching up shares its files with the staging store, so rewriting them
        // would double their size.
        if !is_full && forced_index.is_none() && group.catch_up_status().is_some() {
            return Ok(Step::Skipped);
        }
        if !is_full && urgency < Urgency::Forced && !self.has_turn(group, now_ms) {
            return Ok(Step::Skipped);
        }
        // While a checkpoint retains the old files, each step consumes space without freeing any.
        let room_bytes = self.room_bytes().saturating_sub(group.state().retained_bytes()?);
        if urgency < Urgency::Forced
            && let Some(written) = self.collect(group, is_short, room_bytes)?
        {
            return Ok(Step::Collected(written));
        }
        if urgency == Urgency::None {
            return Ok(Step::Idle);
        }
        let waiting = (self.replicas.get(&group.shard())).and_then(|progress| progress.waiting);
        let wait_max = inner.garbage.policy.forced_wait_max;
        let erasure = Erasure {
            inner,
            group,
            record,
            urgency,
            index_min: forced_index.unwrap_or(0),
            room_bytes,
            has_waited: waiting.is_some_and(|(_, since)| since.elapsed() >= wait_max),
        };
        let step = erasure.step();
        // An urgent erasure has priority, but must not prevent space from being freed while it is
        // blocked.
        if urgency >= Urgency::Forced
            && !matches!(step, Ok(ErasureStep::Wrote(_)))
            && let Some(written) = self.collect(group, is_short, room_bytes)?
        {
            return Ok(Step::Collected(written));
        }
        step.map(Step::Erasure)
    }

    /// Compacts tables with many tombstones, or rotates blob files. Returns the bytes written, if either was
    /// due.
    fn collect(
        &mut self,
        group: &RaftGroup,
        is_short: bool,
        room_bytes: u64,
    ) -> Result<Option<u64>, CompactionError> {
        let state = group.state();
        let percent = match is_short {
            true => GARBAGE_PERCENT_WHEN_FULL,
            false => GARBAGE_PERCENT,
        };
        // A rotation that lacks space may fit once a compaction has exposed more garbage. Damage in
        // a blob file does not affect the SST files.
        let mut unchanged = Ok(None);
        let progress = self.replicas.entry(group.shard()).or_default();
        progress.lacks_space = false;
        if state.blob_usage()?.needs_rotation(percent) {
            match state.rotate_blob_files(u64::MAX, room_bytes) {
                Err(error @ CompactionError::NoSpace { .. }) => unchanged = Err(error),
                Err(error @ CompactionError::Failed) if state.is_damaged() => {
                    unchanged = Err(error)
                }
                rotated => return rotated.map(Some),
            }
        }
        progress.lacks_space = matches!(unchanged, Err(CompactionError::NoSpace { .. }));
        let compacted = &mut progress.compacted;
        // A reader that predates the last compaction kept the tombstones alive, and would do so
        // again.
        if let Some((_, sequence)) = compacted
            && state.has_reader_before(*sequence)?
        {
            return unchanged;
        }
        let tick = self.inner.garbage.policy.tick;
        let is_old =
            compacted.is_none_or(|(at, _)| at.elapsed() / FULL_DISK_COMPACTION_TICKS >= tick);
        // Deleting a few large messages leaves few tombstones, but a replica with a full disk must
        // learn that the leader's state has shrunk.
        let is_awaited =
            self.inner.snapshots.is_refused(group.shard()) && state.has_body_tombstones()?;
        let for_full_disk = ((is_short || is_awaited) && is_old).then_some(KeySpace::Body);
        let Some(space) = for_full_disk.or(state.space_with_tombstones()?) else {
            return unchanged;
        };
        *compacted = Some((Instant::now(), state.last_sequence()?));
        state.compact_tables(space, room_bytes).map(Some)
    }

    /// Rewrites the Raft log's files, which completes the erasure of the given replicas.
    fn rewrite_log(&mut self, groups: &[Arc<RaftGroup>]) {
        let rewrite = || -> Result<(), CompactionError> {
            let log = self.inner.log.store()?;
            let groups = self.inner.groups();
            let bounds =
                (groups.iter()).filter_map(|group| log.entry_bounds(log_group_id(group.shard())));
            let entries: u64 = bounds.map(|(first, last)| last + 1 - first).sum();
            let live_bytes_max = log.used_bytes().min(entries * COMMAND_BYTES_MAX as u64);
            check_room(live_bytes_max, self.room_bytes())?;
            Ok(log.rewrite_files()?)
        };
        let rewritten = rewrite().map_err(|error| error.to_string());
        for group in groups {
            let completed = rewritten.clone().and_then(|()| {
                erasure::complete(self.inner, group).map_err(|error| error.to_string())
            });
            match completed {
                Ok(erased_ms) => {
                    self.replicas.entry(group.shard()).or_default().erased_ms = erased_ms;
                    self.record(group, &Ok(Step::Idle));
                }
                Err(error) => self.record(group, &Err(std::io::Error::other(error).into())),
            }
        }
    }

    /// Lists the candidates for [`replacement`]. The meta group is excluded, because it is small
    /// and replacement depends on it.
    fn list_stuck_replicas(&mut self) {
        let (inner, mut stuck) = (self.inner, Vec::new());
        for (shard, progress) in &mut self.replicas {
            let group = inner.group(*shard);
            let shortage = group
                .filter(|_| *shard != ShardId::META && inner.reserve.is_full())
                .and_then(|group| shortage(&group, progress.lacks_space));
            let Some(shortage) = shortage else {
                progress.stuck_since = None;
                continue;
            };
            let since = progress.stuck_since.get_or_insert_with(Instant::now);
            if since.elapsed() >= inner.garbage.policy.shortage_grace {
                stuck.push((*shard, shortage));
            }
        }
        stuck.sort_by_key(|(_, shortage)| Reverse(shortage.freeable_bytes));
        *inner.garbage.to_replace.lock() = stuck;
    }

    fn has_turn(&self, group: &RaftGroup, now_ms: i64) -> bool {
        let own = self.inner.network.node_id().0;
        is_turn_of(own, group.status().voters, now_ms, self.inner.garbage.policy.turn)
    }

    fn room_bytes(&self) -> u64 {
        let reserve = &self.inner.reserve;
        // The last step may have finished after the last sample. The sampling thread logs any
        // error.
        let _ = reserve.sample_free_space();
        room_bytes(reserve.free_bytes(), reserve.reserve_bytes(), reserve.is_full())
    }

    /// Records the result of a step, for a forced erasure and for the status.
    fn record(&mut self, group: &RaftGroup, step: &Result<Step, CompactionError>) {
        // Closing a group cancels its compaction, which is not a failure.
        if !group.is_serving() {
            return;
        }
        let shard = group.shard();
        let progress = self.replicas.entry(shard).or_default();
        match step {
            Ok(Step::Skipped) => {}
            Ok(Step::Erasure(ErasureStep::NeedsLogRewrite)) => progress.waiting = None,
            Ok(Step::Erasure(ErasureStep::Waits(reason))) => {
                let since = progress.waiting.map_or_else(Instant::now, |(_, since)| since);
                (progress.waiting, progress.error) = (Some((*reason, since)), None);
            }
            Ok(_) => (progress.waiting, progress.error) = (None, None),
            Err(error) => {
                if matches!(error, CompactionError::Failed) {
                    progress.failed_at = Some(Instant::now());
                    // A state store that is not already open as damaged reveals damage by refusing
                    // the next write, and is then reopened as damaged.
                    let state = group.state();
                    if state.is_damaged() && !state.damage.needs_repair() {
                        state.damage.report(Damage::Unlocated(error.to_string()));
                    }
                }
                if progress.error.replace(error.to_string()).is_none() {
                    tracing::warn!(%shard, %error, "garbage collection failed; will retry");
                }
            }
        }
        let wait_max = self.inner.garbage.policy.forced_wait_max;
        let failure = match (step, progress.waiting) {
            (Err(error), _) => Some(error.to_string()),
            (_, Some((reason, since))) if since.elapsed() >= wait_max => Some(reason.to_owned()),
            _ => None,
        };
        if let (Some(failure), Some(forced)) = (failure, &mut self.forced)
            && forced.pending.remove(&shard).is_some()
        {
            forced.failures.insert(shard, failure);
        }
        self.publish(group);
    }

    fn publish(&mut self, group: &RaftGroup) {
        let (shard, garbage) = (group.shard(), &self.inner.garbage);
        let now_ms = self.inner.clock.now_ms();
        // Ignore errors: a collection step fails for the same reasons, and reports them.
        let usage = group.state().blob_usage().unwrap_or_default();
        let progress = self.replicas.entry(shard).or_default();
        let erased_until_ms = progress.erased_ms;
        let age_ms = u64::try_from(now_ms.saturating_sub(erased_until_ms)).unwrap_or(0);
        progress.overdue_since = (Duration::from_millis(age_ms) > garbage.erase_within)
            .then(|| progress.overdue_since.unwrap_or_else(Instant::now));
        let is_past_grace = |since: Instant| since.elapsed() >= garbage.policy.overdue_grace;
        let status = ReplicaGarbage {
            shard,
            blob_files: usage.files,
            blob_bytes: usage.bytes,
            garbage_bytes: usage.garbage_bytes,
            erased_until_ms,
            is_overdue: progress.overdue_since.is_some_and(is_past_grace),
            waits_because: progress.waiting.map(|(reason, _)| reason.to_owned()),
            error: progress.error.clone(),
        };
        garbage.replicas.lock().insert(shard, status);
    }

    /// Starts the next forced erasure, unless one is in progress.
    fn accept_request(&mut self) {
        if self.forced.is_some() {
            return;
        }
        let requests = self.inner.garbage.requests.lock();
        let Some(request) = requests.iter().find(|request| request.failures.is_none()) else {
            return;
        };
        let groups = self.inner.groups();
        let pending = groups.iter().map(|group| {
            let index = request.indexes.get(&group.shard()).copied().unwrap_or(0);
            (group.shard(), index.max(group.state().applied_index()))
        });
        self.forced = Some(ForcedErasure {
            id: request.id,
            pending: pending.collect(),
            failures: self.inner.damaged.lock().clone(),
        });
        for progress in self.replicas.values_mut() {
            progress.waiting = None;
        }
    }

    /// Returns the index up to which the replica must be erased for a forced erasure, or `None` if
    /// it is already erased that far.
    fn forced_index(&mut self, shard: ShardId, erased_index: u64) -> Option<u64> {
        let pending = &mut self.forced.as_mut()?.pending;
        if *pending.get(&shard)? <= erased_index {
            pending.remove(&shard);
        }
        pending.get(&shard).copied()
    }

    /// Completes the forced erasure once no running replica remains to be erased.
    fn answer_request(&mut self) {
        let inner = self.inner;
        let is_running =
            |shard: &ShardId| inner.group(*shard).is_some_and(|group| group.is_serving());
        let ended = self.forced.take_if(|forced| !forced.pending.keys().any(is_running));
        let Some(mut forced) = ended else { return };
        let stopped = |shard| (shard, "the replica is stopped".to_owned());
        forced.failures.extend(forced.pending.into_keys().map(stopped));
        let mut requests = inner.garbage.requests.lock();
        if let Some(request) = requests.iter_mut().find(|request| request.id == forced.id) {
            request.failures = Some(forced.failures);
        }
    }
}

/// Returns the space shortage that blocks a catch-up or a rotation, if replacing the replica is
/// worthwhile.
fn shortage(group: &RaftGroup, rotation_lacks_space: bool) -> Option<SpaceShortage> {
    let of_rotation = || {
        let (usage, status) = (group.state().blob_usage().ok()?, group.status());
        rotation_lacks_space.then_some(SpaceShortage {
            bytes: usage.bytes,
            freeable_bytes: usage.garbage_bytes,
            voters: status.voters,
            index: status.applied_index,
        })
    };
    let shortage = group.catch_up_shortage().or_else(of_rotation);
    shortage.filter(replacement::is_worthwhile)
}

/// Returns the pause after `work` that satisfies the rate limit, and the duty cycle in proportion
/// to `load`.
///
/// A `BytePacer` would carry debt or credit between steps; this pause depends on one step only.
fn pause(work: Duration, written_bytes: u64, bytes_per_second: u64, load: f64) -> Duration {
    let at_rate = Duration::from_secs_f64(written_bytes as f64 / bytes_per_second as f64);
    at_rate.saturating_sub(work).max(duty_cycle::pause_after(work).mul_f64(load))
}

/// True if this replica may start a step. Voters take time-based turns in node ID order, so that a
/// quorum is never slowed by garbage collection. Learners need no turn, because commits do not wait
/// for them.
fn is_turn_of(own: u64, mut voters: Vec<u64>, now_ms: i64, turn: Duration) -> bool {
    voters.sort_unstable();
    let turns = u128::from(now_ms.unsigned_abs()) / turn.as_millis().max(1);
    let rank = voters.iter().position(|voter| *voter == own);
    rank.is_none_or(|rank| turns % voters.len() as u128 == rank as u128)
}

/// Returns the disk space that a step may use: the free space minus twice the reserve, or a third
/// of the free space if that is more. On a full disk, a step may use most of the free space, which
/// is reserved for this purpose.
fn room_bytes(free_bytes: u64, reserve_bytes: u64, is_full: bool) -> u64 {
    match is_full {
        true => free_bytes / 4 * 3,
        false => free_bytes.saturating_sub(reserve_bytes.saturating_mul(2)).max(free_bytes / 3),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_voter_at_a_time_has_its_turn() {
        let turn = Duration::from_secs(60);
        let working = |minute: i64| -> Vec<u64> {
            let has_turn = |own: &u64| is_turn_of(*own, vec![9, 3, 5], minute * 60_000 + 7, turn);
            [3, 5, 9].into_iter().filter(has_turn).collect()
        };
        assert_eq!([0, 1, 2, 3].map(working), [[3], [5], [9], [3]]);
        assert!(is_turn_of(4, vec![9, 3, 5], 0, turn), "a learner");
    }

    #[test]
    fn pause_keeps_to_the_rate_and_grows_with_the_load() {
        for (work_s, load, pause_s) in
            [(1, 0.0, 9), (20, 0.0, 0), (1, 1.0, 9), (20, 1.0, 80), (20, 0.125, 10)]
        {
            let pause = pause(Duration::from_secs(work_s), 1_000, 100, load);
            assert_eq!(pause.as_secs(), pause_s, "{work_s} s, load: {load}");
        }
    }

    #[test]
    fn full_disk_leaves_space_for_a_step() {
        for (free, room) in [(10_000, 8_000), (2_400, 800), (800, 600), (0, 0)] {
            assert_eq!(room_bytes(free, 1_000, free < 1_000), room, "{free} bytes free");
        }
    }
}
