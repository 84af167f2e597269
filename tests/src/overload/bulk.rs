//! Sessions that each run one COPY, STORE or MOVE of many messages, all at once.

use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::quiet_user::small_message;
use super::{Load, Mismatches, Site, Tally, status_item};
use crate::client::{Imap, wire_error};
use crate::harness::{Account, in_parallel};

/// Copies of each message in the source mailbox, which is filled faster by COPY than by APPEND.
const COPIES_PER_MESSAGE: usize = 8;

/// Messages in one MULTIAPPEND.
const APPEND_BATCH: usize = 250;

/// Command of a [`Bulk`] load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BulkCommand {
    /// Each session copies the same messages to a mailbox of its own.
    Copy,
    /// Each session sets a keyword of its own on the same messages.
    Store,
    /// Each session moves different messages to a mailbox of its own.
    Move,
}

/// Concurrent bulk commands. Session `n` writes to the mailbox or keyword `Target{n}`, so that each
/// answer can be compared with its effect.
pub struct Bulk {
    command: BulkCommand,
    users: Vec<Account>,
    sessions_per_user: usize,
    messages: usize,
    sessions: Vec<Mutex<Imap>>,
    answers: Vec<Tally>,
    lone_copy: Option<Duration>,
}

impl Bulk {
    /// A load whose commands cover `messages` each.
    pub fn new(
        command: BulkCommand,
        users: &[Account],
        sessions_per_user: usize,
        messages: usize,
    ) -> Self {
        Self {
            command,
            users: users.to_vec(),
            sessions_per_user,
            messages,
            sessions: Vec::new(),
            answers: Vec::new(),
            lone_copy: None,
        }
    }

    fn source_messages(&self) -> usize {
        match self.command {
            BulkCommand::Copy | BulkCommand::Store => self.messages,
            BulkCommand::Move => self.messages * self.sessions_per_user,
        }
    }

    fn command_line(&self, session: usize) -> String {
        let count = self.messages;
        match self.command {
            BulkCommand::Copy => format!("UID COPY 1:{count} Target{session}"),
            BulkCommand::Store => format!("UID STORE 1:{count} +FLAGS.SILENT (Target{session})"),
            BulkCommand::Move => {
                let (first, last) = (session * count + 1, (session + 1) * count);
                format!("UID MOVE {first}:{last} Target{session}")
            }
        }
    }

    /// Number of messages that a session's command has reached.
    fn affected(&self, imap: &mut Imap, session: usize) -> io::Result<usize> {
        if self.command != BulkCommand::Store {
            return status_item(imap, &format!("Target{session}"), "MESSAGES");
        }
        // RFC 4731 §3.1
        let search = format!("SEARCH RETURN (COUNT) KEYWORD Target{session}");
        let lines = imap.ok(&search)?.lines();
        let count = |line: &String| line.split_once(" COUNT ")?.1.parse::<usize>().ok();
        let count = lines.iter().find_map(count);
        count.ok_or_else(|| wire_error(format!("no COUNT in {lines:?}")))
    }
}

impl Load for Bulk {
    fn prepare(&mut self, site: &Site) -> io::Result<()> {
        for user in &self.users {
            let mut imap = site.imap(user)?;
            fill_source(&mut imap, self.source_messages())?;
            if self.lone_copy.is_none() {
                imap.ok("CREATE Lone")?;
                let started = Instant::now();
                imap.ok(&format!("UID COPY 1:{} Lone", self.messages))?;
                self.lone_copy = Some(started.elapsed());
            }
            for session in 0..self.sessions_per_user {
                let mut imap = site.imap(user)?;
                imap.ok(&format!("CREATE Target{session}"))?;
                imap.ok("SELECT Source")?;
                self.sessions.push(Mutex::new(imap));
            }
        }
        Ok(())
    }

    fn run(&mut self, _site: &Site) -> io::Result<Tally> {
        let sessions = std::mem::take(&mut self.sessions);
        self.answers = in_parallel(sessions.len(), |index| {
            let mut imap = sessions[index].lock().unwrap_or_else(PoisonError::into_inner);
            let command = self.command_line(index % self.sessions_per_user);
            Ok(Tally::of(|| imap.for_each_line(&command, |_| {})))
        })?;
        Ok(self.answers.iter().sum())
    }

    fn verify(&self, site: &Site) -> io::Result<Mismatches> {
        let mut found = Mismatches::default();
        for (user, answers) in self.users.iter().zip(self.answers.chunks(self.sessions_per_user)) {
            let mut imap = site.settled_imap(user)?;
            let mut total = imap.ok("EXAMINE Source")?.exists().unwrap_or(0) as usize;
            for (session, answer) in answers.iter().enumerate() {
                let affected = self.affected(&mut imap, session)?;
                found.ok_without_effect += usize::from(answer.ok > 0 && affected != self.messages);
                found.refused_with_effect += usize::from(answer.refused > 0 && affected > 0);
                if self.command == BulkCommand::Move {
                    total += affected;
                }
            }
            // An unanswered MOVE may still be running.
            let expected = self.source_messages();
            if total != expected && answers.iter().all(|answer| answer.unanswered == 0) {
                return Err(io::Error::other(format!("found {total} of {expected} messages")));
            }
        }
        Ok(found)
    }

    fn lone_copy(&self) -> Option<Duration> {
        self.lone_copy
    }
}

/// Creates and selects the mailbox `Source`, with the UIDs 1 to `messages`.
fn fill_source(imap: &mut Imap, messages: usize) -> io::Result<()> {
    let mut count = messages.div_ceil(COPIES_PER_MESSAGE);
    let seeds: Vec<_> = (0..count).map(|_| small_message()).collect();
    let seeds: Vec<_> = seeds.iter().map(|seed| ("", seed.as_slice())).collect();
    imap.ok("CREATE Source")?;
    for batch in seeds.chunks(APPEND_BATCH) {
        imap.append_many("Source", batch)?;
    }
    imap.ok("SELECT Source")?;
    while count < messages {
        let more = count.min(messages - count);
        imap.ok(&format!("UID COPY 1:{more} Source"))?;
        // A session can copy only messages that the server has announced to it.
        imap.ok("NOOP")?;
        count += more;
    }
    Ok(())
}
