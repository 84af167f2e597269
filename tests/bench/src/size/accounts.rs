//! Commands beside a directory of up to a million accounts.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::time::Instant;

use mailrook_tests::client::{Imap, Smtp, dot_stuffed, wire_error};
use mailrook_tests::harness::{Node, in_parallel};
use serde_json::{Value, json};

use super::{
    Answer, Gauge, Recorder, Rows, SizeOptions, admin::Admin, restart, settle, sizes, start,
};

const LARGEST: usize = 1_000_000;
/// Connections that add accounts at the same time.
const WRITERS: usize = 64;
const DOMAIN: &str = "many.example";

/// Adds accounts up to each size, and measures all commands there.
pub(super) fn measure(
    options: &SizeOptions,
    folder: &Path,
    progress: &mut dyn Write,
) -> io::Result<String> {
    let sizes = sizes(LARGEST, options);
    let mut node = start(folder)?;
    let domain = json!({"command": "domain-add", "domain": DOMAIN, "without_keys": true});
    Admin::connect(&node)?.call(&domain)?;
    let mut rows = Rows::default();
    let mut there = 0;
    for size in sizes {
        let begin = Instant::now();
        add(&node, there, size)?;
        there = size;
        let seconds = begin.elapsed().as_secs_f64();
        writeln!(progress, "{size} accounts are there after {seconds:.0} s")?;
        settle(&node)?;
        let started = restart(&mut node)?;
        settle(&node)?;
        writeln!(progress, "the idle server takes {} MiB", node.processes().allocated_kib() >> 10)?;
        let mut recorder = Recorder { gauge: Gauge::new(&node), rows: &mut rows, size, progress };
        recorder.add("start of the server", Answer::Same, started)?;
        measure_admin(&node, size, &mut recorder)?;
        measure_mail(&node, size, &mut recorder)?;
    }
    Ok(rows.table("accounts", &sizes))
}

fn address(number: usize) -> String {
    format!("user{number}@{DOMAIN}")
}

fn addition(address: &str) -> Value {
    json!({"command": "account-add", "address": address, "password": null})
}

fn add(node: &Node, from: usize, to: usize) -> io::Result<()> {
    in_parallel(WRITERS, |writer| {
        let mut admin = Admin::connect(node)?;
        for number in (from + writer..to).step_by(WRITERS) {
            admin.call(&addition(&address(number)))?;
        }
        Ok(())
    })
    .map(drop)
}

fn measure_admin(node: &Node, size: usize, recorder: &mut Recorder<'_>) -> io::Result<()> {
    let mut admin = Admin::connect(node)?;
    let middle = address(size / 2);
    let new = format!("new@{DOMAIN}");
    let removal = json!({"command": "account-remove", "address": new});
    recorder.same("account add", |lap| {
        lap.time(|| admin.call(&addition(&new)))?;
        admin.call(&removal).map(drop)
    })?;
    recorder.same("account remove", |lap| {
        admin.call(&addition(&new))?;
        lap.time(|| admin.call(&removal)).map(drop)
    })?;
    let (alias, target) = (format!("alias@{DOMAIN}"), [&middle]);
    recorder.same("alias add", |lap| {
        let add = json!({"command": "alias-add", "address": alias, "targets": target});
        lap.time(|| admin.call(&add))?;
        let remove = json!({"command": "alias-remove", "address": alias, "targets": []});
        admin.call(&remove).map(drop)
    })?;
    for (name, request) in [
        ("account show", json!({"command": "account-show", "address": middle})),
        ("account list, a page of 1,000", json!({"command": "account-list", "after": middle})),
        (
            "account list of a small domain",
            json!({"command": "account-list", "domain": node.info().domain}),
        ),
        ("domain list", json!({"command": "domain-list"})),
        ("status", json!({"command": "status"})),
    ] {
        recorder.same(name, |lap| lap.time(|| admin.call(&request)).map(drop))?;
    }
    recorder.same("metrics", |lap| lap.time(|| metrics(node)))?;
    recorder.grows("mailrook account list", |lap| {
        let output = lap.time(|| node.command(&["account", "list", "--json"]))?;
        match output.status.success() {
            true => Ok(()),
            false => Err(wire_error(String::from_utf8_lossy(&output.stderr))),
        }
    })
}

fn metrics(node: &Node) -> io::Result<()> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, node.ports().http))?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut text = Vec::new();
    stream.read_to_end(&mut text)?;
    match text.starts_with(b"HTTP/1.1 200") {
        true => Ok(()),
        false => Err(wire_error("no metrics")),
    }
}

fn measure_mail(node: &Node, size: usize, recorder: &mut Recorder<'_>) -> io::Result<()> {
    let account = node.account(0).clone();
    recorder.same("login", |lap| {
        lap.time(|| Imap::login(node.ports().imap, &account.user, &account.password)).map(drop)
    })?;
    let connect = || Smtp::connect_lmtp(node.ports().lmtp);
    let alias = format!("second@{DOMAIN}");
    let add = json!({"command": "alias-add", "address": alias, "targets": [address(size / 3)]});
    Admin::connect(node)?.call(&add)?;
    for (name, recipient, code) in [
        ("RCPT of an account", address(size / 2), 250),
        ("RCPT of an alias", alias, 250),
        ("RCPT of nobody", format!("nobody@{DOMAIN}"), 550),
    ] {
        recorder.same(name, |lap| {
            // A new connection each time, as the server ends those that bring no mail.
            let mut lmtp = connect()?;
            lmtp.command("MAIL FROM:<ann@example.org>")?.expect(250)?;
            lap.time(|| lmtp.command(&format!("RCPT TO:<{recipient}>"))?.expect(code)).map(drop)
        })?;
    }
    let text = dot_stuffed(b"Subject: Hello\r\n\r\nHello.\r\n");
    let (mut lmtp, mut next) = (connect()?, 0);
    recorder.same("delivery, each time to another account", |lap| {
        next = (next + 7_919) % size;
        let to = address(next);
        let replies = lap.time(|| lmtp.lmtp_stuffed("ann@example.org", &[&to], &text))?;
        replies.into_iter().try_for_each(|reply| reply.expect(250).map(drop))
    })
}
