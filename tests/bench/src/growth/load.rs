//! Load of one node, the same for every size of the cluster: users of any shard, as a balancer sends
//! them.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Imap, Smtp, dot_stuffed};
use mailrook_tests::cluster::{PORTS, Space};
use mailrook_tests::harness::Account;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};

/// Sessions of a node that wait in IDLE.
const IDLE_SESSIONS: usize = 10;
/// Sessions of a node that ask, in turn: in all, one for each shard.
const BUSY_SESSIONS: usize = super::SHARDS_PER_NODE;
/// Interval between two commands of a node's clients.
const COMMAND_INTERVAL: Duration = Duration::from_millis(66);
/// Commands of a node's clients for each login: one a second.
const COMMANDS_PER_LOGIN: usize = 15;
/// Interval between two deliveries at a node.
const DELIVERY_INTERVAL: Duration = Duration::from_millis(333);
/// Size of a message.
const MESSAGE_BYTES: usize = 4096;

/// Clients of one node.
pub(super) struct NodeLoad<'a> {
    /// Network of the node.
    pub space: &'a Arc<Space>,
    /// Accounts of the whole cluster.
    pub accounts: &'a [Account],
    /// Number of nodes in the cluster.
    pub nodes: usize,
    /// Number of this node, which decides which accounts the clients use.
    pub seed: u64,
}

/// State that all clients share.
#[derive(Default)]
pub(super) struct Control {
    /// Ends the load.
    pub stop: AtomicBool,
    /// Operations that were done.
    pub operations: AtomicUsize,
    /// Nodes whose sessions are open.
    pub ready: AtomicUsize,
}

impl Control {
    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn count(&self) {
        self.operations.fetch_add(1, Ordering::Relaxed);
    }
}

/// Sleeps up to the next multiple of the interval, so that a slow answer does not lower the rate.
struct Pace {
    next: Instant,
    interval: Duration,
}

impl Pace {
    fn new(interval: Duration) -> Self {
        Self { next: Instant::now(), interval }
    }

    fn wait(&mut self) {
        self.next += self.interval;
        thread::sleep(self.next.saturating_duration_since(Instant::now()));
    }
}

impl NodeLoad<'_> {
    fn account(&self, random: &mut StdRng) -> &Account {
        &self.accounts[random.random_range(0..self.accounts.len())]
    }

    /// Serves sessions, some in IDLE and some that ask, until the load ends.
    pub fn read_mail(&self, control: &Control) -> io::Result<()> {
        self.space.enter()?;
        let random = &mut StdRng::seed_from_u64(self.seed);
        let open = |account: &Account| {
            let mut imap = Imap::login(PORTS.imap, &account.user, &account.password)?;
            imap.ok("SELECT INBOX")?;
            Ok::<_, io::Error>(imap)
        };
        let mut idle = Vec::new();
        for _ in 0..IDLE_SESSIONS {
            let mut imap = open(self.account(random))?;
            let tag = imap.idle()?;
            idle.push((imap, tag));
        }
        let mut busy = Vec::new();
        for session in 0..BUSY_SESSIONS {
            // Not at random: so few sessions would load the nodes unevenly.
            let index = session * self.nodes + self.seed as usize;
            busy.push(open(&self.accounts[index])?);
        }
        control.ready.fetch_add(1, Ordering::Relaxed);
        let mut pace = Pace::new(COMMAND_INTERVAL);
        for turn in 0.. {
            if control.is_stopped() {
                break;
            }
            let imap = &mut busy[turn % BUSY_SESSIONS];
            match turn / BUSY_SESSIONS % 3 {
                0 => imap.ok("UID FETCH 1 BODY.PEEK[]")?,
                1 => imap.ok("UID STORE 1 FLAGS (\\Seen)")?,
                _ => imap.ok("UID FETCH 1:* (FLAGS)")?,
            };
            control.count();
            if turn % COMMANDS_PER_LOGIN == 0 {
                // Always the same user, whose password hash the node has cached.
                let account = &self.accounts[self.seed as usize % self.accounts.len()];
                Imap::login(PORTS.imap, &account.user, &account.password)?.logout()?;
                control.count();
            }
            pace.wait();
        }
        Ok(())
    }

    /// Delivers mail to any accounts until the load ends.
    pub fn deliver(&self, control: &Control) -> io::Result<()> {
        self.space.enter()?;
        let random = &mut StdRng::seed_from_u64(!self.seed);
        let text = "a line of a message of ordinary length, which nobody reads\r\n";
        let body = text.repeat(MESSAGE_BYTES / text.len());
        let message = dot_stuffed(format!("Subject: news\r\n\r\n{body}").as_bytes());
        let mut lmtp = Smtp::connect_lmtp(PORTS.lmtp)?;
        let mut pace = Pace::new(DELIVERY_INTERVAL);
        while !control.is_stopped() {
            let account = self.account(random);
            for reply in lmtp.lmtp_stuffed("bench@client.example", &[&account.user], &message)? {
                reply.expect(250)?;
            }
            control.count();
            pace.wait();
        }
        lmtp.quit()
    }
}
