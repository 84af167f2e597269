//! Retention of backups.

use std::collections::HashSet;

use chrono::{DateTime, Datelike, NaiveDate};

use crate::{SnapshotId, SnapshotSummary};

const DAY_MS: i64 = 24 * 3600 * 1000;

/// Retention policy: all recent snapshots with the log between them, plus selected older snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Days for which all snapshots and the log are kept, for point-in-time recovery.
    pub all_days: u32,
    /// Number of daily snapshots to keep: the last snapshot of each day that has any.
    pub daily: u32,
    /// Number of weekly snapshots to keep: the last snapshot of each week that has any.
    pub weekly: u32,
    /// Number of monthly snapshots to keep: the last snapshot of each month that has any.
    pub monthly: u32,
}

impl Default for Retention {
    fn default() -> Retention {
        Retention { all_days: 14, daily: 30, weekly: 12, monthly: 12 }
    }
}

/// Result of applying a retention policy.
pub(crate) struct Kept {
    /// All retained snapshots.
    pub(crate) snapshots: HashSet<SnapshotId>,
    /// Snapshot at which point-in-time recovery starts. The log after it is retained.
    pub(crate) log_from: Option<SnapshotId>,
}

impl Retention {
    /// Last time at which point-in-time recovery is sure to reach `time_ms`.
    pub(crate) fn expiry_ms(&self, time_ms: i64) -> i64 {
        time_ms.saturating_add(i64::from(self.all_days) * DAY_MS)
    }

    /// Selects the `snapshots` to retain by date. The most recently created one is always retained.
    pub(crate) fn choose(&self, snapshots: &[SnapshotSummary], now_ms: i64) -> Kept {
        let newest = snapshots.last().map(|newest| newest.id.clone());
        let mut by_date = snapshots.to_vec();
        by_date.sort_by_key(|snapshot| snapshot.time_ms);
        let snapshots = by_date.as_slice();
        let window = now_ms.saturating_sub(i64::from(self.all_days) * DAY_MS);
        // Restoring to the start of the window needs the last snapshot before the window.
        let first = snapshots.iter().rposition(|snapshot| snapshot.time_ms <= window).unwrap_or(0);
        let mut kept: HashSet<SnapshotId> = snapshots[first.min(snapshots.len())..]
            .iter()
            .map(|snapshot| snapshot.id.clone())
            .chain(newest)
            .collect();
        let by_day = |date: NaiveDate| (date.year(), date.ordinal());
        let by_week = |date: NaiveDate| (date.iso_week().year(), date.iso_week().week());
        let by_month = |date: NaiveDate| (date.year(), date.month());
        keep_last_of_each(snapshots, self.daily, by_day, &mut kept);
        keep_last_of_each(snapshots, self.weekly, by_week, &mut kept);
        keep_last_of_each(snapshots, self.monthly, by_month, &mut kept);
        Kept { snapshots: kept, log_from: snapshots.get(first).map(|snapshot| snapshot.id.clone()) }
    }
}

/// Retains the last snapshot of each period (day, week or month), for the newest `periods` periods.
fn keep_last_of_each(
    snapshots: &[SnapshotSummary],
    periods: u32,
    period: impl Fn(NaiveDate) -> (i32, u32),
    kept: &mut HashSet<SnapshotId>,
) {
    let mut left = periods;
    let mut last = None;
    for snapshot in snapshots.iter().rev() {
        let time = DateTime::from_timestamp_millis(snapshot.time_ms).unwrap_or_default();
        let this = Some(period(time.date_naive()));
        if this != last {
            if left == 0 {
                return;
            }
            left -= 1;
            last = this;
            kept.insert(snapshot.id.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::SnapshotFile;

    const HOUR_MS: i64 = 3600 * 1000;
    /// 2026-12-24, 12:00.
    const NOON_MS: i64 = 1_798_113_600_000;

    /// A snapshot every six hours for `days`, the last at noon.
    fn snapshots(days: i64) -> Vec<SnapshotSummary> {
        (0..=days * 4)
            .rev()
            .map(|back| {
                let file = SnapshotFile {
                    time_ms: NOON_MS - back * 6 * HOUR_MS,
                    program: String::new(),
                    previous: None,
                    groups: Vec::new(),
                    uses: [0; 32],
                    private: Vec::new(),
                };
                let (id, file) = file.to_file();
                SnapshotFile::read(&id, &file).unwrap()
            })
            .collect()
    }

    fn kept_days(retention: Retention, days: i64) -> Vec<i64> {
        let snapshots = snapshots(days);
        let kept = retention.choose(&snapshots, NOON_MS);
        let mut ages: Vec<i64> = snapshots
            .iter()
            .filter(|snapshot| kept.snapshots.contains(&snapshot.id))
            .map(|snapshot| (NOON_MS - snapshot.time_ms) / HOUR_MS)
            .collect();
        ages.reverse();
        ages
    }

    const NONE: Retention = Retention { all_days: 0, daily: 0, weekly: 0, monthly: 0 };

    #[test]
    fn all_of_the_last_days_stay_with_the_one_before() {
        let retention = Retention { all_days: 1, ..NONE };
        assert_eq!(kept_days(retention, 10), [0, 6, 12, 18, 24]);
        // One minute later, the moments before the second need the first.
        let snapshots = snapshots(10);
        let kept = retention.choose(&snapshots, NOON_MS + 60_000);
        assert_eq!(kept.snapshots.len(), 5);
        assert_eq!(kept.log_from, Some(snapshots[snapshots.len() - 5].id.clone()));
    }

    #[test]
    fn the_last_of_each_period_stays() {
        let daily = Retention { daily: 3, ..NONE };
        assert_eq!(kept_days(daily, 10), [0, 18, 42]);
        // The week begins on Monday: 2026-12-20 was a Sunday.
        let weekly = Retention { weekly: 2, ..NONE };
        assert_eq!(kept_days(weekly, 10), [0, 90]);
        let monthly = Retention { monthly: 3, ..NONE };
        assert_eq!(kept_days(monthly, 60), [0, 24 * 24 - 6, 54 * 24 - 6]);
    }

    #[test]
    fn the_newest_stays_whatever_its_age() {
        let snapshots = snapshots(1);
        let kept = NONE.choose(&snapshots, NOON_MS + 1000 * DAY_MS);
        assert_eq!(kept.snapshots.len(), 1);
        assert!(kept.snapshots.contains(&snapshots.last().unwrap().id));
        assert!(NONE.choose(&[], NOON_MS).snapshots.is_empty());
    }
}
