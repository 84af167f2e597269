//! Commands on mailboxes of up to a million messages, from which every tenth message was expunged.

use std::io::{self, Write};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Imap, Pop3, Smtp, dot_stuffed, wire_error};
use mailrook_tests::harness::{Account, Node};

use super::{Answer, Gauge, Recorder, Rows, SizeOptions, restart, settle, sizes, start};

const LARGEST: usize = 1_000_000;
/// Messages in one APPEND: as many as it may have.
const AT_ONCE: usize = 1_000;
/// One message in so many is expunged after the filling, so that UIDs have gaps.
const EXPUNGED: usize = 10;
/// Messages at the end that are unseen, new, and found by a search.
const RECENT: usize = 20;
/// Messages that one FETCH asks for.
const PAGE: usize = 50;
/// Most messages that one COPY takes.
const COPIED: usize = 250_000;
/// Sessions that are opened to see what each takes.
const SESSIONS: usize = 20;

/// Fills a mailbox of each size, and measures all commands.
pub(super) fn measure(
    options: &SizeOptions,
    folder: &Path,
    progress: &mut dyn Write,
) -> io::Result<String> {
    let sizes = sizes(LARGEST, options);
    let mut node = start(folder)?;
    let mut rows = Rows::default();
    for (index, size) in sizes.into_iter().enumerate() {
        let begin = Instant::now();
        let account = node.account(index).clone();
        fill(&node, &account, size)?;
        let seconds = begin.elapsed().as_secs_f64();
        writeln!(progress, "{size} messages are there after {seconds:.0} s")?;
        wait_for_purge(&node)?;
        let started = restart(&mut node)?;
        settle(&node)?;
        let mut recorder = Recorder { gauge: Gauge::new(&node), rows: &mut rows, size, progress };
        recorder.add("start of the server", Answer::Same, started)?;
        Commands::open(&node, &account, size)?.measure(&mut recorder)?;
        measure_sessions(&node, &account, &mut recorder)?;
        measure_pop3(&node, &account, size, &mut recorder)?;
        measure_removal(&node, &account, size, &mut recorder)?;
        settle(&node)?;
    }
    Ok(rows.table("messages in the mailbox", &sizes))
}

/// Waits until expunged messages are purged: a part with each command, and the rest once a minute.
fn wait_for_purge(node: &Node) -> io::Result<()> {
    thread::sleep(Duration::from_secs(62));
    settle(node)
}

fn login(node: &Node, account: &Account) -> io::Result<Imap> {
    Imap::login(node.ports().imap, &account.user, &account.password)
}

fn message(number: usize, subject: &str) -> Vec<u8> {
    format!(
        "From: Ann Example <ann{}@example.org>\r\nTo: me@example.test\r\nSubject: {subject}\r\n\
         Date: Thu, 1 Jan 2015 00:00:00 +0000\r\nMessage-ID: <{number}@size.example.org>\r\n\r\nHello.\r\n",
        number % 997
    )
    .into_bytes()
}

/// Fills INBOX with `count` messages of ten years, all seen but the last ones.
fn fill(node: &Node, account: &Account, count: usize) -> io::Result<()> {
    let mut imap = login(node, account)?;
    imap.ok("CREATE Other")?;
    let old = count - RECENT;
    let all = old + old / (EXPUNGED - 1);
    for first in (0..all).step_by(AT_ONCE) {
        let mut command = b"x APPEND INBOX".to_vec();
        for number in first..all.min(first + AT_ONCE) {
            // Ten years of twelve months with 28 days.
            let day = number * 3_360 / all;
            let month = ["Jan", "Feb", "Mar", "Apr", "May", "Jun"][day / 28 % 6];
            let (day, year) = (day % 28 + 1, 2015 + day / 336);
            let flags = match number % EXPUNGED {
                0 => "\\Seen \\Deleted",
                _ => "\\Seen",
            };
            let text = message(number, "Minutes of the meeting");
            let len = text.len();
            write!(
                command,
                " ({flags}) \"{day:02}-{month}-{year} 10:00:00 +0000\" {{{len}+}}\r\n"
            )?;
            command.extend_from_slice(&text);
        }
        command.extend_from_slice(b"\r\n");
        imap.conn.send(&command)?;
        let reply = imap.finish("x")?;
        if !reply.is_ok() {
            return Err(wire_error(reply.text()));
        }
    }
    imap.ok("SELECT INBOX")?;
    imap.ok("EXPUNGE")?;
    let left = imap.ok("STATUS INBOX (MESSAGES)")?.status_item("MESSAGES");
    let missing = count.saturating_sub(left.unwrap_or(0) as usize);
    for number in 0..missing {
        imap.append("INBOX", "", &message(number, "Zebrafish"))?;
    }
    imap.logout()
}

