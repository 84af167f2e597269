//! Servers whose clocks are wrong, by libfaketime, and right again. `MAILROOK_LONG=1` waits for the automatic rewind.

use std::fs;

use base64::{Engine, prelude::BASE64_STANDARD};
use mailrook_test_wait::wait_until;
use mailrook_types::Timestamp;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::Session,
};

const USER: &str = "a@example.test";
const PASSWORD: &str = "correct horse battery";

/// Nothing listens on port 1, so mail is deferred at once, and nothing leaves the machine.
const NO_WAY_OUT: &str = "\
[dns]
servers = [\"127.0.0.1:1\"]
[[outgoing.route]]
domain = \"*\"
host = \"127.0.0.1\"
port = 1
";

/// Machines with a common clock.
struct Site {
    machines: Machines,
}

impl Site {
    fn start(count: u16) -> Site {
        let mut machines = Machines::new(count);
        let file = machines.data("clock").to_str().unwrap().to_owned().leak();
        for node in &mut machines.nodes {
            node.configure(NO_WAY_OUT);
            node.environment = vec![
                ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
                ("FAKETIME_TIMESTAMP_FILE", &*file),
                ("FAKETIME_CACHE_DURATION", "1"),
                ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
            ];
        }
        let mut site = Site { machines };
        site.set_clock(0);
        site.machines.start(count.into());
        site
    }

    fn first(&self) -> &Node {
        &self.machines.nodes[0]
    }

    fn set_clock(&self, days_ahead: u32) {
        let new = self.machines.data("clock.new");
        fs::write(&new, format!("+{days_ahead}d\n")).unwrap();
        fs::rename(new, self.machines.data("clock")).unwrap();
    }

    /// Stops all nodes, sets the clock, and starts the first `count`.
    fn restart(&mut self, days_ahead: u32, count: usize) {
        match &mut self.machines.nodes[..] {
            [only] => only.stop(),
            nodes => nodes.iter_mut().for_each(Node::kill),
        }
        self.set_clock(days_ahead);
        self.machines.nodes[..count].iter_mut().for_each(Node::serve);
        self.first().until_ready();
    }

    fn until_status(&self, is_wanted: impl Fn(&str) -> bool) {
        wait_until(TIMEOUT, "the status", || {
            let (_, printed, _) = self.first().run(&["status"]);
            is_wanted(&printed).then_some(()).ok_or(printed)
        })
        .unwrap();
    }

    /// Waits until `count` nodes have certificates that were signed with a clock so far ahead.
    fn until_renewed(&self, days_ahead: i64, count: usize) {
        let date = |days: i64| Timestamp(Timestamp::now().0 + days * 86_400_000).rfc3339();
        let wanted = date(days_ahead + 364)..date(days_ahead + 366);
        wait_until(TIMEOUT, "new certificates", || {
            let nodes = self.first().json(&["node", "list", "--json"])?;
            let all = nodes.as_array().into_iter().flatten();
            let expiries = all.filter_map(|node| node["certificate_expires"].as_str());
            let renewed = expiries.filter(|expires| wanted.contains(&(*expires).to_owned()));
            (renewed.count() == count).then_some(()).ok_or(nodes.to_string())
        })
        .unwrap();
    }

    fn rewind(&self) {
        self.until_status(|status| status.contains("newest entry of the Raft log"));
        let refused = self.first().refused(&["node", "token"]);
        assert!(refused.contains("expired already"), "{refused}");
        if std::env::var_os("MAILROOK_LONG").is_some() {
            // The server does it by itself after five minutes.
            std::thread::sleep(std::time::Duration::from_secs(270));
        } else {
            let said = self.first().done(&["cluster", "rewind-time"]);
            assert!(said.contains("Rewound the time of"), "{said}");
        }
        self.until_status(|status| status.contains("ready") && !status.contains("clock"));
        self.first().done(&["node", "token"]);
    }

    /// Submits a message to the user and to a remote.
    fn submit(&self) {
        let (mut smtp, _) = Session::open(self.first().port("submission"));
        let login = BASE64_STANDARD.encode(format!("\0{USER}\0{PASSWORD}"));
        for (command, code) in [
            ("EHLO client.test".to_owned(), "250"),
            (format!("AUTH PLAIN {login}"), "235"),
            (format!("MAIL FROM:<{USER}>"), "250"),
            (format!("RCPT TO:<{USER}>"), "250"),
            ("RCPT TO:<b@far.test>".to_owned(), "250"),
            ("DATA".to_owned(), "354"),
            (format!("From: {USER}\r\nSubject: x\r\n\r\nx\r\n."), "250"),
        ] {
            let reply = smtp.ask(&command);
            assert!(reply.starts_with(code), "{command}: {reply}");
        }
    }

    /// Waits until the queued message has had more than `earlier` attempts, and returns their number.
    fn until_retried(&self, earlier: u64) -> u64 {
        let mut attempts = 0;
        wait_until(TIMEOUT, "an attempt", || {
            let queue = self.first().json(&["queue", "list", "--json"])?;
            let mut jobs = queue["queued"].as_array().into_iter().flatten();
            let job = jobs.find(|job| job["destination"] == "far.test");
            attempts = job.and_then(|job| job["tries"].as_u64()).unwrap_or(0);
            (attempts > earlier).then_some(()).ok_or(queue.to_string())
        })
        .unwrap();
        attempts
    }
}

#[test]
#[ignore = "needs --system"]
fn single_server_with_wrong_clock_bounces_no_mail_and_recovers() {
    let mut site = Site::start(1);
    site.first().done(&["domain", "add", "example.test"]);
    let added = site.first().run_typing(&["account", "add", USER, "--password-stdin"], PASSWORD);
    assert_eq!(added.0, 0, "{added:?}");
    site.submit();
    let attempts = site.until_retried(0);

    site.set_clock(400);
    site.until_status(|status| status.contains("The jump is ignored"));

    // A start believes the clock and says so. The message is a year older than it may get, and stays.
    site.restart(400, 1);
    site.until_status(|status| status.contains("ahead of its last known time"));
    let attempts = site.until_retried(attempts);
    site.first().token();

    site.restart(0, 1);
    site.rewind();
    site.until_retried(attempts);
    site.submit();
    let (mut imap, _) = Session::open(site.first().port("imap"));
    imap.tagged("a", &format!("LOGIN {USER} \"{PASSWORD}\""));
    imap.tagged("b", "SELECT INBOX");
    let saved = imap.tagged("c", "FETCH * (SAVEDATE)");
    let year = &Timestamp::now().rfc3339()[..4];
    assert!(saved.contains(&format!("-{year} ")), "{saved}");
}

#[test]
#[ignore = "needs --system"]
fn nodes_connect_and_renew_expired_or_not_yet_valid_certificates() {
    let mut site = Site::start(3);
    // Eleven years on, the CA has expired as well. The third node returns after the others have renewed.
    site.restart(4_000, 2);
    site.until_renewed(4_000, 2);
    // Nodes with the same gap confirm nothing to each other. After an orderly stop, which stores the time, they have none.
    site.until_status(|status| status.contains("last known time"));
    site.machines.nodes[..2].iter_mut().for_each(Node::stop);
    site.restart(4_000, 2);
    site.machines.nodes[2].serve();
    site.until_renewed(4_000, 3);
    wait_until(TIMEOUT, "the third node to trust the others' time", || {
        let (_, printed, _) = site.machines.nodes[2].run(&["status"]);
        let trusts = printed.contains("ready") && !printed.contains("last known time");
        trusts.then_some(()).ok_or(printed)
    })
    .unwrap();
    site.first().token();

    site.restart(0, 3);
    site.until_renewed(0, 3);
    site.rewind();
}
