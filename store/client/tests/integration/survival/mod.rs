//! Sessions survive the death of back ends. The same clients do the same things twice: once without faults, and once
//! while back ends die, hand over, stall and lose answers, as the seed determines. The clients must get the same
//! responses, apart from news that RFC 9051 §5.2 allows in either place, and the mailboxes must be equal after each
//! step, to the last UID and MODSEQ.
//!
//! Everything between the client's bytes and the state machines is the real code: the sessions of `imap/server`, this
//! crate's client on the front end, its service on the back ends, and `store/mailbox`. Each group's log is a single
//! map, which is what Raft provides; `store/control` simulates Raft itself. Time is virtual.
//!
//! `round_trips` and `directory_leases` use the same back ends without random faults.
//!
//! A failure prints its seed: `MAILROOK_SURVIVAL_SEED=7` repeats it, and `MAILROOK_SURVIVAL_SEEDS=5000` tries that
//! many.

#![allow(clippy::unwrap_used, reason = "a test may panic")]
#![allow(clippy::print_stdout, reason = "a test says how it went")]

mod actions;
mod cluster;
mod compare;
#[path = "../../../../control/tests/integration/simulation/chance.rs"]
mod dice;
mod directory_leases;
mod failure;
mod fault_profile;
mod front;
mod generate;
mod play;
mod pop3;
mod round_trips;
mod session;
mod view;

use std::{
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Instant,
};

use crate::survival::{
    compare::compare,
    dice::Chance,
    failure::Failure,
    fault_profile::{FaultProfile, InjectedBug},
    generate::Generator,
    play::{RunResult, Script, play},
};

/// Default number of seeds, which `test --long` raises to 5,000.
const SEEDS: u64 = 30;

/// Number of seeds within which each injected bug must be found.
const CAUGHT_WITHIN: u64 = 60;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs one seed twice, each time on a new runtime, and compares the results.
fn try_seed(seed: u64, fault_profile: FaultProfile) -> Result<(), Failure> {
    let said = |failure: Failure| {
        failure.during(format!("repeat with MAILROOK_SURVIVAL_SEED={seed} ({fault_profile:?})"))
    };
    let generator = Generator::new(Chance::of(seed, 1), fault_profile.is_long());
    let without_faults =
        on_its_own(seed, FaultProfile::NoFaults, Script::Made(generator)).map_err(said)?;
    assert_eq!(without_faults.faults, 0);
    let actions = without_faults.actions.clone();
    let with_faults = on_its_own(seed, fault_profile, Script::Given(actions)).map_err(said)?;
    compare(&without_faults, &with_faults).map_err(said)
}

fn on_its_own(
    seed: u64,
    fault_profile: FaultProfile,
    script: Script,
) -> Result<RunResult, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(play(seed, fault_profile, script))
}

/// Runs seeds on all cores, and returns all failures in no order.
fn try_seeds(fault_profile: FaultProfile) -> Vec<String> {
    let failure = |seed| Some(try_seed(seed, fault_profile).err()?.to_string());
    if let Some(seed) = number("MAILROOK_SURVIVAL_SEED") {
        return failure(seed).into_iter().collect();
    }
    let seeds = number("MAILROOK_SURVIVAL_SEEDS").unwrap_or(SEEDS);
    let (next, begun) = (AtomicU64::new(1), Instant::now());
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let broken: Vec<String> = thread::scope(|scope| {
        let worker = || {
            let mut broken = Vec::new();
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed > seeds {
                    return broken;
                }
                broken.extend(failure(seed));
            }
        };
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(worker)).collect();
        let ended = workers.into_iter().map(|worker| worker.join().unwrap());
        ended.flatten().collect()
    });
    println!("{seeds} seeds of {fault_profile:?} in {:?}", begun.elapsed());
    broken
}

#[test]
fn a_session_does_not_notice_that_back_ends_die() {
    let broken = try_seeds(FaultProfile::ShortFaults(None));
    assert!(broken.is_empty(), "{}", broken.join("\n\n"));
}

/// Outages are longer than a call is repeated: the session answers NO [UNAVAILABLE], and its client repeats the
/// command.
#[test]
#[ignore = "needs --system"]
fn a_repeated_command_has_the_same_result() {
    let broken = try_seeds(FaultProfile::Outages);
    assert!(broken.is_empty(), "{}", broken.join("\n\n"));
}

fn caught(injected_bug: InjectedBug) {
    let fault_profile = FaultProfile::ShortFaults(Some(injected_bug));
    let broken = (1..=CAUGHT_WITHIN).find_map(|seed| try_seed(seed, fault_profile).err());
    println!("{broken:?}");
    assert!(broken.is_some(), "{injected_bug:?}: {CAUGHT_WITHIN} seeds do not show it");
}

#[test]
#[ignore = "needs --system"]
fn repeating_under_a_new_operation_id_is_caught() {
    caught(InjectedBug::NewOperationForARepeat);
}

#[test]
fn reading_from_a_leader_that_lags_is_caught() {
    caught(InjectedBug::StaleAfterAnElection);
}
