//! The fault loop: load, faults at random times, and after every few rounds a check of everything
//! acknowledged.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::clients::Clients;
use super::fault::Fault;
use super::rig::Cluster;
use crate::ledger::Violation;
use crate::worker::Job;

/// Interval of progress reports, in rounds.
const ROUNDS_TOLD: u32 = 20;

/// Interval in rounds at which all mail is removed, so that checks do not take longer and longer.
/// Its space is free an hour later, as bodies are kept that long for their readers.
const ROUNDS_KEPT: u32 = 30;

/// Options of the loop.
#[derive(Debug, Clone)]
pub struct Rounds {
    /// Seed of all random choices; a failure prints it.
    pub seed: u64,
    /// Number of rounds.
    pub count: u32,
    /// Rounds between two checks.
    pub look_every: u32,
    /// Longest fault. Most last from 200 ms up to 2 s, and some up to this: elections after silence
    /// take longer than most faults.
    pub fault_ms_max: u64,
}

/// Longest duration of an ordinary fault.
const FAULT_MS_USUAL: u64 = 2_000;
/// One round in this many has long faults.
const LONG_ONE_IN: u32 = 4;

/// Results of the loop.
#[derive(Debug, Default)]
pub struct RoundsReport {
    /// Number of rounds.
    pub rounds: u32,
    /// Number of faults of each kind.
    pub faults: BTreeMap<&'static str, u32>,
    /// Messages that were sent, and copies that were requested.
    pub sent: usize,
    /// Messages and copies that were kept or deleted as requested.
    pub kept: usize,
    /// Commands without an answer at the checks.
    pub unanswered: usize,
    /// Sessions that were lost, as faults permit.
    pub excused: usize,
    /// Longest time until all nodes were ready and all groups whole, in ms.
    pub whole_ms_max: u128,
    /// Number of acknowledged commands of each job.
    pub work: BTreeMap<Job, usize>,
    /// Faults since the last successful check.
    pub last: Vec<String>,
    /// Broken promises.
    pub violations: Vec<Violation>,
}

impl RoundsReport {
    fn count_in(&mut self, clients: &Clients) {
        let (sent, kept) = clients.counts();
        self.sent += sent;
        self.kept += kept;
        self.excused += clients.excused();
        for (job, acknowledged) in clients.acknowledged() {
            *self.work.entry(job).or_default() += acknowledged;
        }
    }
}

impl fmt::Display for RoundsReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} rounds of {:?}; {} messages sent, {} kept or deleted as told, {} commands unanswered, {} sessions broken off, {} ms the longest until all was whole, acknowledged {:?}, {} violations",
            self.rounds,
            self.faults,
            self.sent,
            self.kept,
            self.unanswered,
            self.excused,
            self.whole_ms_max,
            self.work,
            self.violations.len()
        )?;
        if !self.violations.is_empty() {
            writeln!(f, "after {}", self.last.join("; "))?;
        }
        let some = self.violations.iter().take(30);
        some.into_iter().try_for_each(|v| writeln!(f, "  {v}"))
    }
}

/// Runs the loop to its end, or to the first check that fails.
pub fn run_rounds(cluster: &mut Cluster, plan: &Rounds) -> io::Result<RoundsReport> {
    let mut random = StdRng::seed_from_u64(plan.seed);
    let mut clients = Clients::new(cluster.accounts(), plan.seed, &cluster.spaces())?;
    let mut report = RoundsReport::default();
    let nodes_at_first = cluster.numbers().len();
    while report.rounds < plan.count && report.violations.is_empty() {
        let rounds = plan.look_every.min(plan.count - report.rounds);
        report.last.clear();
        let mut rounds_and_look = || -> io::Result<()> {
            for _ in 0..rounds {
                let faults = |cluster: &mut Cluster, report: &mut RoundsReport| {
                    strike(cluster, &mut random, plan, nodes_at_first, report)
                };
                under_load(cluster, &mut clients, &mut report, faults)?;
                report.rounds += 1;
            }
            let begin = Instant::now();
            cluster.wait_until_whole()?;
            report.whole_ms_max = report.whole_ms_max.max(begin.elapsed().as_millis());
            report.unanswered += clients.unanswered();
            look(cluster, &mut clients, &mut report)
        };
        rounds_and_look().map_err(|e| {
            let after = format!("round {}, after {}", report.rounds, report.last.join("; "));
            io::Error::new(e.kind(), format!("{after}: {e}"))
        })?;
        tell(cluster, &report, plan);
        if report.rounds % ROUNDS_KEPT < plan.look_every && report.rounds < plan.count {
            report.count_in(&clients);
            clients.remove_everything(&cluster.spaces())?;
            let seed = plan.seed.wrapping_add(report.rounds.into());
            clients = Clients::new(cluster.accounts(), seed, &cluster.spaces())?;
        }
    }
    report.count_in(&clients);
    Ok(report)
}