/// Session that has the mailbox selected, and one that changes it from elsewhere.
struct Commands<'a> {
    node: &'a Node,
    account: &'a Account,
    size: usize,
    imap: Imap,
    other: Imap,
}

impl<'a> Commands<'a> {
    fn open(node: &'a Node, account: &'a Account, size: usize) -> io::Result<Commands<'a>> {
        let mut imap = login(node, account)?;
        imap.ok("ENABLE QRESYNC")?;
        let mut other = login(node, account)?;
        other.ok("SELECT INBOX")?;
        Ok(Commands { node, account, size, imap, other })
    }

    fn measure(&mut self, recorder: &mut Recorder<'_>) -> io::Result<()> {
        self.open_mailbox(recorder)?;
        self.fetch(recorder)?;
        self.change(recorder)?;
        self.search(recorder)?;
        self.sort(recorder)?;
        self.arrivals(recorder)
    }

    /// Measures a command that is the same each time.
    fn repeat(&mut self, recorder: &mut Recorder<'_>, command: &str) -> io::Result<()> {
        let imap = &mut self.imap;
        recorder.same(command, |lap| lap.time(|| imap.ok(command)).map(drop))
    }

    fn open_mailbox(&mut self, recorder: &mut Recorder<'_>) -> io::Result<()> {
        let (node, account) = (self.node, self.account);
        recorder.same("login", |lap| lap.time(|| login(node, account)).map(drop))?;
        self.repeat(recorder, "STATUS INBOX (MESSAGES UNSEEN UIDNEXT)")?;
        let imap = &mut self.imap;
        recorder.same("SELECT", |lap| {
            imap.ok("UNSELECT").ok();
            lap.time(|| imap.ok("SELECT INBOX")).map(drop)
        })?;
        let middle = self.size / 2;
        let other = &mut self.other;
        let selected = imap.ok("SELECT INBOX")?;
        let validity = code(&selected, "UIDVALIDITY")?;
        let mut modseq = code(&selected, "HIGHESTMODSEQ")?;
        let mut is_set = false;
        recorder.same("SELECT with QRESYNC, one change since", |lap| {
            imap.ok("UNSELECT")?;
            is_set = !is_set;
            flag(other, middle, is_set)?;
            let command = format!("SELECT INBOX (QRESYNC ({validity} {modseq}))");
            let reply = lap.time(|| imap.ok(&command))?;
            modseq = code(&reply, "HIGHESTMODSEQ")?;
            Ok(())
        })?;
        self.repeat(recorder, "NOOP")?;
        self.repeat(recorder, "LIST \"\" INBOX")
    }

    fn fetch(&mut self, recorder: &mut Recorder<'_>) -> io::Result<()> {
        let items = "(UID FLAGS INTERNALDATE RFC822.SIZE ENVELOPE)";
        for (place, first) in [("start", 1), ("middle", self.size / 2), ("end", self.size - PAGE)] {
            let imap = &mut self.imap;
            let command = format!("FETCH {first}:{} {items}", first + PAGE - 1);
            recorder.same(&format!("FETCH of {PAGE} envelopes at the {place}"), |lap| {
                lap.time(|| imap.ok(&command)).map(drop)
            })?;
        }
        let imap = &mut self.imap;
        let uid = uid_of(imap, self.size / 2)?;
        for (name, command) in [
            ("UID FETCH of one message's flags", format!("UID FETCH {uid} (FLAGS)")),
            ("UID FETCH of one message", format!("UID FETCH {uid} (BODY.PEEK[])")),
            (
                "FETCH 1:* CHANGEDSINCE, nothing changed",
                format!("FETCH 1:* (FLAGS) (CHANGEDSINCE {})", u32::MAX),
            ),
        ] {
            recorder.same(name, |lap| lap.time(|| imap.ok(&command)).map(drop))?;
        }
        recorder.grows("FETCH 1:* (FLAGS)", |lap| {
            lap.time(|| imap.fetch_discarding("FETCH 1:* (FLAGS)")).map(drop)
        })
    }

    fn change(&mut self, recorder: &mut Recorder<'_>) -> io::Result<()> {
        let middle = self.size / 2;
        let imap = &mut self.imap;
        let mut is_set = false;
        recorder.same("STORE of one message", |lap| {
            is_set = !is_set;
            lap.time(|| flag(imap, middle, is_set))
        })?;
        recorder.same("EXPUNGE of one message", |lap| {
            imap.ok(&format!("STORE {middle} +FLAGS.SILENT (\\Deleted)"))?;
            lap.time(|| imap.ok("EXPUNGE")).map(drop)
        })?;
        recorder.same("COPY of one message to another mailbox", |lap| {
            lap.time(|| imap.ok(&format!("COPY {middle} Other"))).map(drop)
        })?;
        recorder.same("MOVE of one message to another mailbox", |lap| {
            lap.time(|| imap.ok(&format!("MOVE {middle} Other"))).map(drop)
        })?;
        let text = message(1, "Minutes of the meeting");
        recorder.same("APPEND", |lap| lap.time(|| imap.append("INBOX", "\\Seen", &text)).map(drop))
    }

    fn search(&mut self, recorder: &mut Recorder<'_>) -> io::Result<()> {
        for command in [
            "SEARCH UNSEEN",
            "SEARCH FLAGGED",
            "SEARCH KEYWORD $Junk",
            "SEARCH SINCE 1-Jan-2026",
            "SEARCH UNSEEN SINCE 1-Jan-2026",
            "SEARCH LARGER 100000",
            "SEARCH SUBJECT zebrafish",
            "SEARCH HEADER Message-ID <1@size.example.org>",
            "SEARCH TEXT zebrafish",
        ] {
            self.repeat(recorder, command)?;
        }
        Ok(())
    }

    fn sort(&mut self, recorder: &mut Recorder<'_>) -> io::Result<()> {
        self.repeat(recorder, "UID SORT RETURN (PARTIAL 1:50) (REVERSE ARRIVAL) UTF-8 ALL")?;
        let imap = &mut self.imap;
        for command in ["UID SORT (REVERSE DATE) UTF-8 ALL", "UID THREAD REFERENCES UTF-8 ALL"] {
            recorder.grows(command, |lap| lap.time(|| imap.fetch_discarding(command)).map(drop))?;
        }
        Ok(())
    }

    fn arrivals(&mut self, recorder: &mut Recorder<'_>) -> io::Result<()> {
        let text = dot_stuffed(&message(1, "Minutes of the meeting"));
        let user = self.account.user.as_str();
        let mut lmtp = Smtp::connect_lmtp(self.node.ports().lmtp)?;
        let mut deliver = || -> io::Result<()> {
            let replies = lmtp.lmtp_stuffed("ann@example.org", &[user], &text)?;
            replies.into_iter().try_for_each(|reply| reply.expect(250).map(drop))
        };
        // Without a session that is woken.
        let (imap, other) = (&mut self.imap, &mut self.other);
        imap.ok("UNSELECT")?;
        other.ok("UNSELECT")?;
        recorder.same("delivery", |lap| lap.time(&mut deliver))?;
        imap.ok("SELECT INBOX")?;
        recorder.same("delivery until IDLE tells of it", |lap| {
            let tag = imap.idle()?;
            lap.time(|| {
                deliver()?;
                while !imap.response()?.ends_with(b" EXISTS") {}
                Ok(())
            })?;
            imap.idle_done(&tag).map(drop)
        })
    }
}

