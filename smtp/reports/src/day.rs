//! Days in UTC, the period of reports (RFC 8460 §4.1).

use std::time::Duration;

use mailrook_types::Timestamp;

const SECONDS: i64 = 86_400;

/// Day in UTC, as the number of days since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct UtcDay(pub(crate) u32);

impl UtcDay {
    /// Day of a timestamp.
    pub(crate) fn from_timestamp(at: Timestamp) -> UtcDay {
        UtcDay(u32::try_from(at.as_secs().div_euclid(SECONDS)).unwrap_or(0))
    }

    /// First second of the day, as a Unix time.
    pub(crate) fn start(self) -> u64 {
        u64::from(self.0) * SECONDS.unsigned_abs()
    }

    /// Last second of the day, as a Unix time.
    pub(crate) fn last_second(self) -> u64 {
        self.start() + SECONDS.unsigned_abs() - 1
    }

    /// Returns the time that is the given duration after the end of this day.
    pub(crate) fn end_plus(self, more: Duration) -> Timestamp {
        let start = i64::try_from(self.start()).unwrap_or(i64::MAX);
        Timestamp::from_secs(start.saturating_add(SECONDS)).saturating_add(more)
    }

    /// The `days` days before this one, the oldest first.
    pub(crate) fn preceding_days(self, days: u32) -> impl Iterator<Item = UtcDay> {
        (self.0.saturating_sub(days)..self.0).map(UtcDay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_begin_and_end() {
        let day = UtcDay::from_timestamp(Timestamp::from_secs(1_704_067_199));
        assert_eq!(day, UtcDay(19_722));
        assert_eq!((day.start(), day.last_second()), (1_703_980_800, 1_704_067_199));
        assert_eq!(day.end_plus(Duration::from_secs(1)), Timestamp::from_secs(1_704_067_201));
        assert_eq!(day.preceding_days(2).collect::<Vec<_>>(), [UtcDay(19_720), UtcDay(19_721)]);
    }
}
