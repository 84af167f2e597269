//! Limit on the CPU time of a snapshot while the node is busy storing mail.
//!
//! A nice value is not enough, because it applies to each of a snapshot's threads separately. Here
//! they share one budget. Only the readers pause, which slows the uploads and the disk writes too.
//!
//! The budget counts CPU time. The store's duty cycle counts wall time, which for a thread of low
//! priority is mostly spent waiting for a core, so it would put no bound on a snapshot's duration.

use std::{
    cell::Cell,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use mailrook_cluster::Node;
use parking_lot::Mutex;

/// Inverse of a snapshot's share of all cores on a busy node. No snapshot is faster than its CPU
/// time divided by the cores, so its pauses total at most this multiple of its idle duration.
const SHARE_DIVISOR: u32 = 10;

/// Log entries per second and core from which a node counts as busy. At about a millisecond per
/// delivery, they take a tenth of the CPU time.
const BUSY_ENTRIES_PER_SECOND: u32 = 100;

/// Time over which the log entries are counted; longer than a stall behind the fsync of a pack.
const WINDOW: Duration = Duration::from_millis(500);

/// Time for which a reader works between two pauses; several scheduler ticks.
const STEP: Duration = Duration::from_millis(20);

/// Maximum time spent working, or waiting for a core or the disk, that counts towards a pause.
const CREDIT_MAX: Duration = Duration::from_millis(250);

/// Maximum length of one pause, which bounds the delay of a cancellation.
const PAUSE_MAX: Duration = Duration::from_secs(1);

const SNAPSHOT_READ_JOB: &str = "backup-read";

/// Sum of all readers' pauses in this process, in microseconds.
static PAUSED_MICROS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// CPU time of this thread that has already been charged.
    static CHARGED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Pacer of one snapshot's threads on this node. They must do no other work.
pub struct Pacer {
    budget: Mutex<CpuBudget>,
    job: &'static str,
}

impl Pacer {
    /// Creates a pacer. The node counts as idle during the first [`WINDOW`].
    pub fn new(node: &Node) -> Pacer {
        Pacer::for_job(node, SNAPSHOT_READ_JOB)
    }

    /// Like [`Pacer::new`], for other background work, whose CPU time is charged to `job`.
    pub fn for_job(node: &Node, job: &'static str) -> Pacer {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let cores = u32::try_from(cores).unwrap_or(u32::MAX);
        let budget = CpuBudget::new(cores, Instant::now(), applied_entries(node));
        Pacer { budget: Mutex::new(budget), job }
    }

    /// Charges the CPU time that the current thread has used since its last charge.
    pub fn charge_thread(&self) {
        let total = mailrook_supervisor::thread_cpu_time();
        let used = total.saturating_sub(CHARGED.replace(total));
        mailrook_supervisor::record_cpu_time(self.job, used);
        self.budget.lock().charge(Instant::now(), used);
    }

    /// Returns the function that a reader calls after each record. It sleeps while the snapshot is
    /// over its budget.
    pub fn for_reader(&self, node: &Node) -> impl Fn() {
        let step_begun = Cell::new(Instant::now());
        move || {
            if step_begun.get().elapsed() < STEP {
                return;
            }
            self.charge_thread();
            let entries = || applied_entries(node);
            let pause = self.budget.lock().pause(Instant::now(), entries);
            thread::sleep(pause);
            if self.job == SNAPSHOT_READ_JOB {
                // A pause is at most `PAUSE_MAX`.
                PAUSED_MICROS.fetch_add(pause.as_micros() as u64, Ordering::Relaxed);
            }
            step_begun.set(Instant::now());
        }
    }
}

/// Returns the sum of all readers' pauses in this process.
pub fn total_paused() -> Duration {
    Duration::from_micros(PAUSED_MICROS.load(Ordering::Relaxed))
}

/// Sum of the applied indexes of this node's replicas. Adding or removing one distorts one window.
fn applied_entries(node: &Node) -> u64 {
    let indexes = node.groups().map(|group| group.status().applied_index);
    indexes.sum()
}

/// Token bucket of CPU time.
struct CpuBudget {
    cores: u32,
    /// Time at which the CPU time charged so far is within the share.
    free_at: Instant,
    /// Start of the current window, and the applied entries at that time.
    window: (Instant, u64),
    /// True if the node was busy in the last complete window.
    is_busy: bool,
}

impl CpuBudget {
    fn new(cores: u32, now: Instant, entries: u64) -> CpuBudget {
        CpuBudget { cores, free_at: now, window: (now, entries), is_busy: false }
    }

    fn charge(&mut self, now: Instant, used: Duration) {
        self.free_at = self.free_at.max(now - CREDIT_MAX) + used * SHARE_DIVISOR / self.cores;
    }

    /// Returns a reader's pause. `entries` is called once per window.
    fn pause(&mut self, now: Instant, entries: impl FnOnce() -> u64) -> Duration {
        let (begun, before) = self.window;
        let elapsed = now.saturating_duration_since(begun);
        if elapsed >= WINDOW {
            let after = entries();
            let rate = after.saturating_sub(before) as f64 / elapsed.as_secs_f64();
            self.is_busy = rate / f64::from(self.cores) >= f64::from(BUSY_ENTRIES_PER_SECOND);
            self.window = (now, after);
        }
        if !self.is_busy {
            self.free_at = self.free_at.min(now);
        }
        self.free_at.saturating_duration_since(now).min(PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a snapshot that uses 20 s of CPU time in 1,000 steps of `step_ms`. `entries` maps
    /// milliseconds to applied entries. Returns the duration in whole seconds.
    fn seconds(cores: u32, step_ms: u64, entries: fn(u64) -> u64) -> u64 {
        let begun = Instant::now();
        let (mut budget, mut now) = (CpuBudget::new(cores, begun, 0), begun);
        for _ in 0..1_000 {
            now += Duration::from_millis(step_ms);
            budget.charge(now, Duration::from_millis(20));
            let elapsed_ms = (now - begun).as_millis() as u64;
            now += budget.pause(now, || entries(elapsed_ms));
        }
        (now - begun).as_secs()
    }

    #[test]
    fn a_snapshot_never_pauses_on_a_node_with_little_mail() {
        assert_eq!(seconds(2, 10, |_| 0), 10);
        assert_eq!(seconds(2, 10, |ms| ms * 150 / 1_000), 10);
        assert_eq!(seconds(4, 10, |ms| ms * 300 / 1_000), 10);
    }

    #[test]
    fn a_snapshot_gets_a_tenth_of_a_busy_node() {
        // The 49 steps before the first window ends are not paced.
        assert_eq!(seconds(2, 10, |ms| ms * 250 / 1_000), 95);
        assert_eq!(seconds(2, 10, |ms| ms * 100), 95);
        assert_eq!(seconds(4, 10, |ms| ms * 100), 48);
        assert_eq!(seconds(64, 10, |ms| ms * 100), 10);
    }

    #[test]
    fn waiting_for_a_core_counts_towards_the_pause() {
        assert_eq!(seconds(2, 80, |ms| ms * 2), 99);
        assert_eq!(seconds(2, 200, |ms| ms * 2), 200);
    }

    #[test]
    fn pauses_are_bounded_and_end_with_the_load() {
        let begun = Instant::now();
        let mut budget = CpuBudget::new(2, begun, 0);
        budget.charge(begun, Duration::from_secs(60));
        assert_eq!(budget.pause(begun + WINDOW, || 1_000), PAUSE_MAX);
        assert_eq!(budget.pause(begun + WINDOW * 2, || 1_000), Duration::ZERO);
        assert_eq!(budget.pause(begun + WINDOW * 3, || 2_000), Duration::ZERO);
    }

    #[test]
    fn a_long_stall_does_not_allow_a_long_burst() {
        let begun = Instant::now();
        let (mut budget, now) = (CpuBudget::new(2, begun, 0), begun + WINDOW * 100);
        budget.charge(now, Duration::from_millis(100));
        let pause = budget.pause(now, || 1_000_000);
        assert_eq!(pause, Duration::from_millis(500) - CREDIT_MAX);
    }
}
