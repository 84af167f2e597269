//! Timestamps, as stored in the Raft log.

use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Date, ProcessLocal};

/// Point in time: milliseconds since 1970-01-01T00:00:00Z, without leap seconds.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
)]
pub struct Timestamp(pub i64);

/// Cluster time at [`process_start`]. If set, [`Timestamp::now`] counts from it instead of using
/// the system clock. Process-wide, like the clock itself.
static CLUSTER_TIME_AT_START_MS: ProcessLocal<AtomicI64> =
    ProcessLocal::new(|| NO_CLUSTER_TIME.into());

const NO_CLUSTER_TIME: i64 = i64::MIN;

/// Size of a recent forward clock jump that may be an error.
static UNCONFIRMED_JUMP_MS: ProcessLocal<AtomicI64> = ProcessLocal::new(AtomicI64::default);

/// Origin of monotonic time, unaffected by changes to the system clock.
fn process_start() -> Instant {
    static BEGUN: ProcessLocal<Instant> = ProcessLocal::new(Instant::now);
    *BEGUN
}

/// Whole milliseconds of a duration, at most `i64::MAX`.
pub fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

fn uptime_ms() -> i64 {
    millis(process_start().elapsed())
}

impl Timestamp {
    /// Returns the cluster time if it was [set](Timestamp::set_cluster_time), otherwise the system
    /// time. State machines never call this; they take the time from the command.
    pub fn now() -> Timestamp {
        let known_ms = CLUSTER_TIME_AT_START_MS.load(Ordering::Relaxed);
        if known_ms != NO_CLUSTER_TIME {
            return Timestamp(known_ms.saturating_add(uptime_ms()));
        }
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        Timestamp(millis(since_epoch))
    }

    /// Sets the cluster time; `None` reverts to the system clock. Nodes take the time from their
    /// peers, because a wrong or stepped local clock would bounce mail days early and expire
    /// entries of the cluster-wide tables immediately.
    pub fn set_cluster_time(now: Option<Timestamp>) {
        let known_ms = now.map_or(NO_CLUSTER_TIME, |now| now.0.saturating_sub(uptime_ms()));
        CLUSTER_TIME_AT_START_MS.store(known_ms, Ordering::Relaxed);
    }

    /// Returns the size of a recent forward jump of [`Timestamp::now`], or zero. A long downtime is
    /// indistinguishable from a wrong clock, so irreversible decisions, such as bouncing old mail
    /// and pruning backups, subtract it from any age.
    pub fn unconfirmed_jump() -> Duration {
        Timestamp(UNCONFIRMED_JUMP_MS.load(Ordering::Relaxed)).since_epoch()
    }

    /// Sets [`Timestamp::unconfirmed_jump`] for the process.
    pub fn set_unconfirmed_jump(jump: Duration) {
        UNCONFIRMED_JUMP_MS.store(millis(jump), Ordering::Relaxed);
    }

    /// Whole seconds since the epoch, rounded down.
    pub const fn as_secs(self) -> i64 {
        self.0.div_euclid(1000)
    }

    /// Time of the given second since the epoch.
    pub const fn from_secs(seconds: i64) -> Timestamp {
        Timestamp(seconds.saturating_mul(1000))
    }

    /// Adds a duration, saturating at the maximum.
    #[must_use]
    pub fn saturating_add(self, duration: Duration) -> Timestamp {
        Timestamp(self.0.saturating_add(millis(duration)))
    }

    /// Time elapsed since `earlier`; zero if `earlier` is not before this time.
    pub fn saturating_since(self, earlier: Timestamp) -> Duration {
        Duration::from_millis(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// Returns the absolute difference between two times. Used as an age, it also expires a
    /// timestamp that a wrong clock placed far in the future.
    pub fn distance(self, other: Timestamp) -> Duration {
        Duration::from_millis(self.0.abs_diff(other.0))
    }

    /// Time since the epoch; zero before it.
    pub fn since_epoch(self) -> Duration {
        self.saturating_since(Timestamp(0))
    }

    /// Splits into the UTC date and the hour, minute and second.
    fn to_date_and_clock(self) -> (Date, [i64; 3]) {
        let (days, second) = (self.as_secs().div_euclid(86_400), self.as_secs().rem_euclid(86_400));
        let date = Date::from_days_since_epoch(days);
        (date, [second / 3600, second / 60 % 60, second % 60])
    }

    /// Formats for a `Date` field (RFC 5322 §3.3), in UTC.
    pub fn rfc5322_date(self) -> String {
        const DAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
        let (date, [hour, minute, second]) = self.to_date_and_clock();
        let weekday = DAYS[date.days_since_epoch().rem_euclid(7) as usize];
        let (day, month, year) = (date.day(), date.month_name(), date.year());
        format!("{weekday}, {day} {month} {year} {hour:02}:{minute:02}:{second:02} +0000")
    }

    /// Formats as RFC 3339 in UTC, to the second: `2026-01-31T23:59:59Z`.
    pub fn rfc3339(self) -> String {
        let (date, [hour, minute, second]) = self.to_date_and_clock();
        let (day, month, year) = (date.day(), date.month(), date.year());
        format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_knows_better_says_what_time_it_is() {
        let machine = Timestamp::now();
        let days = Duration::from_secs(6 * 86_400);
        Timestamp::set_cluster_time(Some(machine.saturating_add(days)));
        let now = Timestamp::now();
        Timestamp::set_cluster_time(None);
        let ahead = now.saturating_since(machine);
        assert!(ahead >= days && ahead < days + Duration::from_secs(60));
        assert!(Timestamp::now() < now);
    }

    #[test]
    fn distance_counts_both_ways() {
        let (early, late) = (Timestamp(-2), Timestamp(5));
        assert_eq!([early.distance(late), late.distance(early)], [Duration::from_millis(7); 2]);
    }

    #[test]
    fn dates_are_right() {
        for (seconds, in_mail, elsewhere) in [
            (0, "Thu, 1 Jan 1970 00:00:00 +0000", "1970-01-01T00:00:00Z"),
            (951_782_399, "Mon, 28 Feb 2000 23:59:59 +0000", "2000-02-28T23:59:59Z"),
            (951_782_400, "Tue, 29 Feb 2000 00:00:00 +0000", "2000-02-29T00:00:00Z"),
            (951_868_800, "Wed, 1 Mar 2000 00:00:00 +0000", "2000-03-01T00:00:00Z"),
            (1_000_000_000, "Sun, 9 Sep 2001 01:46:40 +0000", "2001-09-09T01:46:40Z"),
            (1_704_067_199, "Sun, 31 Dec 2023 23:59:59 +0000", "2023-12-31T23:59:59Z"),
            (1_795_364_625, "Sun, 22 Nov 2026 16:23:45 +0000", "2026-11-22T16:23:45Z"),
            (4_107_542_400, "Mon, 1 Mar 2100 00:00:00 +0000", "2100-03-01T00:00:00Z"),
        ] {
            let time = Timestamp::from_secs(seconds);
            assert_eq!((&*time.rfc5322_date(), &*time.rfc3339()), (in_mail, elsewhere));
        }
    }
}
