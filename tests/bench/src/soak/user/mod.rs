//! A paced user of all protocols, who is the only writer of an account and keeps its ledger.

mod imap;
mod jmap;
mod managesieve;
mod pop3;
mod smtp;

use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{io, thread};

use mailrook_tests::client::{Imap, set_patience};
use mailrook_tests::corpus::Message;
use mailrook_tests::harness::Account;
use mailrook_tests::ledger::Ledger;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::outbound::OutboundLedger;
use super::run::Run;
use super::{NODES, admin, ensure, locked};

const INBOX: &str = "INBOX";
const RETRY_PAUSE: Duration = Duration::from_millis(500);

type Attempt = fn(&mut User<'_>) -> io::Result<()>;

/// Name and weight of each operation. The first runs whenever the account is above its size.
pub(super) const OPERATIONS: [(&str, usize, Attempt); 12] = [
    ("expunge", 0, |user| user.expunge()),
    ("smtp", 6, |user| user.receive_by_smtp()),
    ("lmtp", 2, |user| user.receive_by_lmtp()),
    ("submission", 2, |user| user.submit()),
    ("append+idle", 2, |user| user.append_and_await_push()),
    ("fetch", 18, |user| user.fetch().map(drop)),
    ("store", 8, |user| user.flag()),
    ("move", 3, |user| user.file()),
    ("search", 1, |user| user.search()),
    ("pop3", 2, |user| user.use_pop3()),
    ("jmap", 3, |user| user.use_jmap()),
    ("managesieve", 1, |user| user.edit_script()),
];

/// State that all users share.
pub(super) struct Site {
    pub mail: Mutex<Box<dyn Iterator<Item = Message> + Send>>,
    pub outbound: Mutex<OutboundLedger>,
    pub certificate: PathBuf,
}

pub(super) struct User<'a> {
    pub ledger: Ledger,
    run: &'a Run,
    site: &'a Site,
    account: Account,
    random: StdRng,
    /// Position of the preferred node.
    home: usize,
    /// Stored bytes above the account's share; negative if below.
    excess_bytes: i64,
    due: Option<Instant>,
    /// Remaining operations of a shuffled round, so that even a short run has all kinds.
    round: Vec<usize>,
    /// Process that serves the sessions below.
    server: Option<u32>,
    session: Option<Imap>,
    /// Session in IDLE, with the command's tag.
    idler: Option<(Imap, String)>,
    /// Delivery to repeat, as an MTA does.
    deferred: Option<Message>,
}

impl<'a> User<'a> {
    pub fn new(run: &'a Run, site: &'a Site, index: usize, account: Account) -> Self {
        Self {
            ledger: Ledger::new(&account.user),
            run,
            site,
            account,
            random: StdRng::seed_from_u64(index as u64),
            home: index % NODES,
            excess_bytes: -(run.options.bytes / run.options.accounts as u64).cast_signed(),
            due: None,
            round: Vec::new(),
            server: None,
            session: None,
            idler: None,
            deferred: None,
        }
    }

    /// Stores the account's share of the mail. The thread stays in a node's network.
    pub fn fill(&mut self) -> io::Result<()> {
        let run = self.run;
        self.attempt(0, |user| user.create_folder())?;
        while self.excess_bytes < 0 {
            admin::retry(run, || self.attempt(0, |user| user.append_batch()))?;
        }
        // The session could time out before the other accounts are full.
        self.session = None;
        Ok(())
    }

    /// Waits for the next operation's time, and runs it. The thread stays in a node's network.
    pub fn work(&mut self) -> io::Result<()> {
        let run = self.run;
        let interval = Duration::from_secs(run.options.accounts as u64) / run.options.rate;
        let due = self.due.get_or_insert_with(Instant::now);
        *due += interval.mul_f64(self.random.random_range(0.0..2.0));
        thread::sleep(due.saturating_duration_since(Instant::now()));
        set_patience(run.options.stall);
        let (name, _, operation) = OPERATIONS[self.next_operation()];
        let (started, mut retries) = (Instant::now(), 0);
        self.deferred = None;
        while let Err(error) = self.attempt(retries, operation) {
            let text = format!("{name} of {}: {error}", self.account.user);
            if retries == 0 {
                run.recorder.log(&text);
            }
            if !run.is_degraded.load(Ordering::Relaxed) {
                run.recorder.record().unexpected_errors += 1;
            }
            ensure(started.elapsed() < run.options.stall && !run.is_aborted(), text)?;
            retries += 1;
            thread::sleep(RETRY_PAUSE);
        }
        run.recorder.latency(name, started.elapsed());
        Ok(())
    }

    fn next_operation(&mut self) -> usize {
        if self.excess_bytes > 0 {
            return 0;
        }
        if self.round.is_empty() {
            for (index, (_, weight, _)) in OPERATIONS.into_iter().enumerate() {
                self.round.extend(std::iter::repeat_n(index, weight));
            }
            self.round.shuffle(&mut self.random);
        }
        self.round.pop().expect("the round was just refilled")
    }

    /// Tries an operation. Each retry goes to the next node.
    fn attempt(&mut self, retries: usize, operation: Attempt) -> io::Result<()> {
        let nodes = self.run.nodes();
        ensure(!nodes.is_empty(), "no node runs")?;
        let node = &nodes[(self.home + retries) % nodes.len()];
        node.space.enter()?;
        if self.server.take() != Some(node.pid) {
            (self.session, self.idler) = (None, None);
        }
        operation(self).map_err(|error| io::Error::other(format!("{}: {error}", node.name)))?;
        self.server = Some(node.pid);
        Ok(())
    }

    fn compose(&self, count: usize) -> Vec<Message> {
        let mut mail = locked(&self.site.mail);
        (0..count).filter_map(|_| mail.next()).collect()
    }

    /// Generates messages for the inbox, which are in doubt until [`Self::acknowledge`].
    fn incoming(&mut self, count: usize) -> Vec<Message> {
        let messages = self.compose(count);
        for message in &messages {
            self.ledger.sending(&message.id, &message.bytes, INBOX, Vec::new());
        }
        messages
    }

    fn acknowledge(&mut self, message: &Message) {
        self.ledger.arrived(&message.id, None);
        self.excess_bytes += message.bytes.len() as i64;
    }

    fn acknowledge_deletion(&mut self, message: &Message) {
        self.ledger.moved(&message.id, None);
        self.excess_bytes -= message.bytes.len() as i64;
    }

    /// Checks a downloaded message, and returns it if the user may change it.
    fn check_read(&mut self, mailbox: &str, bytes: Vec<u8>) -> Option<Message> {
        let id = self.ledger.check_read(mailbox, &bytes)?;
        Some(Message { id, bytes })
    }
}

/// Longest word of a message's subject.
fn search_word(message: &Message) -> String {
    let text = String::from_utf8_lossy(&message.bytes);
    let subject = text.lines().find_map(|line| line.strip_prefix("Subject: "));
    let words = subject.unwrap_or_default().split(|c: char| !c.is_ascii_alphabetic());
    words.max_by_key(|word| word.len()).unwrap_or_default().to_owned()
}
