//! Files of a repository are removed, truncated and changed. Verification notices, the rest can be read, and the next backup
//! repairs. A failure prints the seed that repeats it.

use std::{
    fs,
    ops::{ControlFlow, RangeInclusive},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use mailrook_kv::KeySpace;

use crate::{
    ArchivedEntry, BackupError, BackupReader, BackupWriter, GroupPosition, Identity, Retention,
    SnapshotFacts, SnapshotId, Verified, VerifyDepth,
    archive::LogEnd,
    damage::DamageMarks,
    inventory::Inventory,
    removal,
    support::{DAY_MS, Numbers, Site, State},
};

const GROUPS: [u32; 3] = [0, 1, 2];
const KEEP_NEWEST: Retention = Retention { all_days: 0, daily: 0, weekly: 0, monthly: 0 };

/// Two snapshots of three groups, at entries 100 and 110, and their logs up to entry 120.
struct Archive {
    site: Site,
    states: [State; 3],
    newest: SnapshotId,
}

impl Archive {
    fn new(numbers: &mut Numbers) -> Archive {
        let site = Site::new();
        let writer = site.create();
        let mut states = GROUPS.map(|_| State::random(numbers.next(), 30));
        back_up(&site, &states, 100);
        archive(&writer, 101..=105);
        archive(&writer, 106..=110);
        for state in &mut states {
            state.change(numbers.next(), 3);
        }
        let newest = back_up(&site, &states, 110);
        archive(&writer, 111..=115);
        archive(&writer, 116..=120);
        Archive { site, states, newest }
    }
}

fn back_up(site: &Site, states: &[State; 3], time_ms: i64) -> SnapshotId {
    let groups: Vec<(u32, &State)> = GROUPS.into_iter().zip(states).collect();
    site.back_up(&site.open().unwrap(), &groups, time_ms)
}

fn entries(indexes: RangeInclusive<u64>) -> Vec<ArchivedEntry> {
    let entry = |index| ArchivedEntry {
        index,
        term: 1,
        time_ms: index as i64,
        command: vec![1; 20].into(),
    };
    indexes.map(entry).collect()
}

fn archive(writer: &BackupWriter, indexes: RangeInclusive<u64>) {
    for group in GROUPS {
        writer.archive(group, &entries(indexes.clone())).unwrap();
    }
    let last = *indexes.end();
    let ends = GROUPS.map(|group| (group, last));
    writer.record_all_archived(last as i64, ends.into()).unwrap();
}

/// Verifies as the command does: a writer would repair the file `format` as it opens.
fn verify(site: &Site) -> Verified {
    let catalog = crate::BackupCatalog::open(&site.target).unwrap();
    catalog.verify(VerifyDepth::Contents, &|_, _| ()).unwrap()
}

/// Last entry of a group's log after entry `after`.
fn read_log(reader: &BackupReader, group: u32, after: u64) -> Result<u64, BackupError> {
    let position = GroupPosition { index: after, term: 1, time_ms: after as i64 };
    let end = reader.entries(group, position, i64::MAX, &mut |_| Ok(ControlFlow::Continue(())));
    Ok(end?.index)
}

/// Files below a folder, sorted.
fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let below = |path: PathBuf| {
        if path.is_dir() { files(&path) } else { vec![path] }
    };
    let mut files: Vec<PathBuf> = paths.flat_map(below).collect();
    files.sort();
    files
}

fn flip(path: &Path, at: u64) {
    let mut content = fs::read(path).unwrap();
    let bit = (at % (content.len() as u64 * 8)) as usize;
    content[bit / 8] ^= 1 << (bit % 8);
    fs::write(path, content).unwrap();
}

#[test]
#[ignore = "needs --system"]
fn random_damage_is_found_and_repaired() {
    let seeds = match std::env::var("MAILROOK_SEED") {
        Ok(seed) => vec![seed.parse().expect("a number")],
        Err(_) if std::env::var_os("MAILROOK_LONG").is_some() => (0..1000).collect(),
        // Each kind of file with each kind of damage.
        Err(_) => (0..30).collect(),
    };
    for seed in seeds {
        println!("MAILROOK_SEED={seed}");
        damage_one_file(seed);
    }
}

