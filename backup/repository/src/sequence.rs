//! Creation order of snapshots, which differs from their date order if a clock was wrong.
//!
//! A snapshot's `previous` is the snapshot with the latest date at commit time. So after a snapshot
//! dated in the future, all new snapshots refer to the future-dated one until its date has passed.

use std::collections::HashMap;

use crate::{SnapshotId, SnapshotSummary};

/// Sorts snapshots in creation order.
pub(crate) fn sort(snapshots: &mut [SnapshotSummary]) {
    let dates: HashMap<SnapshotId, i64> =
        (snapshots.iter()).map(|snapshot| (snapshot.id.clone(), snapshot.time_ms)).collect();
    snapshots.sort_by_key(|snapshot| {
        let previous_ms = snapshot.previous.as_ref().and_then(|id| dates.get(id));
        match previous_ms {
            Some(previous_ms) if *previous_ms > snapshot.time_ms => {
                (*previous_ms, Some(snapshot.time_ms))
            }
            _ => (snapshot.time_ms, None),
        }
    });
}

/// Returns the snapshot dated `time_ms` and all snapshots created after it.
pub(crate) fn since(snapshots: &[SnapshotSummary], time_ms: i64) -> &[SnapshotSummary] {
    let last = snapshots.iter().rposition(|one| one.time_ms <= time_ms);
    let first = last.map_or(0, |at| at + usize::from(snapshots[at].time_ms < time_ms));
    &snapshots[first..]
}

/// First snapshot created after the one dated `time_ms`, which may no longer exist.
pub(crate) fn after(snapshots: &[SnapshotSummary], time_ms: i64) -> Option<&SnapshotSummary> {
    match snapshots.iter().rposition(|one| one.time_ms == time_ms) {
        Some(at) => snapshots.get(at + 1),
        None => since(snapshots, time_ms).first(),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, ops::ControlFlow};

    use crate::{
        ArchivedEntry, BackupError, BackupWriter, GroupPosition, Retention, SnapshotFacts,
        SnapshotId, VerifyDepth,
        support::{DAY_MS, Site, State},
    };

    /// Archives entries of group 1 with these dates, one to a file.
    fn archive(writer: &BackupWriter, first: u64, days: &[i64]) {
        for (index, day) in (first..).zip(days) {
            let entry =
                ArchivedEntry { index, term: 1, time_ms: day * DAY_MS, command: vec![1].into() };
            writer.archive(1, &[entry]).unwrap();
        }
    }

    fn back_up(writer: &BackupWriter, index: u64, day: i64) -> SnapshotId {
        let time_ms = day * DAY_MS;
        let position = GroupPosition { index, term: 1, time_ms };
        let mut group = writer.begin_group(1, position).unwrap();
        State::random(1, 10).write(&mut group).unwrap();
        let facts = SnapshotFacts { time_ms, ..SnapshotFacts::default() };
        writer.commit(vec![group.finish().unwrap()], facts, &[]).unwrap()
    }

    fn problems(writer: &BackupWriter) -> Vec<String> {
        let verified = writer.verify(VerifyDepth::Contents, &|_, _| {});
        verified.unwrap().problems
    }

    #[test]
    fn snapshot_dated_ahead_holds_up_neither_checks_nor_pruning() {
        let site = Site::new();
        let writer = site.create();
        let mut ids = Vec::new();
        for (index, day) in (1..).zip([1, 300, 2, 3, 4, 5]) {
            archive(&writer, index, &[day]);
            ids.push(back_up(&writer, index, day));
        }
        assert_eq!(writer.health().unwrap().snapshots, ids);
        assert_eq!(site.reader().complete_until_ms().unwrap(), 5 * DAY_MS);

        let keep = Retention { all_days: 1, daily: 0, weekly: 0, monthly: 0 };
        writer.prune(&keep, 5 * DAY_MS).unwrap();
        writer.record_all_archived(5 * DAY_MS, [(1, 6)].into()).unwrap();
        let kept = [1, 4, 5].map(|at| ids[at].clone());
        assert_eq!(writer.health().unwrap().snapshots, kept);
        // The first entry after the misdated snapshot, and the one after the window's first.
        let files = fs::read_dir(site.folder().join("logs/1")).unwrap();
        assert_eq!(files.count(), 2);
        assert_eq!(problems(&writer), [""; 0]);
    }

    #[test]
    fn next_snapshot_replaces_damage_that_was_found_under_a_wrong_clock() {
        let site = Site::new();
        let writer = site.create();
        let lost = back_up(&writer, 1, 1);
        back_up(&writer, 1, 300);
        fs::remove_file(site.folder().join(lost.file())).unwrap();
        assert_eq!(problems(&writer).len(), 1);
        assert_eq!(writer.health().unwrap().problems.len(), 1);

        back_up(&writer, 1, 2);
        assert_eq!(writer.health().unwrap().problems, [""; 0]);
        assert_eq!(writer.damage_since(2 * DAY_MS).unwrap(), [""; 0]);
        assert_eq!(problems(&writer), [""; 0]);
    }

    #[test]
    fn moment_behind_misdated_entries_is_refused() {
        let site = Site::new();
        let writer = site.create();
        back_up(&writer, 1, 1);
        archive(&writer, 2, &[2, 300, 4, 5, 6]);
        back_up(&writer, 5, 5);
        let last_index = |until_ms: i64| {
            let reader = site.reader();
            let position = reader.snapshot_before(until_ms).unwrap().groups[0].position;
            let read =
                reader.entries(1, position, until_ms, &mut |_| Ok(ControlFlow::Continue(())));
            assert_eq!(reader.check_recoverable(until_ms).is_ok(), read.is_ok());
            read.map(|last| last.index)
        };
        assert_eq!(last_index(2 * DAY_MS).unwrap(), 2);
        let refused = last_index(4 * DAY_MS);
        assert!(matches!(refused, Err(BackupError::MisdatedLog { group: 1 })), "{refused:?}");
        assert_eq!(last_index(5 * DAY_MS).unwrap(), 5);
        assert_eq!(last_index(i64::MAX).unwrap(), 6);
    }
}
