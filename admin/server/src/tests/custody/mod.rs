//! Model test of the rule of custody: each acknowledged copy of a message ends stored, accepted by
//! the next hop, bounced, discarded, held or expired, and nobody gets mail meant for another.
//!
//! `generator` derives a site and its events from a seed, `simulation` runs them against the server,
//! and `ledger` checks the resulting `history`. The ledger shares no code with the server.
//!
//! Odd seeds concentrate on changes to accounts and domains. Even seeds add `clients`, a `milter`,
//! site and domain scripts, and queue commands for single recipients.
//!
//! Each failure prints its seed and history: `MAILROOK_CUSTODY_SEED=7` repeats it, and
//! `MAILROOK_CUSTODY_SEEDS` takes a number of seeds or a range such as `1000-1999`. A seed fixes the
//! choices of the generator, but not the order in which concurrent deliveries end.

mod clients;
pub(super) mod content;
mod generator;
pub(super) mod history;
mod ledger;
mod milter;
pub(super) mod node;
mod observer;
mod opening;
pub(super) mod outside;
mod requests;
mod simulation;
mod site;

use std::{
    env,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind, set_hook},
    process::Command,
    thread,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::{
    clients::Client,
    history::{History, MilterVerdict, Party},
    ledger::Fault,
};

const SEEDS: u64 = 28;
const LONG_SEEDS: u64 = 10_000;

/// Number of seeds that must reach the required coverage. [`SEEDS`] usually do.
const COVERAGE_SEEDS: u64 = 100;

/// Panics in a worker's current seed. The server survives those of its tasks, but the seed fails.
static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Environment variable with the [`Batch`] of a worker process.
const BATCH: &str = "MAILROOK_CUSTODY_BATCH";

/// Marks the lines of a worker's output that hold a [`SeedResult`].
const RESULT_MARK: &str = "custody result: ";

/// Outcomes and features that the seeds must exercise, besides each client and milter verdict.
const REQUIRED_COVERAGE: &[&str] = &[
    "stored",
    "accepted by the next hop",
    "accepted by the back end",
    "bounced",
    "returned to the owner of the forward",
    "discarded by a rule",
    "discarded by a script",
    "deleted by an administrator",
    "held by a rule",
    "held by an administrator",
    "held as undeliverable",
    "expired",
    "expired early",
    "alias",
    "alias domain",
    "catch-all",
    "forwarded",
    "shared mailbox",
    "vacation",
    "full mailbox",
    "send-as",
    "journal of a delivery",
    "journal of a submission",
    "journal of a delegate's message",
    "journal of a forward",
    "journal of an automatic reply",
    "rename with queued mail",
    "domain rename with queued mail",
    "removal with queued mail",
    "reused address with queued mail",
    "restart with queued mail",
    "release",
    "refusal",
    "deferral",
    "failed bounce",
    "queue expiry",
    "crash",
    "null sender",
    "unverified sender",
    "login with another author",
    "relayed for a client",
    "relaying denied",
    "signed for the author",
    "signed for the envelope sender",
    "failure with a forged sender",
    "bounce to a sender behind a gateway",
    "held by a hook",
    "held for a failing member",
    "held after a late rejection",
    "forward held as spam",
    "forward held by a junk rule",
    "rejected forward",
    "expired in the quarantine",
    "site script before",
    "site script after",
    "domain script before",
    "domain script after",
    "hold of one recipient",
    "release of one recipient",
    "deletion of one recipient",
    "bounce of one recipient",
    "redirect of one recipient",
];

/// Seeds that one worker process runs.
#[derive(Serialize, Deserialize)]
struct Batch {
    seeds: Range<u64>,
    /// The worker runs every `stride`th seed.
    stride: usize,
}

#[derive(Serialize, Deserialize)]
struct SeedResult {
    seed: u64,
    /// One line for each fault, beginning with its kind.
    faults: Vec<String>,
    coverage: Vec<String>,
    /// Empty if there are no faults.
    history: String,
}

