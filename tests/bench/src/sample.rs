//! A measured value with its costs, and the median of several.

use std::env;
use std::io;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::harness::{ProcessTree, cpu_ns, cpu_of_self_ms};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

use super::system::System;

/// Direction of improvement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Better {
    /// Larger values are better, as for rates.
    Higher,
    /// Smaller values are better, as for times and sizes.
    Lower,
}

/// Definition of a measured value.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Metric {
    /// Row of the table.
    pub name: &'static str,
    /// Unit of the value.
    pub unit: &'static str,
    /// Direction of improvement.
    pub better: Better,
    /// Target for Mailrook's ratio to the peer, if there is one.
    pub target: Option<f64>,
}

impl Metric {
    /// A metric whose higher values are better.
    pub const fn rate(name: &'static str, unit: &'static str) -> Self {
        Self { name, unit, better: Better::Higher, target: None }
    }

    /// A metric whose lower values are better.
    pub const fn cost(name: &'static str, unit: &'static str) -> Self {
        Self { better: Better::Lower, ..Self::rate(name, unit) }
    }

    /// Sets the target ratio.
    pub const fn target(mut self, ratio: f64) -> Self {
        self.target = Some(ratio);
        self
    }
}

/// A value of one round.
#[derive(Debug, Clone, Serialize)]
pub struct Sample {
    /// Definition of the value.
    pub metric: Metric,
    /// Value in the metric's unit.
    pub value: f64,
    /// Processor time of all server processes per operation, in ms; `None` if the metric has no
    /// operations.
    pub server_cpu_ms_per_operation: Option<f64>,
    /// Processor time of the load generator per operation, in ms.
    pub load_cpu_ms_per_operation: Option<f64>,
    /// Duration in s.
    pub seconds: f64,
}

impl Sample {
    /// The sample with the median value, of at least one.
    pub fn median_of(mut samples: Vec<Self>) -> Self {
        samples.sort_by(|a, b| a.value.total_cmp(&b.value));
        samples.swap_remove(samples.len() / 2)
    }

    /// A value without costs, such as a size.
    pub fn plain(metric: Metric, value: f64) -> Self {
        Self {
            metric,
            value,
            server_cpu_ms_per_operation: None,
            load_cpu_ms_per_operation: None,
            seconds: 0.0,
        }
    }
}

/// Environment variable with the file for a profile of the server by `perf record`, which covers
/// the measured time alone.
const PROFILE: &str = "MAILROOK_BENCH_PROFILE";
/// Time for `perf` to attach itself to every thread.
const PROFILE_ATTACHES: Duration = Duration::from_millis(500);

/// Measures time and processor time while a load runs.
pub struct Meter {
    processes: ProcessTree,
    server_cpu_ms: u64,
    own_cpu_ms: u64,
    begin: Instant,
    profile: Option<Profile>,
}

/// Values of a [`Meter`].
pub struct Reading {
    /// Wall-clock time.
    pub elapsed: Duration,
    /// Processor time of all server processes.
    pub server_cpu_ms: u64,
    /// Processor time of the load generator.
    pub own_cpu_ms: u64,
}

impl Meter {
    /// Starts measuring all processes of a server.
    pub fn start(system: &System) -> Self {
        Self::of(system.processes())
    }

    /// Starts the clock last, so that reading `/proc` is not measured.
    pub fn of(processes: ProcessTree) -> Self {
        let profile = profile(&processes);
        let server_cpu_ms = processes.usage().cpu_ms;
        Self {
            processes,
            server_cpu_ms,
            own_cpu_ms: cpu_of_self_ms(),
            begin: Instant::now(),
            profile,
        }
    }

    /// Stops the clock first.
    pub fn stop(self) -> Reading {
        let elapsed = self.begin.elapsed();
        let own_cpu_ms = cpu_of_self_ms() - self.own_cpu_ms;
        drop(self.profile);
        let server_cpu_ms = self.processes.usage().cpu_ms.saturating_sub(self.server_cpu_ms);
        Reading { elapsed, server_cpu_ms, own_cpu_ms }
    }
}

