//! Years of backups, pruned after each as a server does it by default.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::{collections::BTreeMap, env, fs, iter, path::Path};

use crate::support::{DAY_MS, Site, State};
use mailrook_backup::{
    ArchivedEntry, BackupWriter, GroupPosition, Retention, SnapshotFacts, SnapshotId, VerifyDepth,
};

/// Long enough for the first of twelve months to go.
const DAYS: i64 = 400;
/// Day from which a short run backs up daily: before the twelve weeks that are kept at the end.
const DAILY_FROM: i64 = 310;
/// Days between the earlier backups of a short run, which still leave several in each month.
const EARLY_STEP_DAYS: i64 = 10;
/// Log entries of a day.
const ENTRIES: i64 = 4;

/// Makes the backup of a day, and archives the log of the next `log_days`.
fn back_up(writer: &BackupWriter, state: &State, day: i64, log_days: i64) -> SnapshotId {
    let position = GroupPosition { index: (day * ENTRIES) as u64, term: 1, time_ms: day * DAY_MS };
    let mut group = writer.begin_group(1, position).unwrap();
    state.write(&mut group).unwrap();
    let group = group.finish().unwrap();
    let facts = SnapshotFacts { time_ms: position.time_ms, ..SnapshotFacts::default() };
    let id = writer.commit(vec![group], facts, &[]).unwrap();
    let entry = |number: i64| ArchivedEntry {
        index: position.index + number as u64,
        term: 1,
        time_ms: position.time_ms + number * (DAY_MS / ENTRIES),
        command: vec![number as u8; 30].into(),
    };
    let count = log_days * ENTRIES;
    for half in [1..=count / 2, count / 2 + 1..=count] {
        let entries: Vec<ArchivedEntry> = half.map(entry).collect();
        writer.archive(1, &entries).unwrap();
    }
    id
}

#[test]
fn old_backups_thin_out_and_the_rest_comes_back() {
    let site = Site::new();
    site.create();
    let keep = Retention::default();
    let mut state = State::random(1, 50);
    let mut states: BTreeMap<SnapshotId, (i64, State)> = BTreeMap::new();
    let (mut freed, mut half_time) = (0, 0);
    let is_long = env::var_os("MAILROOK_LONG").is_some();
    let step_after = |day: i64| match is_long || day >= DAILY_FROM {
        true => 1,
        false => EARLY_STEP_DAYS,
    };
    let days = iter::successors(Some(step_after(0)), |&day| Some(day + step_after(day)));
    for day in days.take_while(|&day| day <= DAYS) {
        site.age_files(step_after(day - 1) * DAY_MS);
        state.change(1_000 + day as u64, 2);
        // The server was started again.
        let writer = site.open().unwrap();
        let id = back_up(&writer, &state, day, step_after(day));
        states.insert(id, (day, state.clone()));
        freed += writer.prune(&keep, day * DAY_MS).unwrap().bytes;
        if day == DAYS / 2 {
            half_time = site.stored_bytes();
        }
    }
    let writer = site.open().unwrap();
    let verified = writer.verify(VerifyDepth::Contents, &|_, _| ()).unwrap();
    assert_eq!(verified.problems, [""; 0]);

    let reader = site.reader();
    let mut ages = Vec::new();
    for snapshot in reader.snapshots().unwrap() {
        let (day, state) = &states[&snapshot.id];
        let read = State::read(&reader, &snapshot.id, 1);
        assert!(read == *state, "the backup of day {day}");
        ages.push(DAYS - day);
    }
    ages.reverse();
    let stored = site.stored_bytes();
    println!("{ages:?}: {half_time} bytes after half the time, {stored} at the end, {freed} freed");
    let between = |from, to| ages.iter().filter(|age| (from..to).contains(*age)).count();
    // Thirty days, twelve weeks and twelve months, each of which begins at its own time.
    assert_eq!(between(0, 30), 30, "{ages:?}");
    assert!((7..=10).contains(&between(30, 84)), "{ages:?}");
    assert!((8..=10).contains(&between(84, 366)), "{ages:?}");
    assert_eq!(between(366, DAYS), 0, "{ages:?}");

    // Any moment of two weeks can be restored, and of an older day only that of its backup.
    let evening = |age: i64| (DAYS - age) * DAY_MS + DAY_MS * 5 / 6;
    for age in 1..=14 {
        reader.check_recoverable(evening(age)).unwrap();
    }
    assert!(reader.check_recoverable(evening(20)).is_err());
    reader.check_recoverable((DAYS - 20) * DAY_MS).unwrap();
}

fn count_files(folder: &Path) -> usize {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| if path.is_dir() { count_files(&path) } else { 1 }).sum()
}

#[test]
#[ignore = "needs --long"]
fn ten_years_of_backups_leave_no_more_files_than_two() {
    const STEP_DAYS: i64 = 20;
    const FOLDERS: [&str; 7] =
        ["packs", "indexes", "index-copies", "uses", "snapshots", "logs", "removed"];
    let site = Site::new();
    site.create();
    // The most files that each folder had in the first two years, and in the others.
    let (mut early, mut late) = ([0; FOLDERS.len()], [0; FOLDERS.len()]);
    for day in (STEP_DAYS..3_653).step_by(STEP_DAYS as usize) {
        site.age_files(STEP_DAYS * DAY_MS);
        let writer = site.open().unwrap();
        // All mail is replaced, so that its amount stays the same.
        back_up(&writer, &State::random(day as u64, 5), day, 1);
        writer.prune(&Retention::default(), day * DAY_MS).unwrap();
        let most = if day <= 730 { &mut early } else { &mut late };
        for (most, folder) in most.iter_mut().zip(FOLDERS) {
            *most = count_files(&site.folder().join(folder)).max(*most);
        }
    }
    // The lengths of months shift what is kept by a snapshot or two.
    let is_level = early.iter().zip(late).all(|(early, late)| late <= early + 2);
    assert!(is_level, "{FOLDERS:?}: first {early:?}, then {late:?}");
}
