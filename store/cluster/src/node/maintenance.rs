//! Maintenance beside the groups' work: disk space samples, the hard state, flushes, log compaction and
//! garbage collection.
//!
//! There are three threads for tasks that must not wait for each other: a flush takes as long as a slow disk
//! needs, and a compaction takes minutes, while the disk may fill up.
//!
//! The log is compacted only up to the flushed state, so flushing keeps it small. A group is flushed when all
//! groups together have much unflushed data, the largest first; when it was not flushed for long; and when
//! raft-engine reports that its old entries prevent purging.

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
use mailrook_types::ShardId;
use tokio::time::Instant;

use super::{NodeInner, archive_wait::ArchiveWaits, garbage::GarbageCollector};
use crate::{
    WarningRateLimit,
    disk_reserve::DiskSpaceWait,
    group::raft::{RaftGroup, catch_up::pinned_log_bytes_max, log_position},
    simulation,
    startup_check::log_group_id,
};

/// Interval of disk space samples. A fast disk at 1 GB/s writes 200 MB in between, less than the reserve.
const SPACE_TICK: Duration = Duration::from_millis(200);

/// Interval of checks for unflushed data, chosen in the same way.
const FLUSH_TICK: Duration = Duration::from_millis(200);

/// Interval of updating the hard state and purging the log.
const LOG_TICK: Duration = Duration::from_secs(1);

/// Interval in which an idle node increments its generation, so that older copies of the directory can be
/// detected. It costs two writes a minute.
const IDLE_GENERATION_INTERVAL: Duration = Duration::from_secs(30);

/// Age of unflushed data at which a group is flushed. It limits the entries to replay after a crash.
const FLUSH_AGE_MAX: Duration = Duration::from_secs(300);

/// Maintenance thread, which ends when its sender is dropped.
pub(super) type MaintenanceThread = (Sender<()>, JoinHandle<()>);

/// Starts the maintenance threads.
pub(super) fn start(inner: &Arc<NodeInner>) -> io::Result<Vec<MaintenanceThread>> {
    if simulation::is_active() {
        inner.runtime.spawn(run_as_task(Arc::downgrade(inner)));
        return Ok(Vec::new());
    }
    let space = spawn("store-space", inner, |inner, stop| {
        while wait(stop, SPACE_TICK) {
            sample_disk_space(inner);
        }
    })?;
    let maintenance = spawn("store-upkeep", inner, |inner, stop| {
        Maintenance::new(inner).run(stop)
    })?;
    let garbage = spawn("store-garbage", inner, |inner, stop| {
        GarbageCollector::run(inner, stop);
    })?;
    Ok(vec![space, maintenance, garbage])
}

fn sample_disk_space(inner: &NodeInner) {
    static UNKNOWN: WarningRateLimit = WarningRateLimit::new();
    if let Err(error) = inner.reserve.sample_free_space()
        && UNKNOWN.is_due()
    {
        tracing::warn!(%error, "the free disk space cannot be determined");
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
    name: &str,
    inner: &Arc<NodeInner>,
    run: fn(&NodeInner, &Receiver<()>),
) -> io::Result<MaintenanceThread> {
    let (stop, stopped) = mpsc::channel();
    let inner = Arc::clone(inner);
    let thread = Builder::new()
        .name(name.into())
        .spawn(move || run(&inner, &stopped))?;
    Ok((stop, thread))
}

/// Waits for the time. Returns false if the thread must end.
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
            let before = known
                .groups
                .get(&group.shard())
                .and_then(|state| state.last_durable);
            (Some(position) > before).then_some((group.shard(), position))
        })
        .collect();
    // An older position only proves less. If the disk is failing, the next write of the log shows it.
    let raised = inner.hard_state.raise_last_durable(&higher);
    if let Err(error) = &raised {
        warn_hard_state_error(error);
    }
    raised.is_ok()
}

/// Increments the generation of an idle node, if other nodes know the present one.
fn advance_idle_generation(inner: &NodeInner) {
    if inner.hard_state.is_idle_for(IDLE_GENERATION_INTERVAL)
        && let Err(error) = inner.hard_state.advance_generation()
    {
        warn_hard_state_error(&error);
    }
}

/// Logs the error, at most once in a while: it is repeated every second, also on a full disk.
fn warn_hard_state_error(error: &io::Error) {
    static NOT_RAISED: WarningRateLimit = WarningRateLimit::new();
    if NOT_RAISED.is_due() {
        tracing::warn!(%error, "the hard state file (witness) was not updated");
    }
}