/// Measures single commands of open sessions, which are too short for the ticks of a [`Meter`].
pub struct Stopwatch {
    pids: Vec<u32>,
    _profile: Option<Profile>,
}

impl Stopwatch {
    /// Watches the processes that the server has now.
    pub fn new(system: &System) -> Self {
        let processes = system.processes();
        Self { pids: processes.pids(), _profile: profile(&processes) }
    }

    /// Runs a command; returns its result, and its time in ms.
    pub fn time<T>(
        &self,
        metric: Metric,
        command: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<(T, Sample)> {
        let (server_ns, own_ms) = (cpu_ns(&self.pids), cpu_of_thread_ms());
        let begin = Instant::now();
        let result = command()?;
        let seconds = begin.elapsed().as_secs_f64();
        let own_ms = cpu_of_thread_ms() - own_ms;
        // The kernel accounts a running thread's time only at a tick or a context switch.
        thread::yield_now();
        let server_ns = cpu_ns(&self.pids).saturating_sub(server_ns);
        let sample = Sample {
            metric,
            value: seconds * 1e3,
            server_cpu_ms_per_operation: Some(server_ns as f64 / 1e6),
            load_cpu_ms_per_operation: Some(own_ms),
            seconds,
        };
        Ok((result, sample))
    }
}

fn cpu_of_thread_ms() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 * 1e3 + time.tv_nsec as f64 / 1e6
}

/// A running `perf record`. Stopped when dropped.
struct Profile(Child);

impl Drop for Profile {
    fn drop(&mut self) {
        // SIGTERM makes perf write the end of its file.
        let _ = Command::new("kill").arg(self.0.id().to_string()).status();
        let _ = self.0.wait();
    }
}

/// Starts a profile, if the environment asks for one.
fn profile(processes: &ProcessTree) -> Option<Profile> {
    let file = env::var_os(PROFILE)?;
    let pids: Vec<_> = processes.pids().iter().map(u32::to_string).collect();
    let started = Command::new("perf")
        .args(["record", "-q", "--call-graph", "dwarf,8192", "-F", "999", "-p"])
        .arg(pids.join(","))
        .arg("-o")
        .arg(file)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    thread::sleep(PROFILE_ATTACHES);
    started.ok().map(Profile)
}

impl Reading {
    /// Operations per second.
    pub fn rate(&self, metric: Metric, operations: usize) -> Sample {
        self.sample(metric, operations as f64 / self.elapsed.as_secs_f64(), operations)
    }

    /// A value with the costs of this many operations.
    pub fn sample(&self, metric: Metric, value: f64, operations: usize) -> Sample {
        let each = |ms: u64| Some(ms as f64 / operations.max(1) as f64);
        Sample {
            metric,
            value,
            server_cpu_ms_per_operation: each(self.server_cpu_ms),
            load_cpu_ms_per_operation: each(self.own_cpu_ms),
            seconds: self.elapsed.as_secs_f64(),
        }
    }
}

/// Processor time in a second of a process that has nothing left to do, in ms.
const IDLE_CPU_MS: u64 = 50;
/// Longest wait for a server to become idle.
const SETTLE_SECONDS_MAX: usize = 120;

/// Waits until the server has done its deferred work: flushes, compactions, purges.
pub fn settle(processes: &ProcessTree) {
    for _ in 0..SETTLE_SECONDS_MAX {
        let before = processes.usage();
        thread::sleep(Duration::from_secs(1));
        if processes.usage().cpu_ms <= before.cpu_ms + IDLE_CPU_MS * before.processes as u64 {
            return;
        }
    }
}

/// Median, lowest and highest value.
pub fn median(values: &[f64]) -> (f64, f64, f64) {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => (f64::NAN, f64::NAN, f64::NAN),
        n => (sorted[n / 2], sorted[0], sorted[n - 1]),
    }
}