fn damage_one_file(seed: u64) {
    const KINDS: [&str; 10] = [
        "packs",
        "indexes",
        "snapshots",
        "uses",
        "logs",
        "format",
        "format-copy",
        "latest",
        "log-begin",
        "log-end",
    ];
    let mut numbers = Numbers(seed);
    let Archive { site, states, newest } = Archive::new(&mut numbers);
    // It removes nothing, and writes `log-begin`.
    let pruned = site.open().unwrap().prune(&Retention::default(), 120);
    assert_eq!(pruned.unwrap().kept, 2);
    assert_eq!(verify(&site).problems, [""; 0]);
    let kind = KINDS[seed as usize % KINDS.len()];
    let mut path = site.folder().join(kind);
    if path.is_dir() {
        let mut files = files(&path);
        // The loss of this hint is no damage.
        files.retain(|file| !file.to_string_lossy().ends_with("-by-group"));
        path = files.swap_remove(numbers.below(files.len() as u64) as usize);
    }
    match seed as usize / KINDS.len() % 3 {
        0 => fs::remove_file(&path).unwrap(),
        1 => {
            let content = fs::read(&path).unwrap();
            fs::write(&path, &content[..numbers.below(content.len() as u64) as usize]).unwrap();
        }
        _ => flip(&path, numbers.next()),
    }

    // It fails until a backup has been made, however often it is asked.
    for _ in 0..2 {
        let verified = verify(&site);
        assert_eq!(verified.problems.len(), 1, "{path:?}: {verified:?}");
        assert_eq!(verified.unrecorded, None);
    }
    if !path.ends_with(newest.to_string()) {
        let reader = site.reader();
        let is_lost = |group: &u32| match (
            State::try_read(&reader, &newest, *group),
            read_log(&reader, *group, 110),
        ) {
            (Ok(state), Ok(last)) => {
                assert!(state == states[*group as usize] && last == 120, "{path:?}: silent loss");
                false
            }
            _ => true,
        };
        let lost = GROUPS.into_iter().filter(is_lost).count();
        let is_present_damaged = verify(&site).damaged_time_ms == Some(i64::MAX);
        assert!(lost <= usize::from(is_present_damaged), "{path:?}: {lost} groups");
    }
    assert_ne!(site.open().unwrap().health().unwrap().problems, [""; 0]);

    let repaired = back_up(&site, &states, 120);
    let writer = site.open().unwrap();
    assert_eq!(verify(&site).problems, [""; 0], "{path:?}");
    assert_eq!(writer.health().unwrap().problems, [""; 0], "{path:?}");
    writer.prune(&KEEP_NEWEST, DAY_MS).unwrap();
    archive(&writer, 121..=121);
    let verified = verify(&site);
    assert_eq!([verified.problems, verified.losses].concat(), [""; 0], "{path:?}");
    let reader = site.reader();
    for (group, state) in GROUPS.into_iter().zip(&states) {
        assert!(State::read(&reader, &repaired, group) == *state, "{path:?}");
        assert_eq!(read_log(&reader, group, 120).unwrap(), 121);
    }
}

const KEEP_DAILY: Retention = Retention { daily: 3, ..KEEP_NEWEST };

/// Snapshots of five days, of which a prune has kept the last three.
fn pruned_site() -> (Site, Vec<SnapshotId>) {
    let site = Site::new();
    site.create();
    let ids = (1..=5).map(|day| back_up_day(&site, day)).collect();
    site.open().unwrap().prune(&KEEP_DAILY, 5 * DAY_MS).unwrap();
    assert_eq!(verify(&site).problems, [""; 0]);
    (site, ids)
}

fn back_up_day(site: &Site, day: i64) -> SnapshotId {
    let state = State::random(day as u64, 5);
    site.back_up(&site.open().unwrap(), &[(1, &state)], day * DAY_MS)
}

