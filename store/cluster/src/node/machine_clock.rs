//! The system clock, with transient jumps filtered out.
//!
//! A forward jump is ignored until it has persisted for [`JUMP_BELIEVED_AFTER`], because following
//! it expires data and sends scheduled mail, neither of which can be undone. A backward jump is
//! followed immediately, as it may correct a clock that was wrong at startup. The first reading is
//! trusted, because a long downtime is indistinguishable from a wrong clock.

use std::time::Duration;

use mailrook_types::millis;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::group::raft::WallClock;

/// Smallest clock step that is treated as a jump. NTP corrections are far smaller.
pub const CLOCK_JUMP_MIN: Duration = Duration::from_secs(300);

/// Time after which a jump is accepted: long enough for NTP to detect a bad source and step back
/// (its stepout threshold is 300 to 900 s, RFC 5905 §11.3).
pub const JUMP_BELIEVED_AFTER: Duration = Duration::from_secs(900);

/// 2026-01-01T00:00:00Z, before the first release. A clock that shows an earlier time has been
/// reset.
pub const EARLIEST_PLAUSIBLE_MS: i64 = 1_767_225_600_000;

/// Period after startup during which a system clock that is behind the log time is assumed to be
/// wrong. After that, the log time is rewound to the clock.
const LOG_TRUSTED_FOR: Duration = Duration::from_secs(300);

/// An accepted clock jump of at least this size is reported as unconfirmed, for this same length of
/// time. One day lets an operator see the report, and gives queued mail dozens of delivery
/// attempts.
const UNCONFIRMED: Duration = Duration::from_secs(24 * 3600);

/// A node's current time, and any jumps in its clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockStatus {
    /// Current time according to the majority of nodes, in Unix milliseconds.
    pub now_ms: i64,
    /// Forward jump of the local clock that is currently being ignored, or zero.
    pub ignored_jump: Duration,
    /// Lead over the slowest clock that the site has used within the last day, or zero if that is under a
    /// day. Data may look older than it is by so much. The logs' time at startup counts as a clock.
    pub unconfirmed_jump: Duration,
    /// Time since such a clock was last used.
    pub unconfirmed_for: Duration,
}

/// The system clock, filtered by a [`JumpFilter`].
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

    /// Returns the current time in Unix milliseconds.
    pub(super) fn now_ms(&self) -> i64 {
        let mut filter = self.filter.lock();
        filter.read(self.started.elapsed(), (self.source)())
    }

    /// Notes that the site uses a clock with this offset from the local one.
    pub(super) fn note_offset(&self, offset_ms: i64) {
        let (mut filter, uptime) = (self.filter.lock(), self.started.elapsed());
        let own_ms = filter.read(uptime, (self.source)());
        filter.note_use(uptime, own_ms.saturating_add(offset_ms));
    }

    /// Returns the clock status, given the offset to the clock of the majority of nodes.
    pub(super) fn status(&self, correction_ms: i64) -> ClockStatus {
        let mut filter = self.filter.lock();
        filter.status(self.started.elapsed(), (self.source)(), correction_ms)
    }
}

/// Detects jumps by comparing the wall clock with the uptime. A clock is characterized by its
/// *origin*, its reading minus the uptime, which is constant unless the clock jumps.
struct JumpFilter {
    believed_origin_ms: i64,
    /// Uptime at which the system clock first diverged from the accepted time.
    differs_since: Option<Duration>,
    /// Latest log time at startup.
    log_ms: i64,
    /// Origins of the clocks that the site has used within [`UNCONFIRMED`], each with the uptime of its
    /// last use. Both ascend, because a slower clock makes the earlier ones irrelevant.
    used: Vec<(i64, Duration)>,
}

impl JumpFilter {
    fn new(wall_ms: i64, log_ms: i64) -> JumpFilter {
        JumpFilter {
            believed_origin_ms: wall_ms,
            differs_since: None,
            log_ms,
            used: Vec::from_iter((log_ms > 0).then_some((log_ms, Duration::ZERO))),
        }
    }

