//! Backups of a living server: taken under load, while nodes die, and while their place is away.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Output};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mailrook_tests::client::{Imap, Smtp, dot_stuffed};
use mailrook_tests::harness::{
    Account, Node, NodeOptions, mail, mailrook_bin, wait_for_port, wait_until,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// Messages in the account at the start.
const MESSAGES: usize = 200;
/// Pause between two messages during the first backup, so that they add little to the second.
const PACE: Duration = Duration::from_millis(50);

fn text_of(output: &Output) -> String {
    let (out, error) = (&output.stdout, &output.stderr);
    format!("{}{}", String::from_utf8_lossy(out), String::from_utf8_lossy(error))
}

/// Output of a command that must succeed.
fn said(node: &Node, arguments: &[&str]) -> String {
    let output = node.command(arguments).unwrap();
    let text = text_of(&output);
    assert!(output.status.success(), "{arguments:?}: {text}\n{}", node.log_tail());
    text
}

fn json(node: &Node, arguments: &[&str]) -> Value {
    serde_json::from_str(&said(node, &[arguments, &["--json"]].concat())).unwrap()
}

/// Error of a command that must fail.
fn refused(node: &Node, arguments: &[&str]) -> String {
    let output = node.command(arguments).unwrap();
    assert!(!output.status.success(), "{arguments:?} went through");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Appends messages that take 4 KB when compressed.
fn fill(port: u16, account: &Account, messages: std::ops::Range<usize>) {
    let mut imap = Imap::login(port, &account.user, &account.password).unwrap();
    let noise = |_| format!("{:032x}{:032x}\r\n", rand::random::<u128>(), rand::random::<u128>());
    let body = || (0..115).map(noise).collect::<String>();
    let made: Vec<String> = messages.map(|number| mail(number) + &body()).collect();
    let messages: Vec<(&str, &[u8])> = made.iter().map(|m| ("", m.as_bytes())).collect();
    imap.append_many("INBOX", &messages).unwrap();
}

/// Waits until this many more messages have been acknowledged. A timeout stops the sender.
fn wait_for_more(count: &AtomicUsize, more: usize, stop: &AtomicBool) {
    let wanted = count.load(Ordering::SeqCst) + more;
    let is_reached = || count.load(Ordering::SeqCst) >= wanted;
    let waited = wait_until(Duration::from_secs(90), "more messages", is_reached);
    stop.fetch_or(waited.is_err(), Ordering::SeqCst);
    waited.unwrap();
}

/// Sends and counts messages until told to stop; none may be refused. Returns their number.
fn send(port: u16, user: &str, count: &AtomicUsize, stop: &AtomicBool) -> usize {
    let mut smtp = Smtp::connect(port).unwrap();
    let hello = smtp.command("EHLO sender.example").unwrap();
    hello.expect(250).unwrap();
    let mut sent = 0;
    while !stop.load(Ordering::SeqCst) {
        let message = dot_stuffed(mail(1_000_000 + sent).as_bytes());
        let reply = smtp.send_stuffed("a@example.org", &[user], &message);
        reply.unwrap().expect(250).unwrap();
        sent += 1;
        count.fetch_add(1, Ordering::SeqCst);
        thread::sleep(PACE);
    }
    smtp.quit().unwrap();
    sent
}

#[test]
fn documented_first_backup_is_created_listed_and_verified() {
    let node = Node::start(2).unwrap();
    let account = node.account(0).clone();
    fill(node.ports().imap, &account, 0..MESSAGES);
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (key, to) = (path("backup.key"), path("backup"));
    let made = said(&node, &["backup", "key", &key]);
    assert!(made.contains("WITHOUT IT NOTHING CAN BE RESTORED"), "{made}");
    let create = ["backup", "create", "--to", &to, "--recipient", &key];

    let (count, stop) = (AtomicUsize::new(0), AtomicBool::new(false));
    let (first, sent) = thread::scope(|scope| {
        let sending = scope.spawn(|| send(node.ports().smtp, &account.user, &count, &stop));
        wait_for_more(&count, 1, &stop);
        let first = json(&node, &create);
        stop.store(true, Ordering::SeqCst);
        (first, sending.join().unwrap())
    });
    assert!(sent > 0);
    let verified = said(&node, &["backup", "verify", "--from", &to]);
    assert!(verified.contains("All backups are intact"), "{verified}");
    // The recipient is known from then on, and what is stored is not stored again.
    fill(node.ports().imap, &account, MESSAGES..MESSAGES + 2);
    let second = json(&node, &["backup", "create", "--to", &to]);
    let new_bytes = |run: &Value| run["outcome"]["done"]["new_bytes"].as_u64().unwrap();
    println!("{sent} sent; {first}; {second}");
    assert!(new_bytes(&second) < new_bytes(&first) / 2, "{first}, {second}");
    let list = json(&node, &["backup", "list", "--from", &to]);
    let names: Vec<&Value> =
        list["snapshots"].as_array().unwrap().iter().map(|one| &one["id"]).collect();
    assert_eq!(names, [&first["outcome"]["done"]["id"], &second["outcome"]["done"]["id"]]);

    // A bit that changes in the place is noticed.
    let packs = fs::read_dir(folder.path().join("backup/packs")).unwrap();
    let pack = packs.map(|pack| pack.unwrap().path()).next().unwrap();
    let mut bytes = fs::read(&pack).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&pack, bytes).unwrap();
    let problems = refused(&node, &["backup", "verify", "--from", &to]);
    assert!(problems.contains("1 problem."), "{problems}");
}

#[test]
fn backup_commands_explain_bad_arguments_without_leaking_the_secret_key() {
    let node = Node::start(1).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (key, to) = (path("backup.key"), path("backup"));
    said(&node, &["backup", "key", &key]);
    let secret = fs::read_to_string(&key).unwrap();
    let secret = secret.lines().find(|line| line.starts_with("AGE-SECRET-KEY")).unwrap();
    fs::create_dir(path("full")).unwrap();
    fs::write(path("full/other"), "x").unwrap();
    for (arguments, words) in [
        (&["backup", "create"][..], "--to /mnt/backup"),
        (&["backup", "create", "--to", &to], "mailrook backup key"),
        (&["backup", "create", "--to", &to, "--recipient", secret], "secret key"),
        (&["backup", "create", "--to", &to, "--recipient", "age1abc"], "62 characters"),
        (&["backup", "create", "--to", "ftp://a/b", "--recipient", &key], "s3://BUCKET"),
        (&["backup", "create", "--to", &path("no/where"), "--recipient", &key], "does not exist"),
        (&["backup", "create", "--to", &path("full"), "--recipient", &key], "other files"),
        (&["backup", "list"], "--from /mnt/backup"),
        (&["backup", "list", "--from", &to], "holds no backups"),
        (&["backup", "key", &key], "already exists"),
    ] {
        let text = refused(&node, arguments);
        assert!(text.contains(words), "{arguments:?}: {text}");
        assert!(!text.contains(secret), "{text}");
    }
    assert!(!node.log_tail().contains("AGE-SECRET"), "a secret key in the log");
}

/// Sends and counts numbered messages until told to stop. Returns the time of each acknowledgement.
fn send_numbered(port: u16, user: &str, count: &AtomicUsize, stop: &AtomicBool) -> Vec<SystemTime> {
    let mut smtp = Smtp::connect(port).unwrap();
    let hello = smtp.command("EHLO sender.example").unwrap();
    hello.expect(250).unwrap();
    let mut acknowledged = Vec::new();
    while !stop.load(Ordering::SeqCst) {
        let number = acknowledged.len();
        let message = format!("Subject: letter {number}\r\n\r\nNumber {number}.\r\n");
        let reply = smtp.send_stuffed("a@example.org", &[user], &dot_stuffed(message.as_bytes()));
        reply.unwrap().expect(250).unwrap();
        acknowledged.push(SystemTime::now());
        count.fetch_add(1, Ordering::SeqCst);
    }
    smtp.quit().unwrap();
    acknowledged
}

/// A server on restored data; killed when dropped.
struct Restored(Child);

impl Drop for Restored {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Restores a backup on a new disk, and serves it in the place of the node, which is stopped.
fn serve_restored(node: &mut Node, folder: &Path, from: &str, key: &str) -> Restored {
    let config = fs::read_to_string(&node.info().config[0]).unwrap();
    node.stop().unwrap();
    let data = folder.join("new-disk");
    let of_new_disk = config.lines().map(|line| match line.starts_with("data_dir = ") {
        true => format!("data_dir = {data:?}\n"),
        false => format!("{line}\n"),
    });
    let text: String = of_new_disk.collect();
    let (served, restored) = (folder.join("serve.toml"), folder.join("restore.toml"));
    fs::write(&served, &text).unwrap();
    // Root becomes an ordinary user for it.
    fs::write(&restored, format!("user = \"nobody\"\n{text}")).unwrap();
    let made = say(&restored, &["restore", "cluster", "--from", from, "--key", key]);
    assert!(made.status.success(), "{}", text_of(&made));
    let server = Command::new(mailrook_bin().unwrap())
        .arg("--config")
        .arg(&served)
        .args(["serve", "--keep-root"])
        .spawn()
        .unwrap();
    let server = Restored(server);
    wait_for_port(node.ports().imap, Duration::from_secs(60)).unwrap();
    let account = node.account(0);
    let answers = || Imap::login(node.ports().imap, &account.user, &account.password).is_ok();
    wait_until(Duration::from_secs(60), "the server to be ready", answers).unwrap();
    server
}

#[test]
fn restored_server_has_all_mail_acknowledged_before_the_backup() {
    let mut node = Node::start(2).unwrap();
    let account = node.account(0).clone();
    fill(node.ports().imap, &account, 0..MESSAGES);
    let status = "STATUS INBOX (UIDVALIDITY MAILBOXID)";
    let identity = |port: u16| {
        let mut imap = Imap::login(port, &account.user, &account.password).unwrap();
        imap.ok(status).unwrap().lines()
    };
    let before = identity(node.ports().imap);
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (key, to) = (path("backup.key"), path("backup"));
    said(&node, &["backup", "key", &key]);

    let (count, stop) = (AtomicUsize::new(0), AtomicBool::new(false));
    let (made, acknowledged) = thread::scope(|scope| {
        let sending =
            scope.spawn(|| send_numbered(node.ports().smtp, &account.user, &count, &stop));
        wait_for_more(&count, 50, &stop);
        let made = json(&node, &["backup", "create", "--to", &to, "--recipient", &key]);
        wait_for_more(&count, 50, &stop);
        stop.store(true, Ordering::SeqCst);
        (made, sending.join().unwrap())
    });
    // The snapshot is as of this moment.
    let list = json(&node, &["backup", "list", "--from", &to]);
    let moment = list["snapshots"][0]["time_ms"].as_u64().unwrap();
    let moment = UNIX_EPOCH + Duration::from_millis(moment);
    let by_then = acknowledged.iter().filter(|at| **at <= moment).count();

    let server = serve_restored(&mut node, folder.path(), &to, &key);
    assert_eq!(identity(node.ports().imap), before);
    let mut imap = Imap::login(node.ports().imap, &account.user, &account.password).unwrap();
    imap.ok("SELECT INBOX").unwrap();
    let first = MESSAGES + 1;
    let fetched = imap.ok(&format!("UID FETCH {first}:* BODY.PEEK[HEADER.FIELDS (SUBJECT)]"));
    let fetched = fetched.unwrap();
    let text = format!("{}\n{}", fetched.lines().join("\n"), fetched.text());
    let letters: Vec<&str> =
        (text.lines()).filter_map(|line| line.strip_prefix("Subject: letter ")).collect();
    println!(
        "{made}; {} acknowledged, {by_then} by the moment, {} restored",
        acknowledged.len(),
        letters.len()
    );
    assert!(by_then > 0 && letters.len() >= by_then, "mail that was acknowledged is missing");
    assert!(letters.len() <= acknowledged.len() + 1);
    // Each once, in its order, without a gap.
    let expected: Vec<String> = (0..letters.len()).map(|number| number.to_string()).collect();
    assert_eq!(letters, expected);
    drop(server);
}

/// Says a command to one of the nodes.
fn say(config: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(mailrook_bin().unwrap());
    command.arg("--config").arg(config).args(arguments).output().unwrap()
}

/// The status that any node tells of backups.
fn backup_status(node: &Node) -> Value {
    for config in &node.info().config {
        let output = say(config, &["status", "--json"]);
        if let Ok(status) = serde_json::from_slice::<Value>(&output.stdout)
            && !status["backup"].is_null()
        {
            return status["backup"].clone();
        }
    }
    Value::Null
}

#[test]
#[ignore = "needs --long"]
fn cluster_backups_continue_after_a_node_kill_and_a_missing_backup_disk() {
    let node =
        Node::start_with(NodeOptions { nodes: 3, accounts: 2, ..NodeOptions::default() }).unwrap();
    let account = node.account(0).clone();
    fill(node.ports().imap, &account, 0..MESSAGES);
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let made = json(&node, &["backup", "key", &path("backup.key")]);
    for config in &node.info().config {
        let mut file = OpenOptions::new().append(true).open(config).unwrap();
        let (to, key) = (path("backup"), &made["public_key"]);
        write!(file, "\n[backup]\nto = \"{to}\"\nrecipients = [{key}]\n").unwrap();
        let reloaded = text_of(&say(config, &["reload"]));
        assert!(reloaded.contains("backup.to"), "{reloaded}");
    }
    let wait = |what: &str, done: &dyn Fn(&Value) -> bool| {
        let mut last = Value::Null;
        let waited = wait_until(Duration::from_secs(90), what, || {
            last = backup_status(&node);
            done(&last)
        });
        waited.unwrap_or_else(|error| panic!("{error}: {last}\n{}", node.log_tail()));
        last
    };
    let is_current = |status: &Value| status["lag_seconds"].as_u64().is_some_and(|lag| lag < 60);
    let first = wait("the first snapshot", &|status| !status["last"].is_null());

    // The node that has backups in hand dies during the next one, and another makes it.
    fill(node.ports().imap, &account, MESSAGES..2 * MESSAGES);
    let in_hand = first["node"].as_str().unwrap().to_owned();
    let number: usize = in_hand.trim_start_matches("node").parse().unwrap();
    let pid = node.info().nodes[number - 1].pid;
    let other = &node.info().config[number % 3];
    thread::scope(|scope| {
        let creating = scope.spawn(|| say(other, &["backup", "create", "--json"]));
        thread::sleep(Duration::from_millis(300));
        let pid = Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
        kill_process(pid, Signal::KILL).unwrap();
        wait("another node to take over", &|status| {
            status["node"].as_str().is_some_and(|node| node != in_hand) && is_current(status)
        });
        // Unless it was complete before, it has ended with its node, and says so.
        println!("{}", text_of(&creating.join().unwrap()));
    });
    let created = say(other, &["backup", "create"]);
    assert!(created.status.success(), "{}", text_of(&created));

    // Its place is away for a while.
    let port = node.info().nodes[number % 3].ports.imap;
    fs::rename(path("backup"), path("away")).unwrap();
    fill(port, &account, 2 * MESSAGES..2 * MESSAGES + 10);
    let away = wait("the trouble to show", &|status| {
        status["troubles"].as_array().is_some_and(|all| !all.is_empty())
    });
    assert!(away["troubles"][0].as_str().unwrap().contains("mount it"), "{away}");
    assert!(!Path::new(&path("backup")).exists(), "an unmounted disk is not written under");
    fs::rename(path("away"), path("backup")).unwrap();
    wait("the archive to go on", &|status| {
        status["troubles"].as_array().is_some_and(Vec::is_empty) && is_current(status)
    });
    let verified = said(&node, &["backup", "verify", "--from", &path("backup")]);
    assert!(verified.contains("All backups are intact"), "{verified}");
}
