//! Clients at work: senders with a ledger, mail programs with a session, and a watcher that notes which node answers.

use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use mailrook_tests::client::{Conn, Imap, set_patience, tls_config, wire_error};
use mailrook_tests::cluster::{Burst, PORTS, Space, is_excused};
use mailrook_tests::harness::{Account, is_long, wait_until};
use rustls::ClientConfig;

use super::World;

/// Accounts that the clients need.
pub const ACCOUNTS: usize = 1 + READERS;
const SENDERS: usize = 3;
const READERS: usize = 2;
/// Time after which the watcher tries again. An answer takes a few milliseconds.
const WATCHER_PATIENCE: Duration = Duration::from_millis(250);
/// Time after which the other clients try again. Real ones wait for longer.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time for all clients to begin, on a busy machine.
const BEGIN_WITHIN: Duration = Duration::from_secs(90);

/// Time to read all messages back, on a busy machine.
const READ_WITHIN: Duration = Duration::from_secs(300);

/// Numbers of different flags, by session and by change: a mailbox can have a few hundred.
const FLAGS_BY_SESSION: usize = 8;
const FLAGS_BY_CHANGE: usize = 8;

/// Pause between two messages of a sender, two commands of a mail program, and two connections of the watcher.
fn pause() -> Duration {
    Duration::from_millis(if is_long() { 30 } else { 300 })
}

/// Clients at work.
pub struct Traffic {
    stop: Arc<AtomicBool>,
    burst: Arc<Burst>,
    senders: Vec<JoinHandle<()>>,
    readers: Vec<JoinHandle<()>>,
    commands: Arc<AtomicUsize>,
    watcher: Watcher,
}

/// A new connection that was answered.
pub struct Answer {
    /// Time of the answer.
    pub at: Instant,
    /// Name of the node, such as `node1`.
    pub node: String,
}

impl Traffic {
    /// Starts all clients, and waits until each kind has done something.
    pub fn start(world: &World) -> Self {
        let accounts = world.cluster.accounts();
        let stop = Arc::new(AtomicBool::new(false));
        let commands = Arc::new(AtomicUsize::new(0));
        let burst = Arc::new(Burst::endless(&accounts[0].user, pause(), PATIENCE));
        let sender = |number| {
            let (burst, clients) = (Arc::clone(&burst), [Arc::clone(&world.clients)]);
            thread::spawn(move || burst.send(number, &clients))
        };
        let reader = |account: &Account| {
            let (stop, clients) = (Arc::clone(&stop), Arc::clone(&world.clients));
            let (commands, account) = (Arc::clone(&commands), account.clone());
            let trusted = tls_config(world.cluster.certificate()).unwrap();
            thread::spawn(move || read(&account, &trusted, &clients, &stop, &commands))
        };
        let traffic = Self {
            senders: (0..SENDERS).map(sender).collect(),
            readers: accounts[1..].iter().map(reader).collect(),
            watcher: Watcher::start(&world.clients, pause()),
            stop: Arc::clone(&stop),
            burst: Arc::clone(&burst),
            commands: Arc::clone(&commands),
        };
        traffic.wait_for_progress();
        traffic
    }

    /// Waits until messages were acknowledged and commands answered from now on.
    pub fn wait_for_progress(&self) {
        let counts = || (self.burst.acknowledged(), self.commands.load(Ordering::Relaxed));
        let before = counts();
        wait_until(BEGIN_WITHIN, "clients to go on", || {
            let (messages, commands) = counts();
            messages > before.0 + SENDERS && commands > before.1 + READERS
        })
        .unwrap();
    }

    /// Waits until a new connection has been answered by this node.
    pub fn wait_for_answer_of(&self, node: &str) {
        self.watcher.wait_for_answer_of(node);
    }

    /// Waits until a new connection has been answered by another node than this one.
    pub fn wait_for_answer_of_another(&self, node: &str) {
        let what = format!("an answer of another node than {node}");
        self.watcher.wait_for_answer(&what, |name| name != node);
    }

    /// Stops all clients. Checks through each node that every acknowledged message is there once. Returns when which node answered.
    pub fn end(self, world: &World) -> Vec<Answer> {
        self.burst.stop();
        self.stop.store(true, Ordering::Relaxed);
        for client in self.senders.into_iter().chain(self.readers) {
            client.join().unwrap();
        }
        let answers = self.watcher.end();
        world.cluster.wait_until_whole().unwrap();
        for node in world.cluster.numbers() {
            let mut imap = world.cluster.imap(node, 0).unwrap();
            imap.conn.set_read_timeout(READ_WITHIN).unwrap();
            let (lost, doubled) = self.burst.lost_and_doubled(&mut imap).unwrap();
            assert_eq!((lost, doubled), (0, 0), "lost and doubled, as node {node} has it");
        }
        println!(
            "{} messages acknowledged, {} sent again; {} commands of mail programs",
            self.burst.acknowledged(),
            self.burst.sent_again(),
            self.commands.load(Ordering::Relaxed)
        );
        answers
    }
}

