//! Cost of tracing and access rules for SMTP, and the duration of a trace as events accumulate.

use std::fmt::Write as _;
use std::io::{self, Write};
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Smtp, dot_stuffed};
use mailrook_tests::harness::{Node, in_parallel};
use serde_json::{Value, json};

use super::loads::Templates;
use super::sample::{Meter, median};
use super::size::Admin;

const SESSIONS: usize = 20;
const ACCOUNTS: usize = 100;
const RULES: usize = 10_000;
/// Messages in one round of the throughput measurement.
const MESSAGES: usize = 10_000;
/// Less than the default of `smtp.messages_per_connection_max`.
const MESSAGES_PER_CONNECTION: usize = 5_000;
/// Different senders among the traced messages.
const SENDERS: usize = 10_000;
/// Searches of each kind, whose median counts.
const SEARCHES: usize = 21;
/// Time in which a node writes its buffered events.
const FLUSH_TIME: Duration = Duration::from_secs(3);

/// Measures both, the second with `events` and with a tenth of them, and returns the tables.
pub fn measure_trace(rounds: usize, events: usize, progress: &mut dyn Write) -> io::Result<String> {
    Ok(throughput(rounds, progress)? + "\n" + &searches(events, progress)?)
}

/// Sends the same mail to a node without tracing and rules, and to one with both, in turn.
fn throughput(rounds: usize, progress: &mut dyn Write) -> io::Result<String> {
    let nodes = [Node::start(ACCOUNTS as u32)?, Node::start(ACCOUNTS as u32)?];
    let off = json!({"command": "trace", "operation": "retention", "days": 0});
    Admin::connect(&nodes[0])?.call(&off)?;
    let mut admin = Admin::connect(&nodes[1])?;
    for n in 0..RULES {
        let conditions = match n % 4 {
            0 => json!({"sender": format!("user{n}@rules.example")}),
            1 => json!({"sender": format!("domain{n}.example")}),
            2 => json!({"client": format!("10.{}.{}.0/24", n / 256, n % 256)}),
            _ => json!({"header": format!("Subject: offer number {n}")}),
        };
        admin.call(&add_rule(conditions, "reject"))?;
    }
    let (mut rates, mut costs) = ([vec![], vec![]], [vec![], vec![]]);
    // Round 0 warms up. The order alternates, so that neither node always follows the other.
    for round in 0..=rounds {
        let templates = Templates::new(round as u64, 4096);
        for at in [round % 2, 1 - round % 2] {
            let meter = Meter::of(nodes[at].processes());
            send(&nodes[at], 0..MESSAGES, |serial, text| {
                templates.fill(serial, text);
                "sender@client.example".to_owned()
            })?;
            let reading = meter.stop();
            let rate = MESSAGES as f64 / reading.elapsed.as_secs_f64();
            writeln!(progress, "round {round}, node {at}: {rate:.0} messages/s")?;
            if round > 0 {
                rates[at].push(rate);
                costs[at].push(reading.server_cpu_ms as f64 * 1000.0 / MESSAGES as f64);
            }
            thread::sleep(FLUSH_TIME);
        }
    }
    let mut table = format!(
        "| SMTP, 4 KiB | no tracing, no rules | tracing and {RULES} rules | ratio |\n|---|---|---|---|\n"
    );
    for (name, values) in [("messages/s", rates), ("server CPU, µs each", costs)] {
        let [plain, traced] = values.map(|values| median(&values));
        let cell = |(median, low, high)| format!("{median:.0} ({low:.0}–{high:.0})");
        let (ratio, plain, traced) = (traced.0 / plain.0, cell(plain), cell(traced));
        let _ = writeln!(table, "| {name} | {plain} | {traced} | {ratio:.2} |");
    }
    Ok(table)
}

/// Fills the trace with messages that a rule discards, which is faster than storing them.
fn searches(events: usize, progress: &mut dyn Write) -> io::Result<String> {
    let node = Node::start(ACCOUNTS as u32)?;
    let mut admin = Admin::connect(&node)?;
    admin.call(&add_rule(json!({"sender": "bulk.example"}), "discard"))?;
    let kinds: [(&str, &dyn Fn(usize) -> String); 3] = [
        ("Message-ID", &|serial| format!("<{serial}@bulk.example>")),
        ("sender", &sender),
        ("recipient", &|serial| node.account(serial % ACCOUNTS).user.clone()),
    ];
    let mut columns = Vec::new();
    for serials in [0..events / 10, events / 10..events] {
        let stored = serials.end;
        send(&node, serials, |serial, text| {
            let header = format!("Message-ID: <{serial}@bulk.example>\r\nSubject: Offer {serial}");
            *text = dot_stuffed(format!("{header}\r\n\r\ntext\r\n").as_bytes());
            sender(serial)
        })?;
        thread::sleep(FLUSH_TIME);
        writeln!(progress, "{stored} events")?;
        let mut column = Vec::new();
        for (_, query) in kinds {
            let queries = (0..SEARCHES).map(|n| query(n * stored / SEARCHES));
            let times = queries.map(|query| search_ms(&mut admin, &query));
            column.push(median(&times.collect::<io::Result<Vec<_>>>()?).0);
        }
        columns.push(column);
    }
    let tenth = events / 10;
    let mut table =
        format!("| trace by | {tenth} events | {events} events | ratio |\n|---|---|---|---|\n");
    for (at, (name, _)) in kinds.iter().enumerate() {
        let (few, many) = (columns[0][at], columns[1][at]);
        let ratio = many / few;
        let _ = writeln!(table, "| {name} | {few:.1} ms | {many:.1} ms | {ratio:.2} |");
    }
    Ok(table)
}

fn sender(serial: usize) -> String {
    format!("sender{}@bulk.example", serial % SENDERS)
}

fn add_rule(conditions: Value, action: &str) -> Value {
    let rule = json!({"conditions": conditions, "action": action});
    json!({"command": "rule", "operation": "add", "rule": rule})
}

/// Times a search for the latest ten messages, which must find one.
fn search_ms(admin: &mut Admin, query: &str) -> io::Result<f64> {
    let request = json!({"command": "trace", "operation": "search", "query": query, "limit": 10});
    let begun = Instant::now();
    let reply = admin.call(&request)?;
    let elapsed = begun.elapsed();
    match reply.to_string().contains("Offer") {
        true => Ok(elapsed.as_secs_f64() * 1000.0),
        false => Err(io::Error::other(format!("{query} was not found: {reply}"))),
    }
}

/// Sends a message for each serial number. `compose` writes its text and returns its sender.
fn send(
    node: &Node,
    serials: Range<usize>,
    compose: impl Fn(usize, &mut Vec<u8>) -> String + Sync,
) -> io::Result<()> {
    let port = node.ports().smtp;
    let users: Vec<&str> = (0..ACCOUNTS).map(|n| &*node.account(n).user).collect();
    in_parallel(SESSIONS, |session| {
        let own: Vec<usize> = serials.clone().skip(session).step_by(SESSIONS).collect();
        own.chunks(MESSAGES_PER_CONNECTION).try_for_each(|serials| {
            let (mut smtp, mut text) = (Smtp::connect(port)?, Vec::new());
            for serial in serials {
                let from = compose(*serial, &mut text);
                smtp.send_stuffed(&from, &[users[serial % ACCOUNTS]], &text)?;
            }
            smtp.quit()
        })
    })
    .map(drop)
}
