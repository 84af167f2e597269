//! The SIGKILL loop: load, a kill at a random time, a restart, and a check of everything
//! acknowledged.
//!
//! Each worker has its own accounts and ledger, so that the acknowledgements of two clients need no
//! common order. After each kill every mailbox is read in full and checked; then every unanswered
//! delivery is sent again with the same bytes, and must be there exactly once.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::harness::{Account, Node, Ports, wait_until};
use crate::ledger::Violation;
use crate::peer::Peer;
pub use crate::worker::Job;
use crate::worker::Worker;

/// A server that can be killed and started again.
pub trait Victim {
    /// Its ports, which may change.
    fn ports(&self) -> Ports;
    /// Its accounts.
    fn accounts(&self) -> Vec<Account>;
    /// Kills all its processes with SIGKILL.
    fn kill9(&mut self) -> io::Result<()>;
    /// Starts it again on the remaining data.
    fn start_again(&mut self) -> io::Result<()>;
}

impl Victim for Node {
    fn ports(&self) -> Ports {
        Node::ports(self)
    }
    fn accounts(&self) -> Vec<Account> {
        self.info().accounts.clone()
    }
    fn kill9(&mut self) -> io::Result<()> {
        Node::kill9(self)
    }
    fn start_again(&mut self) -> io::Result<()> {
        self.restart()
    }
}

impl Victim for Peer {
    fn ports(&self) -> Ports {
        Peer::ports(self)
    }
    fn accounts(&self) -> Vec<Account> {
        Peer::accounts(self)
    }
    fn kill9(&mut self) -> io::Result<()> {
        Peer::kill9(self)
    }
    fn start_again(&mut self) -> io::Result<()> {
        self.restart()
    }
}

/// Options of the loop.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Seed of all random choices; a failure prints it.
    pub seed: u64,
    /// Number of kills.
    pub rounds: u32,
    /// Includes delivery by SMTP. Not for Postfix, which accepts mail before it is delivered.
    pub smtp: bool,
    /// Repeats unanswered deliveries, and requires each message exactly once. Not for Dovecot,
    /// which does not support this.
    pub retry: bool,
    /// Requires that a command that adds several messages adds all or none. Not for Dovecot's
    /// maildir, where each is a file. Without it there is no MOVE, which Dovecot runs in two steps.
    pub whole: bool,
    /// Longest time from the beginning of the load to the kill; the shortest is 30 ms.
    pub kill_after_ms_max: u64,
    /// Ends the loop at the first round with a violation.
    pub stop_at_first: bool,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            seed: 1,
            rounds: 20,
            smtp: true,
            retry: true,
            whole: true,
            kill_after_ms_max: 1_200,
            stop_at_first: true,
        }
    }
}

/// Results of the loop.
#[derive(Debug, Default)]
pub struct Report {
    /// Number of rounds.
    pub rounds: u32,
    /// Messages and copies that the server acknowledged and kept.
    pub kept: usize,
    /// Messages that were sent, and copies that were requested.
    pub sent: usize,
    /// Commands whose answer a kill prevented.
    pub unanswered: usize,
    /// Longest time from the restart to the first answer, in ms.
    pub recovery_ms_max: u128,
    /// Number of acknowledged commands of each job. Zero means that a job was not tested.
    pub work: BTreeMap<Job, usize>,
    /// Broken promises.
    pub violations: Vec<Violation>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} rounds, {} messages sent, {} kept or deleted as told, {} unanswered at a kill, {} ms the longest recovery, acknowledged {:?}, {} violations",
            self.rounds,
            self.sent,
            self.kept,
            self.unanswered,
            self.recovery_ms_max,
            self.work,
            self.violations.len()
        )?;
        self.violations.iter().take(30).try_for_each(|v| writeln!(f, "  {v}"))
    }
}

/// Accounts of a worker that delivers; the others have one.
const DELIVERY_ACCOUNTS: usize = 2;

/// Timeout for the first acknowledged command of every worker.
const FIRST_WORK_TIMEOUT: Duration = Duration::from_secs(60);

/// Interval of progress reports, in rounds.
const ROUNDS_TOLD: u32 = 50;

