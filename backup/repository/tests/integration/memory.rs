//! Peak resident memory of each operation, with 1 and 10 million objects:
//!
//! ```text
//! cargo test --profile long -p mailrook-backup --test integration peak_memory -- --ignored --nocapture
//! ```
//!
//! Each operation runs in its own process. The packs are tiny, so their buffers hide no growth.

#![allow(clippy::unwrap_used, reason = "a failure here fails the test")]

use std::{env, fs, path::Path, process::Command};

use mailrook_backup::{BackupReader, BackupTarget, BackupWriter, Identity, RepositorySecrets};

use crate::support::synthetic::Synthetic;

/// Variable that passes the operation, the number of objects and the directory to the subprocess.
const TASK: &str = "MAILROOK_BACKUP_MEMORY_TASK";
const OPERATIONS: [&str; 5] = ["first-backup", "backup", "prune", "verify", "restore"];
/// Number of objects in a full pack, at 13 KB each.
const OBJECTS_PER_PACK: u64 = 2_500;

#[test]
#[ignore = "a measurement"]
fn peak_memory_grows_at_most_by_half() {
    let [small, large] = [1_000_000, 10_000_000].map(|objects| {
        let directory = tempfile::tempdir().unwrap();
        OPERATIONS.map(|operation| peak_kib(operation, objects, directory.path()))
    });
    let mut worst: f64 = 0.0;
    for ((operation, small), large) in OPERATIONS.into_iter().zip(small).zip(large) {
        let ratio = large / small;
        println!(
            "{operation}: {small} KiB with 1 million objects, {large} KiB with 10: × {ratio:.2}"
        );
        worst = worst.max(ratio);
    }
    assert!(worst <= 1.5);
}

fn peak_kib(operation: &str, objects: u64, directory: &Path) -> f64 {
    let done = Command::new(env::current_exe().unwrap())
        .args(["--ignored", "--exact", "--nocapture", "memory::run_operation"])
        .env(TASK, format!("{operation} {objects} {}", directory.display()))
        .output()
        .unwrap();
    assert!(done.status.success(), "{operation}: {done:?}");
    let printed = String::from_utf8_lossy(&done.stdout);
    let (_, peak) = printed.split_once("VmHWM:").unwrap();
    peak.split_whitespace().next().unwrap().parse().unwrap()
}

#[test]
#[ignore = "subprocess of the test above"]
fn run_operation() {
    let task = env::var(TASK).unwrap();
    let (operation, rest) = task.split_once(' ').unwrap();
    let (objects, directory) = rest.split_once(' ').unwrap();
    let synthetic = Synthetic {
        packs: objects.parse::<u64>().unwrap() / OBJECTS_PER_PACK,
        objects_per_pack: OBJECTS_PER_PACK,
    };
    let target = BackupTarget::Folder(Path::new(directory).join("backup"));
    // All subprocesses need the same keys.
    let identity = Identity::parse(include_str!("../format-1/key")).unwrap();
    let secrets = hex::decode(include_str!("../format-1/secrets")).unwrap();
    let secrets = mailrook_kv::decode::<RepositorySecrets>(&secrets).unwrap();
    let writer = || BackupWriter::create(&target, &[identity.recipient()], &secrets).unwrap();
    match operation {
        "first-backup" => synthetic.fill(&writer()).unwrap(),
        "backup" => synthetic.back_up(&writer()),
        "prune" => synthetic.prune(&writer()),
        "verify" => synthetic.verify(&writer()),
        "restore" => synthetic.restore(&BackupReader::open(&target, &identity).unwrap()),
        other => panic!("unknown operation {other}"),
    }
    println!("{}", fs::read_to_string("/proc/self/status").unwrap());
}
