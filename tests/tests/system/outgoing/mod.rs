//! Outgoing mail as a whole: a cluster of three nodes with two front ends, a DNS server, and other
//! mail systems.
//!
//! `MAILROOK_LONG=1` loses front ends many more times, `MAILROOK_OUTGOING_SEED=n` repeats one time.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test")]

mod both_ways;
mod front_end_lost;
mod reports;
mod shared_state;
mod size_and_disk_limits;
mod throttling;
mod waiting;
mod wrong_clock;

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mailrook_tests::client::{Smtp, dot_stuffed};
use mailrook_tests::cluster::{Cluster, ClusterOptions, Network};
use mailrook_tests::harness::wait_until;
use mailrook_tests::outside::{Outside, reverse_name};

/// Timeout on a busy machine.
const LONG: Duration = Duration::from_secs(90);
/// Nodes that accept and send mail; the third one only stores it.
const FRONTS: [usize; 2] = [0, 1];
/// Size of a disk that holds the tests' mail and can be filled within a second.
const DISK_MEBIBYTES: u64 = 2_048;
const DOMAIN: &str = "example.test";

/// Short pauses for retries and greylisting, so that a test need not wait. Clients on a node's
/// loopback are delayed like others.
const SETTINGS: &str = "\
[dns]
servers = [\"DNS\"]
dnssec = \"off\"
[outgoing]
retry = [\"1s\"]
[filter]
greylist = \"all\"
greylist_delay = \"1s\"
[connections]
exempt = []
[smtp]
client_messages_per_minute = 600
";

/// The cluster and the systems around it.
struct World {
    outside: Outside,
    cluster: Cluster,
}

impl World {
    fn start() -> io::Result<Self> {
        let cluster = Cluster::start(ClusterOptions {
            accounts: 8,
            fronts: Some(FRONTS.len()),
            disk_mebibytes: Some(DISK_MEBIBYTES),
            settings: SETTINGS.replace("DNS", &Network::DNS.to_string()),
            ..ClusterOptions::default()
        })?;
        let outside = Outside::new(&cluster.network, &cluster.folder().join("outside"))?;
        for node in FRONTS {
            let (address, name) = (Network::address(node), cluster.member(node).name());
            let name = format!("{name}.example.test");
            let octets: Vec<&str> = address.rsplit('.').collect();
            let reverse = octets.join(".") + ".in-addr.arpa";
            outside.dns.add(&format!(
                "example.test MX 10 {name}\n{name} A {address}\n{reverse} PTR {name}"
            ))?;
        }
        outside.dns.add("example.test TXT v=spf1 mx -all")?;
        // A client without a name waits for each greeting.
        let stranger = Network::DNS;
        outside.dns.add(&format!(
            "client.example.test A {stranger}\n{} PTR client.example.test",
            reverse_name(stranger.into())
        ))?;
        Ok(Self { outside, cluster })
    }

    /// DNS records that an operator is told to publish, including keys, as lines for the DNS
    /// server.
    fn records_to_publish(&self) -> io::Result<String> {
        let records = self.cluster.anyone()?.ask(&["domain", "dns", DOMAIN], "")?;
        let text = |record: &serde_json::Value, name: &str| {
            let text = record[name].as_str().unwrap_or_default();
            text.trim_end_matches('.').to_owned()
        };
        let line = |record: &serde_json::Value| {
            let [name, kind, value] = ["name", "kind", "value"].map(|name| text(record, name));
            format!("{name} {kind} {value}\n")
        };
        let records = records.as_array().cloned().unwrap_or_default();
        // Other mail systems do not ask for the records of mail programs.
        let asked_for = records.iter().filter(|record| record["kind"] != "SRV");
        Ok(asked_for.map(line).collect())
    }

    /// Opens a user's session at a front end.
    fn submission(&self, node: usize, user: usize) -> io::Result<Smtp> {
        let (account, ports) = (&self.cluster.accounts()[user], self.cluster.ports());
        let login = || Smtp::login(ports.submission, &account.user, &account.password);
        self.cluster.member(node).space().within(login)?
    }

    /// Submits a message as a user; it must be accepted.
    fn submit(&self, node: usize, user: usize, to: &str, subject: &str) -> io::Result<()> {
        let from = &self.cluster.accounts()[user].user;
        let message = letter(from, to, subject, 0);
        let mut smtp = self.submission(node, user)?;
        smtp.send_stuffed(from, &[to], &dot_stuffed(&message))?;
        smtp.quit()
    }

    /// Complete messages of a user's mailbox.
    fn mailbox(&self, user: usize, mailbox: &str) -> io::Result<Vec<String>> {
        let mut imap = self.cluster.imap(2, user)?;
        if imap.ok(&format!("EXAMINE {mailbox}"))?.exists() == Some(0) {
            return Ok(Vec::new());
        }
        let fetched = imap.uid_fetch("1:*", "BODY.PEEK[]")?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let bodies = fetched.iter().filter_map(|fetch| fetch.get("BODY[]"));
        Ok(bodies.map(|body| text(body.bytes())).collect())
    }

    /// Waits for a message with this text in a user's INBOX.
    fn inbox_has(&self, user: usize, text: &str) -> String {
        let mut found = None;
        let mut look = || {
            let inbox = self.mailbox(user, "INBOX").unwrap();
            found = inbox.into_iter().find(|message| message.contains(text));
            found.is_some()
        };
        let what = format!("a message with {text:?}");
        if let Err(error) = wait_until(LONG, &what, &mut look) {
            panic!("{error}: {}\n{}", self.queue(), self.cluster.state());
        }
        found.unwrap()
    }

    /// Output of `mailrook queue list`.
    fn queue(&self) -> serde_json::Value {
        let asked = self.cluster.anyone();
        let said = asked.and_then(|node| node.ask(&["queue", "list"], ""));
        said.unwrap_or_else(|error| error.to_string().into())
    }

    /// Waits until the queue is empty.
    fn queue_is_empty(&self) {
        let is_empty = || {
            let queue = self.queue();
            queue["total"] == 0 && queue["unreached"].as_array().is_none_or(Vec::is_empty)
        };
        if let Err(error) = wait_until(LONG, "the queue to be empty", is_empty) {
            panic!("{error}: {}", self.queue());
        }
    }
}

/// Makes a message with a text of at least this many octets.
fn letter(from: &str, to: &str, subject: &str, octets: usize) -> Vec<u8> {
    let id = format!("{subject}.{:016x}@example.test", rand::random::<u64>()).replace(' ', "-");
    let mut text = format!(
        "Date: Fri, 18 Dec 2026 12:00:00 +0000\r\nFrom: <{from}>\r\nTo: <{to}>\r\nSubject: {subject}\r\n\
         Message-ID: <{id}>\r\n\r\nAs agreed.\r\n.\r\nYours\r\n"
    );
    while text.len() < octets {
        text += "and so on, and so on, and so on, and so on, and so on, and so on\r\n";
    }
    text.into_bytes()
}

/// Systems that the tests share, one at a time: two cores are few for more.
struct Shared(MutexGuard<'static, Option<World>>);

impl Shared {
    fn get() -> Self {
        static WORLD: Mutex<Option<World>> = Mutex::new(None);
        let mut world = WORLD.lock().unwrap_or_else(|failed| {
            // Systems in the state of a failed test are not used again.
            let mut world = PoisonError::into_inner(failed);
            *world = None;
            WORLD.clear_poison();
            world
        });
        if world.is_none() {
            *world = Some(World::start().unwrap());
        }
        Self(world)
    }

    fn world(&mut self) -> &mut World {
        self.0.as_mut().unwrap()
    }
}
