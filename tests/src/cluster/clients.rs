//! Load clients that continue at another node when theirs fails, and compare everything through
//! every node.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::excuse::is_excused;
use super::member::PORTS;
use super::space::Space;
use crate::client::set_patience;
use crate::harness::{Account, is_long, wait_until};
use crate::ledger::Violation;
use crate::worker::{Job, Worker};

/// Timeout of a client before it tries the next node: above the five seconds that a silent failure
/// may take.
const PATIENCE: Duration = Duration::from_secs(8);
/// Longest time for which a node continues a command whose client has given up: its timeout for a
/// call to a shard. Until then the command may still take effect, and a check does not show the
/// final state.
const UNDER_WAY_MAX: Duration = Duration::from_secs(20);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(30);
/// Pause between two steps of a paced client.
const PACE: Duration = Duration::from_millis(150);
/// Time for the clients to begin, and for the mailboxes to be readable after all faults are healed.
const READABLE_WITHIN: Duration = Duration::from_secs(90);
/// Messages that a client sends before it pauses until the round's end; several nodes read all of
/// them back.
const SHARE: usize = 120;
/// Jobs of the clients: each one once, and those with the most variation twice.
const JOBS: [Job; 12] = [
    Job::Smtp,
    Job::Smtp,
    Job::Lmtp,
    Job::Lmtp,
    Job::Append,
    Job::Append,
    Job::MultiAppend,
    Job::Copy,
    Job::Change,
    Job::Change,
    Job::Pop3,
    Job::Pop3,
];
/// Accounts of a client that delivers, usually on several shards; the others have one.
const DELIVERY_ACCOUNTS: usize = 3;

/// A client and its node.
pub struct Client {
    worker: Worker,
    random: StdRng,
    /// Index into the list of nodes, which may change.
    at: usize,
    excused: usize,
    /// Time at which it gave up on a node that was running.
    gave_up: Option<Instant>,
}

/// Progress of all clients.
pub struct Begun(Vec<(Arc<AtomicUsize>, usize)>);

impl Begun {
    /// Waits until every client has had a command acknowledged since [`Clients::begun`].
    pub fn wait(&self) -> io::Result<()> {
        let begun = || self.0.iter().all(|(count, before)| count.load(Ordering::Relaxed) > *before);
        wait_until(READABLE_WITHIN, "every client to have done something", begun)
    }
}

/// All load clients.
pub struct Clients(Vec<Client>);

impl Clients {
    /// Number of accounts that they need.
    pub fn accounts_needed() -> usize {
        JOBS.into_iter().map(accounts_of).sum()
    }

    /// Makes the clients of these accounts, and their mailboxes.
    pub fn new(accounts: &[Account], seed: u64, spaces: &[Arc<Space>]) -> io::Result<Self> {
        let mut rest = accounts;
        let mut clients = Vec::new();
        for (number, job) in JOBS.into_iter().enumerate() {
            let (own, others) = rest
                .split_at_checked(accounts_of(job))
                .ok_or_else(|| io::Error::other("too few accounts"))?;
            rest = others;
            let seed = seed.wrapping_mul(1_000) + number as u64;
            clients.push(Client {
                worker: Worker::new(job, own.to_vec(), seed, true).with_share(SHARE),
                random: StdRng::seed_from_u64(seed),
                at: number,
                excused: 0,
                gave_up: None,
            });
        }
        let mut clients = Self(clients);
        clients.each(spaces, |client, spaces| {
            client.until_done(spaces, "make its mailboxes", |worker| worker.prepare(PORTS))
        })?;
        Ok(clients)
    }

    /// Has the clients pause between their steps, except in long runs. Their share then lasts
    /// through a fault of many seconds, and they leave the processor to the nodes.
    pub fn pace(&mut self) {
        if !is_long() {
            for client in &mut self.0 {
                client.worker.set_pause(PACE);
            }
        }
    }

    /// Works until told to stop. Returns errors that no fault excuses.
    pub fn work(&mut self, spaces: &[Arc<Space>], stop: &AtomicBool) -> io::Result<Vec<Violation>> {
        self.each(spaces, |client, spaces| client.work(spaces, stop))
            .map(|found| found.into_iter().flatten().collect())
    }

    /// Reads everything through every node and compares; then repeats each unanswered delivery,
    /// which must be there exactly once.
    pub fn look(&mut self, spaces: &[Arc<Space>]) -> io::Result<Vec<Violation>> {
        self.each(spaces, Client::look).map(|found| found.into_iter().flatten().collect())
    }

    /// Removes all mail, for the next users of the accounts.
    pub fn remove_everything(mut self, spaces: &[Arc<Space>]) -> io::Result<()> {
        self.each(spaces, |client, spaces| {
            client.until_done(spaces, "leave", |worker| worker.remove_everything(PORTS))
        })
        .map(drop)
    }

    /// Job of each client, with its number of acknowledged commands.
    pub fn acknowledged(&self) -> impl Iterator<Item = (Job, usize)> {
        self.0.iter().map(|client| client.worker.work())
    }

