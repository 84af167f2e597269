//! Everything acknowledged by one node is there after SIGKILL, exactly once.
//!
//! `MAILROOK_KILL9_ROUNDS=500` sets the length, `MAILROOK_KILL9_SEED=n` repeats a run. A test of
//! the test injects a fault: with `MAILROOK_PLANT=ack-before-fsync` the server acknowledges before
//! its log is synced, and a kill loses the rest, as a power failure would. The same loop must
//! detect that.

#![allow(clippy::unwrap_used, reason = "a test")]

use mailrook_tests::harness::{Node, NodeOptions};
use mailrook_tests::kill9::{Plan, run};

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

#[test]
#[ignore = "needs --long"]
fn planted_bug_that_acknowledges_before_fsync_is_detected() {
    const NODES_MAX: u64 = 5;
    let mut options = NodeOptions { accounts: 30, ..NodeOptions::default() };
    options.environment.insert("MAILROOK_PLANT".to_owned(), "ack-before-fsync".to_owned());
    // A loop ends at its first violation, which may be a lost flag or expunge. It takes a new node
    // to go on until a message is lost.
    let mut reports = String::new();
    for offset in 0..NODES_MAX {
        let mut node = Node::start_with(options.clone()).unwrap();
        let mut plan = plan(20);
        plan.seed += offset;
        let seed = plan.seed;
        match run(&mut node, &plan) {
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