/// Prints the progress of a long run.
fn tell(cluster: &Cluster, report: &RoundsReport, plan: &Rounds) {
    if report.rounds % ROUNDS_TOLD < plan.look_every {
        #[cfg_attr(not(test), expect(clippy::print_stderr, reason = "the run takes an hour"))]
        {
            eprintln!("{} of {} rounds of faults\n{}", report.rounds, plan.count, cluster.disks());
        }
    }
}

/// Runs the load with faults, and heals them at the end.
fn under_load(
    cluster: &mut Cluster,
    clients: &mut Clients,
    report: &mut RoundsReport,
    faults: impl FnOnce(&mut Cluster, &mut RoundsReport) -> io::Result<()>,
) -> io::Result<()> {
    let (stop, spaces, begun) = (AtomicBool::new(false), cluster.spaces(), clients.begun());
    let (struck, found) = thread::scope(|scope| {
        let load = scope.spawn(|| clients.work(&spaces, &stop));
        let struck = begun.wait().and_then(|()| faults(cluster, report));
        stop.store(true, Ordering::Relaxed);
        match load.join() {
            Ok(found) => (struck, found),
            Err(panic) => std::panic::resume_unwind(panic),
        }
    });
    struck?;
    report.violations.extend(found?);
    Ok(())
}

fn strike(
    cluster: &mut Cluster,
    random: &mut StdRng,
    plan: &Rounds,
    nodes_at_first: usize,
    report: &mut RoundsReport,
) -> io::Result<()> {
    let fault_ms_max = match random.random_ratio(1, LONG_ONE_IN) {
        true => plan.fault_ms_max,
        false => plan.fault_ms_max.min(FAULT_MS_USUAL),
    };
    let nap = |random: &mut StdRng| {
        let ms = random.random_range(200..=fault_ms_max.max(201));
        thread::sleep(Duration::from_millis(ms));
    };
    nap(random);
    let mut faults = vec![Fault::draw(random, cluster, nodes_at_first)];
    if random.random_ratio(1, 2) {
        faults.push(Fault::draw_sudden(random, cluster));
    }
    for fault in faults {
        report.last.push(fault.to_string());
        *report.faults.entry(fault.kind()).or_default() += 1;
        fault.begin(cluster)?;
        nap(random);
        report.violations.extend(fallen(cluster));
    }
    cluster.heal()?;
    // The load continues while the faults are healed.
    nap(random);
    report.violations.extend(fallen(cluster));
    Ok(())
}

/// Nodes whose process ended by itself: no fault here is a reason for it.
fn fallen(cluster: &mut Cluster) -> Vec<Violation> {
    let fallen = cluster.fallen().into_iter();
    fallen
        .map(|number| Violation {
            account: cluster.member(number).name(),
            what: format!("ended by itself:\n{}", cluster.member(number).log_tail(20)),
        })
        .collect()
}

fn look(cluster: &mut Cluster, clients: &mut Clients, report: &mut RoundsReport) -> io::Result<()> {
    report.violations.extend(clients.look(&cluster.spaces())?);
    if let Err(error) = cluster.verify() {
        report
            .violations
            .push(Violation { account: "the copies".to_owned(), what: error.to_string() });
    }
    Ok(())
}
