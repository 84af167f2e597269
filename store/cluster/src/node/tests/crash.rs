//! Tests that kill a real process or cut its power at any point: no acknowledged command is lost, applied
//! twice or changed.
//!
//! The process is this test binary, started again. It reports acknowledged commands over a pipe; the parent
//! keeps the ledger, opens the directory afterwards, and compares. `MAILROOK_CRASH_ROUNDS` sets the number of
//! rounds.

use std::{
    collections::HashMap,
    env,
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Child, ChildStdout, Command, Stdio},
    sync::Arc,
    time::Duration,
};

use mailrook_types::ShardId;

use super::{
    machine::{checksum, command, count, machines},
    opening, options, parts,
    power::PowerFs,
    start,
};
use crate::{FaultInjection, log::RaftEngineLog};

const DIR: &str = "MAILROOK_CRASH_DIR";
const POWER_AFTER_MS: &str = "MAILROOK_CRASH_POWER_AFTER_MS";
const PLANTED: &str = "MAILROOK_CRASH_PLANTED";

const SHARDS: u32 = 2;
const WRITERS: u64 = 16;
const ACKS_PER_ROUND_MIN: usize = 32;

/// Simple pseudo-random numbers from a seed.
struct Dice(u64);

impl Dice {
    fn seeded() -> Dice {
        let mut seed = [0; 8];
        getrandom::fill(&mut seed).unwrap();
        let seed = u64::from_le_bytes(seed) | 1;
        Dice(seed)
    }

    fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % end
    }
}

/// Runs the process that is going to be killed; not a test by itself.
#[test]
#[ignore = "subprocess of the crash tests"]
fn writes_until_killed() {
    let dir = PathBuf::from(env::var_os(DIR).expect("set by the crash tests"));
    let number = |name| env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let power = PowerFs::default();
    let mut parts = parts();
    if let Some(after_ms) = number(POWER_AFTER_MS) {
        let on = power.clone();
        parts.log_store_opener = Box::new(move |dir, options| {
            Ok(Arc::new(RaftEngineLog::open_with_file_system(dir, options, on)?))
        });
        std::thread::spawn(move || {
            // The parent starts the countdown by closing the pipe.
            std::io::stdin().read_line(&mut String::new()).unwrap();
            std::thread::sleep(Duration::from_millis(after_ms));
            let mut dice = Dice::seeded();
            let all = dice.below(3) == 0;
            power.cut(|| !all && dice.below(2) == 0)
        });
    }
    let mut options = options(&dir);
    options.fault_injection = number(PLANTED).map(|_| FaultInjection::AckBeforeFsync);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let node = Arc::new(opening::open(options, machines(), parts).await.unwrap());
        let writers = (0..WRITERS).map(|writer| {
            let node = Arc::clone(&node);
            tokio::spawn(async move { write(&node, writer).await })
        });
        futures::future::join_all(writers.collect::<Vec<_>>()).await;
    });
}

async fn write(node: &super::Node, writer: u64) {
    let mut dice = Dice::seeded();
    loop {
        let shard = ShardId(1 + dice.below(SHARDS.into()) as u32);
        // Each command has its own key, so that a second application would be counted.
        let key = dice.0 >> 8 << 4 | writer;
        let length = match dice.below(20) {
            0 => dice.below(100_000),
            _ => dice.below(5000),
        };
        let value = vec![dice.0 as u8; length as usize];
        let acknowledged = node.group(shard).unwrap().propose(command(key, &value)).await.is_ok();
        if acknowledged {
            // The line is one write to the pipe, which a kill does not tear.
            let line = format!("ack {} {key} {}\n", shard.0, crc32fast::hash(&value));
            std::io::stdout().lock().write_all(line.as_bytes()).unwrap();
        }
    }
}

fn spawn(dir: &Path, extra: &[(&str, String)]) -> (Child, BufReader<ChildStdout>) {
    let mut child = Command::new(env::current_exe().unwrap())
        .args(["--exact", "node::tests::crash::writes_until_killed", "--ignored", "--nocapture"])
        .env(DIR, dir)
        .envs(extra.iter().map(|(name, value)| (name, value)))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let stdout = BufReader::new(child.stdout.take().unwrap());
    (child, stdout)
}

type Ledger = HashMap<(u32, u64), u32>;

