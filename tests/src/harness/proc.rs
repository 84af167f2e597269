//! Resources of a server from `/proc`: processor time and proportional set size of all its
//! processes.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::io;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Length of a tick in `/proc`: 10 ms on every Linux (USER_HZ is 100).
const TICK_MS: u64 = 10;

/// Processes of a server: the roots and all their descendants.
#[derive(Debug, Clone)]
pub struct ProcessTree {
    roots: Vec<u32>,
}

/// Resources that a server has used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Processor time in user and system mode, children that ended included, in ms.
    pub cpu_ms: u64,
    /// Number of living processes.
    pub processes: usize,
}

impl ProcessTree {
    /// Makes the tree below these processes.
    pub fn new(roots: Vec<u32>) -> Self {
        Self { roots }
    }

    /// IDs of all living processes of the tree.
    pub fn pids(&self) -> Vec<u32> {
        let mut children: HashMap<u32, Vec<u32>> = HashMap::new();
        let Ok(entries) = fs::read_dir("/proc") else {
            return Vec::new();
        };
        for pid in entries.flatten().filter_map(|e| e.file_name().to_str()?.parse::<u32>().ok()) {
            if let Some(fields) = stat_fields(pid) {
                children.entry(number(&fields, 1) as u32).or_default().push(pid);
            }
        }
        let mut found = BTreeSet::new();
        let mut open: Vec<u32> =
            self.roots.iter().copied().filter(|pid| stat_fields(*pid).is_some()).collect();
        while let Some(pid) = open.pop() {
            if found.insert(pid) {
                open.extend(children.get(&pid).into_iter().flatten());
            }
        }
        found.into_iter().collect()
    }

    /// Processor time of the tree. When a child ends and is waited for, its time is added to its
    /// parent's `cutime`, so that servers with a process per login are counted in full.
    pub fn usage(&self) -> Usage {
        let mut usage = Usage::default();
        for fields in self.pids().into_iter().filter_map(stat_fields) {
            // Fields 14 to 17 of proc(5): utime, stime, cutime, cstime; `fields` begins with the third.
            usage.cpu_ms += (11..=14).map(|at| number(&fields, at)).sum::<u64>() * TICK_MS;
            usage.processes += 1;
        }
        usage
    }

    /// Sum of the proportional set sizes, in KiB.
    pub fn pss_kib(&self) -> u64 {
        self.pids().into_iter().filter_map(pss_kib).sum()
    }

    /// Memory that the processes have allocated, in KiB: without the program's own pages, whose share grows when another
    /// server that runs the same program ends.
    pub fn allocated_kib(&self) -> u64 {
        let allocated = |pid| memory_kib(pid, "Pss_Anon:");
        self.pids().into_iter().filter_map(allocated).sum()
    }
}

/// Resident memory of one process, which is cheap enough to sample often.
#[derive(Debug, Clone, Copy, Default)]
pub struct ResidentMemory {
    /// Memory that no file backs, and that the kernel cannot reclaim without swap.
    pub anonymous_kib: u64,
    /// Largest resident set since the start, the program's own pages included.
    pub peak_kib: u64,
}

impl ResidentMemory {
    /// Reads `/proc/PID/status`; `None` if the process has ended.
    pub fn of(pid: u32) -> Option<Self> {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        Some(Self {
            anonymous_kib: field_kib(&status, "RssAnon:")?,
            peak_kib: field_kib(&status, "VmHWM:")?,
        })
    }
}

/// Fields of `/proc/PID/stat` after the command's name, which may hold spaces.
fn stat_fields(pid: u32) -> Option<Vec<String>> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, rest) = text.rsplit_once(") ")?;
    let fields: Vec<String> = rest.split_whitespace().map(str::to_owned).collect();
    (fields.first().map(String::as_str) != Some("Z")).then_some(fields)
}

fn number(fields: &[String], at: usize) -> u64 {
    fields.get(at).and_then(|f| f.parse().ok()).unwrap_or(0)
}

/// Proportional set size of one process, in KiB.
pub fn pss_kib(pid: u32) -> Option<u64> {
    memory_kib(pid, "Pss:")
}

/// Line of `/proc/PID/smaps_rollup`, in KiB.
fn memory_kib(pid: u32, kind: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
    field_kib(&text, kind)
}

fn field_kib(text: &str, kind: &str) -> Option<u64> {
    text.lines().find_map(|l| l.strip_prefix(kind)?.trim().strip_suffix("kB")?.trim().parse().ok())
}

/// Processor time of this process, in ms: the cost of the load generator itself.
pub fn cpu_of_self_ms() -> u64 {
    let fields = stat_fields(std::process::id()).unwrap_or_default();
    (number(&fields, 11) + number(&fields, 12)) * TICK_MS
}

/// Processor time of all threads of these processes so far, in nanoseconds: the first field of `/proc/PID/task/TID/schedstat`, which
/// counts nanoseconds, and not ticks.
pub fn cpu_ns(pids: &[u32]) -> u64 {
    let threads = pids
        .iter()
        .filter_map(|pid| fs::read_dir(format!("/proc/{pid}/task")).ok())
        .flat_map(|threads| threads.flatten());
    let of = |thread: fs::DirEntry| {
        let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        text.split(' ').next()?.parse::<u64>().ok()
    };
    threads.filter_map(of).sum()
}

/// Raises the limit of open files as far as permitted; returns the new limit.
pub fn raise_file_limit() -> io::Result<u64> {
    let now = getrlimit(Resource::Nofile);
    for wanted in [Some(65_536), now.maximum] {
        let maximum = now.maximum.max(wanted);
        if setrlimit(Resource::Nofile, Rlimit { current: wanted, maximum }).is_ok() {
            break;
        }
    }
    Ok(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_tree_includes_its_root_process() {
        let tree = ProcessTree::new(vec![std::process::id()]);
        assert!(tree.pids().contains(&std::process::id()));
        assert!(tree.pss_kib() > 100);
        assert!(ProcessTree::new(vec![0x7fff_ffff]).pids().is_empty());
    }
}
