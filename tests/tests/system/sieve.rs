//! Sieve, vacation and forwarding as clients count them: under kills, and between users who answer
//! and forward to each other.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use mailrook_tests::client::{Imap, Smtp, dot_stuffed, set_patience};
use mailrook_tests::cluster::{Cluster, ClusterOptions, Network, PORTS, Space, is_excused};
use mailrook_tests::harness::{Node, is_long, wait_until};
use mailrook_tests::outside::Outside;
use serde_json::Value;

/// Timeout on a busy machine.
const LONG: Duration = Duration::from_secs(180);
const SENDERS: usize = 50;
const SESSIONS: usize = 10;

const RULES: &str = r#"require ["fileinto", "mailbox", "duplicate"];
if duplicate { fileinto "Trash"; stop; }
if header :matches "subject" ["*0", "*2", "*4", "*6", "*8"] { fileinto :create "Even"; }
else { fileinto :create "Odd"; }
"#;

/// Number of messages that are sent during the kills.
fn message_count() -> usize {
    if is_long() { 1_000 } else { 400 }
}

/// Messages to one user, from sessions that retry at the next node.
struct Load {
    recipient: String,
    spaces: Vec<Arc<Space>>,
    next: AtomicUsize,
    /// Messages from this number on wait, so that some are left for the next kill.
    allowed: AtomicUsize,
    acknowledged: AtomicUsize,
    retries: AtomicUsize,
}

/// Releases the senders even if the test fails.
struct Release<'a>(&'a Load);

impl Drop for Release<'_> {
    fn drop(&mut self) {
        self.0.allowed.store(message_count(), SeqCst);
        if thread::panicking() {
            self.0.next.store(usize::MAX / 2, SeqCst);
        }
    }
}

impl Load {
    fn send(&self, mut node: usize) {
        set_patience(Duration::from_secs(30));
        let mut session = None;
        loop {
            let number = self.next.fetch_add(1, SeqCst);
            if number >= message_count() {
                break;
            }
            wait_until(LONG, "the next kill", || number < self.allowed.load(SeqCst)).unwrap();
            let is_sent = || {
                let Err(error) = self.try_send(number, node, &mut session) else {
                    return true;
                };
                assert!(is_excused(&error), "denied: {error}");
                self.retries.fetch_add(1, SeqCst);
                (node, session) = (node + 1, None);
                false
            };
            wait_until(LONG, "a node to accept the message", is_sent).unwrap();
            self.acknowledged.fetch_add(1, SeqCst);
        }
    }

    fn try_send(&self, number: usize, node: usize, session: &mut Option<Smtp>) -> io::Result<()> {
        let smtp = match session {
            Some(smtp) => smtp,
            None => {
                self.spaces[node % self.spaces.len()].enter()?;
                session.insert(Smtp::connect(PORTS.smtp)?)
            }
        };
        // Concurrent sessions have the same sender, so they race for its reply.
        let from = format!("sender{}@far.example", number * SENDERS / message_count());
        let text = message(&from, &self.recipient, &number.to_string());
        smtp.send_stuffed(&from, &[&self.recipient], &text).map(drop)
    }
}

fn message(from: &str, to: &str, subject: &str) -> Vec<u8> {
    let text = format!(
        "From: <{from}>\r\nTo: <{to}>\r\nSubject: {subject}\r\n\
         Message-ID: <{subject}@far.example>\r\n\r\ntext\r\n"
    );
    dot_stuffed(text.as_bytes())
}

/// Subjects in a mailbox, sorted.
fn subjects(imap: &mut Imap, mailbox: &str) -> Vec<String> {
    if imap.ok(&format!("EXAMINE {mailbox}")).unwrap().exists() == Some(0) {
        return Vec::new();
    }
    let fetched = imap.uid_fetch("1:*", "BODY.PEEK[HEADER.FIELDS (SUBJECT)]");
    let mut subjects = Vec::new();
    for fetch in fetched.unwrap() {
        let field = fetch.get("BODY[HEADER.FIELDS (SUBJECT)]").unwrap();
        let field = String::from_utf8_lossy(field.bytes());
        subjects.push(field.trim().trim_start_matches("Subject: ").to_owned());
    }
    subjects.sort();
    subjects
}

fn is_empty(queue: &Value) -> bool {
    queue["total"] == 0 && queue["unreached"].as_array().is_none_or(Vec::is_empty)
}

