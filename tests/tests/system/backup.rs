//! The first backup of a server under load, and the errors of the backup commands.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::fs;
use std::process::Output;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use mailrook_tests::client::{Imap, Smtp, dot_stuffed};
use mailrook_tests::harness::{Account, Node, mail, wait_until};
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
