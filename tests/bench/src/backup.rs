//! Backups: the first one and the next one beside restic over Dovecot's maildir, with the same mail
//! on the same disk; an account that comes back beside `doveadm backup` from a copy; and deliveries
//! while a backup runs.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Imap, Smtp};
use mailrook_tests::corpus::Corpus;
use mailrook_tests::harness::{Account, Node, NodeOptions, in_parallel};
use mailrook_tests::peer::{Peer, PeerOptions, install, install_packages};
use serde_json::Value;

use super::loads::Templates;
use super::sample::median;
use super::search_index;

/// Parts that can be chosen, in the order in which they run.
pub const BACKUP_PARTS: [&str; 3] = ["mail", "account", "deliveries"];

/// Mailboxes that the mail is in. Each server has as many accounts.
const MAILBOXES: usize = 100;
/// Octets of all mail together, of real sizes.
const MAIL_BYTES: usize = 1_000_000_000;
/// Messages in the account that comes back.
const MESSAGES: usize = 10_000;
/// Deliveries on one connection, fewer than the server allows.
const MESSAGES_PER_CONNECTION: usize = 100;
/// Octets of each of these.
const MESSAGE_BYTES: usize = 10_000;
/// Messages in one APPEND.
const AT_ONCE: usize = 50;
/// Clients that fill the mailboxes, or deliver.
const SESSIONS: usize = 20;
/// Octets of a delivered message.
const DELIVERY_BYTES: usize = 4096;
/// Time over which deliveries are counted without a backup.
const WINDOW: Duration = Duration::from_secs(6);
/// Longest wait for a server that still tidies up what it has just got.
const SETTLE_MAX: Duration = Duration::from_secs(20);
/// Erasures after which a removed account must be purged. One purges thousands of messages.
const ERASURES_MAX: usize = 5;
/// A part begins no further round after so many seconds since the start, so that all ends in time.
const LAST_ROUND_SECONDS: [u64; 4] = [240, 330, 450, 520];

/// Options of a run.
#[derive(Debug, Clone)]
pub struct BackupOptions {
    /// Some of [`BACKUP_PARTS`].
    pub parts: Vec<&'static str>,
    /// Rounds of each measurement.
    pub rounds: usize,
    /// Part of the mail that is used: 1 for all.
    pub divisor: usize,
    /// Folder for the servers' data and the backups.
    pub folder: PathBuf,
}

/// Values of one load, one for each round.
struct Row {
    load: &'static str,
    beside: &'static str,
    unit: &'static str,
    ours: Vec<f64>,
    theirs: Vec<f64>,
    goal: &'static str,
}

/// Measures, and returns the table.
pub fn measure_backups(options: &BackupOptions, progress: &mut dyn Write) -> io::Result<String> {
    install()?;
    install_packages(&["/usr/bin/restic"], &["restic"])?;
    let mut bench = BackupBench { options, progress, begun: Instant::now(), rows: Vec::new() };
    bench.run()?;
    Ok(table(&bench.rows, options))
}

struct BackupBench<'a> {
    options: &'a BackupOptions,
    progress: &'a mut dyn Write,
    begun: Instant,
    rows: Vec<Row>,
}