fn flag(imap: &mut Imap, number: usize, is_set: bool) -> io::Result<()> {
    let sign = if is_set { '+' } else { '-' };
    imap.ok(&format!("STORE {number} {sign}FLAGS (\\Flagged)")).map(drop)
}

fn uid_of(imap: &mut Imap, number: usize) -> io::Result<u32> {
    let fetched = mailrook_tests::client::fetches(&imap.ok(&format!("FETCH {number} (UID)"))?)?;
    let uid = fetched.first().and_then(mailrook_tests::client::Fetch::uid);
    uid.ok_or_else(|| wire_error("FETCH returned no UID"))
}

fn code(reply: &mailrook_tests::client::Reply, name: &str) -> io::Result<u64> {
    let value = reply.code(name).and_then(|words| words.first()?.parse().ok());
    value.ok_or_else(|| wire_error(format!("SELECT returned no {name}")))
}

/// Measures the memory of a session that has the mailbox selected.
fn measure_sessions(node: &Node, account: &Account, recorder: &mut Recorder<'_>) -> io::Result<()> {
    let open = |command: &str| -> io::Result<u64> {
        let before = node.processes().allocated_kib();
        let sessions: io::Result<Vec<Imap>> = (0..SESSIONS)
            .map(|_| {
                let mut imap = login(node, account)?;
                imap.ok(command)?;
                Ok(imap)
            })
            .collect();
        let sessions = sessions?;
        let after = node.processes().allocated_kib();
        drop(sessions);
        Ok(after.saturating_sub(before) / SESSIONS as u64)
    };
    open("SELECT INBOX")?;
    let kib = open("SELECT INBOX")?;
    writeln!(recorder.progress, "a session with the mailbox selected takes {kib} KiB")
}

