//! The record of a run. It is written as it grows, so an interrupted run leaves its evidence.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use super::{locked, plot};

pub(super) const LATENCY_MEDIAN: &str = "median latency (ms)";
pub(super) const LATENCY_MAX: &str = "longest latency (ms)";
pub(super) const MEMORY: &str = "anonymous memory (MiB)";
pub(super) const FILES: &str = "open files";
pub(super) const DISK: &str = "disk (MB)";
pub(super) const CPU: &str = "CPU (cores)";
pub(super) const JOB_CPU: &str = "CPU of all nodes since the last sample (s)";
/// The series of `JOB_CPU` for the whole processes.
pub(super) const TOTAL: &str = "total";
/// Failures in the report. The event log has all.
const FAILURES_SHOWN_MAX: usize = 50;

/// Pairs of seconds and value, by node, operation or background job.
pub(super) type Series = BTreeMap<String, Vec<(f64, f64)>>;

#[derive(Default)]
pub(super) struct Record {
    /// Samples by metric.
    pub samples: BTreeMap<&'static str, Series>,
    pub events: Vec<Event>,
    /// Milliseconds of every completed operation, by kind.
    pub latencies: BTreeMap<&'static str, Vec<f64>>,
    /// Attempts that failed while all nodes were up.
    pub unexpected_errors: usize,
    results: Vec<String>,
    failures: Vec<String>,
}

/// A finished step, with times in seconds.
pub(super) struct Event {
    pub name: &'static str,
    pub start: f64,
    pub end: f64,
    pub is_ok: bool,
}

pub(super) struct Recorder {
    started: Instant,
    folder: PathBuf,
    csv: File,
    log: File,
    record: Mutex<Record>,
}

impl Recorder {
    pub fn create(folder: &Path) -> io::Result<Self> {
        fs::create_dir_all(folder)?;
        let mut csv = File::create_new(folder.join("samples.csv")).map_err(|error| {
            io::Error::other(format!("{}: {error}; --out needs a new directory", folder.display()))
        })?;
        writeln!(csv, "seconds,metric,series,value")?;
        Ok(Self {
            started: Instant::now(),
            folder: folder.to_owned(),
            csv,
            log: File::create(folder.join("events.log"))?,
            record: Mutex::default(),
        })
    }

    pub fn seconds(&self) -> f64 {
        self.started.elapsed().as_secs_f64()
    }

    pub fn record(&self) -> MutexGuard<'_, Record> {
        locked(&self.record)
    }

    pub fn log(&self, text: &str) {
        let line = format!("{:7.1} {text}\n", self.seconds());
        // A closed terminal must not end the run.
        let _ = io::stderr().write_all(line.as_bytes());
        let _ = (&self.log).write_all(line.as_bytes());
    }

    /// Adds a line to the report.
    pub fn report(&self, text: String) {
        self.log(&text);
        self.record().results.push(text);
    }

    /// Makes the run fail at its end.
    pub fn fail(&self, text: &str) {
        let text = format!("FAILED: {text}");
        self.log(&text);
        self.record().failures.push(text);
    }

    pub fn latency(&self, operation: &'static str, elapsed: Duration) {
        let ms = elapsed.as_secs_f64() * 1e3;
        self.record().latencies.entry(operation).or_default().push(ms);
    }

    pub fn sample(&self, metric: &'static str, name: &str, value: f64) -> io::Result<()> {
        let (seconds, mut record) = (self.seconds(), self.record());
        let series = record.samples.entry(metric).or_default();
        series.entry(name.to_owned()).or_default().push((seconds, value));
        drop(record);
        let line = format!("{seconds:.1},{metric},{name},{value:.3}\n");
        (&self.csv).write_all(line.as_bytes())
    }

    pub fn write_plot(&self) -> io::Result<()> {
        let svg = plot::svg(&self.record(), self.seconds());
        fs::write(self.folder.join("plot.svg"), svg)
    }

    /// Writes and prints the report. Fails if the run did.
    pub fn finish(&self) -> io::Result<()> {
        self.write_plot()?;
        let record = self.record();
        let count = record.failures.len();
        let shown = &record.failures[..count.min(FAILURES_SHOWN_MAX)];
        let lines = [record.results.as_slice(), shown].concat().join("\n");
        let verdict = if count == 0 { "PASSED" } else { "FAILED" };
        let report = format!("{lines}\n{verdict}\n");
        fs::write(self.folder.join("report.txt"), &report)?;
        io::stdout().write_all(report.as_bytes())?;
        match count {
            0 => Ok(()),
            _ => Err(io::Error::other(format!("failures: {count}; see {}", self.folder.display()))),
        }
    }
}
