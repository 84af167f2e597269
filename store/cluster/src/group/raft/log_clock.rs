//! Clock that the leader uses to timestamp log entries.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use mailrook_types::millis;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::CLOCK_JUMP_MIN;

/// Source of the local wall-clock time, in Unix milliseconds.
pub(crate) type WallClock = Arc<dyn Fn() -> i64 + Send + Sync>;

/// Offset between the clock of the majority of nodes and the local clock, in milliseconds; usually
/// 0.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClockCorrection(Arc<AtomicI64>);

impl ClockCorrection {
    /// Returns the current offset.
    pub(crate) fn get(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Sets the offset for subsequent entries.
    pub(crate) fn set(&self, ms: i64) {
        let before = self.0.swap(ms, Ordering::Relaxed);
        if ms == before {
            return;
        }
        if ms == 0 {
            tracing::info!("the local clock agrees with the other nodes again");
        } else {
            tracing::warn!(
                ms,
                "the local clock differs from the other nodes; using the cluster's time"
            );
        }
    }
}

/// Slew rate: when the clock is slightly ahead, log time runs one eighth faster to catch up, so
/// that leases do not expire early.
const CATCH_UP_DIVISOR: u32 = 8;

/// Delay before timestamps follow a forward jump. Transient jumps of the local clock are already
/// filtered out; this delay only gives the offset to the other nodes' clocks time to be updated.
const FOLLOW_JUMP_AFTER: Duration = Duration::from_secs(30);

/// Clock that follows the majority of nodes, and smooths small steps: it pauses instead of going
/// backwards, and slews forward gradually.
///
/// A large backward jump is followed immediately, so that a bad reading does not persist. Log time
/// still does not decrease: see
/// [`StateMachine::log_time_at`](mailrook_kv::StateMachine::log_time_at).
pub(super) struct LogClock {
    wall_clock: WallClock,
    correction: ClockCorrection,
    stamps: Mutex<StampState>,
}

struct StampState {
    /// Upper bound on the Unix time as of a given instant; `None` before the first entry.
    bound: Option<(Instant, Duration)>,
    /// Instant at which the clock jumped ahead of the bound.
    jumped_at: Option<Instant>,
    last_ms: i64,
}

impl LogClock {
    /// Creates a clock that continues from `last_ms`, the latest timestamp in the log.
    pub(super) fn new(
        wall_clock: WallClock,
        last_ms: i64,
        correction: ClockCorrection,
    ) -> LogClock {
        let stamps = StampState { bound: None, jumped_at: None, last_ms };
        LogClock { wall_clock, correction, stamps: Mutex::new(stamps) }
    }

    /// Returns the timestamp for a proposal, in Unix milliseconds.
    pub(super) fn stamp(&self) -> i64 {
        let correction_ms = self.correction.get();
        let wall_ms = (self.wall_clock)().saturating_add(correction_ms);
        let mut stamps = self.stamps.lock();
        stamps.next(Instant::now(), wall_ms)
    }
}

impl StampState {
    fn next(&mut self, now: Instant, wall_ms: i64) -> i64 {
        let wall = Duration::from_millis(u64::try_from(wall_ms).unwrap_or(0));
        let mut bound = match self.bound {
            None => wall,
            Some((at, bound)) => {
                let elapsed = now.saturating_duration_since(at);
                let bound = bound.saturating_add(elapsed);
                bound.saturating_add(wall.saturating_sub(bound).min(elapsed / CATCH_UP_DIVISOR))
            }
        };
        if wall.saturating_sub(bound) <= CLOCK_JUMP_MIN {
            self.jumped_at = None;
        } else if now.saturating_duration_since(*self.jumped_at.get_or_insert(now))
            >= FOLLOW_JUMP_AFTER
        {
            (bound, self.jumped_at) = (wall, None);
        }
        self.bound = Some((now, bound));
        let last = Duration::from_millis(u64::try_from(self.last_ms).unwrap_or(0));
        if last.saturating_sub(wall) > CLOCK_JUMP_MIN {
            self.last_ms = wall_ms;
        }
        let bound_ms = millis(bound);
        self.last_ms = wall_ms.min(bound_ms).max(self.last_ms);
        self.last_ms
    }
}

/// Returns the local wall-clock time, in Unix milliseconds.
pub(crate) fn wall_clock_ms() -> i64 {
    // A time before 1970 is certainly wrong, so the latest timestamp in the log applies instead.
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    millis(since)
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use tokio::time::Instant;

    use super::{ClockCorrection, LogClock, StampState, wall_clock_ms};

    fn stamps(last_ms: i64) -> StampState {
        StampState { bound: None, jumped_at: None, last_ms }
    }

    #[test]
    fn clock_jump_does_not_move_stamps() {
        let (mut stamps, begun) = (stamps(0), Instant::now());
        assert_eq!(stamps.next(begun, 1_000_000), 1_000_000);
        assert_eq!(stamps.next(begun, 900_000), 1_000_000, "not back");
        let later = begun + Duration::from_secs(8);
        let forward = stamps.next(later, 9_000_000);
        assert_eq!(forward, 1_009_000, "hardly ahead of the monotonic clock");
        assert_eq!(stamps.next(later, 1_008_000), forward);
    }

    #[test]
    fn lasting_jump_is_followed() {
        let (mut stamps, begun) = (stamps(0), Instant::now());
        let mut at = |seconds, wall_ms| stamps.next(begun + Duration::from_secs(seconds), wall_ms);
        assert_eq!(at(0, 1_000_000), 1_000_000);
        assert_eq!(at(8, 9_008_000), 1_009_000);
        assert_eq!(at(38, 9_038_000), 9_038_000);
    }

    #[test]
    fn wrong_first_stamp_is_corrected() {
        let (mut stamps, begun) = (stamps(0), Instant::now());
        let minute_ms = 60_000;
        // The clock was a minute behind, and was corrected.
        let first = stamps.next(begun, minute_ms);
        let wall_ms = |passed: Duration| first + minute_ms + passed.as_millis() as i64;
        // The result does not depend on the number of calls.
        let mut last = first;
        for micros in 0..=2_000_000 {
            let passed = Duration::from_micros(micros);
            last = stamps.next(begun + passed, wall_ms(passed));
        }
        // Two milliseconds less for rounding.
        assert!((first + 2_248..=first + 2_250).contains(&last), "{last}");
        let passed = Duration::from_secs(9 * 60);
        assert_eq!(stamps.next(begun + passed, wall_ms(passed)), wall_ms(passed));
    }

    #[test]
    fn reading_of_a_wrong_clock_is_not_kept() {
        let mut stamps = stamps(5_000_000);
        assert_eq!(stamps.next(Instant::now(), 4_900_000), 5_000_000);
        assert_eq!(stamps.next(Instant::now(), 1_000_000), 1_000_000);
    }

    #[test]
    fn clock_correction_applies() {
        let correction = ClockCorrection::default();
        let clock = LogClock::new(Arc::new(wall_clock_ms), 0, correction.clone());
        let day_ms = 86_400_000;
        correction.set(-day_ms);
        let stamp = clock.stamp();
        let wall = wall_clock_ms();
        assert!((wall - day_ms - 10_000..=wall - day_ms).contains(&stamp));
    }
}
