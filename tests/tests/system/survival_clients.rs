//! Real mail clients at one node of three, while the others are killed every ten seconds and mail
//! keeps arriving: no client sees an error, and all mail is there once.
//!
//! The test takes a minute, and ten with `MAILROOK_LONG=1`. The clients and their installation are
//! those of `clients.rs`.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test")]

use std::collections::BTreeMap;
use std::env;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Imap, Smtp, dot_stuffed, set_patience};
use mailrook_tests::cluster::{Cluster, ClusterOptions, PORTS, Space};
use mailrook_tests::harness::Account;
use mailrook_tests::outside::{subject_of, subjects_in};
use tempfile::TempDir;

/// Index of the node that the clients use.
const STAYS: usize = 0;
/// Indices of the nodes that are killed in turn.
const DIE: [usize; 2] = [1, 2];
const KILLED_EVERY: Duration = Duration::from_secs(10);
/// Time until a killed node is started again.
const AWAY: Duration = Duration::from_secs(3);
const LASTS: Duration = Duration::from_secs(30);
const LASTS_LONG: Duration = Duration::from_secs(600);
/// Pause between two messages to an account.
const PACE: Duration = Duration::from_millis(150);
/// Number of messages that each client gets while nodes are killed.
const MESSAGES_MIN: usize = 21;
/// Time for a client to start and log in, on a busy machine.
const READY_WITHIN: Duration = Duration::from_secs(180);
/// Time for a client to fetch the last messages.
const ENDS_WITHIN: Duration = Duration::from_secs(180);

/// Work of a program, with its own folder and account.
struct Work<'c> {
    name: &'static str,
    space: &'c Space,
    account: &'c Account,
    certificate: &'c Path,
    /// Has a file `ready` once the program has logged in.
    folder: &'c TempDir,
}

/// A client program, and its expected result.
struct Program {
    name: &'static str,
    run: fn(&Work, &AtomicBool) -> Vec<String>,
    /// Mailboxes that have its messages afterwards, beside INBOX; empty if it removes them.
    mailboxes: &'static [&'static str],
}

const PROGRAMS: [Program; 6] = [
    Program { name: "mbsync", run: mbsync, mailboxes: &["INBOX"] },
    Program { name: "imapflow", run: imapflow, mailboxes: &["INBOX"] },
    Program { name: "imapclient", run: imapclient, mailboxes: &["INBOX", "Archive"] },
    Program { name: "thunderbird", run: thunderbird, mailboxes: &["INBOX"] },
    Program { name: "fetchmail", run: fetchmail, mailboxes: &[] },
    Program { name: "mpop", run: mpop, mailboxes: &[] },
];

#[test]
#[ignore = "needs --system"]
fn real_clients_see_no_errors_while_back_ends_are_killed() {
    let mut cluster =
        Cluster::start(ClusterOptions { accounts: PROGRAMS.len(), ..ClusterOptions::default() })
            .unwrap();
    let accounts = cluster.accounts().to_vec();
    let space = cluster.spaces().swap_remove(STAYS);
    let certificate = cluster.certificate().to_owned();
    // The mail stops first; then the clients fetch the last messages and end.
    let (no_more, stop) = (AtomicBool::new(false), AtomicBool::new(false));
    let (no_more, stop, space) = (&no_more, &stop, &*space);
    let short_senders = &AtomicUsize::new(accounts.len());
    let folders = PROGRAMS.map(|_| tempfile::tempdir().unwrap());
    let (found, kills) = thread::scope(|scope| {
        let programs = PROGRAMS.iter().zip(&accounts).zip(&folders);
        let running: Vec<_> = programs
            .map(|((program, account), folder)| {
                let (name, certificate) = (program.name, &certificate);
                let work = Work { name, space, account, certificate, folder };
                (program, scope.spawn(move || (program.run)(&work, stop)))
            })
            .collect();
        let stop = Signal(stop);
        let begun = Instant::now();
        for ((program, work), folder) in running.iter().zip(&folders) {
            while !folder.path().join("ready").exists() && !work.is_finished() {
                assert!(begun.elapsed() < READY_WITHIN, "{} does not log in", program.name);
                thread::sleep(PACE);
            }
        }
        let sending: Vec<_> = accounts
            .iter()
            .map(|account| scope.spawn(move || send(space, account, no_more, short_senders)))
            .collect();
        let no_more = Signal(no_more);
        let kills = kill_in_turn(&mut cluster, lasts(), short_senders);
        drop(no_more);
        let sent: Vec<Vec<String>> = sending.into_iter().map(|s| s.join().unwrap()).collect();
        drop(stop);
        let found: Vec<_> = running
            .into_iter()
            .zip(sent)
            .map(|((program, work), sent)| (program, sent, work.join()))
            .collect();
        (found, kills)
    });
    cluster.wait_until_whole().unwrap();
    for (number, (program, sent, taken)) in found.into_iter().enumerate() {
        let taken = taken.unwrap_or_else(|_| panic!("{} failed, see above", program.name));
        println!("{}: {} messages, {kills} kills", program.name, sent.len());
        assert!(sent.len() >= MESSAGES_MIN, "only {} messages were sent", sent.len());
        assert_eq!(counted(&taken), counted(&sent), "what {} has", program.name);
        let mut imap = cluster.imap(STAYS, number).unwrap();
        let kept = program.mailboxes.iter().flat_map(|name| subjects(&mut imap, name));
        let expected = if program.mailboxes.is_empty() { vec![] } else { sent };
        assert_eq!(counted(&kept.collect::<Vec<_>>()), counted(&expected), "{}", program.name);
        if program.mailboxes.is_empty() {
            assert!(subjects(&mut imap, "INBOX").is_empty(), "{} left mail", program.name);
        }
    }
    cluster.verify().unwrap();
}

