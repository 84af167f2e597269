//! Thread that collects garbage. In each pass it takes at most one step for each replica, and pauses after a
//! step for as long as the configured rate demands. Flushes and RocksDB's own compactions are not slowed.

use std::{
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
};
use crate::{
    COMMAND_BYTES_MAX, ConsensusGroup,
    group::raft::RaftGroup,
    node::{NodeInner, maintenance::wait},
    startup_check::log_group_id,
    state::{CompactionError, check_room},
};

/// Interval of checks for a forced erasure, and of passes while one waits.
const REQUEST_TICK: Duration = Duration::from_millis(250);

/// Share of garbage in a group's blob files from which on they are rotated. A whole rotation then copies at
/// most three bytes for each that it frees.
const GARBAGE_PERCENT: u64 = 25;

/// The same share while the disk is full.
const GARBAGE_PERCENT_WHEN_FULL: u64 = 5;

/// Interval of compactions of the bodies' index while the disk is full, which reveal the garbage.
const FULL_DISK_COMPACTION_INTERVAL: Duration = Duration::from_secs(120);

/// Garbage collector of a node.
pub(in crate::node) struct GarbageCollector<'a> {
    inner: &'a NodeInner,
    replicas: BTreeMap<ShardId, ReplicaProgress>,
    forced: Option<ForcedErasure>,
}

/// Memory of the collector about one replica.
#[derive(Default)]
struct ReplicaProgress {
    /// Time of the last compaction for tombstones, and RocksDB's sequence number before it.
    compacted: Option<(Instant, u64)>,
    overdue_since: Option<Instant>,
    /// Reason why the erasure waits, and since when it does.
    waiting: Option<(&'static str, Instant)>,
    error: Option<String>,
}

/// Forced erasure in progress.
struct ForcedErasure {
    id: u64,
    /// Replicas that are still to be erased, each up to an entry.
    pending: BTreeMap<ShardId, u64>,
    failures: ErasureFailures,
}

/// Result of a replica's part in a pass.
enum Step {
    /// Nothing is due.
    Idle,
    /// It is another replica's turn, or this one is catching up.
    Skipped,
    /// Space was freed, with the bytes written.
    Collected(u64),
    Erasure(ErasureStep),
}

impl<'a> GarbageCollector<'a> {
    /// Collects garbage until `stop` is closed.
    pub(in crate::node) fn run(inner: &'a NodeInner, stop: &Receiver<()>) {
        let mut collector = GarbageCollector {
            inner,
            replicas: BTreeMap::new(),
            forced: None,
        };
        let tick = inner.garbage.policy.tick;
        let (mut last_pass, mut is_busy) = (Instant::now(), false);
        while wait(
            stop,
            if is_busy {
                Duration::ZERO
            } else {
                tick.min(REQUEST_TICK)
            },
        ) {
            collector.accept_request();
            if is_busy || collector.forced.is_some() || last_pass.elapsed() >= tick {
                is_busy = collector.pass(stop);
                last_pass = Instant::now();
                collector.answer_request();
            }
        }
    }

    /// Takes a step for each replica. Returns true if there was progress.
    fn pass(&mut self, stop: &Receiver<()>) -> bool {
        let mut groups = self.inner.groups();
        groups.retain(|group| group.is_running());
        let is_running = |shard: &ShardId| groups.iter().any(|group| group.shard() == *shard);
        self.replicas.retain(|shard, _| is_running(shard));
        (self.inner.garbage.replicas.lock()).retain(|shard, _| is_running(shard));
        let (mut is_busy, mut is_erasing, mut awaiting_log) = (false, false, Vec::new());
        for group in &groups {
            group.state().remove_replaced();
            let started = Instant::now();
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
            let garbage = &self.inner.garbage;
            garbage.written_bytes.fetch_add(written, Ordering::Relaxed);
            let pause = Duration::from_secs_f64(written as f64 / garbage.bytes_per_second as f64);
            if !wait(stop, pause.saturating_sub(started.elapsed())) {
                return false;
            }
        }
        // One rewrite serves all replicas, so it waits for those that are about to need it.
        if !is_erasing && !awaiting_log.is_empty() {
            self.rewrite_log(&awaiting_log);
        }
        is_busy
    }