impl BackupBench<'_> {
    fn run(&mut self) -> io::Result<()> {
        let has = |part: &str| self.options.parts.contains(&part);
        let (mail, account, deliveries) = (has("mail"), has("account"), has("deliveries"));
        // The last account is the one that comes back.
        let node = Node::start_with(NodeOptions {
            data: Some(self.options.folder.join("mailrook")),
            accounts: u32::try_from(MAILBOXES + 1).map_err(io::Error::other)?,
            ..NodeOptions::default()
        })?;
        let place = Place::new(&node, &self.options.folder)?;
        if mail || deliveries {
            self.note("filling the mailboxes of Mailrook")?;
            self.fill(node.ports().imap, &node.info().accounts[..MAILBOXES])?;
        }
        if mail {
            self.back_up_mail(&node, &place)?;
        }
        if account {
            self.restore_account(&node, &place)?;
        }
        if deliveries {
            self.deliver(&node, &place)?;
        }
        Ok(())
    }

    fn note(&mut self, text: &str) -> io::Result<()> {
        let seconds = self.begun.elapsed().as_secs();
        writeln!(self.progress, "{seconds:3} s  {text}")
    }

    /// True if there is time for the round with this index in the part with this number.
    fn goes_on(&self, round: usize, part: usize) -> bool {
        let last = Duration::from_secs(LAST_ROUND_SECONDS[part]);
        round < self.options.rounds && (round == 0 || self.begun.elapsed() < last)
    }

    /// Puts the same mail into the mailboxes of any server.
    fn fill(&self, port: u16, accounts: &[Account]) -> io::Result<()> {
        let share = MAIL_BYTES / self.options.divisor / MAILBOXES;
        in_parallel(SESSIONS, |session| {
            for (number, account) in accounts.iter().enumerate().skip(session).step_by(SESSIONS) {
                let mut imap = Imap::login(port, &account.user, &account.password)?;
                let (mut corpus, mut octets) = (Corpus::new(number as u64), 0);
                while octets < share {
                    octets += append(&mut imap, &mut corpus, AT_ONCE)?;
                }
                imap.logout()?;
            }
            Ok(())
        })?;
        Ok(())
    }

    /// Removes the oldest hundredth of each mailbox, and adds as many messages.
    fn change(&self, port: u16, accounts: &[Account], round: usize) -> io::Result<()> {
        in_parallel(SESSIONS, |session| {
            for (number, account) in accounts.iter().enumerate().skip(session).step_by(SESSIONS) {
                let mut imap = Imap::login(port, &account.user, &account.password)?;
                let there = imap.ok("SELECT INBOX")?.exists().unwrap_or(0) as usize;
                let count = there.div_ceil(100);
                imap.ok(&format!("STORE 1:{count} +FLAGS.SILENT (\\Deleted)"))?;
                imap.ok("EXPUNGE")?;
                let mut corpus = Corpus::new((1_000 * (round + 1) + number) as u64);
                append(&mut imap, &mut corpus, count)?;
                imap.logout()?;
            }
            Ok(())
        })?;
        Ok(())
    }

    fn back_up_mail(&mut self, node: &Node, place: &Place) -> io::Result<()> {
        let folder = self.options.folder.join("dovecot");
        let peer = start_peer(&folder, false)?;
        let peer_accounts = peer.accounts();
        self.note("filling the mailboxes of Dovecot")?;
        self.fill(peer.ports().imap, &peer_accounts)?;
        let restic = Restic::new(&self.options.folder, &peer.mail_folder());
        let mut first = Row {
            load: "first backup",
            beside: "restic, maildir",
            unit: "s",
            ours: Vec::new(),
            theirs: Vec::new(),
            goal: "≥ 2",
        };
        let mut next =
            Row { load: "next backup after 1 % changed", goal: "≥ 5", ..first.empty() };
        let mut round = 0;
        while self.goes_on(round, 0) {
            restic.begin()?;
            place.begin()?;
            settle(node)?;
            let theirs = time(|| restic.back_up())?;
            settle(node)?;
            let cpu = node.processes().usage().cpu_ms;
            let ours = time(|| place.back_up(node))?;
            let cpu = node.processes().usage().cpu_ms - cpu;
            self.note(&format!(
                "first backup: restic {theirs:.2} s, Mailrook {ours:.2} s ({cpu} ms of processor time)"
            ))?;
            first.add(ours, theirs);
            round += 1;
        }
        let mut round = 0;
        while self.goes_on(round, 1) {
            self.change(peer.ports().imap, &peer_accounts, round)?;
            self.change(node.ports().imap, &node.info().accounts[..MAILBOXES], round)?;
            settle(node)?;
            let theirs = time(|| restic.back_up())?;
            settle(node)?;
            let ours = time(|| place.back_up(node))?;
            self.note(&format!("after 1 %: restic {theirs:.2} s, Mailrook {ours:.2} s"))?;
            next.add(ours, theirs);
            round += 1;
        }
        self.rows.extend([first, next]);
        drop(peer);
        fs::remove_dir_all(&folder)?;
        restic.remove()
    }

    fn restore_account(&mut self, node: &Node, place: &Place) -> io::Result<()> {
        let mut row = Row {
            load: "an account of 10,000 messages restored",
            beside: "doveadm backup from a copy, the better of maildir and mdbox",
            unit: "s",
            ours: Vec::new(),
            theirs: Vec::new(),
            goal: "≥ 1.5",
        };
        let messages = MESSAGES / self.options.divisor;
        let account = node.account(MAILBOXES).clone();
        let login = || Imap::login(node.ports().imap, &account.user, &account.password);
        self.note("filling the account that is restored")?;
        fill_account(&mut login()?, messages)?;
        place.back_up(node)?;
        let mut peers = Vec::new();
        for mdbox in [false, true] {
            peers.push(LostAccount::new(&self.options.folder, mdbox, messages)?);
        }
        let mut round = 0;
        while self.goes_on(round, 2) {
            let mut theirs = f64::INFINITY;
            for peer in &peers {
                let seconds = peer.restore(messages)?;
                self.note(&format!("an account: doveadm, {}, {seconds:.2} s", peer.format))?;
                theirs = theirs.min(seconds);
            }
            say(node, &["account", "remove", &account.user, "--yes"])?;
            purge(node)?;
            settle(node)?;
            let restore = ["restore", "account", &account.user, "--from", &place.to];
            let restore = [&restore[..], &["--key", &place.key]].concat();
            let cpu = node.processes().usage().cpu_ms;
            let ours = time(|| say(node, &restore))?;
            let cpu = node.processes().usage().cpu_ms - cpu;
            expect(&mut login()?, messages)?;
            self.note(&format!(
                "an account: doveadm {theirs:.2} s, Mailrook {ours:.2} s ({cpu} ms of processor time in the server)"
            ))?;
            row.add(ours, theirs);
            round += 1;
        }
        self.rows.push(row);
        Ok(())
    }

    fn deliver(&mut self, node: &Node, place: &Place) -> io::Result<()> {
        let mut row = Row {
            load: "LMTP deliveries of 4 KiB while a first backup runs",
            beside: "without a backup",
            unit: "messages/s",
            ours: Vec::new(),
            theirs: Vec::new(),
            goal: "≥ 0.85",
        };
        let mut duration = Row {
            load: "duration of that backup",
            beside: "on the idle server, before the deliveries add their mail",
            unit: "s",
            goal: "",
            ..row.empty()
        };
        place.begin()?;
        settle(node)?;
        let cpu = node.processes().usage().cpu_ms;
        let idle = time(|| place.back_up(node))?;
        let cpu = node.processes().usage().cpu_ms - cpu;
        self.note(&format!(
            "first backup without deliveries: {idle:.2} s ({cpu} ms of processor time)"
        ))?;
        let (delivered, stop) = (AtomicUsize::new(0), AtomicBool::new(false));
        let templates = Templates::new(1, DELIVERY_BYTES);
        let rate = |work: &mut dyn FnMut() -> io::Result<()>| -> io::Result<f64> {
            let (begun, before) = (Instant::now(), delivered.load(Ordering::Relaxed));
            work()?;
            let count = delivered.load(Ordering::Relaxed) - before;
            Ok(count as f64 / begun.elapsed().as_secs_f64())
        };
        thread::scope(|scope| {
            let sessions = scope.spawn(|| {
                in_parallel(SESSIONS, |_| {
                    let mut text = Vec::new();
                    while !stop.load(Ordering::Relaxed) {
                        let mut lmtp = Smtp::connect_lmtp(node.ports().lmtp)?;
                        for _ in 0..MESSAGES_PER_CONNECTION {
                            let serial = delivered.fetch_add(1, Ordering::Relaxed);
                            templates.fill(serial, &mut text);
                            let user = &node.account(serial % MAILBOXES).user;
                            let sender = "sender@client.example";
                            for reply in lmtp.lmtp_stuffed(sender, &[user], &text)? {
                                reply.expect(250)?;
                            }
                        }
                        lmtp.quit()?;
                    }
                    Ok(())
                })
            });
            let mut measure = || -> io::Result<()> {
                let mut round = 0;
                while self.goes_on(round, 3) {
                    place.begin()?;
                    thread::sleep(Duration::from_secs(1));
                    let without = rate(&mut || {
                        thread::sleep(WINDOW);
                        Ok(())
                    })?;
                    let (begun, added) = (Instant::now(), delivered.load(Ordering::Relaxed));
                    let with = rate(&mut || place.back_up(node))?;
                    let seconds = begun.elapsed().as_secs_f64();
                    self.note(&format!(
                        "deliveries: {without:.0} messages/s, and {with:.0} while a backup runs \
                         ({seconds:.1} s, begun after {added} deliveries)"
                    ))?;
                    row.add(with, without);
                    duration.add(seconds, idle);
                    round += 1;
                }
                Ok(())
            };
            let measured = measure();
            stop.store(true, Ordering::Relaxed);
            let delivering = sessions.join();
            delivering.map_err(|_panic| io::Error::other("a client ended"))??;
            measured
        })?;
        self.rows.extend([row, duration]);
        Ok(())
    }
}

