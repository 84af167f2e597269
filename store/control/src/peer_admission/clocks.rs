//! Tracks the clocks of all nodes, and corrects the local clock towards the majority.

use std::{collections::BTreeMap, time::Duration};

use mailrook_types::{NodeId, millis};
use tokio::time::Instant;

use crate::member_list::MemberList;

/// Clock skew up to this amount is ignored. Log time only governs expiry, which is always at least
/// minutes away.
const SKEW_MAX_MS: i64 = 5_000;

/// Minimum interval between corrections. Each correction compares all clocks, and every node
/// reports its clock twice a second.
const CORRECTION_INTERVAL: Duration = Duration::from_millis(250);

/// Clocks of the cluster's nodes, in milliseconds.
pub(super) struct ClusterClocks {
    /// Monotonic reference, independent of changes to this machine's clock.
    begun: Instant,
    /// Peer clocks, each normalized to the instant `begun`.
    pub(super) others: BTreeMap<NodeId, i64>,
    /// Clock jumps that peers are ignoring. They are only displayed, and do not affect the
    /// correction.
    pub(super) ignored_jumps: BTreeMap<NodeId, i64>,
    /// For each peer, false while it has an unconfirmed clock jump.
    pub(super) is_steady: BTreeMap<NodeId, bool>,
    /// Offset that is added to the local clock.
    pub(super) correction: i64,
    corrected: Option<Instant>,
}

impl ClusterClocks {
    pub(super) fn new() -> ClusterClocks {
        ClusterClocks {
            begun: Instant::now(),
            others: BTreeMap::new(),
            ignored_jumps: BTreeMap::new(),
            is_steady: BTreeMap::new(),
            correction: 0,
            corrected: None,
        }
    }

    /// Records a peer's clock, normalized to the instant `begun`. Returns true if a correction is
    /// due.
    pub(super) fn record(&mut self, node: NodeId, clock: i64) -> bool {
        let is_new = self.others.insert(node, clock).is_none();
        let is_due =
            self.corrected.is_none_or(|corrected| corrected.elapsed() >= CORRECTION_INTERVAL);
        if is_new || is_due {
            self.corrected = Some(Instant::now());
        }
        is_new || is_due
    }

    /// Normalizes a current clock reading to the instant `begun`.
    pub(super) fn clock_at_start(&self, wall_ms: i64) -> i64 {
        let passed = millis(self.begun.elapsed());
        wall_ms.saturating_sub(passed)
    }

    /// Computes the clock correction from the majority of store nodes, because only they timestamp
    /// log entries. Nodes without a store could be numerous, and all on one machine with a wrong
    /// clock. A newly joined node counts once it appears in the member list.
    pub(super) fn correction_ms(&self, here: i64, member_list: &MemberList) -> i64 {
        let own_clock = (!member_list.is_storeless()).then_some(0);
        let others = self.others.iter();
        let others = others.filter(|(id, _)| member_list.has_store(**id));
        median_correction_ms(others.map(|(_, there)| there.saturating_sub(here)).chain(own_clock))
    }
}

/// Returns the median clock offset, or 0 if it is within [`SKEW_MAX_MS`]. If there are two middle
/// values, the smaller correction wins, because two nodes cannot tell which of them is wrong.
fn median_correction_ms(ahead: impl Iterator<Item = i64>) -> i64 {
    let mut ahead: Vec<i64> = ahead.collect();
    if ahead.is_empty() {
        return 0;
    }
    ahead.sort_unstable();
    let (low, high) = (ahead[(ahead.len() - 1) / 2], ahead[ahead.len() / 2]);
    let median = if low.unsigned_abs() <= high.unsigned_abs() { low } else { high };
    if median.unsigned_abs() > SKEW_MAX_MS.unsigned_abs() { median } else { 0 }
}

#[cfg(test)]
mod tests {
    use mailrook_types::NodeId;

    use super::{CORRECTION_INTERVAL, ClusterClocks, median_correction_ms};

    #[tokio::test(start_paused = true)]
    async fn corrections_do_not_grow_with_the_nodes() {
        let mut clocks = ClusterClocks::new();
        let mut ping_all = || (1..=1000).filter(|id| clocks.record(NodeId(*id), 0)).count();
        assert_eq!(ping_all(), 1000, "a new clock counts at once");
        assert_eq!(ping_all(), 0);
        tokio::time::sleep(CORRECTION_INTERVAL).await;
        assert_eq!(ping_all(), 1);
    }

    #[test]
    fn the_median_of_a_majority_corrects_the_clock() {
        let day = 86_400_000;
        for (others, expected) in [
            (vec![], 0),
            (vec![day], 0),
            (vec![day, 10], 0),
            (vec![-day, -day + 20], -day + 20),
            (vec![day, day, 5, 0], 0),
            (vec![day, day, day, 0], day),
            (vec![4_000, 4_000], 0),
        ] {
            assert_eq!(
                median_correction_ms(others.iter().copied().chain([0])),
                expected,
                "{others:?}"
            );
        }
    }
}
