//! A disk that gets full: told as such, and harmless to what it holds.

#![allow(clippy::unwrap_used, reason = "a failure here fails the test")]

use std::{env, fs, os::unix::fs::MetadataExt, path::PathBuf, process::Command};

use crate::support::{DAY_MS, Site, State};
use mailrook_backup::{BackupError, BackupTarget, Retention, VerifyDepth};

const DISK: &str = "MAILROOK_SMALL_DISK";

/// Needs root, for a mount that nobody else sees and that ends with the test.
#[test]
#[ignore = "needs --system"]
fn a_full_disk_is_told_and_keeps_what_it_has() {
    let disk = tempfile::tempdir().unwrap();
    let own = fs::metadata(disk.path()).unwrap().uid();
    assert!(own == 0, "[skip: needs root]");
    let mount =
        "mount -t tmpfs -o size=24m tmpfs \"$1\" && exec \"$2\" --ignored --exact small_disk::fill";
    let done = Command::new("unshare")
        .args(["--mount", "sh", "-c", mount, "sh"])
        .arg(disk.path())
        .arg(env::current_exe().unwrap())
        .env(DISK, disk.path())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&done.stdout);
    assert!(printed.contains("ok. 1 passed"), "{printed}");
}

#[test]
#[ignore = "subprocess of the test above"]
fn fill() {
    let folder = PathBuf::from(env::var_os(DISK).unwrap()).join("backup");
    let site = Site::at(tempfile::tempdir().unwrap(), BackupTarget::Folder(folder.clone()));
    let writer = site.create();
    let mut state = State::random(1, 3_000);
    let first = site.back_up(&writer, &[(1, &state)], DAY_MS);
    for (round, large) in [State::random(2, 20_000), State::random(3, 20_000)].iter().enumerate() {
        let error = site.try_back_up(&writer, &[(1, large)], 2 * DAY_MS).unwrap_err();
        assert!(matches!(error, BackupError::Full { .. }), "{round}: {error}");
    }
    let unfinished = fs::read_dir(folder.join("packs")).unwrap();
    let mut unfinished = unfinished.map(|file| file.unwrap().file_name());
    assert!(!unfinished.any(|name| name.to_str().unwrap().starts_with('.')));
    let before = state.clone();
    state.change(4, 20);
    let second = site.back_up(&writer, &[(1, &state)], 3 * DAY_MS);
    assert_eq!(writer.verify(VerifyDepth::Contents, &|_, _| ()).unwrap().problems, [""; 0]);
    assert!(State::read(&site.reader(), &first, 1) == before);
    assert!(State::read(&site.reader(), &second, 1) == state);

    // With no byte left, a prune frees space at once.
    let last = State::random(5, 10);
    let third = site.back_up(&site.open().unwrap(), &[(1, &last)], 4 * DAY_MS);
    fs::write(folder.with_file_name("ballast"), vec![1; 24 << 20]).unwrap_err();
    let keep = Retention { all_days: 0, daily: 0, weekly: 0, monthly: 0 };
    let pruned = site.open().unwrap().prune(&keep, 4 * DAY_MS).unwrap();
    assert!(pruned.snapshots == 2 && pruned.bytes > 3 << 20, "{pruned:?}");
    assert!(State::read(&site.reader(), &third, 1) == last);
    let verified = writer.verify(VerifyDepth::Contents, &|_, _| ()).unwrap();
    assert_eq!(verified.problems, [""; 0]);
    site.back_up(&site.open().unwrap(), &[(1, &State::random(6, 500))], 5 * DAY_MS);
}
