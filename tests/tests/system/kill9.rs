//! Everything acknowledged by one node is there after SIGKILL, exactly once.
//!
//! `MAILROOK_KILL9_ROUNDS=500` sets the length, `MAILROOK_KILL9_SEED=n` repeats a run. A test of
//! the test injects a fault: with `MAILROOK_PLANT=ack-before-fsync` the server acknowledges before
//! its log is synced, and a kill loses the rest, as a power failure would. The same loop must
//! detect that.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::time::Duration;
use std::{io, thread};

use mailrook_tests::cluster::{Control, DiskFault, DiskOp, Shim};
use mailrook_tests::harness::{Account, Node, NodeOptions, Ports, is_long};
use mailrook_tests::kill9::{Plan, Victim, run};

/// Time for which the log hangs before a kill, in which acknowledgements reach their clients.
const HANG: Duration = Duration::from_secs(1);

fn number_from_environment(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .map(|v| v.parse().unwrap_or_else(|_| panic!("{name} is no number: {v}")))
}

fn plan(rounds: u64) -> Plan {
    Plan {
        seed: number_from_environment("MAILROOK_KILL9_SEED")
            .unwrap_or_else(|| u64::from(rand::random::<u32>())),
        rounds: u32::try_from(number_from_environment("MAILROOK_KILL9_ROUNDS").unwrap_or(rounds))
            .unwrap(),
        ..Plan::default()
    }
}

#[test]
#[ignore = "needs --system"]
fn acknowledged_mail_is_neither_lost_nor_duplicated_by_kill_9() {
    let plan = plan(4);
    let mut node = Node::start(30).unwrap();
    let report = run(&mut node, &plan)
        .unwrap_or_else(|e| panic!("seed {}: {e}\n{}", plan.seed, node.log_tail()));
    println!("seed {}: {report}", plan.seed);
    assert!(
        report.kept > 0 && report.unanswered > 0,
        "the loop did not bite; seed {}: {report}",
        plan.seed
    );
    assert!(report.work.values().all(|count| *count > 0), "some work never got done: {report}");
    assert!(
        report.violations.is_empty(),
        "repeat with MAILROOK_KILL9_SEED={}: {report}",
        plan.seed
    );
}

/// A node whose log writes hang before each kill. An early acknowledgement is then always lost,
/// also if a busy machine delays it. Long runs have the rounds to find one by chance.
struct HangingLog<'a> {
    node: &'a mut Node,
    disk: &'a Control,
}

impl Victim for HangingLog<'_> {
    fn ports(&self) -> Ports {
        self.node.ports()
    }

    fn accounts(&self) -> Vec<Account> {
        self.node.accounts()
    }

    fn kill9(&mut self) -> io::Result<()> {
        if !is_long() {
            self.disk.inject(DiskOp::LogWrite, DiskFault::Hang)?;
            thread::sleep(HANG);
        }
        self.node.kill9()?;
        self.disk.calm()
    }

    fn start_again(&mut self) -> io::Result<()> {
        self.node.restart()
    }
}

#[test]
#[ignore = "needs --system"]
fn planted_bug_that_acknowledges_before_fsync_is_detected() {
    const NODES_MAX: u64 = 5;
    let folder = tempfile::tempdir().unwrap();
    let shim = Shim::build(folder.path()).unwrap();
    let disk = shim.control(&folder.path().join("control")).unwrap();
    let mut options = NodeOptions { accounts: 30, ..NodeOptions::default() };
    options.environment.extend(disk.environment().map(|(name, value)| (name.into(), value.into())));
    options.environment.insert("MAILROOK_PLANT".to_owned(), "ack-before-fsync".to_owned());
    // A loop ends at its first violation, which may be a lost flag or expunge. It takes a new node
    // to go on until a message is lost.
    let mut reports = String::new();
    for offset in 0..NODES_MAX {
        let mut node = Node::start_with(options.clone()).unwrap();
        let mut plan = plan(20);
        plan.seed += offset;
        let seed = plan.seed;
        match run(&mut HangingLog { node: &mut node, disk: &disk }, &plan) {
            Ok(report) if report.violations.iter().any(|v| v.what.contains("lost")) => return,
            Ok(report) if report.violations.is_empty() => {
                panic!("seed {seed}: not caught: {report}")
            }
            Ok(report) => reports += &format!("seed {seed}: {report}"),
            // The node may notice it before the ledger does, as its log ends before its recorded
            // position.
            Err(_) if node.log_tail().contains("but is known to have reached entry") => {
                return;
            }
            Err(error) => panic!("seed {seed}: {error}\n{}", node.log_tail()),
        }
    }
    panic!("the server acknowledged before fsync, and the ledger saw no lost message:\n{reports}");
}
