//! Background maintenance: disk space sampling, hard state updates, flushes, log compaction and
//! garbage collection.
//!
//! Separate threads keep these tasks from blocking each other: a flush can be slow on a slow disk, a
//! compaction takes minutes, and the disk may fill up meanwhile.
//!
//! The log can only be compacted up to the flushed state, so flushing keeps it small. A group is
//! flushed when the total of unflushed data is high (largest group first), when it has not been
//! flushed for a long time, and when raft-engine reports that its old entries block purging.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Weak,
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    thread::{Builder, JoinHandle},
    time::Duration,
};

use mailrook_kv::KvError;
use mailrook_pacing::LogLimiter;
use mailrook_supervisor::supervise_blocking;
use mailrook_types::{BatchSize, ShardId};
use tokio::time::Instant;

use super::{Node, NodeInner, archive_wait::ArchiveWaits, disk_usage, garbage::GarbageCollector};
use crate::{
    REPEATED_WARNING_INTERVAL,
    disk_reserve::DiskSpaceWait,
    group::raft::{RaftGroup, catch_up::pinned_log_bytes_max, log_position},
    simulation,
    startup_check::log_group_id,
};

/// Disk space sampling interval. At 1 GB/s, a disk writes 200 MB between samples, which is less
/// than the reserve.
const SPACE_TICK: Duration = Duration::from_millis(200);

/// Interval between checks for unflushed data. Like [`SPACE_TICK`], it limits how much can be
/// written between two checks.
const FLUSH_TICK: Duration = Duration::from_millis(200);

/// Interval for updating the hard state and purging the log.
const LOG_TICK: Duration = Duration::from_secs(1);

/// Interval at which an idle node increments the generation (write count) of its hard state file,
/// so that older copies of the data directory can be detected. It costs two writes per minute.
const IDLE_GENERATION_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum age of unflushed data. It bounds the number of entries to replay after a crash.
const FLUSH_AGE_MAX: Duration = Duration::from_secs(300);

/// Interval for saving the counts of expunged mail. A crash loses those that are newer and flushed.
const UNFREED_SAVE_INTERVAL: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 60 });

/// A maintenance thread, which exits when its sender is dropped.
pub(super) type MaintenanceThread = (Sender<()>, JoinHandle<()>);

