//! JMAP in a mailbox of 100,000 messages, compared with Cyrus: the list of the newest, news, and flags.
//!
//! Both servers have the same messages, and speak TLS to one client, whose connection stays open. Each round restarts
//! them in turn: the list after that is cold.

pub(crate) mod client;
mod cyrus;

use std::fmt::Write as _;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use mailrook_tests::client::{Imap, wire_error};
use mailrook_tests::corpus::Corpus;
use mailrook_tests::harness::{Node, NodeOptions, ProcessTree, cpu_ns};
use serde_json::{Map, Value, json};

use self::client::{Answer, Jmap};
use self::cyrus::Cyrus;
use super::sample::median;
use super::search_index;
use super::table::hardware;

/// Messages that a client shows at once.
const PAGE: usize = 50;
/// Emails whose flags are changed, and those in one call: Mailrook's `maxObjectsInSet`.
const FLAGGED: usize = 1_000;
const FLAGGED_AT_ONCE: usize = 500;
/// Requests of each kind in a round; their median counts.
const REPEATS: usize = 11;
/// Messages in one APPEND.
const AT_ONCE: usize = 500;
/// Seed of the mail, which is the same for both servers.
const SEED: u64 = 8;
/// 1 January 2026, in seconds since 1970: the messages are of that month.
const JANUARY: u64 = 1_767_225_600;
const JANUARY_SECONDS: usize = 31 * 86_400;

/// Measured requests, each with the ratio that the project wants.
const LOADS: [(&str, f64); 4] = [(LIST_COLD, 5.0), (LIST_WARM, 5.0), (CHANGES, 3.0), (FLAGS, 5.0)];
const LIST_COLD: &str = "Email/query with Email/get of the first 50, cold";
const LIST_WARM: &str = "the same, warm";
const CHANGES: &str = "Email/changes after one new message";
const FLAGS: &str = "Email/set of a flag on 1,000 messages, two calls";

/// Options of a run.
#[derive(Debug, Clone)]
pub struct JmapOptions {
    /// Number of rounds.
    pub rounds: usize,
    /// Messages in the mailbox.
    pub messages: usize,
    /// Folder for the servers' data.
    pub folder: PathBuf,
}

/// Message with its time of receipt, in seconds since 1970.
struct DatedMessage {
    received: u64,
    bytes: Vec<u8>,
}

/// Server that is measured, with one account.
trait MailServer {
    fn name(&self) -> &'static str;
    /// Puts the messages into the account's INBOX.
    fn fill(&mut self, messages: &mut dyn Iterator<Item = DatedMessage>) -> io::Result<()>;
    fn restart(&mut self) -> io::Result<()>;
    fn imap(&self) -> io::Result<Imap>;
    fn jmap(&self) -> io::Result<Jmap>;
    fn processes(&self) -> ProcessTree;
}

/// Result of one load in one round, in milliseconds.
#[derive(Debug, Clone, Copy)]
struct Figure {
    load: &'static str,
    server: &'static str,
    ms: f64,
    server_cpu_ms: f64,
    own_cpu_ms: f64,
}

/// Measures Cyrus and Mailrook in turn; returns a table.
pub fn measure_jmap(options: &JmapOptions, progress: &mut dyn Write) -> io::Result<String> {
    let cyrus = Cyrus::start(&options.folder.join("cyrus"))?;
    let machine = format!("{}; Cyrus {}", hardware(), cyrus.version()?);
    let mut servers: [Box<dyn MailServer>; 2] = [
        Box::new(cyrus),
        Box::new(Node::start_with(NodeOptions {
            data: Some(options.folder.join("mailrook")),
            accounts: 1,
            ..NodeOptions::default()
        })?),
    ];
    for server in &mut servers {
        let begin = Instant::now();
        server.fill(&mut messages(options.messages))?;
        let seconds = begin.elapsed().as_secs_f64();
        let (count, name) = (options.messages, server.name());
        writeln!(progress, "{name} has {count} messages after {seconds:.0} s")?;
    }
    let mut figures = Vec::new();
    for round in 1..=options.rounds {
        for server in &mut servers {
            server.restart()?;
            for figure in Session::open(&**server, options.messages, round)?.measure()? {
                let Figure { load, server, ms, .. } = figure;
                writeln!(progress, "round {round}, {server}: {load}: {ms:.2} ms")?;
                figures.push(figure);
            }
        }
    }
    drop(servers);
    for name in ["cyrus", "mailrook"] {
        fs::remove_dir_all(options.folder.join(name))?;
    }
    Ok(table(&machine, &figures, options))
}

/// Small messages, evenly over January.
fn messages(count: usize) -> impl Iterator<Item = DatedMessage> {
    let mut corpus = Corpus::new(SEED);
    (0..count).map(move |number| DatedMessage {
        received: JANUARY + (number * JANUARY_SECONDS / count) as u64,
        bytes: corpus.tiny().bytes,
    })
}