    fn step(&mut self, group: &RaftGroup) -> Result<Step, CompactionError> {
        let inner = self.inner;
        let now_ms = inner.clock.now_ms();
        let record = ErasureRecord::load(&inner.dir.group_path(group.shard()), now_ms)?;
        let forced_index = self.forced_index(group.shard(), record.erased_index);
        let mut urgency = Urgency::of(&record, now_ms, inner.garbage.erase_within);
        if forced_index.is_some() {
            urgency = urgency.max(Urgency::Forced);
        }
        let is_full = inner.reserve.is_full();
        // The files of a replica that catches up are shared with its staging store: a rewrite would double them.
        if !is_full && forced_index.is_none() && group.catch_up_status().is_some() {
            return Ok(Step::Skipped);
        }
        if !is_full && urgency < Urgency::Forced && !self.has_turn(group, now_ms) {
            return Ok(Step::Skipped);
        }
        // While a checkpoint keeps the old files, each step takes space and frees none.
        let room_bytes = self
            .room_bytes()
            .saturating_sub(group.state().retained_bytes()?);
        if urgency < Urgency::Forced
            && let Some(written) = self.collect(group, is_full, room_bytes)?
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
        // An urgent erasure comes first, but must not keep space from being freed while it is stuck.
        if urgency >= Urgency::Forced
            && !matches!(step, Ok(ErasureStep::Wrote(_)))
            && let Some(written) = self.collect(group, is_full, room_bytes)?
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
        is_full: bool,
        room_bytes: u64,
    ) -> Result<Option<u64>, CompactionError> {
        let state = group.state();
        let percent = match is_full {
            true => GARBAGE_PERCENT_WHEN_FULL,
            false => GARBAGE_PERCENT,
        };
        // A rotation without space may fit once a compaction has revealed more garbage.
        let mut unchanged = Ok(None);
        if state.blob_usage()?.needs_rotation(percent) {
            match state.rotate_blob_files(u64::MAX, room_bytes) {
                Err(error @ CompactionError::NoSpace { .. }) => unchanged = Err(error),
                rotated => return rotated.map(Some),
            }
        }
        let compacted = &mut self.replicas.entry(group.shard()).or_default().compacted;
        // A reader from before the last compaction has kept its tombstones alive, and would do so again.
        if let Some((_, sequence)) = compacted
            && state.has_reader_before(*sequence)?
        {
            return unchanged;
        }
        let is_old = compacted.is_none_or(|(at, _)| at.elapsed() >= FULL_DISK_COMPACTION_INTERVAL);
        let for_full_disk = (is_full && is_old).then_some(KeySpace::Body);
        let Some(space) = for_full_disk.or(state.space_with_tombstones()?) else {
            return unchanged;
        };
        *compacted = Some((Instant::now(), state.last_sequence()?));
        state.compact_tables(space, room_bytes).map(Some)
    }

