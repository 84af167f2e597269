//! Recovery points: the times that can be restored, from a snapshot up to the first missing log
//! entry.

use std::fmt;

use chrono::{DateTime, SecondsFormat};

use crate::{BackupError, GroupPosition, SnapshotSummary, archive::GroupLog};

/// Gap in a group's archived Raft log, following a position that can still be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MissingEntries {
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// Latest time that can still be restored despite the gap.
    pub(crate) whole_until_ms: i64,
}

/// Nearest recovery points before and after a time that cannot be restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NearestRecoveryPoints {
    /// Latest recovery point before the requested time, in Unix milliseconds.
    pub before_ms: Option<i64>,
    /// Earliest recovery point after the requested time, in Unix milliseconds.
    pub after_ms: Option<i64>,
}

impl fmt::Display for NearestRecoveryPoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let times = [self.before_ms, self.after_ms].into_iter().flatten();
        let times: Vec<String> = times.map(argument).collect();
        match times.is_empty() {
            true => f.write_str("No other point in time can be restored"),
            false => write!(
                f,
                "The nearest points in time that can be restored are {}",
                times.join(" and ")
            ),
        }
    }
}

/// Formats the `--at` argument for a point in time.
pub(crate) fn argument(time_ms: i64) -> String {
    format!("--at {}", exact_time(time_ms))
}

