//! Journals, and the search, export and removal of messages across accounts.

use std::{
    fs,
    io::{self, BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    os::unix::fs::PermissionsExt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::spawn,
};

use mailrook_test_wait::wait_until;
use serde_json::Value;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{Session, failing_dns, files_below},
};

const ANN: &str = "ann@a.test";
const BOB: &str = "bob@a.test";
const ARCHIVE: &str = "journal@a.test";

/// Starts a node with three accounts, which relays all mail to `relay_port`.
fn site(relay_port: u16) -> Machines {
    let mut machines = Machines::new(1);
    machines.nodes[0].configure(&failing_dns());
    machines.nodes[0].configure(&format!(
        "[[outgoing.route]]\ndomain = \"*\"\nhost = \"127.0.0.1\"\nport = {relay_port}\n"
    ));
    machines.start(1);
    let node = &machines.nodes[0];
    node.done(&["domain", "add", "a.test"]);
    for user in [ANN, BOB, ARCHIVE] {
        let add = ["account", "add", user, "--password-stdin"];
        let (code, _, error) = node.run_typing(&add, "correct-horse-7\n");
        assert_eq!(code, 0, "{error}");
    }
    machines
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Checks that a command has printed `text`.
fn shows((_, said, error): (i32, String, String), text: &str) -> Result<(), String> {
    match said.contains(text) {
        true => Ok(()),
        false => Err(said + &error),
    }
}

fn send(node: &Node, to: &[&str], subject: &str) {
    let (mut smtp, _) = Session::open(node.port("smtp"));
    smtp.ask("EHLO client.test");
    smtp.ask("MAIL FROM:<eve@phish.test>");
    for to in to {
        assert!(smtp.ask(&format!("RCPT TO:<{to}>")).starts_with("250 "));
    }
    smtp.ask("DATA");
    let message = format!("From: eve@phish.test\r\nSubject: {subject}\r\n\r\nA line.\r\n.");
    let reply = smtp.ask(&message);
    assert!(reply.starts_with("250 "), "{reply}");
}

#[test]
fn phishing_is_journaled_found_exported_and_removed() {
    let (port, _) = archive();
    let machines = site(port);
    let node = &machines.nodes[0];
    let run = |line: &str| node.run(&words(line));
    let done = |line: &str| node.done(&words(line));
    done(&format!("journal add {ARCHIVE}"));
    send(node, &[ANN, BOB], "password");
    send(node, &[ANN], "lunch");
    let in_archive = format!("message search --account {ARCHIVE}");
    wait_until(TIMEOUT, "the reports", || shows(run(&in_archive), "Found 2 messages")).unwrap();
    let said = done(&format!("{in_archive} --text {BOB}"));
    assert!(said.contains("Found 1 message "), "{said}");

    let (mut imap, _) = Session::open(node.port("imap"));
    imap.tagged("a", &format!("LOGIN {ANN} correct-horse-7"));
    imap.tagged("b", "SELECT INBOX");
    assert!(imap.tagged("c", "FETCH 1 BODY[TEXT]").contains("A line."));
    let criteria = "--sender @phish.test --subject PASSWORD --since 1h";
    let found = done(&format!("message search {criteria} --json"));
    let found: Value = serde_json::from_str(&found).unwrap();
    let messages = found["messages"].as_array().unwrap().iter();
    let read = messages.map(|one| (one["account"].as_str().unwrap(), one["read"] == true));
    assert_eq!(read.collect::<Vec<_>>(), [(ANN, true), (BOB, false)]);

    let folder = tempfile::tempdir().unwrap();
    for format in ["mbox", "maildir"] {
        let out = folder.path().join(format);
        let export = format!("message export {criteria} --out {format}:{}", out.display());
        assert!(done(&export).contains("Exported 2 messages."));
        let mut text = String::new();
        for file in files_below(&out.join(ANN)) {
            for path in [&file, &out] {
                assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o077, 0);
            }
            text += &fs::read_to_string(file).unwrap();
        }
        assert!(text.contains("Subject: password") && !text.contains("lunch"));
        let (code, _, error) = run(&export);
        assert!(code == 1 && error.contains("not empty"), "{error}");
    }

    assert_eq!(node.run(&["message", "remove", "--yes"]).0, 2);
    assert_eq!(node.run(&["message", "remove", "--sender", "eve"]).0, 2);
    assert_eq!(node.run(&["message", "remove", "--sender", "", "--yes"]).0, 1);
    // This also matches a report, which must stay.
    let remove = "message remove --subject password";
    assert!(done(&format!("{remove} --dry-run")).contains("2 messages would be"));
    imap.send("d IDLE");
    assert!(imap.line().starts_with('+'));
    assert!(done(&format!("{remove} --yes")).contains("Removed 2 messages."));
    assert_eq!(imap.line().trim_end(), "* 1 EXPUNGE");
    // The other message and both reports remain.
    assert!(done("message search").contains("Found 3 messages"));

    done(&format!("backend add old --imap 127.0.0.1:{port} --lmtp 127.0.0.1:{port}"));
    done("account add carl@a.test --no-password");
    done("backend assign old carl@a.test");
    let (code, said, warned) = run("message search --domain A.test.");
    assert!(code == 3 && said.contains("Found 3 messages"), "{said}{warned}");
    assert!(warned.contains("carl@a.test: its mail is at the back end old"), "{warned}");

    for command in ["journal-add", "message-search", "message-export", "message-remove"] {
        wait_until(TIMEOUT, "the audit log", || shows(run("audit --json"), command)).unwrap();
    }
}

