//! Backups in a folder: what was written is read again, and mistakes are told.

use std::{fs, ops::ControlFlow, sync::mpsc, thread};

use crate::support::{DAY_MS, Site, State};
use mailrook_backup::{
    ArchivedEntry, BackupCatalog, BackupError, BackupReader, BackupTarget, BackupWriter, Claim,
    Generation, GroupPosition, Identity, RepositorySecrets, Retention, SkipCounts, SnapshotFacts,
    VerifyDepth,
};

#[test]
fn each_upload_is_reported_on_its_own_thread() {
    let site = Site::new();
    let writer = site.create();
    let (report, reports) = mpsc::channel();
    writer.after_each_upload(move || report.send(thread::current().id()).unwrap());
    let state = State::random(1, 50);
    site.back_up(&writer, &[(1, &state), (2, &state)], 1_000);
    let threads: Vec<_> = reports.try_iter().collect();
    let packs = fs::read_dir(site.folder().join("packs")).unwrap();
    assert_eq!(threads.len(), packs.count());
    assert!(!threads.is_empty() && !threads.contains(&thread::current().id()));
}

#[test]
fn a_state_comes_back_as_it_was() {
    let site = Site::new();
    let writer = site.create();
    let state = State::random(1, 5_000);
    let id = site.back_up(&writer, &[(0, &state), (7, &State::default())], 1_000);
    let reader = site.reader();
    let snapshots = reader.snapshots().unwrap();
    assert_eq!(snapshots.len(), 1);
    assert_eq!(snapshots[0].id, id);
    assert_eq!(State::read(&reader, &id, 0), state);
    assert_eq!(State::read(&reader, &id, 7), State::default());
    let error = reader.group(&id, 3).err().unwrap().to_string();
    assert!(error.contains("has no group 3"), "{error}");
    assert_eq!(reader.private_facts(&snapshots[0]).unwrap(), b"private");
}

#[test]
fn the_next_backup_stores_only_what_changed() {
    let site = Site::new();
    let writer = site.create();
    let mut state = State::random(2, 20_000);
    site.back_up(&writer, &[(1, &state)], 1_000);
    let first = site.stored_bytes();
    state.change(3, 20);
    // Another process knows nothing but what is stored.
    let id = site.back_up(&site.open().unwrap(), &[(1, &state)], 2_000);
    let more = site.stored_bytes() - first;
    assert!(more * 5 < first, "{more} bytes after {first}");
    assert_eq!(State::read(&site.reader(), &id, 1), state);
}

