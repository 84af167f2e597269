//! Consequences of repeated crashes: a problem, a metric and the leader backoff.

use std::time::Duration;

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use tokio::time::Instant;

/// Number of consecutive crashes that make a crash loop. One may be a power failure.
const CRASH_LOOP_MIN: u32 = 2;

/// Uptime after which earlier crashes are forgotten.
const STABLE_AFTER: Duration = Duration::from_secs(3_600);

/// First leader backoff, which doubles with each further crash.
const BACKOFF_MIN: Duration = Duration::from_secs(60);

/// Longest leader backoff. A node must also survive as a leader before it counts as stable.
const BACKOFF_MAX: Duration = Duration::from_secs(1_800);

/// Consecutive unclean exits before the current run.
#[derive(Clone, Copy, Debug)]
pub struct Crashes {
    count: u32,
    started_at: Instant,
}

impl Crashes {
    pub(crate) fn new(count: u32) -> Crashes {
        Crashes { count, started_at: Instant::now() }
    }

    /// Time after startup for which other nodes should lead.
    pub fn leader_backoff(self) -> Duration {
        let Some(doublings) = self.count.checked_sub(CRASH_LOOP_MIN) else {
            return Duration::ZERO;
        };
        (BACKOFF_MIN * 2_u32.saturating_pow(doublings)).min(BACKOFF_MAX)
    }

    /// Returns a finding if the node `name` is in a crash loop.
    pub fn problem(self, name: &str) -> Option<Finding> {
        let count = self.count();
        (count >= CRASH_LOOP_MIN).then(|| {
            let found =
                format!("The node {name} has crashed or was killed {count} times in a row.");
            let advice = format!(
                "On {name}, look for the OOM killer in `journalctl -k`, or for OOMKilled in the \
                 container's state: then raise the memory limit, or lower memory.budget. Otherwise \
                 read the log before each start. This clears after an hour of uptime, or a \
                 clean restart."
            );
            let finding = Finding::new(Severity::Warning, "node", &name, found);
            finding.with_advice(advice).in_subsystem(Subsystem::Server)
        })
    }

    /// Adds the number of crashes.
    pub fn add_metrics(self, page: &mut MetricsPage) {
        page.one(
            MetricKind::Gauge,
            "consecutive_crashes",
            "Unclean exits of this node since it last stopped cleanly or ran for an hour.",
            self.count(),
        );
    }

    pub(crate) fn count(self) -> u32 {
        match Instant::now() < self.stable_at() {
            true => self.count,
            false => 0,
        }
    }

    pub(crate) fn stable_at(self) -> Instant {
        self.started_at + STABLE_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_from_the_second_crash() {
        for (count, minutes) in [(0, 0), (1, 0), (2, 1), (3, 2), (6, 16), (u32::MAX, 30)] {
            let crashes = Crashes::new(count);
            assert_eq!(crashes.leader_backoff().as_secs(), 60 * minutes);
            assert_eq!(crashes.problem("n1").is_some(), minutes > 0);
        }
    }
}