impl Row {
    fn add(&mut self, ours: f64, theirs: f64) {
        self.ours.push(ours);
        self.theirs.push(theirs);
    }

    fn empty(&self) -> Row {
        Row { ours: Vec::new(), theirs: Vec::new(), ..*self }
    }
}

/// Place of Mailrook's backups, with their key.
struct Place {
    to: String,
    key: String,
}

impl Place {
    fn new(node: &Node, folder: &Path) -> io::Result<Place> {
        let text = |name: &str| folder.join(name).display().to_string();
        let (to, key) = (text("mailrook-backup"), text("backup.key"));
        say(node, &["backup", "key", &key])?;
        Ok(Place { to, key })
    }

    /// Removes all backups, so that the next one is a first one.
    fn begin(&self) -> io::Result<()> {
        remove(Path::new(&self.to))
    }

    fn back_up(&self, node: &Node) -> io::Result<()> {
        let create = [
            "backup",
            "create",
            "--to",
            &self.to,
            "--recipient",
            &self.key,
            // The server remembers the repository that `begin` removed.
            "--init",
        ];
        say(node, &create)
    }
}

/// restic with a repository beside the mail.
struct Restic {
    repository: PathBuf,
    cache: PathBuf,
    mail: PathBuf,
}

impl Restic {
    fn new(folder: &Path, mail: &Path) -> Restic {
        Restic {
            repository: folder.join("restic-backup"),
            cache: folder.join("restic-cache"),
            mail: mail.to_owned(),
        }
    }