#[test]
fn a_lost_daily_snapshot_blocks_prunes_until_it_is_known() {
    let (site, ids) = pruned_site();
    let prune = || site.open().unwrap().prune(&KEEP_DAILY, 7 * DAY_MS);
    fs::remove_file(site.folder().join(ids[2].file())).unwrap();
    // A backup alone does not make up for it.
    back_up_day(&site, 6);
    assert!(matches!(prune(), Err(BackupError::PruneBlocked { .. })));
    let problems = verify(&site).problems;
    assert!(problems.len() == 1 && problems[0].contains(&ids[2].file()));
    assert!(prune().is_err());

    back_up_day(&site, 7);
    let verified = verify(&site);
    assert_eq!((verified.problems.len(), verified.losses.len()), (0, 1));
    prune().unwrap();
    // Tombstones stay for as long as the list has their snapshots.
    site.age_files(2 * DAY_MS);
    prune().unwrap();
    let verified = verify(&site);
    assert_eq!([verified.problems, verified.losses].concat(), [""; 0]);
    back_up_day(&site, 8);
    prune().unwrap();
    let removed = files(&site.folder().join("removed"));
    let is_tombstone = |file: &&PathBuf| file.to_str().unwrap().contains("pruned.");
    assert_eq!(removed.iter().filter(is_tombstone).count(), 1);
}

#[test]
fn a_prune_of_an_older_release_is_no_loss() {
    let (site, ids) = pruned_site();
    fs::write(site.folder().join("removed/clock"), "").unwrap();
    fs::remove_file(site.folder().join(ids[2].file())).unwrap();
    assert_eq!(verify(&site).problems, [""; 0]);
    site.age_files(DAY_MS);
    back_up_day(&site, 6);
    assert_eq!(verify(&site).problems, [""; 0]);
    fs::remove_file(site.folder().join(ids[3].file())).unwrap();
    assert_eq!(verify(&site).problems.len(), 1);
}

#[test]
fn a_repository_of_an_older_release_lacks_nothing() {
    let (site, _) = pruned_site();
    for name in ["latest", "format-copy"] {
        fs::remove_file(site.folder().join(name)).unwrap();
    }
    assert_eq!(verify(&site).problems, [""; 0]);
    site.open().unwrap();
    assert_eq!(verify(&site).problems, [""; 0]);
}

#[test]
fn gaps_are_problems_if_the_end_of_the_log_is_lost_too() {
    let Archive { site, .. } = Archive::new(&mut Numbers(1));
    fs::remove_dir_all(site.folder().join("logs")).unwrap();
    fs::remove_file(site.folder().join("log-end")).unwrap();
    let verified = verify(&site);
    assert_eq!(verified.problems.len(), 1 + GROUPS.len(), "{verified:?}");
    assert_eq!(verified.gaps, [""; 0]);
}

#[cfg(target_os = "linux")]
#[test]
fn a_snapshot_that_cannot_be_read_is_not_removed() {
    let (site, ids) = pruned_site();
    let path = site.folder().join(ids[3].file());
    fs::remove_file(&path).unwrap();
    // Reading this process's unmapped first page gives EIO.
    std::os::unix::fs::symlink("/proc/self/mem", &path).unwrap();
    assert_eq!(verify(&site).problems.len(), 1);
    back_up_day(&site, 6);
    let pruned = site.open().unwrap().prune(&KEEP_DAILY, 6 * DAY_MS);
    assert!(matches!(pruned, Err(BackupError::PruneBlocked { .. })));
    // The administrator gives it up.
    fs::remove_file(&path).unwrap();
    site.open().unwrap().prune(&KEEP_DAILY, 6 * DAY_MS).unwrap();
}

#[test]
fn lost_packs_are_stored_again_without_a_verification() {
    let Archive { site, states, .. } = Archive::new(&mut Numbers(1));
    let packs = files(&site.folder().join("packs"));
    for pack in &packs[1..] {
        fs::remove_file(pack).unwrap();
    }
    fs::write(&packs[0], "short").unwrap();
    assert_ne!(site.open().unwrap().health().unwrap().problems, [""; 0]);
    let id = back_up(&site, &states, 120);
    for (group, state) in GROUPS.into_iter().zip(&states) {
        assert!(State::read(&site.reader(), &id, group) == *state);
    }
}

