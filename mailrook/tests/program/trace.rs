//! `trace`, `audit` and the logins of `account show` tell what happened, also at a node that died.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_test_wait::wait_until;
use serde_json::Value;

use crate::{
    by_hand::TIMEOUT,
    devices::inbox,
    harness::{Dev, Session},
};

/// Repeats a command at a node until its output has all these parts.
fn until_shown(dev: &Dev, node: usize, arguments: &[&str], parts: &[&str]) {
    wait_until(TIMEOUT, &arguments.join(" "), || {
        let (_, shown, error) = dev.admin_of(node, arguments);
        match parts.iter().find(|part| !shown.contains(**part)) {
            Some(missing) => Err(format!("no {missing:?} in:\n{shown}{error}")),
            None => Ok(()),
        }
    })
    .unwrap();
}

fn converse(dev: &Dev, service: &str, lines: &[(&str, &str)]) {
    let (mut smtp, _) = Session::open(dev.port(service));
    smtp.ask("EHLO client.test");
    for (line, expected) in lines {
        let reply = smtp.ask(line);
        assert!(reply.starts_with(expected), "{line}: {reply}");
    }
}

fn first_account(dev: &Dev) -> (&str, &str) {
    let account = &dev.info["accounts"][0];
    let field = |name: &str| account[name].as_str().unwrap();
    (field("user"), field("password"))
}

#[test]
#[ignore = "needs --system"]
fn message_trace_login_history_and_audit_log_survive_node_loss() {
    let dev = Dev::start(&["--plaintext", "--nodes", "3"], &[]);
    let (user, password) = first_account(&dev);
    let nobody = format!("no{user}");
    let message = "From: Billing <billing@supplier.test>\r\nMessage-ID: <Inv-7@supplier.test>\r\n\
                   Subject: =?utf-8?q?Invoice_f=C3=BCr_=1B[2J?=\r\n\r\nPay.\r\n.";
    let lines = [
        ("MAIL FROM:<bounces@mailer.test>", "250 "),
        (&format!("RCPT TO:<{nobody}>"), "550 "),
        (&format!("RCPT TO:<{user}>"), "250 "),
        ("DATA", "354 "),
        (message, "250 "),
    ];
    converse(&dev, "smtp", &lines);
    let (mut imap, _) = Session::open(dev.port("imap"));
    let refused = imap.tagged("a", &format!("LOGIN {user} not-the-password"));
    let accepted = imap.tagged("b", &format!("LOGIN {user} {password}"));
    assert!(refused.contains("a NO") && accepted.contains("b OK"));
    assert_eq!(dev.admin(&["quota", "set", "--account", user, "5000KB"]).0, 0);
    assert_eq!(dev.admin(&["account", "disable", &nobody]).0, 1);

    let path = [
        "smtp from 127.0.0.1, HELO client.test, no TLS",
        &format!("rejected      {nobody}: at RCPT: 550 "),
        "Subject       Invoice für [2J",
        &format!("stored        {user}: in INBOX"),
        &format!("accepted      {user}: 250 "),
    ];
    let logins = ["imap from 127.0.0.1, password \"main\"", "imap from 127.0.0.1: wrong password"];
    until_shown(&dev, 1, &["trace", &user.to_uppercase()], &path);
    until_shown(&dev, 1, &["account", "show", user], &logins);
    dev.kill_node(0);
    for query in ["<inv-7@supplier.test>", "Supplier.test.", &nobody] {
        until_shown(&dev, 2, &["trace", query, "--since", "1h"], &path);
    }
    let audited = ["audit", user, "--json"];
    until_shown(&dev, 2, &audited, &["account-disable"]);
    let audit: Value = serde_json::from_str(&dev.admin_of(2, &audited).1).unwrap();
    let entries = audit["entries"].as_array().unwrap();
    let entry = |command: &str| entries.iter().find(|entry| entry["command"] == command);
    let quota = entry("account-quota").unwrap();
    assert_eq!(quota["outcome"], "done");
    assert_eq!(quota["subject"], format!("{user}: bytes 5000000, messages unchanged"));
    let me = std::process::Command::new("id").arg("-un").output().unwrap();
    assert_eq!(quota["actor"], String::from_utf8_lossy(&me.stdout).trim());
    assert_eq!(entry("account-disable").unwrap()["outcome"], "refused");
    assert_eq!(entry("account-show"), None);
}

