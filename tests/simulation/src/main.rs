//! Simulation of whole sites, in which a seed determines everything.
//!
//! The real program runs as servers and commands on the machines of `mailrook-simulated-os`. [`plan`]
//! generates the site and the events, [`actors`] carry them out, and [`checker`] judges what they see.
//! [`campaign`] gives each seed a real process of its own.
//!
//! *Architecture Invariant:* the checker reads no state of a server, except to compare replicas,
//! and to run the state machine's own check.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "this is a command")]

mod actors;
mod campaign;
mod checker;
mod child;
mod expected;
mod mail;
mod plan;
mod report;
mod run;
mod shrink;
mod world;

use std::{
    fmt::Display,
    fs, io,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use clap::Parser;

/// Simulates sites under faults, and checks Mailrook's guarantees.
#[derive(Parser)]
#[command(name = "./mailrook-dev simulate")]
struct Arguments {
    /// Run this seed alone, and print its events
    #[arg(conflicts_with_all = ["hours", "seeds", "first", "resume"])]
    seed: Option<u64>,
    /// Run seeds for this long
    #[arg(long, value_parser = parse_hours, allow_negative_numbers = true)]
    hours: Option<Duration>,
    /// Run this many seeds [default: 20, unless --hours is given]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// Begin with this seed [default: a random one]
    #[arg(long, value_name = "SEED")]
    first: Option<u64>,
    /// Run only seeds whose site and events have these texts in this order, such as "nodes: 2,revert"
    #[arg(long, value_name = "TEXT,…", value_delimiter = ',', conflicts_with = "seed")]
    having: Vec<String>,
    /// Record the results in this file, and go on from those that it has
    #[arg(long, value_name = "FILE")]
    resume: Option<PathBuf>,
    /// Number of runs to spend on shrinking a failure
    #[arg(long, value_name = "RUNS", default_value_t = 40)]
    shrink: usize,
    /// With a seed: play only the events with these numbers
    #[arg(long, value_name = "N,…", value_delimiter = ',', num_args = 0.., requires = "seed")]
    events: Option<Vec<usize>>,
    /// Write the output of all servers and commands to DIR/SEED.log; without a seed, only for failures
    #[arg(long, value_name = "DIR")]
    log: Option<PathBuf>,
    /// Run the seed in this process, on the core with this index, and print the report as JSON
    #[arg(long, hide = true, requires = "seed")]
    child: Option<usize>,
}

fn parse_hours(text: &str) -> Result<Duration, &'static str> {
    let time = text.parse().ok().and_then(|it: f64| Duration::try_from_secs_f64(it * 3_600.0).ok());
    time.filter(|time| !time.is_zero()).ok_or("expected a positive number, such as 0.5")
}

/// Adds a path to an error.
fn error_at(path: &Path, error: impl Display) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}

impl Arguments {
    /// Returns the path of a seed's log, whose directory it creates.
    fn log_of(&self, seed: u64) -> io::Result<Option<PathBuf>> {
        let Some(dir) = &self.log else {
            return Ok(None);
        };
        fs::create_dir_all(dir).map_err(|error| error_at(dir, error))?;
        Ok(Some(dir.join(format!("{seed}.log"))))
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let passed = match (arguments.seed, arguments.child) {
        (Some(seed), Some(core)) => {
            child::main(seed, arguments.events.as_deref(), core).map(|()| true)
        }
        (Some(seed), None) => campaign::run_one(seed, &arguments),
        (None, _) => campaign::run_many(&arguments),
    };
    match passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("simulate: {error}");
            ExitCode::from(2)
        }
    }
}
