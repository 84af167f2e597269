//! A cluster of three nodes that is filled with realistic mail.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::{Cluster, ClusterOptions, PORTS, Space};
use crate::client::{Smtp, dot_stuffed};
use crate::corpus::Corpus;
use crate::harness::in_parallel;

/// Concurrent LMTP sessions, as in the delivery loads.
const SESSIONS: usize = 20;
/// Messages from which the delivered ones are made: enough for the corpus's rare large ones.
const TEMPLATES: usize = 1_500;
/// Seed of the corpus.
const SEED: u64 = 35;
/// Time for which a deferred message is repeated: a shard may be electing its leader.
const DEFERRAL_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before a deferred message is repeated.
const DEFERRAL_DELAY: Duration = Duration::from_millis(100);

/// A cluster with a source of mail. All mail arrives at the first node, so any other may be stopped.
pub struct FilledCluster {
    /// The nodes.
    pub cluster: Cluster,
    source: Arc<MailSource>,
}

/// Mail that was acknowledged.
#[derive(Debug, Clone, Copy, Default)]
pub struct Delivered {
    /// Number of messages.
    pub messages: u64,
    /// Their size as sent, before the store compresses them.
    pub bytes: u64,
    /// Duration in seconds.
    pub seconds: f64,
}

struct MailSource {
    space: Arc<Space>,
    users: Vec<String>,
    /// Dot-stuffed messages.
    templates: Vec<Vec<u8>>,
    next_serial: AtomicU64,
}

impl FilledCluster {
    /// Starts a cluster, and fills it with `bytes` of mail.
    pub fn start(options: ClusterOptions, bytes: u64) -> io::Result<Self> {
        let cluster = Cluster::start(options)?;
        let mut corpus = Corpus::new(SEED);
        let templates = (0..TEMPLATES).map(|_| dot_stuffed(&corpus.message().bytes));
        let source = Arc::new(MailSource {
            space: Arc::clone(cluster.member(0).space()),
            users: cluster.accounts().iter().map(|a| a.user.clone()).collect(),
            templates: templates.collect(),
            next_serial: AtomicU64::new(0),
        });
        let filled = Self { cluster, source };
        filled.fill(bytes)?;
        Ok(filled)
    }

    /// Delivers at least `bytes` more, to the inboxes of all accounts in turn. No two messages share a body.
    pub fn fill(&self, bytes: u64) -> io::Result<Delivered> {
        self.source.deliver(|delivered| delivered >= bytes)
    }

    /// Delivers as fast as the cluster accepts, for this time.
    pub fn deliver_for(&self, time: Duration) -> io::Result<Delivered> {
        let begun = Instant::now();
        self.source.deliver(|_| begun.elapsed() >= time)
    }

    /// Delivers as fast as the cluster accepts while `work` runs, but no longer than `time_max`.
    pub fn deliver_during(
        &mut self,
        time_max: Duration,
        work: impl FnOnce(&mut Cluster) -> io::Result<()>,
    ) -> io::Result<Delivered> {
        let (source, cluster) = (&self.source, &mut self.cluster);
        let (stop, begun) = (AtomicBool::new(false), Instant::now());
        let is_done = |_: u64| stop.load(Ordering::Relaxed) || begun.elapsed() >= time_max;
        thread::scope(|scope| {
            let delivering = scope.spawn(|| source.deliver(is_done));
            let worked = work(cluster);
            stop.store(true, Ordering::Relaxed);
            let delivered = delivering.join();
            worked?;
            delivered.map_err(|_panic| io::Error::other("the deliveries panicked"))?
        })
    }
}

impl Delivered {
    /// Messages per second.
    pub fn per_second(&self) -> f64 {
        self.messages as f64 / self.seconds
    }
}

impl MailSource {
    /// Delivers until `is_done`, which gets the bytes delivered so far.
    fn deliver(&self, is_done: impl Fn(u64) -> bool + Sync) -> io::Result<Delivered> {
        let (messages, bytes) = (AtomicU64::new(0), AtomicU64::new(0));
        let begun = Instant::now();
        in_parallel(SESSIONS, |_| {
            self.space.enter()?;
            let mut session = None;
            while !is_done(bytes.load(Ordering::Relaxed)) {
                bytes.fetch_add(self.deliver_next(&mut session)?, Ordering::Relaxed);
                messages.fetch_add(1, Ordering::Relaxed);
            }
            session.map_or(Ok(()), Smtp::quit)
        })?;
        Ok(Delivered {
            messages: messages.into_inner(),
            bytes: bytes.into_inner(),
            seconds: begun.elapsed().as_secs_f64(),
        })
    }

    /// Delivers one message, and repeats it after a failure, as an MTA does. Returns its size.
    fn deliver_next(&self, session: &mut Option<Smtp>) -> io::Result<u64> {
        let serial = self.next_serial.fetch_add(1, Ordering::Relaxed) as usize;
        let user = &self.users[serial % self.users.len()];
        let header = format!("X-Serial: {serial}\r\n");
        let mut text = [header.as_bytes(), &self.templates[serial % TEMPLATES]].concat();
        vary_attachments(&mut text, (serial / TEMPLATES) as u16);
        let begun = Instant::now();
        loop {
            match send(session.take(), user, &text) {
                Ok(lmtp) => {
                    *session = Some(lmtp);
                    return Ok(text.len() as u64);
                }
                Err(error) if begun.elapsed() > DEFERRAL_TIMEOUT => return Err(error),
                Err(_) => thread::sleep(DEFERRAL_DELAY),
            }
        }
    }
}

/// Writes `round` into some lines of base64, so that the store cannot share the attachments.
fn vary_attachments(text: &mut [u8], round: u16) {
    let lines = text.split_mut(|byte| *byte == b'\n');
    let base64 = lines.filter(|line| line.len() == 77 && !line.contains(&b' '));
    for line in base64.step_by(50) {
        line[..4].copy_from_slice(format!("{round:04x}").as_bytes());
    }
}

/// Sends a message in this session or a new one, and returns the session.
fn send(session: Option<Smtp>, user: &str, text: &[u8]) -> io::Result<Smtp> {
    let mut lmtp = session.map_or_else(|| Smtp::connect_lmtp(PORTS.lmtp), Ok)?;
    for reply in lmtp.lmtp_stuffed("sender@client.example", &[user], text)? {
        reply.expect(250)?;
    }
    Ok(lmtp)
}