#[test]
fn an_older_backup_is_read_from_the_repaired_copies() {
    let site = Site::new();
    let state = State::random(1, 50);
    let first = site.back_up(&site.create(), &[(1, &state)], 1);
    flip(&files(&site.folder().join("packs"))[0], 8 * 5_000);
    assert!(State::try_read(&site.reader(), &first, 1).is_err());
    assert_eq!(verify(&site).problems.len(), 1);
    site.back_up(&site.open().unwrap(), &[(1, &state)], 40 * DAY_MS);
    assert_eq!(verify(&site).losses.len(), 1);

    // The retention alone would keep the first and the last, and drop the copies.
    let writer = site.open().unwrap();
    site.back_up(&writer, &[(1, &State::random(2, 50))], 41 * DAY_MS);
    let keep = Retention { monthly: 2, ..KEEP_NEWEST };
    for _ in 0..2 {
        site.age_files(8 * DAY_MS);
        writer.prune(&keep, 42 * DAY_MS).unwrap();
    }
    assert!(State::read(&site.reader(), &first, 1) == state);
}

#[test]
fn records_that_are_stored_twice_outlive_any_one_pack() {
    let site = Site::new();
    let state = State::random(1, 50).without_values();
    let back_up = |time_ms| {
        let writer = site.create();
        let mut group = writer.begin_group(0, GroupPosition::default()).unwrap();
        group.store_records_twice();
        state.write(&mut group).unwrap();
        let facts = SnapshotFacts { time_ms, ..SnapshotFacts::default() };
        writer.commit(vec![group.finish().unwrap()], facts, &[]).unwrap()
    };
    let packs = || files(&site.folder().join("packs"));
    back_up(1);
    let mut id = back_up(2);
    assert_eq!(packs().len(), 2, "nothing is stored a third time");
    for (time_ms, pack) in (3..).zip(packs()) {
        flip(&pack, 8 * 1_000);
        assert!(State::read(&site.reader(), &id, 0) == state);
        assert_eq!(verify(&site).problems.len(), 1);
        id = back_up(time_ms);
    }
    assert_eq!(packs().len(), 4);
}

#[test]
fn a_commit_refuses_a_pack_that_was_found_damaged_meanwhile() {
    let site = Site::new();
    let (writer, state) = (site.create(), State::random(1, 50));
    site.back_up(&writer, &[(1, &state)], 1);
    let mut group = writer.begin_group(1, GroupPosition::default()).unwrap();
    state.write(&mut group).unwrap();
    flip(&files(&site.folder().join("packs"))[0], 8 * 5_000);
    verify(&site);
    let committed = writer.commit(vec![group.finish().unwrap()], SnapshotFacts::default(), &[]);
    assert!(matches!(committed, Err(BackupError::TooSlow)), "{committed:?}");
}

#[test]
fn a_backup_during_the_verification_is_no_repair() {
    let Archive { site, states, .. } = Archive::new(&mut Numbers(1));
    let writer = site.open().unwrap();
    let newest = writer.snapshots().unwrap().pop().unwrap();
    let uses = writer.shared.repository.pack_uses(&newest).unwrap();
    // The one with the most objects in use is not rewritten as sparse.
    let (pack, _) = uses.packs.iter().max_by_key(|(_, used)| *used).unwrap();
    flip(&site.folder().join(pack.file()), 8 * 1_000);
    let once = std::sync::Once::new();
    let meanwhile = |_, _| once.call_once(|| drop(back_up(&site, &states, 120)));
    let verified = writer.verify(VerifyDepth::Contents, &meanwhile).unwrap();
    assert!(once.is_completed() && verified.problems.len() == 1);
    assert_eq!(writer.health().unwrap().problems.len(), 1);
    back_up(&site, &states, 121);
    assert_eq!(writer.health().unwrap().problems, [""; 0]);
}

#[test]
fn a_reader_notices_that_the_newest_snapshot_is_missing() {
    let Archive { site, newest, .. } = Archive::new(&mut Numbers(1));
    assert!(site.reader().damaged_snapshots().unwrap().is_empty());
    fs::remove_file(site.folder().join(newest.file())).unwrap();
    let damaged = site.reader().damaged_snapshots().unwrap();
    assert!(damaged[0].to_string().contains(&newest.file()), "{damaged:?}");
}

