//! Growth of each command's cost with the mailbox, the folders of an account, and the directory:
//! the same command at three sizes, each ten times the one before.
//!
//! One client sends one command after the other. Those whose answer does not grow should cost the
//! same at each size. They are compared by the server's processor time, which other programs on the
//! machine hardly change.

mod accounts;
mod admin;
mod folders;
mod gauge;
mod messages;

pub(super) use admin::Admin;

use std::fmt::Write as _;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use mailrook_tests::harness::{Node, NodeOptions};

use gauge::Gauge;

use super::search_index;

/// Kinds of growth that can be measured alone.
pub const SIZE_PARTS: &[&str] = &["messages", "folders", "accounts"];

/// Permitted growth of a command's cost when everything but its answer is ten times as large.
const GROWTH_MAX: f64 = 1.5;

/// Growth that does not count, in ms of processor time: the same command differs by as much.
const NOISE_MS: f64 = 0.1;

/// Options of a run.
#[derive(Debug, Clone)]
pub struct SizeOptions {
    /// Chosen [`SIZE_PARTS`].
    pub parts: Vec<&'static str>,
    /// Divisor of all sizes, for a check that everything runs.
    pub divisor: usize,
    /// Folder for the server's data, which takes up to 10 GB.
    pub folder: PathBuf,
}

/// Change of a command's answer with the size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Same,
    Grows,
}

/// Cost of one command at one size.
#[derive(Debug, Clone, Copy)]
struct Cost {
    /// Time of the first run, which fills the caches.
    first_ms: f64,
    /// Median time of the later runs, from the command to its answer.
    ms: f64,
    /// Median processor time of the server meanwhile.
    cpu_ms: f64,
    /// Memory that the server took beyond what it had before.
    peak_kib: u64,
}

/// Costs of one command.
#[derive(Debug)]
struct Row {
    command: String,
    answer: Answer,
    /// Costs by size, ascending.
    costs: Vec<Cost>,
}

/// Costs of many commands, in the order of their first measurement.
#[derive(Debug, Default)]
struct Rows(Vec<Row>);

impl Rows {
    fn add(&mut self, command: &str, answer: Answer, cost: Cost) {
        match self.0.iter_mut().find(|row| row.command == command) {
            Some(row) => row.costs.push(cost),
            None => self.0.push(Row { command: command.to_owned(), answer, costs: vec![cost] }),
        }
    }

    /// Table with the processor time at each size, and the other costs at the largest one.
    fn table(&self, unit: &str, sizes: &[usize]) -> String {
        let mut text = format!("| {unit} |");
        sizes.iter().for_each(|size| {
            let _ = write!(text, " {} |", grouped(*size));
        });
        text.push_str(" × 10 | answered after | memory | first run |\n|---|");
        text.push_str(&"---|".repeat(sizes.len() + 4));
        text.push('\n');
        for row in &self.0 {
            let _ = write!(text, "| {} |", row.command);
            for cost in &row.costs {
                let _ = write!(text, " {} ms |", digits(cost.cpu_ms));
            }
            let (growth, last) = (row.growth(), row.costs.last());
            let mark = match row.answer {
                Answer::Same if row.bends() => "**",
                _ => "",
            };
            let note = match row.answer {
                Answer::Same => "",
                Answer::Grows => ", answer grows",
            };
            let _ = write!(text, " {mark}{}{mark}{note} |", digits(growth));
            if let Some(last) = last {
                let memory = match last.peak_kib {
                    0..1024 => "–".to_owned(),
                    kib => format!("{} MiB", kib >> 10),
                };
                let _ = write!(
                    text,
                    " {} ms | {memory} | {} ms |",
                    digits(last.ms),
                    digits(last.first_ms)
                );
            }
            text.push('\n');
        }
        text
    }
}

impl Row {
    /// Processor time at the largest size, as a multiple of that at a tenth of it.
    fn growth(&self) -> f64 {
        match self.costs.as_slice() {
            [.., before, last] => last.cpu_ms / before.cpu_ms,
            _ => f64::NAN,
        }
    }

    fn bends(&self) -> bool {
        match self.costs.as_slice() {
            [.., before, last] => last.cpu_ms > GROWTH_MAX * before.cpu_ms + NOISE_MS,
            _ => false,
        }
    }
}

