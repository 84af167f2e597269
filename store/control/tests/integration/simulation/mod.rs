//! Simulation of the consensus layer in one process, determined by a seed: real nodes with their groups, controllers and
//! clients on a simulated network, disks and clocks. Recoveries and all above them belong in `tests/simulation`.
//!
//! A failure prints its seed: `MAILROOK_SIM_SEED=7` repeats it, and `MAILROOK_SIM_SEEDS=1000` tries that many,
//! from `MAILROOK_SIM_FIRST_SEED` on. `RUST_LOG=mailrook=debug,openraft=info` prints a log.

#![allow(clippy::unwrap_used, reason = "a test may panic")]
#![allow(clippy::print_stdout, reason = "a test says how it went")]

pub mod boot;
mod chance;
mod copies;
mod disk;
mod failure;
mod faults;
mod front;
mod gray_faults;
mod holdings;
mod host;
mod invariants;
mod ledger;
mod network;
mod partial_partitions;
mod planted_bugs;
mod probe;
mod run;
mod tables;
mod watch;
mod world;

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

use failure::Failure;
use front::Retry;
use run::{
    NodeTraffic, Scenario, measure_traffic, run, run_follower_reads, run_gray_failure, run_pair,
    run_slow_disks, run_stalled_successor,
};

/// Default number of seeds: one for each size of cluster and number of shards. `test --long` raises it to 1,000.
const SEEDS: u64 = 4;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn is_long() -> bool {
    std::env::var_os("MAILROOK_LONG").is_some()
}

fn log() {
    // An earlier test may have set it up.
    let _ = tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_timer(host::Moment)
        .with_test_writer()
        .try_init();
}

fn sound(seed: u64) -> Scenario {
    Scenario { seed, injected_fault: None, retry: Retry::Never }
}

/// Runs one seed.
fn try_seed(seed: u64) -> Result<(), Failure> {
    let begun = Instant::now();
    let evidence = run(sound(seed))?;
    println!(
        "seed {seed}: {} s simulated in {:?}, {} messages, {} of {} appends acknowledged, {} reads",
        evidence.simulated_ms / 1000,
        begun.elapsed(),
        evidence.messages,
        evidence.ledger.acknowledged_count(),
        evidence.ledger.appends.len(),
        evidence.ledger.reads.len(),
    );
    Ok(())
}

#[test]
fn the_invariants_hold_under_all_faults() {
    try_seeds(SEEDS, try_seed);
}

#[test]
fn a_healthy_majority_serves_under_gray_failures() {
    try_seeds(gray_faults::KINDS, |seed| {
        let (faults, result) = run_gray_failure(seed);
        let outcome = match &result {
            Ok(outage_ms) => format!("ok, longest outage {outage_ms} ms"),
            Err(failure) => format!("FAILED, {failure}"),
        };
        println!("seed {seed}: {faults}: {}", outcome.lines().next().unwrap());
        result.map(drop)
    });
}

#[test]
fn reads_through_followers_are_linearizable_while_membership_changes() {
    try_seeds(2, run_follower_reads);
}

#[test]
fn standby_has_all_that_was_acknowledged_or_read() {
    try_seeds(1, |seed| run_pair(sound(seed)));
}

#[test]
fn slow_disks_cause_no_needless_election() {
    log();
    run_slow_disks(1).unwrap_or_else(|broken| panic!("{broken}"));
}

#[test]
fn transfer_to_a_stalled_node_is_given_up() {
    log();
    run_stalled_successor(1).unwrap_or_else(|broken| panic!("{broken}"));
}

/// Runs `count` seeds, or those that the environment selects, on all cores.
fn try_seeds(count: u64, try_seed: fn(u64) -> Result<(), Failure>) {
    log();
    if let Some(seed) = number("MAILROOK_SIM_SEED") {
        return try_seed(seed).unwrap_or_else(|broken| panic!("{broken}"));
    }
    let first = number("MAILROOK_SIM_FIRST_SEED").unwrap_or(1);
    let end = first + number("MAILROOK_SIM_SEEDS").unwrap_or(count);
    let next = AtomicU64::new(first);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let broken = std::thread::scope(|scope| {
        let worker = || {
            let mut broken = Vec::new();
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= end {
                    return broken;
                }
                let repeat = |failure| format!("repeat with MAILROOK_SIM_SEED={seed}: {failure}");
                let result = std::panic::catch_unwind(|| try_seed(seed));
                let result = result.unwrap_or_else(|_| Err(Failure::Safety("a panic".to_owned())));
                broken.extend(result.err().map(repeat));
            }
        };
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(worker)).collect();
        let ended = workers.into_iter().map(|worker| worker.join().unwrap());
        ended.flatten().collect::<Vec<String>>()
    });
    assert!(broken.is_empty(), "{}", broken.join("\n\n"));
}

#[test]
#[ignore = "needs --long"]
fn a_run_is_a_function_of_its_seed() {
    // Seed 3 has five nodes, and seed 4 has three nodes with two shards.
    let first = if is_long() { 3 } else { 4 };
    for seed in first..=4 {
        let trace = || run(sound(seed)).map(|evidence| (evidence.trace, evidence.messages));
        assert_eq!(trace(), trace(), "seed {seed}");
    }
}

/// Largest growth of a node's traffic from four nodes to eight, and from eight to 16. Traffic with all others would
/// double. A little more than before is right, as a session needs fewer messages at a node with a replica.
const GROWTH_MAX: f64 = 1.2;

/// The same for the messages under load from four nodes to eight, where the share of sessions without a local replica
/// grows most: from 25 % to 63 %.
const SMALL_CLUSTER_GROWTH_MAX: f64 = 1.3;

/// `MAILROOK_SIM_NODES=3,12,48` prints the traffic of clusters of these sizes instead.
#[test]
#[ignore = "needs --long"]
fn a_node_sends_no_more_in_a_larger_cluster() {
    log();
    let measure = |nodes: u64| {
        let traffic = measure_traffic(1, nodes).unwrap_or_else(|error| panic!("{nodes}: {error}"));
        println!("{nodes} nodes, per node and second: {traffic}");
        traffic
    };
    if let Ok(sizes) = std::env::var("MAILROOK_SIM_NODES") {
        for nodes in sizes.split(',') {
            measure(nodes.parse().unwrap());
        }
        return;
    }
    let mut few = measure(4);
    for nodes in [8, 16] {
        let many = measure(nodes);
        for (name, value) in NodeTraffic::VALUES {
            let growth = value(&many) / value(&few);
            let max = match (nodes, name) {
                (8, "messages under load") => SMALL_CLUSTER_GROWTH_MAX,
                _ => GROWTH_MAX,
            };
            assert!(growth <= max, "{nodes} nodes: {growth:.2} times the {name}");
        }
        few = many;
    }
}