/// Clients of one server in one round.
struct Session {
    server: &'static str,
    pids: Vec<u32>,
    jmap: Jmap,
    imap: Imap,
    inbox: String,
    messages: usize,
    corpus: Corpus,
}

impl Session {
    fn open(server: &dyn MailServer, messages: usize, round: usize) -> io::Result<Session> {
        let mut imap = server.imap()?;
        // MAILBOXID, which is the mailbox's id in JMAP (RFC 8474 §4.1).
        let status = imap.ok("STATUS INBOX (MAILBOXID)")?.lines().join(" ");
        let id = status.split_once("MAILBOXID (").and_then(|(_, rest)| rest.split(')').next());
        let inbox = id.ok_or_else(|| wire_error("STATUS returned no MAILBOXID"))?;
        Ok(Session {
            server: server.name(),
            inbox: inbox.to_owned(),
            jmap: server.jmap()?,
            imap,
            pids: server.processes().pids(),
            messages,
            // Cyrus takes the same bytes for the same email.
            corpus: Corpus::new(SEED + round as u64),
        })
    }

    fn measure(mut self) -> io::Result<Vec<Figure>> {
        let cold = self.time(LIST_COLD, 1, |session| session.list())?;
        let warm = self.time(LIST_WARM, REPEATS, |session| session.list())?;
        let mut state = self.state()?;
        let changes = self.time(CHANGES, REPEATS, |session| {
            let message = session.corpus.tiny().bytes;
            session.imap.append("INBOX", "", &message)?;
            let arguments = json!({"sinceState": state});
            let cost = session.request(&[("Email/changes", arguments)])?;
            let response = cost.answer.response(0)?;
            if response["created"].as_array().map(Vec::len) != Some(1) {
                return Err(wire_error(format!("one email is new: {response}")));
            }
            state = response["newState"].clone();
            Ok(vec![cost])
        })?;
        let ids = self.newest(FLAGGED.min(self.messages))?;
        let mut is_set = false;
        let flags = self.time(FLAGS, REPEATS, |session| {
            is_set = !is_set;
            ids.chunks(FLAGGED_AT_ONCE).map(|ids| session.flag(ids, is_set)).collect()
        })?;
        Ok(vec![cold, warm, changes, flags])
    }

    /// Runs a load several times; each run returns the costs of its requests.
    fn time(
        &mut self,
        load: &'static str,
        repeats: usize,
        mut run: impl FnMut(&mut Session) -> io::Result<Vec<Cost>>,
    ) -> io::Result<Figure> {
        let runs: Vec<Vec<Cost>> = (0..repeats).map(|_| run(self)).collect::<io::Result<_>>()?;
        let middle = |value: fn(&Cost) -> f64| {
            let sums = runs.iter().map(|costs| costs.iter().map(value).sum());
            median(&sums.collect::<Vec<f64>>()).0
        };
        Ok(Figure {
            load,
            server: self.server,
            ms: middle(|cost| cost.answer.elapsed.as_secs_f64() * 1e3),
            server_cpu_ms: middle(|cost| cost.server_cpu_ms),
            own_cpu_ms: middle(|cost| cost.own_cpu_ms),
        })
    }

    fn request(&mut self, calls: &[(&str, Value)]) -> io::Result<Cost> {
        let own = [std::process::id()];
        let (server_before, own_before) = (cpu_ns(&self.pids), cpu_ns(&own));
        let answer = self.jmap.call(calls)?;
        let since = |before: u64, now: u64| now.saturating_sub(before) as f64 / 1e6;
        Ok(Cost {
            own_cpu_ms: since(own_before, cpu_ns(&own)),
            server_cpu_ms: since(server_before, cpu_ns(&self.pids)),
            answer,
        })
    }

    fn query(&self, limit: usize) -> (&'static str, Value) {
        let newest_first = json!([{"property": "receivedAt", "isAscending": false}]);
        let arguments = json!({
            "filter": {"inMailbox": self.inbox}, "sort": newest_first, "position": 0, "limit": limit,
            "calculateTotal": true,
        });
        ("Email/query", arguments)
    }

    /// Asks for what the webmail shows of the newest emails.
    fn list(&mut self) -> io::Result<Vec<Cost>> {
        let get = json!({
            "#ids": {"resultOf": "0", "name": "Email/query", "path": "/ids"},
            "properties": [
                "id", "threadId", "mailboxIds", "keywords", "from", "to", "cc", "subject", "receivedAt", "preview",
                "hasAttachment", "size",
            ],
        });
        let cost = self.request(&[self.query(PAGE), ("Email/get", get)])?;
        let total = cost.answer.response(0)?["total"].as_u64();
        let listed = cost.answer.response(1)?["list"].as_array().map(Vec::len);
        match total >= Some(self.messages as u64) && listed == Some(PAGE.min(self.messages)) {
            true => Ok(vec![cost]),
            false => Err(wire_error(format!("{listed:?} of {total:?} emails"))),
        }
    }

