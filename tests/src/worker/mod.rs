//! Client of the SIGKILL loop and of the fault loop: one kind of load on its own accounts, with its
//! ledger.
//!
//! An unanswered command may still take effect until the next check of the mailboxes, on a cluster
//! even while the client continues at another node. So a worker leaves the messages of such a
//! command alone ([`Ledger::settled`]), except for deliveries, which it sends again as an MTA does.

mod changes;
mod inspect;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::client::{Imap, Smtp, dot_stuffed};
use crate::corpus::{Corpus, Message};
use crate::harness::{Account, Ports};
use crate::ledger::{Ledger, Violation};

pub use inspect::read_mailbox;

/// Kinds of load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    /// Delivery by SMTP.
    Smtp,
    /// Delivery by LMTP.
    Lmtp,
    /// APPEND of one message and of several.
    Append,
    /// APPEND of several messages, which must add all or none (RFC 3502).
    MultiAppend,
    /// COPY of one message and of several, which must add all or none (RFC 9051 §6.4.7); deletes
    /// originals and copies.
    Copy,
    /// STORE, MOVE, EXPUNGE.
    Change,
    /// DELE and QUIT.
    Pop3,
}

/// Mailboxes of every account.
const MAILBOXES: [&str; 3] = ["INBOX", "Work", COPIES];
/// Mailbox for copies alone.
const COPIES: &str = "Copies";
/// Mailboxes that receive messages.
const ARRIVALS: [&str; 2] = ["INBOX", "Work"];
/// Most messages in one MULTIAPPEND or COPY.
const TOGETHER_MAX: usize = 7;
/// Most messages of a worker in one round by default, so that checks stay short.
const SHARE: usize = 400;
/// Size above which a mailbox is emptied after the check.
const MAILBOX_MESSAGES_MAX: usize = 600;
/// Largest message: large enough for a body in several chunks, small enough for many per second.
const BYTES_MAX: usize = 400_000;
/// Messages that jobs with changes keep in stock.
const STOCK: usize = 40;
const SENDER: &str = "sender@client.example";

/// A delivery whose answer the kill prevented.
struct Pending {
    recipients: Vec<usize>,
    message: Message,
}

/// A client of the loops.
pub struct Worker {
    job: Job,
    accounts: Vec<Account>,
    ledgers: Vec<Ledger>,
    corpus: Corpus,
    random: StdRng,
    pending: BTreeMap<String, Pending>,
    acknowledged: Arc<AtomicUsize>,
    /// Requires that a command adds all its messages, or none.
    whole: bool,
    /// Most messages in one round.
    share: usize,
    /// Pause before each step of the load.
    pause: Duration,
}

impl Worker {
    /// Makes a client of these accounts. With `whole`, a command must take effect completely or not
    /// at all.
    pub fn new(job: Job, accounts: Vec<Account>, seed: u64, whole: bool) -> Self {
        let ledgers = accounts.iter().map(|a| Ledger::new(&a.user)).collect();
        let (corpus, random) = (Corpus::new(seed), StdRng::seed_from_u64(seed));
        Self {
            job,
            accounts,
            ledgers,
            corpus,
            random,
            pending: BTreeMap::new(),
            acknowledged: Arc::default(),
            whole,
            share: SHARE,
            pause: Duration::ZERO,
        }
    }

    /// Limits the number of messages in a round.
    pub fn with_share(self, share: usize) -> Self {
        Self { share, ..self }
    }

    /// Sets the pause before each step of the load.
    pub fn set_pause(&mut self, pause: Duration) {
        self.pause = pause;
    }

    /// Pauses before a step of the load; returns true if the load is to stop.
    fn stops_after_pause(&self, stop: &AtomicBool) -> bool {
        thread::sleep(self.pause);
        stop.load(Ordering::Relaxed)
    }

    /// Makes the mailboxes.
    pub fn prepare(&mut self, ports: Ports) -> io::Result<()> {
        for index in 0..self.accounts.len() {
            let mut imap = self.imap(ports, index)?;
            let there = imap.list()?;
            for mailbox in MAILBOXES.iter().filter(|m| !there.iter().any(|t| t == *m)) {
                imap.ok(&format!("CREATE {mailbox}"))?;
            }
        }
        Ok(())
    }

    /// Works until the server dies or the round's share is done. The error is the server's death.
    pub fn load(&mut self, ports: Ports, stop: &AtomicBool) -> io::Result<()> {
        match self.job {
            Job::Smtp | Job::Lmtp => self.deliver(ports, stop),
            Job::Append | Job::MultiAppend => self.append(ports, stop),
            Job::Copy => self.copy(ports, stop),
            Job::Change => self.change(ports, stop),
            Job::Pop3 => self.fetch_and_delete(ports, stop),
        }
    }