fn lasts() -> Duration {
    match env::var_os("MAILROOK_LONG") {
        Some(_) => LASTS_LONG,
        None => LASTS,
    }
}

/// Sets the flag when it is dropped, so that no thread waits for ever after a failure.
struct Signal<'s>(&'s AtomicBool);

impl Drop for Signal<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Kills the other nodes in turn; returns the number of kills.
fn kill_in_turn(cluster: &mut Cluster, lasts: Duration, short_senders: &AtomicUsize) -> usize {
    let (begun, mut kills) = (Instant::now(), 0);
    // A busy machine needs more rounds for the same mail.
    let is_short = || short_senders.load(Ordering::Relaxed) > 0 && begun.elapsed() < READY_WITHIN;
    while begun.elapsed() + KILLED_EVERY <= lasts || is_short() {
        let next = begun + KILLED_EVERY * (kills as u32) + KILLED_EVERY / 2;
        thread::sleep(next.saturating_duration_since(Instant::now()));
        let victim = DIE[kills % DIE.len()];
        cluster.kill9(victim).unwrap();
        kills += 1;
        thread::sleep(AWAY);
        cluster.start_node(victim).unwrap();
        cluster.wait_until_whole().unwrap();
    }
    kills
}

/// Sends messages with unique subjects, each until it is acknowledged; returns the subjects.
fn send(
    space: &Space,
    account: &Account,
    no_more: &AtomicBool,
    short_senders: &AtomicUsize,
) -> Vec<String> {
    space.enter().unwrap();
    set_patience(Duration::from_secs(30));
    let mut sent = Vec::new();
    let mut smtp = None;
    while !no_more.load(Ordering::Relaxed) {
        let subject = format!("message {}", sent.len());
        let filler = "a line that makes it longer\r\n".repeat(sent.len() % 200);
        let id = format!("Message-ID: <{}@client.example>", sent.len());
        let message = format!("Subject: {subject}\r\n{id}\r\n\r\n{subject}\r\n{filler}");
        let message = dot_stuffed(message.as_bytes());
        loop {
            let open = smtp.take().map_or_else(|| Smtp::connect(PORTS.smtp), Ok);
            let Ok(mut open) = open else { continue };
            let answer = open.send_stuffed("sender@client.example", &[&account.user], &message);
            if answer.is_ok() {
                smtp = Some(open);
                break;
            }
        }
        sent.push(subject);
        short_senders.fetch_sub(usize::from(sent.len() == MESSAGES_MIN), Ordering::Relaxed);
        thread::sleep(PACE);
    }
    sent
}

fn counted(subjects: &[String]) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for subject in subjects {
        *counts.entry(subject.as_str()).or_default() += 1;
    }
    counts
}

/// Subjects of the messages in a mailbox on the server.
fn subjects(imap: &mut Imap, mailbox: &str) -> Vec<String> {
    imap.ok(&format!("EXAMINE {mailbox}")).unwrap();
    let fetched = imap.uid_fetch("1:*", "BODY.PEEK[]").unwrap_or_default();
    let messages = fetched.iter().map(|fetch| fetch.get("BODY[]").unwrap());
    messages.map(|message| subject_of(message.bytes())).collect()
}

fn lines(file: &Path) -> Vec<String> {
    let text = fs::read_to_string(file).unwrap();
    text.lines().map(str::to_owned).collect()
}