fn measure_pop3(
    node: &Node,
    account: &Account,
    size: usize,
    recorder: &mut Recorder<'_>,
) -> io::Result<()> {
    let open = || Pop3::login(node.ports().pop3, &account.user, &account.password);
    recorder.same("POP3: login", |lap| lap.time(open)?.quit().map(drop))?;
    let mut pop3 = open()?;
    let middle = size / 2;
    for (name, command) in [
        ("POP3: STAT", "STAT".to_owned()),
        ("POP3: LIST of one message", format!("LIST {middle}")),
        ("POP3: UIDL of one message", format!("UIDL {middle}")),
    ] {
        recorder.same(name, |lap| lap.time(|| pop3.command(&command)).map(drop))?;
    }
    recorder.same("POP3: RETR", |lap| lap.time(|| pop3.retrieve(middle as u32)).map(drop))?;
    recorder.grows("POP3: UIDL of all", |lap| lap.time(|| pop3.lines("UIDL")).map(drop))?;
    pop3.quit().map(drop)
}

/// Measures the removal of a mailbox as large, and commands while its data is purged.
fn measure_removal(
    node: &Node,
    account: &Account,
    size: usize,
    recorder: &mut Recorder<'_>,
) -> io::Result<()> {
    let mut imap = login(node, account)?;
    imap.ok("SELECT INBOX")?;
    imap.ok("CREATE Old")?;
    for first in (1..=size).step_by(COPIED) {
        let last = size.min(first + COPIED - 1);
        imap.ok(&format!("COPY {first}:{last} Old"))?;
    }
    imap.ok("UNSELECT")?;
    wait_for_purge(node)?;
    recorder.same("DELETE of a mailbox as large", |lap| {
        // Only the first one has messages.
        let is_first = imap.command("STATUS Old (MESSAGES)")?.is_ok();
        if !is_first {
            return Ok(());
        }
        lap.time(|| imap.ok("DELETE Old")).map(drop)
    })?;
    let text = message(1, "Minutes of the meeting");
    recorder.same("APPEND to another mailbox while it is purged", |lap| {
        lap.time(|| imap.append("Other", "\\Seen", &text)).map(drop)
    })
}
