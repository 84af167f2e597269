//! Clients that each send one large message over SMTP, IMAP or JMAP, all at once.

use std::io;
use std::iter::repeat_n;
use std::thread;
use std::time::{Duration, Instant};

use super::{LargeMail, Load, Mismatches, Site, Tally, status_item};
use crate::client::{Imap, Jmap, Smtp, SmtpReply, Value, fetches, set_patience};
use crate::harness::{Account, in_parallel, wait_until};

/// Pause before a retry. A real MTA waits for minutes.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Kind of the error for a 5yz reply, after which a sender bounces the message (RFC 5321 §4.2.1).
const BOUNCED: io::ErrorKind = io::ErrorKind::PermissionDenied;

/// Concurrent large messages. Each client retries until the site's timeout, so the tally has one
/// success per delivered message.
pub struct Uploads {
    users: Vec<Account>,
    uploads: Vec<Upload>,
    outcomes: Vec<Outcome>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Smtp,
    Imap,
    Jmap,
}

struct Upload {
    protocol: Protocol,
    user: Account,
    message: Vec<u8>,
}

#[derive(Default)]
struct Outcome {
    attempts: Tally,
    /// ID of the blob, after a JMAP upload.
    blob: Option<String>,
}

impl Uploads {
    /// A load with these numbers of clients, whose messages go to the `users` in turn. Their inboxes
    /// must be empty.
    pub fn new(users: &[Account], [smtp, imap, jmap]: [usize; 3], size_bytes: usize) -> Self {
        let mail = LargeMail::new(size_bytes);
        let protocols = repeat_n(Protocol::Smtp, smtp)
            .chain(repeat_n(Protocol::Imap, imap))
            .chain(repeat_n(Protocol::Jmap, jmap));
        let uploads = protocols.enumerate().map(|(number, protocol)| Upload {
            protocol,
            user: users[number % users.len()].clone(),
            message: mail.message(number),
        });
        Self { users: users.to_vec(), uploads: uploads.collect(), outcomes: Vec::new() }
    }

    /// Number of attempts after each client's first.
    pub fn retries(&self) -> usize {
        let attempts = self.outcomes.iter().map(|outcome| &outcome.attempts);
        attempts.map(|tally| tally.ok + tally.failed() - 1).sum()
    }

    /// Downloads a user's inbox, and counts the intact copies of each upload.
    fn read_inbox(&self, site: &Site, user: &Account, copies: &mut [usize]) -> io::Result<()> {
        let is_expected =
            |upload: &Upload| upload.user == *user && upload.protocol != Protocol::Jmap;
        let accepted = self
            .uploads
            .iter()
            .zip(&self.outcomes)
            .filter(|(upload, outcome)| is_expected(upload) && outcome.attempts.ok > 0)
            .count();
        let mut imap = site.settled_imap(user)?;
        // Postfix delivers after it has answered. Mail that never arrives counts as a mismatch.
        let _ = wait_until(site.timeout, "accepted mail", || {
            !status_item(&mut imap, "INBOX", "MESSAGES").is_ok_and(|count| count < accepted)
        });
        for number in 1..=imap.ok("EXAMINE INBOX")?.exists().unwrap_or(0) {
            let fetched = fetches(&imap.ok(&format!("FETCH {number} (BODY.PEEK[])"))?)?;
            let body = fetched.iter().find_map(|fetch| fetch.get("BODY[]"));
            let body = body.map(Value::bytes).unwrap_or_default();
            // A delivery prepends trace fields.
            let matches = |upload: &Upload| is_expected(upload) && body.ends_with(&upload.message);
            if let Some(index) = self.uploads.iter().position(matches) {
                copies[index] += 1;
            }
        }
        Ok(())
    }
}

impl Load for Uploads {
    fn run(&mut self, site: &Site) -> io::Result<Tally> {
        let uploads = &self.uploads;
        self.outcomes = in_parallel(uploads.len(), |index| Ok(uploads[index].send(site)))?;
        Ok(self.outcomes.iter().map(|outcome| &outcome.attempts).sum())
    }

    fn verify(&self, site: &Site) -> io::Result<Mismatches> {
        let mut copies = vec![0; self.uploads.len()];
        for user in &self.users {
            self.read_inbox(site, user, &mut copies)?;
        }
        let mut all = Mismatches::default();
        for ((upload, outcome), mut stored) in self.uploads.iter().zip(&self.outcomes).zip(copies) {
            if let Some(blob) = &outcome.blob {
                stored = usize::from(upload.jmap(site)?.download(blob)? == upload.message);
            }
            let found = Mismatches::of(&outcome.attempts, stored);
            all.ok_without_effect += found.ok_without_effect;
            all.refused_with_effect += found.refused_with_effect;
        }
        Ok(all)
    }
}

impl Upload {
    fn send(&self, site: &Site) -> Outcome {
        let (started, mut outcome) = (Instant::now(), Outcome::default());
        loop {
            set_patience(site.timeout.saturating_sub(started.elapsed()).max(RETRY_PAUSE));
            match outcome.attempts.record(|| self.attempt(site)) {
                Ok(blob) => return Outcome { blob, ..outcome },
                // Nothing restarts a server that has died.
                Err(error)
                    if matches!(error.kind(), BOUNCED | io::ErrorKind::ConnectionRefused) =>
                {
                    outcome.attempts.first_error = Some(error.to_string());
                    return outcome;
                }
                Err(_) if started.elapsed() >= site.timeout => return outcome,
                Err(_) => thread::sleep(RETRY_PAUSE),
            }
        }
    }

    /// Sends the message once; returns the blob's ID for JMAP.
    fn attempt(&self, site: &Site) -> io::Result<Option<String>> {
        let Account { user, password } = &self.user;
        match self.protocol {
            Protocol::Smtp => {
                let mut smtp = Smtp::connect(site.ports.smtp)?;
                let mail = format!("MAIL FROM:<sender@remote.test> SIZE={}", self.message.len());
                expect(smtp.command(&mail)?, 250)?;
                expect(smtp.command(&format!("RCPT TO:<{user}>"))?, 250)?;
                expect(smtp.command("DATA")?, 354)?;
                smtp.conn.send(&self.message)?;
                expect(smtp.command(".")?, 250).map(|()| None)
            }
            Protocol::Imap => {
                let mut imap = Imap::login(site.ports.imap, user, password)?;
                imap.append("INBOX", "", &self.message).map(|_| None)
            }
            Protocol::Jmap => self.jmap(site)?.upload("message/rfc822", &self.message).map(Some),
        }
    }

    fn jmap(&self, site: &Site) -> io::Result<Jmap> {
        let ca = site.ca.as_deref();
        let ca = ca.ok_or_else(|| io::Error::other("the server has no JMAP"))?;
        Jmap::login(site.ports.https, ca, &self.user.user, &self.user.password)
    }
}

fn expect(reply: SmtpReply, code: u16) -> io::Result<()> {
    let is_permanent = reply.code >= 500;
    match reply.expect(code) {
        Err(error) if is_permanent => Err(io::Error::new(BOUNCED, error)),
        other => other.map(drop),
    }
}