    fn say(&self, arguments: &[&str]) -> io::Result<()> {
        let mut command = Command::new("/usr/bin/restic");
        command
            .args(["--quiet", "--repo"])
            .arg(&self.repository)
            .args(arguments)
            .env("RESTIC_PASSWORD", "benchmark")
            .env("RESTIC_CACHE_DIR", &self.cache);
        run(&mut command)
    }

    fn begin(&self) -> io::Result<()> {
        self.remove()?;
        self.say(&["init"])
    }

    fn back_up(&self) -> io::Result<()> {
        self.say(&["backup", &self.mail.display().to_string()])
    }

    fn remove(&self) -> io::Result<()> {
        remove(&self.repository)?;
        remove(&self.cache)
    }
}

/// Account of a Dovecot that is lost again and again, and comes back from a copy.
struct LostAccount {
    peer: Peer,
    account: Account,
    format: &'static str,
    folder: PathBuf,
}

impl LostAccount {
    fn new(folder: &Path, mdbox: bool, messages: usize) -> io::Result<LostAccount> {
        let format = if mdbox { "mdbox" } else { "maildir" };
        let folder = folder.join(format!("lost-{format}"));
        let peer = start_peer(&folder, mdbox)?;
        let account = peer.accounts().remove(0);
        let mut imap = Imap::login(peer.ports().imap, &account.user, &account.password)?;
        fill_account(&mut imap, messages)?;
        imap.logout()?;
        let lost = LostAccount { peer, account, format, folder };
        let mut copy = Command::new("/bin/cp");
        copy.arg("-a").arg(lost.home().join(format)).arg(lost.copy());
        run(&mut copy)?;
        Ok(lost)
    }

    fn home(&self) -> PathBuf {
        let name = self.account.user.split('@').next().unwrap_or_default();
        self.peer.mail_folder().join(name)
    }

    fn copy(&self) -> PathBuf {
        self.folder.join("copy")
    }

    /// Removes the account's mail, and times its return.
    fn restore(&self, messages: usize) -> io::Result<f64> {
        remove(&self.home())?;
        let mut restore = Command::new("/usr/bin/doveadm");
        restore
            .arg("-c")
            .arg(self.folder.join("etc/dovecot.conf"))
            // Or it links the copy's files and moves no mail, which works only if the copy is on the same disk.
            .args(["-o", "maildir_copy_with_hardlinks=no"])
            .args(["backup", "-R", "-u", &self.account.user])
            .arg(format!("{}:{}", self.format, self.copy().display()));
        let took = time(|| run(&mut restore))?;
        let (port, account) = (self.peer.ports().imap, &self.account);
        expect(&mut Imap::login(port, &account.user, &account.password)?, messages)?;
        Ok(took)
    }
}