/// Measures the chosen parts, and returns a table for each.
pub fn measure_size(options: &SizeOptions, progress: &mut dyn Write) -> io::Result<String> {
    let mut text = String::new();
    for part in &options.parts {
        let folder = options.folder.join(part);
        let table = match *part {
            "messages" => messages::measure(options, &folder, progress)?,
            "folders" => folders::measure(options, &folder, progress)?,
            _ => accounts::measure(options, &folder, progress)?,
        };
        std::fs::remove_dir_all(&folder)?;
        let _ = writeln!(text, "{table}");
    }
    Ok(text)
}

/// Sizes to measure, ascending, with the given largest one.
fn sizes(largest: usize, options: &SizeOptions) -> [usize; 3] {
    let largest = largest / options.divisor;
    [largest / 100, largest / 10, largest]
}

/// Starts a server with an account for each size, and two more.
fn start(folder: &Path) -> io::Result<Node> {
    Node::start_with(NodeOptions {
        data: Some(folder.to_owned()),
        accounts: 5,
        ..NodeOptions::default()
    })
}

/// Stops the server, starts it again, and returns the costs of the start.
fn restart(node: &mut Node) -> io::Result<Cost> {
    node.stop()?;
    let begin = Instant::now();
    node.restart()?;
    let ms = begin.elapsed().as_secs_f64() * 1e3;
    Ok(Cost {
        first_ms: ms,
        ms,
        cpu_ms: node.processes().usage().cpu_ms as f64,
        peak_kib: node.processes().allocated_kib(),
    })
}

fn settle(node: &Node) -> io::Result<()> {
    search_index::await_node(node)?;
    super::sample::settle(&node.processes());
    Ok(())
}

/// Measures one command, adds it to the rows, and prints it.
struct Recorder<'a> {
    gauge: Gauge,
    rows: &'a mut Rows,
    size: usize,
    progress: &'a mut dyn Write,
}

impl Recorder<'_> {
    /// Measures a command whose answer is the same at each size. `step` runs it once, within
    /// [`gauge::Lap::time`].
    fn same(
        &mut self,
        command: &str,
        step: impl FnMut(&mut gauge::Lap) -> io::Result<()>,
    ) -> io::Result<()> {
        self.record(command, Answer::Same, step)
    }

    /// Measures a command whose answer grows.
    fn grows(
        &mut self,
        command: &str,
        step: impl FnMut(&mut gauge::Lap) -> io::Result<()>,
    ) -> io::Result<()> {
        self.record(command, Answer::Grows, step)
    }

    fn record(
        &mut self,
        command: &str,
        answer: Answer,
        step: impl FnMut(&mut gauge::Lap) -> io::Result<()>,
    ) -> io::Result<()> {
        let cost = self
            .gauge
            .measure(step)
            .map_err(|error| io::Error::new(error.kind(), format!("{command}: {error}")))?;
        self.add(command, answer, cost)
    }

    fn add(&mut self, command: &str, answer: Answer, cost: Cost) -> io::Result<()> {
        writeln!(
            self.progress,
            "{:>9}  {command}: {} ms, processor {} ms, memory {} KiB, first run {} ms",
            grouped(self.size),
            digits(cost.ms),
            digits(cost.cpu_ms),
            cost.peak_kib,
            digits(cost.first_ms)
        )?;
        self.rows.add(command, answer, cost);
        Ok(())
    }
}

/// Three digits that count.
fn digits(value: f64) -> String {
    match value {
        0.0..0.995 => format!("{value:.2}"),
        0.995..9.95 => format!("{value:.1}"),
        _ => format!("{value:.0}"),
    }
}

/// Number with a comma at each thousand.
fn grouped(number: usize) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cost(ms: f64) -> Cost {
        Cost { first_ms: ms, ms, cpu_ms: ms, peak_kib: 2048 }
    }

    #[test]
    fn size_table_flags_costs_that_grow_with_the_mailbox_unless_the_response_does() {
        let mut rows = Rows::default();
        for ms in [1.0, 2.0, 4.0] {
            rows.add("SELECT", Answer::Same, cost(ms));
            rows.add("FETCH 1:*", Answer::Grows, cost(ms));
            rows.add("NOOP", Answer::Same, cost(0.02 * ms));
        }
        let table = rows.table("command", &[10, 100, 1_000]);
        let lines: Vec<&str> = table.lines().collect();
        assert_eq!(
            lines[0],
            "| command | 10 | 100 | 1,000 | × 10 | answered after | memory | first run |"
        );
        assert!(lines[2].contains("| **2.0** | 4.0 ms | 2 MiB |"), "{table}");
        assert!(lines[3].contains("| 2.0, answer grows |"), "{table}");
        assert!(lines[4].contains("| 2.0 |"), "{table}");
    }
}