    /// Rewrites the log's files, which completes the erasure of these replicas.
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
                Ok(()) => self.record(group, &Ok(Step::Idle)),
                Err(error) => self.record(group, &Err(std::io::Error::other(error).into())),
            }
        }
    }

    fn has_turn(&self, group: &RaftGroup, now_ms: i64) -> bool {
        let own = self.inner.network.node_id().0;
        is_turn_of(
            own,
            group.status().voters,
            now_ms,
            self.inner.garbage.policy.turn,
        )
    }

    fn room_bytes(&self) -> u64 {
        let reserve = &self.inner.reserve;
        // The last step may have ended since the last sample. An error is logged where samples are taken.
        let _ = reserve.sample_free_space();
        room_bytes(
            reserve.free_bytes(),
            reserve.reserve_bytes(),
            reserve.is_full(),
        )
    }

    /// Records the result of a step, for a forced erasure and for the status.
    fn record(&mut self, group: &RaftGroup, step: &Result<Step, CompactionError>) {
        // Closing a group ends its compaction, which is no failure.
        if !group.is_running() {
            return;
        }
        let shard = group.shard();
        let progress = self.replicas.entry(shard).or_default();
        match step {
            Ok(Step::Skipped) => {}
            Ok(Step::Erasure(ErasureStep::NeedsLogRewrite)) => progress.waiting = None,
            Ok(Step::Erasure(ErasureStep::Waits(reason))) => {
                let since = progress
                    .waiting
                    .map_or_else(Instant::now, |(_, since)| since);
                (progress.waiting, progress.error) = (Some((*reason, since)), None);
            }
            Ok(_) => (progress.waiting, progress.error) = (None, None),
            Err(error) => {
                if progress.error.replace(error.to_string()).is_none() {
                    tracing::warn!(%shard, %error, "garbage collection failed, and will be retried");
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
        // A step fails for the same reasons, which is reported.
        let usage = group.state().blob_usage().unwrap_or_default();
        let record = ErasureRecord::load(&self.inner.dir.group_path(shard), now_ms);
        let erased_until_ms = record.unwrap_or_default().erased_ms;
        let age_ms = u64::try_from(now_ms.saturating_sub(erased_until_ms)).unwrap_or(0);
        let progress = self.replicas.entry(shard).or_default();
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

    /// Entry up to which a replica's erasure is forced, unless it has come that far.
    fn forced_index(&mut self, shard: ShardId, erased_index: u64) -> Option<u64> {
        let pending = &mut self.forced.as_mut()?.pending;
        if *pending.get(&shard)? <= erased_index {
            pending.remove(&shard);
        }
        pending.get(&shard).copied()
    }

    /// Ends the forced erasure once no running replica is left for it.
    fn answer_request(&mut self) {
        let inner = self.inner;
        let is_running =
            |shard: &ShardId| inner.group(*shard).is_some_and(|group| group.is_running());
        let ended = self
            .forced
            .take_if(|forced| !forced.pending.keys().any(is_running));
        let Some(mut forced) = ended else { return };
        let stopped = |shard| (shard, "the replica is stopped".to_owned());
        forced
            .failures
            .extend(forced.pending.into_keys().map(stopped));
        let mut requests = inner.garbage.requests.lock();
        if let Some(request) = requests.iter_mut().find(|request| request.id == forced.id) {
            request.failures = Some(forced.failures);
        }
    }
}

/// True if a replica may start a step. The voters take turns by the clock, in the order of their ids, so that
/// a quorum is undisturbed. Nobody waits for a learner.
fn is_turn_of(own: u64, mut voters: Vec<u64>, now_ms: i64, turn: Duration) -> bool {
    voters.sort_unstable();
    let turns = u128::from(now_ms.unsigned_abs()) / turn.as_millis().max(1);
    let rank = voters.iter().position(|voter| *voter == own);
    rank.is_none_or(|rank| turns % voters.len() as u128 == rank as u128)
}

/// Disk space that a step may use: all but twice the reserve, or a third of the free space if that is more. On
/// a full disk it is most of the free space, which is reserved for this.
fn room_bytes(free_bytes: u64, reserve_bytes: u64, is_full: bool) -> u64 {
    match is_full {
        true => free_bytes / 4 * 3,
        false => free_bytes
            .saturating_sub(reserve_bytes.saturating_mul(2))
            .max(free_bytes / 3),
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
    fn full_disk_leaves_space_for_a_step() {
        for (free, room) in [(10_000, 8_000), (2_400, 800), (800, 600), (0, 0)] {
            assert_eq!(
                room_bytes(free, 1_000, free < 1_000),
                room,
                "{free} bytes free"
            );
        }
    }
}