/// Starts an archive that rejects all recipients until the flag is set, and returns its port.
fn archive() -> (u16, Arc<AtomicBool>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let is_open = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_open);
    spawn(move || {
        for stream in listener.incoming().flatten() {
            let flag = Arc::clone(&flag);
            spawn(move || serve_archive(&stream, &flag));
        }
    });
    (port, is_open)
}

fn serve_archive(mut stream: &TcpStream, is_open: &AtomicBool) -> io::Result<()> {
    stream.write_all(b"220 archive.test\r\n")?;
    let mut is_data = false;
    for line in BufReader::new(stream).lines() {
        let line = line?;
        let reply = match line.as_str() {
            "DATA" => "354 go on\r\n",
            text if is_data && text != "." => continue,
            rcpt if rcpt.starts_with("RCPT") && !is_open.load(Ordering::Relaxed) => {
                "550 5.1.1 contract expired\r\n"
            }
            _ => "250 ok\r\n",
        };
        is_data = line == "DATA";
        stream.write_all(reply.as_bytes())?;
    }
    Ok(())
}

#[test]
fn rejected_journal_report_stays_queued_and_shows_in_status() {
    let (port, is_open) = archive();
    let machines = site(port);
    let node = &machines.nodes[0];
    let run = |line: &str| node.run(&words(line));
    let done = |line: &str| node.done(&words(line));
    done("journal add in@archive.test --domain a.test");
    send(node, &[ANN], "minutes");

    let problem = "journal reports for in@archive.test";
    wait_until(TIMEOUT, "the problem", || shows(run("status"), problem)).unwrap();
    assert!(done("journal list").contains("550 5.1.1 contract expired"));
    let queued = done("queue list");
    assert!(queued.contains("in@archive.test") && !queued.contains("eve@"), "{queued}");

    is_open.store(true, Ordering::Relaxed);
    done("queue retry --all");
    wait_until(TIMEOUT, "the delivery", || shows(run("queue summary"), "Nothing is queued"))
        .unwrap();
    assert!(!run("status").1.contains(problem));
}

#[test]
fn queue_flush_delivers_deferred_mail_at_once() {
    let (port, is_open) = archive();
    let machines = site(port);
    let node = &machines.nodes[0];
    let run = |line: &str| node.run(&words(line));
    node.done(&words("journal add in@archive.test --domain a.test"));
    send(node, &[ANN], "minutes");
    wait_until(TIMEOUT, "the deferral", || shows(run("journal list"), "550 5.1.1")).unwrap();

    is_open.store(true, Ordering::Relaxed);
    node.done(&words("queue flush"));
    wait_until(TIMEOUT, "the delivery", || shows(run("queue summary"), "Nothing is queued"))
        .unwrap();
}