fn start_peer(folder: &Path, mdbox: bool) -> io::Result<Peer> {
    fs::create_dir_all(folder)?;
    fs::set_permissions(folder, fs::Permissions::from_mode(0o755))?;
    let options = PeerOptions { mdbox, reuse: false, tls: false };
    Peer::start(folder, options)
}

/// Appends messages of real sizes; returns their octets.
fn append(imap: &mut Imap, corpus: &mut Corpus, count: usize) -> io::Result<usize> {
    let made: Vec<_> = (0..count).map(|_| corpus.message()).collect();
    let messages: Vec<(&str, &[u8])> = made.iter().map(|m| ("", &m.bytes[..])).collect();
    imap.append_many("INBOX", &messages)?;
    Ok(made.iter().map(|message| message.bytes.len()).sum())
}

fn fill_account(imap: &mut Imap, messages: usize) -> io::Result<()> {
    let mut corpus = Corpus::new(4);
    for _ in 0..messages / AT_ONCE {
        let made: Vec<_> = (0..AT_ONCE).map(|_| corpus.fixed(MESSAGE_BYTES)).collect();
        let messages: Vec<(&str, &[u8])> = made.iter().map(|m| ("", &m.bytes[..])).collect();
        imap.append_many("INBOX", &messages)?;
    }
    Ok(())
}

pub(super) fn expect(imap: &mut Imap, messages: usize) -> io::Result<()> {
    let exists = imap.ok("SELECT INBOX")?.exists();
    if exists == u32::try_from(messages).ok() {
        return Ok(());
    }
    Err(io::Error::other(format!("{exists:?} of {messages} messages arrived")))
}

/// Completes the purge of removed accounts. An idle server purges only once a minute, and leaves the
/// rest to the next commands, which would be those of the restore.
///
/// The unreferenced bodies stay in their shard for at least five minutes. A restore into that shard
/// writes them to the Raft log, but not again to the tables.
fn purge(node: &Node) -> io::Result<()> {
    let is_retention = |gap: &Value| {
        let reason = gap["reason"].as_str();
        reason.is_some_and(|reason| reason.contains("last five minutes"))
    };
    let mut report = Value::Null;
    for _ in 0..ERASURES_MAX {
        report = node.json_at(0, &["cluster", "erase-deleted", "--no-wait"])?;
        let remaining = report["remaining"].as_array();
        if remaining.is_some_and(|gaps| gaps.iter().all(is_retention)) {
            return Ok(());
        }
    }
    Err(io::Error::other(format!("the purge is incomplete: {report}")))
}

/// Waits until the server has tidied up what it got, and until the disk has all of it.
fn settle(node: &Node) -> io::Result<()> {
    search_index::await_node(node)?;
    // It only makes the measurement steadier.
    let _ = Command::new("/bin/sync").status();
    let begun = Instant::now();
    let mut before = node.processes().usage().cpu_ms;
    while begun.elapsed() < SETTLE_MAX {
        thread::sleep(Duration::from_millis(500));
        let after = node.processes().usage().cpu_ms;
        if after.saturating_sub(before) < 50 {
            break;
        }
        before = after;
    }
    Ok(())
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn time(work: impl FnOnce() -> io::Result<()>) -> io::Result<f64> {
    let begun = Instant::now();
    work()?;
    Ok(begun.elapsed().as_secs_f64())
}

fn say(node: &Node, arguments: &[&str]) -> io::Result<()> {
    let output = node.command(arguments)?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{arguments:?}: {text}")))
}

fn run(command: &mut Command) -> io::Result<()> {
    let output = command.stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{command:?}: {text}")))
}

fn table(rows: &[Row], options: &BackupOptions) -> String {
    let mut text = format!(
        "{} MB of mail in {MAILBOXES} mailboxes; medians of {} rounds or fewer.\n\n\
         | load | Mailrook | beside | | ratio | to reach |\n|---|---|---|---|---|---|\n",
        MAIL_BYTES / options.divisor / 1_000_000,
        options.rounds,
    );
    for row in rows {
        let (ours, theirs) = (median(&row.ours).0, median(&row.theirs).0);
        // Times are better if they are shorter.
        let ratio = match row.unit {
            "s" => theirs / ours,
            _ => ours / theirs,
        };
        let digits = if row.unit == "s" { 2 } else { 0 };
        let (load, beside, unit, goal) = (row.load, row.beside, row.unit, row.goal);
        let _ = writeln!(
            text,
            "| {load} | {ours:.digits$} {unit} | {beside} | {theirs:.digits$} {unit} | {ratio:.2} | {goal} |"
        );
    }
    text
}
