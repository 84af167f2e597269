//! The machine's clock, without jumps that do not last.
//!
//! A jump ahead is ignored until it has lasted for [`JUMP_BELIEVED_AFTER`]: following it expires data and sends
//! scheduled mail, which cannot be undone. A jump back is followed at once, as it may be the correction of a wrong
//! start. The first reading is believed, because a long downtime looks the same as a wrong clock.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::group::raft::WallClock;

/// Smallest step of a clock that counts as a jump. NTP's corrections are far smaller.
pub const CLOCK_JUMP_MIN: Duration = Duration::from_secs(300);

/// Time after which a jump is believed: long enough for NTP to find a bad source and step back (its stepout
/// threshold is 300 to 900 s, RFC 5905 §11.3).
pub const JUMP_BELIEVED_AFTER: Duration = Duration::from_secs(900);

/// 2026-01-01T00:00:00Z, before the first release. An earlier clock has lost its time.
pub const EARLIEST_PLAUSIBLE_MS: i64 = 1_767_225_600_000;

/// Uptime for which a clock that is behind the logs is taken for wrong. Later the logs are rewound to it.
const LOG_TRUSTED_FOR: Duration = Duration::from_secs(300);

/// Smallest believed jump that is reported, and the time for which it counts as unconfirmed: a day, in which an
/// operator sees the report, and queued mail gets dozens of attempts.
const UNCONFIRMED: Duration = Duration::from_secs(24 * 3600);

/// Time of a node, and the jumps of its clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockStatus {
    /// Time by the majority's clock, in milliseconds since 1970.
    pub now_ms: i64,
    /// Jump ahead of the machine's clock that is being ignored, or zero.
    pub ignored_jump: Duration,
    /// Jump ahead that was believed within the last day, at the start or since, or zero.
    pub unconfirmed_jump: Duration,
    /// Time since the unconfirmed jump.
    pub unconfirmed_for: Duration,
}

/// The machine's clock behind a [`JumpFilter`].
pub(super) struct MachineClock {
    source: WallClock,
    started: Instant,
    filter: Mutex<JumpFilter>,
}

impl MachineClock {
    /// Takes the first reading. `log_ms` is the latest time in the node's logs, or 0.
    pub(super) fn new(source: WallClock, log_ms: i64) -> MachineClock {
        MachineClock {
            filter: Mutex::new(JumpFilter::new(source(), log_ms)),
            source,
            started: Instant::now(),
        }
    }

    /// Time in milliseconds since 1970.
    pub(super) fn now_ms(&self) -> i64 {
        let mut filter = self.filter.lock();
        filter.read(self.started.elapsed(), (self.source)())
    }

    /// Status, given the difference to the majority's clock.
    pub(super) fn status(&self, correction_ms: i64) -> ClockStatus {
        let mut filter = self.filter.lock();
        filter.status(self.started.elapsed(), (self.source)(), correction_ms)
    }
}

/// Comparison of the wall clock with the uptime. A clock is described by its *origin*: its reading less the uptime,
/// which stays the same until it jumps.
struct JumpFilter {
    believed_origin_ms: i64,
    /// Uptime at which the clock first differed from the believed one.
    differs_since: Option<Duration>,
    /// Latest time in the logs at the start.
    log_ms: i64,
    /// Origin before the last believed jump ahead, and the uptime of that jump.
    before_jump: Option<(i64, Duration)>,
}

impl JumpFilter {
    fn new(wall_ms: i64, log_ms: i64) -> JumpFilter {
        JumpFilter {
            believed_origin_ms: wall_ms,
            differs_since: None,
            log_ms,
            before_jump: (log_ms > 0).then_some((log_ms, Duration::ZERO)),
        }
    }

    fn read(&mut self, uptime: Duration, wall_ms: i64) -> i64 {
        let origin_ms = wall_ms.saturating_sub(millis(uptime));
        let believed_ms = self.believed_origin_ms.saturating_add(millis(uptime));
        let jump_ms = wall_ms.saturating_sub(believed_ms);
        // A machine without a battery starts in the past, and NTP sets it right.
        let is_correction = jump_ms > 0 && believed_ms < self.floor_ms(uptime);
        if jump_ms.saturating_abs() > millis(CLOCK_JUMP_MIN) && !is_correction {
            let since = *self.differs_since.get_or_insert(uptime);
            if uptime.saturating_sub(since) < JUMP_BELIEVED_AFTER {
                return wall_ms.min(believed_ms);
            }
            tracing::warn!(
                jump_ms,
                "this machine's clock has jumped and stayed there; following it"
            );
            if jump_ms > 0 {
                let earlier = self.origin_before_jump(uptime).unwrap_or(i64::MAX);
                self.before_jump = Some((earlier.min(self.believed_origin_ms), uptime));
            }
        }
        self.believed_origin_ms = origin_ms;
        self.differs_since = None;
        wall_ms
    }

