//! Speed of the repository beside restic, on the same mail and disk:
//!
//!     cargo run --release -p mailrook-backup --example backup_speed -- EMPTY_FOLDER [MEGABYTES]
//!
//! restic reads a maildir, and the repository records and compressed bodies from memory, as they lie
//! in the tables. Both run twice: from nothing, and after 1 % of the messages were replaced.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a measurement")]

use std::{
    collections::HashSet,
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use mailrook_backup::{
    BackupTarget, BackupWriter, GroupPosition, Identity, RepositorySecrets, SnapshotFacts,
};
use mailrook_kv::KeySpace;

/// A message: its key, two records, and its compressed body.
struct Message {
    key: [u8; 16],
    index: Vec<u8>,
    detail: Vec<u8>,
    body: Vec<u8>,
}

fn main() {
    let folder = PathBuf::from(env::args().nth(1).expect("say: backup_speed EMPTY_FOLDER"));
    let megabytes: usize = env::args().nth(2).map_or(1000, |text| text.parse().unwrap());
    let maildir = folder.join("maildir/cur");
    fs::create_dir_all(&maildir).unwrap();
    let count = megabytes * 1_000_000 / 24_000;
    let mut messages: Vec<Message> = (0..count).map(|at| message(at, &maildir)).collect();
    messages.sort_unstable_by_key(|message| message.key);

    let target = BackupTarget::Folder(folder.join("ours"));
    let recipient = Identity::generate().unwrap().recipient();
    let writer =
        BackupWriter::create(&target, &[recipient], &RepositorySecrets::generate().unwrap())
            .unwrap();
    let restic = |arguments: &[&str]| {
        let done = Command::new("restic")
            .args(["--quiet", "--repo"])
            .arg(folder.join("restic"))
            .args(arguments)
            .env("RESTIC_PASSWORD", "benchmark")
            .env("RESTIC_CACHE_DIR", folder.join("cache"))
            .stdout(Stdio::null())
            .status();
        assert!(done.unwrap().success());
    };
    restic(&["init"]);
    let maildir_text = maildir.to_str().unwrap();
    let report = |what: &str, messages: &[Message]| {
        let theirs = time(|| restic(&["backup", maildir_text]));
        let ours = time(|| back_up(&writer, messages));
        let ratio = theirs.as_secs_f64() / ours.as_secs_f64();
        println!("{what}: restic {theirs:.2?}, the repository {ours:.2?}: {ratio:.1} x");
    };
    report("from nothing", &messages);
    let old: HashSet<[u8; 16]> = (0..count / 100).map(|at| message_key(at * 100)).collect();
    messages.retain(|message| !old.contains(&message.key));
    for at in 0..count / 100 {
        fs::remove_file(maildir.join(name(at * 100))).unwrap();
        messages.push(message(count + at, &maildir));
    }
    messages.sort_unstable_by_key(|message| message.key);
    report("after 1 %", &messages);
}

fn time(work: impl FnOnce()) -> Duration {
    let begun = Instant::now();
    work();
    begun.elapsed()
}

fn back_up(writer: &BackupWriter, messages: &[Message]) {
    let position = GroupPosition { index: 1, term: 1, time_ms: 1 };
    let mut group = writer.begin_group(1, position).unwrap();
    for message in messages {
        group.record(KeySpace::Index, &message.key, &message.index).unwrap();
    }
    for message in messages {
        group.record(KeySpace::Detail, &message.key, &message.detail).unwrap();
    }
    for message in messages {
        group.large_value(&message.key, &mut || Ok(message.body.clone())).unwrap();
    }
    let manifest = group.finish().unwrap();
    writer.commit(vec![manifest], SnapshotFacts::default(), &[]).unwrap();
}

fn name(number: usize) -> String {
    format!("{number:010}.mail")
}

fn message_key(number: usize) -> [u8; 16] {
    let hash = blake3::hash(&number.to_be_bytes());
    *hash.as_bytes().first_chunk().unwrap()
}

/// Makes a message of words, 24 KB on average, and puts it into the maildir.
fn message(number: usize, maildir: &Path) -> Message {
    let key = message_key(number);
    let mut random = blake3::Hasher::new().update(&key).finalize_xof();
    let mut bytes = vec![0; 8_000];
    random.fill(&mut bytes);
    let len = 2_000 + usize::from(u16::from_be_bytes([bytes[0], bytes[1]])) * 2 / 3;
    let mut text = format!("Subject: message {number}\r\n\r\n").into_bytes();
    for pair in bytes.chunks(2).cycle() {
        // A word of a few thousand, or now and then something that is none.
        let word = u16::from_be_bytes([pair[0], pair[1]]);
        let word = blake3::hash(&(word % 3_000).to_be_bytes());
        text.extend_from_slice(&word.to_hex().as_bytes()[..4 + usize::from(pair[0] % 6)]);
        text.push(b' ');
        if text.len() >= len {
            break;
        }
    }
    fs::write(maildir.join(name(number)), &text).unwrap();
    let mut detail = vec![0; 600];
    random.fill(&mut detail);
    Message {
        key,
        index: key.repeat(5),
        detail,
        body: lz4_flex::block::compress_prepend_size(&text),
    }
}
