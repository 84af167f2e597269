//! A mailbox moves while clients use it, and none of them sees an error.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use mailrook_tests::client::{Imap, Pop3, Smtp, dot_stuffed};
use mailrook_tests::harness::{Account, Node, NodeOptions, mail, wait_until};
use serde_json::Value;

/// Messages in the account at the start.
const MESSAGES: usize = 300;

/// Moves of the account to another shard and back.
const MOVES: usize = 4;

fn cluster() -> Node {
    let node =
        Node::start_with(NodeOptions { nodes: 3, accounts: 3, ..NodeOptions::default() }).unwrap();
    // In the first seconds, the leaders are still where they began.
    let spread = || {
        let list = json(&node, &["node", "list"]);
        let nodes = list.as_array().unwrap();
        nodes.iter().all(|node| node["leads"].as_u64() > Some(0))
    };
    wait_until(Duration::from_secs(60), "each node to lead something", spread).unwrap();
    node
}

/// Text of all lines, untagged and tagged.
fn all_of(reply: &mailrook_tests::client::Reply) -> String {
    format!("{}\n{}", reply.lines().join("\n"), reply.text())
}

/// Standard output of a command that must succeed.
fn said(node: &Node, arguments: &[&str]) -> String {
    let output = node.command(arguments).unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {error}{text}");
    text
}

fn json(node: &Node, arguments: &[&str]) -> Value {
    let text = said(node, &[arguments, &["--json"]].concat());
    serde_json::from_str(&text).unwrap()
}