#[test]
fn every_acknowledged_copy_is_accounted_for() {
    let default = if env::var_os("MAILROOK_LONG").is_some() { LONG_SEEDS } else { SEEDS };
    let chosen = chosen_seeds();
    let mut results = run_seeds(chosen.clone().unwrap_or(0..default));
    if chosen.is_none() {
        for seed in default..COVERAGE_SEEDS {
            if missing_coverage(&results).is_empty() {
                break;
            }
            results.extend(run_seeds(seed..seed + 1));
        }
    }
    let mut failures = Vec::new();
    for result in results.iter().filter(|result| !result.faults.is_empty()) {
        let (seed, faults) = (result.seed, result.faults.join("\n"));
        println!("history of seed {seed}: {}", result.history);
        failures.push(format!("MAILROOK_CUSTODY_SEED={seed} fails:\n{faults}"));
    }
    let missing = missing_coverage(&results);
    if results.len() as u64 >= COVERAGE_SEEDS && !missing.is_empty() {
        failures.push(format!("no seed exercises {missing:?}"));
    }
    println!("ran {} seeds", results.len());
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn chosen_seeds() -> Option<Range<u64>> {
    let number = |text: &str| text.parse::<u64>().expect("seeds are written as 7 or 1000-1999");
    if let Ok(seed) = env::var("MAILROOK_CUSTODY_SEED") {
        return Some(number(&seed)..number(&seed) + 1);
    }
    let seeds = env::var("MAILROOK_CUSTODY_SEEDS").ok()?;
    let range = match seeds.split_once('-') {
        Some((first, last)) => number(first)..number(last) + 1,
        None => 0..number(&seeds),
    };
    assert!(!range.is_empty(), "{seeds} selects no seed");
    Some(range)
}

fn missing_coverage(results: &[SeedResult]) -> Vec<&'static str> {
    let mut missing = REQUIRED_COVERAGE.to_vec();
    missing.extend(Client::ALL.map(Client::name));
    missing.extend(MilterVerdict::ALL.map(MilterVerdict::name));
    for reached in results.iter().flat_map(|result| &result.coverage) {
        missing.retain(|name| *name != reached.as_str());
    }
    missing
}

#[test]
#[ignore = "subprocess of the test above"]
fn worker() {
    let batch = env::var(BATCH).expect("set by the test above");
    let Batch { seeds, stride } = serde_json::from_str(&batch).unwrap();
    set_hook(Box::new(|panic| PANICS.lock().push(panic.to_string())));
    for seed in seeds.step_by(stride) {
        let mut history = History::default();
        let run = catch_unwind(AssertUnwindSafe(|| {
            simulation::run(seed, &mut history);
            let verdict = ledger::audit(&history);
            if verdict.faults.is_empty() && verdict.coverage.contains(&"stored") {
                assert_misrouting_is_found(&mut history);
            }
            verdict
        }));
        let verdict = run.unwrap_or_default();
        let mut faults = PANICS.lock().split_off(0);
        faults.extend(verdict.faults.iter().map(|(kind, text)| format!("{kind:?}: {text}")));
        let result = SeedResult {
            seed,
            coverage: verdict.coverage.into_iter().map(str::to_owned).collect(),
            history: if faults.is_empty() { String::new() } else { history.to_string() },
            faults,
        };
        println!("{RESULT_MARK}{}", serde_json::to_string(&result).unwrap());
    }
}

/// Tests the ledger itself: sends all mail of a faultless history to a stranger instead.
fn assert_misrouting_is_found(history: &mut History) {
    for (party, _) in history.steps.iter_mut().flat_map(|step| &mut step.arrivals) {
        *party = Party::Remote("stranger@far.test".to_owned());
    }
    let faults = ledger::audit(history).faults;
    for kind in [Fault::Loss, Fault::Misdelivery] {
        assert!(faults.iter().any(|(found, _)| *found == kind), "the ledger finds no {kind:?}");
    }
}

/// Runs the seeds in about one process for each core. Threads would share the clock.
fn run_seeds(seeds: Range<u64>) -> Vec<SeedResult> {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    // With an even stride, some workers would get all the slower, even seeds.
    let cores = (cores | 1).min(seeds.clone().count());
    let start = |core| {
        let batch = Batch { seeds: seeds.start + core..seeds.end, stride: cores };
        thread::spawn(move || run_worker(&batch))
    };
    let workers = Vec::from_iter((0..cores as u64).map(start));
    let mut results = Vec::from_iter(workers.into_iter().flat_map(|worker| worker.join().unwrap()));
    results.sort_by_key(|result| result.seed);
    assert!(results.iter().map(|result| result.seed).eq(seeds));
    results
}

fn run_worker(batch: &Batch) -> Vec<SeedResult> {
    let (_, module) = module_path!().split_once("::").unwrap();
    let output = Command::new(env::current_exe().unwrap())
        .args([&format!("{module}::worker"), "--exact", "--ignored", "--nocapture"])
        .env(BATCH, serde_json::to_string(batch).unwrap())
        // Each node would load the system's CAs for the back end, which takes longer than a run.
        .env("SSL_CERT_FILE", "/dev/null")
        .env_remove("SSL_CERT_DIR")
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let lines = String::from_utf8(output.stdout).unwrap();
    let results = lines.lines().filter_map(|line| line.split_once(RESULT_MARK));
    results.map(|(_, json)| serde_json::from_str(json).unwrap()).collect()
}
