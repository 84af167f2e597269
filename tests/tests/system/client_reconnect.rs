//! Mail programs that know the nodes by a DNS name alone, and whose own front end is killed: they go on at another node by
//! themselves, and miss nothing.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use mailrook_tests::client::{Smtp, dot_stuffed, set_patience};
use mailrook_tests::cluster::{Cluster, ClusterOptions, NETWORK_PORTS, Network, PORTS, Space};
use mailrook_tests::harness::{Account, wait_until};
use mailrook_tests::outside::{
    Interpreter, MAIL_HOST, MailProgram, Outside, RunningProgram, subjects_in,
};

/// Node whose address comes first in the DNS.
const DIES: usize = 0;
const STAYS: usize = 1;
/// Messages before the kill, and after it.
const HALF: usize = 20;
const PACE: Duration = Duration::from_millis(100);
/// Time for a program to start, or to fetch the last message, on a busy machine.
const LONG: Duration = Duration::from_secs(90);

const IMAPFLOW: MailProgram = MailProgram {
    name: "imapflow",
    interpreter: Interpreter::Node,
    script: "comes_back_imapflow.mjs",
    protocol: "IMAP",
};
const MBSYNC: MailProgram = MailProgram {
    name: "mbsync",
    interpreter: Interpreter::RepeatedShell,
    script: "mbsync.sh",
    protocol: "IMAP",
};
/// It finds its settings by itself.
const THUNDERBIRD: MailProgram = MailProgram {
    name: "Thunderbird",
    interpreter: Interpreter::PythonPackages,
    script: "comes_back_thunderbird.py",
    protocol: "IMAP",
};

#[test]
#[ignore = "needs --long"]
fn clients_reconnect_to_another_node_and_miss_no_mail() {
    let mut cluster = Cluster::start(ClusterOptions {
        accounts: 3,
        settings: format!("[web]\nmail_host = \"{MAIL_HOST}\"\n"),
        serves_network: true,
        ..ClusterOptions::default()
    })
    .unwrap();
    let outside = Outside::new(&cluster.network, &cluster.folder().join("outside")).unwrap();
    outside.add_mail_host(&[DIES, STAYS, 2]).unwrap();
    let trusted = cluster.certificate().to_owned();
    tls_sessions_go_on_at_other_nodes(&outside.space, &trusted);

    let accounts = cluster.accounts().to_vec();
    let start = |program, account| outside.start_program(program, account, &trusted).unwrap();
    let imapflow = start(&IMAPFLOW, &accounts[0]);
    let mbsync = start(&MBSYNC, &accounts[1]);
    let thunderbird = start(&THUNDERBIRD, &accounts[2]);
    let has = |program: &RunningProgram| match program.name() {
        "mbsync" => subjects_in(&program.folder().join("mail/INBOX")),
        _ => program.lines("seen"),
    };
    let stays = cluster.member(STAYS).space().clone();
    let is_killed = AtomicBool::new(false);
    thread::scope(|scope| {
        let sending = scope.spawn(|| send(&stays, &accounts, &is_killed));
        for program in [&imapflow, &mbsync, &thunderbird] {
            let waited = wait_until(LONG, "the first messages", || has(program).len() > HALF / 2);
            if let Err(error) = waited {
                // The sender would go on for ever.
                is_killed.store(true, Ordering::Relaxed);
                panic!("{error}: {}: {}", program.name(), program.said());
            }
        }
        cluster.kill9(DIES).unwrap();
        is_killed.store(true, Ordering::Relaxed);
        let sent = sending.join().unwrap();
        for mut program in [imapflow, mbsync, thunderbird] {
            let complete = || {
                let found = has(&program);
                sent.iter().all(|subject| found.contains(subject))
            };
            let waited = wait_until(LONG, "the last message", complete);
            program.ask_to_stop().unwrap();
            program.wait().unwrap();
            let mut found = has(&program);
            let unique: BTreeSet<String> = found.drain(..).collect();
            println!("{}: {} messages", program.name(), unique.len());
            assert_eq!(
                unique,
                sent.iter().cloned().collect(),
                "{}, {waited:?}: {}",
                program.name(),
                program.said()
            );
        }
    });
}

/// Sends messages until some have gone out after the kill; returns their subjects. Each is repeated until it is
/// acknowledged.
fn send(stays: &Space, accounts: &[Account], is_killed: &AtomicBool) -> Vec<String> {
    stays.enter().unwrap();
    set_patience(Duration::from_secs(30));
    let users: Vec<&str> = accounts.iter().map(|one| one.user.as_str()).collect();
    let (mut sent, mut after) = (Vec::new(), 0);
    while after < HALF {
        let subject = format!("message {}", sent.len());
        let id = format!("Message-ID: <{}@client.example>", sent.len());
        let message = dot_stuffed(format!("Subject: {subject}\r\n{id}\r\n\r\ntext\r\n").as_bytes());
        let send =
            || Smtp::connect(PORTS.smtp)?.send_stuffed("sender@client.example", &users, &message);
        while send().is_err() {
            thread::sleep(PACE);
        }
        sent.push(subject);
        after += usize::from(is_killed.load(Ordering::Relaxed));
        thread::sleep(PACE);
    }
    sent
}

/// A client that comes to another node resumes its TLS session there, as all nodes share the keys of the tickets.
fn tls_sessions_go_on_at_other_nodes(outside: &Space, trusted: &Path) {
    let folder = tempfile::tempdir().unwrap();
    let session = folder.path().join("session");
    // The second line that the server sends comes after its tickets.
    let connect = |node: usize, option: &str| {
        let (address, trusted) = (Network::address(node), trusted.display());
        let (port, session) = (NETWORK_PORTS.imaps, session.display());
        let script = format!(
            "printf 'a LOGOUT\\r\\n' | timeout 20 openssl s_client -ign_eof -connect {address}:{port} \
             -servername {MAIL_HOST} -CAfile {trusted} {option} {session} 2>&1"
        );
        outside.run(&["sh", "-c", &script]).unwrap()
    };
    // Nodes that start at the same time may take a minute to tell each other.
    let mut said = String::new();
    let resumed = wait_until(LONG, "a session that goes on at another node", || {
        connect(DIES, "-sess_out");
        said = connect(STAYS, "-sess_in");
        fs::remove_file(&session).unwrap();
        said.contains("\nReused, TLSv1.3")
    });
    resumed.unwrap_or_else(|error| panic!("{error}: {said}"));
}
