//! Costs of single commands: time, and processor time and memory of the server.

use std::fs;
use std::io;
use std::time::{Duration, Instant};

use mailrook_tests::harness::{Node, cpu_ns};

use super::Cost;
use crate::median;

/// Runs of a command are repeated for this long.
const LONG_ENOUGH: Duration = Duration::from_millis(800);
/// Fewest runs, unless they take very long.
const RUNS_MIN: usize = 7;
/// Most runs.
const RUNS_MAX: usize = 200;
/// Time after which fewer runs are enough.
const TOO_LONG: Duration = Duration::from_secs(10);

/// Measures commands to one server.
pub(super) struct Gauge {
    pids: Vec<u32>,
}

/// Times of the runs of one command.
pub(super) struct Lap {
    pids: Vec<u32>,
    runs_ms: Vec<(f64, f64)>,
}

impl Gauge {
    pub(super) fn new(node: &Node) -> Gauge {
        Gauge { pids: node.processes().pids() }
    }

    /// Runs `step` several times, and returns the time of the first run and the medians of the others.
    ///
    /// A step that times nothing ends the runs: its command cannot be repeated.
    pub(super) fn measure(
        &self,
        mut step: impl FnMut(&mut Lap) -> io::Result<()>,
    ) -> io::Result<Cost> {
        let mut lap = Lap { pids: self.pids.clone(), runs_ms: Vec::new() };
        let before_kib = self.resident_kib("VmRSS:");
        self.reset_peak();
        let begin = Instant::now();
        while lap.runs_ms.len() < RUNS_MAX {
            let elapsed = begin.elapsed();
            let enough = lap.runs_ms.len() >= RUNS_MIN && elapsed > LONG_ENOUGH;
            if enough || elapsed > TOO_LONG && lap.runs_ms.len() > 1 {
                break;
            }
            let runs = lap.runs_ms.len();
            step(&mut lap)?;
            if lap.runs_ms.len() == runs {
                break;
            }
        }
        let peak_kib = self.resident_kib("VmHWM:").saturating_sub(before_kib);
        let (times, cpu): (Vec<f64>, Vec<f64>) = lap.runs_ms.into_iter().unzip();
        let first_ms = *times.first().ok_or_else(|| io::Error::other("no run was timed"))?;
        let skipped = usize::from(times.len() > 1);
        Ok(Cost {
            first_ms,
            ms: median(&times[skipped..]).0,
            cpu_ms: median(&cpu[skipped..]).0,
            peak_kib,
        })
    }

    /// Sets the highest memory so far to the present one (proc(5), `clear_refs`).
    fn reset_peak(&self) {
        for pid in &self.pids {
            // Without the permission the peak is that of an earlier command.
            let _ = fs::write(format!("/proc/{pid}/clear_refs"), "5");
        }
    }

    fn resident_kib(&self, line: &str) -> u64 {
        let of = |pid: &u32| {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
            let value = status.lines().find_map(|text| text.strip_prefix(line))?;
            value.trim().strip_suffix(" kB")?.parse::<u64>().ok()
        };
        self.pids.iter().filter_map(of).sum()
    }
}

impl Lap {
    /// Runs the command itself; what the step does besides is not measured.
    pub(super) fn time<T>(&mut self, command: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let cpu_before = cpu_ns(&self.pids);
        let begin = Instant::now();
        let result = command()?;
        let elapsed = begin.elapsed();
        let cpu_ns = cpu_ns(&self.pids).saturating_sub(cpu_before);
        self.runs_ms.push((elapsed.as_secs_f64() * 1e3, cpu_ns as f64 / 1e6));
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_cannot_be_repeated_is_measured_once() {
        let gauge = Gauge { pids: Vec::new() };
        let mut steps = 0;
        let once = gauge.measure(|lap| {
            steps += 1;
            match steps {
                1 => lap.time(|| Ok(())),
                2 => Ok(()),
                _ => Err(io::Error::other("repeated without end")),
            }
        });
        let cost = once.unwrap();
        assert_eq!(cost.ms.to_bits(), cost.first_ms.to_bits());
        assert!(gauge.measure(|_| Ok(())).is_err());
    }
}
