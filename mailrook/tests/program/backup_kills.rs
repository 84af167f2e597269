//! Servers and commands are killed at every step of backup and restore. Clients keep the ledger: at the moment that is
//! restored, each account has exactly what was acknowledged by then.
//!
//! It is one server that is killed. `MAILROOK_LONG=1` takes a cluster of three, in which another node goes on, and which
//! takes four times as long.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, BufRead, BufReader, Write},
    net::TcpStream,
    path::Path,
    process::Child,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant, SystemTime},
};

use chrono::{DateTime, SecondsFormat, SubsecRound, TimeDelta, Utc};
use mailrook_test_wait::wait_until;

use crate::by_hand::{Machines, Node, TIMEOUT};

pub const PASSWORD: &str = "correct horse";
const USERS: [&str; 2] = ["a@example.test", "b@example.test"];
/// A step that has not begun by then never will.
const STEP_MAX: Duration = Duration::from_secs(60);
/// Pause of a client between two messages: a thousand of them are enough.
const PAUSE: Duration = Duration::from_millis(10);

/// Steps of a backup, in their order: the folder in which something appears or changes, and how its name begins.
const STEPS: [(&str, &str); 6] = [
    // A pack is being written, or is stored without its index.
    ("packs", ""),
    ("indexes", ""),
    // The log is archived.
    ("logs", ""),
    // All is stored, and the snapshot is not.
    ("removed", "now"),
    // The snapshot is stored, and nobody has noted it.
    ("snapshots", ""),
    // Old backups are removed.
    ("", "log-begin"),
];

/// Session of a client that outlives its server.
pub struct Client(BufReader<TcpStream>);

impl Client {
    pub fn login(port: u16, user: &str) -> io::Result<Client> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        let mut client = Client(BufReader::new(stream));
        client.line()?;
        client.ok(&format!("LOGIN {user} \"{PASSWORD}\""))?;
        Ok(client)
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match self.0.read_line(&mut line)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(line),
        }
    }

    /// Sends a command, and returns the lines of its reply, which must be OK.
    pub fn ok(&mut self, command: &str) -> io::Result<Vec<String>> {
        self.0.get_mut().write_all(format!("t {command}\r\n").as_bytes())?;
        let mut lines = Vec::new();
        loop {
            let line = self.line()?;
            match line.strip_prefix("t ") {
                Some(reply) if reply.starts_with("OK") => return Ok(lines),
                Some(reply) => return Err(io::Error::other(format!("{command}: {reply}"))),
                None => lines.push(line),
            }
        }
    }

    pub fn append(&mut self, subject: &str) -> io::Result<()> {
        let text = format!("Subject: {subject}\r\n\r\n{subject}");
        self.ok(&format!("APPEND INBOX {{{}+}}\r\n{text}", text.len())).map(drop)
    }

    /// Subjects of all messages in the inbox, each with the number of messages that have it.
    fn subjects(&mut self) -> io::Result<BTreeMap<String, usize>> {
        self.ok("SELECT INBOX")?;
        let fetched = self.ok("UID FETCH 1:* (BODY.PEEK[HEADER.FIELDS (SUBJECT)])")?;
        let mut subjects = BTreeMap::new();
        for line in &fetched {
            if let Some(subject) = line.strip_prefix("Subject: ") {
                *subjects.entry(subject.trim().to_owned()).or_default() += 1;
            }
        }
        Ok(subjects)
    }
}

/// A message that a client sent.
struct Sent {
    subject: String,
    begun: DateTime<Utc>,
    /// Time of the acknowledgement; none if the server died first.
    acknowledged: Option<DateTime<Utc>>,
}

/// Tells the clients to stop when it is dropped, so that a failed test does not wait for them forever.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Stores messages at any node that lives, until told to stop.
fn keep_storing(ports: &[u16], user: &str, stop: &AtomicBool) -> Vec<Sent> {
    let mut ledger = Vec::new();
    let mut next_port = ports.iter().cycle();
    while !stop.load(Ordering::SeqCst) {
        let Ok(mut client) = Client::login(*next_port.next().unwrap(), user) else {
            thread::sleep(Duration::from_millis(50));
            continue;
        };
        while !stop.load(Ordering::SeqCst) {
            let (subject, begun) = (format!("letter {}", ledger.len()), Utc::now());
            let stored = client.append(&subject);
            ledger.push(Sent { subject, begun, acknowledged: stored.is_ok().then(Utc::now) });
            if stored.is_err() {
                break;
            }
            thread::sleep(PAUSE);
        }
    }
    ledger
}