    fn read(&mut self, uptime: Duration, wall_ms: i64) -> i64 {
        let origin_ms = wall_ms.saturating_sub(millis(uptime));
        let believed_ms = self.believed_origin_ms.saturating_add(millis(uptime));
        let jump_ms = wall_ms.saturating_sub(believed_ms);
        // A machine without an RTC battery boots with a time in the past, which NTP then corrects.
        let is_correction = jump_ms > 0 && believed_ms < self.floor_ms(uptime);
        if jump_ms.saturating_abs() > millis(CLOCK_JUMP_MIN) && !is_correction {
            let since = *self.differs_since.get_or_insert(uptime);
            if uptime.saturating_sub(since) < JUMP_BELIEVED_AFTER {
                return wall_ms.min(believed_ms);
            }
            tracing::warn!(
                jump_ms,
                "the system clock jumped and was not corrected; accepting the new time"
            );
            self.note_use(uptime, believed_ms);
        }
        self.believed_origin_ms = origin_ms;
        self.differs_since = None;
        wall_ms
    }

    /// Returns the earliest plausible time. An earlier clock is assumed to be wrong.
    fn floor_ms(&self, uptime: Duration) -> i64 {
        let log_ms = self.log_ms.saturating_sub(millis(CLOCK_JUMP_MIN));
        match uptime < LOG_TRUSTED_FOR {
            true => log_ms.max(EARLIEST_PLAUSIBLE_MS),
            false => EARLIEST_PLAUSIBLE_MS,
        }
    }

    fn note_use(&mut self, uptime: Duration, time_ms: i64) {
        let origin_ms = time_ms.saturating_sub(millis(uptime));
        self.used.retain(|(earlier_ms, at)| {
            span(*earlier_ms, origin_ms) > CLOCK_JUMP_MIN
                && uptime.saturating_sub(*at) < UNCONFIRMED
        });
        self.used.push((origin_ms, uptime));
    }

    fn status(&mut self, uptime: Duration, wall_ms: i64, correction_ms: i64) -> ClockStatus {
        let own_ms = self.read(uptime, wall_ms);
        let now_ms = own_ms.saturating_add(correction_ms);
        self.note_use(uptime, now_ms);
        let lead = |origin_ms: i64| span(origin_ms.saturating_add(millis(uptime)), now_ms);
        let slow = &self.used[..self.used.partition_point(|of| lead(of.0) >= UNCONFIRMED)];
        ClockStatus {
            now_ms,
            ignored_jump: span(own_ms, wall_ms),
            unconfirmed_jump: slow.first().map(|of| lead(of.0)).unwrap_or_default(),
            unconfirmed_for: slow.last().map(|of| uptime.saturating_sub(of.1)).unwrap_or_default(),
        }
    }
}

/// Returns the time from `from_ms` to `to_ms`, or zero if it would be negative.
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
        assert_eq!(days_at(&mut filter, 2, 0), (0, 0, 3));
        assert_eq!(days_at(&mut filter, 24 * 60, 0), (0, 0, 3));
        assert_eq!(days_at(&mut filter, 1 + 24 * 60, 0), (0, 0, 0));
    }

    #[test]
    fn each_slow_clock_counts_until_a_day_after_its_last_use() {
        let mut filter = JumpFilter::new(START_MS, START_MS);
        // The hour, the days by which a peer is behind, and the resulting lead.
        for (hour, behind, lead) in [(0, 3, 3), (20, 3, 3), (43, 2, 3), (44, 0, 2), (67, 0, 0)] {
            let uptime = DAY / 24 * hour;
            filter.note_use(uptime, START_MS + millis(uptime) - behind * millis(DAY));
            assert_eq!(days_at(&mut filter, 60 * hour, 0), (0, 0, lead), "hour {hour}");
        }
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
