//! Model test of the rule of custody: each acknowledged copy of a message ends stored, accepted by
//! the next hop, bounced, discarded, held or expired, and nobody gets mail meant for another.
//!
//! `generator` derives a site and its events from a seed, `simulation` runs them against the server,
//! and `ledger` checks the resulting `history`. The ledger shares no code with the server.
//!
//! A failure prints its seed and history: `MAILROOK_CUSTODY_SEED=7` repeats it, and
//! `MAILROOK_CUSTODY_SEEDS=1000` tries that many. A seed fixes the choices of the generator, but not
//! the order in which concurrent deliveries end.

pub(super) mod content;
mod generator;
pub(super) mod history;
mod ledger;
pub(super) mod node;
mod observer;
pub(super) mod outside;
mod requests;
mod simulation;
mod site;

use std::{
    env,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    process::Command,
    thread,
};

use mailrook_types::Feature;
use serde::{Deserialize, Serialize};

use self::{history::History, ledger::Fault};

const SEEDS: u64 = 100;
const LONG_SEEDS: u64 = 10_000;

/// Number of seeds within which the ledger must find the faults of the previous feature level.
const PREVIOUS_LEVEL_SEEDS: u64 = 16;

/// Environment variable with the [`Batch`] of a worker process.
const BATCH: &str = "MAILROOK_CUSTODY_BATCH";

/// Marks the lines of a worker's output that hold a [`SeedResult`].
const RESULT_MARK: &str = "custody result: ";

/// Outcomes and features that [`SEEDS`] seeds must exercise.
const REQUIRED_COVERAGE: [&str; 39] = [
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
];

/// Seeds that one worker process runs.
#[derive(Serialize, Deserialize)]
struct Batch {
    level: u32,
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
    let number = |name| Some(env::var(name).ok()?.parse::<u64>().unwrap());
    let default = if env::var_os("MAILROOK_LONG").is_some() {
        LONG_SEEDS
    } else {
        SEEDS
    };
    let seeds = match number("MAILROOK_CUSTODY_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("MAILROOK_CUSTODY_SEEDS").unwrap_or(default),
    };
    let results = run_seeds(Feature::Custody.level(), seeds);
    let failed = Vec::from_iter(results.iter().filter(|result| !result.faults.is_empty()));
    if let Some(SeedResult {
        seed,
        faults,
        history,
        ..
    }) = failed.first()
    {
        let seeds = Vec::from_iter(failed.iter().map(|result| result.seed));
        let faults = faults.join("\n");
        panic!(
            "MAILROOK_CUSTODY_SEED={seed} fails:\n{faults}\n\n{history}\nfailed seeds: {seeds:?}"
        );
    }
    if results.len() as u64 >= SEEDS {
        let is_reached = |name: &str| {
            results
                .iter()
                .flat_map(|result| &result.coverage)
                .any(|reached| reached == name)
        };
        let missing = Vec::from_iter(
            REQUIRED_COVERAGE
                .into_iter()
                .filter(|name| !is_reached(name)),
        );
        assert!(missing.is_empty(), "no seed exercises {missing:?}");
    }
}

/// Below [`Feature::Custody`], the queue knows recipients by address and drops what it cannot
/// bounce.
#[test]
fn the_ledger_finds_loss_and_misdelivery_at_the_previous_feature_level() {
    let results = run_seeds(Feature::Custody.level() - 1, 0..PREVIOUS_LEVEL_SEEDS);
    for kind in [Fault::Loss, Fault::Misdelivery] {
        let mut faults = results.iter().flat_map(|result| &result.faults);
        assert!(
            faults.any(|fault| fault.starts_with(&format!("{kind:?}"))),
            "no {kind:?}"
        );
    }
}

#[test]
#[ignore = "subprocess of the tests above"]
fn worker() {
    let batch = env::var(BATCH).expect("set by the tests above");
    let Batch {
        level,
        seeds,
        stride,
    } = serde_json::from_str(&batch).unwrap();
    for seed in seeds.step_by(stride) {
        let mut history = History::default();
        let run = catch_unwind(AssertUnwindSafe(|| {
            simulation::run(seed, level, &mut history)
        }));
        assert!(
            run.is_ok(),
            "MAILROOK_CUSTODY_SEED={seed} panics after:\n{history}"
        );
        let verdict = ledger::audit(&history);
        let faults = verdict
            .faults
            .iter()
            .map(|(kind, text)| format!("{kind:?}: {text}"));
        let result = SeedResult {
            seed,
            faults: faults.collect(),
            coverage: verdict.coverage.into_iter().map(str::to_owned).collect(),
            history: if verdict.faults.is_empty() {
                String::new()
            } else {
                history.to_string()
            },
        };
        println!("{RESULT_MARK}{}", serde_json::to_string(&result).unwrap());
    }
}

/// Runs the seeds in one process for each core. Threads would share the clock.
fn run_seeds(level: u32, seeds: Range<u64>) -> Vec<SeedResult> {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let start = |core| {
        let batch = Batch {
            level,
            seeds: seeds.start + core..seeds.end,
            stride: cores,
        };
        thread::spawn(move || run_worker(&batch))
    };
    let workers = Vec::from_iter((0..cores as u64).map(start));
    let mut results = Vec::from_iter(
        workers
            .into_iter()
            .flat_map(|worker| worker.join().unwrap()),
    );
    results.sort_by_key(|result| result.seed);
    assert!(results.iter().map(|result| result.seed).eq(seeds));
    results
}

fn run_worker(batch: &Batch) -> Vec<SeedResult> {
    let (_, module) = module_path!().split_once("::").unwrap();
    let output = Command::new(env::current_exe().unwrap())
        .args([
            &format!("{module}::worker"),
            "--exact",
            "--ignored",
            "--nocapture",
        ])
        .env(BATCH, serde_json::to_string(batch).unwrap())
        // Each node would load the system's CAs for the back end, which takes longer than a run.
        .env("SSL_CERT_FILE", "/dev/null")
        .env_remove("SSL_CERT_DIR")
        .output()
        .unwrap();
    // The server survives the panic of a task, but the test must not pass.
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && !errors.contains("panicked"),
        "{errors}"
    );
    let lines = String::from_utf8(output.stdout).unwrap();
    let results = lines
        .lines()
        .filter_map(|line| line.split_once(RESULT_MARK));
    results
        .map(|(_, json)| serde_json::from_str(json).unwrap())
        .collect()
}