/// Runs the loop. An error is one of the harness, such as a failed restart; the report lists broken
/// promises.
pub fn run(victim: &mut dyn Victim, plan: &Plan) -> io::Result<Report> {
    let mut random = StdRng::seed_from_u64(plan.seed);
    let accounts = victim.accounts();
    let mut workers = workers(&accounts, plan);
    let mut report = Report::default();
    for worker in &mut workers {
        worker.prepare(victim.ports())?;
    }
    for _ in 0..plan.rounds {
        report.rounds += 1;
        let delay = Duration::from_millis(random.random_range(30..=plan.kill_after_ms_max.max(31)));
        report.violations.extend(load_and_kill(victim, &mut workers, delay)?);
        report.unanswered += workers.iter().map(Worker::unanswered).sum::<usize>();
        let begin = Instant::now();
        victim.start_again()?;
        report.recovery_ms_max = report.recovery_ms_max.max(begin.elapsed().as_millis());
        let ports = victim.ports();
        for worker in &mut workers {
            report.violations.extend(worker.inspect(ports)?);
        }
        // The next round needs mailboxes in their expected state.
        if plan.stop_at_first && !report.violations.is_empty() {
            break;
        }
        for worker in &mut workers {
            if plan.retry && worker.resend(ports)? {
                report.violations.extend(worker.inspect(ports)?);
            }
            worker.tidy(ports)?;
        }
        if report.rounds % ROUNDS_TOLD == 0 {
            #[cfg_attr(
                not(test),
                expect(clippy::print_stderr, reason = "the run takes half an hour")
            )]
            {
                eprintln!("{} of {} rounds of kill -9", report.rounds, plan.rounds);
            }
        }
    }
    for worker in &workers {
        let (sent, kept) = worker.counts();
        report.sent += sent;
        report.kept += kept;
        let (job, acknowledged) = worker.work();
        *report.work.entry(job).or_default() += acknowledged;
    }
    Ok(report)
}

fn workers(accounts: &[Account], plan: &Plan) -> Vec<Worker> {
    let mut jobs = vec![Job::Lmtp, Job::Lmtp, Job::Lmtp, Job::Append, Job::Append, Job::Append];
    jobs.extend([Job::Change, Job::Change, Job::Change, Job::Pop3, Job::Pop3]);
    jobs.extend([Job::MultiAppend, Job::MultiAppend, Job::Copy, Job::Copy]);
    if plan.smtp {
        jobs.extend([Job::Smtp, Job::Smtp, Job::Smtp]);
    }
    let mut next = 0;
    let mut made = Vec::new();
    for (number, job) in jobs.into_iter().enumerate() {
        let count = if matches!(job, Job::Smtp | Job::Lmtp) { DELIVERY_ACCOUNTS } else { 1 };
        let own: Vec<Account> = accounts.iter().skip(next).take(count).cloned().collect();
        next += count;
        let seed = plan.seed * 1_000 + number as u64;
        made.push(Worker::new(job, own, seed, plan.whole));
    }
    made
}

fn load_and_kill(
    victim: &mut dyn Victim,
    workers: &mut [Worker],
    delay: Duration,
) -> io::Result<Vec<Violation>> {
    let ports = victim.ports();
    let (stop, dying) = (AtomicBool::new(false), AtomicBool::new(false));
    let load = |worker: &mut Worker| {
        // A server that dies ends the session; a living one has no reason to.
        let error = worker.load(ports, &stop).err();
        let error = error.filter(|_| !dying.load(Ordering::SeqCst));
        error.map(|error| worker.broken_off(&error))
    };
    let counters: Vec<_> = workers.iter().map(Worker::counter).collect();
    thread::scope(|scope| {
        let loads: Vec<_> = workers.iter_mut().map(|worker| scope.spawn(|| load(worker))).collect();
        // On a slow machine every kill could come before some job's first command. The counters
        // keep their values, so only the first round waits. The report shows a job that never works.
        let _ = wait_until(FIRST_WORK_TIMEOUT, "every worker's first command", || {
            counters.iter().all(|count| count.load(Ordering::Relaxed) > 0)
        });
        thread::sleep(delay);
        dying.store(true, Ordering::SeqCst);
        let killed = victim.kill9();
        stop.store(true, Ordering::Relaxed);
        let broken_off = loads.into_iter().filter_map(|load| match load.join() {
            Ok(broken_off) => broken_off,
            Err(panic) => std::panic::resume_unwind(panic),
        });
        let broken_off = broken_off.collect();
        killed.map(|()| broken_off)
    })
}
