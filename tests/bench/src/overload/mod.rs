//! Quiet users beside heavy loads, on three nodes and on the peer; and large messages on nodes with
//! little memory. `docs/reference/performance.md` describes the method.

pub(crate) mod health;
mod loads;
mod memory_limit;
mod options;
mod report;
mod server;

use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use mailrook_tests::harness::cpu_of_self_ms;
use mailrook_tests::overload::{Load, quiet_user, watch};

pub use options::OverloadOptions;

use super::search_index;
use crate::table::machine;
use options::{MEMORY, Scenario};
use report::{Measurement, Table};
use server::{Server, ServerKind};

/// Pause between two commands of a quiet user, and between two health checks.
const PAUSE: Duration = Duration::from_millis(200);

/// Runs the selected loads, each on new servers, and writes the tables to `out`. Each row also goes
/// to `progress` at once. A load that cannot be measured fails the run only at its end.
pub fn measure_overload(
    options: &OverloadOptions,
    folder: &Path,
    out: &mut dyn Write,
    progress: &mut dyn Write,
) -> io::Result<()> {
    let mut waits = Table::new(&report::COLUMNS);
    let mut memory = Table::new(&memory_limit::COLUMNS);
    for _ in 0..options.rounds {
        for scenario in loads::SCENARIOS.iter().filter(|it| options.includes(it.name)) {
            for &kind in &options.servers {
                let size = options.size(scenario.size);
                let label = format!("{} {size}, {}", scenario.name, kind.name());
                let row = measure(scenario, kind, options, folder).map(Measurement::into_row);
                waits.push(&label, row, progress)?;
            }
        }
        if options.includes(MEMORY) && options.servers.contains(&ServerKind::Cluster) {
            let size = options.size(memory_limit::SIZE);
            let label =
                format!("{MEMORY} {size}, {} × {} MiB", options.nodes, options.limit_mebibytes);
            memory.push(&label, memory_limit::measure(size, options), progress)?;
        }
    }
    writeln!(out, "{}\n{waits}{memory}", machine())?;
    match waits.failures + memory.failures {
        0 => Ok(()),
        count => Err(io::Error::other(format!("rows not measured: {count}"))),
    }
}

fn measure(
    scenario: &Scenario,
    kind: ServerKind,
    options: &OverloadOptions,
    folder: &Path,
) -> io::Result<Measurement> {
    let mut server = Server::start(kind, scenario.has_small_disks, options.timeout, folder)?;
    let mut load = (scenario.load)(&mut server, options.size(scenario.size))?;
    match server.cluster() {
        // Threads inherit the network namespace.
        Some(cluster) => cluster.member(0).space().within(|| observe(&server, &mut *load))?,
        None => observe(&server, &mut *load),
    }
}

fn observe(server: &Server, load: &mut dyn Load) -> io::Result<Measurement> {
    let site = &server.site;
    let mut checks = Vec::new();
    for user in &server.users.quiet {
        checks.extend(quiet_user(site, user)?);
    }
    load.prepare(site)?;
    server.cluster().map_or(Ok(()), search_index::await_cluster)?;
    let cpu_before_ms = cpu_of_self_ms();
    let run = || {
        let started = Instant::now();
        watch(checks, PAUSE, || (load.run(site), started.elapsed()))
    };
    let (((answers, elapsed), quiet), health) = match server.cluster() {
        Some(cluster) => {
            let (result, health) = health::during(cluster, run);
            (result, Some(health))
        }
        None => (run(), None),
    };
    Ok(Measurement {
        generator_cpu: Duration::from_millis(cpu_of_self_ms() - cpu_before_ms),
        answers: answers?,
        elapsed,
        quiet,
        health,
        lone_copy: load.lone_copy(),
        mismatches: load.verify(site),
    })
}
