//! A repository of format 1, which every later release opens, and goes on with.
//!
//! `MAILROOK_MAKE_FORMAT=1` makes one anew, where `tests/format-1` was removed: only before the format
//! is released.

#![allow(clippy::unwrap_used, reason = "a failure here fails the test")]

use std::{env, fs, ops::ControlFlow, path::Path};

use crate::support::{DAY_MS, Site, State};
use mailrook_backup::{
    ArchivedEntry, BackupTarget, GroupPosition, Identity, RepositorySecrets, VerifyDepth,
};

#[test]
fn backups_of_format_1_are_read_and_continued() {
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format-1");
    if env::var_os("MAILROOK_MAKE_FORMAT").is_some() {
        make(&kept);
    }
    let folder = tempfile::tempdir().unwrap();
    let target = folder.path().join("backup");
    copy(&kept.join("repository"), &target);
    let secrets = hex::decode(fs::read_to_string(kept.join("secrets")).unwrap()).unwrap();
    let mut site = Site::at(folder, BackupTarget::Folder(target));
    site.identity = Identity::parse(&fs::read_to_string(kept.join("key")).unwrap()).unwrap();
    site.secrets = mailrook_kv::decode::<RepositorySecrets>(&secrets).unwrap();

    let state = State::random(1, 30);
    let reader = site.reader();
    let snapshots = reader.snapshots().unwrap();
    assert_eq!(snapshots.len(), 1);
    assert!(State::read(&reader, &snapshots[0].id, 3) == state);
    assert_eq!(reader.private_facts(&snapshots[0]).unwrap(), b"private");
    let position = reader.group(&snapshots[0].id, 3).unwrap().position();
    let mut read = Vec::new();
    reader
        .entries(3, position, i64::MAX, &mut |entry| {
            read.push(entry);
            Ok(ControlFlow::Continue(()))
        })
        .unwrap();
    assert_eq!(read, entries(position));

    let writer = site.open().unwrap();
    // Behind the last archived entry.
    site.back_up(&writer, &[(3, &state)], DAY_MS + 3);
    let verified = writer.verify(VerifyDepth::Contents, &|_, _| ()).unwrap();
    assert_eq!((verified.snapshots, verified.problems), (2, Vec::new()));
}

fn entries(position: GroupPosition) -> Vec<ArchivedEntry> {
    (position.index + 1..position.index + 4)
        .map(|index| ArchivedEntry {
            index,
            term: 2,
            time_ms: index as i64,
            command: format!("command {index}").into_bytes().into(),
        })
        .collect()
}

fn make(kept: &Path) {
    fs::create_dir(kept).unwrap();
    let target = BackupTarget::Folder(kept.join("repository"));
    let site = Site::at(tempfile::tempdir().unwrap(), target);
    fs::write(kept.join("key"), &*site.identity.secret_text()).unwrap();
    fs::write(kept.join("secrets"), hex::encode(mailrook_kv::encode(&site.secrets))).unwrap();
    let writer = site.create();
    site.back_up(&writer, &[(3, &State::random(1, 30))], DAY_MS);
    let position = GroupPosition { index: DAY_MS as u64, term: 1, time_ms: DAY_MS };
    writer.archive(3, &entries(position)).unwrap();
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).unwrap();
        }
    }
}