/// Later releases must read these.
#[test]
fn stored_samples_are_read() {
    let end = LogEnd::decode(b"\x01\x0e\x01\x02\x09").unwrap();
    assert_eq!((end.time_ms, end.last_entries), (7, [(2, 9)].into()));
    let file = b"\x00\x01\x02id\x0e\x01\x02\x09\x01\x02id\x01\x07log-end";
    let inventory = Inventory::decode(file).unwrap();
    let latest = inventory.newest.unwrap();
    assert_eq!(inventory.snapshots, [latest.id.clone()].into());
    assert_eq!(inventory.files, ["log-end".to_owned()].into());
    assert_eq!(latest.id.to_string(), "id");
    assert_eq!((latest.time_ms, latest.last_entries), (7, [(2, 9)].into()));
    let site = Site::new();
    let writer = site.create();
    fs::write(site.folder().join("removed/damaged.7.logs_2_9"), "").unwrap();
    let marks = DamageMarks::read(&writer.shared.repository).unwrap();
    assert_eq!(marks.by_file(), [("logs/2/9", 7)].into());
}

#[test]
fn verification_mark_replaces_the_previous_one() {
    let site = Site::new();
    let writer = site.create();
    fs::write(site.folder().join("removed/verified.900"), "").unwrap();
    assert_eq!(writer.last_verification(900).unwrap(), Some(900));
    assert_eq!(writer.last_verification(899).unwrap(), None);
    let catalog = crate::BackupCatalog::open(&site.target).unwrap();
    catalog.record_verification(7).unwrap();
    assert_eq!(writer.last_verification(900).unwrap(), Some(7));
}

#[test]
fn verification_mark_does_not_advance_the_storage_clock() {
    let site = Site::new();
    let writer = site.create();
    let now_ms = || removal::marks(&writer.shared.repository).unwrap().now_ms;
    let before_ms = now_ms();
    let mark = fs::File::create(site.folder().join("removed/verified.900")).unwrap();
    let next_week = SystemTime::now() + Duration::from_secs(7 * 24 * 3600);
    mark.set_modified(next_week).unwrap();
    assert!(now_ms() - before_ms < DAY_MS);
}

#[test]
fn a_fully_pruned_log_resumes_at_the_newest_snapshot() {
    let Archive { site, states, .. } = Archive::new(&mut Numbers(1));
    back_up(&site, &states, 120);
    site.open().unwrap().prune(&KEEP_NEWEST, DAY_MS).unwrap();
    let writer = site.open().unwrap();
    assert_eq!(writer.archived_to(1).unwrap(), None);
    assert_eq!(writer.resume_position(1).unwrap().unwrap().index, 120);
    assert_eq!(writer.resume_position(9).unwrap(), None);
}

#[test]
fn the_loss_of_all_logs_is_noticed() {
    let Archive { site, .. } = Archive::new(&mut Numbers(1));
    fs::remove_dir_all(site.folder().join("logs")).unwrap();
    assert_eq!(verify(&site).problems.len(), 2 * GROUPS.len());
    let reader = site.reader();
    assert!(matches!(reader.check_recoverable(i64::MAX), Err(BackupError::LogGap { .. })));
    let read = read_log(&reader, 1, 110);
    assert!(matches!(read, Err(BackupError::LogGap { first: 111, last: 120, .. })), "{read:?}");
}

#[test]
fn a_copy_without_empty_folders_is_read_and_continued() {
    let site = Site::new();
    let state = State::random(1, 20);
    let id = site.back_up(&site.create(), &[(1, &state)], 100);
    for folder in ["logs", "removed"] {
        fs::remove_dir_all(site.folder().join(folder)).unwrap();
    }
    assert_eq!(verify(&site).problems, [""; 0]);
    assert!(State::read(&site.reader(), &id, 1) == state);
    assert_eq!(read_log(&site.reader(), 9, 0).unwrap(), 0);
    let writer = site.open().unwrap();
    writer.prune(&KEEP_NEWEST, 100).unwrap();
    writer.archive(1, &entries(101..=102)).unwrap();
    assert_eq!(read_log(&site.reader(), 1, 100).unwrap(), 102);
}