/// Checks that an inbox has all that was acknowledged by a moment, once, and nothing that was sent after it.
fn check_ledger(node: &Node, user: &str, ledger: &[Sent], moment: DateTime<Utc>) {
    let mut client = Client::login(node.port("imap"), user).unwrap();
    let mut found = client.subjects().unwrap();
    let count = found.len();
    // The log counts whole milliseconds.
    let after = moment + TimeDelta::milliseconds(1);
    for sent in ledger {
        let copies = found.remove(&sent.subject).unwrap_or(0);
        let (least, most) = match sent.acknowledged {
            Some(acknowledged) if acknowledged < moment => (1, 1),
            _ if sent.begun > after => (0, 0),
            _ => (0, 1),
        };
        assert!(
            (least..=most).contains(&copies),
            "{user}: {} is there {copies} times at {moment}: sent {}, acknowledged {:?}",
            sent.subject,
            sent.begun,
            sent.acknowledged
        );
    }
    assert!(found.is_empty(), "nobody sent {found:?}");
    assert!(count > 0);
}

/// Files whose names begin with `prefix`, also unfinished ones, with the times of their last change.
fn files(folder: &Path, prefix: &str) -> BTreeSet<(String, SystemTime)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let named = entries.filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        // It may be gone already.
        let changed = entry.metadata().and_then(|about| about.modified()).ok()?;
        name.starts_with(prefix).then_some((name, changed))
    });
    named.collect()
}

/// Kills a command once `is_due`, unless it has ended before. Returns true if it was killed.
pub fn kill_when(mut command: Child, mut is_due: impl FnMut() -> bool) -> bool {
    let begun = Instant::now();
    while !is_due() {
        if command.try_wait().unwrap().is_some() {
            return false;
        }
        assert!(begun.elapsed() < STEP_MAX);
        thread::sleep(Duration::from_millis(1));
    }
    let _ = command.kill();
    command.wait().unwrap().code().is_none()
}

/// Node that has backups in hand.
fn node_in_hand(nodes: &[Node]) -> usize {
    let mut at = 0;
    wait_until(TIMEOUT, "a node to have backups in hand", || {
        let status = nodes[0].json(&["status", "--json"])?["backup"].clone();
        let name = status["node"].as_str().ok_or(status.to_string())?;
        at = name[1..].parse::<usize>().unwrap() - 1;
        Ok(())
    })
    .unwrap();
    at
}

/// Kills a node, and has it come back.
fn restart(node: &mut Node) {
    node.kill();
    node.serve();
    node.until_ready();
}

/// Kills the node that makes a backup at each of its steps.
fn kill_at_each_step(nodes: &mut [Node], backup: &Path) {
    for (folder, prefix) in STEPS {
        let begun = Instant::now();
        let at = node_in_hand(nodes);
        let folder = backup.join(folder);
        let before = files(&folder, prefix);
        let create = || nodes[(at + 1) % nodes.len()].begin(&["backup", "create"]);
        let mut creating = create();
        while files(&folder, prefix).is_subset(&before) {
            assert!(begun.elapsed() < STEP_MAX, "no {folder:?} {prefix}…");
            // A new leader may have refused it, or it was too quick.
            if creating.try_wait().unwrap().is_some() {
                creating = create();
            }
            thread::sleep(Duration::from_millis(1));
        }
        nodes[at].kill();
        // It would wait for its node.
        kill_when(creating, || true);
        restart(&mut nodes[at]);
    }
}

/// Waits until all up to a moment is archived.
pub fn wait_for_archive(node: &Node, moment: DateTime<Utc>) {
    wait_until(TIMEOUT, "the archive to pass the moment", || {
        let status = node.json(&["status", "--json"])?["backup"].clone();
        let until = status["archived_until"].as_str();
        let until = until.and_then(|until| until.parse::<DateTime<Utc>>().ok());
        match until.is_some_and(|until| until > moment) {
            true => Ok(()),
            false => Err(status.to_string()),
        }
    })
    .unwrap();
}

/// Restores an account whose server is killed when its first messages are there, and then once more.
fn restore_from_killed_server(node: &mut Node, user: &str, restore: &[&str]) {
    let mut client = Client::login(node.port("imap"), user).unwrap();
    client.ok("SELECT INBOX").unwrap();
    client.ok("STORE 1:* +FLAGS.SILENT (\\Deleted)").unwrap();
    client.ok("EXPUNGE").unwrap();
    let mut restoring = node.begin(restore);
    while restoring.try_wait().unwrap().is_none() && client.subjects().unwrap().is_empty() {}
    restart(node);
    restoring.wait().unwrap();
    node.done(restore);
}

