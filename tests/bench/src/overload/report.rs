//! Markdown tables of the results, with errors and problems as notes below them.

use std::fmt::{self, Display};
use std::io::{self, Write};
use std::time::Duration;

use mailrook_tests::overload::{Mismatches, Tally};

use super::health::Health;

pub(super) const COLUMNS: [&str; 12] = [
    "quiet users' failed commands",
    "longest NOOP / APPEND / mail on the same shard, s",
    "on another shard, s",
    "lone COPY, s",
    "elections",
    "failed /readyz",
    "longest /livez, s",
    "load: OK / NO / unanswered",
    "NO with effect",
    "OK without effect",
    "load: time / longest command, s",
    "generator's CPU, s",
];

/// Results of one load on one server.
pub(super) struct Measurement {
    /// Checks of the quiet user on the same shard, and then those of the other.
    pub quiet: Vec<Tally>,
    pub lone_copy: Option<Duration>,
    pub health: Option<Health>,
    pub answers: Tally,
    pub mismatches: io::Result<Mismatches>,
    pub elapsed: Duration,
    pub generator_cpu: Duration,
}

impl Measurement {
    pub fn into_row(self) -> Row {
        let mut row = Row::default();
        row.cell(failed_share(&self.quiet.iter().sum()));
        let (same, other) = self.quiet.split_at(self.quiet.len() / 2);
        for (shard, checks) in [("the same", same), ("another", other)] {
            row.list(checks.iter().map(|check| seconds(check.longest)));
            row.note_failures(&format!("quiet user on {shard} shard"), &checks.iter().sum());
        }
        row.optional(self.lone_copy.map(seconds));
        if let Some(health) = self.health {
            let elections = row.note_error("counting elections", health.elections);
            row.optional(elections);
            row.cell(failed_share(&health.readyz));
            row.cell(seconds(health.livez.longest));
            row.note_failures("/readyz", &health.readyz);
            row.note_failures("/livez", &health.livez);
            row.note_failures("status", &health.status);
            row.notes.extend(health.problems.iter().map(|text| format!("status: {text}")));
        } else {
            row.cells.extend([NO_VALUE; 3].map(String::from));
        }
        row.list([self.answers.ok, self.answers.refused, self.answers.unanswered]);
        row.note_failures("load", &self.answers);
        let mismatches = row.note_error("verification", self.mismatches);
        row.optional(mismatches.map(|found| found.refused_with_effect));
        row.optional(mismatches.map(|found| found.ok_without_effect));
        row.list([self.elapsed, self.answers.longest].map(seconds));
        row.cell(seconds(self.generator_cpu));
        row
    }
}

const NO_VALUE: &str = "–";

#[derive(Default)]
pub(super) struct Row {
    cells: Vec<String>,
    notes: Vec<String>,
}

impl Row {
    pub fn cell(&mut self, value: impl Display) {
        self.cells.push(value.to_string());
    }

    pub fn optional(&mut self, value: Option<impl Display>) {
        match value {
            Some(value) => self.cell(value),
            None => self.cell(NO_VALUE),
        }
    }

    pub fn list(&mut self, values: impl IntoIterator<Item = impl Display>) {
        let values: Vec<_> = values.into_iter().map(|value| value.to_string()).collect();
        self.cell(values.join(" / "));
    }

    pub fn note_failures(&mut self, subject: &str, tally: &Tally) {
        if let Some(error) = &tally.first_error {
            let share = failed_share(tally);
            self.notes.push(format!("{subject}: {share} failed, such as: {error}"));
        }
    }

    pub fn note_error<T>(&mut self, step: &str, result: io::Result<T>) -> Option<T> {
        result.inspect_err(|error| self.notes.push(format!("{step} failed: {error}"))).ok()
    }
}

pub(super) struct Table {
    columns: &'static [&'static str],
    rows: String,
    notes: String,
    /// Number of rows that could not be measured.
    pub failures: usize,
}

impl Table {
    pub fn new(columns: &'static [&'static str]) -> Self {
        Self { columns, rows: String::new(), notes: String::new(), failures: 0 }
    }

    /// Adds a row, or the reason for its absence, and also writes it to `progress`.
    pub fn push(
        &mut self,
        label: &str,
        row: io::Result<Row>,
        progress: &mut dyn Write,
    ) -> io::Result<()> {
        self.failures += usize::from(row.is_err());
        let row = row.unwrap_or_else(|error| Row {
            cells: vec![NO_VALUE.to_owned(); self.columns.len()],
            notes: vec![format!("not measured: {error}")],
        });
        let line = format!("| {label} | {} |\n", row.cells.join(" | "));
        progress.write_all(line.as_bytes())?;
        self.rows += &line;
        for note in row.notes {
            writeln!(progress, "  {note}")?;
            self.notes += &format!("- {label}: {note}\n");
        }
        Ok(())
    }
}

impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.rows.is_empty() {
            return Ok(());
        }
        writeln!(f, "\n| load | {} |", self.columns.join(" | "))?;
        writeln!(f, "|---|{}", "---|".repeat(self.columns.len()))?;
        write!(f, "{}\n{}", self.rows, self.notes)
    }
}

pub(super) fn seconds(time: Duration) -> String {
    format!("{:.2}", time.as_secs_f64())
}

fn failed_share(tally: &Tally) -> String {
    format!("{} of {}", tally.failed(), tally.ok + tally.failed())
}