/// Error of a command that must fail.
fn refused(node: &Node, arguments: &[&str]) -> String {
    let output = node.command(arguments).unwrap();
    assert!(!output.status.success(), "{arguments:?} went through");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn imap(node: &Node, account: &Account) -> Imap {
    Imap::login(node.ports().imap, &account.user, &account.password).unwrap()
}

fn shard_of(node: &Node, user: &str) -> u64 {
    json(node, &["mailbox", "where", user])["shard"].as_u64().unwrap()
}

/// Data that must never change: UIDVALIDITY, UIDs with flags and sizes, subscriptions, UIDLs.
fn identity(node: &Node, account: &Account) -> Vec<String> {
    let mut imap = imap(node, account);
    let mut all = imap.ok("STATUS INBOX (UIDVALIDITY MAILBOXID)").unwrap().lines();
    imap.ok("SELECT INBOX").unwrap();
    // No message is recent in a second selection.
    imap.ok("SELECT INBOX").unwrap();
    let fetch = format!("UID FETCH 1:{MESSAGES} (FLAGS RFC822.SIZE INTERNALDATE EMAILID MODSEQ)");
    all.extend(imap.ok(&fetch).unwrap().lines());
    all.extend(imap.ok("LSUB \"\" *").unwrap().lines());
    // The mailbox's own MODSEQ grows with its mail.
    all.retain(|line| line.starts_with('*') && !line.starts_with("* OK [HIGHESTMODSEQ"));
    all
}

fn uidl(node: &Node, account: &Account) -> Vec<(u32, String)> {
    let mut pop3 = Pop3::login(node.ports().pop3, &account.user, &account.password).unwrap();
    let all = pop3.uidl().unwrap();
    pop3.quit().unwrap();
    all
}

/// Appends, marks, reads, searches and expunges until told to stop; no command may fail. Returns
/// the remaining subjects. Adds one to `begun` after its first round.
fn work(mut imap: Imap, begun: &AtomicUsize, stop: &AtomicBool) -> BTreeSet<String> {
    imap.ok("CREATE Work").unwrap();
    imap.ok("SELECT Work").unwrap();
    let mut stay = BTreeSet::new();
    let mut number = 0;
    while !stop.load(Ordering::SeqCst) {
        number += 1;
        let subject = format!("work-{number}");
        let message = format!("Subject: {subject}\r\n\r\n{}\r\n", "x".repeat(number * 97 % 9_000));
        imap.append("Work", "", message.as_bytes()).unwrap();
        let found = imap.ok(&format!("UID SEARCH SUBJECT \"{subject}\"")).unwrap();
        let [uid] = found.search()[..] else {
            panic!("{subject} was found {:?} times", found.search());
        };
        imap.ok(&format!("UID STORE {uid} +FLAGS (\\Flagged)")).unwrap();
        let read = imap.ok(&format!("UID FETCH {uid} (FLAGS BODY.PEEK[])")).unwrap();
        assert!(all_of(&read).contains("\\Flagged"), "{}", all_of(&read));
        assert!(all_of(&read).contains(&subject), "{}", all_of(&read));
        if number % 3 == 0 {
            imap.ok(&format!("UID STORE {uid} +FLAGS.SILENT (\\Deleted)")).unwrap();
            imap.ok("EXPUNGE").unwrap();
        } else {
            stay.insert(subject);
        }
        begun.fetch_add(usize::from(number == 1), Ordering::SeqCst);
    }
    imap.logout().unwrap();
    stay
}

/// Sends messages until told to stop; none may be refused. Returns their number. Adds one to
/// `begun` after the first.
fn send(node: &Node, user: &str, begun: &AtomicUsize, stop: &AtomicBool) -> usize {
    let mut smtp = Smtp::connect(node.ports().smtp).unwrap();
    smtp.command("EHLO sender.example").unwrap().expect(250).unwrap();
    let mut sent = 0;
    while !stop.load(Ordering::SeqCst) {
        let message = dot_stuffed(mail(1_000_000 + sent).as_bytes());
        let reply = smtp.send_stuffed("a@example.org", &[user], &message).unwrap();
        reply.expect(250).unwrap();
        sent += 1;
        begun.fetch_add(usize::from(sent == 1), Ordering::SeqCst);
    }
    smtp.quit().unwrap();
    sent
}

#[test]
fn mailbox_move_between_shards_keeps_sessions_uids_and_mail() {
    let node = cluster();
    let account = node.account(0).clone();
    let user = account.user.as_str();
    let mut first = imap(&node, &account);
    let made: Vec<String> = (0..MESSAGES).map(mail).collect();
    let messages: Vec<(&str, &[u8])> = made.iter().map(|m| ("", m.as_bytes())).collect();
    first.append_many("INBOX", &messages).unwrap();
    first.ok("SELECT INBOX").unwrap();
    first.ok("UID STORE 3:9 +FLAGS.SILENT (\\Answered $Label1)").unwrap();
    let (before, before_uidl) = (identity(&node, &account), uidl(&node, &account));
    assert!(before.len() > MESSAGES, "{}", before.len());
    let (begun, stop) = (AtomicUsize::new(0), AtomicBool::new(false));
    let (stay, sent, pauses) = thread::scope(|scope| {
        let working = scope.spawn(|| work(imap(&node, &account), &begun, &stop));
        let sending = scope.spawn(|| send(&node, user, &begun, &stop));
        let both_work = || begun.load(Ordering::SeqCst) == 2;
        if let Err(error) = wait_until(Duration::from_secs(90), "both clients", both_work) {
            // The other client would go on for ever.
            stop.store(true, Ordering::SeqCst);
            panic!("{error}");
        }
        let mut pauses = Vec::new();
        for _ in 0..MOVES {
            let from = shard_of(&node, user);
            let to = from % 8 + 1;
            let moved = json(&node, &["cluster", "move", user, "--to", &format!("shard:{to}")]);
            assert_eq!(moved["user"], user, "{moved}");
            assert_eq!((moved["from"].as_u64(), moved["to"].as_u64()), (Some(from), Some(to)));
            assert!(moved["messages"].as_u64().unwrap() >= MESSAGES as u64, "{moved}");
            assert!(moved["bytes"].as_u64().unwrap() > 0, "{moved}");
            pauses.push(moved["pause_ms"].as_u64().unwrap());
            assert_eq!(shard_of(&node, user), to);
        }
        stop.store(true, Ordering::SeqCst);
        (working.join().unwrap(), sending.join().unwrap(), pauses)
    });
    println!("{sent} sent, {} stay, pauses of {pauses:?} ms", stay.len());
    assert!(sent > 0 && !stay.is_empty());
    // The earlier session continues, and is notified of all deliveries.
    let all = MESSAGES + sent;
    assert_eq!(first.ok("NOOP").unwrap().exists(), Some(all as u32));
    let texts =
        first.ok(&format!("UID FETCH {}:* BODY.PEEK[HEADER.FIELDS (SUBJECT)]", MESSAGES + 1));
    assert_eq!(all_of(&texts.unwrap()).matches("BODY[HEADER").count(), sent);
    assert_eq!(identity(&node, &account), before);
    assert_eq!(uidl(&node, &account)[..MESSAGES], before_uidl);
    let mut after = imap(&node, &account);
    after.ok("SELECT Work").unwrap();
    let subjects = after.ok("FETCH 1:* BODY.PEEK[HEADER.FIELDS (SUBJECT)]").unwrap();
    let subjects = all_of(&subjects);
    let found: Vec<&str> =
        (subjects.lines()).filter_map(|line| line.strip_prefix("Subject: ")).collect();
    assert_eq!(found.len(), stay.len());
    assert_eq!(found.into_iter().map(str::to_owned).collect::<BTreeSet<_>>(), stay);
}

#[test]
#[ignore = "needs --system"]
fn idle_and_notify_report_mail_after_a_move() {
    let node = cluster();
    let account = node.account(0).clone();
    let mut idle = imap(&node, &account);
    idle.ok("SELECT INBOX").unwrap();
    let tag = idle.idle().unwrap();
    let mut notified = imap(&node, &account);
    notified.ok("SELECT INBOX").unwrap();
    let events = "NOTIFY SET (SELECTED (MessageNew MessageExpunge))";
    notified.ok(events).unwrap();
    for number in 1..=2_u32 {
        let to = shard_of(&node, &account.user) % 8 + 1;
        said(&node, &["cluster", "move", &account.user, "--to", &format!("shard:{to}")]);
        imap(&node, &account).append("INBOX", "", mail(7).as_bytes()).unwrap();
        for session in [&mut idle, &mut notified] {
            let told = loop {
                let told = String::from_utf8(session.response().unwrap()).unwrap();
                if !told.contains("RECENT") {
                    break told;
                }
            };
            assert!(told.contains(&format!("{number} EXISTS")), "{told}");
        }
    }
    idle.idle_done(&tag).unwrap();
}

#[test]
#[ignore = "needs --long"]
fn moves_are_planned_paused_shown_and_cancelled() {
    let node = cluster();
    let users: Vec<String> = (0..3).map(|n| node.account(n).user.clone()).collect();
    let [one, two, _] = &users[..] else {
        panic!("not three");
    };
    let to = shard_of(&node, one) % 8 + 1;
    let target = format!("shard:{to}");
    // A plan alone changes nothing.
    let plan = json(&node, &["cluster", "move", one, "--to", &target, "--dry-run"]);
    assert_eq!(plan[0]["outcome"], "would-move", "{plan}");
    assert_ne!(shard_of(&node, one), to);
    // With all moves paused, a requested one waits, and can be cancelled.
    said(&node, &["cluster", "move", "pause"]);
    let asked = json(&node, &["cluster", "move", one, "--to", &target, "--no-wait"]);
    let id = asked[0]["id"].as_u64().unwrap().to_string();
    thread::sleep(Duration::from_millis(2_500));
    let list = json(&node, &["cluster", "move", "list"]);
    assert_eq!(list["paused"], true);
    assert_eq!(list["moves"][0]["user"], one.as_str(), "{list}");
    assert_eq!(list["moves"][0]["settled"], false, "{list}");
    let shown = said(&node, &["cluster", "move", "show", &id]);
    assert!(shown.contains(&format!("Move {id} of {one}")), "{shown}");
    said(&node, &["cluster", "move", "cancel", &id]);
    said(&node, &["cluster", "move", "resume"]);
    let state = || json(&node, &["cluster", "move", "show", &id])["state"].clone();
    wait_until(Duration::from_secs(90), "the move to end", || state() == "failed").unwrap();
    assert_ne!(shard_of(&node, one), to);
    let pins = || json(&node, &["cluster", "move", "pins"]);
    assert_eq!(pins(), serde_json::json!([]));
    // A script that is larger than a log entry moves with its account.
    let script = "# a comment that fills the script\r\n".repeat(25_000);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), &script).unwrap();
    let path = file.path().to_str().unwrap();
    said(&node, &["sieve", "put", "--account", one, "large", path, "--activate"]);
    // So does the record of who has had a vacation reply.
    said(&node, &["account", "vacation", "set", one, "--text", "Soon."]);
    let replies_after = |subject: &str| {
        let sender = node.account(1);
        let text = format!("From: <{two}>\r\nTo: <{one}>\r\nSubject: {subject}\r\n\r\ntext\r\n");
        let mut smtp = Smtp::login(node.ports().submission, two, &sender.password).unwrap();
        smtp.send_stuffed(two, &[one.as_str()], &dot_stuffed(text.as_bytes())).unwrap();
        let is_sent = || {
            let queue = json(&node, &["queue", "list"]);
            queue["total"] == 0 && queue["unreached"].as_array().is_none_or(Vec::is_empty)
        };
        wait_until(Duration::from_secs(90), "the queue to be empty", is_sent).unwrap();
        imap(&node, sender).ok("EXAMINE INBOX").unwrap().exists()
    };
    assert_eq!(replies_after("first"), Some(1));
    said(&node, &["cluster", "move", one, "--to", &target]);
    assert_eq!(shard_of(&node, one), to);
    assert!(said(&node, &["sieve", "get", "--account", one]) == script);
    assert_eq!(replies_after("second"), Some(1));
    assert_eq!(pins(), serde_json::json!([one]));
    said(&node, &["cluster", "move", "unpin", one]);
    assert_eq!(pins(), serde_json::json!([]));
    // Moves from a file, to a node; an account that is there already stays.
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), format!("# two of them\n{one}\n{two}\n")).unwrap();
    let path = file.path().to_str().unwrap();
    let moved =
        json(&node, &["cluster", "move", "--file", path, "--to", "node2", "--rate", "50MB"]);
    assert_eq!(moved.as_array().unwrap().len(), 2, "{moved}");
    for user in [one, two] {
        let found = json(&node, &["mailbox", "where", user]);
        assert_eq!(found["leader"], "node2", "{found}");
    }
    assert_eq!(json(&node, &["cluster", "move", "list"])["rate_bytes_per_second"], 50_000_000);
    said(&node, &["cluster", "move", "rate", "none"]);
    // Three empty accounts are balanced, unless all are at one place.
    let balance = json(&node, &["cluster", "rebalance", "--dry-run"]);
    assert_eq!(balance["shards"].as_array().unwrap().len(), 8, "{balance}");
    said(&node, &["cluster", "rebalance"]);
    let even = json(&node, &["cluster", "rebalance", "--dry-run"]);
    assert_eq!(even["moves"].as_array().unwrap().len(), 0, "{even}");
}

