//! Times the repairs of failed tables, so that the planner can replace a replica that stays failed.

use std::{collections::BTreeMap, time::Duration};

use mailrook_placement::PlacementInput;
use mailrook_types::{NodeId, ShardId};
use tokio::time::Instant;

/// Time without a report after which a repair has succeeded. Reopened tables work until the replay
/// meets their damage again.
const REPAIRED_AFTER: Duration = Duration::from_secs(60);

/// Times of the first and the last report of each repair.
#[derive(Default)]
pub(super) struct RepairTimers(BTreeMap<(ShardId, NodeId), (Instant, Instant)>);

impl RepairTimers {
    /// Records the repairs in the planner's input, and marks those that are overdue.
    pub(super) fn mark_overdue(&mut self, input: &mut PlacementInput) {
        let heal_after = Duration::from_millis(input.heal_after_ms);
        self.forget_repaired();
        for group in &mut input.groups {
            for node in &group.repairing_replicas {
                if self.record(group.shard, *node) >= heal_after {
                    group.overdue_repairs.push(*node);
                }
            }
        }
    }

    fn forget_repaired(&mut self) {
        self.0.retain(|_, (_, last)| last.elapsed() < REPAIRED_AFTER);
    }

    /// Records a report, and returns the duration of the repair.
    fn record(&mut self, shard: ShardId, node: NodeId) -> Duration {
        let now = Instant::now();
        let (first, last) = self.0.entry((shard, node)).or_insert((now, now));
        *last = now;
        now - *first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repair_timer_survives_short_gaps_only() {
        let mut timers = RepairTimers::default();
        for (gap, expected) in [(0, 0), (50, 50), (50, 100), (60, 0)] {
            tokio::time::advance(Duration::from_secs(gap)).await;
            timers.forget_repaired();
            assert_eq!(timers.record(ShardId(1), NodeId(1)).as_secs(), expected);
        }
    }
}