/// Formats Unix milliseconds as an exact value for `--at`.
pub fn exact_time(time_ms: i64) -> String {
    let time = DateTime::from_timestamp_millis(time_ms).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

/// Finds the entries missing after `position` in a group's log, if later files or snapshots show
/// that there are any.
pub(crate) fn missing_after(
    group: u32,
    log: &GroupLog,
    position: GroupPosition,
    snapshots: &[SnapshotSummary],
) -> Option<MissingEntries> {
    let positions = || {
        let position_of = |snapshot: &SnapshotSummary| {
            (position_in(snapshot, group), snapshot.recovery_point_ms())
        };
        snapshots.iter().map(position_of)
    };
    let later = positions()
        .filter(|(of, _)| of.timeline() <= log.timeline_max)
        .filter(|(of, _)| of.index > position.index && of.term >= position.term)
        .map(|(of, _)| of.index);
    let last = later
        .chain(log.first_after_gap(position).map(|first| first - 1))
        .chain(log.expected_last.filter(|last| *last > position.index))
        .min()?;
    // A snapshot covers the log up to its own time, even if the group was idle and no entry has
    // that time.
    let reached = positions()
        .filter(|(of, _)| of.index <= position.index && of.term <= position.term)
        .map(|(_, time_ms)| time_ms);
    Some(MissingEntries {
        first: position.index + 1,
        last,
        // The next entry may have the same timestamp.
        whole_until_ms: reached.chain([position.time_ms - 1]).max()?,
    })
}

/// Fails if entries with timestamps up to `until_ms` follow `stop`, the position at which an entry
/// with a later timestamp ended the replay. This means that a clock ran ahead, and the state at
/// `stop` is older than the requested time.
pub(crate) fn check_none_later(
    group: u32,
    log: &GroupLog,
    stop: GroupPosition,
    snapshots: &[SnapshotSummary],
    until_ms: i64,
) -> Result<(), BackupError> {
    let moments = snapshots.iter().map(SnapshotSummary::recovery_point_ms);
    let base_ms = moments.filter(|ms| *ms <= until_ms).max();
    let parts = log.parts(stop, i64::MAX);
    let mut ends = parts.iter().map(|part| part.file.last.time_ms);
    // A time before the snapshot's is itself wrong: that clock was behind.
    match ends.find(|end_ms| *end_ms <= until_ms) {
        Some(end_ms) if Some(end_ms) >= base_ms => Err(BackupError::MisdatedLog { group }),
        _ => Ok(()),
    }
}

/// Position of a group in a snapshot, or the start of its log if the group was created later.
pub(crate) fn position_in(snapshot: &SnapshotSummary, group: u32) -> GroupPosition {
    let found = snapshot.groups.iter().find(|found| found.group == group);
    found.map_or(GroupPosition::default(), |found| found.position)
}

/// Finds the times nearest to `wanted_ms` to which all groups in `logs` can be restored.
pub(crate) fn nearest(
    snapshots: &[SnapshotSummary],
    logs: &[(u32, GroupLog)],
    wanted_ms: i64,
) -> NearestRecoveryPoints {
    let ranges = snapshots.iter().map(|snapshot| {
        let ends = logs.iter().map(|(group, log)| {
            let end = log.end(position_in(snapshot, *group));
            let missing = missing_after(*group, log, end, snapshots);
            missing.map_or(i64::MAX, |missing| missing.whole_until_ms)
        });
        (snapshot.recovery_point_ms(), ends.min().unwrap_or(i64::MAX))
    });
    let ranges: Vec<(i64, i64)> = ranges.filter(|(begin, end)| begin <= end).collect();
    let before = ranges.iter().filter(|(begin, _)| *begin <= wanted_ms);
    let after = ranges.iter().filter(|(begin, _)| *begin > wanted_ms);
    // Prefer a whole second, which is easier to type.
    NearestRecoveryPoints {
        before_ms: before.max().map(|(begin, end)| {
            let second = end.div_euclid(1000) * 1000;
            if second < *begin { *end } else { second }
        }),
        after_ms: after.min().map(|(begin, end)| {
            let second = begin.saturating_add(999).div_euclid(1000) * 1000;
            if second > *end { *begin } else { second }
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ArchivedEntry, BackupError,
        support::{DAY_MS, Site, State},
    };

    #[test]
    fn recovery_points_are_shown_as_arguments() {
        let times = |before_ms, after_ms| {
            let times = NearestRecoveryPoints { before_ms, after_ms };
            times.to_string()
        };
        assert!(times(Some(DAY_MS), None).ends_with("are --at 1970-01-02T00:00:00Z"));
        let both = times(Some(1), Some(DAY_MS));
        assert!(
            both.ends_with("--at 1970-01-01T00:00:00.001Z and --at 1970-01-02T00:00:00Z"),
            "{both}"
        );
        assert!(times(None, None).starts_with("No other"));
    }

    #[test]
    fn snapshot_dated_ahead_is_not_taken_for_the_newest() {
        let site = Site::new();
        let writer = site.create();
        let state = State::random(1, 10);
        for day in [1, 300, 2, 3] {
            site.back_up(&writer, &[(1, &state)], day * DAY_MS);
        }
        let day_of = |until_ms| site.reader().snapshot_before(until_ms).unwrap().time_ms / DAY_MS;
        assert_eq!([day_of(i64::MAX), day_of(2 * DAY_MS)], [3, 2]);
    }

    /// Two snapshots, and entries each minute up to an hour after the first one.
    #[test]
    fn an_unarchived_time_is_refused_with_the_nearest_recovery_points() {
        const MINUTE_MS: i64 = 60_000;
        let site = Site::new();
        let writer = site.create();
        let state = State::random(1, 10);
        // A group's position has the snapshot's time as its index.
        site.back_up(&writer, &[(1, &state)], DAY_MS);
        let entry = |number: i64| ArchivedEntry {
            index: (DAY_MS + number) as u64,
            term: 1,
            time_ms: DAY_MS + number * MINUTE_MS,
            command: vec![1].into(),
        };
        let entries: Vec<ArchivedEntry> = (1..=60).map(entry).collect();
        writer.archive(1, &entries).unwrap();
        let read = |until_ms: i64| {
            let reader = site.reader();
            let snapshot = reader.snapshot_before(until_ms).unwrap();
            let position = snapshot.groups[0].position;
            let mut count = 0;
            let read = reader.entries(1, position, until_ms, &mut |_| {
                count += 1;
                Ok(std::ops::ControlFlow::Continue(()))
            });
            assert_eq!(reader.check_recoverable(until_ms).is_ok(), read.is_ok());
            read.map(|_| count)
        };
        assert_eq!(site.reader().complete_until_ms().unwrap(), DAY_MS);
        writer.record_all_archived(DAY_MS + MINUTE_MS, [].into()).unwrap();
        assert_eq!(site.reader().complete_until_ms().unwrap(), DAY_MS + MINUTE_MS);
        // Nothing tells that anything is missing.
        assert_eq!(read(DAY_MS + 100 * MINUTE_MS).unwrap(), 60);
        site.back_up(&writer, &[(1, &state)], 2 * DAY_MS);
        assert_eq!(read(DAY_MS).unwrap(), 0);
        assert_eq!(read(DAY_MS + 59 * MINUTE_MS + 1).unwrap(), 59);
        assert_eq!(read(2 * DAY_MS).unwrap(), 0);
        let error = read(DAY_MS + 100 * MINUTE_MS).unwrap_err();
        let BackupError::LogGap { nearest, .. } = &error else {
            panic!("{error}");
        };
        let before = DAY_MS + 60 * MINUTE_MS - 1000;
        assert_eq!(nearest.before_ms, Some(before));
        assert_eq!(nearest.after_ms, Some(2 * DAY_MS));
        assert_eq!(read(before).unwrap(), 59);
        assert!(error.to_string().contains("--at 1970-01-03T00:00:00Z"), "{error}");

        // A later file tells it, too, and one that reaches over the moment is none that fits.
        let late: Vec<ArchivedEntry> = (70..=80).map(entry).collect();
        writer.archive(1, &late).unwrap();
        assert!(read(DAY_MS + 75 * MINUTE_MS).is_err());
    }
}