#[test]
fn a_writer_notices_a_replaced_disk() {
    let site = Site::new();
    let writer = site.create();
    assert!(writer.is_current().unwrap());
    fs::remove_dir_all(site.folder()).unwrap();
    // File servers keep folders of their own in an empty share.
    for own in [".snapshot", "@eaDir"] {
        fs::create_dir_all(site.folder().join(own)).unwrap();
    }
    assert!(!writer.is_current().unwrap());
    assert!(writer.record_all_archived(1, [].into()).is_err());
    assert!(site.create().is_current().unwrap());
    assert!(!writer.is_current().unwrap());
}

#[test]
fn no_repository_is_created_over_backups_that_lack_their_format() {
    let site = Site::new();
    site.back_up(&site.create(), &[(1, &State::random(1, 5))], 1);
    for name in ["format", "format-copy"] {
        fs::remove_file(site.folder().join(name)).unwrap();
    }
    let error = site.try_create().err().unwrap().to_string();
    assert!(error.contains("Restore that file"), "{error}");
}

#[test]
fn the_key_that_is_needed_is_named() {
    let site = Site::new();
    let state = State::random(1, 5);
    site.back_up(&site.create(), &[(1, &state)], 100);
    let new = Identity::generate().unwrap().recipient();
    let wanted = new.fingerprint();
    let writer = BackupWriter::open(&site.target, &[new], &site.secrets).unwrap();
    writer.archive(1, &entries(101..=101)).unwrap();
    let id = site.back_up(&writer, &[(1, &state)], 101);
    let reader = site.reader();
    for error in
        [read_log(&reader, 1, 100).unwrap_err(), State::try_read(&reader, &id, 1).unwrap_err()]
    {
        assert!(matches!(error, BackupError::OtherKey { .. }), "{error}");
        assert!(error.to_string().contains(&wanted), "{error}");
    }
}

#[test]
fn a_pack_that_is_mostly_unused_by_bytes_is_freed() {
    let site = Site::new();
    let writer = site.create();
    for day in 0..11 {
        let mut group = writer.begin_group(1, GroupPosition::default()).unwrap();
        group.record(KeySpace::Index, b"key", b"value").unwrap();
        for small in 0..60 {
            group.large_value(&[small], &mut || Ok(vec![small; 1_000])).unwrap();
        }
        if day == 0 {
            group.large_value(b"large", &mut || Ok(vec![0; 1 << 20])).unwrap();
        }
        let facts = SnapshotFacts { time_ms: day * DAY_MS, ..SnapshotFacts::default() };
        writer.commit(vec![group.finish().unwrap()], facts, &[]).unwrap();
        writer.prune(&KEEP_NEWEST, day * DAY_MS).unwrap();
        site.age_files(DAY_MS);
    }
    assert!(site.stored_bytes() < 70_000, "{}", site.stored_bytes());
}

#[test]
fn either_index_file_restores_the_other() {
    for folder in ["indexes", "index-copies"] {
        for is_removed in [false, true] {
            let site = Site::new();
            let state = State::random(1, 20);
            let first = site.back_up(&site.create(), &[(1, &state)], 1);
            let path = files(&site.folder().join(folder)).remove(0);
            let (intact, stored_bytes) = (fs::read(&path).unwrap(), site.stored_bytes());
            match is_removed {
                true => fs::remove_file(&path).unwrap(),
                false => flip(&path, 800),
            }
            assert!(State::read(&site.reader(), &first, 1) == state);
            let is_as_of_earlier_release = is_removed && folder == "index-copies";
            let verified = verify(&site);
            assert_eq!(verified.problems.is_empty(), is_as_of_earlier_release);
            assert_eq!(verified.damaged_time_ms, None);

            site.back_up(&site.open().unwrap(), &[(1, &state)], 2);
            assert_eq!(fs::read(&path).unwrap(), intact);
            assert_eq!(site.stored_bytes(), stored_bytes);
            let verified = verify(&site);
            assert_eq!([verified.problems, verified.losses].concat(), [""; 0]);
        }
    }
}