/// Has a mail program change a flag and read it back until it is stopped. It connects again by itself.
fn read(
    account: &Account,
    trusted: &Arc<ClientConfig>,
    clients: &Space,
    stop: &AtomicBool,
    commands: &AtomicUsize,
) {
    set_patience(PATIENCE);
    clients.enter().unwrap();
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        if let Err(error) = session(number, account, trusted, stop, commands) {
            assert!(is_excused(&error), "{}: {error}", account.user);
            thread::sleep(pause());
        }
    }
}

/// One session. An unanswered command of the ones before may still take effect, so each has flags of its own.
fn session(
    number: usize,
    account: &Account,
    trusted: &Arc<ClientConfig>,
    stop: &AtomicBool,
    commands: &AtomicUsize,
) -> io::Result<()> {
    let Account { user, password } = account;
    let mut imap = Imap::login_tls_from(Ipv4Addr::LOCALHOST, PORTS.imaps, trusted, user, password)?;
    if imap.ok("SELECT INBOX")?.exists() == Some(0) {
        imap.append("INBOX", "", b"Subject: flags\r\n\r\nflags\r\n")?;
        imap.ok("NOOP")?;
    }
    for change in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let flag = format!("flag{}-{}", number % FLAGS_BY_SESSION, change % FLAGS_BY_CHANGE);
        for (sign, is_set) in [("+", true), ("-", false)] {
            imap.ok(&format!("UID STORE 1:* {sign}FLAGS.SILENT ({flag})"))?;
            let found = imap.uid_fetch("1:*", "UID FLAGS")?;
            let flags = found.first().and_then(|fetch| fetch.flags());
            let flags = flags.unwrap_or_default();
            assert_eq!(flags.contains(&flag), is_set, "{flag} in {flags:?}");
        }
        commands.fetch_add(1, Ordering::Relaxed);
        thread::sleep(pause());
    }
    imap.logout()
}

/// Client that connects again and again, and notes who greets.
pub struct Watcher {
    stop: Arc<AtomicBool>,
    answers: Arc<Mutex<Vec<Answer>>>,
    thread: JoinHandle<()>,
}

impl Watcher {
    /// Starts to connect from the clients' network, with this pause between two connections.
    pub fn start(clients: &Arc<Space>, pause: Duration) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let answers = Arc::new(Mutex::new(Vec::new()));
        let shared = (Arc::clone(clients), Arc::clone(&stop), Arc::clone(&answers));
        let thread = thread::spawn(move || {
            let (clients, stop, answers) = shared;
            set_patience(WATCHER_PATIENCE);
            clients.enter().unwrap();
            while !stop.load(Ordering::Relaxed) {
                if let Ok(node) = greeted_by() {
                    let at = Instant::now();
                    answers.lock().unwrap().push(Answer { at, node });
                }
                thread::sleep(pause);
            }
        });
        Self { stop, answers, thread }
    }

    /// Waits for a new answer of this node. Without one, [`silence`] would count from the node's previous failure.
    pub fn wait_for_answer_of(&self, node: &str) {
        self.wait_for_answer(&format!("an answer of {node}"), |name| name == node);
    }

    fn wait_for_answer(&self, what: &str, is_wanted: impl Fn(&str) -> bool) {
        let since = Instant::now();
        let has_answered = || {
            let answers = self.answers.lock().unwrap();
            (answers.last()).is_some_and(|last| last.at > since && is_wanted(&last.node))
        };
        wait_until(BEGIN_WITHIN, what, has_answered).unwrap();
    }

    /// Stops, and returns all answers.
    pub fn end(self) -> Vec<Answer> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
        std::mem::take(&mut self.answers.lock().unwrap())
    }
}

/// Name of the node that greets a new SMTP connection: the first part of its host name.
pub fn greeted_by() -> io::Result<String> {
    let mut conn = Conn::connect(PORTS.smtp)?;
    let line = conn.line_or_end()?.unwrap_or_default();
    let line = String::from_utf8_lossy(&line).into_owned();
    let host = line.strip_prefix("220 ").and_then(|rest| rest.split(['.', ' ']).next());
    host.map(str::to_owned).ok_or_else(|| wire_error(line.clone()))
}

/// Time from the last answer of this node before a moment or after it to the first one of another node.
pub fn silence(answers: &[Answer], node: &str, since: Instant) -> Option<Duration> {
    let next = answers.iter().position(|answer| answer.at > since && answer.node != node)?;
    let last = answers[..next].iter().rev().find(|answer| answer.node == node)?;
    Some(answers[next].at.duration_since(last.at))
}
