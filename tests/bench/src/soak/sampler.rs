//! Periodic samples of the nodes' resources and the users' latency.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{fs, io};

use mailrook_tests::harness::{ProcessTree, ResidentMemory};

use super::recorder::{CPU, DISK, FILES, JOB_CPU, LATENCY_MAX, LATENCY_MEDIAN, MEMORY, TOTAL};
use super::run::{LiveNode, Run};
use crate::overload::health;
use crate::sample::median;
use crate::storage::allocated_bytes;

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Start of a job's line on the metrics page. Releases up to 0.4.0 have none.
const JOB_CPU_PREFIX: &str = "mailrook_background_cpu_seconds_total{name=\"";

/// CPU seconds by kind of background job.
type JobSeconds = BTreeMap<String, f64>;

#[derive(Default)]
pub(super) struct Sampler {
    /// Number of latencies that earlier samples cover, by operation.
    covered: BTreeMap<&'static str, usize>,
    /// Last reading of each process's CPU time.
    cpu_ms: BTreeMap<u32, (Instant, u64)>,
    /// Last reading of each process's background jobs.
    job_seconds: BTreeMap<u32, JobSeconds>,
}

impl Sampler {
    pub fn sample(&mut self, run: &Run) -> io::Result<()> {
        run.check_free_space()?;
        let mut recent = Vec::new();
        for (&name, all) in &run.recorder.record().latencies {
            let covered = self.covered.insert(name, all.len()).unwrap_or(0);
            if covered < all.len() {
                recent.push((name, median(&all[covered..])));
            }
        }
        for (name, (middle, _, longest)) in recent {
            run.recorder.sample(LATENCY_MEDIAN, name, middle)?;
            run.recorder.sample(LATENCY_MAX, name, longest)?;
        }
        run.nodes().iter().try_for_each(|node| self.sample_node(run, node))?;
        self.sample_jobs(run)
    }

    /// Samples the CPU seconds of each job and in total, summed over the nodes that report jobs.
    fn sample_jobs(&mut self, run: &Run) -> io::Result<()> {
        let mut used = JobSeconds::new();
        for node in run.nodes() {
            let Ok(page) = health::get_within(&node.space, "/metrics") else { continue };
            let mut jobs = parse_job_seconds(&page);
            if jobs.is_empty() {
                continue;
            }
            let cpu_ms = ProcessTree::new(vec![node.pid]).usage().cpu_ms;
            jobs.insert(TOTAL.to_owned(), cpu_ms as f64 / 1e3);
            // A restarted node has a new process ID, so it counts from zero.
            let readings = self.job_seconds.entry(node.pid).or_default();
            for (job, seconds) in jobs {
                let before = readings.insert(job.clone(), seconds).unwrap_or(0.0);
                *used.entry(job).or_default() += (seconds - before).max(0.0);
            }
        }
        used.iter().try_for_each(|(job, &seconds)| run.recorder.sample(JOB_CPU, job, seconds))
    }

    fn sample_node(&mut self, run: &Run, node: &LiveNode) -> io::Result<()> {
        let cpu_ms = ProcessTree::new(vec![node.pid]).usage().cpu_ms;
        let files = fs::read_dir(format!("/proc/{}/fd", node.pid)).map(Iterator::count);
        let disk = allocated_bytes(&node.data, |_| true);
        // Read last: errors above are expected only if the node was killed meanwhile.
        let Some(memory) = ResidentMemory::of(node.pid) else {
            return Ok(());
        };
        let sample =
            |metric: &'static str, value: f64| run.recorder.sample(metric, &node.name, value);
        if let Some((at, before)) = self.cpu_ms.insert(node.pid, (Instant::now(), cpu_ms)) {
            let used = Duration::from_millis(cpu_ms.saturating_sub(before));
            sample(CPU, used.div_duration_f64(at.elapsed()))?;
        }
        sample(MEMORY, memory.anonymous_kib as f64 / 1024.0)?;
        sample(FILES, files? as f64)?;
        sample(DISK, disk? as f64 / 1e6)
    }
}

fn parse_job_seconds(page: &str) -> JobSeconds {
    let parse_line = |line: &str| {
        let (job, seconds) = line.strip_prefix(JOB_CPU_PREFIX)?.split_once("\"} ")?;
        Some((job.to_owned(), seconds.parse::<f64>().ok()?))
    };
    page.lines().filter_map(parse_line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_seconds_are_read_from_the_counter_and_empty_without_it() {
        let page = "mailrook_ready 1\nmailrook_background_cpu_seconds_total{name=\"scrub\"} 1.5\n";
        assert_eq!(parse_job_seconds(page), JobSeconds::from([("scrub".to_owned(), 1.5)]));
        assert!(parse_job_seconds("mailrook_ready 1\n").is_empty());
    }
}