    /// Time before which a clock is taken for wrong.
    fn floor_ms(&self, uptime: Duration) -> i64 {
        let log_ms = self.log_ms.saturating_sub(millis(CLOCK_JUMP_MIN));
        match uptime < LOG_TRUSTED_FOR {
            true => log_ms.max(EARLIEST_PLAUSIBLE_MS),
            false => EARLIEST_PLAUSIBLE_MS,
        }
    }

    fn origin_before_jump(&self, uptime: Duration) -> Option<i64> {
        let (origin_ms, at) = self.before_jump?;
        (uptime.saturating_sub(at) < UNCONFIRMED).then_some(origin_ms)
    }

    fn status(&mut self, uptime: Duration, wall_ms: i64, correction_ms: i64) -> ClockStatus {
        let own_ms = self.read(uptime, wall_ms);
        let now_ms = own_ms.saturating_add(correction_ms);
        let now_origin_ms = now_ms.saturating_sub(millis(uptime));
        let jump = self
            .origin_before_jump(uptime)
            .map(|origin_ms| span(origin_ms, now_origin_ms));
        let jumped_at = self.before_jump.map_or(uptime, |(_, at)| at);
        ClockStatus {
            now_ms,
            ignored_jump: span(own_ms, wall_ms),
            unconfirmed_jump: jump.filter(|jump| *jump >= UNCONFIRMED).unwrap_or_default(),
            unconfirmed_for: uptime.saturating_sub(jumped_at),
        }
    }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Time from `from_ms` to `to_ms`; zero if that is earlier.
fn span(from_ms: i64, to_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(to_ms.saturating_sub(from_ms)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: i64 = 1_800_000_000_000;
    const DAY: Duration = Duration::from_secs(86_400);

    /// Days by which the node's time is ahead, the ignored jump and the unconfirmed one, with a clock that is
    /// `days` ahead after so many minutes.
    fn days_at(filter: &mut JumpFilter, minutes: u32, days: i64) -> (i64, u64, u64) {
        let uptime = Duration::from_secs(60) * minutes;
        let true_ms = START_MS + millis(uptime);
        let status = filter.status(uptime, true_ms + days * millis(DAY), 0);
        (
            (status.now_ms - true_ms) / millis(DAY),
            status.ignored_jump.as_secs() / DAY.as_secs(),
            status.unconfirmed_jump.as_secs() / DAY.as_secs(),
        )
    }

    #[test]
    fn short_jump_ahead_is_ignored() {
        let mut filter = JumpFilter::new(START_MS, START_MS);
        for first in [1, 100] {
            assert_eq!(days_at(&mut filter, first, 300), (0, 300, 0));
            assert_eq!(days_at(&mut filter, first + 14, 300), (0, 300, 0));
            assert_eq!(days_at(&mut filter, first + 16, 0), (0, 0, 0));
        }
    }

    #[test]
    fn lasting_jump_is_believed_and_unconfirmed_for_a_day() {
        let mut filter = JumpFilter::new(START_MS, 0);
        assert_eq!(days_at(&mut filter, 1, 2), (0, 2, 0));
        assert_eq!(days_at(&mut filter, 16, 2), (2, 0, 2));
        assert_eq!(days_at(&mut filter, 15 + 24 * 60, 2), (2, 0, 2));
        assert_eq!(days_at(&mut filter, 16 + 24 * 60, 2), (2, 0, 0));
    }

    #[test]
    fn jump_back_and_its_return_are_followed_at_once() {
        let mut filter = JumpFilter::new(START_MS, START_MS);
        assert_eq!(days_at(&mut filter, 1, -3), (-3, 0, 0));
        assert_eq!(days_at(&mut filter, 2, 0), (0, 0, 0));
    }

    #[test]
    fn start_after_a_gap_is_believed_and_unconfirmed() {
        let ahead_ms = 365 * millis(DAY);
        let mut filter = JumpFilter::new(START_MS + ahead_ms, START_MS);
        assert_eq!(days_at(&mut filter, 0, 365), (365, 0, 365));
        let outvoted = filter.status(Duration::ZERO, START_MS + ahead_ms, -ahead_ms);
        assert_eq!(outvoted.unconfirmed_jump, Duration::ZERO);
        assert_eq!(days_at(&mut filter, 1, 0), (0, 0, 0));
    }

    #[test]
    fn jump_after_a_rewind_is_no_correction() {
        let mut filter = JumpFilter::new(START_MS, START_MS + 300 * millis(DAY));
        assert_eq!(days_at(&mut filter, 10, 300), (0, 300, 0));
        assert_eq!(days_at(&mut filter, 25, 300), (300, 0, 300));
    }

    #[test]
    fn clock_that_started_in_the_past_is_corrected_at_once() {
        for (wall_ms, log_ms) in [(0, 0), (START_MS - millis(DAY), START_MS)] {
            let mut filter = JumpFilter::new(wall_ms, log_ms);
            assert_eq!(days_at(&mut filter, 1, 0), (0, 0, 0));
        }
    }
}