    /// Violation for an error while the server lived.
    pub fn broken_off(&self, error: &io::Error) -> Violation {
        Violation {
            account: self.accounts[0].user.clone(),
            what: format!("{:?} broke off before the kill: {error}", self.job),
        }
    }

    /// Number of commands without an answer.
    pub fn unanswered(&self) -> usize {
        self.ledgers.iter().map(|l| l.unanswered().len()).sum()
    }

    /// The job, with its number of acknowledged operations.
    pub fn work(&self) -> (Job, usize) {
        (self.job, self.acknowledged.load(Ordering::Relaxed))
    }

    /// Counter of acknowledged operations, to watch while the client works.
    pub fn counter(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.acknowledged)
    }

    fn acknowledge(&self) {
        self.acknowledged.fetch_add(1, Ordering::Relaxed);
    }

    /// Numbers of messages sent, and of those kept in their expected place.
    pub fn counts(&self) -> (usize, usize) {
        self.ledgers.iter().map(Ledger::counts).fold((0, 0), |(a, b), (c, d)| (a + c, b + d))
    }

    fn imap(&self, ports: Ports, index: usize) -> io::Result<Imap> {
        Imap::login(ports.imap, &self.accounts[index].user, &self.accounts[index].password)
    }

    /// Generates a new message, usually of ordinary size.
    fn mail(&mut self) -> Message {
        if self.random.random_ratio(1, 40) {
            self.corpus.message_up_to(BYTES_MAX)
        } else {
            self.corpus.message_up_to(12_000)
        }
    }

    // --- delivery ---

    fn deliver(&mut self, ports: Ports, stop: &AtomicBool) -> io::Result<()> {
        let mut session = self.session(ports)?;
        for _ in 0..self.share {
            if self.stops_after_pause(stop) {
                return Ok(());
            }
            let message = self.mail();
            let recipients = if self.random.random_ratio(1, 3) {
                (0..self.accounts.len()).collect()
            } else {
                vec![self.random.random_range(0..self.accounts.len())]
            };
            for &recipient in &recipients {
                self.ledgers[recipient].sending(&message.id, &message.bytes, "INBOX", Vec::new());
            }
            let id = message.id.clone();
            self.pending.insert(id.clone(), Pending { recipients, message });
            self.send_pending(&mut session, &id)?;
        }
        // The kill may also come while no command is under way.
        wait(stop);
        Ok(())
    }

    fn session(&self, ports: Ports) -> io::Result<Smtp> {
        if self.job == Job::Smtp {
            Smtp::connect(ports.smtp)
        } else {
            Smtp::connect_lmtp(ports.lmtp)
        }
    }

    /// Sends a pending message to its recipients; confirmed ones leave the list.
    fn send_pending(&mut self, session: &mut Smtp, id: &str) -> io::Result<()> {
        let Some(pending) = self.pending.get_mut(id) else {
            return Ok(());
        };
        let names: Vec<&str> =
            pending.recipients.iter().map(|r| self.accounts[*r].user.as_str()).collect();
        let stuffed = dot_stuffed(&pending.message.bytes);
        if self.job == Job::Smtp {
            session.send_stuffed(SENDER, &names, &stuffed)?;
            for recipient in std::mem::take(&mut pending.recipients) {
                self.ledgers[recipient].arrived(id, None);
            }
        } else {
            session.lmtp_begin(SENDER, &names, &stuffed)?;
            // Replies are read one at a time, as the kill may come between those of two recipients.
            while let Some(&recipient) = pending.recipients.first() {
                session.reply()?.expect(250)?;
                pending.recipients.remove(0);
                self.ledgers[recipient].arrived(id, None);
            }
        }
        self.pending.remove(id);
        self.acknowledge();
        Ok(())
    }

    /// Sends unanswered deliveries again, with the same bytes. True if there were any.
    pub fn resend(&mut self, ports: Ports) -> io::Result<bool> {
        let ids: Vec<String> = self.pending.keys().cloned().collect();
        if ids.is_empty() {
            return Ok(false);
        }
        let mut session = self.session(ports)?;
        for id in &ids {
            for &recipient in &self.pending[id].recipients {
                self.ledgers[recipient].moving(id, Some("INBOX".to_owned()));
            }
            self.send_pending(&mut session, id)?;
        }
        session.quit()?;
        Ok(true)
    }
}

fn wait(stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(Duration::from_millis(5));
    }
}
