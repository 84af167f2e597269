//! Periodic samples of the nodes' resources and the users' latency.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{fs, io};

use mailrook_tests::harness::{ProcessTree, ResidentMemory};

use super::recorder::{CPU, DISK, FILES, LATENCY_MAX, LATENCY_MEDIAN, MEMORY};
use super::run::{LiveNode, Run};
use crate::sample::median;
use crate::storage::allocated_bytes;

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Sampler {
    /// Number of latencies that earlier samples cover, by operation.
    covered: BTreeMap<&'static str, usize>,
    /// Last reading of each process's CPU time.
    cpu_ms: BTreeMap<u32, (Instant, u64)>,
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
        run.nodes().iter().try_for_each(|node| self.sample_node(run, node))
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