#[test]
fn the_log_recovers_any_point_in_time() {
    let site = Site::new();
    let writer = site.create();
    let entries: Vec<ArchivedEntry> = (1..=100)
        .map(|index| ArchivedEntry {
            index,
            term: 1,
            time_ms: index as i64 * 1000,
            command: vec![index as u8; 40].into(),
        })
        .collect();
    assert_eq!(writer.archived_to(4).unwrap(), None);
    // Written in parts, some of them twice.
    for part in [0..30, 20..60, 60..61, 61..100, 61..100] {
        writer.archive(4, &entries[part]).unwrap();
    }
    assert_eq!(writer.archived_to(4).unwrap().unwrap().index, 100);
    assert_eq!(site.open().unwrap().archived_to(4).unwrap().unwrap().index, 100);
    let read = |after: u64, until_ms: i64| {
        let position = GroupPosition { index: after, term: 1, time_ms: 0 };
        let mut read = Vec::new();
        site.reader()
            .entries(4, position, until_ms, &mut |entry| {
                read.push(entry);
                Ok(ControlFlow::Continue(()))
            })
            .map(|_| read)
    };
    assert_eq!(read(10, 70_500).unwrap(), entries[10..70]);
    assert_eq!(read(0, i64::MAX).unwrap(), entries);
    let archived_after = |index| writer.archived_after(4, 0, index).unwrap();
    assert_eq!([0, 45, 100].map(archived_after), [100; 3]);
    let gap = fs::read_dir(site.folder().join("logs/4")).unwrap();
    let mut gap = gap.map(|file| file.unwrap().path());
    let gap = gap.find(|path| path.to_str().unwrap().contains("61-0000")).unwrap();
    fs::remove_file(gap).unwrap();
    assert_eq!(read(0, 59_000).unwrap(), entries[..59]);
    assert_eq!([0, 60, 61].map(archived_after), [60, 60, 100]);
    match read(0, i64::MAX) {
        Err(BackupError::LogGap { first, last, .. }) => assert_eq!((first, last), (61, 61)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_mistake_is_told_with_its_remedy() {
    let site = Site::new();
    let told = |result: Result<BackupWriter, BackupError>, part: &str| {
        let error = result.err().unwrap().to_string();
        assert!(error.contains(part), "{error}");
    };
    told(site.open(), "mount it");
    let below: BackupTarget = site.folder().join("no/such").to_str().unwrap().parse().unwrap();
    let recipients = [site.identity.recipient()];
    told(
        BackupWriter::create(&below, &recipients, &site.secrets),
        "Mount the disk, or create the directory",
    );
    told(BackupWriter::create(&site.target, &[], &site.secrets), "mailrook backup key");
    fs::create_dir(site.folder()).unwrap();
    fs::write(site.folder().join("holiday.jpg"), "").unwrap();
    told(site.try_create(), "other files, such as holiday.jpg");
    fs::remove_file(site.folder().join("holiday.jpg")).unwrap();
    site.create();
    let other = RepositorySecrets::generate().unwrap();
    told(BackupWriter::create(&site.target, &recipients, &other), "another cluster");
    let error = BackupReader::open(&site.target, &Identity::generate().unwrap());
    let error = error.err().unwrap().to_string();
    assert!(error.contains(&site.identity.recipient().fingerprint()), "{error}");
}

#[test]
fn a_disk_that_vanishes_is_not_taken_for_an_empty_one() {
    let site = Site::new();
    let writer = site.create();
    let state = State::random(3, 100);
    fs::rename(site.folder(), site.folder().with_extension("elsewhere")).unwrap();
    fs::create_dir(site.folder()).unwrap();
    let entry = ArchivedEntry { index: 1, term: 1, time_ms: 1, command: Default::default() };
    for error in [
        writer.archive(1, &[entry]).unwrap_err(),
        site.try_back_up(&writer, &[(1, &state)], 1_000).unwrap_err(),
        site.open().err().unwrap(),
    ] {
        assert!(matches!(error, BackupError::NoRepository { .. }), "{error}");
    }
    assert_eq!(fs::read_dir(site.folder()).unwrap().count(), 0);
}

#[test]
fn damage_is_found_and_named() {
    let site = Site::new();
    let writer = site.create();
    let id = site.back_up(&writer, &[(1, &State::random(4, 3_000))], 1_000);
    let verify = |depth| writer.verify(depth, &|_, _| ()).unwrap();
    let verified = verify(VerifyDepth::Contents);
    assert_eq!(verified.problems, [""; 0]);
    assert!(verified.bytes > 100_000 && verified.snapshots == 1);
    let pack = fs::read_dir(site.folder().join("packs")).unwrap().next().unwrap().unwrap().path();
    let whole = fs::read(&pack).unwrap();
    let mut changed = whole.clone();
    changed[whole.len() / 2] ^= 1;
    fs::write(&pack, &changed).unwrap();
    assert_eq!(verify(VerifyDepth::Lists).problems.len(), 0);
    let problems = verify(VerifyDepth::Contents).problems;
    assert!(problems[0].contains("digest"), "{problems:?}");
    fs::write(&pack, &whole[..whole.len() / 2]).unwrap();
    let problems = verify(VerifyDepth::Lists).problems;
    assert!(problems[0].contains("length"), "{problems:?}");
    fs::remove_file(&pack).unwrap();
    let problems = verify(VerifyDepth::Lists).problems;
    assert!(problems[0].contains("missing"), "{problems:?}");
    let snapshot = site.folder().join(format!("snapshots/{id}"));
    let mut forged = fs::read(&snapshot).unwrap();
    forged[3] ^= 1;
    fs::write(&snapshot, forged).unwrap();
    let problems = verify(VerifyDepth::Lists).problems;
    assert!(problems[0].contains("signature"), "{problems:?}");
}

#[test]
fn what_is_kept_outlives_all_that_is_pruned() {
    let site = Site::new();
    let writer = site.create();
    let mut states = Vec::new();
    for day in 0..6 {
        let state = State::random(day as u64, 1_000);
        let id = site.back_up(&writer, &[(1, &state)], day * DAY_MS);
        states.push((id, state));
    }
    let keep = Retention { all_days: 1, daily: 0, weekly: 0, monthly: 0 };
    let before = site.stored_bytes();
    // The log of a group that no snapshot has: it was removed long ago.
    let entry =
        |time_ms: i64| ArchivedEntry { index: 1, term: 1, time_ms, command: vec![1].into() };
    writer.archive(8, &[entry(DAY_MS)]).unwrap();
    writer.archive(9, &[entry(5 * DAY_MS)]).unwrap();
    site.age_files(8 * DAY_MS);
    let planned = writer.plan_prune(&keep, 5 * DAY_MS).unwrap();
    assert_eq!(writer.snapshots().unwrap().len(), 6);
    let pruned = writer.prune(&keep, 5 * DAY_MS).unwrap();
    assert_eq!(planned, pruned);
    let reopened = site.open().unwrap();
    assert!(reopened.archived_to(8).unwrap().is_none());
    assert!(reopened.archived_to(9).unwrap().is_some());
    assert_eq!((pruned.snapshots, pruned.kept), (4, 2));
    assert!(pruned.bytes_to_come > 0);
    // A day later, unless a backup has come to need them.
    site.age_files(DAY_MS);
    let again = site.back_up(&site.open().unwrap(), &[(1, &states[5].1)], 6 * DAY_MS);
    let pruned = writer.prune(&keep, 5 * DAY_MS).unwrap();
    assert!(pruned.bytes > 0 && site.stored_bytes() < before, "{pruned:?}");
    assert_eq!(writer.verify(VerifyDepth::Contents, &|_, _| ()).unwrap().problems, [""; 0]);
    let reader = site.reader();
    assert_eq!(State::read(&reader, &again, 1), states[5].1);
    for (id, state) in &states[4..] {
        assert_eq!(State::read(&reader, id, 1), *state);
    }
    assert!(reader.group(&states[0].0, 1).is_err());
}

#[test]
fn an_old_backup_keeps_the_log_up_to_its_own_time() {
    let site = Site::new();
    let writer = site.create();
    let entry = |index: u64| ArchivedEntry {
        index,
        term: 1,
        time_ms: index as i64,
        command: vec![1; 50].into(),
    };
    let state = State::random(6, 50);
    let day = DAY_MS as u64;
    for at in 1..=6 {
        let index = at * day;
        let begun = GroupPosition { index, term: 1, time_ms: index as i64 };
        let mut group = writer.begin_group(1, begun).unwrap();
        state.write(&mut group).unwrap();
        let group = group.finish().unwrap();
        // The log goes on while the snapshot is written, and until the next one.
        for part in 0..4 {
            let entries: Vec<ArchivedEntry> =
                (1..=10).map(|next| entry(index + part * 10 + next)).collect();
            writer.archive(1, &entries).unwrap();
        }
        let facts = SnapshotFacts { time_ms: index as i64 + 15, ..SnapshotFacts::default() };
        writer.commit(vec![group], facts, &[]).unwrap();
    }
    let keep = Retention { all_days: 1, daily: 4, weekly: 0, monthly: 0 };
    let pruned = writer.prune(&keep, 6 * DAY_MS + 50).unwrap();
    assert_eq!(pruned.snapshots, 2);
    let reader = site.reader();
    let snapshots = reader.snapshots().unwrap();
    for (at, snapshot) in snapshots.iter().enumerate() {
        let position = reader.group(&snapshot.id, 1).unwrap().position();
        let mut last = 0;
        let mut visit = |entry: ArchivedEntry| {
            last = entry.index;
            Ok(ControlFlow::Continue(()))
        };
        reader.entries(1, position, snapshot.time_ms, &mut visit).unwrap();
        assert_eq!(last, position.index + 15, "backup {at}");
    }
    // Of the two older ones, the files behind their time have gone. The newest lack the time between them.
    let files = fs::read_dir(site.folder().join("logs/1")).unwrap().count();
    assert_eq!(files, 2 + 2 + 4 + 4);
    let verified = writer.verify(VerifyDepth::Contents, &|_, _| ()).unwrap();
    assert_eq!(verified.problems, [""; 0], "nothing is damaged");
    assert_eq!(verified.gaps.len(), 1, "{:?}", verified.gaps);
}

#[test]
fn diverged_repository_is_reported_until_the_mark_is_cleared() {
    let site = Site::new();
    let (writer, state) = (site.create(), State::random(1, 50));
    let id = site.back_up(&writer, &[(1, &state)], 1_000);
    let catalog = BackupCatalog::open(&site.target).unwrap();
    catalog.check_not_diverged().unwrap();
    for refused in [Err(writer.mark_diverged()), catalog.check_not_diverged()] {
        assert!(matches!(refused, Err(BackupError::Diverged { .. })));
    }
    assert_eq!(writer.claim().unwrap(), None);
    let claim = Claim { detected_ms: 1, archived_ms: Some((2, 3)) };
    writer.record_claim(claim).unwrap();
    drop(writer.mark_diverged());
    // A clone's mark must not lock out the original.
    let original = site.open().unwrap();
    assert_eq!(original.claim().unwrap(), Some(claim));
    original.clear_diverged().unwrap();
    catalog.check_not_diverged().unwrap();
    assert_eq!(State::read(&site.reader(), &id, 1), state);
}

#[test]
fn damaged_generation_counts_as_absent() {
    let site = Site::new();
    let writer = site.create();
    assert_eq!(writer.generation().unwrap(), None);
    let generation = Generation { timeline: 1, number: 7 };
    writer.record_generation(generation).unwrap();
    assert_eq!(writer.generation().unwrap(), Some(generation));
    fs::write(site.folder().join("removed/generation"), [0xff; 80]).unwrap();
    assert_eq!(writer.generation().unwrap(), None);
}

#[test]
fn rollback_records_keep_their_encoding() {
    let claim = Claim { detected_ms: 1, archived_ms: Some((2, 3)) };
    assert_eq!(claim.encode(), [0, 2, 1, 4, 6]);
    let counts = SkipCounts { reserved: 2, current: 1 };
    assert_eq!(counts.encode(), [0, 2, 1]);
}