#[test]
#[ignore = "needs --system"]
fn killed_backup_and_restore_complete_on_retry_without_losing_mail() {
    let count = match std::env::var_os("MAILROOK_LONG") {
        Some(_) => 3,
        None => 1,
    };
    let mut machines = Machines::new(count + 1);
    let count = usize::from(count);
    let backup = machines.data("backup");
    let to = backup.display().to_string();
    let key = machines.data("backup.key").display().to_string();
    let made = machines.nodes[0].json(&["backup", "key", &key, "--json"]);
    let public = made.unwrap()["public_key"].clone();
    for node in &machines.nodes[..count] {
        node.configure(&format!("[backup]\nto = \"{to}\"\nrecipients = [{public}]\n"));
    }
    machines.start(count);
    machines.nodes[0].done(&["domain", "add", "example.test"]);
    for user in USERS {
        let add = ["account", "add", user, "--password-stdin"];
        assert_eq!(machines.nodes[0].run_typing(&add, PASSWORD).0, 0);
    }

    let stop = AtomicBool::new(false);
    let nodes = &mut machines.nodes[..count];
    let ports: Vec<u16> = nodes.iter().map(|node| node.port("imap")).collect();
    let (ledgers, moment) = thread::scope(|scope| {
        let storing = USERS.map(|user| scope.spawn(|| keep_storing(&ports, user, &stop)));
        let clients = StopOnDrop(&stop);
        kill_at_each_step(nodes, &backup);
        nodes[0].done(&["backup", "create"]);
        thread::sleep(Duration::from_millis(500));
        let moment = Utc::now().trunc_subsecs(3);
        thread::sleep(Duration::from_millis(500));
        drop(clients);
        (storing.map(|one| one.join().unwrap()), moment)
    });
    // The archive goes on as soon as a node has it in hand.
    let at = node_in_hand(nodes);
    restart(&mut nodes[at]);
    wait_for_archive(&nodes[0], moment);
    // Replicas that do not archive release their logs too. The restores below would show a gap.
    let (_, erased, said) = nodes[0].run(&["cluster", "erase-deleted", "--no-wait"]);
    assert!(erased.contains("was erased on"), "{erased}{said}");
    assert!(!erased.contains("has not archived"), "{erased}");
    let verified = nodes[0].done(&["backup", "verify"]);
    assert!(verified.contains("All backups are intact"), "{verified}");
    let sample = ["backup", "verify", "--restore", "2", "--key", &key];
    let sample = nodes[0].done(&sample);
    assert!(sample.contains("2 accounts"), "{sample}");

    // A client deletes one account's mail; the other account is removed. Both come back, at the second try.
    let at = moment.to_rfc3339_opts(SecondsFormat::Millis, true);
    let from = ["--from", &to, "--key", &key, "--at", &at];
    let restore = USERS.map(|user| [&["restore", "account", user], &from[..]].concat());
    restore_from_killed_server(&mut nodes[0], USERS[0], &restore[0]);
    nodes[0].done(&["account", "remove", USERS[1], "--yes"]);
    let (removed_at, begun) = (Utc::now(), Instant::now());
    // It is filled under another name.
    let is_due = || begun.elapsed() > Duration::from_millis(700);
    kill_when(nodes[0].begin(&restore[1]), is_due);
    nodes[0].done(&restore[1]);
    for (user, ledger) in USERS.iter().zip(&ledgers) {
        check_ledger(&nodes[0], user, ledger, moment);
    }

    // All of it on a new machine, at the third try.
    wait_for_archive(&nodes[0], removed_at);
    for node in nodes {
        node.kill();
    }
    let filling = machines.data(&format!("n{}", count + 1)).join("store.restoring");
    let restored = &mut machines.nodes[count];
    let restore = [&["restore", "cluster"], &from[..]].concat();
    // The second time, a shard has all of its records.
    for part in ["import-plan", ".sst"] {
        let is_there = || files_named(&filling, part);
        kill_when(restored.begin(&restore), is_there);
    }
    restored.done(&restore);
    restored.serve();
    restored.until_ready();
    // The later removal is repeated as a revocation.
    let refusal = Client::login(restored.port("imap"), USERS[1]).err().unwrap().to_string();
    assert!(refusal.contains("AUTHENTICATIONFAILED"), "{refusal}");
    restored.done(&["account", "enable", USERS[1]]);
    for (user, ledger) in USERS.iter().zip(&ledgers) {
        check_ledger(restored, user, ledger, moment);
    }
}

/// True if a file or folder with this in its name is below `folder`.
fn files_named(folder: &Path, part: &str) -> bool {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.into_iter().any(|entry| {
        entry.file_name().to_string_lossy().contains(part) || files_named(&entry.path(), part)
    })
}
