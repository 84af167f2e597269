//! Mail for users at a real Dovecot, delivered by LMTP over verified TLS.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::net::Ipv4Addr;
use std::time::Duration;

use mailrook_tests::client::{Imap, Smtp, dot_stuffed};
use mailrook_tests::harness::{Account, Node, wait_until};
use mailrook_tests::old_server::{OldServer, OldServerOptions, Software};
use serde_json::Value;

/// Timeout on a busy machine.
const LONG: Duration = Duration::from_secs(120);
const ANN: &str = "ann@old.test";
const BOB: &str = "bob@old.test";

fn run(node: &Node, line: &str) -> String {
    let output = node.command(&line.split(' ').collect::<Vec<_>>()).unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn message(from: &str, subject: &str) -> Vec<u8> {
    dot_stuffed(format!("From: <{from}>\r\nSubject: {subject}\r\n\r\ntext\r\n").as_bytes())
}

fn wait_for_empty_queue(node: &Node) {
    let mut queue = Value::Null;
    let emptied = wait_until(LONG, "an empty queue", || {
        queue = serde_json::from_str(&run(node, "queue list --json")).unwrap();
        queue["total"] == 0
    });
    assert!(emptied.is_ok(), "{queue}");
}

/// Headers of the messages in INBOX, once it has `count` of them.
fn headers(mut imap: Imap, count: u32) -> Vec<String> {
    let has_all = || imap.ok("EXAMINE INBOX").unwrap().exists() >= Some(count);
    wait_until(LONG, "the messages", has_all).unwrap();
    let fetched = imap.uid_fetch("1:*", "BODY.PEEK[HEADER]").unwrap();
    assert_eq!(fetched.len(), count as usize);
    let headers = fetched.iter().map(|fetch| fetch.get("BODY[HEADER]").unwrap().bytes());
    headers.map(|header| String::from_utf8_lossy(header).into_owned()).collect()
}

#[test]
#[ignore = "needs --system"]
fn mail_from_every_source_reaches_dovecot_and_queued_mail_follows_reassignment() {
    let accounts =
        [ANN, BOB].map(|user| Account { user: user.to_owned(), password: "old-secret".to_owned() });
    let mut old = OldServer::start(OldServerOptions {
        accounts: accounts.to_vec(),
        ..OldServerOptions::new(Software::Dovecot, 0)
    })
    .unwrap();
    let node = Node::start(1).unwrap();
    let (ports, user) = (node.ports(), node.account(0));
    let (lmtp, ca) = (old.ports().lmtp, old.ca_file());
    let alias = format!("team@{}", node.info().domain);
    run(&node, &format!("backend add old --lmtp 127.0.0.1:{lmtp} --ca-file {}", ca.display()));
    run(&node, "domain add old.test");
    run(&node, "backend add mute --imap 127.0.0.1:1");
    let assigned = node.command(&["backend", "assign", "mute", "old.test"]).unwrap();
    assert!(String::from_utf8_lossy(&assigned.stderr).contains("no server for new mail"));
    run(&node, "backend assign old old.test");
    run(&node, &format!("backend assign old {BOB}"));
    run(&node, &format!("alias add {alias} {ANN}"));

    let far = "far@remote.test";
    let mut smtp = Smtp::connect_from(Ipv4Addr::new(127, 0, 0, 7), ports.smtp).unwrap();
    smtp.command(&format!("MAIL FROM:<{far}>")).unwrap();
    assert_eq!(smtp.command("RCPT TO:<nobody@old.test>").unwrap().code, 550);
    smtp.command("RSET").unwrap();
    smtp.send_stuffed(far, &[ANN, BOB], &message(far, "smtp")).unwrap();
    smtp.send_stuffed(far, &[&alias], &message(far, "alias")).unwrap();
    let mut local = Smtp::connect_lmtp(ports.lmtp).unwrap();
    let replies = local.lmtp_stuffed(far, &[ANN], &message(far, "lmtp")).unwrap();
    assert!(replies[0].is_positive(), "{replies:?}");
    let mut submission = Smtp::login(ports.submission, &user.user, &user.password).unwrap();
    let text = message(&user.user, "submission");
    submission.send_stuffed(&user.user, &[ANN], &text).unwrap();
    run(&node, &format!("sendmail -f {} {ANN}", user.user));

    let arrived = headers(old.imap(&accounts[0]).unwrap(), 5);
    let with = |subject: &str| {
        let field = format!("Subject: {subject}\r\n");
        arrived.iter().find(|header| header.contains(&field)).unwrap()
    };
    for subject in ["smtp", "alias", "lmtp"] {
        assert!(with(subject).starts_with("Return-Path: <far@remote.test>"), "{arrived:?}");
    }
    // Dovecot's Received field names the client, as ours does.
    assert_eq!(with("smtp").matches("[127.0.0.7]").count(), 2, "{arrived:?}");
    assert!(with("submission").contains("DKIM-Signature:"), "{arrived:?}");
    wait_for_empty_queue(&node);

    // During an outage, mail for known users is queued. One message is bounced to a user at the back
    // end, and the other is delivered here after a change of home.
    old.kill9().unwrap();
    smtp.command(&format!("MAIL FROM:<{far}>")).unwrap();
    assert_eq!(smtp.command("RCPT TO:<unseen@old.test>").unwrap().code, 451);
    smtp.command("RSET").unwrap();
    let is_deferred = || run(&node, "queue list").contains("no connection");
    smtp.send_stuffed(ANN, &[BOB], &message(ANN, "bounced")).unwrap();
    wait_until(LONG, "a deferral", is_deferred).unwrap();
    run(&node, &format!("queue delete --sender {ANN} --bounce --yes"));
    smtp.send_stuffed(far, &[BOB], &message(far, "queued")).unwrap();
    run(&node, &format!("backend unassign {BOB} --force"));
    old.restart().unwrap();
    let is_empty = || {
        run(&node, "queue retry --all");
        run(&node, "queue list --json").contains("\"total\":0")
    };
    wait_until(LONG, "the retries", is_empty).unwrap();
    assert!(headers(old.imap(&accounts[0]).unwrap(), 6)[5].starts_with("Return-Path: <>"));
    assert_eq!(headers(old.imap(&accounts[1]).unwrap(), 1).len(), 1);
    let bob: Value =
        serde_json::from_str(&run(&node, &format!("account show {BOB} --json"))).unwrap();
    assert!(bob.to_string().contains("\"messages\":1"), "{bob}");
}