impl Work<'_> {
    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn clients(&self) -> PathBuf {
        let home = || {
            let home = env::var_os("HOME").unwrap_or_default();
            PathBuf::from(home).join(".cache/mailrook/clients")
        };
        env::var_os("MAILROOK_CLIENTS_DIR").map_or_else(home, PathBuf::from)
    }

    /// Runs a script of `clients/` at the node to its end. Its output goes to a file.
    fn run(&self, interpreter: &Path, script: &str, protocol: &str) -> ExitStatus {
        // Relative to the folder where cargo runs tests. The folder of the build may no longer
        // exist.
        let scripts = env::current_dir().unwrap().join("clients");
        let (said, mut file) = (self.path("said"), File::options());
        let said = file.create(true).append(true).open(said).unwrap();
        let most = (READY_WITHIN + lasts() + 2 * ENDS_WITHIN).as_secs();
        let mut command = self.space.command("timeout");
        command
            .arg(most.to_string())
            .arg(interpreter)
            .arg(scripts.join(script))
            .stdin(Stdio::null())
            .stdout(said.try_clone().unwrap())
            .stderr(said)
            .env("HOST", "localhost")
            .env("WORK", self.folder.path())
            .env("TLS", if protocol == "POP3" { "no" } else { "yes" })
            .env("PROTOCOL", protocol)
            .env("USER", &self.account.user)
            .env("PASSWORD", &self.account.password)
            .env("CA", self.certificate)
            .env("CLIENTS", self.clients());
        for (name, port) in [
            ("IMAP", PORTS.imap),
            ("IMAPS", PORTS.imaps),
            ("POP3", PORTS.pop3),
            ("POP3S", PORTS.pop3s),
        ] {
            command.env(name, port.to_string());
        }
        command.status().unwrap_or_else(|e| panic!("{}: {e}", self.name))
    }

    /// Repeats a script, with a last run after the mail has stopped. `fine` lists its permitted
    /// exit codes.
    fn again_and_again(&self, script: &str, protocol: &str, fine: &[i32], stop: &AtomicBool) {
        let mut times = 0;
        loop {
            let is_last = stop.load(Ordering::Relaxed);
            let ended = self.run(Path::new("/bin/sh"), script, protocol);
            let is_fine = ended.code().is_some_and(|code| fine.contains(&code));
            assert!(is_fine, "{} ended with {ended}: {}", self.name, self.said());
            File::create(self.path("ready")).unwrap();
            times += 1;
            if is_last {
                break;
            }
            thread::sleep(PACE);
        }
        println!("{} ran {times} times", self.name);
    }

    /// Runs a script that continues until it finds a file `stop`.
    fn all_the_time(&self, interpreter: &Path, script: &str, stop: &AtomicBool) {
        thread::scope(|scope| {
            let running = scope.spawn(|| self.run(interpreter, script, "IMAP"));
            while !stop.load(Ordering::Relaxed) {
                assert!(!running.is_finished(), "{} has ended: {}", self.name, self.said());
                thread::sleep(PACE);
            }
            File::create(self.path("stop")).unwrap();
            let begun = Instant::now();
            while !running.is_finished() && begun.elapsed() < ENDS_WITHIN {
                thread::sleep(PACE);
            }
            assert!(running.is_finished(), "{} does not end: {}", self.name, self.said());
            let ended = running.join().unwrap();
            assert!(ended.success(), "{} ended with {ended}: {}", self.name, self.said());
        });
    }

    fn said(&self) -> String {
        let text = fs::read(self.path("said")).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(60)..].join("\n")
    }
}

fn mbsync(work: &Work, stop: &AtomicBool) -> Vec<String> {
    work.again_and_again("mbsync.sh", "IMAP", &[0], stop);
    subjects_in(&work.path("mail/INBOX"))
}

fn fetchmail(work: &Work, stop: &AtomicBool) -> Vec<String> {
    // fetchmail(1): 1 says that there was no mail.
    work.again_and_again("fetchmail.sh", "POP3", &[0, 1], stop);
    subjects_in(&work.path("new"))
}

fn mpop(work: &Work, stop: &AtomicBool) -> Vec<String> {
    work.again_and_again("mpop.sh", "POP3", &[0], stop);
    subjects_in(&work.path("maildir"))
}

fn imapflow(work: &Work, stop: &AtomicBool) -> Vec<String> {
    let paths = env::var_os("PATH").unwrap_or_default();
    let mut nodes = env::split_paths(&paths).map(|path| path.join("node"));
    let node = nodes.find(|path| path.is_file());
    work.all_the_time(&node.expect("node is installed"), "survives_imapflow.mjs", stop);
    // The messages that it filed are there once, too.
    let login = || Imap::login(PORTS.imap, &work.account.user, &work.account.password);
    let mut imap = work.space.within(login).unwrap().unwrap();
    let filed = lines(&work.path("filed"));
    assert!(!filed.is_empty());
    assert_eq!(counted(&subjects(&mut imap, "Sent")), counted(&filed));
    lines(&work.path("seen"))
}

fn thunderbird(work: &Work, stop: &AtomicBool) -> Vec<String> {
    let python = Path::new("/usr/bin/python3");
    work.all_the_time(python, "survives_thunderbird.py", stop);
    lines(&work.path("seen"))
}

fn imapclient(work: &Work, stop: &AtomicBool) -> Vec<String> {
    let python = work.clients().join("venv/bin/python");
    assert!(python.is_file(), "IMAPClient is not installed: run tests/clients/install.sh");
    work.all_the_time(&python, "survives_imapclient.py", stop);
    lines(&work.path("seen"))
}