    fn state(&mut self) -> io::Result<Value> {
        let get = [("Email/get", json!({"ids": []}))];
        Ok(self.jmap.call(&get)?.response(0)?["state"].clone())
    }

    fn newest(&mut self, count: usize) -> io::Result<Vec<String>> {
        let answer = self.jmap.call(&[self.query(count)])?;
        let ids = answer.response(0)?["ids"].as_array().into_iter().flatten();
        let ids: Vec<String> = ids.filter_map(|id| Some(id.as_str()?.to_owned())).collect();
        match ids.len() == count {
            true => Ok(ids),
            false => Err(wire_error(format!("{} of {count} ids", ids.len()))),
        }
    }

    fn flag(&mut self, ids: &[String], is_set: bool) -> io::Result<Cost> {
        let value = if is_set { json!(true) } else { Value::Null };
        let patch = |id: &String| (id.clone(), json!({"keywords/$flagged": value}));
        let update: Map<String, Value> = ids.iter().map(patch).collect();
        let cost = self.request(&[("Email/set", json!({"update": update}))])?;
        let response = cost.answer.response(0)?;
        let updated = response["updated"].as_object().map(Map::len);
        match updated == Some(ids.len()) {
            true => Ok(cost),
            false => Err(wire_error(format!("not all are changed: {response}"))),
        }
    }
}

/// Answer to a request, with the processor time that it took.
struct Cost {
    answer: Answer,
    server_cpu_ms: f64,
    own_cpu_ms: f64,
}

impl MailServer for Node {
    fn name(&self) -> &'static str {
        "Mailrook"
    }

    fn fill(&mut self, messages: &mut dyn Iterator<Item = DatedMessage>) -> io::Result<()> {
        let mut imap = self.imap()?;
        let mut messages = messages.peekable();
        while messages.peek().is_some() {
            let mut command = b"x APPEND INBOX".to_vec();
            for message in messages.by_ref().take(AT_ONCE) {
                let second = message.received - JANUARY;
                let (day, hour) = (second / 86_400 + 1, second / 3_600 % 24);
                let (minute, second) = (second / 60 % 60, second % 60);
                let len = message.bytes.len();
                write!(
                    command,
                    " \"{day:02}-Jan-2026 {hour:02}:{minute:02}:{second:02} +0000\" {{{len}+}}\r\n"
                )?;
                command.extend_from_slice(&message.bytes);
            }
            command.extend_from_slice(b"\r\n");
            imap.conn.send(&command)?;
            let reply = imap.finish("x")?;
            if !reply.is_ok() {
                return Err(wire_error(reply.text()));
            }
        }
        imap.logout()?;
        search_index::await_node(self)
    }

    fn restart(&mut self) -> io::Result<()> {
        self.stop()?;
        Node::restart(self)?;
        search_index::await_node(self)
    }

    fn imap(&self) -> io::Result<Imap> {
        let account = self.account(0);
        Imap::login(self.ports().imap, &account.user, &account.password)
    }

    fn jmap(&self) -> io::Result<Jmap> {
        let ca: &Path = &self.info().ca;
        Jmap::connect(self.ports().https, ca, "/jmap/session", self.account(0))
    }

    fn processes(&self) -> ProcessTree {
        Node::processes(self)
    }
}

fn table(machine: &str, figures: &[Figure], options: &JmapOptions) -> String {
    let JmapOptions { rounds, messages, .. } = options;
    let mut text = format!(
        "{machine}. {messages} messages. Medians of {rounds} rounds in turn, lowest and highest in parentheses.\n\n\
         | load | Cyrus, ms | CPU ms | Mailrook, ms | CPU ms | client CPU ms | ratio | aim |\n\
         |---|---|---|---|---|---|---|---|\n"
    );
    for (load, aim) in LOADS {
        let of = |server: &str, value: fn(&Figure) -> f64| {
            let same = figures.iter();
            let same = same.filter(|figure| (figure.load, figure.server) == (load, server));
            median(&same.map(value).collect::<Vec<f64>>())
        };
        let _ = write!(text, "| {load} |");
        for server in ["Cyrus", "Mailrook"] {
            let (middle, low, high) = of(server, |figure| figure.ms);
            let cpu = of(server, |figure| figure.server_cpu_ms).0;
            let _ = write!(text, " {middle:.2} ({low:.2}–{high:.2}) | {cpu:.2} |");
        }
        let own = of("Mailrook", |figure| figure.own_cpu_ms).0;
        let ratio = of("Cyrus", |figure| figure.ms).0 / of("Mailrook", |figure| figure.ms).0;
        let _ = writeln!(text, " {own:.2} | {ratio:.1}× | {aim}× |");
    }
    text
}
