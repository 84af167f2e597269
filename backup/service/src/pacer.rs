//! Limit on the CPU time of a backup while it competes with mail.
//!
//! A nice value is not enough. It applies to each of a backup's threads separately, and not to the
//! kernel's writeback. Deliveries also sleep at every fsync, and then wait for the time slice of
//! the thread that took their core. Pausing the readers slows all later stages of the backup too.

use std::{
    cell::Cell,
    fs, thread,
    time::{Duration, Instant},
};

use mailrook_cluster::Node;

/// Time for which a reader works between two pauses; several scheduler ticks.
const STEP: Duration = Duration::from_millis(25);

/// Inverse of a reader's share of all cores under contention. Two readers run at once, and
/// encrypting and writing cost about as much again, so a backup takes about a tenth of the machine.
const SHARE_DIVISOR: u32 = 40;

/// The node counts as busy if it appends to its Raft log at least this often. With less mail, a
/// reader competes mostly with the backup's other threads.
const BUSY_APPEND_INTERVAL: Duration = Duration::from_millis(10);

/// Maximum pause, which bounds the delay of a cancellation.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Pacer of the thread that created it. It does nothing without the kernel's scheduler statistics.
pub struct ReadPacer<'a> {
    node: &'a Node,
    cores: u32,
    /// Start of the current step, and the counters at that time.
    step: Cell<(Instant, Option<Usage>)>,
}

/// Counters of the current thread and its node, or their increase during a step.
#[derive(Clone, Copy)]
struct Usage {
    /// Time on a core.
    running: Duration,
    /// Time spent runnable, waiting for a core.
    waiting: Duration,
    log_appends: u64,
}

impl<'a> ReadPacer<'a> {
    /// Starts the first step of the current thread.
    pub fn new(node: &'a Node) -> ReadPacer<'a> {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        ReadPacer {
            node,
            cores: u32::try_from(cores).unwrap_or(u32::MAX),
            step: Cell::new((Instant::now(), Usage::now(node))),
        }
    }

    /// Sleeps if a step has ended in which the thread exceeded its share.
    pub fn pace(&self) {
        let (begun, before) = self.step.get();
        let elapsed = begun.elapsed();
        if elapsed < STEP {
            return;
        }
        if let (Some(before), Some(after)) = (before, Usage::now(self.node)) {
            thread::sleep(after.since(before).pause(elapsed, self.cores));
        }
        self.step.set((Instant::now(), Usage::now(self.node)));
    }
}

impl Usage {
    fn now(node: &Node) -> Option<Usage> {
        let schedstat = fs::read_to_string("/proc/thread-self/schedstat").ok()?;
        Usage::parse(&schedstat, node.log_appends())
    }

    /// Parses a thread's `schedstat` file (Linux, `Documentation/scheduler/sched-stats.rst`).
    fn parse(schedstat: &str, log_appends: u64) -> Option<Usage> {
        let mut fields = schedstat.split_whitespace();
        Some(Usage {
            running: Duration::from_nanos(fields.next()?.parse().ok()?),
            waiting: Duration::from_nanos(fields.next()?.parse().ok()?),
            log_appends,
        })
    }

    fn since(self, before: Usage) -> Usage {
        Usage {
            running: self.running.saturating_sub(before.running),
            waiting: self.waiting.saturating_sub(before.waiting),
            log_appends: self.log_appends.saturating_sub(before.log_appends),
        }
    }

    /// Returns the pause after a step of length `elapsed`. Time that the step spent waiting for a
    /// core, the disk or an upload counts towards it, so a pause never takes a reader below its share.
    fn pause(self, elapsed: Duration, cores: u32) -> Duration {
        let appends = u32::try_from(self.log_appends).unwrap_or(u32::MAX);
        let is_busy = BUSY_APPEND_INTERVAL * appends >= elapsed;
        let is_contended = self.waiting >= self.running / 4;
        if !(is_busy && is_contended) {
            return Duration::ZERO;
        }
        let period = self.running * SHARE_DIVISOR / cores;
        period.saturating_sub(elapsed).min(PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pause after a step of 30 ms.
    fn pause_ms(running_ms: u64, waiting_ms: u64, log_appends: u64, cores: u32) -> u128 {
        let step = Usage {
            running: Duration::from_millis(running_ms),
            waiting: Duration::from_millis(waiting_ms),
            log_appends,
        };
        step.pause(Duration::from_millis(30), cores).as_millis()
    }

    #[test]
    fn a_reader_pauses_only_while_it_competes_with_mail() {
        assert_eq!(pause_ms(10, 20, 30, 2), 170);
        assert_eq!(pause_ms(10, 20, 2, 2), 0, "little mail arrives");
        assert_eq!(pause_ms(28, 2, 30, 2), 0, "a core is free");
    }

    #[test]
    fn a_reader_keeps_its_share_of_the_cores() {
        assert_eq!(pause_ms(1, 29, 30, 2), 0, "it got less than its share");
        assert_eq!(pause_ms(10, 20, 30, 8), 20);
        assert_eq!(pause_ms(10, 20, 30, 64), 0);
        assert_eq!(pause_ms(100, 100, 30, 1), PAUSE_MAX.as_millis());
    }

    #[test]
    fn a_step_is_the_difference_of_two_samples() {
        let before = Usage::parse("1000 2000 3\n", 4).unwrap();
        let step = Usage::parse("1500 2700 9\n", 6).unwrap().since(before);
        assert_eq!(step.running, Duration::from_nanos(500));
        assert_eq!(step.waiting, Duration::from_nanos(700));
        assert_eq!(step.log_appends, 2);
        assert!(Usage::parse("", 0).is_none());
    }
}