/// Adds the acknowledged commands to the ledger, and returns their number.
fn note(ledger: &mut Ledger, stdout: impl BufRead) -> usize {
    let lines = stdout.lines().map_while(Result::ok);
    lines
        .filter_map(|line| {
            // The test harness may print text before the first acknowledgement.
            let mut words =
                line.split("ack ").nth(1)?.split(' ').map(|word| word.parse::<u64>().ok());
            let (shard, key, crc) = (words.next()??, words.next()??, words.next()??);
            ledger.insert((shard as u32, key), crc as u32)
        })
        .count()
}

/// Waits for the first acknowledgements, so that a slow start does not use up the time to the kill.
fn note_first(ledger: &mut Ledger, stdout: &mut impl BufRead) {
    let wanted = ledger.len() + ACKS_PER_ROUND_MIN;
    while ledger.len() < wanted {
        let mut line = String::new();
        let length = stdout.read_line(&mut line).unwrap();
        assert!(length > 0, "the writer exited before it was killed");
        note(ledger, line.as_bytes());
    }
}

/// Counts the commands of the ledger that are missing, and those that were applied too often.
async fn missing(dir: &Path, ledger: &Ledger) -> usize {
    let node = start(dir).await;
    let mut missing = 0;
    for shard in 1..=SHARDS {
        let group = node.group(ShardId(shard)).unwrap();
        group.read_barrier().await.unwrap();
        group
            .read(|state| {
                let known = ledger.iter().filter(|((of, _), _)| *of == shard);
                missing +=
                    known.filter(|((_, key), crc)| checksum(state, *key) != Some(**crc)).count();
                let mut keys = 0;
                let visit = &mut |_: &[u8], _: &[u8]| {
                    keys += 1;
                    std::ops::ControlFlow::Continue(())
                };
                let forward = mailrook_kv::ScanDirection::Forward;
                state.scan(mailrook_kv::KeySpace::Body, &[], &[0xff; 9], forward, visit).unwrap();
                assert_eq!(keys, count(state).unwrap(), "each command is applied once");
            })
            .unwrap();
    }
    node.shutdown().await;
    missing
}

fn rounds(usual: usize) -> usize {
    env::var("MAILROOK_CRASH_ROUNDS").ok().map_or(usual, |text| text.parse().unwrap())
}

#[tokio::test]
async fn kill_9_loses_nothing_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let mut dice = Dice::seeded();
    let mut ledger = Ledger::new();
    let is_long = env::var_os("MAILROOK_LONG").is_some();
    for round in 0..rounds(if is_long { 8 } else { 4 }) {
        let (mut child, mut stdout) = spawn(dir.path(), &[]);
        note_first(&mut ledger, &mut stdout);
        std::thread::scope(|scope| {
            let noted = scope.spawn(|| note(&mut ledger, stdout));
            std::thread::sleep(Duration::from_millis(300 + dice.below(900)));
            child.kill().unwrap();
            noted.join().unwrap();
        });
        child.wait().unwrap();
        assert_eq!(missing(dir.path(), &ledger).await, 0, "round {round}");
    }
    assert!(ledger.len() > 100, "only {} were acknowledged", ledger.len());
}

#[tokio::test]
#[ignore = "needs --system"]
async fn a_power_cut_loses_nothing_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let mut dice = Dice::seeded();
    let mut ledger = Ledger::new();
    for round in 0..rounds(8) {
        let after_ms = 100 + dice.below(900);
        let (mut child, mut stdout) = spawn(dir.path(), &[(POWER_AFTER_MS, after_ms.to_string())]);
        // In the other rounds, the power may fail during startup.
        if round % 2 == 0 {
            note_first(&mut ledger, &mut stdout);
        }
        drop(child.stdin.take());
        note(&mut ledger, stdout);
        assert!(!child.wait().unwrap().success());
        assert_eq!(missing(dir.path(), &ledger).await, 0, "round {round}");
    }
    assert!(ledger.len() > 100, "only {} were acknowledged", ledger.len());
}

/// Checks that the tests above would notice such a fault.
#[tokio::test]
async fn acknowledgement_before_the_sync_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let mut ledger = Ledger::new();
    for _ in 0..10 {
        let (mut child, mut stdout) = spawn(dir.path(), &[(PLANTED, "1".into())]);
        note_first(&mut ledger, &mut stdout);
        std::thread::scope(|scope| {
            let noted = scope.spawn(|| note(&mut ledger, stdout));
            std::thread::sleep(Duration::from_millis(700));
            child.kill().unwrap();
            noted.join().unwrap();
        });
        child.wait().unwrap();
        if missing(dir.path(), &ledger).await > 0 {
            return;
        }
    }
    panic!("nothing was lost although entries were acknowledged before they were written");
}