impl Node {
    /// Time for which the running round of flushes and log compactions has made no progress.
    /// The Raft log grows for as long as a round is stuck.
    pub fn maintenance_stalled_for(&self) -> Duration {
        let since = *self.inner.maintenance_since.lock();
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

/// Starts the maintenance threads.
pub(super) fn start(inner: &Arc<NodeInner>) -> io::Result<Vec<MaintenanceThread>> {
    if simulation::is_active() {
        // Not supervised: a restart would hide a bug from the simulation.
        inner.runtime.spawn(run_as_task(Arc::downgrade(inner)));
        return Ok(Vec::new());
    }
    let space = spawn("store-space", inner, |inner, stop| {
        while wait(stop, SPACE_TICK) {
            sample_disk_space(inner);
        }
    })?;
    let maintenance =
        spawn("store-upkeep", inner, |inner, stop| Maintenance::new(inner).run(stop))?;
    let garbage = spawn("store-garbage", inner, |inner, stop| {
        GarbageCollector::run(inner, stop);
    })?;
    let usage = spawn("store-usage", inner, disk_usage::run)?;
    Ok(vec![space, maintenance, garbage, usage])
}

fn sample_disk_space(inner: &NodeInner) {
    static UNKNOWN: LogLimiter = LogLimiter::once_per(REPEATED_WARNING_INTERVAL);
    if let Err(error) = inner.reserve.sample_free_space()
        && UNKNOWN.is_due()
    {
        tracing::warn!(%error, "cannot determine the free disk space");
    }
}

/// Runs maintenance in a simulation, without garbage collection.
async fn run_as_task(inner: Weak<NodeInner>) {
    let mut log_tick = Instant::now();
    let mut delayed_flushes = BTreeMap::new();
    let mut archive_waits = ArchiveWaits::default();
    loop {
        tokio::time::sleep(FLUSH_TICK).await;
        let Some(inner) = inner.upgrade() else { return };
        sample_disk_space(&inner);
        let mut maintenance = Maintenance {
            inner: &inner,
            log_tick,
            delayed_flushes: std::mem::take(&mut delayed_flushes),
            archive_waits: std::mem::take(&mut archive_waits),
        };
        maintenance.tick();
        log_tick = maintenance.log_tick;
        delayed_flushes = maintenance.delayed_flushes;
        archive_waits = maintenance.archive_waits;
    }
}

fn spawn(
    name: &'static str,
    inner: &Arc<NodeInner>,
    run: fn(&NodeInner, &Receiver<()>),
) -> io::Result<MaintenanceThread> {
    let (stop, stopped) = mpsc::channel();
    let inner = Arc::clone(inner);
    let thread = Builder::new().name(name.into()).spawn(move || {
        supervise_blocking(name, || run(&inner, &stopped), |delay| wait(&stopped, delay))
    })?;
    Ok((stop, thread))
}

/// Sleeps for `time`. Returns false if the thread must exit.
pub(super) fn wait(stop: &Receiver<()>, time: Duration) -> bool {
    matches!(stop.recv_timeout(time), Err(RecvTimeoutError::Timeout))
}

/// Saves the last durable entries of the groups in the hard state file. Returns false if that failed.
pub(super) fn save_log_positions(inner: &NodeInner, groups: &[Arc<RaftGroup>]) -> bool {
    let known = inner.hard_state.content();
    let higher: Vec<_> = groups
        .iter()
        .filter_map(|group| {
            let position = log_position(&group.durable_last()?);
            let before = known.groups.get(&group.shard()).and_then(|state| state.last_durable);
            (Some(position) > before).then_some((group.shard(), position))
        })
        .collect();
    // A stale position only weakens the startup check. If the disk is failing, the next log write
    // detects it.
    let raised = inner.hard_state.raise_last_durable(&higher);
    if let Err(error) = &raised {
        warn_hard_state_error(error);
    }
    raised.is_ok()
}

/// Increments the generation of an idle node's hard state file, if the current value has been
/// reported to peers.
fn advance_idle_generation(inner: &NodeInner) {
    if inner.hard_state.is_idle_for(IDLE_GENERATION_INTERVAL)
        && let Err(error) = inner.hard_state.advance_generation()
    {
        warn_hard_state_error(&error);
    }
}

/// Logs the error with a rate limit, because it recurs every second, for example on a full disk.
fn warn_hard_state_error(error: &io::Error) {
    static NOT_RAISED: LogLimiter = LogLimiter::once_per(REPEATED_WARNING_INTERVAL);
    if NOT_RAISED.is_due() {
        tracing::warn!(%error, "cannot update the hard state file (witness)");
    }
}

struct Maintenance<'a> {
    inner: &'a NodeInner,
    log_tick: Instant,
    /// Groups whose flush ran out of disk space, with the time of the next retry.
    delayed_flushes: BTreeMap<ShardId, (DiskSpaceWait, Instant)>,
    archive_waits: ArchiveWaits,
}

impl Maintenance<'_> {
    fn new(inner: &NodeInner) -> Maintenance<'_> {
        Maintenance {
            inner,
            log_tick: Instant::now(),
            delayed_flushes: BTreeMap::new(),
            archive_waits: ArchiveWaits::default(),
        }
    }

    fn run(mut self, stop: &Receiver<()>) {
        let mut unfreed_saved = Instant::now();
        while wait(stop, FLUSH_TICK) {
            *self.inner.maintenance_since.lock() = Some(Instant::now());
            self.tick();
            if unfreed_saved.elapsed() >= UNFREED_SAVE_INTERVAL && !self.inner.reserve.is_full() {
                self.inner.reserve.unfreed.save(self.inner.dir.root());
                unfreed_saved = Instant::now();
            }
            *self.inner.maintenance_since.lock() = None;
        }
    }

    fn tick(&mut self) {
        self.retry_delayed_flushes();
        self.flush_for_memory();
        self.flush_for_age();
        if self.log_tick.elapsed() >= LOG_TICK {
            self.log_tick = Instant::now();
            let mut voting = self.inner.groups();
            voting.retain(|group| group.is_running());
            save_log_positions(self.inner, &voting);
            advance_idle_generation(self.inner);
            self.flush_for_archive();
            self.purge_log();
            for group in self.serving().filter(|group| group.has_needless_transfer()) {
                // Deleting a large store would delay the flushes.
                let discard = async move { group.discard_needless_transfer().await };
                self.inner.runtime.spawn(discard);
            }
        }
    }

    fn serving(&self) -> impl Iterator<Item = Arc<RaftGroup>> {
        let groups = self.inner.groups();
        groups.into_iter().filter(|group| group.is_serving())
    }

    /// Retries flushes that ran out of disk space.
    fn retry_delayed_flushes(&mut self) {
        let groups: BTreeMap<_, _> = self.serving().map(|group| (group.shard(), group)).collect();
        self.delayed_flushes.retain(|shard, _| groups.contains_key(shard));
        let now = Instant::now();
        let due = self.delayed_flushes.iter().filter(|(_, (_, retry_at))| *retry_at <= now);
        let due: Vec<_> = due.map(|(shard, _)| *shard).collect();
        for group in due.iter().filter_map(|shard| groups.get(shard)) {
            self.flush(group);
        }
    }

    /// Flushes the largest groups while their unflushed data exceeds half of the write buffers. The other
    /// half is for data that is being flushed.
    fn flush_for_memory(&mut self) {
        // Groups that are blocked on disk space are retried separately. Flushing other groups in
        // their place would loop forever.
        let unflushed = |maintenance: &Maintenance<'_>| {
            let groups = maintenance.serving();
            let flushable =
                groups.filter(|group| !maintenance.delayed_flushes.contains_key(&group.shard()));
            flushable.map(|group| group.state().unflushed_bytes()).sum::<u64>()
        };
        let bytes_max = BatchSize::new(self.inner.write_buffer_bytes as usize / 2);
        while unflushed(self) > bytes_max.get() as u64 {
            let largest = self
                .serving()
                .filter(|group| !self.delayed_flushes.contains_key(&group.shard()))
                .filter(|group| group.state().unflushed_bytes() > 0)
                .max_by_key(|group| group.state().unflushed_bytes());
            if !largest.is_some_and(|group| self.flush(&group)) {
                return;
            }
        }
    }

    /// Replayed entries count as old. Otherwise the replay would grow with each crash in a series.
    fn flush_for_age(&mut self) {
        let is_old = |group: &Arc<RaftGroup>| {
            let since = group.state().unflushed_since();
            since.is_some_and(|it| it.elapsed() >= FLUSH_AGE_MAX || group.has_unflushed_replay())
        };
        let old: Vec<_> = self.serving().filter(is_old).collect();
        for group in old {
            if !self.delayed_flushes.contains_key(&group.shard()) {
                self.flush(&group);
            }
        }
    }

    fn flush_for_archive(&mut self) {
        if !self.archive_waits.take_due_flush(self.inner.log_written_percent()) {
            return;
        }
        let archived = self
            .serving()
            .filter(|group| group.has_archiver() && group.state().unflushed_since().is_some())
            .filter(|group| !self.delayed_flushes.contains_key(&group.shard()));
        for group in archived.collect::<Vec<_>>() {
            if !self.awaits_compaction(&group) {
                self.flush(&group);
            }
        }
    }

    /// True if an archived log is due for compaction up to its last flush. Another flush would move
    /// that point beyond the archiver again, and under steady load it would never catch up.
    fn awaits_compaction(&self, group: &RaftGroup) -> bool {
        let bytes_max = self.inner.log_bytes_max;
        group.has_archiver()
            && group.log().purged_index() < group.state().flushed().index()
            && (bytes_max / 2..bytes_max).contains(&self.log_bytes())
    }

    fn purge_log(&mut self) {
        let lagging = match self.inner.log.store().and_then(|log| log.purge_files()) {
            Ok(lagging) => lagging,
            Err(error) => {
                static NOT_PURGED: LogLimiter = LogLimiter::once_per(REPEATED_WARNING_INTERVAL);
                if NOT_PURGED.is_due() {
                    tracing::warn!(%error, "cannot delete old Raft log files yet");
                }
                return;
            }
        };
        let lagging: Vec<_> = self
            .serving()
            .filter(|group| lagging.contains(&log_group_id(group.shard())))
            .filter(|group| !self.is_log_pinned(group) && !self.awaits_compaction(group))
            .filter(|group| !self.delayed_flushes.contains_key(&group.shard()))
            .collect();
        for group in lagging {
            tracing::debug!(shard = %group.shard(), "flushing a group whose old entries prevent the deletion of Raft log files");
            self.flush(&group);
            self.compact_unless_awaited(&group);
        }
        self.compact_logs();
    }

    /// Compacts the logs up to the flushed state. Replicated groups retain their entries until the
    /// log is half full, so that a replica that was offline can catch up from the log instead of a
    /// snapshot.
    fn compact_logs(&mut self) {
        self.serving().for_each(|group| group.release_archived_log());
        let retained_bytes = BatchSize::new(self.inner.log_bytes_max as usize / 2);
        let keep = self.log_bytes() < retained_bytes.get() as u64;
        let due = self.serving().filter(|group| !keep || group.is_only_replica());
        for group in due.collect::<Vec<_>>() {
            self.compact_unless_awaited(&group);
        }
    }

    /// Compacts a group's log, unless a backup or a state transfer still needs the entries.
    fn compact_unless_awaited(&mut self, group: &RaftGroup) {
        let flushed = group.state().flushed();
        let is_awaited = group.archived_before_flushed().is_some_and(|archived| {
            let percent_full = self.log_bytes() / (self.inner.log_bytes_max / 100).max(1);
            (self.archive_waits).keeps(group.shard(), archived, percent_full, Instant::now())
        });
        if !is_awaited && !self.is_log_pinned(group) {
            group.compact_log(flushed);
        }
    }

    /// True if a replica needs the group's log after its state transfer, and there is disk space to
    /// retain it.
    fn is_log_pinned(&self, group: &RaftGroup) -> bool {
        let inner = self.inner;
        inner.snapshots.log_pins.is_pinned(group.shard())
            && !inner.reserve.is_full()
            && self.log_bytes()
                < pinned_log_bytes_max(inner.log_bytes_max, inner.reserve.free_bytes())
    }

    fn log_bytes(&self) -> u64 {
        self.inner.log.store().map_or(0, |log| log.used_bytes())
    }

    /// Flushes a group, and compacts its log if allowed. Returns false if that failed.
    fn flush(&mut self, group: &RaftGroup) -> bool {
        let started = Instant::now();
        match group.state().flush() {
            Ok(_) => drop(self.delayed_flushes.remove(&group.shard())),
            // The group was shut down in the meantime, which flushed it.
            Err(_) if !group.is_running() => return false,
            Err(KvError::Full(cause)) => {
                let reserve = &self.inner.reserve;
                let what = || format!("the database of group {}", group.shard());
                let new = || (reserve.wait_for_space(what(), &cause), started);
                let (space_wait, retry_at) =
                    self.delayed_flushes.entry(group.shard()).or_insert_with(new);
                *retry_at = Instant::now() + space_wait.next_retry_delay();
                return false;
            }
            // The failure has made the replica log-only.
            Err(_) if !group.is_sole_holder() => return false,
            Err(error) => {
                group.stop(&format!("flushing failed: {error}"));
                return false;
            }
        }
        // A round with many flushes is not stuck.
        if let Some(since) = &mut *self.inner.maintenance_since.lock() {
            *since = Instant::now();
        }
        tracing::debug!(shard = %group.shard(), elapsed = ?started.elapsed(), "flushed");
        if group.is_only_replica() {
            self.compact_unless_awaited(group);
        }
        true
    }
}
