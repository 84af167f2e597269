//! The list of heavy loads, and those that only the benchmark runs.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Imap, wire_error};
use mailrook_tests::harness::{Account, in_parallel};
use mailrook_tests::overload::{
    Bulk, BulkCommand, LargeMail, Load, Mismatches, Site, Tally, Uploads, status_item,
};

use super::options::{BoxedLoad, Scenario, Size};
use super::server::Server;

/// Time after which stalled clients hang up: well above the target for a quiet user's wait.
const STALL: Duration = Duration::from_secs(8);
/// Bytes that a stalling client writes between two looks at the clock.
const WRITE_BYTES: usize = 64 * 1024;
/// Pause after a refused draft, in which the quiet users meet the same state of the disks.
const REFUSAL_PAUSE: Duration = Duration::from_millis(50);

pub(super) const SCENARIOS: [Scenario; 9] = [
    Scenario {
        name: "none",
        size: Size::new(1, 3_000, "ms"),
        has_small_disks: false,
        load: |_, size| Ok(Box::new(Idle(Duration::from_millis(size.each as u64)))),
    },
    Scenario {
        name: "copy-users",
        size: Size::new(4, 16_000, "messages"),
        has_small_disks: false,
        load: |server, size| {
            let busy = &server.users.busy;
            let too_many = || io::Error::other(format!("--count can be {} at most", busy.len()));
            let users = busy.get(..size.count).ok_or_else(too_many)?;
            Ok(Box::new(Bulk::new(BulkCommand::Copy, users, 1, size.each)))
        },
    },
    Scenario {
        name: "copy-sessions",
        size: Size::new(10, 32_000, "messages"),
        has_small_disks: false,
        load: |server, size| Ok(one_user(BulkCommand::Copy, server, size)),
    },
    Scenario {
        name: "store",
        size: Size::new(4, 32_000, "messages"),
        has_small_disks: false,
        load: |server, size| Ok(one_user(BulkCommand::Store, server, size)),
    },
    Scenario {
        name: "move",
        size: Size::new(2, 32_000, "messages"),
        has_small_disks: false,
        load: |server, size| Ok(one_user(BulkCommand::Move, server, size)),
    },
    Scenario {
        name: "stalled-appends",
        size: Size::new(16, 45_000, "KB"),
        has_small_disks: false,
        load: |server, size| {
            Ok(Box::new(StalledAppends {
                user: server.users.busy[0].clone(),
                sessions: size.count,
                message: LargeMail::new(size.each * 1_000).message(0),
            }))
        },
    },
    Scenario {
        name: "drafts",
        size: Size::new(100, 3_000, "KB"),
        has_small_disks: true,
        load: |server, size| {
            let user = server.users.busy[0].clone();
            // 10 MB and 200 MB at the default size.
            let draft_bytes = size.each as u64 * 1_000;
            server.limit_space(&user, draft_bytes * 10 / 3, draft_bytes * 200 / 3)?;
            Ok(Box::new(Drafts {
                user,
                saves: size.count,
                mail: LargeMail::new(size.each * 1_000),
                answers: Tally::default(),
            }))
        },
    },
    Scenario {
        name: "logins",
        size: Size::new(120, 4, "logins"),
        has_small_disks: false,
        load: |server, size| {
            Ok(Box::new(Logins { users: server.import_users(size.count)?, rounds: size.each }))
        },
    },
    Scenario {
        name: "large-mail",
        size: Size::new(20, 25_000, "KB"),
        has_small_disks: false,
        load: |server, size| {
            let users = &server.users.busy[..1];
            Ok(Box::new(Uploads::new(users, [size.count, 0, 0], size.each * 1_000)))
        },
    },
];

fn one_user(command: BulkCommand, server: &Server, size: Size) -> BoxedLoad {
    Box::new(Bulk::new(command, &server.users.busy[..1], size.count, size.each))
}

/// No load: the baseline.
struct Idle(Duration);

impl Load for Idle {
    fn run(&mut self, _site: &Site) -> io::Result<Tally> {
        thread::sleep(self.0);
        Ok(Tally::default())
    }
}

/// Sessions of one user that send all but the last byte of an APPEND, and then stall.
struct StalledAppends {
    user: Account,
    sessions: usize,
    message: Vec<u8>,
}

impl StalledAppends {
    /// Ends with the server's refusal, or with a timeout.
    fn stall(&self, imap: &mut Imap) -> io::Result<()> {
        let started = Instant::now();
        let remaining = || {
            let remaining = STALL.checked_sub(started.elapsed());
            remaining.ok_or(io::ErrorKind::TimedOut)
        };
        let tag = imap.begin(&format!("APPEND INBOX {{{}+}}", self.message.len()))?;
        for piece in self.message[..self.message.len() - 1].chunks(WRITE_BYTES) {
            imap.conn.set_write_timeout(remaining()?)?;
            imap.conn.send(piece)?;
        }
        imap.conn.set_read_timeout(remaining()?)?;
        Err(wire_error(imap.finish(&tag)?.text()))
    }
}

impl Load for StalledAppends {
    fn prepare(&mut self, site: &Site) -> io::Result<()> {
        // Caches the password, so that hashing is no part of this load.
        site.imap(&self.user)?.logout()
    }

    fn run(&mut self, site: &Site) -> io::Result<Tally> {
        let append = || self.stall(&mut site.imap(&self.user)?);
        Ok(in_parallel(self.sessions, |_| Ok(Tally::of(append)))?.iter().sum())
    }

    fn verify(&self, site: &Site) -> io::Result<Mismatches> {
        let stored = status_item(&mut site.settled_imap(&self.user)?, "INBOX", "MESSAGES")?;
        Ok(Mismatches::of(&Tally::default(), stored))
    }
}

/// A client that appends and expunges a draft in a loop.
struct Drafts {
    user: Account,
    saves: usize,
    mail: LargeMail,
    answers: Tally,
}

impl Load for Drafts {
    fn run(&mut self, site: &Site) -> io::Result<Tally> {
        let (started, mut imap) = (Instant::now(), site.imap(&self.user)?);
        // Only the peer's accounts lack the mailbox, so Mailrook refuses this.
        imap.command("CREATE Drafts")?;
        imap.ok("SELECT Drafts")?;
        for number in (0..self.saves).take_while(|_| started.elapsed() < site.timeout) {
            let draft = self.mail.message(number);
            let saved = self.answers.record(|| imap.append("Drafts", "\\Deleted", &draft));
            if self.answers.unanswered > 0 || imap.command("EXPUNGE").is_err() {
                break;
            }
            if saved.is_err() {
                thread::sleep(REFUSAL_PAUSE);
            }
        }
        Ok(self.answers.clone())
    }

    fn verify(&self, site: &Site) -> io::Result<Mismatches> {
        // Not `settled_imap`: the disks may be too full for its write.
        let next_uid = status_item(&mut site.imap(&self.user)?, "Drafts", "UIDNEXT")?;
        Ok(Mismatches::of(&self.answers, next_uid - 1))
    }
}

/// Users with imported password hashes who all log in at once, several times.
struct Logins {
    users: Vec<Account>,
    rounds: usize,
}

impl Load for Logins {
    fn run(&mut self, site: &Site) -> io::Result<Tally> {
        let (started, mut answers) = (Instant::now(), Vec::new());
        for _ in (0..self.rounds).take_while(|_| started.elapsed() < site.timeout) {
            answers.extend(in_parallel(self.users.len(), |index| {
                Ok(Tally::of(|| site.imap(&self.users[index])?.logout()))
            })?);
        }
        Ok(answers.iter().sum())
    }
}