#[test]
#[ignore = "needs --long"]
fn invalid_move_requests_are_refused_with_a_reason() {
    let node = cluster();
    let user = node.account(0).user.clone();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), "nobody\n").unwrap();
    let path = file.path().to_str().unwrap();
    for (arguments, words) in [
        (&["cluster", "move", &user, "--to", "shard:99"][..], "shard 99 does not exist"),
        (&["cluster", "move", &user, "--to", "nowhere"], "there is no node \"nowhere\""),
        (&["cluster", "move", "x@example.test", "--to", "shard:1"], "x@example.test"),
        (
            &["cluster", "move", "--file", path, "--to", "shard:1"],
            "line 1: \"nobody\" is not a valid address",
        ),
        (&["cluster", "move", "--file", "/nowhere", "--to", "shard:1"], "/nowhere"),
        (&["cluster", "move", "show", "7777"], "there is no move 7777"),
        (&["cluster", "move", "cancel", "7777"], "there is no move 7777"),
    ] {
        let text = refused(&node, arguments);
        assert!(text.contains(words), "{arguments:?}: {text}");
    }
    // A single node reports what a move would need.
    let alone = Node::start(1).unwrap();
    let text = refused(&alone, &["cluster", "move", &user, "--to", "shard:1"]);
    assert!(text.contains("this is a standalone server"), "{text}");
}
