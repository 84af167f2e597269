//! Connection counts reported by other processes in the cluster.

use std::{
    collections::HashMap,
    fmt,
    hash::Hash,
    sync::Arc,
    time::{Duration, Instant},
};

/// Lifetime of another process's connection counts. Bounds how long the connections of a dead
/// process are still counted.
const REPORT_LIFETIME: Duration = Duration::from_secs(10);

/// Returns whether another process is currently reachable. Must not block.
pub type ProcessReachability = Arc<dyn Fn(u64) -> bool + Send + Sync>;

/// Latest report from each process: connection counts by address or by user.
pub(super) struct RemoteCounts<K> {
    reports: HashMap<u64, ConnectionReport<K>>,
    is_reached: Option<ProcessReachability>,
}

struct ConnectionReport<K> {
    at: Instant,
    connections: HashMap<K, usize>,
}

impl<K: Eq + Hash> RemoteCounts<K> {
    /// Replaces the report of a process.
    pub(super) fn update(
        &mut self,
        process: u64,
        counts: impl Iterator<Item = (K, usize)>,
        now: Instant,
    ) {
        self.reports.retain(|_, report| report.is_current(now));
        let connections: HashMap<_, _> = counts.collect();
        if connections.is_empty() {
            self.reports.remove(&process);
        } else {
            let report = ConnectionReport { at: now, connections };
            self.reports.insert(process, report);
        }
    }

    /// Excludes unreachable processes from the counts, because the clients of a dead process
    /// reconnect to the others immediately.
    pub(super) fn set_reachability(&mut self, is_reached: ProcessReachability) {
        self.is_reached = Some(is_reached);
    }

    /// Number of connections of an address or user.
    pub(super) fn count(&self, key: &K, now: Instant) -> usize {
        let is_reached = |process: u64| self.is_reached.as_ref().is_none_or(|ask| ask(process));
        let reports = self.reports.iter();
        let counts = reports.filter_map(|(process, report)| {
            let count = report.connections.get(key)?;
            (report.is_current(now) && is_reached(*process)).then_some(*count)
        });
        counts.sum()
    }
}

impl<K> ConnectionReport<K> {
    fn is_current(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) < REPORT_LIFETIME
    }
}

impl<K> Default for RemoteCounts<K> {
    fn default() -> RemoteCounts<K> {
        RemoteCounts { reports: HashMap::new(), is_reached: None }
    }
}

impl<K> fmt::Debug for RemoteCounts<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RemoteCounts({} reports)", self.reports.len())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        net::IpAddr,
        sync::atomic::{AtomicBool, Ordering},
    };

    use super::*;

    #[test]
    fn what_was_said_last_counts_and_not_for_long() {
        let (mut elsewhere, now) = (RemoteCounts::default(), Instant::now());
        let address = IpAddr::from([192, 0, 2, 1]);
        elsewhere.update(1, [(address, 7)].into_iter(), now);
        elsewhere.update(2, [(address, 5)].into_iter(), now);
        assert_eq!(elsewhere.count(&address, now), 12);
        elsewhere.update(1, [(address, 3)].into_iter(), now + REPORT_LIFETIME / 2);
        assert_eq!(elsewhere.count(&address, now + REPORT_LIFETIME / 2), 8);
        assert_eq!(elsewhere.count(&address, now + REPORT_LIFETIME), 3);
        elsewhere.update(1, std::iter::empty(), now + REPORT_LIFETIME);
        assert!(elsewhere.reports.is_empty());
    }

    #[test]
    fn a_process_that_is_gone_counts_no_more() {
        let (mut elsewhere, now) = (RemoteCounts::default(), Instant::now());
        elsewhere.update(1, [("user", 7)].into_iter(), now);
        elsewhere.update(2, [("user", 5)].into_iter(), now);
        let is_first_alive = Arc::new(AtomicBool::new(true));
        let alive = Arc::clone(&is_first_alive);
        elsewhere.set_reachability(Arc::new(move |process| {
            process != 1 || alive.load(Ordering::Relaxed)
        }));
        assert_eq!(elsewhere.count(&"user", now), 12);
        is_first_alive.store(false, Ordering::Relaxed);
        assert_eq!(elsewhere.count(&"user", now), 5);
    }
}
