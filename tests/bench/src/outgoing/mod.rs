//! Outbound mail, and the checks of inbound mail.
//!
//! - `relay`: submission → queue → a remote that accepts everything, compared with Postfix as a
//!   relay to the same remote.
//! - `take_over`: time until another front end sends the queue of a dead one.
//! - `inbound`: SPF, DKIM, DMARC, a greylist that knows the sender, and Bayes, compared with
//!   rspamd.
//!
//! Peer and Mailrook take turns. Each is started afresh, in its own network namespace with the
//! remote on its loopback.

mod inbound;
mod relay;
mod take_over;

use std::fmt::Write as _;
use std::io::{self, Write};
use std::time::Instant;

use mailrook_tests::harness::{ProcessTree, cpu_of_self_ms};

use super::sample::median;
use super::table::machine;

/// Names of the measurements.
pub const PARTS: [&str; 3] = ["relay", "take-over", "inbound"];

/// Result of one server in one round.
#[derive(Debug, Clone)]
struct Figure {
    load: &'static str,
    server: &'static str,
    value: f64,
    server_cpu_ms: f64,
    own_cpu_ms: f64,
}

/// Clock for time and processor time.
struct Clock {
    processes: ProcessTree,
    server_cpu_ms: u64,
    own_cpu_ms: u64,
    begin: Instant,
}

impl Clock {
    fn start(processes: ProcessTree) -> Self {
        Self {
            server_cpu_ms: processes.usage().cpu_ms,
            own_cpu_ms: cpu_of_self_ms(),
            processes,
            begin: Instant::now(),
        }
    }

    /// Operations per second, with the processor time of each.
    fn stop(self, load: &'static str, server: &'static str, operations: usize) -> Figure {
        let (count, seconds) = (operations as f64, self.begin.elapsed().as_secs_f64());
        let server_cpu_ms = self.processes.usage().cpu_ms;
        let each = |now: u64, before: u64| now.saturating_sub(before) as f64 / count;
        Figure {
            load,
            server,
            value: count / seconds,
            server_cpu_ms: each(server_cpu_ms, self.server_cpu_ms),
            own_cpu_ms: each(cpu_of_self_ms(), self.own_cpu_ms),
        }
    }
}

/// Runs these measurements, or all, this many times; returns a table.
pub fn measure_outgoing(
    rounds: usize,
    parts: &[&str],
    progress: &mut dyn Write,
) -> io::Result<String> {
    let mut text = format!(
        "{}. Medians of {rounds} rounds in turn, lowest and highest in parentheses.\n\n",
        machine()
    );
    let is_wanted = |part| parts.is_empty() || parts.contains(&part);
    let mut figures = Vec::new();
    if is_wanted("relay") {
        figures.extend(relay::measure(rounds, progress)?);
    }
    if is_wanted("inbound") {
        figures.extend(inbound::measure(rounds, progress)?);
    }
    if !figures.is_empty() {
        text += &rates_table(&figures);
    }
    if is_wanted("take-over") {
        text += &take_over::measure(rounds, progress)?;
    }
    Ok(text)
}

/// Table of Mailrook's ratio to each peer; the name of a load ends in its target.
fn rates_table(figures: &[Figure]) -> String {
    let mut text = String::from(
        "| load | server | messages/s | CPU ms each | load generator CPU ms each | Mailrook's ratio |\n|---|---|---|---|---|---|\n",
    );
    let mut seen: Vec<(&str, &str)> = Vec::new();
    for figure in figures {
        let row = (figure.load, figure.server);
        if seen.contains(&row) {
            continue;
        }
        seen.push(row);
        let of = |server: &str, value: fn(&Figure) -> f64| {
            let same = figures.iter();
            let same = same.filter(|f| (f.load, f.server) == (figure.load, server));
            median(&same.map(value).collect::<Vec<f64>>())
        };
        let (middle, low, high) = of(figure.server, |f| f.value);
        let ratio = match figure.server {
            MAILROOK => String::new(),
            _ => format!("{:.1} ×", of(MAILROOK, |f| f.value).0 / middle),
        };
        let _ = writeln!(
            text,
            "| {} | {} | {middle:.0} ({low:.0}–{high:.0}) | {:.2} | {:.2} | {ratio} |",
            figure.load,
            figure.server,
            of(figure.server, |f| f.server_cpu_ms).0,
            of(figure.server, |f| f.own_cpu_ms).0,
        );
    }
    text + "\n"
}

/// Name in tables.
const MAILROOK: &str = "Mailrook";