struct Maintenance<'a> {
    inner: &'a NodeInner,
    log_tick: Instant,
    /// Groups whose flush found no disk space, with the time of the next attempt.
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
        while wait(stop, FLUSH_TICK) {
            self.tick();
        }
    }

    fn tick(&mut self) {
        self.retry_delayed_flushes();
        self.flush_for_memory();
        self.flush_for_age();
        if self.log_tick.elapsed() >= LOG_TICK {
            self.log_tick = Instant::now();
            save_log_positions(self.inner, &self.running().collect::<Vec<_>>());
            advance_idle_generation(self.inner);
            self.purge_log();
            self.running()
                .for_each(|group| group.discard_needless_transfer());
        }
    }

    fn running(&self) -> impl Iterator<Item = Arc<RaftGroup>> {
        let groups = self.inner.groups();
        groups.into_iter().filter(|group| group.is_running())
    }

    /// Repeats flushes that found no disk space.
    fn retry_delayed_flushes(&mut self) {
        let groups: BTreeMap<_, _> = self.running().map(|group| (group.shard(), group)).collect();
        self.delayed_flushes
            .retain(|shard, _| groups.contains_key(shard));
        let now = Instant::now();
        let due = self
            .delayed_flushes
            .iter()
            .filter(|(_, (_, retry_at))| *retry_at <= now);
        let due: Vec<_> = due.map(|(shard, _)| *shard).collect();
        for group in due.iter().filter_map(|shard| groups.get(shard)) {
            self.flush(group);
        }
    }

    /// Flushes the largest groups while their unflushed data exceeds half of the write buffers. The other
    /// half is for data that is being flushed.
    fn flush_for_memory(&mut self) {
        // Groups without disk space are retried separately, and flushing others in their place would never
        // end.
        let unflushed = |maintenance: &Maintenance<'_>| {
            let groups = maintenance.running();
            let flushable =
                groups.filter(|group| !maintenance.delayed_flushes.contains_key(&group.shard()));
            flushable
                .map(|group| group.state().unflushed_bytes())
                .sum::<u64>()
        };
        while unflushed(self) > self.inner.write_buffer_bytes / 2 {
            let largest = self
                .running()
                .filter(|group| !self.delayed_flushes.contains_key(&group.shard()))
                .filter(|group| group.state().unflushed_bytes() > 0)
                .max_by_key(|group| group.state().unflushed_bytes());
            if !largest.is_some_and(|group| self.flush(&group)) {
                return;
            }
        }
    }

    fn flush_for_age(&mut self) {
        let is_old = |group: &Arc<RaftGroup>| {
            let since = group.state().unflushed_since();
            since.is_some_and(|since| since.elapsed() >= FLUSH_AGE_MAX)
        };
        let old: Vec<_> = self.running().filter(is_old).collect();
        for group in old {
            if !self.delayed_flushes.contains_key(&group.shard()) {
                self.flush(&group);
            }
        }
    }

    fn purge_log(&mut self) {
        let lagging = match self.inner.log.store().and_then(|log| log.purge_files()) {
            Ok(lagging) => lagging,
            Err(error) => {
                static NOT_PURGED: WarningRateLimit = WarningRateLimit::new();
                if NOT_PURGED.is_due() {
                    tracing::warn!(%error, "old log files could not be deleted yet");
                }
                return;
            }
        };
        let lagging: Vec<_> = self
            .running()
            .filter(|group| lagging.contains(&log_group_id(group.shard())))
            .filter(|group| !self.is_log_pinned(group))
            .filter(|group| !self.delayed_flushes.contains_key(&group.shard()))
            .collect();
        for group in lagging {
            tracing::debug!(shard = %group.shard(), "flushing a group whose old entries prevent the deletion of log files");
            self.flush(&group);
            self.compact_unless_awaited(&group);
        }
        self.compact_logs();
    }

    /// Compacts the logs up to the flushed state. Groups with several replicas keep their log until it is
    /// half full, so that a replica that was away gets the missing entries and not a whole snapshot.
    fn compact_logs(&mut self) {
        let keep = self.log_bytes() < self.inner.log_bytes_max / 2;
        let due = self
            .running()
            .filter(|group| !keep || group.is_only_replica());
        for group in due.collect::<Vec<_>>() {
            self.compact_unless_awaited(&group);
        }
    }

    /// Compacts a group's log, unless it waits for a backup or a transfer.
    fn compact_unless_awaited(&mut self, group: &RaftGroup) {
        let is_awaited = group.archived_before_flushed().is_some_and(|archived| {
            let percent_full = self.log_bytes() / (self.inner.log_bytes_max / 100).max(1);
            (self.archive_waits).keeps(group.shard(), archived, percent_full, Instant::now())
        });
        if !is_awaited && !self.is_log_pinned(group) {
            group.compact_log();
        }
    }

    /// True if a replica needs the group's log after its transfer, and the disk has space for it.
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
            // The group was shut down meanwhile, which flushed it.
            Err(_) if !group.is_running() => return false,
            Err(KvError::Full(cause)) => {
                let reserve = &self.inner.reserve;
                let what = || format!("the tables of group {}", group.shard());
                let new = || (reserve.wait_for_space(what(), &cause), started);
                let (space_wait, retry_at) = self
                    .delayed_flushes
                    .entry(group.shard())
                    .or_insert_with(new);
                *retry_at = Instant::now() + space_wait.next_retry_delay();
                return false;
            }
            Err(error) => {
                group.stop(&format!("flushing failed: {error}"));
                return false;
            }
        }
        tracing::debug!(shard = %group.shard(), elapsed = ?started.elapsed(), "flushed");
        if group.is_only_replica() {
            self.compact_unless_awaited(group);
        }
        true
    }
}
