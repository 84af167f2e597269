//! Measures the latency of operations, including those that never finish.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::millis;

/// Number of samples that include a finished operation: 1.5 s. On a slow disk, that bridges the
/// time until the next operation is overdue.
pub(super) const RECENT_SAMPLES: usize = 6;

/// Timer for one kind of operation. Clones share the measurements.
#[derive(Clone, Default)]
pub(crate) struct ProgressTimer(Arc<Mutex<Operations>>);

#[derive(Default)]
struct Operations {
    /// At most one per thread or task that does such work.
    unfinished: Vec<Operation>,
    /// Longest duration in each recent sample interval, newest first.
    recent: [Duration; RECENT_SAMPLES],
    last_finished: Option<Instant>,
    /// Duration of the operation that finished last. It counts until the next one finishes or makes
    /// progress, so that the latency of a busy, slow disk does not drop with each new operation.
    last_duration: Duration,
    total: Duration,
}

struct Operation {
    /// Time of the start, of the last sample that saw progress, or at which an allowance ends.
    since: Instant,
    has_progressed: Arc<AtomicBool>,
    /// Age at the last sample.
    age: Duration,
}

/// An unfinished operation, which ends when this is dropped.
#[must_use = "the operation ends when this is dropped"]
pub(crate) struct InFlight {
    timer: ProgressTimer,
    has_progressed: Arc<AtomicBool>,
}

impl ProgressTimer {
    /// Starts timing an operation.
    pub(crate) fn start(&self) -> InFlight {
        let has_progressed = Arc::default();
        let operation = Operation {
            since: Instant::now(),
            has_progressed: Arc::clone(&has_progressed),
            age: Duration::ZERO,
        };
        self.0.lock().unfinished.push(operation);
        InFlight { timer: self.clone(), has_progressed }
    }

    /// Returns the duration of the slowest operation that has finished since the last sample.
    pub(crate) fn slowest_finished_ms(&self) -> Option<u32> {
        let slowest = self.0.lock().recent[0];
        (!slowest.is_zero()).then(|| millis(slowest))
    }

    /// Returns the total duration of the finished operations.
    pub(crate) fn total(&self) -> Duration {
        self.0.lock().total
    }

    /// Returns the current latency, and begins the next sample interval.
    pub(crate) fn sample_ms(&self, now: Instant) -> u32 {
        let Operations { unfinished, recent, last_duration, .. } = &mut *self.0.lock();
        for operation in unfinished.iter_mut() {
            if operation.has_progressed.swap(false, Ordering::Relaxed) {
                recent[0] = recent[0].max(operation.age);
                *last_duration = operation.age;
                operation.since = operation.since.max(now);
            }
            operation.age = now - operation.since;
        }
        if unfinished.is_empty() {
            *last_duration = Duration::ZERO;
        }
        let ages = unfinished.iter().map(|operation| operation.age.max(*last_duration));
        let latency = ages.chain(*recent).max().unwrap_or_default();
        recent.rotate_right(1);
        recent[0] = Duration::ZERO;
        millis(latency)
    }

    /// Resets the age of the unfinished operations, because the delay so far is not this node's.
    pub(crate) fn restart(&self, now: Instant) {
        let mut operations = self.0.lock();
        operations.last_duration = Duration::ZERO;
        for operation in &mut operations.unfinished {
            operation.since = now;
        }
    }

    /// True if an unfinished operation has started or made progress within `time`.
    pub(crate) fn has_progressed_within(&self, time: Duration) -> bool {
        self.0.lock().unfinished.iter().any(|operation| {
            operation.has_progressed.load(Ordering::Relaxed) || operation.since.elapsed() < time
        })
    }

    /// True if no operation has been in flight for `time`.
    pub(crate) fn is_idle_for(&self, time: Duration) -> bool {
        let operations = self.0.lock();
        operations.unfinished.is_empty()
            && (operations.last_finished).is_none_or(|at| at.elapsed() >= time)
    }
}

impl InFlight {
    /// Counts the next `time` as progress, for a long step that cannot report any.
    pub(crate) fn allow(&self, time: Duration) {
        for operation in &mut self.timer.0.lock().unfinished {
            if Arc::ptr_eq(&operation.has_progressed, &self.has_progressed) {
                operation.since = Instant::now() + time;
            }
        }
    }

    /// Marks the end of a step in a long operation, whose latency is then that of its steps.
    pub(crate) fn progress(&self) {
        self.has_progressed.store(true, Ordering::Relaxed);
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut operations = self.timer.0.lock();
        let is_own = |other: &Operation| Arc::ptr_eq(&other.has_progressed, &self.has_progressed);
        if let Some(index) = operations.unfinished.iter().position(is_own) {
            let duration = now - operations.unfinished.swap_remove(index).since;
            operations.recent[0] = operations.recent[0].max(duration);
            operations.last_finished = Some(now);
            operations.last_duration = duration;
            operations.total += duration;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::SAMPLE_INTERVAL;

    async fn next_sample(timer: &ProgressTimer) -> u32 {
        tokio::time::advance(SAMPLE_INTERVAL).await;
        timer.sample_ms(Instant::now())
    }

    #[tokio::test(start_paused = true)]
    async fn hung_operation_counts_beside_fast_ones_and_briefly_after_its_end() {
        let timer = ProgressTimer::default();
        let hung = timer.start();
        for sample in 1..=8 {
            drop(timer.start());
            assert_eq!(next_sample(&timer).await, sample * 250);
        }
        assert!(!timer.is_idle_for(Duration::ZERO));
        drop(hung);
        for _ in 0..RECENT_SAMPLES {
            assert_eq!(next_sample(&timer).await, 2000);
        }
        assert_eq!(next_sample(&timer).await, 0);
        assert!(timer.is_idle_for(Duration::from_secs(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn consecutive_slow_operations_have_a_steady_latency() {
        let timer = ProgressTimer::default();
        let first = timer.start();
        tokio::time::advance(Duration::from_secs(5)).await;
        drop(first);
        let _second = timer.start();
        assert_eq!(timer.total(), Duration::from_secs(5));
        for _ in 0..20 {
            assert_eq!(next_sample(&timer).await, 5000);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn long_operation_has_the_latency_of_its_slowest_step() {
        let timer = ProgressTimer::default();
        let scan = timer.start();
        for _ in 0..20 {
            scan.progress();
            assert_eq!(next_sample(&timer).await, 0);
        }
        assert_eq!(next_sample(&timer).await, 250);
        assert_eq!(next_sample(&timer).await, 500);
        scan.progress();
        assert_eq!(next_sample(&timer).await, 500);
    }
}