    /// Progress to wait for while the clients work: a fault before they have begun would test
    /// nothing.
    pub fn begun(&self) -> Begun {
        Begun(
            self.0
                .iter()
                .map(|client| client.worker.counter())
                .map(|count| (Arc::clone(&count), count.load(Ordering::Relaxed)))
                .collect(),
        )
    }

    /// Counter of the acknowledged commands of the client with this job.
    pub fn counter(&self, job: Job) -> Option<Arc<AtomicUsize>> {
        let client = self.0.iter().find(|c| c.worker.work().0 == job)?;
        Some(client.worker.counter())
    }

    /// Numbers of messages sent, and of those kept or deleted as requested.
    pub fn counts(&self) -> (usize, usize) {
        let counts = self.0.iter().map(|client| client.worker.counts());
        counts.fold((0, 0), |(a, b), (c, d)| (a + c, b + d))
    }

    /// Number of commands without an answer.
    pub fn unanswered(&self) -> usize {
        self.0.iter().map(|c| c.worker.unanswered()).sum()
    }

    /// Number of times that a client had to change nodes.
    pub fn excused(&self) -> usize {
        self.0.iter().map(|client| client.excused).sum()
    }

    /// Runs each client in its own thread, which may enter namespaces.
    fn each<T: Send>(
        &mut self,
        spaces: &[Arc<Space>],
        work: impl Fn(&mut Client, &[Arc<Space>]) -> io::Result<T> + Sync,
    ) -> io::Result<Vec<T>> {
        let run = |client: &mut Client| {
            set_patience(PATIENCE);
            work(client, spaces)
        };
        thread::scope(|scope| {
            let threads: Vec<_> = self.0.iter_mut().map(|c| scope.spawn(|| run(c))).collect();
            let ended = threads.into_iter().map(|thread| thread.join());
            ended.map(|ended| ended.unwrap_or_else(|e| std::panic::resume_unwind(e))).collect()
        })
    }
}

fn accounts_of(job: Job) -> usize {
    match job {
        Job::Smtp | Job::Lmtp => DELIVERY_ACCOUNTS,
        _ => 1,
    }
}

impl Client {
    fn work(&mut self, spaces: &[Arc<Space>], stop: &AtomicBool) -> io::Result<Vec<Violation>> {
        let mut found = Vec::new();
        let mut again = false;
        while !stop.load(Ordering::Relaxed) {
            spaces[self.at % spaces.len()].enter()?;
            // As an MTA does: an unanswered message is sent again, and must not be duplicated.
            let worked = match again {
                true => self.worker.resend(PORTS).map(drop),
                false => Ok(()),
            };
            match worked.and_then(|()| self.worker.load(PORTS, stop)) {
                Ok(()) => again = false,
                Err(error) => {
                    again = true;
                    self.excused += 1;
                    if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock) {
                        self.gave_up = Some(Instant::now());
                    }
                    if !is_excused(&error) {
                        found.push(self.denied(&error));
                    }
                    self.at += self.random.random_range(1..spaces.len().max(2));
                    thread::sleep(PAUSE);
                }
            }
        }
        Ok(found)
    }

    fn look(&mut self, spaces: &[Arc<Space>]) -> io::Result<Vec<Violation>> {
        if let Some(gave_up) = self.gave_up.take() {
            thread::sleep(UNDER_WAY_MAX.saturating_sub(gave_up.elapsed()));
        }
        let mut found = self.look_through_all(spaces)?;
        // The next step needs mailboxes in their expected state.
        if found.is_empty() {
            let sent = self.until_done(spaces, "send again", |worker| worker.resend(PORTS))?;
            if sent {
                found.extend(self.look_through_all(spaces)?);
            }
            self.until_done(spaces, "empty its mailboxes", |worker| worker.tidy(PORTS))?;
        }
        Ok(found)
    }

    fn look_through_all(&mut self, spaces: &[Arc<Space>]) -> io::Result<Vec<Violation>> {
        let mut found = Vec::new();
        for space in spaces {
            let one = std::slice::from_ref(space);
            let what = "read its mailboxes through one node";
            found.extend(self.until_done(one, what, |worker| worker.inspect(PORTS))?);
        }
        Ok(found)
    }

    /// Repeats an operation until it works, as a leader may be changing.
    fn until_done<T>(
        &mut self,
        spaces: &[Arc<Space>],
        what: &str,
        mut work: impl FnMut(&mut Worker) -> io::Result<T>,
    ) -> io::Result<T> {
        let begin = Instant::now();
        loop {
            spaces[self.at % spaces.len()].enter()?;
            match work(&mut self.worker) {
                Ok(done) => return Ok(done),
                Err(error) if is_excused(&error) && begin.elapsed() < READABLE_WITHIN => {
                    self.at += 1;
                    thread::sleep(PAUSE);
                }
                Err(error) => {
                    let (job, _) = self.worker.work();
                    let text = format!("{job:?} could not {what} once all was healed: {error}");
                    return Err(io::Error::new(error.kind(), text));
                }
            }
        }
    }

    fn denied(&self, error: &io::Error) -> Violation {
        let mut violation = self.worker.broken_off(error);
        violation.what = format!("denied: {}", violation.what);
        violation
    }
}
