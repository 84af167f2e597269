//! A long run on nodes with a memory limit: sampled throughout, and made of steps that may fail.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{env, fs, io, thread};

use mailrook_tests::cluster::{Cluster, ClusterOptions, Network, Space};
use mailrook_tests::harness::{MemoryCgroups, raise_file_limit};
use mailrook_tests::overload::{Check, watch};
use rustix::process::{Pid, Signal, kill_process};

use super::options::Options;
use super::recorder::{Event, Recorder};
use super::sampler::{SAMPLE_INTERVAL, Sampler};
use super::tier::Tier;
use super::{ensure, locked, verdict};
use crate::overload::health;
use crate::storage::require_temp_on_disk;
use crate::table::machine;

/// More than the nodes write between two samples.
const DISK_MARGIN_BYTES: u64 = 3_000_000_000;
/// Interval of checks, most of which start a process.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A running node, as users and the sampler know it.
#[derive(Clone)]
pub(super) struct LiveNode {
    pub name: String,
    pub pid: u32,
    pub space: Arc<Space>,
    pub data: PathBuf,
}

pub(super) struct Run {
    pub options: Options,
    pub recorder: Recorder,
    pub tier: Option<Tier>,
    /// True while a node is killed or replaced, which excuses failed attempts.
    pub is_degraded: AtomicBool,
    is_aborted: AtomicBool,
    cgroups: Arc<MemoryCgroups>,
    nodes: Mutex<Vec<LiveNode>>,
}

impl Run {
    /// Runs `work`, which may create `nodes_max` nodes, and reports.
    pub fn execute(
        options: Options,
        nodes_max: usize,
        work: fn(&Self) -> io::Result<()>,
    ) -> io::Result<()> {
        raise_file_limit()?;
        require_temp_on_disk()?;
        let run = Self {
            cgroups: Arc::new(MemoryCgroups::new(nodes_max, options.limit_bytes)?),
            recorder: Recorder::create(&options.out)?,
            tier: options.has_cold_tier.then(Tier::start).transpose()?,
            options,
            is_degraded: AtomicBool::new(false),
            is_aborted: AtomicBool::new(false),
            nodes: Mutex::default(),
        };
        run.check_free_space()?;
        run.recorder.report(machine());
        run.recorder.log(&format!("writing to {}", run.options.out.display()));
        let mut sampler = Sampler::default();
        let sample: Check = Box::new(|| sampler.sample(&run));
        let (outcome, tallies) = watch([sample], SAMPLE_INTERVAL, || work(&run));
        run.check(outcome);
        if let Some(error) = &tallies[0].first_error {
            run.recorder.fail(&format!("sampler: {error}"));
        }
        let kills = run.cgroups.oom_kills();
        run.check(ensure(matches!(kills, Ok(0)), format!("OOM kills: {kills:?}")));
        let summary = verdict::summary(&run.recorder.record());
        run.recorder.report(summary);
        run.recorder.finish()
    }

    /// Options of a cluster with the memory limit and these additional sections.
    pub fn cluster_options(&self, settings: &str) -> ClusterOptions {
        // The shim turns these threads off, but in production they return freed memory.
        let allocator = ("_RJEM_MALLOC_CONF".to_owned(), "background_thread:true".to_owned());
        ClusterOptions {
            cgroups: Some(Arc::clone(&self.cgroups)),
            environment: [allocator].into(),
            settings: format!(
                "[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n{settings}{}",
                Network::DNS,
                self.tier.as_ref().map(Tier::settings).unwrap_or_default()
            ),
            bucket: self.tier.as_ref().map(|tier| Arc::clone(&tier.bucket)),
            ..ClusterOptions::default()
        }
    }

    /// Records the error, if there is one.
    pub fn check(&self, outcome: io::Result<()>) {
        if let Err(error) = outcome {
            self.recorder.fail(&error.to_string());
        }
    }

    /// Runs and records a step, which describes its result. Returns true if it succeeded.
    pub fn step(&self, name: &'static str, work: impl FnOnce() -> io::Result<String>) -> bool {
        if self.is_aborted() {
            return false;
        }
        self.recorder.log(&format!("{name} starts"));
        let start = self.recorder.seconds();
        let outcome = work();
        let (end, is_ok) = (self.recorder.seconds(), outcome.is_ok());
        let label = format!("{name} at {start:.0} s, for {:.0} s", end - start);
        match outcome {
            Ok(result) => self.recorder.report(format!("{label}: {result}")),
            Err(error) => self.recorder.fail(&format!("{label}: {error}")),
        }
        self.recorder.record().events.push(Event { name, start, end, is_ok });
        self.check(self.recorder.write_plot());
        is_ok
    }

    /// Repeats `attempt` until it succeeds; after `timeout`, returns its last error.
    pub fn poll<T>(
        &self,
        timeout: Duration,
        mut attempt: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        let started = Instant::now();
        loop {
            let outcome = attempt();
            if outcome.is_ok() || self.is_aborted() || started.elapsed() > timeout {
                return outcome;
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    pub fn nodes(&self) -> Vec<LiveNode> {
        locked(&self.nodes).clone()
    }

    /// Directs users and the sampler to the nodes that run now.
    pub fn publish_nodes(&self, cluster: &Cluster) {
        let live = cluster.numbers().into_iter().filter_map(|number| {
            let member = cluster.member(number);
            Some(LiveNode {
                name: member.name(),
                pid: member.pid()?,
                space: Arc::clone(member.space()),
                data: member.data(),
            })
        });
        *locked(&self.nodes) = live.collect();
    }

    /// Records and restarts nodes that ended by themselves.
    pub fn restart_crashed(&self, cluster: &mut Cluster) {
        if self.is_aborted() {
            return;
        }
        for number in cluster.fallen() {
            let member = cluster.member(number);
            self.recorder.fail(&format!("{} crashed:\n{}", member.name(), member.log_tail(10)));
            self.check(cluster.heal().and_then(|()| cluster.wait_until_ready(number)));
        }
        self.publish_nodes(cluster);
    }

    /// Saves the nodes' logs and current metrics.
    pub fn save_logs(&self, cluster: &Cluster) {
        for number in cluster.numbers() {
            let member = cluster.member(number);
            let log = self.options.out.join(member.name() + ".log");
            // A link also gets later lines. Copying onto it would truncate the original.
            let _ = fs::remove_file(&log);
            self.check(
                fs::hard_link(member.log(), &log)
                    .or_else(|_| fs::copy(member.log(), &log).map(drop)),
            );
            if let Ok(page) = health::get(member, "/metrics") {
                let extension = format!("{:05.0}.metrics", self.recorder.seconds());
                self.check(fs::write(log.with_extension(extension), page));
            }
        }
    }

    /// Kills the nodes and aborts the run if the disk is about to have too little space.
    pub fn check_free_space(&self) -> io::Result<()> {
        let disk = rustix::fs::statvfs(env::temp_dir())?;
        let free = disk.f_bavail * disk.f_frsize;
        if free >= self.options.keep_free_bytes + DISK_MARGIN_BYTES {
            return Ok(());
        }
        self.is_aborted.store(true, Ordering::Relaxed);
        for node in locked(&self.nodes).drain(..) {
            if let Some(pid) = Pid::from_raw(node.pid.cast_signed()) {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
        Err(io::Error::other(format!(
            "stopped with {} MB free; lower --megabytes or --keep-free, or set TMPDIR",
            free / 1_000_000
        )))
    }

    pub fn is_aborted(&self) -> bool {
        self.is_aborted.load(Ordering::Relaxed)
    }
}