#[test]
#[ignore = "needs --long"]
fn node_kills_neither_lose_nor_repeat_fileinto_redirect_or_vacation() {
    let mut cluster = Cluster::start(ClusterOptions {
        accounts: 2,
        shards: 2,
        settings: format!(
            "[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n[outgoing]\nretry = [\"1s\"]\n",
            Network::DNS
        ),
        ..ClusterOptions::default()
    })
    .unwrap();
    let mut outside = Outside::new(&cluster.network, &cluster.folder().join("outside")).unwrap();
    // SMTP itself repeats a message whose sender is killed at the final dot, so the remote host is
    // down until the kills are over. The local target gets its mail meanwhile.
    let far = outside.remote("far.example").unwrap().go_away().unwrap();
    let [user, colleague] = [0, 1].map(|at| cluster.accounts()[at].user.clone());
    let (target, admin) = ("target@far.example", cluster.member(0));
    let put = ["sieve", "put", "--account", &user, "rules", "--activate"];
    admin.ask(&put, RULES).unwrap();
    let forward = ["account", "forward", "set", &user, target, &colleague];
    admin.ask(&forward, "").unwrap();
    let away = ["account", "vacation", "set", &user, "--subject", "Away", "--text", "Soon."];
    admin.ask(&away, "").unwrap();

    let load = Load {
        recipient: user.clone(),
        spaces: cluster.spaces(),
        next: AtomicUsize::new(0),
        allowed: AtomicUsize::new(0),
        acknowledged: AtomicUsize::new(0),
        retries: AtomicUsize::new(0),
    };
    thread::scope(|scope| {
        let (load, _release) = (&load, Release(&load));
        for session in 0..SESSIONS {
            scope.spawn(move || load.send(session));
        }
        let tenth = message_count() / 10;
        for round in 0..3 {
            // The leader of the user's shard, a node that only forwards to it, and the leader again.
            let victim = (cluster.leader_of(0).unwrap() + round % 2) % 3;
            load.allowed.store(3 * tenth * (round + 1), SeqCst);
            let is_due = || load.acknowledged.load(SeqCst) >= tenth * (3 * round + 1);
            wait_until(LONG, "messages before the kill", is_due).unwrap();
            cluster.kill9(victim).unwrap();
            cluster.heal().unwrap();
            cluster.wait_until_whole().unwrap();
        }
    });
    assert!(load.retries.load(SeqCst) > 0);

    let far = outside.space.within(|| far.come_back()).unwrap().unwrap();
    let queue = || cluster.anyone()?.ask(&["queue", "list"], "");
    let has_all =
        || far.count() >= message_count() + SENDERS && queue().is_ok_and(|of| is_empty(&of));
    if let Err(error) = wait_until(LONG, "the queue to be empty", has_all) {
        panic!("{error}: {} arrivals, {:?}", far.count(), queue());
    }
    let mut all: Vec<String> = (0..message_count()).map(|number| number.to_string()).collect();
    all.sort();
    let mut imap = cluster.imap(0, 0).unwrap();
    let mut filed = ["Even", "Odd"].map(|name| subjects(&mut imap, name)).concat();
    filed.sort();
    assert_eq!(filed, all);
    for other in ["INBOX", "Trash"] {
        assert_eq!(subjects(&mut imap, other), [""; 0], "{other}");
    }
    assert_eq!(subjects(&mut cluster.imap(0, 1).unwrap(), "INBOX"), all);

    let arrivals = far.arrivals().into_iter();
    let (replies, forwards): (Vec<_>, Vec<_>) = arrivals.partition(|of| of.reverse_path.is_empty());
    let mut forwarded: Vec<String> = forwards.iter().map(|of| of.field("Subject")).collect();
    forwarded.sort();
    assert_eq!(forwarded, all);
    assert!(forwards.iter().all(|of| of.reverse_path.starts_with("SRS0=")));
    let answered: BTreeSet<_> = replies.iter().map(|of| &of.recipients).collect();
    assert_eq!((replies.len(), answered.len()), (SENDERS, SENDERS));
}

#[test]
#[ignore = "needs --system"]
fn mutual_vacation_replies_and_forwards_do_not_loop() {
    let node = Node::start(4).unwrap();
    let admin = |arguments: &[&str]| {
        let output = node.command(arguments).unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        output.stdout
    };
    let [a, b, c, d] = [0, 1, 2, 3].map(|at| node.account(at).user.as_str());
    for user in [a, b] {
        admin(&["account", "vacation", "set", user, "--subject", "Away", "--text", "Soon."]);
    }
    admin(&["account", "forward", "set", c, d, "--keep-copy"]);
    admin(&["account", "forward", "set", d, c]);

    let password = &node.account(0).password;
    let mut smtp = Smtp::login(node.ports().submission, a, password).unwrap();
    for to in [b, c, d] {
        let subject = if to == d { "second" } else { "first" };
        smtp.send_stuffed(a, &[to], &message(a, to, subject)).unwrap();
    }
    smtp.quit().unwrap();
    let inbox = |at: usize| {
        let account = node.account(at);
        let mut imap = Imap::login(node.ports().imap, &account.user, &account.password).unwrap();
        subjects(&mut imap, "INBOX")
    };
    let has_settled = || {
        let queue = serde_json::from_slice(&admin(&["queue", "list", "--json"]));
        is_empty(&queue.unwrap())
    };
    wait_until(LONG, "the queue to be empty", has_settled).unwrap();
    assert_eq!(inbox(0), ["Away"]);
    assert_eq!(inbox(1), ["first"]);
    assert_eq!(inbox(2), ["first", "second"]);
    assert_eq!(inbox(3), ["first"]);

    // An edited message may be too large for a log entry.
    let file = tempfile::NamedTempFile::new().unwrap();
    let edit = r#"require "editheader"; deleteheader "Subject"; addheader "Subject" "large";"#;
    std::fs::write(file.path(), edit).unwrap();
    let path = file.path().to_str().unwrap();
    admin(&["sieve", "put", "--account", b, "edit", path, "--activate"]);
    // These lines do not compress to less than 32 KiB.
    let line = |n: u64| format!("{:016x}\r\n", n.pow(3).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let body: String = (0..20_000).map(line).collect();
    let large = format!("From: <{a}>\r\nTo: <{b}>\r\nSubject: third\r\n\r\n{body}");
    let mut smtp = Smtp::login(node.ports().submission, a, password).unwrap();
    smtp.send_stuffed(a, &[b], &dot_stuffed(large.as_bytes())).unwrap();
    wait_until(LONG, "the queue to be empty", has_settled).unwrap();
    assert_eq!(inbox(0), ["Away"]);
    assert_eq!(inbox(1), ["first", "large"]);
    let mut imap = Imap::login(node.ports().imap, b, &node.account(1).password).unwrap();
    imap.ok("EXAMINE INBOX").unwrap();
    let fetched = imap.uid_fetch("2", "BODY.PEEK[TEXT]").unwrap();
    assert!(fetched[0].get("BODY[TEXT]").unwrap().bytes() == body.as_bytes());
}