/// Answers one SMTP client, and rejects its recipients.
fn reject_recipients(listener: &TcpListener) {
    let (mut stream, _) = listener.accept().unwrap();
    let lines = BufReader::new(stream.try_clone().unwrap()).lines();
    stream.write_all(b"220 relay.test\r\n").unwrap();
    for line in lines.map_while(Result::ok) {
        let reply = match line.starts_with("RCPT") {
            true => "550 5.1.1 left the company\r\n",
            false => "250 ok\r\n",
        };
        if stream.write_all(reply.as_bytes()).is_err() {
            return;
        }
    }
}

#[test]
fn trace_follows_a_submission_to_its_bounce() {
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = relay.local_addr().unwrap().to_string();
    std::thread::spawn(move || reject_recipients(&relay));
    let dev = Dev::start(&["--plaintext", "--relay", &address], &[]);
    let (user, password) = first_account(&dev);
    let login = STANDARD.encode(format!("\0{user}\0{password}"));
    let lines = [
        (&*format!("AUTH PLAIN {login}"), "235 "),
        (&format!("MAIL FROM:<{user}>"), "250 "),
        ("RCPT TO:<carol@far.test>", "250 "),
        ("DATA", "354 "),
        (
            &format!("From: {user}\r\nSubject: =?utf-8?q?Offer_f=C3=BCr_you?=\r\n\r\nHello.\r\n."),
            "250 ",
        ),
    ];
    converse(&dev, "submission", &lines);
    let path = [
        &*format!("no TLS, user {user}"),
        "queued        carol@far.test: for remote delivery",
        "said: 550 5.1.1 left the company",
        &format!("bounce        {user}: log ID "),
        &format!("stored        {user}: the DSN, in INBOX"),
        "outcome for carol@far.test: bounced (",
    ];
    until_shown(&dev, 0, &["trace", "--subject", "FÜR offer"], &path);
    until_shown(&dev, 0, &["trace", "carol@far.test"], &path);
    let (_, shown, _) = dev.admin(&["trace", "carol@far.test", "--json"]);
    let trace: Value = serde_json::from_str(&shown).unwrap();
    let mut events = trace["messages"][0]["events"].as_array().unwrap().iter();
    let queue_id = events.find_map(|event| event["queue_id"].as_str()).unwrap();
    until_shown(&dev, 0, &["trace", queue_id], &path);

    let retention = |days| dev.admin(&["trace", "retention", days]);
    assert!(retention("2w").1.contains("New trace events are kept for 14 days"));
    assert!(retention("14").1.starts_with("Trace events are kept"));
    assert!(retention("91d").2.contains("at most 90 days"));
    assert!(retention("off").1.starts_with("Turned tracing off"));
    until_shown(&dev, 0, &["audit", "trace retention"], &["done     trace-retention off"]);
}

#[test]
fn refused_forward_is_stored_for_its_owner_with_a_notice() {
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = relay.local_addr().unwrap().to_string();
    std::thread::spawn(move || reject_recipients(&relay));
    let dev = Dev::start(&["--plaintext", "--relay", &address], &[]);
    let (user, _) = first_account(&dev);
    let (code, _, error) = dev.admin(&["account", "forward", "set", user, "home@far.test"]);
    assert_eq!(code, 0, "{error}");
    let lines = [
        ("MAIL FROM:<noreply@shop.test>", "250 "),
        (&*format!("RCPT TO:<{user}>"), "250 "),
        ("DATA", "354 "),
        ("From: noreply@shop.test\r\nSubject: Order\r\n\r\nShipped.\r\n.", "250 "),
    ];
    converse(&dev, "smtp", &lines);
    let mail = inbox(&dev, 0, 2);
    for part in [
        "Return-Path: <noreply@shop.test>",
        "Shipped.",
        "Subject: Not forwarded: Order",
        "\r\n  home@far.test\r\n",
        "550 5.1.1",
    ] {
        assert!(mail.contains(part), "{part:?} is not in {mail}");
    }
    let outcome = ["outcome for home@far.test: returned ("];
    until_shown(&dev, 0, &["trace", "home@far.test"], &outcome);
}
